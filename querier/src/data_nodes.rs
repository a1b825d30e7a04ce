//! Sends the requests of a query to the data nodes of the local cluster, which are its ingesters and gateways.
//!
//! 1. `plan` says which heads and blocks hold a time range. [`DataNodes::read_plan`] reads all of them at the same time.
//! 2. `heads` sends one request to each ingester that leads shards. If that fails, it tries the replicas of each shard.
//!    `replicas` gives their order, and `reads` records which one answered. `outages` knows the shards for which none does.
//! 3. `blocks` sends one request to each gateway that `owners` chooses, and falls back to the other gateways.
//! 4. Both use `hedge` to send a second request when the first is slow.
//!
//! These modules decide only where a request goes. The request itself is the caller's function `call`, which gets a client and
//! the heads or blocks to read. It may run several times, also concurrently, and may be cancelled. `select` has the calls for
//! series, `lists` those for labels, and `changes` those for what has changed since an earlier query.

pub(crate) mod blocks;
pub(crate) mod changes;
mod gateway_wait;
pub(crate) mod heads;
pub(crate) mod hedge;
pub(crate) mod lists;
mod liveness;
mod outages;
pub(crate) mod owners;
pub(crate) mod plan;
pub(crate) mod reads;
mod replica_round;
mod replicas;
pub(crate) mod select;

use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use api::QueryAdmission;
use futures::future::try_join_all;
use model::{ErrorKind, ErrorReason, ShardId};
use proto::connect::{Channel, MESSAGE_BYTES_MAX, reserving};
use proto::error::{is_memory_busy, is_memory_short, is_unreachable, kind_of_status};
use proto::store::scope::Of;
use proto::store::store_client::StoreClient;
use proto::store::{Scope, Served};
use session::{KnownSession, PeerPath};
use storage::{MemoryError, MemoryPool, ReaderClass, StorageError};
use tokio::sync::Notify;
use tonic::Status;

use self::gateway_wait::GatewayWait;
use self::hedge::PeerPaces;
use self::outages::DownShards;
use self::owners::{BlockOwners, RoundRobin};
use self::plan::ReadPlan;
use self::reads::HeadReads;
use self::replicas::KnownReplicas;
use crate::metrics::QuerierMetrics;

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
        // This side's own channel has refused the response.
        if let Some(error) = MemoryError::find_in(&status) {
            return error.clone().into();
        }
        if is_memory_short(&status) {
            // The other replicas hold the same heads, so the read would only fill their memory too.
            return Self::Local(StorageError::with_source(
                ErrorKind::Unavailable,
                status.message(),
                MemoryError::Remote { fits_alone: is_memory_busy(&status) },
            ));
        }
        Self::Status(status)
    }
}

impl From<MemoryError> for CallError {
    fn from(error: MemoryError) -> Self {
        Self::Local(error.into())
    }
}

/// The ingesters and gateways that hold data.
pub(crate) struct DataNodes {
    pub(crate) session: KnownSession,
    pub(crate) metrics: QuerierMetrics,
    pub(crate) owners: BlockOwners,
    pub(crate) gateway_wait: GatewayWait,
    pub(crate) replicas: KnownReplicas,
    pub(crate) down_shards: DownShards,
    ingester_paces: PeerPaces,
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
    /// Where the memory of a response is reserved before it is read; only for calls with one response.
    pub(crate) response_memory: Option<&'a Arc<MemoryPool>>,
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
    /// Concatenates the parts and the warnings of several responses.
    pub(crate) fn concat(responses: impl IntoIterator<Item = Self>) -> Self {
        let mut total = Self { parts: Vec::new(), warnings: Vec::new() };
        for Self { parts, warnings } in responses {
            total.parts.extend(parts);
            total.warnings.extend(warnings);
        }
        total
    }
}

