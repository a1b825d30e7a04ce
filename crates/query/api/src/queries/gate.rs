//! Limits how many queries of one kind run at once, and how many wait.
//!
//! Every query begins in the local lane. Before it waits for gateways, another cluster or another system, it moves to the lane of
//! the queries that need exactly the same sources. If that lane is full, the attempt is discarded and the query queues there. So a
//! source that hangs fills only lanes of queries that need it. The sources of a query only grow, so it cannot be moved for ever.
//!
//! A query that a leader, a gateway or another cluster finds large moves in the same way, to the lane of large queries with its
//! sources. So large queries never hold the permits of small ones. While a lane's queries lack memory, fewer of them run (`shortage`).

use std::collections::{BTreeSet, HashMap};
use std::hash::{DefaultHasher, Hash, Hasher as _};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use access::{Caller, TenantLimit};
use model::time::format_duration_ms;
use parking_lot::Mutex;
use storage::ReaderClass;
use tokio::time::Instant;

use super::fair_semaphore::{FairSemaphore, NoPermit, Permit, QueueOptions};
use super::shortage::{LaneLimit, Shortage};
use crate::sources::QueryLimits;
use crate::{ApiError, AskedQuery};

/// The remote lanes of small queries together run as many as this many full ones, and so do those of large queries. Each query may
/// hold data while it waits.
const FULL_LANES_MAX: usize = 4;

