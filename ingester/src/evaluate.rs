//! Fragments of queries, evaluated over the heads here: the engine selects from the shards that the request names as
//! if they were all there is.

use std::sync::Arc;

use async_trait::async_trait;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use head::{Head, HeadError, HeadSeries, SelectionCache};
use model::{Matcher, TimeRange, TimestampMs};
use proto::error::kind_of_status;
use selection::{ExternalLabels, PartSeries, SeriesSelector, merge_attached};
use service::WorkSize;
use storage::{MemoryReservation, QueryMemory, SelectRequest, SeriesSet, StorageError, WantedSamples};
use tonic::Status;

use crate::reads::HeadRead;
use crate::store_service::{HEADS_IN_FLIGHT_MAX, on_head};

/// The heads of one request.
pub(crate) struct HeadsOfRequest {
    pub(crate) heads: Arc<Vec<HeadRead>>,
    pub(crate) selections: Arc<SelectionCache>,
    pub(crate) external: Arc<ExternalLabels>,
    pub(crate) series_max: usize,
}

impl HeadsOfRequest {
    /// Selects from one head; returns the series, with external labels, and the memory reserved for them.
    async fn select_from(
        &self,
        head: &Arc<Head>,
        from_ms: TimestampMs,
        request: &SelectRequest,
        memory: &QueryMemory,
    ) -> Result<(Vec<PartSeries>, MemoryReservation), StorageError> {
        let matchers = self.external.localize(&request.matchers);
        let SelectRequest { range, wanted, .. } = *request;
        let series_max = self.series_max;
        let selections = Arc::clone(&self.selections);
        let external = Arc::clone(&self.external);
        let size = WorkSize::small_if(head.selects_quickly(&matchers));
        let selected = on_head(head, from_ms, size, move |head| {
            let selection = selections.selection(head, &matchers, external.label_set(), range, from_ms)?;
            let series = match wanted {
                WantedSamples::All => selection.all(head, series_max)?,
                WantedSamples::Newest => selection.newest_only().all(head, series_max)?,
            };
            let part = |HeadSeries { labels, chunks }| PartSeries { labels, chunks };
            let series: Vec<PartSeries> = series.into_iter().map(part).collect();
            let bytes: u64 = series.iter().map(PartSeries::size_bytes).sum();
            Ok((series, bytes, is_canonical(head, &matchers, &external, range)?))
        });
        let (series, bytes, is_divisible) = selected.await.map_err(storage_error)?;
        if !is_divisible {
            return Err(StorageError::indivisible());
        }
        Ok((series, memory.reserve(bytes)?))
    }
}

#[async_trait]
impl SeriesSelector for HeadsOfRequest {
    async fn select(&self, request: &SelectRequest, memory: &QueryMemory) -> Result<SeriesSet, StorageError> {
        let mut heads = Vec::with_capacity(self.heads.len());
        for read in self.heads.iter() {
            heads.extend(read.heads(request.range).map_err(storage_error)?);
        }
        let selects: Vec<_> =
            heads.iter().map(|(head, from_ms)| self.select_from(head, *from_ms, request, memory)).collect();
        let mut selects = stream::iter(selects).buffered(HEADS_IN_FLIGHT_MAX);
        let mut parts = Vec::with_capacity(self.heads.len());
        let mut held = memory.empty();
        while let Some((part, reserved)) = selects.try_next().await? {
            held.absorb(reserved);
            parts.push(part);
        }
        let series = merge_attached(parts, &self.external, &request.matchers).await?;
        Ok(SeriesSet { series, warnings: Vec::new(), memory: Some(Arc::new(held)), coarse: None })
    }
}

/// Returns whether all series of a selector are stored in their canonical form. A selection does not show that, since it has the
/// external labels attached; the index does, by one lookup for each label.
fn is_canonical(
    head: &Head,
    matchers: &[Matcher],
    external: &ExternalLabels,
    range: TimeRange,
) -> Result<bool, HeadError> {
    let with_own = |(name, value)| [matchers, &[Matcher::equal(name, value)]].concat();
    let selectors: Vec<Vec<Matcher>> = external.own_pairs().map(with_own).collect();
    Ok(selectors.is_empty() || head.series(&selectors, range, Some(1))?.is_empty())
}

fn storage_error(status: Status) -> StorageError {
    StorageError::with_source(kind_of_status(&status), status.message().to_owned(), status)
}
