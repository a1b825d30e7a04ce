//! Pushdown: a replica evaluates query fragments over a shard's head, and one gateway over its blocks.
//!
//! Shards share one request if their blocks end at the same time and they use the same ingester or gateway; the peer then
//! merges the states of each group. If a peer does not answer soon, the engine evaluates from samples instead, and that path
//! reports any error.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use async_trait::async_trait;
use bytes::Bytes;
use futures::TryStreamExt as _;
use model::{ErrorKind, NodeId, SelectedForm, SeriesForm, ShardId, TimeRange, TimestampMs};
use proto::connect::Channel;
use proto::convert::forms_from_wire;
use proto::error::kind_of_status;
use proto::store::scope::Of;
use proto::store::store_client::StoreClient;
use proto::store::{EvaluateRequest, FormerLabel, Scope};
use storage::{
    Boundary, FragmentEvaluator, FragmentResult, MemoryError, MemoryReservation, QueryMemory,
    ResolutionRange, SeriesPartition, StorageError,
};
use tonic::Status;

use super::families::{ShardFamily, families_of_query};
use super::kept::KeptSamples;
use super::view::ClusterView;
use super::{intervals, late};
use crate::data_nodes::heads::NodeHeads;
use crate::data_nodes::plan::{HeadScope, ReadPlan, blocks_near, widest_search_range};
use crate::data_nodes::select::in_time;
use crate::data_nodes::{CallError, ServedResponse, ViewOptions};

/// How many gateways are asked before the engine reads samples instead.
const GATEWAYS_ASKED_MAX: usize = 2;

/// Partitions the series that a view has in a range; empty before its shards are placed.
pub(crate) fn partitions(view: &ClusterView, range: TimeRange) -> Vec<SeriesPartition> {
    let Ok(ReadPlan { mut heads, .. }) = view.all_heads() else { return Vec::new() };
    let mut partitions = Vec::new();
    for ShardFamily { shards, borders_ms } in families_of_query(&view.state, range) {
        let members: Vec<_> = heads.extract_if(.., |head| shards.contains(&head.shard)).collect();
        partitions.push(family_partition(view, borders_ms, &members));
    }
    // A range that no block reaches needs nothing that heads have kept.
    let kept = blocks_near(&view.state, range).next().map(|_| KeptSamples::new(view, &heads));
    for node in view.data_nodes.by_leader(&heads, |head| boundary(view, kept.as_ref(), head)) {
        let head_boundary = boundary(view, kept.as_ref(), &node.heads[0]);
        partitions.push(node_partition(view, node, head_boundary));
    }
    partitions
}

/// Returns where a shard's blocks end, and from when its head has all samples.
fn boundary(view: &ClusterView, kept: Option<&KeptSamples>, head: &HeadScope) -> Boundary {
    Boundary { end_ms: head.from_ms, begin_ms: kept.map_or(head.from_ms, |kept| kept.begin_ms(view, head)) }
}

/// Builds the partition for shards that share a leader and a boundary.
fn node_partition(view: &ClusterView, mut node: NodeHeads, boundary: Boundary) -> SeriesPartition {
    let view = narrowed(view, &node.heads);
    for head in &mut node.heads {
        head.from_ms = boundary.begin_ms;
    }
    let kept_until_ms = (boundary.begin_ms < boundary.end_ms).then_some(boundary.end_ms);
    let blocks = SpanOwner::Blocks(Arc::clone(&view));
    let heads = SpanOwner::Heads(HeadGroup { view: Arc::clone(&view), node, kept_until_ms });
    let spans: Vec<Arc<dyn FragmentEvaluator>> =
        vec![Arc::new(SpanOwners(vec![blocks])), Arc::new(SpanOwners(vec![heads]))];
    SeriesPartition { boundaries: vec![boundary], spans, raw: view, cluster: None }
}

