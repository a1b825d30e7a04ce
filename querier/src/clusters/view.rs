//! All clusters as one: the [`Queryable`] of a query over several clusters. To the engine each is a division that evaluates
//! whatever it is asked, since its series differ from those of others in an external label.

use std::collections::BTreeSet;
use std::sync::Arc;

use async_trait::async_trait;
use bytes::Bytes;
use futures::FutureExt as _;
use futures::future::{try_join, try_join_all};
use model::labels::quote;
use model::{
    ErrorKind, LabelSet, MetricMetadata, SeriesCardinality, SeriesExemplars, SharedSort as _, TimeRange,
};
use promql::Engine;
use proto::clusters::{CardinalityRequest, ExemplarsRequest, LabelsRequest, MetadataRequest, Scope};
use proto::convert::{cardinality_from_wire, exemplars_from_wire, matchers_to_wire, metadata_from_wire};
use proto::pack::PackableMessage;
use proto::store::{self, StringsResponse};
use selection::{ExternalLabels, PartSeries, merge_parts, merge_series};
use storage::{
    ClusterLabels, ClusterRead, DownsampledSpan, FragmentEvaluator, FragmentResult, LabelRequest,
    LabelResponse, MemoryReservation, QueryMemory, Queryable, SelectRequest, SeriesPartition, SeriesSet,
    ShardRead, StorageError,
};

use super::known::KnownCluster;
use super::remote::{FarQuerier, PendingList, RemoteClient, RemoteQuerier};
use super::same_labels::{AlikeClusters, CountedSpan, alike, merge};
use crate::merge::{merge_values, truncate};
use crate::select::labels_from_wire;
use crate::view::{ClusterView, PartSet};

/// One view of the data of several clusters.
#[derive(Clone)]
pub(crate) struct GlobalView {
    /// The local cluster, and its description once it is founded.
    pub(super) own: Option<(ClusterView, Option<KnownCluster>)>,
    pub(super) remotes: Vec<Arc<RemoteQuerier>>,
    /// A requested name that no cluster has.
    pub(super) unknown: Option<String>,
    /// Evaluates fragments for the local cluster, as remote queriers do for theirs.
    pub(super) engine: Engine,
}

/// Evaluates over the local cluster.
struct OwnQuerier {
    engine: Engine,
    view: ClusterView,
}

impl OwnQuerier {
    const NAME: &'static str = "the own cluster";
}

#[async_trait]
impl FragmentEvaluator for OwnQuerier {
    fn name(&self) -> String {
        Self::NAME.to_owned()
    }

    async fn evaluate(
        &self,
        fragment: Bytes,
        _needed: TimeRange,
        _memory: &QueryMemory,
    ) -> Result<Option<FragmentResult>, StorageError> {
        let engine = self.engine.for_rules(storage::admission::is_for_rule());
        let frames = engine.evaluate_fragment(Arc::new(self.view.clone()), &fragment).await;
        let frames = frames.map_err(|error| StorageError::new(error.kind(), error.to_string()))?;
        Ok(frames.map(|frames| FragmentResult { frames, memory: None, origin: String::new() }))
    }
}

/// Returns the values that series of some clusters have for external labels.
fn labels_of<'a>(
    clusters: impl Iterator<Item = &'a KnownCluster>,
    names: &BTreeSet<&String>,
) -> ClusterLabels {
    let mut labels = ClusterLabels::new();
    for known in clusters {
        for name in names {
            let value = known.external.get(*name).cloned().unwrap_or_default();
            labels.entry((*name).clone()).or_default().insert(value);
        }
    }
    labels
}

/// The series that each cluster returned for a selector, in configuration order.
struct FoundByClusters {
    lists: Vec<Vec<PartSeries>>,
    warnings: Vec<String>,
    memory: MemoryReservation,
    coarse: Option<DownsampledSpan>,
    /// For each list: which of its series other clusters may have as well.
    counted: Vec<Vec<CountedSpan>>,
}

