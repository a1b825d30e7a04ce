//! Sends requests to shards and gateways concurrently, and reports those that did not answer.
//!
//! 1. `plan` says which heads and blocks hold a time range.
//! 2. `heads` and `replicas` choose the replica of each shard, and `hedge` asks a second one when the first is slow. `reads`
//!    records which one answered.
//! 3. `owners` chooses the gateway for each shard's blocks; this module falls back from one gateway to the next, and
//!    `gateway_hedge` asks a second one when the first is slow.
//! 4. `select` receives series, `lists` their labels, and `changes` what has changed since an earlier query.

pub(crate) mod changes;
mod gateway_hedge;
mod gateway_wait;
pub(crate) mod heads;
pub(crate) mod hedge;
pub(crate) mod lists;
mod liveness;
pub(crate) mod owners;
pub(crate) mod plan;
pub(crate) mod reads;
mod replicas;
pub(crate) mod select;

use std::collections::BTreeSet;
use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use api::{QueryAdmission, RemoteSource};
use cluster::{ClusterLevel, ControlState};
use futures::future::{join_all, try_join_all};
use model::{ErrorKind, NodeId, ShardId};
use proto::connect::{Channel, MESSAGE_BYTES_MAX, noticing};
use proto::error::{is_memory_short, is_unreachable, kind_of_status};
use proto::store::scope::Of;
use proto::store::store_client::StoreClient;
use proto::store::{BlockScope, Scope, Served};
use session::{ClusterSession, PeerPath};
use storage::{MemoryError, StorageError};
use tokio::sync::Notify;
use tonic::Status;

use self::gateway_wait::GatewayWait;
use self::heads::HEDGE_DELAY_MIN;
use self::hedge::PeerPaces;
use self::liveness::gone;
use self::owners::{BlockOwners, RoundRobin};
use self::plan::{ReadPlan, ShardBlock, assign};
use self::reads::HeadReads;
use self::replicas::KnownReplicas;
use crate::metrics::QuerierMetrics;

/// The pause before the next attempt when no gateway was left.
const RETRY_PAUSE: Duration = Duration::from_millis(100);
/// How many times each gateway is tried for a block.
const GATEWAY_ROUNDS: usize = 2;
/// How many gateways must find a block damaged before it counts as damaged: another gateway may be able to read it.
const DAMAGE_FINDS_MAX: usize = 2;
/// How long a peer may be silent within one response.
pub(crate) const SILENCE_MAX: Duration = Duration::from_secs(30);
/// How long a view waits for a newer catalogue version before it reports itself as too old.
const NEWER_STATE_TIMEOUT: Duration = Duration::from_secs(1);

/// Why one attempt failed.
pub(crate) enum CallError {
    /// The peer returned an error, or did not answer.
    Status(Status),
    /// This side gave up, or the peer is short of memory: trying elsewhere does not help.
    Local(StorageError),
}

impl From<Status> for CallError {
    fn from(status: Status) -> Self {
        if is_memory_short(&status) {
            // The other replicas hold the same heads, so the read would only fill their memory too.
            return Self::Local(StorageError::with_source(
                ErrorKind::Unavailable,
                status.message(),
                MemoryError::Remote,
            ));
        }
        Self::Status(status)
    }
}

/// The ingesters and gateways that hold data.
pub(crate) struct DataNodes {
    pub(crate) session: Arc<ClusterSession>,
    pub(crate) metrics: QuerierMetrics,
    pub(crate) owners: BlockOwners,
    pub(crate) gateway_wait: GatewayWait,
    pub(crate) replicas: KnownReplicas,
    /// Of the reads of heads.
    pub(crate) paces: PeerPaces,
    /// Of the reads of blocks.
    gateway_paces: PeerPaces,
    /// How long a shard may be without a replica that answers.
    pub(crate) leader_timeout: Duration,
}

/// Parameters common to all requests of one view.
#[derive(Clone, Copy)]
pub(crate) struct ViewOptions<'a> {
    /// Version of the catalogue.
    pub(crate) version: u64,
    /// The shard that began last in the view's shard map.
    pub(crate) newest_shard: ShardId,
    pub(crate) round_robin: RoundRobin,
    /// Whether parts that do not answer become warnings.
    pub(crate) partial: bool,
    /// Records how heads were read, and limits how stale they may be.
    pub(crate) reads: &'a HeadReads,
    pub(crate) admission: &'a QueryAdmission,
    /// Notified when a peer begins to answer.
    pub(crate) begun: Option<&'a Arc<Notify>>,
}

/// One peer's response, and how it read the requested heads.
pub(crate) type ServedResponse<T> = (T, Vec<Served>);

/// The responses to one request, and the missing parts if a partial response is allowed.
pub(crate) struct PartResponses<T> {
    /// Blocks first, then heads.
    pub(crate) parts: Vec<T>,
    pub(crate) warnings: Vec<String>,
}