impl DataNodes {
    pub(crate) fn new(
        session: KnownSession,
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
            down_shards: DownShards::default(),
            ingester_paces: PeerPaces::new(heads::HEDGE_DELAY_MIN),
            gateway_paces: PeerPaces::new(blocks::HEDGE_DELAY_MIN),
            leader_timeout,
        }
    }

    /// Reads all heads and blocks of a plan concurrently.
    ///
    /// # Errors
    /// The error of the first part that failed, unless a partial response is allowed.
    pub(crate) async fn read_plan<T, F, Fut>(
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
        Ok(PartResponses::concat(Box::pin(self.read_blocks_and_heads(options, plan, call)).await?))
    }

    /// Like [`Self::read_plan`], but returns the responses of the blocks apart from those of the heads, in that order.
    pub(crate) async fn read_blocks_and_heads<T, F, Fut>(
        &self,
        options: ViewOptions<'_>,
        plan: &ReadPlan,
        call: F,
    ) -> Result<[PartResponses<T>; 2], StorageError>
    where
        T: Send,
        F: Fn(StoreClient<Channel>, Scope) -> Fut + Sync,
        Fut: Future<Output = Result<ServedResponse<T>, CallError>> + Send,
    {
        let partial = options.partial;
        // A request has one start time, so shards share it only if their blocks end at the same time.
        let groups = self.group_by_leader(&plan.heads, |head| head.from_ms);
        let heads = groups.iter().map(|group| self.read_heads(options, group, &call));
        let blocks = async { allow_missing(self.read_blocks(options, &plan.blocks, &call).await, partial) };
        let (blocks, heads) = futures::future::try_join(blocks, try_join_all(heads)).await?;
        let heads = PartResponses::concat(heads);
        if !blocks.warnings.is_empty() || !heads.warnings.is_empty() {
            self.metrics.partial.inc();
        }
        Ok([blocks, heads])
    }

    /// Waits until this process knows a newer state than `version`; gives up after a while.
    pub(crate) async fn wait_for_newer_state(&self, version: u64) {
        self.metrics.conflicts.inc();
        let mut states = self.session.watch();
        let newer = states.wait_for(|state| state.version > version);
        // The next view shows whether it arrived in time.
        drop(tokio::time::timeout(NEWER_STATE_TIMEOUT, newer).await);
    }

    pub(crate) fn channel(&self, address: &str) -> Result<Channel, StorageError> {
        self.channel_of(&self.session.paths().to(address))
    }

    /// Sends a request. If it is refused as large, it is sent again once the query is admitted as such.
    async fn send_admitted<T, Fut: Future<Output = Result<T, CallError>>>(
        &self,
        options: ViewOptions<'_>,
        client: StoreClient<Channel>,
        send: &impl Fn(StoreClient<Channel>) -> Fut,
    ) -> Result<T, CallError> {
        match send(client.clone()).await {
            Err(CallError::Status(status)) if proto::error::is_large_read(&status) => {
                self.metrics.large_reads.inc()
            }
            response => return response,
        };
        options.admission.before_large_read().map_err(CallError::Local)?;
        send(client).await
    }

    pub(crate) fn channel_of(&self, path: &PeerPath) -> Result<Channel, StorageError> {
        let channel = self.session.paths().channel(path);
        channel.map_err(|error| {
            StorageError::from_reason(ErrorKind::Internal, ErrorReason::new(service::chain(&error), error))
        })
    }
}

/// Returns the scope of a request of a view.
pub(crate) fn request_scope(options: ViewOptions<'_>, of: Of) -> Scope {
    let reader = options.admission.reader();
    Scope {
        catalogue_version: options.version,
        of: Some(of),
        for_rule: reader == ReaderClass::Rule,
        for_grafana_rule: reader == ReaderClass::GrafanaRule,
        small_series_max: options.admission.small_series_max().unwrap_or(0),
    }
}

pub(crate) fn store_client(options: ViewOptions<'_>, mut channel: Channel) -> StoreClient<Channel> {
    if let Some(pool) = options.response_memory {
        channel = reserving(channel, pool, ReaderClass::Dashboard, "querier");
    }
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

/// Returns the kind of a status; one from the transport means that the peer is unreachable.
pub(crate) fn kind_of(status: &Status) -> ErrorKind {
    if is_unreachable(status) { ErrorKind::Unavailable } else { kind_of_status(status) }
}

/// Returns whether a failure lies with the node or the way to it, so that another node may succeed.
pub(crate) fn is_retryable(status: &Status) -> bool {
    matches!(
        kind_of(status),
        ErrorKind::NotLeader | ErrorKind::Unavailable | ErrorKind::Timeout | ErrorKind::Cancelled
    )
}
