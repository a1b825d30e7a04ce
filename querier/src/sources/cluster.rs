//! Other clusters of Norn as a source: those that are read through one entry of the configuration.

use std::sync::Arc;

use api::Completeness;
use async_trait::async_trait;
use futures::FutureExt as _;
use futures::future::try_join_all;
use model::{
    ErrorKind, LabelSet, MetricMetadata, SeriesCardinality, SeriesExemplars, ShardId, TimeRange, TimestampMs,
};
use proto::clusters::{
    self as wire, CardinalityRequest, ChangesRequest, ExemplarsRequest, LabelsRequest, MetadataRequest,
};
use proto::convert::{cardinality_from_wire, exemplars_from_wire, matchers_to_wire, metadata_from_wire};
use proto::store::{self, ChangeMark, StringsResponse};
use storage::{
    ClusterRead, DataMark, LabelRequest, LabelResponse, QueryMemory, SelectRequest, SeriesPartition,
    ShardMark, ShardRead, StorageError,
};

use super::remote::select_to_wire;
use super::{
    ClusterMark, KnownCluster, Listed, OriginRole, Prospect, RemoteQuerier, Selection, SeriesList,
    SeriesOrigin, Source, SourceChanges, SourcePartition, SourceSeries, coarsest,
};
use crate::data_nodes::select::labels_from_wire;
use crate::local::queryable::PartSet;

pub(crate) fn mark_to_wire(uuid: &str, mark: &DataMark) -> wire::ClusterMark {
    let shard = |(shard, mark): (&ShardId, &ShardMark)| ChangeMark {
        shard: shard.0,
        memory: mark.memory,
        count: mark.count,
        entry_hash: mark.entry_hash,
    };
    wire::ClusterMark {
        uuid: uuid.to_owned(),
        era: mark.era,
        shards: mark.shards.iter().map(shard).collect(),
        version: 0,
    }
}

pub(crate) fn mark_from_wire(wire: wire::ClusterMark) -> ClusterMark {
    let shard = |mark: ChangeMark| {
        (
            ShardId(mark.shard),
            ShardMark { memory: mark.memory, count: mark.count, entry_hash: mark.entry_hash },
        )
    };
    let mark = DataMark {
        era: wire.era,
        shards: wire.shards.into_iter().map(shard).collect(),
        ..DataMark::default()
    };
    ClusterMark { uuid: wire.uuid, mark, version: wire.version }
}

fn selectors_to_wire(request: &LabelRequest) -> Vec<store::Selector> {
    request
        .selectors
        .iter()
        .map(|matchers| store::Selector { matchers: matchers_to_wire(matchers) })
        .collect()
}

impl RemoteQuerier {
    fn labels_request(&self, request: &LabelRequest, name: &str) -> LabelsRequest {
        LabelsRequest {
            scope: Some(self.scope()),
            labels: Some(store::LabelsRequest {
                scope: None,
                selectors: selectors_to_wire(request),
                start_ms: request.range.start.0,
                end_ms: request.range.end.0,
                limit: request.limit.unwrap_or_default() as u64,
                name: name.to_owned(),
                form: store::ListForm::Repeated.into(),
            }),
        }
    }

    fn origin(&self, clusters: &[KnownCluster]) -> SeriesOrigin {
        let times = clusters.first().map_or(TimeRange::ALL, KnownCluster::times);
        let name = match clusters {
            [known] if !known.external.is_empty() || times != TimeRange::ALL => {
                return SeriesOrigin::new(&known.external, times, OriginRole::Cluster);
            }
            // Without labels and `since`, nothing says that it holds samples of another cluster.
            [known] if !known.is_announced_by_member() => {
                format!("{}/{}", self.name(), known.uuid)
            }
            _ => self.name().to_owned(),
        };
        SeriesOrigin { name, times, role: OriginRole::Cluster }
    }

    /// Selects from all clusters at once. If two of them have the same series, asks each alone, to learn which is whose.
    async fn select_by_origin(
        &self,
        request: &SelectRequest,
        memory: &QueryMemory,
    ) -> Result<Vec<(SeriesOrigin, PartSet)>, StorageError> {
        let all = self.select_from(&self.clusters, request, memory).await?;
        if self.clusters.len() == 1 || all.series.windows(2).all(|pair| pair[0].labels != pair[1].labels) {
            return Ok(vec![(self.origin(&self.clusters), all)]);
        }
        drop(all);
        let each = self.clusters.chunks(1).map(|one| async move {
            Ok::<_, StorageError>((self.origin(one), self.select_from(one, request, memory).await?))
        });
        try_join_all(each.collect::<Vec<_>>()).await
    }
}

#[async_trait]
impl Source for RemoteQuerier {
    fn title(&self) -> &str {
        self.name()
    }

    fn is_own(&self) -> bool {
        false
    }

    fn clusters(&self) -> &[KnownCluster] {
        &self.clusters
    }

    fn prospect(&self, wanted: &Selection) -> Prospect {
        match self.clusters.iter().map(|known| known.prospect(wanted)).max() {
            // An entry with `since` continues a cluster, which may be the one that the query names.
            Some(Prospect::Unknown) if self.since_ms().is_some() => Prospect::Likely,
            prospect => prospect.unwrap_or(Prospect::Excluded),
        }
    }

