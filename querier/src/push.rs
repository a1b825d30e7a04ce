//! Pushdown: a replica evaluates query fragments over a shard's head, and one gateway over its blocks.
//!
//! Shards share one request if their blocks end at the same time and they use the same ingester and gateway; the peer then
//! merges the states of each group. If a peer does not answer soon, the engine evaluates from samples instead, and that path
//! reports any error.

use std::collections::BTreeSet;
use std::sync::Arc;

use async_trait::async_trait;
use bytes::Bytes;
use futures::TryStreamExt as _;
use model::{ErrorKind, NodeId, TimeRange, TimestampMs};
use proto::connect::Channel;
use proto::error::kind_of_status;
use proto::store::store_client::StoreClient;
use proto::store::{EvaluateRequest, FormerLabel, Scope};
use storage::{
    FragmentEvaluator, FragmentResult, MemoryError, MemoryReservation, QueryMemory, Seam, SeriesPartition,
    StorageError,
};
use tonic::Status;

use crate::families::{ShardFamily, families};
use crate::fleet::{CallError, ServedAnswer};
use crate::kept::KeptSamples;
use crate::late;
use crate::plan::{HeadScope, ReadPlan};
use crate::select::in_time;
use crate::view::ClusterView;

/// How many gateways are asked before the engine reads samples instead.
const GATEWAYS_ASKED_MAX: usize = 2;

/// Partitions the series of a view; empty before its shards are placed.
pub(crate) fn divisions(view: &ClusterView) -> Vec<SeriesPartition> {
    let Ok(ReadPlan { mut heads, .. }) = view.plan(TimeRange::ALL) else { return Vec::new() };
    let mut divisions = Vec::new();
    for ShardFamily { shards, borders_ms } in families(&view.state) {
        let members = heads.extract_if(.., |head| shards.contains(&head.shard)).collect();
        divisions.push(of_family(view, borders_ms, members));
    }
    let kept = KeptSamples::new(view, &heads);
    let seam_of = |head: &HeadScope| Seam { end_ms: head.from_ms, begin_ms: kept.begin_ms(view, head) };
    let alike = |group: &ShardGroup, head: &HeadScope| seam_of(&group.heads[0]) == seam_of(head);
    divisions.extend(grouped(view, heads, alike).into_iter().map(|blocks| {
        let seam = seam_of(&blocks.heads[0]);
        let raw = Arc::new(blocks.view.clone());
        let mut heads = blocks.clone();
        if seam.begin_ms < seam.end_ms {
            heads.heads.iter_mut().for_each(|head| head.from_ms = seam.begin_ms);
            heads.kept_until_ms = Some(seam.end_ms);
        }
        let spans: [Arc<dyn FragmentEvaluator>; 2] = [
            Arc::new(SpanOwners(vec![SpanOwner::Blocks(Arc::new(blocks))])),
            Arc::new(SpanOwners(vec![SpanOwner::Heads(Arc::new(heads))])),
        ];
        SeriesPartition { seams: vec![seam], spans: spans.into(), raw, cluster: None }
    }));
    divisions
}

/// Builds one partition for shards between which series moved. The location of samples changes at each border, and where blocks
/// end; between two such times each series is in one shard, in its head or in its blocks.
fn of_family(
    view: &ClusterView,
    borders_ms: BTreeSet<TimestampMs>,
    heads: Vec<HeadScope>,
) -> SeriesPartition {
    let seams_ms: BTreeSet<TimestampMs> = heads.iter().map(|head| head.from_ms).chain(borders_ms).collect();
    let span = |start_ms: TimestampMs| -> Arc<dyn FragmentEvaluator> {
        let (recent, old): (Vec<HeadScope>, Vec<_>) =
            heads.iter().copied().partition(|head| head.from_ms <= start_ms);
        let recent =
            grouped(view, recent, |_, _| true).into_iter().map(|group| SpanOwner::Heads(Arc::new(group)));
        let old = old.into_iter().flat_map(|head| grouped(view, vec![head], |_, _| true));
        Arc::new(SpanOwners(recent.chain(old.map(|group| SpanOwner::Blocks(Arc::new(group)))).collect()))
    };
    SeriesPartition {
        spans: std::iter::once(TimestampMs::MIN).chain(seams_ms.iter().copied()).map(span).collect(),
        seams: seams_ms.into_iter().map(Seam::at).collect(),
        raw: Arc::new(view.only(heads.iter().map(|head| head.shard))),
        cluster: None,
    }
}

