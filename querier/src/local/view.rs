//! A view of all data at one catalogue version: the [`Queryable`] that a query reads from.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use api::{Completeness, QueryAdmission, TRUNCATED};
use async_trait::async_trait;
use cluster::ControlState;
use model::{
    ErrorKind, LabelSet, MatchOp, Matcher, MetricMetadata, SeriesCardinality, SeriesExemplars, ShardId,
    TenantScope, TimeRange,
};
use proto::connect::Channel;
use proto::convert::matchers_to_wire;
use proto::lists::{JoinedList, ListError};
use proto::store::scope::Of;
use proto::store::store_client::StoreClient;
use proto::store::{self as wire, LabelsRequest};
use selection::{ExternalLabels, PartSeries, merge_parts, merge_series};
use storage::{
    DataChanges, DataMark, DownsampledSpan, LabelRequest, LabelResponse, MemoryReservation, QueryMemory,
    Queryable, SelectRequest, SeriesPartition, SeriesSet, ShardRead, StorageError, WantedSamples,
};
use tokio::sync::OnceCell;

use super::late::LateRanges;
use super::merge::{merge_values, truncate};
use super::slots::SelectPlan;
use super::{changes, heads, kept, late, pushdown, slots};
use crate::fleet::owners::QueryTurn;
use crate::fleet::plan::{ReadPlan, plan};
use crate::fleet::reads::HeadReads;
use crate::fleet::select::{SelectedSeries, in_time, select};
use crate::fleet::{CallError, DataFleet, PartAnswers, ServedAnswer, ViewTerms};

/// Pins the control state as it is when a query asks for a view.
#[derive(Clone)]
pub(crate) struct ClusterViews {
    pub(crate) fleet: Arc<DataFleet>,
    pub(crate) series_max: usize,
    /// The maximum age of the state of a replica that cannot reach a leader.
    pub(crate) staleness_max: Duration,
}

impl ClusterViews {
    pub(crate) fn pinned(&self, completeness: Completeness, admission: QueryAdmission) -> ClusterView {
        let (state, pin) = self.fleet.session.pin();
        let external = session::external_labels(&state);
        ClusterView {
            fleet: Arc::clone(&self.fleet),
            series_max: self.series_max,
            state,
            outdated_for: self.fleet.session.outdated_for(),
            _pin: Arc::new(pin),
            external: Arc::new(external),
            partial: completeness == Completeness::Partial,
            reads: Arc::new(HeadReads::new(match completeness {
                Completeness::Exact => Duration::ZERO,
                Completeness::Strict | Completeness::Partial => self.staleness_max,
            })),
            late: Arc::default(),
            shards: None,
            turn: self.fleet.owners.turn(),
            admission,
        }
    }
}

/// One pinned view.
#[derive(Clone)]
pub(crate) struct ClusterView {
    pub(crate) fleet: Arc<DataFleet>,
    pub(crate) series_max: usize,
    pub(crate) state: Arc<ControlState>,
    /// The age of `state`, if that is worth a warning.
    pub(crate) outdated_for: Option<Duration>,
    /// Keeps the blocks of this version from being deleted.
    pub(crate) _pin: Arc<session::VersionPin>,
    pub(crate) external: Arc<ExternalLabels>,
    pub(crate) partial: bool,
    pub(crate) reads: Arc<HeadReads>,
    /// Where the shards have late samples, once that was asked.
    pub(crate) late: Arc<OnceCell<LateRanges>>,
    /// Restricts the view to these shards; `None` for all.
    pub(crate) shards: Option<Arc<BTreeSet<ShardId>>>,
    pub(crate) turn: QueryTurn,
    pub(crate) admission: QueryAdmission,
}

/// The series that heads and blocks returned for a selector.
pub(crate) struct FoundParts {
    /// One list per answer, without external labels.
    pub(crate) lists: Vec<Vec<PartSeries>>,
    pub(crate) warnings: Vec<String>,
    pub(crate) memory: MemoryReservation,
    pub(crate) coarse: Option<DownsampledSpan>,
}

