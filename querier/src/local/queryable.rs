//! A view of the local cluster as the [`Queryable`] that the engine reads from.

use std::sync::Arc;

use async_trait::async_trait;
use model::{
    LabelSet, MetricMetadata, SelectedForm, SeriesCardinality, SeriesExemplars, TenantScope, TimeRange,
};
use selection::{PartSeries, SelectAttempts, merge_parts};
use storage::{
    DataChanges, DataMark, DownsampledSpan, LabelRequest, LabelResponse, MemoryReservation, QueryMemory,
    Queryable, SelectRequest, SeriesPartition, SeriesSet, ShardRead, StorageError,
};

use super::fetch::FetchedSeries;
use super::view::ClusterView;
use super::{changes, heads, intervals, pushdown};

/// The series of a selector as they are encoded: sorted, each label set once, external labels on them.
pub(crate) struct PartSet {
    pub(crate) series: Vec<PartSeries>,
    pub(crate) warnings: Vec<String>,
    pub(crate) memory: MemoryReservation,
    pub(crate) coarse: Option<DownsampledSpan>,
}

impl ClusterView {
    /// Counts the selected series, and fails if they exceed the limit.
    fn count_series(
        &self,
        request: &SelectRequest,
        series: usize,
        reservation: &MemoryReservation,
    ) -> Result<(), StorageError> {
        self.data_nodes.metrics.select_bytes.inc_by(reservation.bytes());
        self.data_nodes.metrics.select_series.inc_by(series as u64);
        let series_max = self.select_max(request);
        if series > series_max { Err(StorageError::too_many_series(series_max)) } else { Ok(()) }
    }

    /// Fails with [`StorageError::indivisible`] if shards outside this view may have another form of the selected series.
    fn check_forms(&self, request: &SelectRequest, lists: &[Vec<PartSeries>]) -> Result<(), StorageError> {
        let Some(shards) = &self.shards else { return Ok(()) };
        // A view of all shards sees every form of a series, and merges them itself.
        if self.state.shard_ids().all(|shard| shards.contains(&shard)) {
            return Ok(());
        }
        let form = self.external.form_of(lists.iter().flatten().map(|series| &series.labels))?;
        self.forms.add(shards, form.map(|form| SelectedForm::new(&request.matchers, request.range, form)))
    }

    /// Selects series without decoding them, for a caller that forwards them.
    pub(crate) async fn select_parts(
        &self,
        request: &SelectRequest,
        memory: &QueryMemory,
    ) -> Result<PartSet, StorageError> {
        // The caller may merge them with samples from elsewhere, which no summary could stand beside.
        let request = &SelectRequest { summaries: None, ..request.clone() };
        let FetchedSeries { lists, warnings, memory, coarse } =
            intervals::find(self, request, memory).await?;
        let series = merge_parts(lists, &self.external, &request.matchers, memory.work_pool()).await?;
        self.count_series(request, series.len(), &memory)?;
        Ok(PartSet { series, warnings, memory, coarse })
    }
}

/// Returns the shortest range that includes those of all selects.
fn covering_range(selects: &[SelectRequest]) -> TimeRange {
    let start = selects.iter().map(|select| select.range.start).min().unwrap_or(TimeRange::ALL.start);
    let end = selects.iter().map(|select| select.range.end).max().unwrap_or(TimeRange::ALL.end);
    TimeRange::new(start, end)
}

#[async_trait]
impl Queryable for ClusterView {
    async fn select(&self, request: &SelectRequest, memory: &QueryMemory) -> Result<SeriesSet, StorageError> {
        let mut attempts = SelectAttempts::new(request);
        loop {
            let FetchedSeries { lists, warnings, memory, coarse } =
                intervals::find(self, attempts.request(), memory).await?;
            self.check_forms(request, &lists)?;
            if let Some(series) = attempts.merge(lists, &self.external, memory.work_pool()).await? {
                self.count_series(request, series.len(), &memory)?;
                return Ok(SeriesSet { series, warnings, memory: Some(Arc::new(memory)), coarse });
            }
        }
    }

    async fn changes(&self, since: &DataMark, selects: &[SelectRequest]) -> Option<DataChanges> {
        changes::since(self, since, selects).await
    }

    fn count_leaders(&self, selects: &[SelectRequest]) -> Option<usize> {
        let plan = self.plan(covering_range(selects)).ok().filter(|plan| plan.blocks.is_empty())?;
        Some(self.data_nodes.group_by_leader(&plan.heads, |_| ()).len())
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

    fn partitions_of(&self, selects: &[SelectRequest]) -> Vec<SeriesPartition> {
        selects.iter().for_each(|select| self.admission.note_steps(select.steps));
        pushdown::partition_series(self, covering_range(selects))
    }

    fn reads(&self) -> Vec<ShardRead> {
        self.reads.report()
    }

    fn warnings(&self) -> Vec<String> {
        self.staleness_warnings()
    }

    async fn label_names(&self, request: &LabelRequest) -> Result<LabelResponse<String>, StorageError> {
        self.list_names(request).await
    }

    async fn label_values(
        &self,
        name: &str,
        request: &LabelRequest,
    ) -> Result<LabelResponse<String>, StorageError> {
        self.list_values(name, request).await
    }

    async fn series(&self, request: &LabelRequest) -> Result<LabelResponse<LabelSet>, StorageError> {
        self.list_series(request).await
    }

    async fn metadata(&self, family: Option<&str>) -> Result<LabelResponse<MetricMetadata>, StorageError> {
        heads::metadata(self, family).await
    }
}