/// Builds one partition for shards between which series moved. The location of samples changes at each border, and where blocks
/// end; between two such times each series is in one shard, in its head or in its blocks.
fn family_partition(
    view: &ClusterView,
    borders_ms: BTreeSet<TimestampMs>,
    heads: &[HeadScope],
) -> SeriesPartition {
    let boundaries_ms: BTreeSet<TimestampMs> =
        heads.iter().map(|head| head.from_ms).chain(borders_ms).collect();
    let mut spans = vec![family_span(view, heads, TimestampMs::MIN)];
    let mut boundaries = Vec::new();
    for boundary_ms in boundaries_ms {
        boundaries.push(Boundary::at(boundary_ms));
        spans.push(family_span(view, heads, boundary_ms));
    }
    SeriesPartition { boundaries, spans, raw: narrowed(view, heads), cluster: None }
}

/// Returns the peers that hold a family's samples from a time until the next border.
fn family_span(view: &ClusterView, heads: &[HeadScope], start_ms: TimestampMs) -> Arc<dyn FragmentEvaluator> {
    let (recent, old): (Vec<HeadScope>, Vec<_>) =
        heads.iter().copied().partition(|head| head.from_ms <= start_ms);
    let mut owners = Vec::new();
    for node in view.data_nodes.by_leader(&recent, |_| ()) {
        owners.push(SpanOwner::Heads(HeadGroup {
            view: narrowed(view, &node.heads),
            node,
            kept_until_ms: None,
        }));
    }
    if !old.is_empty() {
        owners.push(SpanOwner::Blocks(narrowed(view, &old)));
    }
    Arc::new(SpanOwners(owners))
}

/// Returns a view of only the shards of some heads.
fn narrowed(view: &ClusterView, heads: &[HeadScope]) -> Arc<ClusterView> {
    Arc::new(view.only(heads.iter().map(|head| head.shard)))
}

/// Heads that share one request.
struct HeadGroup {
    /// A view of only these shards.
    view: Arc<ClusterView>,
    node: NodeHeads,
    /// Where the shards' blocks end, ms, if their heads are asked for kept samples from before that.
    kept_until_ms: Option<TimestampMs>,
}

fn request(view: &ClusterView, fragment: Bytes, scope: Scope) -> EvaluateRequest {
    let former = view.external.former().iter().cloned();
    EvaluateRequest {
        scope: Some(scope),
        fragment,
        external_labels: view.external.labels().clone().into_iter().collect(),
        former_labels: former.map(|(name, value)| FormerLabel { name, value }).collect(),
        series_limit: view.series_max as u64,
        compares_forms: true,
    }
}

/// Groups the shards of a view by their first gateway; returns also all gateways for each group, the best one first.
fn by_gateway(view: &ClusterView) -> Vec<(Vec<NodeId>, Vec<ShardId>)> {
    let none = BTreeSet::new();
    let mut groups = BTreeMap::new();
    for shard in view.shards.iter().flat_map(|shards| shards.iter()) {
        let gateways = view.data_nodes.owners.order(&view.state, &none, *shard, view.round_robin);
        groups.entry(gateways.first().copied()).or_insert((gateways, Vec::new())).1.push(*shard);
    }
    groups.into_values().collect()
}

/// One peer's result; `None` if the peer does not support the fragment.
type PeerFrames = Option<(Vec<Bytes>, MemoryReservation)>;

/// The peers that hold the samples of some shards for a time span.
enum SpanOwner {
    /// A replica, in the shards' heads.
    Heads(HeadGroup),
    /// The gateways that serve the blocks of a view's shards.
    Blocks(Arc<ClusterView>),
}

impl SpanOwner {
    fn name(&self) -> String {
        match self {
            Self::Heads(HeadGroup { view, node, .. }) => {
                let state = view.data_nodes.session.state();
                let leader = view.data_nodes.presumed_leader(&state, node.heads[0].shard);
                leader.map_or_else(|| "an ingester".to_owned(), |leader| ["ingester at ", leader].concat())
            }
            Self::Blocks(view) => {
                let mut names = Vec::new();
                for (gateways, _) in by_gateway(view) {
                    names.push(match gateways.first().and_then(|node| view.state.members.get(node)) {
                        Some(member) => format!("gateway {}", member.name),
                        None => "a gateway".to_owned(),
                    });
                }
                names.join(", ")
            }
        }
    }

