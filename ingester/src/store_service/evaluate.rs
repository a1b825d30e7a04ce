//! Fragments of queries, evaluated over the heads here: the engine selects from the shards that the request names as
//! if they were all there is.

use std::sync::Arc;

use async_trait::async_trait;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use head::{Head, HeadError, HeadSelection, SelectionCache};
use model::{MatchOp, Matcher, SeriesForm, TimeRange, TimestampMs};
use proto::error::kind_of_status;
use selection::{ExternalLabels, FormReport, SelectedPart, SeriesSelector, merge_heads};
use service::WorkLength;
use storage::{MemoryReservation, QueryMemory, SelectRequest, SeriesSet, StorageError, WantedSamples};
use tonic::Status;

use crate::store_service::reads::HeadRead;
use crate::store_service::size::ReadSize;
use crate::store_service::work::{HEADS_IN_FLIGHT_MAX, HeadTask};

/// The heads of one request.
pub(crate) struct HeadsOfRequest {
    pub(crate) heads: Arc<Vec<HeadRead>>,
    pub(crate) selections: Arc<SelectionCache>,
    pub(crate) external: Arc<ExternalLabels>,
    pub(crate) forms: Arc<FormReport>,
    pub(crate) series_max: usize,
    pub(crate) size: ReadSize,
}

/// The series that a select has found in one head, with external labels.
struct HeadPart {
    selected: SelectedPart,
    /// `None` if there is no series.
    form: Option<SeriesForm>,
    memory: MemoryReservation,
}

impl HeadsOfRequest {
    /// Selects from one head. `matchers` are those of the request, for the stored labels.
    async fn select_from(
        &self,
        (head, from_ms): &(Arc<Head>, TimestampMs),
        matchers: Arc<[Matcher]>,
        request: &SelectRequest,
        memory: &QueryMemory,
    ) -> Result<HeadPart, StorageError> {
        let SelectRequest { range, wanted, .. } = *request;
        let from_ms = *from_ms;
        let series_max = self.series_max;
        let selections = Arc::clone(&self.selections);
        let external = Arc::clone(&self.external);
        let size = WorkLength::short_if(head.selects_quickly(&matchers));
        let memory = memory.clone();
        let task = HeadTask { head: Arc::clone(head), from_ms, size, pool: memory.work_pool() };
        self.size.check(&task, &matchers).await?;
        let work = task.run(move |head| {
            let selection =
                selections.selection(head, &matchers, external.label_set(), range, from_ms, &memory)?;
            let selection = match wanted {
                WantedSamples::All => selection,
                WantedSamples::Newest => selection.newest_only(),
            };
            let (selected, reservation) = collect_series(head, selection, series_max, &memory)?;
            let form =
                (!selected.series.is_empty()).then(|| find_stored_form(head, &matchers, &external, range));
            Ok((selected, reservation, form))
        });
        let (selected, memory, form) = work.await?;
        Ok(HeadPart { selected, form: form.transpose()?, memory })
    }
}

/// Takes all series of a selection. Each slice is reserved before the next one is copied, so a refusal comes early.
fn collect_series(
    head: &Head,
    mut selection: HeadSelection,
    series_max: usize,
    memory: &QueryMemory,
) -> Result<(SelectedPart, MemoryReservation), HeadError> {
    let mut part = SelectedPart { series: Vec::new(), is_ascending: selection.is_ascending() };
    let mut reservation = memory.empty();
    while let Some(slice) = selection.next_samples(head)? {
        if part.series.len() + slice.len() > series_max {
            return Err(HeadError::TooManySeries { limit: series_max });
        }
        reservation.grow(part.append(slice))?;
        storage::take_turns();
    }
    Ok((part, reservation))
}

#[async_trait]
impl SeriesSelector for HeadsOfRequest {
    async fn select(&self, request: &SelectRequest, memory: &QueryMemory) -> Result<SeriesSet, StorageError> {
        let mut heads = Vec::with_capacity(self.heads.len());
        for read in self.heads.iter() {
            heads.extend(read.heads(request.range).map_err(to_storage_error)?);
        }
        let matchers: Arc<[Matcher]> = self.external.localize(&request.matchers).into();
        let selects: Vec<_> =
            heads.iter().map(|head| self.select_from(head, Arc::clone(&matchers), request, memory)).collect();
        let mut selects = stream::iter(selects).buffered(HEADS_IN_FLIGHT_MAX);
        let mut parts = Vec::with_capacity(self.heads.len());
        let mut forms = Vec::new();
        let mut reservation = memory.empty();
        while let Some(part) = selects.try_next().await? {
            reservation.absorb(part.memory);
            forms.extend(part.form);
            parts.push(part.selected);
        }
        // A series may be stored with an external label and without it, in different shards. Only the querier sees both.
        forms.dedup();
        let form = forms.pop();
        if !forms.is_empty() {
            return Err(StorageError::indivisible());
        }
        // A selection adds the external labels, but it removes no former one.
        let may_have_former =
            !self.external.former().is_empty() && form.as_ref().is_some_and(|form| !form.is_canonical());
        if let Some(form) = form {
            self.forms.add(request, form);
        }
        let attached = if may_have_former { (*self.external).clone() } else { ExternalLabels::default() };
        let unchecked = self.external.unchecked(&request.matchers);
        let series = merge_heads(parts, attached, unchecked, memory.work_pool()).await?;
        Ok(SeriesSet { series, warnings: Vec::new(), memory: Some(Arc::new(reservation)), coarse: None })
    }
}

/// Returns the form in which the series of a selector are stored. A selection does not show that, since it has the external labels
/// attached; the index does, usually by one lookup for each label.
///
/// # Errors
/// [`StorageError::indivisible`] if they differ in their form.
fn find_stored_form(
    head: &Head,
    matchers: &[Matcher],
    external: &ExternalLabels,
    range: TimeRange,
) -> Result<SeriesForm, StorageError> {
    let mut positions = Vec::new();
    for (position, (name, value)) in (0..).zip(external.own_pairs()) {
        let has_series = |op| {
            let matcher = Matcher::new(op, name, value).expect("it has no pattern");
            head.has_match(&[matchers, &[matcher]].concat(), range)
        };
        if head.has_label(name, value) && has_series(MatchOp::Equal) {
            if has_series(MatchOp::NotEqual) {
                return Err(StorageError::indivisible());
            }
            positions.push(position);
        }
    }
    Ok(SeriesForm(positions))
}

fn to_storage_error(status: Status) -> StorageError {
    StorageError::with_source(kind_of_status(&status), status.message().to_owned(), status)
}
