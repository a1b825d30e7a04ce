//! Norn's data and that of the stores as one [`Queryable`].
//!
//! Stores only send samples. To the engine they are one more cluster, whose part is evaluated here, so that Norn's clusters
//! still evaluate theirs.

use std::collections::BTreeSet;
use std::sync::Arc;

use async_trait::async_trait;
use bytes::Bytes;
use futures::future::try_join;
use model::{InsertAll as _, LabelSet, MetricMetadata, SeriesCardinality, SeriesExemplars, TimeRange};
use selection::{SelectOnlyStorage, SeriesSelector as _};
use storage::{
    ClusterLabels, ClusterRead, FragmentEvaluator, FragmentResult, LabelRequest, LabelResponse, QueryMemory,
    Queryable, SelectRequest, SeriesPartition, SeriesSet, ShardRead, StorageError,
};

use super::queried::QueriedStores;
use crate::merge::{merge_values, truncate};

/// A view of Norn's data together with that of Thanos stores.
pub(super) struct ViewWithStores {
    pub(super) own: Arc<dyn Queryable>,
    pub(super) stores: QueriedStores,
}

/// Declines every fragment.
struct SamplesOnly;

#[async_trait]
impl FragmentEvaluator for SamplesOnly {
    fn name(&self) -> String {
        "the stores of Thanos".to_owned()
    }

    async fn evaluate(
        &self,
        _: Bytes,
        _: TimeRange,
        _: &QueryMemory,
    ) -> Result<Option<FragmentResult>, StorageError> {
        Ok(None)
    }
}

/// Returns the values that stores have for the external labels of clusters; `None` unless a label tells them from each cluster.
fn labels_beside(clusters: &[SeriesPartition], stores: &[LabelSet]) -> Option<ClusterLabels> {
    let values = |name: &str| stores.iter().map(|set| set.get(name).to_owned()).collect::<BTreeSet<_>>();
    let names = clusters.first()?.cluster.as_ref()?.keys();
    let labels: ClusterLabels = names.map(|name| (name.clone(), values(name))).insert_all();
    let differs = |(name, theirs): (&String, &BTreeSet<String>)| {
        labels.get(name).is_some_and(|ours| ours.is_disjoint(theirs))
    };
    clusters.iter().all(|division| division.cluster.iter().flatten().any(differs)).then_some(labels)
}

/// Merges Norn's list with that of the stores.
fn listed<T: Ord>(
    (own, stores): (LabelResponse<T>, LabelResponse<T>),
    limit: Option<usize>,
) -> LabelResponse<T> {
    let mut values = merge_values([own.values, stores.values]);
    let mut warnings = [own.warnings, stores.warnings].concat();
    if truncate(&mut values, limit) && !warnings.iter().any(|warning| warning == api::TRUNCATED) {
        warnings.push(api::TRUNCATED.to_owned());
    }
    LabelResponse { values, warnings }
}

#[async_trait]
impl Queryable for ViewWithStores {
    async fn select(&self, request: &SelectRequest, memory: &QueryMemory) -> Result<SeriesSet, StorageError> {
        let (mut set, others) =
            try_join(self.own.select(request, memory), self.stores.select(request, memory)).await?;
        set.warnings.extend(others.warnings);
        set.series = self.stores.join(std::mem::take(&mut set.series), others.series);
        let series_max = request.series_limit.unwrap_or(usize::MAX).min(self.series_max());
        if set.series.len() > series_max {
            return Err(StorageError::too_many_series(series_max));
        }
        Ok(set)
    }

    async fn label_names(&self, request: &LabelRequest) -> Result<LabelResponse<String>, StorageError> {
        Ok(listed(
            try_join(self.own.label_names(request), self.stores.label_names(request)).await?,
            request.limit,
        ))
    }

    async fn label_values(
        &self,
        name: &str,
        request: &LabelRequest,
    ) -> Result<LabelResponse<String>, StorageError> {
        let both = try_join(self.own.label_values(name, request), self.stores.label_values(name, request));
        Ok(listed(both.await?, request.limit))
    }

    async fn series(&self, request: &LabelRequest) -> Result<LabelResponse<LabelSet>, StorageError> {
        Ok(listed(try_join(self.own.series(request), self.stores.series(request)).await?, request.limit))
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

    fn divisions_of(&self, selects: &[SelectRequest]) -> Vec<SeriesPartition> {
        let Some(label_sets) = self.stores.apart_from_norn(selects) else { return Vec::new() };
        let mut divisions = self.own.divisions_of(selects);
        if label_sets.is_empty() {
            return divisions;
        }
        let Some(labels) = labels_beside(&divisions, &label_sets) else { return Vec::new() };
        divisions.push(SeriesPartition {
            seams: Vec::new(),
            spans: vec![Arc::new(SamplesOnly)],
            raw: Arc::new(SelectOnlyStorage(self.stores.clone())),
            cluster: Some(labels),
        });
        divisions
    }

    fn reads(&self) -> Vec<ShardRead> {
        self.own.reads()
    }

    fn cluster_reads(&self, selects: &[SelectRequest]) -> Vec<ClusterRead> {
        let mut reads = self.own.cluster_reads(selects);
        if !selects.is_empty() {
            reads.extend(self.stores.reads(selects));
        }
        reads
    }
}
