//! Combines local data with the samples of other servers.

use std::cmp::Ordering;
use std::sync::Arc;

use async_trait::async_trait;
use futures::future::join_all;
use model::{LabelSet, MetricMetadata, SeriesCardinality, SeriesExemplars, TimestampMs};
use selection::ExternalLabels;
use storage::{
    ClusterRead, LabelRequest, LabelResponse, QueryMemory, QuerySeries, Queryable, SelectRequest, SeriesSet,
    ShardRead, StorageError,
};

use crate::samples::JoinedSamples;
use crate::server::{ReadFault, ReadServer};

/// The local data, and the servers to read.
pub(crate) struct JoinedQueryable {
    pub(crate) own: Arc<dyn Queryable>,
    pub(crate) servers: Arc<Vec<ReadServer>>,
    pub(crate) external: Arc<ExternalLabels>,
    pub(crate) own_start_ms: Option<TimestampMs>,
}

/// Merges two sorted lists; a series of both has the samples of both.
fn merge(own: Vec<QuerySeries>, others: Vec<QuerySeries>) -> Vec<QuerySeries> {
    if own.is_empty() {
        return others;
    }
    let mut merged = Vec::with_capacity(own.len() + others.len());
    let mut own = own.into_iter().peekable();
    let mut others = others.into_iter().peekable();
    while let (Some(first), Some(second)) = (own.peek(), others.peek()) {
        let order = first.labels.cmp(&second.labels);
        let from_own = if order == Ordering::Greater { None } else { own.next() };
        let from_others = if order == Ordering::Less { None } else { others.next() };
        merged.extend(match (from_own, from_others) {
            (Some(own), Some(other)) => Some(QuerySeries {
                labels: own.labels,
                samples: Arc::new(JoinedSamples { own: own.samples, other: other.samples }),
            }),
            (own, other) => own.or(other),
        });
    }
    merged.extend(own);
    merged.extend(others);
    merged
}

/// Everything except samples comes from the local data. No evaluator has all samples of a query, so there are
/// no divisions.
#[async_trait]
impl Queryable for JoinedQueryable {
    async fn select(&self, request: &SelectRequest, memory: &QueryMemory) -> Result<SeriesSet, StorageError> {
        let ask = |server| ReadServer::select(server, request, &self.external, self.own_start_ms, memory);
        let others = async { Ok(join_all(self.servers.iter().map(ask)).await) };
        let (mut set, others) = futures::try_join!(self.own.select(request, memory), others)?;
        for (server, found) in self.servers.iter().zip(others) {
            match found {
                Ok(series) => set.series = merge(set.series, series),
                Err(ReadFault::Limit(error)) => return Err(error),
                Err(ReadFault::Answer(reason)) => {
                    set.warnings.push(format!("remote_read {}: {reason}", server.config.name));
                }
            }
        }
        let series_max = request.series_limit.unwrap_or(usize::MAX).min(self.own.series_max());
        if set.series.len() > series_max {
            return Err(StorageError::too_many_series(series_max));
        }
        Ok(set)
    }

    async fn label_names(&self, request: &LabelRequest) -> Result<LabelResponse<String>, StorageError> {
        self.own.label_names(request).await
    }

    async fn label_values(
        &self,
        name: &str,
        request: &LabelRequest,
    ) -> Result<LabelResponse<String>, StorageError> {
        self.own.label_values(name, request).await
    }

    async fn series(&self, request: &LabelRequest) -> Result<LabelResponse<LabelSet>, StorageError> {
        self.own.series(request).await
    }

    async fn metadata(&self, family: Option<&str>) -> Result<LabelResponse<MetricMetadata>, StorageError> {
        self.own.metadata(family).await
    }

    async fn cardinality(&self, entries_max: usize) -> Result<SeriesCardinality, StorageError> {
        self.own.cardinality(entries_max).await
    }

    async fn exemplars(
        &self,
        request: &LabelRequest,
    ) -> Result<LabelResponse<SeriesExemplars>, StorageError> {
        self.own.exemplars(request).await
    }

    fn series_max(&self) -> usize {
        self.own.series_max()
    }

    fn reads(&self) -> Vec<ShardRead> {
        self.own.reads()
    }

    fn cluster_reads(&self, selects: &[SelectRequest]) -> Vec<ClusterRead> {
        self.own.cluster_reads(selects)
    }
}
