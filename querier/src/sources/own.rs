//! The querier's own cluster as a source.

use std::sync::Arc;

use api::Completeness;
use async_trait::async_trait;
use bytes::Bytes;
use model::{LabelSet, MetricMetadata, SeriesCardinality, SeriesExemplars, TimeRange};
use promql::{Engine, QueryError};
use storage::{
    ClusterRead, DataChanges, DataMark, FragmentEvaluator, FragmentResult, LabelRequest, QueryMemory,
    Queryable as _, SelectRequest, SeriesPartition, ShardRead, StorageError,
};
use xxhash_rust::xxh3::xxh3_64;

use super::{
    ClusterMark, KnownCluster, Listed, OriginRole, Prospect, Selection, SeriesList, SeriesOrigin, Source,
    SourceChanges, SourcePartition, SourceSeries,
};
use crate::local::queryable::PartSet;
use crate::local::view::ClusterView;

/// What `explain` calls the evaluator.
const EVALUATOR_NAME: &str = "the own cluster";

/// A pinned view of the own cluster.
pub(crate) struct OwnSource {
    pub(crate) view: ClusterView,
    /// `None` before the cluster is bootstrapped.
    pub(crate) known: Option<KnownCluster>,
    /// Evaluates fragments, as remote queriers do for their clusters.
    pub(crate) engine: Engine,
}

#[async_trait]
impl Source for OwnSource {
    fn title(&self) -> &str {
        self.known.as_ref().map_or(EVALUATOR_NAME, |known| &known.name)
    }

    fn is_own(&self) -> bool {
        true
    }

    fn clusters(&self) -> &[KnownCluster] {
        self.known.as_slice()
    }

    fn prospect(&self, wanted: &Selection) -> Prospect {
        self.known.as_ref().map_or(Prospect::Likely, |known| known.prospect(wanted))
    }

    fn known_absence(&self) -> Option<StorageError> {
        None
    }

    fn completeness(&self) -> Completeness {
        Completeness::Exact
    }

    async fn select(
        &self,
        request: &SelectRequest,
        memory: &QueryMemory,
    ) -> Result<SourceSeries, StorageError> {
        let PartSet { series, warnings, memory, coarse } = self.view.select_parts(request, memory).await?;
        let times = self.known.as_ref().map_or(TimeRange::ALL, KnownCluster::times);
        let origin = SeriesOrigin::new(self.view.external.labels(), times, OriginRole::Cluster);
        Ok(SourceSeries { lists: vec![(origin, SeriesList::Encoded(series))], warnings, memory, coarse })
    }

    async fn label_names(&self, request: &LabelRequest) -> Listed<String> {
        self.view.label_names(request).await
    }

    async fn label_values(&self, name: &str, request: &LabelRequest) -> Listed<String> {
        self.view.label_values(name, request).await
    }

    async fn series(&self, request: &LabelRequest) -> Listed<LabelSet> {
        self.view.series(request).await
    }

    async fn metadata(&self, family: Option<&str>) -> Listed<MetricMetadata> {
        self.view.metadata(family).await
    }

    async fn exemplars(&self, request: &LabelRequest) -> Listed<SeriesExemplars> {
        self.view.exemplars(request).await
    }

    async fn cardinality(&self, entries_max: usize) -> Result<SeriesCardinality, StorageError> {
        self.view.cardinality(entries_max).await
    }

    async fn changes(&self, since: &DataMark, selects: &[SelectRequest]) -> Option<SourceChanges> {
        let uuid = self.known.as_ref()?.uuid.clone();
        // Other queriers learn of new external labels late, so a hash of the labels is mixed into the era. With XOR,
        // the view's own era can be restored.
        let labels = xxh3_64(self.view.external.label_set().as_bytes());
        let mut mark = since.clusters.get(&uuid).cloned().unwrap_or_default();
        mark.era ^= labels;
        let DataChanges { now: mut mark, unchanged_until_ms, .. } = self.view.changes(&mark, selects).await?;
        mark.era ^= labels;
        let now = vec![ClusterMark { uuid, mark, version: self.view.state.version }];
        Some(SourceChanges { now, unchanged_until_ms })
    }

    fn partition(self: Arc<Self>, _selects: &[SelectRequest]) -> Option<SourcePartition> {
        let label_sets = vec![self.view.external.label_set().clone()];
        self.known.as_ref()?;
        Some(SourcePartition { label_sets, evaluator: Some(self) })
    }

    fn shard_partitions(&self, selects: &[SelectRequest]) -> Vec<SeriesPartition> {
        self.view.partitions_of(selects)
    }

    fn shard_reads(&self) -> Vec<ShardRead> {
        self.view.reads()
    }

    fn view_warnings(&self) -> Vec<String> {
        self.view.warnings()
    }

    fn report(&self, selects: &[SelectRequest]) -> Vec<ClusterRead> {
        let read = |known: &KnownCluster| ClusterRead {
            name: known.name.clone(),
            evaluator: EVALUATOR_NAME.to_owned(),
            left_out: known.left_out(selects),
            ..ClusterRead::default()
        };
        self.known.iter().map(read).collect()
    }
}

#[async_trait]
impl FragmentEvaluator for OwnSource {
    fn name(&self) -> String {
        EVALUATOR_NAME.to_owned()
    }

    async fn evaluate(
        &self,
        fragment: Bytes,
        _needed: TimeRange,
        _memory: &QueryMemory,
    ) -> Result<Option<FragmentResult>, StorageError> {
        let engine = self.engine.for_reader(self.view.admission.reader());
        let frames = engine.evaluate_fragment(Arc::new(self.view.clone()), &fragment).await;
        let frames = frames.map_err(QueryError::into_storage_error)?;
        Ok(frames.map(|frames| FragmentResult { frames, memory: None, origin: String::new() }))
    }
}