/// Returns the time ranges in which to use series that may be duplicated: those of clusters that share external labels.
fn counted(clusters: &[&KnownCluster], alike: &[AlikeClusters<'_>]) -> Vec<CountedSpan> {
    let is_alike = |known: &&&KnownCluster| alike.iter().any(|group| *group.external == known.external);
    clusters.iter().filter(is_alike).map(|known| CountedSpan::new(known)).collect()
}

/// Returns a span that covers the slots of both.
fn coarsest(a: Option<DownsampledSpan>, b: Option<DownsampledSpan>) -> Option<DownsampledSpan> {
    let Some(one) = a else { return a.or(b) };
    let Some(other) = b else { return a.or(b) };
    Some(one.hull(other))
}

fn wire_labels(scope: Scope, request: &LabelRequest, name: &str) -> LabelsRequest {
    let selector = |matchers: &Vec<_>| store::Selector { matchers: matchers_to_wire(matchers) };
    LabelsRequest {
        scope: Some(scope),
        labels: Some(store::LabelsRequest {
            scope: None,
            selectors: request.selectors.iter().map(selector).collect(),
            start_ms: request.range.start.0,
            end_ms: request.range.end.0,
            // One extra result shows whether there are more.
            limit: request.limit.map_or(0, |limit| limit as u64 + 1),
            name: name.to_owned(),
            form: store::ListForm::Repeated.into(),
        }),
    }
}

impl GlobalView {
    /// Keeps the clusters for which a condition holds, given the name of their entry.
    pub(super) fn retain(&mut self, mut is_left: impl FnMut(&str, &KnownCluster) -> bool) {
        for remote in &mut self.remotes {
            let mut clusters = remote.clusters.clone();
            clusters.retain(|known| is_left(remote.name(), known));
            *remote = Arc::new(remote.with(clusters));
        }
    }

    /// Fails if the query names an unknown cluster.
    fn all_known(&self) -> Result<(), StorageError> {
        let Some(name) = &self.unknown else { return Ok(()) };
        let text = format!("no cluster is called {}: correct the parameter clusters", quote(name));
        Err(StorageError::new(ErrorKind::Invalid, text))
    }

    /// Returns the local cluster if it may have matching data.
    fn own(&self, may_have: impl Fn(&KnownCluster) -> bool) -> Option<&ClusterView> {
        let (view, known) = self.own.as_ref()?;
        known.as_ref().is_none_or(may_have).then_some(view)
    }

    /// Returns the entries that may have matching data, each with the scope of its request.
    pub(super) fn asked(
        &self,
        may_have: impl Fn(&KnownCluster) -> bool,
    ) -> impl Iterator<Item = (&Arc<RemoteQuerier>, Scope)> {
        self.remotes.iter().filter_map(move |remote| Some((remote, remote.scope(&may_have)?)))
    }

    /// Returns the clusters that may have matching data and share external labels.
    fn alike(&self, may_have: impl Fn(&KnownCluster) -> bool) -> Vec<AlikeClusters<'_>> {
        let own = self.own.iter().filter_map(|(_, known)| known.as_ref());
        let own = own.map(|known| (known.name.as_str(), known));
        let far = self
            .remotes
            .iter()
            .flat_map(|remote| remote.clusters.iter().map(move |known| (remote.name(), known)));
        alike(own.chain(far).filter(|(_, known)| may_have(known)))
    }

    async fn find(
        &self,
        request: &SelectRequest,
        memory: &QueryMemory,
    ) -> Result<FoundByClusters, StorageError> {
        let may_have = |known: &KnownCluster| known.may_have(&request.matchers, request.range);
        self.all_known()?;
        let alike = self.alike(may_have);
        let warnings: Vec<String> = alike.iter().filter_map(AlikeClusters::warning).collect();
        let mut request = request.clone();
        if !warnings.is_empty() {
            // Slots of two clusters cannot be merged as replicas.
            request.resolution.preferred_ms = 0;
        }
        let own = async {
            match self.own(may_have) {
                Some(view) => view.select_parts(&request, memory).await.map(Some),
                None => Ok(None),
            }
        };
        let mut asked = Vec::new();
        let mut all_counted = Vec::new();
        for remote in &self.remotes {
            for clusters in remote.distinguishable(may_have) {
                asked.push((remote, remote.scope_of(&clusters)));
                all_counted.push(counted(&clusters, &alike));
            }
        }
        let remotes = asked.into_iter().map(|(remote, scope)| remote.select(scope, &request, memory));
        let (own, remotes) = try_join(own, try_join_all(remotes)).await?;
        if own.is_some() {
            let known: Vec<&KnownCluster> = self.own.iter().filter_map(|(_, known)| known.as_ref()).collect();
            all_counted.insert(0, counted(&known, &alike));
        }
        let mut found = FoundByClusters {
            lists: Vec::new(),
            warnings,
            memory: memory.empty(),
            coarse: None,
            counted: Vec::new(),
        };
        for (part, counted) in own.map(Ok).into_iter().chain(remotes).zip(all_counted) {
            match part {
                Ok(PartSet { series, warnings, memory, coarse }) => {
                    found.lists.push(series);
                    found.counted.push(counted);
                    found.warnings.extend(warnings);
                    found.memory.absorb(memory);
                    found.coarse = coarsest(found.coarse, coarse);
                }
                Err(missing) => found.warnings.push(missing),
            }
        }
        Ok(found)
    }

    /// Requests a list from every entry that may have matching data.
    pub(super) async fn lists<W, M: PackableMessage, T>(
        &self,
        may_have: impl Fn(&KnownCluster) -> bool,
        wire: impl Fn(Scope) -> W,
        call: fn(RemoteClient, W) -> PendingList,
        read: fn(M) -> Result<Vec<T>, StorageError>,
    ) -> Result<Vec<LabelResponse<T>>, StorageError>
    where
        W: Clone + Send + Sync,
    {
        self.all_known()?;
        let asked = self.asked(may_have).map(|(remote, scope)| {
            let wire = wire(scope);
            async move {
                let (found, warnings) = remote.list(|client| call(client, wire.clone())).await?;
                Ok::<_, StorageError>(LabelResponse { values: read(found)?, warnings })
            }
        });
        try_join_all(asked.collect::<Vec<_>>()).await
    }

    /// Selects series without decoding them, for a caller that forwards them.
    pub(super) async fn select_parts(
        &self,
        request: &SelectRequest,
        memory: &QueryMemory,
    ) -> Result<PartSet, StorageError> {
        let may_have = |known: &KnownCluster| known.may_have(&request.matchers, request.range);
        if !self.alike(may_have).is_empty() {
            let text = "clusters with the same external labels are asked for one by one: update the querier that asks";
            return Err(StorageError::new(ErrorKind::LimitExceeded, text));
        }
        let FoundByClusters { lists, mut warnings, memory, coarse, .. } = self.find(request, memory).await?;
        let series = merge_parts(lists, &ExternalLabels::default(), &[]).await?;
        warnings.extend(self.reads().iter().filter_map(ShardRead::warning));
        Ok(PartSet { series, warnings, memory, coarse })
    }
}

