//! The stores of Thanos as a source. They send samples and lists of labels, and cannot say what has changed.

use std::sync::Arc;

use api::Completeness;
use async_trait::async_trait;
use model::{LabelSet, MetricMetadata, SeriesCardinality, SeriesExemplars};
use storage::{
    ClusterRead, DataMark, LabelRequest, LabelResponse, QueryMemory, SelectRequest, SeriesPartition,
    ShardRead, StorageError,
};

use super::thanos_stores::QueriedStores;
use super::{
    KnownCluster, Listed, Prospect, Selection, Source, SourceChanges, SourcePartition, SourceSeries,
    no_cardinality,
};

#[async_trait]
impl Source for QueriedStores {
    fn title(&self) -> &str {
        "thanos"
    }

    fn is_own(&self) -> bool {
        false
    }

    fn clusters(&self) -> &[KnownCluster] {
        &[]
    }

    fn prospect(&self, wanted: &Selection) -> Prospect {
        // Hidden history is not read, but the response must warn of it.
        let is_concerned = self.are_asked(wanted) || !self.hidden_history(wanted).is_empty();
        if is_concerned { Prospect::Likely } else { Prospect::Excluded }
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
        self.select_by_origin(request, memory).await
    }

    async fn label_names(&self, request: &LabelRequest) -> Listed<String> {
        self.list_names(request).await
    }

    async fn label_values(&self, name: &str, request: &LabelRequest) -> Listed<String> {
        self.list_values(name, request).await
    }

    async fn series(&self, request: &LabelRequest) -> Listed<LabelSet> {
        self.list_series(request).await
    }

    async fn metadata(&self, _family: Option<&str>) -> Listed<MetricMetadata> {
        Ok(LabelResponse::whole(Vec::new()))
    }

    async fn exemplars(&self, _request: &LabelRequest) -> Listed<SeriesExemplars> {
        Ok(LabelResponse::whole(Vec::new()))
    }

    async fn cardinality(&self, _entries_max: usize) -> Result<SeriesCardinality, StorageError> {
        Err(no_cardinality())
    }

    async fn changes(&self, _since: &DataMark, _selects: &[SelectRequest]) -> Option<SourceChanges> {
        None
    }

    fn shard_partitions(&self, _: &[SelectRequest]) -> Vec<SeriesPartition> {
        Vec::new()
    }

    fn shard_reads(&self) -> Vec<ShardRead> {
        Vec::new()
    }

    fn view_warnings(&self) -> Vec<String> {
        Vec::new()
    }

    fn partition(self: Arc<Self>, selects: &[SelectRequest]) -> Option<SourcePartition> {
        Some(SourcePartition { label_sets: self.apart_from_norn(selects)?, evaluator: None })
    }

    fn report(&self, selects: &[SelectRequest]) -> Vec<ClusterRead> {
        self.reads(selects).collect()
    }
}