/// Shards that share one request; never empty.
#[derive(Clone)]
struct ShardGroup {
    /// A view of only these shards.
    view: ClusterView,
    heads: Vec<HeadScope>,
    /// Where the shards' blocks end, ms, if their heads are asked for kept samples from before that.
    kept_until_ms: Option<TimestampMs>,
    /// The presumed leader of all these shards.
    leader: Option<String>,
    /// Gateways for the blocks, the best one first.
    gateways: Vec<NodeId>,
}

/// Groups the shards that use the same peers and satisfy `alike`.
fn grouped(
    view: &ClusterView,
    heads: Vec<HeadScope>,
    alike: impl Fn(&ShardGroup, &HeadScope) -> bool,
) -> Vec<ShardGroup> {
    let none = BTreeSet::new();
    let mut groups: Vec<ShardGroup> = Vec::new();
    for head in heads {
        let leader = view.fleet.presumed_leader(head.shard);
        let gateways = view.fleet.owners.order(&view.state, &none, head.shard, view.turn);
        let fits = |group: &&mut ShardGroup| {
            alike(group, &head) && group.leader == leader && group.gateways.first() == gateways.first()
        };
        match groups.iter_mut().find(fits) {
            Some(group) => group.heads.push(head),
            None => {
                let heads = vec![head];
                groups.push(ShardGroup { view: view.clone(), heads, kept_until_ms: None, leader, gateways });
            }
        }
    }
    for group in &mut groups {
        group.view = view.only(group.heads.iter().map(|head| head.shard));
    }
    groups
}

impl ShardGroup {
    fn request(&self, fragment: Bytes, scope: Scope) -> EvaluateRequest {
        let former = self.view.external.former().iter().cloned();
        EvaluateRequest {
            scope: Some(scope),
            fragment,
            external_labels: self.view.external.labels().clone().into_iter().collect(),
            former_labels: former.map(|(name, value)| FormerLabel { name, value }).collect(),
            series_limit: self.view.series_max as u64,
        }
    }
}

/// One peer's result; `None` if the peer does not support the fragment.
type PeerFrames = Option<(Vec<Bytes>, MemoryReservation)>;

/// The peer that holds the samples of some shards for a time span.
enum SpanOwner {
    /// A replica, in the shards' heads.
    Heads(Arc<ShardGroup>),
    /// The gateway that serves all blocks of the shards.
    Blocks(Arc<ShardGroup>),
}

impl SpanOwner {
    fn name(&self) -> String {
        match self {
            Self::Heads(group) => {
                let leader = group.view.fleet.presumed_leader(group.heads[0].shard);
                leader.map_or_else(|| "an ingester".to_owned(), |leader| ["ingester at ", &leader].concat())
            }
            Self::Blocks(group) => {
                let member = group.gateways.first().and_then(|node| group.view.state.members.get(node));
                member.map_or_else(|| "a gateway".to_owned(), |member| format!("gateway {}", member.name))
            }
        }
    }

    /// Returns whether there may be samples of a range.
    fn has(&self, needed: TimeRange) -> Result<bool, StorageError> {
        match self {
            Self::Heads(_) => Ok(true),
            Self::Blocks(group) => Ok(!group.view.plan(needed)?.blocks.is_empty()),
        }
    }

