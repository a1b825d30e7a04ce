//! The servers of `remote_read` as a source. They hold more samples of the own cluster, and nothing else is read of them, as in
//! Prometheus.

use std::sync::Arc;

use ::remote_read::ReadServers;
use api::{Completeness, QueryAdmission, RemoteSource};
use async_trait::async_trait;
use model::{LabelSet, MetricMetadata, SeriesCardinality, SeriesExemplars};
use storage::{
    ClusterRead, DataMark, LabelRequest, LabelResponse, QueryMemory, SelectRequest, SeriesPartition,
    SeriesSet, ShardRead, StorageError,
};

use super::{
    KnownCluster, Listed, Prospect, Selection, SeriesList, SeriesOrigin, Source, SourceChanges,
    SourcePartition, SourceSeries, no_cardinality,
};

/// All servers, as one query reads them.
pub(crate) struct RemoteReadSource {
    pub(crate) servers: ReadServers,
    pub(crate) origin: SeriesOrigin,
    pub(crate) admission: QueryAdmission,
}

#[async_trait]
impl Source for RemoteReadSource {
    fn title(&self) -> &str {
        "remote_read"
    }

    fn is_own(&self) -> bool {
        false
    }

    fn clusters(&self) -> &[KnownCluster] {
        &[]
    }

    fn prospect(&self, wanted: &Selection) -> Prospect {
        if self.servers.asked(&wanted.matchers, wanted.range).next().is_some() {
            Prospect::Likely
        } else {
            Prospect::Excluded
        }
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
        for server in self.servers.asked(&request.matchers, request.range) {
            self.admission.before_remote_read(RemoteSource::RemoteRead(server))?;
        }
        let SeriesSet { series, warnings, .. } = self.servers.select(request, memory).await?;
        let lists = vec![(self.origin.clone(), SeriesList::Readable(series))];
        Ok(SourceSeries { lists, warnings, memory: memory.empty(), coarse: None })
    }

    async fn label_names(&self, _request: &LabelRequest) -> Listed<String> {
        Ok(LabelResponse::whole(Vec::new()))
    }

    async fn label_values(&self, _name: &str, _request: &LabelRequest) -> Listed<String> {
        Ok(LabelResponse::whole(Vec::new()))
    }

    async fn series(&self, _request: &LabelRequest) -> Listed<LabelSet> {
        Ok(LabelResponse::whole(Vec::new()))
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

    fn partition(self: Arc<Self>, _selects: &[SelectRequest]) -> Option<SourcePartition> {
        None
    }

    fn report(&self, _selects: &[SelectRequest]) -> Vec<ClusterRead> {
        Vec::new()
    }
}