impl<T> PartResponses<T> {
    pub(crate) fn joined(all: impl IntoIterator<Item = Self>) -> Self {
        let mut joined = Self { parts: Vec::new(), warnings: Vec::new() };
        for Self { parts, warnings } in all {
            joined.parts.extend(parts);
            joined.warnings.extend(warnings);
        }
        joined
    }
}

impl DataNodes {
    pub(crate) fn new(
        session: Arc<ClusterSession>,
        metrics: QuerierMetrics,
        owners: BlockOwners,
        leader_timeout: Duration,
    ) -> Self {
        Self {
            session,
            metrics,
            owners,
            gateway_wait: GatewayWait::default(),
            replicas: KnownReplicas::default(),
            paces: PeerPaces::new(HEDGE_DELAY_MIN),
            gateway_paces: PeerPaces::new(gateway_hedge::DELAY_MIN),
            leader_timeout,
        }
    }

    /// Asks all peers of a plan concurrently.
    ///
    /// # Errors
    /// The error of the first part that failed, unless a partial response is allowed.
    pub(crate) async fn ask<T, F, Fut>(
        &self,
        options: ViewOptions<'_>,
        plan: &ReadPlan,
        call: F,
    ) -> Result<PartResponses<T>, StorageError>
    where
        T: Send,
        F: Fn(StoreClient<Channel>, Scope) -> Fut + Sync,
        Fut: Future<Output = Result<ServedResponse<T>, CallError>> + Send,
    {
        let partial = options.partial;
        let by_node = self.session.state().level >= ClusterLevel::CALLS_BY_NODE;
        // A request has one start, which may depend on where blocks end.
        let groups = self.by_leader(&plan.heads, |head| (head.from_ms, (!by_node).then_some(head.shard)));
        let heads = groups.iter().map(|group| self.ask_heads(options, group, &call));
        let blocks = async { allow_missing(self.ask_blocks(options, &plan.blocks, &call).await, partial) };
        let (blocks, heads) = futures::future::try_join(blocks, try_join_all(heads)).await?;
        let responses = PartResponses::joined(std::iter::once(blocks).chain(heads));
        if !responses.warnings.is_empty() {
            self.metrics.partial.inc();
        }
        Ok(responses)
    }

    /// Waits until this process knows a newer state than `version`; gives up after a while.
    pub(crate) async fn await_newer(&self, version: u64) {
        self.metrics.conflicts.inc();
        let mut states = self.session.watch();
        let newer = states.wait_for(|state| state.version > version);
        // The next view shows whether it arrived in time.
        drop(tokio::time::timeout(NEWER_STATE_TIMEOUT, newer).await);
    }

    /// Asks the owners of blocks, and others for those whose owner does not answer.
    async fn ask_blocks<T, F, Fut>(
        &self,
        options: ViewOptions<'_>,
        blocks: &[ShardBlock],
        call: &F,
    ) -> Result<Vec<T>, StorageError>
    where
        F: Fn(StoreClient<Channel>, Scope) -> Fut,
        Fut: Future<Output = Result<ServedResponse<T>, CallError>>,
    {
        if !blocks.is_empty() && !options.partial {
            self.gateway_wait.wait(&self.session).await;
        }
        let mut pending = blocks.to_vec();
        let mut parts = Vec::new();
        let mut last = "no gateway is live".to_owned();
        let mut damage = None;
        let mut finds = 0;
        for round in 0..GATEWAY_ROUNDS {
            if round > 0 && !pending.is_empty() {
                tokio::time::sleep(RETRY_PAUSE).await;
            }
            let mut failed = BTreeSet::new();
            while !pending.is_empty() {
                let state = self.session.state();
                let gateway_of =
                    |shard| self.owners.order(&state, &failed, shard, options.round_robin).first().copied();
                let shares = assign(&pending, gateway_of);
                match damage.take() {
                    Some(error) if shares.is_empty() || finds >= DAMAGE_FINDS_MAX => return Err(error),
                    _ if shares.is_empty() => break,
                    _ => {}
                }
                let calls =
                    shares.iter().map(|(node, ids)| self.ask_gateway(options, &state, *node, ids, call));
                let responses = join_all(calls).await;
                pending.clear();
                for ((node, ids), response) in shares.into_iter().zip(responses) {
                    match response? {
                        Ok(part) => parts.push(part),
                        Err(error) => {
                            self.metrics.retries.inc();
                            tracing::debug!(blocks = ids.len(), %error, "retrying blocks on other gateways");
                            last.clone_from(&error.message);
                            damage = damage.or((error.kind == ErrorKind::Corrupt).then_some(error));
                            failed.insert(node);
                            pending.extend(ids);
                        }
                    }
                }
                finds += usize::from(damage.is_some());
            }
        }
        if pending.is_empty() {
            return Ok(parts);
        }
        let text = format!("{} of {} blocks cannot be read (last: {last})", pending.len(), blocks.len());
        Err(StorageError::new(ErrorKind::Unavailable, text))
    }