/// The series of a selector as they are encoded: sorted, each label set once, external labels on them.
pub(crate) struct PartSet {
    pub(crate) series: Vec<PartSeries>,
    pub(crate) warnings: Vec<String>,
    pub(crate) memory: MemoryReservation,
    pub(crate) coarse: Option<DownsampledSpan>,
}

/// Which of the list calls.
#[derive(Clone, Copy)]
enum ListKind<'a> {
    Names,
    Values(&'a str),
    Series,
}

fn read_lists<T>(
    PartAnswers { parts, warnings }: PartAnswers<JoinedList>,
    read: fn(&JoinedList) -> Result<Vec<T>, ListError>,
) -> Result<PartAnswers<Vec<T>>, StorageError> {
    let parts = parts.iter().map(read).collect::<Result<_, _>>();
    let parts = parts.map_err(|error| StorageError::with_source(error.kind(), error.to_string(), error))?;
    Ok(PartAnswers { parts, warnings })
}

impl ClusterView {
    /// Returns the answer. If the view turned out to be too old, first waits for a newer control state.
    pub(crate) async fn settle<T>(&self, answer: Result<T, StorageError>) -> Result<T, StorageError> {
        if let Err(error) = &answer
            && error.kind == ErrorKind::Conflict
        {
            self.fleet.await_newer(self.state.version).await;
        }
        answer.map_err(|error| self.name_limit(error))
    }