    fn known_absence(&self) -> Option<StorageError> {
        self.absence_error()
    }

    fn completeness(&self) -> Completeness {
        self.options.completeness
    }

    async fn select(
        &self,
        request: &SelectRequest,
        memory: &QueryMemory,
    ) -> Result<SourceSeries, StorageError> {
        let mut found =
            SourceSeries { lists: Vec::new(), warnings: Vec::new(), memory: memory.empty(), coarse: None };
        for (origin, part) in self.select_by_origin(request, memory).await? {
            found.lists.push((origin, SeriesList::Encoded(part.series)));
            found.warnings.extend(part.warnings);
            found.memory.absorb(part.memory);
            found.coarse = coarsest(found.coarse, part.coarse);
        }
        Ok(found)
    }

    async fn label_names(&self, request: &LabelRequest) -> Listed<String> {
        let wire = self.labels_request(request, "");
        let (found, warnings): (StringsResponse, _) =
            self.list(wire, |mut client, wire| async move { client.label_names(wire).await }.boxed()).await?;
        Ok(LabelResponse { values: found.values, warnings })
    }

    async fn label_values(&self, name: &str, request: &LabelRequest) -> Listed<String> {
        let wire = self.labels_request(request, name);
        let (found, warnings): (StringsResponse, _) = self
            .list(wire, |mut client, wire| async move { client.label_values(wire).await }.boxed())
            .await?;
        Ok(LabelResponse { values: found.values, warnings })
    }

    async fn series(&self, request: &LabelRequest) -> Listed<LabelSet> {
        let wire = self.labels_request(request, "");
        let (found, warnings): (store::SeriesResponse, _) =
            self.list(wire, |mut client, wire| async move { client.series(wire).await }.boxed()).await?;
        let values = found.labels.iter().map(|bytes| labels_from_wire(bytes)).collect::<Result<_, _>>()?;
        Ok(LabelResponse { values, warnings })
    }

    async fn metadata(&self, family: Option<&str>) -> Listed<MetricMetadata> {
        let wire =
            MetadataRequest { scope: Some(self.scope()), family: family.unwrap_or_default().to_owned() };
        let (found, warnings): (store::MetadataResponse, _) =
            self.list(wire, |mut client, wire| async move { client.metadata(wire).await }.boxed()).await?;
        Ok(LabelResponse { values: found.metadata.into_iter().map(metadata_from_wire).collect(), warnings })
    }

    async fn exemplars(&self, request: &LabelRequest) -> Listed<SeriesExemplars> {
        let exemplars = store::ExemplarsRequest {
            scope: None,
            selectors: selectors_to_wire(request),
            start_ms: request.range.start.0,
            end_ms: request.range.end.0,
        };
        let wire = ExemplarsRequest { scope: Some(self.scope()), exemplars: Some(exemplars) };
        let (found, warnings) =
            self.list(wire, |mut client, wire| async move { client.exemplars(wire).await }.boxed()).await?;
        let values = exemplars_from_wire(found).map_err(|error| {
            let text = format!("a cluster sent malformed labels: {error}");
            StorageError::with_source(ErrorKind::Corrupt, text, error)
        })?;
        Ok(LabelResponse { values, warnings })
    }

    async fn cardinality(&self, entries_max: usize) -> Result<SeriesCardinality, StorageError> {
        let wire = CardinalityRequest { scope: Some(self.scope()), entries_max: entries_max as u64 };
        let (found, _) =
            self.list(wire, |mut client, wire| async move { client.cardinality(wire).await }.boxed()).await?;
        Ok(cardinality_from_wire(found))
    }

    async fn changes(&self, since: &DataMark, selects: &[SelectRequest]) -> Option<SourceChanges> {
        if self.clusters.iter().any(KnownCluster::is_assumed) {
            return None;
        }
        let mark = |known: &KnownCluster| Some(mark_to_wire(&known.uuid, since.clusters.get(&known.uuid)?));
        let request = ChangesRequest {
            scope: Some(self.scope()),
            selects: selects.iter().map(select_to_wire).collect(),
            since: self.clusters.iter().filter_map(mark).collect(),
        };
        let response = self.ask_for_changes(request).await.filter(|response| response.known)?;
        let now = response.now.into_iter().map(mark_from_wire).collect();
        Some(SourceChanges { now, unchanged_until_ms: TimestampMs(response.unchanged_until_ms) })
    }

    fn partition(self: Arc<Self>, _selects: &[SelectRequest]) -> Option<SourcePartition> {
        let label_sets = self.clusters.iter().map(|known| LabelSet::from_pairs(&known.external)).collect();
        Some(SourcePartition { label_sets, evaluator: Some(self) })
    }

    fn shard_partitions(&self, _: &[SelectRequest]) -> Vec<SeriesPartition> {
        Vec::new()
    }

    fn shard_reads(&self) -> Vec<ShardRead> {
        Vec::new()
    }

    fn view_warnings(&self) -> Vec<String> {
        self.mixed_warning().into_iter().collect()
    }

    fn report(&self, selects: &[SelectRequest]) -> Vec<ClusterRead> {
        vec![self.read_for(selects)]
    }
}
