//! Reads blocks through gateways. Any gateway can read any block, so one that fails or is slow is replaced by the next.
//!
//! 1. The blocks are divided among their owners (`owners`), which are called at the same time.
//! 2. If a response has not begun in the gateway's usual time, the next gateway gets the request too, within the budget of `hedge`.
//! 3. The blocks of a gateway that fails are divided among the others. When none is left, a second round tries all of them again.

use std::collections::{BTreeMap, BTreeSet};
use std::future::pending;
use std::sync::Arc;
use std::time::Duration;

use api::RemoteSource;
use cluster::{ClusterMember, ControlState};
use futures::future::join_all;
use model::{ErrorKind, NodeId};
use proto::connect::{Channel, noticing};
use proto::error::is_memory_busy;
use proto::store::scope::Of;
use proto::store::store_client::StoreClient;
use proto::store::{BlockScope, Scope};
use storage::{MemoryError, StorageError};
use tokio::sync::Notify;
use tonic::Status;

use super::hedge::{HedgePolicy, call_with_hedge};
use super::liveness::detect_unreachable;
use super::plan::{ShardBlock, assign};
use super::{
    CallError, DataNodes, ServedResponse, ViewOptions, is_retryable, kind_of, request_scope, store_client,
};

/// The minimum delay before a hedge. It is long, because the second gateway may have to load the blocks' indexes.
pub(super) const HEDGE_DELAY_MIN: Duration = Duration::from_secs(1);
/// The pause before the next round when no gateway was left.
const RETRY_PAUSE: Duration = Duration::from_millis(100);
/// How many times each gateway is tried for a block.
const GATEWAY_ROUNDS: usize = 2;
/// How many attempts must find damage before the query fails with it: another gateway may be able to read the block.
const DAMAGE_REPORTS_MAX: usize = 2;

/// Why a gateway returned no result.
pub(crate) enum GatewayFailure {
    /// Another gateway may succeed.
    Retryable(StorageError),
    /// Another gateway would fail in the same way.
    Final(StorageError),
}

/// The progress of one read of blocks, over all of its attempts.
struct BlockProgress {
    unread_blocks: Vec<ShardBlock>,
    /// The gateways that have failed in this round.
    failed_gateways: BTreeSet<NodeId>,
    last_failure: String,
    /// The lack of memory that the last failure was, if waiting may help.
    last_shortage: Option<MemoryError>,
    /// The first damage that the latest attempt has found.
    damage: Option<StorageError>,
    /// How many attempts have found damage.
    damage_reports: usize,
}

impl BlockProgress {
    fn new(blocks: &[ShardBlock]) -> Self {
        Self {
            unread_blocks: blocks.to_vec(),
            failed_gateways: BTreeSet::new(),
            last_failure: "no gateway is live".to_owned(),
            last_shortage: None,
            damage: None,
            damage_reports: 0,
        }
    }

    fn is_complete(&self) -> bool {
        self.unread_blocks.is_empty()
    }

    /// Gives the gateways that have failed another chance.
    fn begin_round(&mut self) {
        self.failed_gateways.clear();
    }

    /// Hands the unread blocks to the gateways in `shares`. Returns `false` if no gateway is left in this round.
    ///
    /// # Errors
    /// The damage that the last attempt has found, if it is confirmed, or no gateway is left that could refute it.
    fn begin_attempt(&mut self, shares: &BTreeMap<NodeId, Vec<ShardBlock>>) -> Result<bool, StorageError> {
        if let Some(damage) = self.damage.take()
            && (shares.is_empty() || self.damage_reports >= DAMAGE_REPORTS_MAX)
        {
            return Err(damage);
        }
        if shares.is_empty() {
            return Ok(false);
        }
        self.unread_blocks.clear();
        Ok(true)
    }

    /// Takes back the blocks of a gateway that has failed.
    fn record_failure(&mut self, gateway: NodeId, blocks: Vec<ShardBlock>, error: StorageError) {
        self.failed_gateways.insert(gateway);
        self.unread_blocks.extend(blocks);
        self.last_failure.clone_from(&error.message);
        self.last_shortage = MemoryError::find_in(&error).cloned();
        if error.kind == ErrorKind::Corrupt && self.damage.is_none() {
            self.damage = Some(error);
            self.damage_reports += 1;
        }
    }
}