    /// Returns whether there may be samples of a range.
    fn has(&self, needed: TimeRange) -> Result<bool, StorageError> {
        match self {
            Self::Heads(_) => Ok(true),
            Self::Blocks(view) => Ok(!view.plan(needed)?.blocks.is_empty()),
        }
    }

    async fn respond(
        &self,
        fragment: Bytes,
        needed: TimeRange,
        memory: &QueryMemory,
    ) -> Result<PeerFrames, StorageError> {
        match self {
            Self::Heads(group) => from_heads(group, fragment, needed, memory).await,
            Self::Blocks(view) => Box::pin(from_blocks(view, fragment, needed, memory)).await,
        }
    }
}

/// The peers that together hold all samples of a span, each for different series.
struct SpanOwners(Vec<SpanOwner>);

#[async_trait]
impl FragmentEvaluator for SpanOwners {
    fn name(&self) -> String {
        self.0.iter().map(SpanOwner::name).collect::<Vec<_>>().join(", ")
    }

    async fn evaluate(
        &self,
        fragment: Bytes,
        needed: TimeRange,
        memory: &QueryMemory,
    ) -> Result<Option<FragmentResult>, StorageError> {
        let mut calls = Vec::new();
        for owner in &self.0 {
            if let SpanOwner::Blocks(view) = owner
                && !gateways_suffice(view, &fragment, needed).await
            {
                return Ok(None);
            }
            if owner.has(needed)? {
                calls.push(owner.respond(fragment.clone(), needed, memory));
            }
        }
        // With nothing to read there is no response either: the engine evaluates that at once by itself.
        let responses = futures::future::try_join_all(calls).await?;
        let joined = joined(responses);
        Ok(joined.map(|(frames, memory)| FragmentResult {
            frames,
            memory: Some(Arc::new(memory)),
            origin: String::new(),
        }))
    }
}

/// Returns whether gateways find all samples of a range by themselves: they know no late heads, and choose blocks by time alone.
async fn gateways_suffice(view: &ClusterView, fragment: &[u8], needed: TimeRange) -> bool {
    intervals::hidden(view, needed, ResolutionRange::default()).is_empty()
        && !(intervals::are_outdated(view, needed) && promql::prefers_intervals(fragment))
        && late::blocks_suffice(view, needed).await
}

async fn from_heads(
    group: &HeadGroup,
    fragment: Bytes,
    needed: TimeRange,
    memory: &QueryMemory,
) -> Result<PeerFrames, StorageError> {
    let HeadGroup { view, node, .. } = group;
    let start_ms = group.kept_until_ms.map_or(needed.start, |until_ms| needed.start.max(until_ms));
    // Imported blocks may reach beyond the boundary: then no single evaluator has all samples of a series.
    if !view.plan(TimeRange::new(start_ms, needed.end))?.blocks.is_empty() {
        return Ok(None);
    }
    let call = |client: StoreClient<Channel>, scope| {
        evaluate(view, client, request(view, fragment.clone(), scope), needed, memory)
    };
    let responses =
        Box::pin(view.data_nodes.ask_heads(ViewOptions { partial: false, ..view.options() }, node, &call))
            .await;
    if group.kept_until_ms.is_some()
        && responses.as_ref().is_err_and(|error| error.kind == ErrorKind::Conflict)
    {
        // The heads kept less than expected; the view is not necessarily too old.
        for head in &node.heads {
            view.data_nodes.replicas.forget_held(head.shard);
        }
        return Ok(None);
    }
    Ok(joined(view.settle(responses).await?.parts))
}

async fn from_blocks(
    view: &ClusterView,
    fragment: Bytes,
    needed: TimeRange,
    memory: &QueryMemory,
) -> Result<PeerFrames, StorageError> {
    if !view.data_nodes.gateway_wait.has_gateway(&view.state, view.data_nodes.session.paths()).await {
        // The engine then selects the samples itself, which waits for a gateway.
        return Ok(None);
    }
    let mut calls = Vec::new();
    for (gateways, shards) in by_gateway(view) {
        let view = view.only(shards.into_iter());
        if !view.plan(needed)?.blocks.is_empty() {
            let fragment = fragment.clone();
            calls.push(async move { from_gateway(&view, &gateways, fragment, needed, memory).await });
        }
    }
    Ok(joined(futures::future::try_join_all(calls).await?))
}