/// What a query may wait for, besides the cluster's ingesters.
#[derive(Clone, Copy, Debug, Hash)]
pub enum RemoteSource<'a> {
    /// Gateways, and so a bucket: those of this cluster, or of another one that the query reads.
    Gateways,
    /// Samples or results of the other cluster with this name.
    Cluster(&'a str),
    /// Lists of that cluster. Queries that do not need it still ask it for one, and must not queue behind those that do.
    ClusterLists(&'a str),
    /// The entry of Thanos with this name.
    Thanos(&'a str),
    /// The server of `remote_read` with this name.
    RemoteRead(&'a str),
}

/// What the queries of a lane have in common.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct GateLane {
    /// The hashes of their remote sources; none in a local lane.
    sources: BTreeSet<u64>,
    pub(super) is_large: bool,
}

impl GateLane {
    /// Adds a source; returns whether it is new.
    pub(super) fn add(&mut self, source: RemoteSource<'_>) -> bool {
        let mut hasher = DefaultHasher::new();
        source.hash(&mut hasher);
        self.sources.insert(hasher.finish())
    }
}

/// The right to run in a lane; free again when dropped.
pub(super) struct LanePermit {
    _running: Permit,
    /// The share of the limit of all remote lanes; `None` in a local lane.
    remote: Option<Permit>,
    is_large: bool,
    /// Dropped last, so that it sees the lane without this query.
    _lane: RaiseOnDrop,
}

/// Keeps a lane alive, and tells it when the query has left.
struct RaiseOnDrop(Arc<LaneLimit>);

impl Drop for RaiseOnDrop {
    fn drop(&mut self) {
        self.0.raise();
    }
}

/// The permits for one kind of queries.
pub(super) struct QueryGate {
    /// A lane exists while a query runs or waits in it.
    lanes: Mutex<HashMap<GateLane, Weak<LaneLimit>>>,
    /// Limits the remote lanes of small queries together, and each tenant over all of them.
    small_remote: Arc<FairSemaphore>,
    /// The same for large queries.
    large_remote: Arc<FairSemaphore>,
    /// How many queries have arrived.
    arrivals: AtomicU64,
    limits: QueryLimits,
    pub(super) reader: ReaderClass,
}

impl QueryGate {
    pub(super) fn new(limits: &QueryLimits, reader: ReaderClass) -> Arc<Self> {
        let remote_max = limits.concurrency_max.saturating_mul(FULL_LANES_MAX);
        Arc::new(Self {
            lanes: Mutex::default(),
            small_remote: FairSemaphore::new(remote_max, limits.queued_max),
            large_remote: FairSemaphore::new(remote_max, limits.queued_max),
            arrivals: AtomicU64::new(0),
            limits: limits.clone(),
            reader,
        })
    }

    /// Returns the limit that a lane shares with other remote lanes; `None` for a local lane.
    fn remote_limit(&self, lane: &GateLane) -> Option<&Arc<FairSemaphore>> {
        (!lane.sources.is_empty()).then_some(if lane.is_large {
            &self.large_remote
        } else {
            &self.small_remote
        })
    }

    /// Returns the flag that limits how many queries run in a lane, and its value.
    fn lane_size(&self, lane: &GateLane) -> (&'static str, usize) {
        match self.limits.large_concurrency_max.filter(|_| lane.is_large) {
            Some(size) => ("--query.max-large-concurrency", size),
            None => ("--query.max-concurrency", self.limits.concurrency_max),
        }
    }

    fn describe_limit(&self, lane: &GateLane) -> String {
        let (flag, size) = self.lane_size(lane);
        format!("{flag}={size}")
    }

    fn limit_of(&self, lane: &GateLane) -> Arc<LaneLimit> {
        let mut lanes = self.lanes.lock();
        if let Some(limit) = lanes.get(lane).and_then(Weak::upgrade) {
            return limit;
        }
        lanes.retain(|_, limit| limit.strong_count() > 0);
        let limit = LaneLimit::new(self.lane_size(lane).1, self.limits.queued_max);
        lanes.insert(lane.clone(), Arc::downgrade(&limit));
        limit
    }

    /// Lets fewer queries run in the lane of one that lacks memory, and frees its permit. Returns how many others run there.
    pub(super) fn lower_limit(&self, lane: &GateLane, held: Option<LanePermit>) -> (Shortage, usize) {
        self.limit_of(lane).lower(usize::from(held.as_ref().is_some_and(|held| held.is_large)))
    }

    /// Returns whether a large query runs in any lane.
    pub(super) fn runs_large_query(&self) -> bool {
        let lanes = self.lanes.lock();
        let mut large =
            lanes.iter().filter(|(lane, _)| lane.is_large).filter_map(|(_, limit)| limit.upgrade());
        large.any(|limit| limit.permits.count_running() > 0)
    }

    /// Waits for a permit until the deadline; `timeout` is for the message. Cancel-safe.
    pub(super) async fn enter(
        &self,
        lane: &GateLane,
        options: &QueueOptions,
        deadline: Instant,
        timeout: Duration,
    ) -> Result<LanePermit, ApiError> {
        let limit = self.limit_of(lane);
        let take = async {
            // The lane comes first, so that those who queue for a slow source use nothing of the shared limit.
            let running = limit.permits.take(options).await?;
            let remote = match self.remote_limit(lane) {
                Some(limit) => Some(limit.take(options).await?),
                None => None,
            };
            Ok(LanePermit {
                _running: running,
                remote,
                is_large: lane.is_large,
                _lane: RaiseOnDrop(Arc::clone(&limit)),
            })
        };
        match tokio::time::timeout_at(deadline, take).await {
            Ok(taken) => taken.map_err(|cause| self.full(lane, options, cause)),
            Err(_) => Err(self.timed_out(lane, options, timeout)),
        }
    }

    /// Exchanges a permit for one in another lane, if one is free.
    pub(super) fn try_move(
        &self,
        mut held: LanePermit,
        lane: &GateLane,
        options: &QueueOptions,
    ) -> Option<LanePermit> {
        let limit = self.limit_of(lane);
        let running = limit.permits.try_take(options)?;
        // Small and large queries have separate limits for their remote lanes.
        let mut remote = held.remote.take().filter(|_| held.is_large == lane.is_large);
        if let Some(shared) = self.remote_limit(lane).filter(|_| remote.is_none()) {
            remote = Some(shared.try_take(options)?);
        }
        Some(LanePermit { _running: running, remote, is_large: lane.is_large, _lane: RaiseOnDrop(limit) })
    }

    /// Returns the queue in which a caller waits. A hub calls for all tenants, and its query says whose it is.
    pub(super) fn options(&self, caller: &Caller, query: Option<&AskedQuery>) -> QueueOptions {
        let limits = caller.limits();
        let name = caller.tenant().or_else(|| query?.tenant.as_ref()).cloned();
        let usual = if name.is_some() { self.limits.concurrency_max.div_ceil(2) } else { usize::MAX };
        QueueOptions {
            name,
            running_max: limits.running_queries.or_else(|| query?.running_max).unwrap_or(usual),
            waiting_max: limits.queued_queries.unwrap_or(usize::MAX),
            arrival: self.arrivals.fetch_add(1, Ordering::Relaxed),
        }
    }

    fn full(&self, lane: &GateLane, options: &QueueOptions, cause: NoPermit) -> ApiError {
        let queued_max = self.limits.queued_max;
        let Some(tenant) = &options.name else {
            return ApiError::QueueFull { limit: self.describe_limit(lane), queued_max };
        };
        let reason = match cause {
            NoPermit::QueueFull => {
                format!("{} wait, its limit queued_queries in norn.access_file", options.waiting_max)
            }
            NoPermit::AllFull => {
                format!("--query.max-queued={queued_max} wait, and its queue is the longest")
            }
        };
        let message = format!("too many queries of tenant {tenant:?}: {reason}: try again later");
        ApiError::TenantLimit { limit: TenantLimit::QueuedQueries, message }
    }

    fn timed_out(&self, lane: &GateLane, options: &QueueOptions, timeout: Duration) -> ApiError {
        let timeout = format_duration_ms(timeout.as_millis() as u64);
        if let Some(limit) = self.limit_of(lane).lowered() {
            return ApiError::QueueTimeout {
                timeout,
                limit: format!("memory was short and only {limit} large"),
            };
        }
        let limit = self.describe_limit(lane);
        let Some(tenant) = &options.name else { return ApiError::QueueTimeout { timeout, limit } };
        let message = format!(
            "query timed out in query queue after {timeout}: tenant {tenant:?} runs at most {} at once, its limit running_queries \
             in norn.access_file, of {limit}",
            options.running_max
        );
        ApiError::TenantLimit { limit: TenantLimit::RunningQueries, message }
    }
}