impl DataNodes {
    /// Reads blocks at their owners, and at other gateways where an owner fails. Returns one part for each call that succeeded.
    pub(super) async fn read_blocks<T, F, Fut>(
        &self,
        options: ViewOptions<'_>,
        blocks: &[ShardBlock],
        call: &F,
    ) -> Result<Vec<T>, StorageError>
    where
        F: Fn(StoreClient<Channel>, Scope) -> Fut,
        Fut: Future<Output = Result<ServedResponse<T>, CallError>>,
    {
        // A gateway may be starting. A query that accepts a partial response gets that at once instead.
        if !blocks.is_empty() && !options.partial {
            self.gateway_wait.wait(&self.session).await;
        }
        let mut progress = BlockProgress::new(blocks);
        let mut parts = Vec::new();
        for round in 0..GATEWAY_ROUNDS {
            if round > 0 && !progress.is_complete() {
                tokio::time::sleep(RETRY_PAUSE).await;
            }
            progress.begin_round();
            while !progress.is_complete() {
                // The blocks are those of the query's view, but the gateways are those that are live now.
                let state = self.session.state();
                let shares = assign(&progress.unread_blocks, |shard| {
                    let excluded = &progress.failed_gateways;
                    self.owners.rank_gateways(&state, excluded, shard, options.round_robin).first().copied()
                });
                if !progress.begin_attempt(&shares)? {
                    break;
                }
                let calls = shares
                    .iter()
                    .map(|(gateway, share)| self.read_at_gateway(options, &state, *gateway, share, call));
                let responses = join_all(calls).await;
                for ((gateway, share), response) in shares.into_iter().zip(responses) {
                    match response {
                        Ok(part) => parts.push(part),
                        Err(GatewayFailure::Final(error)) => return Err(error),
                        Err(GatewayFailure::Retryable(error)) => {
                            self.metrics.retries.inc();
                            tracing::debug!(blocks = share.len(), %error, "retrying blocks on other gateways");
                            progress.record_failure(gateway, share, error);
                        }
                    }
                }
            }
        }
        if progress.is_complete() {
            return Ok(parts);
        }
        let BlockProgress { unread_blocks, last_failure, last_shortage, .. } = progress;
        let text = format!(
            "{} of {} blocks cannot be read (last: {last_failure})",
            unread_blocks.len(),
            blocks.len()
        );
        // The query then waits for memory, and does not go on without the blocks.
        match last_shortage {
            Some(shortage) => Err(StorageError::with_source(ErrorKind::Unavailable, text, shortage)),
            None => Err(StorageError::new(ErrorKind::Unavailable, text)),
        }
    }

    /// Reads blocks at a gateway, and at the next one too if it is slow. A failure is always that of the first.
    pub(crate) async fn read_at_gateway<T, F, Fut>(
        &self,
        options: ViewOptions<'_>,
        state: &ControlState,
        gateway: NodeId,
        blocks: &[ShardBlock],
        call: &F,
    ) -> Result<T, GatewayFailure>
    where
        F: Fn(StoreClient<Channel>, Scope) -> Fut,
        Fut: Future<Output = Result<ServedResponse<T>, CallError>>,
    {
        let begun = Arc::new(Notify::new());
        let first_options = ViewOptions { begun: Some(&begun), ..options };
        let first = Box::pin(self.call_gateway(first_options, state, gateway, blocks, call));
        let second = Box::pin(async {
            let excluded = BTreeSet::from([gateway]);
            let others = blocks
                .first()
                .map(|block| self.owners.rank_gateways(state, &excluded, block.shard, options.round_robin));
            let Some(&next_gateway) = others.unwrap_or_default().first() else { return pending().await };
            self.metrics.gateway_hedges.inc();
            let response = self.call_gateway(options, state, next_gateway, blocks, call).await?;
            // The budget covers few reads, so the next ones must avoid the gateway that was overtaken.
            self.owners.mark_failed(gateway);
            Ok(response)
        });
        let pace = self.gateway_paces.get(state.grpc_address(gateway).unwrap_or_default());
        call_with_hedge(&pace, HedgePolicy::WhenSilent, &begun, pending(), first, second).await
    }