async fn from_gateway(
    view: &ClusterView,
    gateways: &[NodeId],
    fragment: Bytes,
    needed: TimeRange,
    memory: &QueryMemory,
) -> Result<PeerFrames, StorageError> {
    // The gateway chooses among these. Finer blocks right before the range tell it that no intervals are needed there.
    let blocks = view.plan(widest_search_range(&view.state, needed))?.blocks;
    let call = |client: StoreClient<Channel>, scope| {
        evaluate(view, client, request(view, fragment.clone(), scope), needed, memory)
    };
    let mut last = StorageError::new(ErrorKind::Unavailable, "no gateway is live");
    for node in gateways.iter().take(GATEWAYS_ASKED_MAX) {
        let state = view.data_nodes.session.state();
        let response = view.data_nodes.ask_gateway(view.options(), &state, *node, &blocks, &call).await;
        match view.settle(response).await? {
            Ok(response) => return Ok(response),
            Err(error) => last = error,
        }
    }
    Err(last)
}

/// Concatenates responses; `None` if one is missing, or there are none.
fn joined(responses: impl IntoIterator<Item = PeerFrames>) -> PeerFrames {
    let mut all: PeerFrames = None;
    for response in responses {
        let (frames, memory) = response?;
        match &mut all {
            Some((known, held)) => {
                known.extend(frames);
                held.absorb(memory);
            }
            None => all = Some((frames, memory)),
        }
    }
    all
}

/// Evaluates a fragment on one peer. The engine's deadline bounds the total time; the silence timeout applies between frames.
async fn evaluate(
    view: &ClusterView,
    mut client: StoreClient<Channel>,
    request: EvaluateRequest,
    needed: TimeRange,
    memory: &QueryMemory,
) -> Result<ServedResponse<PeerFrames>, CallError> {
    let shards = shards_of(view, &request);
    let mut stream = client.evaluate(request).await.map_err(own_error)?.into_inner();
    let mut frames = Vec::new();
    let mut served = Vec::new();
    let mut forms = None;
    let mut held = memory.empty();
    // The first frame arrives only after the whole evaluation has finished.
    let mut next = stream.try_next().await.map_err(own_error)?;
    while let Some(mut message) = next {
        let refused = |error: MemoryError| CallError::Local(error.into());
        held.grow(message.frame.len() as u64).map_err(refused)?;
        served.append(&mut message.served);
        forms = message.forms.or(forms);
        frames.extend(Some(message.frame).filter(|frame| !frame.is_empty()));
        next = in_time(stream.try_next()).await?;
    }
    if frames.is_empty() {
        return Ok((None, served));
    }
    // A peer of an earlier release reports no forms, and evaluates only canonical series.
    let all_canonical = || vec![SelectedForm::new(&[], needed, SeriesForm::default())];
    view.forms.add(&shards, forms.map_or_else(all_canonical, forms_from_wire)).map_err(CallError::Local)?;
    Ok((Some((frames, held)), served))
}

/// Returns the shards that a request reads. Heads are asked one by one when they cannot be asked together.
fn shards_of(view: &ClusterView, request: &EvaluateRequest) -> Arc<BTreeSet<ShardId>> {
    match request.scope.as_ref().and_then(|scope| scope.of.as_ref()) {
        Some(Of::Shard(head)) => Arc::new([ShardId(head.shard)].into()),
        Some(Of::Shards(heads)) => Arc::new(heads.shards.iter().map(|head| ShardId(head.shard)).collect()),
        Some(Of::Blocks(_)) | None => view.shards.clone().unwrap_or_default(),
    }
}

/// Passes on the peer's own message for an invalid query or an exceeded limit.
fn own_error(status: Status) -> CallError {
    match kind_of_status(&status) {
        kind @ (ErrorKind::LimitExceeded | ErrorKind::TooManySeries | ErrorKind::Evaluation) => {
            CallError::Local(StorageError::new(kind, status.message()))
        }
        _ => status.into(),
    }
}
