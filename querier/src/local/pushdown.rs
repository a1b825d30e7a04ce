//! Tells the engine which ingesters and gateways can evaluate fragments of a query, and sends the fragments to them.
//!
//! The series are divided into *partitions*, so that all samples of a series are in one of them. A partition's time is divided
//! into *spans* at its boundaries. Usually a partition is the shards that one ingester leads, and it has two spans: gateways
//! hold the time before the end of the blocks, and the ingester holds the rest. Shards that were split within the query's range
//! have passed series on, so such a *family* is one partition, with more spans.
//!
//! A fragment is hedged and retried like any other read (`crate::data_nodes`). Pushdown only saves work: if the peers cannot
//! evaluate a fragment, or are unavailable, the engine selects the raw samples instead. That read reports what is missing.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use async_trait::async_trait;
use bytes::Bytes;
use futures::TryStreamExt as _;
use model::{ErrorKind, NodeId, ShardId, TimeRange, TimestampMs};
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
use crate::data_nodes::blocks::GatewayFailure;
use crate::data_nodes::heads::NodeHeads;
use crate::data_nodes::plan::{HeadScope, ReadPlan, blocks_near, widest_search_range};
use crate::data_nodes::select::in_time;
use crate::data_nodes::{CallError, ServedResponse, ViewOptions};

/// How many gateways are asked before the engine reads samples instead.
const GATEWAYS_ASKED_MAX: usize = 2;

/// Partitions the series that a view has in a range; empty before its shards are placed.
pub(crate) fn partition_series(view: &ClusterView, range: TimeRange) -> Vec<SeriesPartition> {
    let Ok(ReadPlan { mut heads, .. }) = view.all_heads() else { return Vec::new() };
    let mut partitions = Vec::new();
    for ShardFamily { shards, borders_ms } in families_of_query(&view.state, range) {
        let members: Vec<_> = heads.extract_if(.., |head| shards.contains(&head.shard)).collect();
        partitions.push(build_family_partition(view, borders_ms, &members));
    }
    // A range that no block reaches needs nothing that heads have kept.
    let kept_samples = blocks_near(&view.state, range).next().map(|_| KeptSamples::new(view, &heads));
    for node in
        view.data_nodes.group_by_leader(&heads, |head| find_boundary(view, kept_samples.as_ref(), head))
    {
        let head_boundary = find_boundary(view, kept_samples.as_ref(), &node.heads[0]);
        partitions.push(build_node_partition(view, node, head_boundary));
    }
    partitions
}

/// Returns where a shard's blocks end, and from when its head has all samples.
fn find_boundary(view: &ClusterView, kept_samples: Option<&KeptSamples>, head: &HeadScope) -> Boundary {
    Boundary {
        end_ms: head.from_ms,
        begin_ms: kept_samples.map_or(head.from_ms, |kept_samples| kept_samples.begin_ms(view, head)),
    }
}