    /// Asks one gateway. After the inner error, another gateway should be tried.
    async fn ask_one_gateway<T, F, Fut>(
        &self,
        options: ViewOptions<'_>,
        state: &ControlState,
        node: NodeId,
        blocks: &[ShardBlock],
        call: &F,
    ) -> Result<Result<T, StorageError>, StorageError>
    where
        F: Fn(StoreClient<Channel>, Scope) -> Fut,
        Fut: Future<Output = Result<ServedResponse<T>, CallError>>,
    {
        let Some(member) = state.members.get(&node) else {
            return Ok(Err(StorageError::new(ErrorKind::Unavailable, format!("node {node} left"))));
        };
        options.admission.before_remote_read(RemoteSource::Gateways)?;
        let ids = blocks.iter().map(|block| block.id.to_string()).collect();
        let scope = request_scope(options, Of::Blocks(BlockScope { ids }));
        let name = || format!("gateway {} at {}", member.name, member.grpc_address);
        let address = &member.grpc_address;
        let paths = self.session.paths();
        let mut path = paths.to(address);
        let mut may_repeat = true;
        let response = loop {
            let begun = Arc::new(Notify::new());
            let client =
                store_client(noticing(noticing(self.channel_of(&path)?, options.begun), Some(&begun)));
            tokio::select! {
                biased;
                response = call(client, scope.clone()) => break response,
                () = paths.replaced(&path), if may_repeat => {}
                () = gone(address, &begun), if path.is_direct() => {
                    break Err(CallError::Status(Status::unavailable("it accepts no connections")));
                }
            }
            path = paths.to(address);
            may_repeat = false;
        };
        match response {
            Ok((response, _)) => Ok(Ok(response)),
            Err(CallError::Local(error)) => Err(error),
            Err(CallError::Status(status)) => {
                let text = format!("{}: {}", name(), status.message());
                match kind_of(&status) {
                    _ if is_worth_another_try(&status) => {
                        self.owners.failed(node);
                        paths.suspect(address);
                        Ok(Err(StorageError::new(ErrorKind::Unavailable, text)))
                    }
                    // The data may be corrupt on that machine only.
                    ErrorKind::Corrupt => {
                        Ok(Err(StorageError::with_source(ErrorKind::Corrupt, text, status)))
                    }
                    // A gateway answers at this catalogue version or a later one: the block has since been deleted.
                    ErrorKind::NotFound => Err(StorageError::with_source(ErrorKind::Conflict, text, status)),
                    kind => Err(StorageError::with_source(kind, text, status)),
                }
            }
        }
    }

    pub(crate) fn channel(&self, address: &str) -> Result<Channel, StorageError> {
        self.channel_of(&self.session.paths().to(address))
    }

    pub(crate) fn channel_of(&self, path: &PeerPath) -> Result<Channel, StorageError> {
        let channel = self.session.paths().channel(path);
        channel.map_err(|text| StorageError::new(ErrorKind::Internal, text))
    }
}

/// Returns the scope of a request of a view.
pub(crate) fn request_scope(options: ViewOptions<'_>, of: Of) -> Scope {
    Scope { catalogue_version: options.version, of: Some(of), for_rule: options.admission.is_for_rule() }
}

pub(crate) fn store_client(channel: Channel) -> StoreClient<Channel> {
    StoreClient::new(channel).max_decoding_message_size(MESSAGE_BYTES_MAX)
}

/// Turns the error of a part that does not answer into a warning, where that is allowed.
pub(crate) fn allow_missing<T>(
    response: Result<Vec<T>, StorageError>,
    partial: bool,
) -> Result<PartResponses<T>, StorageError> {
    match response {
        Ok(parts) => Ok(PartResponses { parts, warnings: Vec::new() }),
        Err(error)
            if partial
                && matches!(error.kind, ErrorKind::Unavailable | ErrorKind::Timeout)
                && !MemoryError::caused(&error) =>
        {
            Ok(PartResponses { parts: Vec::new(), warnings: vec![format!("partial result: {error}")] })
        }
        Err(error) => Err(error),
    }
}

/// Returns the kind of a status; a status from the transport has a source, and means that the peer is unreachable.
pub(crate) fn kind_of(status: &Status) -> ErrorKind {
    if is_unreachable(status) { ErrorKind::Unavailable } else { kind_of_status(status) }
}

pub(crate) fn is_worth_another_try(status: &Status) -> bool {
    matches!(
        kind_of(status),
        ErrorKind::NotLeader | ErrorKind::Unavailable | ErrorKind::Timeout | ErrorKind::Cancelled
    )
}