    /// Returns the parameters common to all requests of the view.
    pub(crate) fn terms(&self) -> ViewTerms<'_> {
        ViewTerms {
            version: self.state.version,
            newest_shard: self.state.shard_map.newest(),
            turn: self.turn,
            partial: self.partial,
            reads: &self.reads,
            admission: &self.admission,
            begun: None,
        }
    }

    /// Returns a view of only the given shards.
    pub(crate) fn only(&self, shards: impl Iterator<Item = ShardId>) -> Self {
        Self { shards: Some(Arc::new(shards.collect())), ..self.clone() }
    }

    /// Returns the heads and blocks to read.
    pub(crate) fn plan(&self, range: TimeRange) -> Result<ReadPlan, StorageError> {
        plan(&self.state, range, self.shards.as_deref())
    }

    /// Asks the heads and blocks of a plan; the head alone for shards whose heads kept all of the range.
    async fn ask<T, F, Fut>(
        &self,
        plan: &ReadPlan,
        range: TimeRange,
        call: F,
    ) -> Result<PartAnswers<T>, StorageError>
    where
        T: Send + 'static,
        F: Fn(StoreClient<Channel>, wire::Scope) -> Fut + Sync,
        Fut: Future<Output = Result<ServedAnswer<T>, CallError>> + Send,
    {
        // A partial response should lose no more than the head's own time when the head is away.
        let of_heads = if self.partial { None } else { kept::without_blocks(self, plan, range) };
        let mut answer = self.fleet.ask(self.terms(), of_heads.as_ref().unwrap_or(plan), &call).await;
        if of_heads.is_some() && answer.as_ref().is_err_and(|error| error.kind == ErrorKind::Conflict) {
            // The heads kept less than expected; the view is not necessarily too old.
            plan.heads.iter().for_each(|head| self.fleet.replicas.forget_held(head.shard));
            answer = self.fleet.ask(self.terms(), plan, &call).await;
        }
        self.settle(answer).await
    }

    /// Adds to a peer's limit error the flag that sets the limit.
    fn name_limit(&self, error: StorageError) -> StorageError {
        match error.kind {
            ErrorKind::TooManySeries => StorageError::too_many_series(self.series_max),
            _ => error,
        }
    }

    pub(crate) fn labels_request(&self, request: &LabelRequest) -> LabelsRequest {
        let selector = |matchers: &Vec<Matcher>| wire::Selector {
            matchers: matchers_to_wire(&self.external.localize(matchers)),
        };
        LabelsRequest {
            scope: None,
            selectors: request.selectors.iter().map(selector).collect(),
            start_ms: request.range.start.0,
            end_ms: request.range.end.0,
            // One extra result shows whether there are more. Former labels are listed too, and then left out.
            limit: request
                .limit
                .map_or(0, |limit| limit.saturating_add(self.external.former().len()) as u64 + 1),
            name: String::new(),
            form: wire::ListForm::Joined.into(),
        }
    }

    /// Returns the lists of heads and blocks.
    async fn list(
        &self,
        kind: ListKind<'_>,
        base: LabelsRequest,
    ) -> Result<PartAnswers<JoinedList>, StorageError> {
        let call = |mut client: StoreClient<Channel>, scope| {
            let request = LabelsRequest { scope: Some(scope), ..base.clone() };
            async move {
                Ok(match kind {
                    ListKind::Names => in_time(client.label_names(request)).await?.into_inner().into_parts(),
                    ListKind::Values(name) => {
                        let request = LabelsRequest { name: name.to_owned(), ..request };
                        in_time(client.label_values(request)).await?.into_inner().into_parts()
                    }
                    ListKind::Series => in_time(client.series(request)).await?.into_inner().into_parts(),
                })
            }
        };
        let range = TimeRange::from_ms(base.start_ms, base.end_ms);
        let mut plan = self.plan(range)?;
        let missing = late::add_heads(self, &mut plan, range).await?;
        let mut answers = self.ask(&plan, range, call).await?;
        answers.warnings.extend(missing);
        // A head and the blocks before it often list the same.
        answers.parts.dedup();
        Ok(answers)
    }

    async fn texts(
        &self,
        kind: ListKind<'_>,
        request: &LabelRequest,
    ) -> Result<PartAnswers<Vec<String>>, StorageError> {
        read_lists(self.list(kind, self.labels_request(request)).await?, JoinedList::texts)
    }

    /// Returns whether any series that a request selects lacks a label of its own by this name.
    async fn any_without(&self, name: &str, request: &LabelRequest) -> Result<bool, StorageError> {
        let absent = Matcher::equal(name, "");
        let mut selectors: Vec<Vec<Matcher>> = request
            .selectors
            .iter()
            .filter(|matchers| matchers.iter().all(|m| *m.name != *name || self.matches_external(m)))
            .map(|matchers| matchers.iter().filter(|m| *m.name != *name).cloned().collect())
            .collect();
        if selectors.is_empty() && !request.selectors.is_empty() {
            return Ok(false);
        }
        if selectors.is_empty() {
            selectors.push(Vec::new());
        }
        // Bypasses the rewriting of external labels: `absent` refers to the stored labels.
        let named =
            Matcher::new(MatchOp::NotEqual, model::labels::METRIC_NAME, "").expect("no pattern to compile");
        selectors.iter_mut().for_each(|matchers| matchers.extend([named.clone()]));
        let request = LabelRequest { selectors, range: request.range, limit: Some(1) };
        let mut wire_request = self.labels_request(&request);
        let absent = proto::convert::matcher_to_wire(&absent);
        wire_request.selectors.iter_mut().for_each(|selector| selector.matchers.push(absent.clone()));
        Ok(self.list(ListKind::Series, wire_request).await?.parts.iter().any(|list| !list.is_empty()))
    }

    /// Builds the response to a label request, with its warnings.
    pub(crate) fn labelled<T>(
        &self,
        mut values: Vec<T>,
        limit: Option<usize>,
        mut warnings: Vec<String>,
    ) -> LabelResponse<T> {
        if truncate(&mut values, limit) {
            warnings.push(TRUNCATED.to_owned());
        }
        warnings.extend(self.warnings());
        LabelResponse { values, warnings }
    }

    /// Returns how many series a select may match.
    fn select_max(&self, request: &SelectRequest) -> usize {
        request.series_limit.unwrap_or(usize::MAX).min(self.series_max)
    }

    /// Fetches the series that match a selector from what a plan names, and from the heads with late samples.
    pub(crate) async fn fetch(
        &self,
        request: &SelectRequest,
        mut plan: SelectPlan,
        memory: &QueryMemory,
    ) -> Result<FoundParts, StorageError> {
        plan.warnings.extend(late::add_heads(self, &mut plan.reads, request.range).await?);
        self.fetch_planned(request, plan, memory).await
    }

    /// Fetches the series that match a selector from what a plan names.
    pub(crate) async fn fetch_planned(
        &self,
        request: &SelectRequest,
        plan: SelectPlan,
        memory: &QueryMemory,
    ) -> Result<FoundParts, StorageError> {
        let SelectPlan { reads: plan, coarse, resolution, warnings: missing } = plan;
        let base = wire::SelectRequest {
            scope: None,
            matchers: matchers_to_wire(&self.external.localize(&request.matchers)),
            start_ms: request.range.start.0,
            end_ms: request.range.end.0,
            series_limit: self.select_max(request) as u64,
            newest_only: request.wanted == WantedSamples::Newest,
            aggregate: request.aggregate.code(),
            resolution_wish_ms: resolution.preferred_ms,
            resolution_most_ms: resolution.coarsest_ms,
        };
        let call = |client: StoreClient<Channel>, scope: wire::Scope| {
            // Late samples among slots would be taken for slots.
            let head = match &scope.of {
                Some(Of::Shard(head)) => Some(head),
                Some(Of::Shards(heads)) => heads.shards.first(),
                _ => None,
            };
            let start_ms = match (head, coarse) {
                (Some(head), Some(coarse)) => base.start_ms.max(head.from_ms.min(coarse.until_ms.0)),
                _ => base.start_ms,
            };
            select(
                client,
                wire::SelectRequest { scope: Some(scope), start_ms, ..base.clone() },
                memory.clone(),
            )
        };
        let PartAnswers { parts, mut warnings } = match coarse {
            None => self.ask(&plan, request.range, call).await?,
            Some(_) => self.settle(self.fleet.ask(self.terms(), &plan, call).await).await?,
        };
        warnings.extend(missing);
        let mut held = memory.empty();
        let mut lists = Vec::with_capacity(parts.len());
        for SelectedSeries { series, memory } in parts {
            held.absorb(memory);
            lists.push(series);
        }
        Ok(FoundParts { lists, warnings, memory: held, coarse })
    }

    /// Counts the selected series, and fails if they exceed the limit.
    fn count(
        &self,
        request: &SelectRequest,
        series: usize,
        held: &MemoryReservation,
    ) -> Result<(), StorageError> {
        self.fleet.metrics.select_bytes.inc_by(held.bytes());
        self.fleet.metrics.select_series.inc_by(series as u64);
        let series_max = self.select_max(request);
        if series > series_max { Err(StorageError::too_many_series(series_max)) } else { Ok(()) }
    }

    /// Selects series without decoding them, for a caller that forwards them.
    pub(crate) async fn select_parts(
        &self,
        request: &SelectRequest,
        memory: &QueryMemory,
    ) -> Result<PartSet, StorageError> {
        let FoundParts { lists, warnings, memory, coarse } = slots::find(self, request, memory).await?;
        let series = merge_parts(lists, &self.external, &request.matchers).await?;
        self.count(request, series.len(), &memory)?;
        Ok(PartSet { series, warnings, memory, coarse })
    }

    /// Returns the values that series have of their own for a label, the first ones in order.
    pub(crate) async fn stored_values(
        &self,
        name: &str,
        range: TimeRange,
        limit: usize,
    ) -> Result<Vec<String>, StorageError> {
        let request = LabelRequest { selectors: Vec::new(), range, limit: Some(limit) };
        Ok(merge_values(self.texts(ListKind::Values(name), &request).await?.parts))
    }

    fn matches_external(&self, matcher: &Matcher) -> bool {
        matcher.matches(self.external.get(&matcher.name).unwrap_or_default())
    }
}