fn texts(found: StringsResponse) -> Result<Vec<String>, StorageError> {
    Ok(found.values)
}

/// Merges lists and truncates the result to `limit`.
fn labelled<T: Ord>(parts: Vec<LabelResponse<T>>, limit: Option<usize>) -> LabelResponse<T> {
    let mut lists = Vec::new();
    let mut warnings = Vec::new();
    for part in parts {
        lists.push(part.values);
        warnings.extend(part.warnings.into_iter().filter(|warning| warning != api::TRUNCATED));
    }
    let mut values = merge_values(lists);
    if truncate(&mut values, limit) {
        warnings.push(api::TRUNCATED.to_owned());
    }
    LabelResponse { values, warnings }
}

/// Requests one extra result, which shows whether there are more.
fn one_more(request: &LabelRequest) -> LabelRequest {
    LabelRequest { limit: request.limit.map(|limit| limit.saturating_add(1)), ..request.clone() }
}

#[async_trait]
impl Queryable for GlobalView {
    async fn select(&self, request: &SelectRequest, memory: &QueryMemory) -> Result<SeriesSet, StorageError> {
        let FoundByClusters { lists, warnings, mut memory, coarse, counted } =
            self.find(request, memory).await?;
        let series = if counted.iter().all(Vec::is_empty) {
            // The series already have their external labels.
            merge_series(lists, &ExternalLabels::default(), &[]).await?
        } else {
            let merged = merge(lists, counted, request, memory).await?;
            memory = merged.1;
            merged.0
        };
        Ok(SeriesSet { series, warnings, memory: Some(Arc::new(memory)), coarse })
    }