/// Builds the partition for shards that share a leader and a boundary.
fn build_node_partition(view: &ClusterView, mut node: NodeHeads, boundary: Boundary) -> SeriesPartition {
    let view = restrict_view(view, &node.heads);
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
fn build_family_partition(
    view: &ClusterView,
    borders_ms: BTreeSet<TimestampMs>,
    heads: &[HeadScope],
) -> SeriesPartition {
    let boundaries_ms: BTreeSet<TimestampMs> =
        heads.iter().map(|head| head.from_ms).chain(borders_ms).collect();
    let mut spans = vec![build_family_span(view, heads, TimestampMs::MIN)];
    let mut boundaries = Vec::new();
    for boundary_ms in boundaries_ms {
        boundaries.push(Boundary::at(boundary_ms));
        spans.push(build_family_span(view, heads, boundary_ms));
    }
    SeriesPartition { boundaries, spans, raw: restrict_view(view, heads), cluster: None }
}

/// Returns the peers that hold a family's samples from a time until the next border.
fn build_family_span(
    view: &ClusterView,
    heads: &[HeadScope],
    start_ms: TimestampMs,
) -> Arc<dyn FragmentEvaluator> {
    let (in_heads, in_blocks): (Vec<HeadScope>, Vec<_>) =
        heads.iter().copied().partition(|head| head.from_ms <= start_ms);
    let mut owners = Vec::new();
    for node in view.data_nodes.group_by_leader(&in_heads, |_| ()) {
        owners.push(SpanOwner::Heads(HeadGroup {
            view: restrict_view(view, &node.heads),
            node,
            kept_until_ms: None,
        }));
    }
    if !in_blocks.is_empty() {
        owners.push(SpanOwner::Blocks(restrict_view(view, &in_blocks)));
    }
    Arc::new(SpanOwners(owners))
}

/// Returns a view of only the shards of some heads.
fn restrict_view(view: &ClusterView, heads: &[HeadScope]) -> Arc<ClusterView> {
    Arc::new(view.restrict_to(heads.iter().map(|head| head.shard)))
}

/// Heads that share one request.
struct HeadGroup {
    /// A view of only these shards.
    view: Arc<ClusterView>,
    node: NodeHeads,
    /// Where the shards' blocks end, ms, if their heads are asked for kept samples from before that.
    kept_until_ms: Option<TimestampMs>,
}

fn build_request(view: &ClusterView, fragment: Bytes, scope: Scope) -> EvaluateRequest {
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
fn group_by_gateway(view: &ClusterView) -> Vec<(Vec<NodeId>, Vec<ShardId>)> {
    let excluded = BTreeSet::new();
    let mut groups = BTreeMap::new();
    for shard in view.shards.iter().flat_map(|shards| shards.iter()) {
        let gateways = view.data_nodes.owners.rank_gateways(&view.state, &excluded, *shard, view.round_robin);
        groups.entry(gateways.first().copied()).or_insert((gateways, Vec::new())).1.push(*shard);
    }
    groups.into_values().collect()
}

/// The encoded result of a fragment, from one peer or several.
struct ResultFrames {
    frames: Vec<Bytes>,
    reservation: MemoryReservation,
}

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
                for (gateways, _) in group_by_gateway(view) {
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
    fn may_have_samples(&self, range: TimeRange) -> Result<bool, StorageError> {
        match self {
            Self::Heads(_) => Ok(true),
            Self::Blocks(view) => Ok(!view.plan(range)?.blocks.is_empty()),
        }
    }

    /// Evaluates a fragment that reads the samples of `range`; `None` if the engine must evaluate it from raw samples.
    async fn evaluate(
        &self,
        fragment: Bytes,
        range: TimeRange,
        memory: &QueryMemory,
    ) -> Result<Option<ResultFrames>, StorageError> {
        let (Self::Heads(HeadGroup { view, .. }) | Self::Blocks(view)) = self;
        view.admission.note_range(range);
        match self {
            Self::Heads(group) => evaluate_over_heads(group, fragment, range, memory).await,
            Self::Blocks(view) => Box::pin(evaluate_over_blocks(view, fragment, range, memory)).await,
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
        range: TimeRange,
        memory: &QueryMemory,
    ) -> Result<Option<FragmentResult>, StorageError> {
        let mut calls = Vec::new();
        for owner in &self.0 {
            if let SpanOwner::Blocks(view) = owner
                && !gateways_have_all_samples(view, &fragment, range).await
            {
                return Ok(None);
            }
            if owner.may_have_samples(range)? {
                calls.push(owner.evaluate(fragment.clone(), range, memory));
            }
        }
        // With nothing to read there is no response either: the engine evaluates that at once by itself.
        let responses = futures::future::try_join_all(calls).await?;
        Ok(concat_results(responses).map(|ResultFrames { frames, reservation }| FragmentResult {
            frames,
            memory: Some(Arc::new(reservation)),
            origin: String::new(),
        }))
    }
}

/// Returns whether gateways find all samples of a range by themselves: they know no late heads, and choose blocks by time alone.
async fn gateways_have_all_samples(view: &ClusterView, fragment: &[u8], range: TimeRange) -> bool {
    intervals::hidden(view, range, ResolutionRange::default()).is_empty()
        && !(intervals::are_outdated(view, range) && promql::prefers_intervals(fragment))
        && late::blocks_suffice(view, range).await
}

/// Evaluates a fragment at the replicas of a group of heads.
async fn evaluate_over_heads(
    group: &HeadGroup,
    fragment: Bytes,
    range: TimeRange,
    memory: &QueryMemory,
) -> Result<Option<ResultFrames>, StorageError> {
    let HeadGroup { view, node, .. } = group;
    let start_ms = group.kept_until_ms.map_or(range.start, |until_ms| range.start.max(until_ms));
    // Imported blocks may reach beyond the boundary: then no single evaluator has all samples of a series.
    if !view.plan(TimeRange::new(start_ms, range.end))?.blocks.is_empty() {
        return Ok(None);
    }
    let call = |client: StoreClient<Channel>, scope| {
        evaluate_at_peer(view, client, build_request(view, fragment.clone(), scope), memory)
    };
    // A fragment's result has no place for the warning about a missing shard, so that is left to the read of raw samples.
    if view.partial && view.data_nodes.down_shards.has_any(&node.heads) {
        return Ok(None);
    }
    let options = ViewOptions { partial: false, ..view.options() };
    let responses = Box::pin(view.data_nodes.read_heads(options, node, &call)).await;
    if group.kept_until_ms.is_some()
        && responses.as_ref().is_err_and(|error| error.kind == ErrorKind::Conflict)
    {
        // The heads may only have kept less than expected. If the view is too old, the read of raw samples finds that out.
        for head in &node.heads {
            view.data_nodes.replicas.forget_head_start(head.shard);
        }
        return Ok(None);
    }
    Ok(concat_results(view.check_response(responses).await?.parts))
}

/// Evaluates a fragment over the blocks of a view, with one request to each gateway that owns some of them.
async fn evaluate_over_blocks(
    view: &ClusterView,
    fragment: Bytes,
    range: TimeRange,
    memory: &QueryMemory,
) -> Result<Option<ResultFrames>, StorageError> {
    if !view.data_nodes.gateway_wait.has_gateway(&view.state, view.data_nodes.session.paths()).await {
        // The engine then selects the samples itself, which waits for a gateway.
        return Ok(None);
    }
    let mut calls = Vec::new();
    for (gateways, shards) in group_by_gateway(view) {
        let view = view.restrict_to(shards.into_iter());
        if !view.plan(range)?.blocks.is_empty() {
            let fragment = fragment.clone();
            calls.push(async move { evaluate_at_gateway(&view, &gateways, fragment, range, memory).await });
        }
    }
    Ok(concat_results(futures::future::try_join_all(calls).await?))
}

/// Evaluates a fragment at the first of `gateways`, or at the next one if that fails.
async fn evaluate_at_gateway(
    view: &ClusterView,
    gateways: &[NodeId],
    fragment: Bytes,
    range: TimeRange,
    memory: &QueryMemory,
) -> Result<Option<ResultFrames>, StorageError> {
    // The gateway chooses among these. Finer blocks right before the range tell it that no intervals are needed there.
    let blocks = view.plan(widest_search_range(&view.state, range))?.blocks;
    let call = |client: StoreClient<Channel>, scope| {
        evaluate_at_peer(view, client, build_request(view, fragment.clone(), scope), memory)
    };
    let mut last_error = StorageError::new(ErrorKind::Unavailable, "no gateway is live");
    for node in gateways.iter().take(GATEWAYS_ASKED_MAX) {
        let state = view.data_nodes.session.state();
        let response = view.data_nodes.read_at_gateway(view.options(), &state, *node, &blocks, &call).await;
        match response {
            Ok(result) => return Ok(result),
            // Without its cause: a lack of memory would end the query, which may still fit here.
            Err(GatewayFailure::Retryable(error)) if MemoryError::caused(&error) => {
                last_error = StorageError::new(error.kind, error.message);
            }
            Err(GatewayFailure::Retryable(error)) => last_error = error,
            Err(GatewayFailure::Final(error)) => return Err(view.handle_error(error).await),
        }
    }
    Err(last_error)
}

/// Concatenates the results of several peers. Returns `None` if there is no peer, or if one has no result: the others alone
/// would give a wrong answer.
fn concat_results(results: impl IntoIterator<Item = Option<ResultFrames>>) -> Option<ResultFrames> {
    let mut results = results.into_iter();
    let mut total = results.next()??;
    for result in results {
        let ResultFrames { frames, reservation } = result?;
        total.frames.extend(frames);
        total.reservation.absorb(reservation);
    }
    Some(total)
}

/// Evaluates a fragment on one peer. The engine's deadline bounds the total time; the silence timeout applies between frames.
async fn evaluate_at_peer(
    view: &ClusterView,
    mut client: StoreClient<Channel>,
    request: EvaluateRequest,
    memory: &QueryMemory,
) -> Result<ServedResponse<Option<ResultFrames>>, CallError> {
    let shards = shards_of(view, &request);
    let mut stream = client.evaluate(request).await.map_err(classify_status)?.into_inner();
    let mut frames = Vec::new();
    let mut served = Vec::new();
    let mut forms = None;
    let mut reservation = memory.empty();
    // The first frame arrives only after the whole evaluation, so silence before it is no sign of a failure.
    let mut next_message = stream.try_next().await.map_err(classify_status)?;
    while let Some(mut message) = next_message {
        reservation.grow(message.frame.len() as u64)?;
        served.append(&mut message.served);
        forms = message.forms.or(forms);
        // An ingester that cannot evaluate the fragment still sends one message, to report how it read its heads.
        if !message.frame.is_empty() {
            frames.push(message.frame);
        }
        next_message = in_time(stream.try_next()).await?;
    }
    // Without the forms that it has read, a result cannot be merged with others.
    let Some(forms) = forms.filter(|_| !frames.is_empty()) else { return Ok((None, served)) };
    view.forms.add(&shards, forms_from_wire(forms)).map_err(CallError::Local)?;
    Ok((Some(ResultFrames { frames, reservation }), served))
}

/// Returns the shards that a request reads. Heads are asked one by one when they cannot be asked together.
fn shards_of(view: &ClusterView, request: &EvaluateRequest) -> Arc<BTreeSet<ShardId>> {
    match request.scope.as_ref().and_then(|scope| scope.of.as_ref()) {
        Some(Of::Shard(head)) => Arc::new([ShardId(head.shard)].into()),
        Some(Of::Shards(heads)) => Arc::new(heads.shards.iter().map(|head| ShardId(head.shard)).collect()),
        Some(Of::Blocks(_)) | None => view.shards.clone().unwrap_or_default(),
    }
}

/// Makes an invalid query or an exceeded limit final, with the peer's own message: the user sees the same error as without pushdown.
fn classify_status(status: Status) -> CallError {
    match kind_of_status(&status) {
        kind @ (ErrorKind::LimitExceeded | ErrorKind::TooManySeries | ErrorKind::Evaluation) => {
            CallError::Local(StorageError::new(kind, status.message()))
        }
        _ => status.into(),
    }
}