#[async_trait]
impl Queryable for ClusterView {
    async fn select(&self, request: &SelectRequest, memory: &QueryMemory) -> Result<SeriesSet, StorageError> {
        let FoundParts { lists, warnings, memory, coarse } = slots::find(self, request, memory).await?;
        if self.shards.is_some() {
            self.external.check_divisible(lists.iter().flatten().map(|series| &series.labels))?;
        }
        let series = merge_series(lists, &self.external, &request.matchers).await?;
        self.count(request, series.len(), &memory)?;
        Ok(SeriesSet { series, warnings, memory: Some(Arc::new(memory)), coarse })
    }

    async fn changes(&self, since: &DataMark, selects: &[SelectRequest]) -> Option<DataChanges> {
        changes::since(self, since, selects).await
    }

    async fn cardinality(&self, entries_max: usize) -> Result<SeriesCardinality, StorageError> {
        heads::cardinality(self, entries_max).await
    }

    async fn exemplars(
        &self,
        request: &LabelRequest,
    ) -> Result<LabelResponse<SeriesExemplars>, StorageError> {
        heads::exemplars(self, request).await
    }

    fn scope(&self) -> TenantScope {
        TenantScope::All
    }

    fn series_max(&self) -> usize {
        self.series_max
    }

    fn divisions_of(&self, selects: &[SelectRequest]) -> Vec<SeriesPartition> {
        let ranges = selects.iter().map(|select| select.range);
        let hull = |a: TimeRange, b: TimeRange| TimeRange::new(a.start.min(b.start), a.end.max(b.end));
        push::divisions(self, ranges.reduce(hull).unwrap_or(TimeRange::ALL))
    }