    async fn label_names(&self, request: &LabelRequest) -> Result<LabelResponse<String>, StorageError> {
        let may_have = |known: &KnownCluster| known.may_have_any(&request.selectors, request.range);
        let wire = |scope| wire_labels(scope, request, "");
        let call = |mut client: RemoteClient, wire| async move { client.label_names(wire).await }.boxed();
        let mut parts = self.lists(may_have, wire, call, texts).await?;
        if let Some(view) = self.own(may_have) {
            parts.push(view.label_names(&one_more(request)).await?);
        }
        Ok(labelled(parts, request.limit))
    }

    async fn label_values(
        &self,
        name: &str,
        request: &LabelRequest,
    ) -> Result<LabelResponse<String>, StorageError> {
        let may_have = |known: &KnownCluster| known.may_have_any(&request.selectors, request.range);
        let wire = |scope| wire_labels(scope, request, name);
        let call = |mut client: RemoteClient, wire| async move { client.label_values(wire).await }.boxed();
        let mut parts = self.lists(may_have, wire, call, texts).await?;
        if let Some(view) = self.own(may_have) {
            parts.push(view.label_values(name, &one_more(request)).await?);
        }
        Ok(labelled(parts, request.limit))
    }

    async fn series(&self, request: &LabelRequest) -> Result<LabelResponse<LabelSet>, StorageError> {
        let may_have = |known: &KnownCluster| known.may_have_any(&request.selectors, request.range);
        let wire = |scope| wire_labels(scope, request, "");
        let call = |mut client: RemoteClient, wire| async move { client.series(wire).await }.boxed();
        let read = |found: store::SeriesResponse| {
            found.labels.iter().map(|bytes| labels_from_wire(bytes)).collect::<Result<_, _>>()
        };
        let mut parts = self.lists(may_have, wire, call, read).await?;
        if let Some(view) = self.own(may_have) {
            parts.push(view.series(&one_more(request)).await?);
        }
        Ok(labelled(parts, request.limit))
    }

    async fn metadata(&self, family: Option<&str>) -> Result<LabelResponse<MetricMetadata>, StorageError> {
        let family_asked = family.unwrap_or_default();
        let wire = |scope| MetadataRequest { scope: Some(scope), family: family_asked.to_owned() };
        let call = |mut client: RemoteClient, wire| async move { client.metadata(wire).await }.boxed();
        let read =
            |found: store::MetadataResponse| Ok(found.metadata.into_iter().map(metadata_from_wire).collect());
        let mut parts = self.lists(|_| true, wire, call, read).await?;
        if let Some((view, _)) = &self.own {
            parts.push(view.metadata(family).await?);
        }
        Ok(labelled(parts, None))
    }

    async fn exemplars(
        &self,
        request: &LabelRequest,
    ) -> Result<LabelResponse<SeriesExemplars>, StorageError> {
        // Exemplars are stored in heads, so the time range of blocks does not matter.
        let may_have = |known: &KnownCluster| known.may_have_any(&request.selectors, TimeRange::ALL);
        let wire = |scope| {
            let labels = wire_labels(Scope::default(), request, "").labels.unwrap_or_default();
            let store::LabelsRequest { selectors, start_ms, end_ms, .. } = labels;
            let exemplars = store::ExemplarsRequest { scope: None, selectors, start_ms, end_ms };
            ExemplarsRequest { scope: Some(scope), exemplars: Some(exemplars) }
        };
        let call = |mut client: RemoteClient, wire| async move { client.exemplars(wire).await }.boxed();
        let read = |found| {
            exemplars_from_wire(found).map_err(|error| {
                let text = format!("a cluster sent malformed labels: {error}");
                StorageError::with_source(ErrorKind::Corrupt, text, error)
            })
        };
        let mut parts = self.lists(may_have, wire, call, read).await?;
        if let Some(view) = self.own(may_have) {
            parts.push(view.exemplars(request).await?);
        }
        let mut found = LabelResponse::whole(Vec::new());
        for part in parts {
            found.values.extend(part.values);
            found.warnings.extend(part.warnings);
        }
        found.values.sort_shared_by(|a, b| a.labels.cmp(&b.labels));
        Ok(found)
    }