    /// Sends a request to one gateway.
    async fn call_gateway<T, F, Fut>(
        &self,
        options: ViewOptions<'_>,
        state: &ControlState,
        gateway: NodeId,
        blocks: &[ShardBlock],
        call: &F,
    ) -> Result<T, GatewayFailure>
    where
        F: Fn(StoreClient<Channel>, Scope) -> Fut,
        Fut: Future<Output = Result<ServedResponse<T>, CallError>>,
    {
        let Some(member) = state.members.get(&gateway) else {
            let error = StorageError::new(ErrorKind::Unavailable, format!("node {gateway} left"));
            return Err(GatewayFailure::Retryable(error));
        };
        options.admission.before_remote_read(RemoteSource::Gateways).map_err(GatewayFailure::Final)?;
        let ids: Vec<String> = blocks.iter().map(|block| block.id.to_string()).collect();
        let send = |client| {
            let small_series_max = options.admission.small_series_max().unwrap_or(0);
            call(
                client,
                request_scope(options, Of::Blocks(BlockScope { ids: ids.clone(), small_series_max })),
            )
        };
        let address = &member.grpc_address;
        let paths = self.session.paths();
        let mut path = paths.to(address);
        let mut may_change_path = true;
        let response = loop {
            let begun = Arc::new(Notify::new());
            let channel = self.channel_of(&path).map_err(GatewayFailure::Final)?;
            // The hedge and the probe below each need their own signal that the response has begun.
            let client = store_client(options, noticing(noticing(channel, options.begun), Some(&begun)));
            tokio::select! {
                biased;
                response = self.send_admitted(options, client, &send) => break response,
                // The link has failed, and the gateway may be well. It gets the request once more, on the new path.
                () = paths.replaced(&path), if may_change_path => {}
                // The probe connects directly, so it says nothing about a gateway behind a relay.
                () = detect_unreachable(address, &begun), if path.is_direct() => {
                    break Err(CallError::Status(Status::unavailable("it accepts no connections")));
                }
            }
            path = paths.to(address);
            may_change_path = false;
        };
        match response {
            Ok((response, _)) => Ok(response),
            Err(CallError::Local(error)) => Err(GatewayFailure::Final(error)),
            Err(CallError::Status(status)) => Err(self.handle_gateway_error(member, status)),
        }
    }

    /// Decides whether another gateway is worth trying. A gateway that is unavailable is also ranked last for later queries.
    fn handle_gateway_error(&self, gateway: &ClusterMember, status: Status) -> GatewayFailure {
        let text = format!("gateway {} at {}: {}", gateway.name, gateway.grpc_address, status.message());
        // The gateway is well, but another may have more room.
        if is_memory_busy(&status) {
            let shortage = MemoryError::Remote { fits_alone: true };
            return GatewayFailure::Retryable(StorageError::with_source(
                ErrorKind::Unavailable,
                text,
                shortage,
            ));
        }
        if is_retryable(&status) {
            self.owners.mark_failed(gateway.node);
            self.session.paths().suspect(&gateway.grpc_address);
            return GatewayFailure::Retryable(StorageError::new(ErrorKind::Unavailable, text));
        }
        match kind_of(&status) {
            // The data may be corrupt on that machine only.
            ErrorKind::Corrupt => {
                GatewayFailure::Retryable(StorageError::with_source(ErrorKind::Corrupt, text, status))
            }
            // A gateway answers at this catalogue version or a later one, so the block has since been deleted. The conflict
            // restarts the query with a new view.
            ErrorKind::NotFound => {
                GatewayFailure::Final(StorageError::with_source(ErrorKind::Conflict, text, status))
            }
            kind => GatewayFailure::Final(StorageError::with_source(kind, text, status)),
        }
    }
}