    fn reads(&self) -> Vec<ShardRead> {
        self.reads.report()
    }

    fn warnings(&self) -> Vec<String> {
        let outdated = self.outdated_for.map(|age| {
            format!(
                "this querier's catalogue is {}s old: it cannot follow the control group, and later deletes and imports may not show",
                age.as_secs()
            )
        });
        self.reads().iter().filter_map(ShardRead::warning).chain(outdated).collect()
    }

    async fn label_names(&self, request: &LabelRequest) -> Result<LabelResponse<String>, StorageError> {
        let PartAnswers { parts, warnings } = self.texts(ListKind::Names, request).await?;
        let mut values = merge_values(parts);
        for name in self.external.former().iter().map(|(name, _)| name).collect::<BTreeSet<_>>() {
            // Series may have a label that the cluster no longer has with former values alone.
            if let Ok(at) = values.binary_search(name)
                && self.external.get(name).is_none()
                && self
                    .label_values(name, &LabelRequest { limit: Some(1), ..request.clone() })
                    .await?
                    .values
                    .is_empty()
            {
                values.remove(at);
            }
        }
        if !self.external.is_empty() && !values.is_empty() {
            values = merge_values([values, self.external.names().map(str::to_owned).collect()]);
        }
        Ok(self.labelled(values, request.limit, warnings))
    }

    async fn label_values(
        &self,
        name: &str,
        request: &LabelRequest,
    ) -> Result<LabelResponse<String>, StorageError> {
        let PartAnswers { mut parts, warnings } = self.texts(ListKind::Values(name), request).await?;
        if self.external.former().iter().any(|(former, _)| former == name) {
            for part in &mut parts {
                let shown = part.iter().map(|stored| self.external.shown_value(name, stored));
                *part = shown.filter(|value| !value.is_empty()).map(str::to_owned).collect();
            }
        }
        if let Some(value) = self.external.get(name)
            && self.any_without(name, request).await?
        {
            parts.push(vec![value.to_owned()]);
        }
        Ok(self.labelled(merge_values(parts), request.limit, warnings))
    }

    async fn series(&self, request: &LabelRequest) -> Result<LabelResponse<LabelSet>, StorageError> {
        let lists = self.list(ListKind::Series, self.labels_request(request)).await?;
        let PartAnswers { mut parts, mut warnings } = read_lists(lists, JoinedList::label_sets)?;
        let longest = parts.iter().map(Vec::len).max().unwrap_or(0);
        if !self.external.is_empty() {
            parts.iter_mut().flatten().for_each(|labels| *labels = self.external.attach(labels));
            let is_meant = |labels: &LabelSet| {
                request.selectors.is_empty()
                    || request.selectors.iter().any(|m| ExternalLabels::accepts(m, labels))
            };
            parts.iter_mut().for_each(|part| part.retain(is_meant));
        }
        let values = merge_values(parts);
        // Two stored forms of a series become one, so a list that was cut may end up within the limit.
        let is_cut = |limit: usize| {
            values.len() <= limit && longest > limit.saturating_add(self.external.former().len())
        };
        if request.limit.is_some_and(is_cut) {
            warnings.push(TRUNCATED.to_owned());
        }
        Ok(self.labelled(values, request.limit, warnings))
    }

    async fn metadata(&self, family: Option<&str>) -> Result<LabelResponse<MetricMetadata>, StorageError> {
        heads::metadata(self, family).await
    }
}
