//! Limits how many queries of one kind run at once, and how many wait.
//!
//! A gate has two lanes. Every query begins in the local one, and moves to the remote one before it waits for a gateway, another
//! cluster or another system. If that lane is full, the attempt is discarded and the query queues there. So a bucket or a cluster
//! that hangs never holds a permit that queries of recent samples need.

use std::sync::Arc;
use std::time::Duration;

use access::{Caller, TenantLimit};
use model::time::format_duration_ms;
use tokio::time::Instant;

use super::fair_semaphore::{FairSemaphore, NoPermit, Permit, QueueOptions};
use crate::ApiError;
use crate::sources::QueryLimits;

/// What the queries of a lane may wait for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum GateLane {
    /// Only the cluster's ingesters.
    Local,
    /// Anything.
    Remote,
}

/// The permits for one kind of queries.
pub(super) struct QueryGate {
    local: Arc<FairSemaphore>,
    remote: Arc<FairSemaphore>,
    limits: QueryLimits,
    pub(super) is_for_rules: bool,
}

impl QueryGate {
    pub(super) fn new(limits: &QueryLimits, is_for_rules: bool) -> Arc<Self> {
        let lane = || FairSemaphore::new(limits.concurrency_max, limits.queued_max);
        Arc::new(Self { local: lane(), remote: lane(), limits: limits.clone(), is_for_rules })
    }

    /// Waits for a permit until the deadline; `timeout` is for the message. Cancel-safe.
    pub(super) async fn enter(
        &self,
        lane: GateLane,
        options: &QueueOptions,
        deadline: Instant,
        timeout: Duration,
    ) -> Result<Permit, ApiError> {
        let semaphore = if lane == GateLane::Local { &self.local } else { &self.remote };
        match tokio::time::timeout_at(deadline, semaphore.take(options)).await {
            Ok(taken) => taken.map_err(|cause| self.full(options, cause)),
            Err(_) => Err(self.timed_out(options, timeout)),
        }
    }

    /// Takes a permit in the remote lane, if one is free.
    pub(super) fn try_enter_remote(&self, options: &QueueOptions) -> Option<Permit> {
        self.remote.try_take(options)
    }

    /// Returns the queue in which a caller waits.
    pub(super) fn options(&self, caller: &Caller) -> QueueOptions {
        let limits = caller.limits();
        let name = caller.tenant().cloned();
        let usual = if name.is_some() { self.limits.concurrency_max.div_ceil(2) } else { usize::MAX };
        QueueOptions {
            name,
            running_max: limits.running_queries.unwrap_or(usual),
            waiting_max: limits.queued_queries.unwrap_or(usize::MAX),
        }
    }

    fn full(&self, options: &QueueOptions, cause: NoPermit) -> ApiError {
        let QueryLimits { concurrency_max, queued_max, .. } = self.limits;
        let Some(tenant) = &options.name else { return ApiError::QueueFull { concurrency_max, queued_max } };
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

    fn timed_out(&self, options: &QueueOptions, timeout: Duration) -> ApiError {
        let timeout = format_duration_ms(timeout.as_millis() as u64);
        let concurrency_max = self.limits.concurrency_max;
        let Some(tenant) = &options.name else { return ApiError::QueueTimeout { timeout, concurrency_max } };
        let message = format!(
            "query timed out in query queue after {timeout}: tenant {tenant:?} runs at most {} at once, its limit running_queries \
             in norn.access_file, of --query.max-concurrency={concurrency_max}",
            options.running_max
        );
        ApiError::TenantLimit { limit: TenantLimit::RunningQueries, message }
    }
}