    async fn cardinality(&self, entries_max: usize) -> Result<SeriesCardinality, StorageError> {
        self.all_known()?;
        if let Some((view, _)) = &self.own {
            return view.cardinality(entries_max).await;
        }
        if self.remotes.iter().map(|remote| remote.clusters.len()).sum::<usize>() != 1 {
            let text =
                "these statistics are about one cluster of Norn: choose it with the parameter clusters";
            return Err(StorageError::new(ErrorKind::NotFound, text));
        }
        let wire = |scope| CardinalityRequest { scope: Some(scope), entries_max: entries_max as u64 };
        let call = |mut client: RemoteClient, wire| async move { client.cardinality(wire).await }.boxed();
        let parts = self.lists(|_| true, wire, call, |found| Ok(vec![cardinality_from_wire(found)])).await?;
        Ok(parts.into_iter().flat_map(|part| part.values).next().unwrap_or_default())
    }

    fn divisions_of(&self, selects: &[SelectRequest]) -> Vec<SeriesPartition> {
        let may_have = |known: &KnownCluster| {
            selects.iter().any(|select| known.may_have(&select.matchers, select.range))
        };
        // The select path reports errors and merges replicas.
        if self.unknown.is_some() || !self.alike(may_have).is_empty() {
            return Vec::new();
        }
        let asked: Vec<(&Arc<RemoteQuerier>, Scope)> = self.asked(may_have).collect();
        let own = self.own.as_ref().filter(|(_, known)| known.as_ref().is_none_or(may_have));
        match own {
            Some((view, _)) if asked.is_empty() => return view.divisions(),
            Some((_, None)) => return Vec::new(),
            _ => {}
        }
        let own = own.and_then(|(view, known)| Some((view, known.as_ref()?)));
        let far = asked.iter().flat_map(|(remote, _)| &remote.clusters).filter(|known| may_have(known));
        let all = own.map(|(_, known)| known).into_iter().chain(far);
        let names: BTreeSet<&String> = all.flat_map(|known| known.external.keys()).collect();
        let mut divisions = Vec::new();
        if let Some((view, known)) = own {
            let engine = self.engine.clone();
            let view = view.clone();
            divisions.push(SeriesPartition {
                seams: Vec::new(),
                raw: Arc::new(view.clone()),
                spans: vec![Arc::new(OwnQuerier { engine, view })],
                cluster: Some(labels_of(std::iter::once(known), &names)),
            });
        }
        for (remote, scope) in asked {
            let cluster = labels_of(remote.clusters.iter().filter(|known| may_have(known)), &names);
            let remote = Arc::clone(remote);
            let remotes = vec![Arc::clone(&remote)];
            divisions.push(SeriesPartition {
                seams: Vec::new(),
                raw: Arc::new(Self { own: None, remotes, unknown: None, engine: self.engine.clone() }),
                spans: vec![Arc::new(FarQuerier { remote, scope })],
                cluster: Some(cluster),
            });
        }
        divisions
    }

    fn reads(&self) -> Vec<ShardRead> {
        self.own.as_ref().map_or(Vec::new(), |(view, _)| view.reads())
    }

    fn cluster_reads(&self, selects: &[SelectRequest]) -> Vec<ClusterRead> {
        if selects.is_empty() {
            return Vec::new();
        }
        let own = self.own.iter().filter_map(|(_, known)| known.as_ref()).map(|known| ClusterRead {
            name: known.name.clone(),
            evaluator: OwnQuerier::NAME.to_owned(),
            left_out: known.left_out(selects),
            ..ClusterRead::default()
        });
        let remotes = self.remotes.iter().filter(|remote| !remote.clusters.is_empty());
        own.chain(remotes.map(|remote| remote.read_for(selects))).collect()
    }
}