    async fn answer(
        &self,
        fragment: Bytes,
        needed: TimeRange,
        memory: &QueryMemory,
    ) -> Result<PeerFrames, StorageError> {
        match self {
            Self::Heads(group) => from_heads(group, fragment, needed, memory).await,
            Self::Blocks(group) => Box::pin(from_blocks(group, fragment, needed, memory)).await,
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
        let mut asked = Vec::new();
        for owner in &self.0 {
            if let SpanOwner::Blocks(group) = owner
                && !late::blocks_suffice(&group.view, needed).await
            {
                return Ok(None);
            }
            if owner.has(needed)? {
                asked.push(owner.answer(fragment.clone(), needed, memory));
            }
        }
        // With nothing to read there is no answer either: the engine evaluates that at once by itself.
        let answers = futures::future::try_join_all(asked).await?;
        let joined = joined(answers);
        Ok(joined.map(|(frames, memory)| FragmentResult {
            frames,
            memory: Some(Arc::new(memory)),
            origin: String::new(),
        }))
    }
}

async fn from_heads(
    group: &ShardGroup,
    fragment: Bytes,
    needed: TimeRange,
    memory: &QueryMemory,
) -> Result<PeerFrames, StorageError> {
    let ShardGroup { view, heads, leader, .. } = group;
    let start_ms = group.kept_until_ms.map_or(needed.start, |until_ms| needed.start.max(until_ms));
    // Imported blocks may reach beyond the seam: then no single evaluator has all samples of a series.
    if !view.plan(TimeRange::new(start_ms, needed.end))?.blocks.is_empty() {
        return Ok(None);
    }
    let call = |client: StoreClient<Channel>, scope| {
        evaluate(client, group.request(fragment.clone(), scope), memory.clone())
    };
    let together = match leader {
        Some(leader) if heads.len() > 1 => {
            Box::pin(view.fleet.ask_together(view.terms(), leader, heads, &call)).await
        }
        _ => Ok(None),
    };
    if let Some(answer) = view.settle(together).await? {
        return Ok(answer);
    }
    let asked = heads.iter().map(|head| view.fleet.ask_head(view.terms(), *head, &call));
    let answers = futures::future::try_join_all(asked).await;
    if group.kept_until_ms.is_some() && answers.as_ref().is_err_and(|error| error.kind == ErrorKind::Conflict)
    {
        // The heads kept less than expected; the view is not necessarily too old.
        heads.iter().for_each(|head| view.fleet.replicas.forget_held(head.shard));
        return Ok(None);
    }
    Ok(joined(view.settle(answers).await?))
}

async fn from_blocks(
    group: &ShardGroup,
    fragment: Bytes,
    needed: TimeRange,
    memory: &QueryMemory,
) -> Result<PeerFrames, StorageError> {
    let ShardGroup { view, gateways, .. } = group;
    if !view.fleet.gateway_wait.has_gateway(&view.state).await {
        // The engine then selects the samples itself, which waits for a gateway.
        return Ok(None);
    }
    // The gateway chooses among these. Finer blocks right before the range tell it that no slots are needed there.
    let coarsest = view.state.catalogue.active().max_by_key(|meta| meta.resolution_ms);
    let blocks = view.plan(coarsest.map_or(needed, |meta| selection::reach(meta, needed)))?.blocks;
    let call = |client: StoreClient<Channel>, scope| {
        evaluate(client, group.request(fragment.clone(), scope), memory.clone())
    };
    let mut last = StorageError::new(ErrorKind::Unavailable, "no gateway is live");
    for node in gateways.iter().take(GATEWAYS_ASKED_MAX) {
        let state = view.fleet.session.state();
        let answer = view.fleet.ask_gateway(view.state.version, &state, *node, &blocks, &call).await;
        match view.settle(answer).await? {
            Ok(answer) => return Ok(answer),
            Err(error) => last = error,
        }
    }
    Err(last)
}

/// Concatenates answers; `None` if one is missing, or there are none.
fn joined(answers: impl IntoIterator<Item = PeerFrames>) -> PeerFrames {
    let mut all: PeerFrames = None;
    for answer in answers {
        let (frames, memory) = answer?;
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
    mut client: StoreClient<Channel>,
    request: EvaluateRequest,
    memory: QueryMemory,
) -> Result<ServedAnswer<PeerFrames>, CallError> {
    let mut stream = client.evaluate(request).await.map_err(own_fault)?.into_inner();
    let mut frames = Vec::new();
    let mut served = Vec::new();
    let mut held = memory.empty();
    // The first frame arrives only after the whole evaluation has finished.
    let mut next = stream.try_next().await.map_err(own_fault)?;
    while let Some(mut message) = next {
        let refused = |error: MemoryError| CallError::Local(error.into());
        held.grow(message.frame.len() as u64).map_err(refused)?;
        served.append(&mut message.served);
        frames.extend(Some(message.frame).filter(|frame| !frame.is_empty()));
        next = in_time(stream.try_next()).await?;
    }
    Ok(((!frames.is_empty()).then_some((frames, held)), served))
}

/// Passes on the peer's own message for an invalid query or an exceeded limit.
fn own_fault(status: Status) -> CallError {
    match kind_of_status(&status) {
        kind @ (ErrorKind::LimitExceeded | ErrorKind::TooManySeries | ErrorKind::Evaluation) => {
            CallError::Local(StorageError::new(kind, status.message()))
        }
        _ => CallError::Status(status),
    }
}
