//! Limits how many queries of one kind run at once, and how many wait.
//!
//! A gate has two lanes. Every query begins in the local one, and moves to the remote one before it waits for a gateway, another
//! cluster or another system. If that lane is full, the attempt is discarded and the query queues there. So a bucket or a cluster
//! that hangs never holds a place that queries of recent samples need.

use std::sync::Arc;
use std::time::Duration;

use access::{Caller, TenantLimit};
use model::time::format_duration_ms;
use parking_lot::Mutex;
use storage::admission::{QueryAdmission, admitted};
use tokio::time::Instant;

use super::turns::{FairPlaces, NoPlace, Place, QueueTerms};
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

/// The places for one kind of queries.
pub(super) struct QueryGate {
    local: Arc<FairPlaces>,
    remote: Arc<FairPlaces>,
    limits: QueryLimits,
    pub(super) is_for_rules: bool,
}

/// The place of one attempt.
pub(super) struct GatePlace {
    remote: Arc<FairPlaces>,
    terms: QueueTerms,
    /// `None` once the attempt has found the remote lane full.
    held: Mutex<Option<(GateLane, Place)>>,
    is_for_rule: bool,
}

impl QueryGate {
    pub(super) fn new(limits: &QueryLimits, is_for_rules: bool) -> Self {
        let lane = || FairPlaces::new(limits.concurrency_max, limits.queued_max);
        Self { local: lane(), remote: lane(), limits: limits.clone(), is_for_rules }
    }

    /// Waits for a place until the deadline; `timeout` is for the message. Cancel-safe.
    pub(super) async fn enter(
        &self,
        lane: GateLane,
        caller: &Caller,
        deadline: Instant,
        timeout: Duration,
    ) -> Result<GatePlace, ApiError> {
        let places = if lane == GateLane::Local { &self.local } else { &self.remote };
        let terms = self.terms(caller);
        let place = match tokio::time::timeout_at(deadline, places.take(&terms)).await {
            Ok(taken) => taken.map_err(|cause| self.full(&terms, cause))?,
            Err(_) => return Err(self.timed_out(&terms, timeout)),
        };
        let remote = Arc::clone(&self.remote);
        Ok(GatePlace { remote, terms, held: Mutex::new(Some((lane, place))), is_for_rule: self.is_for_rules })
    }

    fn terms(&self, caller: &Caller) -> QueueTerms {
        let limits = caller.limits();
        let name = caller.tenant().cloned();
        let usual = if name.is_some() { self.limits.concurrency_max.div_ceil(2) } else { usize::MAX };
        QueueTerms {
            name,
            running_max: limits.running_queries.unwrap_or(usual),
            waiting_max: limits.queued_queries.unwrap_or(usize::MAX),
        }
    }

    fn full(&self, terms: &QueueTerms, cause: NoPlace) -> ApiError {
        let QueryLimits { concurrency_max, queued_max, .. } = self.limits;
        let Some(tenant) = &terms.name else { return ApiError::QueueFull { concurrency_max, queued_max } };
        let reason = match cause {
            NoPlace::QueueFull => {
                format!("{} wait, its limit queued_queries in norn.access_file", terms.waiting_max)
            }
            NoPlace::AllFull => format!("--query.max-queued={queued_max} wait, and its queue is the longest"),
        };
        let message = format!("too many queries of tenant {tenant:?}: {reason}: try again later");
        ApiError::TenantLimit { limit: TenantLimit::QueuedQueries, message }
    }

    fn timed_out(&self, terms: &QueueTerms, timeout: Duration) -> ApiError {
        let timeout = format_duration_ms(timeout.as_millis() as u64);
        let concurrency_max = self.limits.concurrency_max;
        let Some(tenant) = &terms.name else { return ApiError::QueueTimeout { timeout, concurrency_max } };
        let message = format!(
            "query timed out in query queue after {timeout}: tenant {tenant:?} runs at most {} at once, its limit running_queries \
             in norn.access_file, of --query.max-concurrency={concurrency_max}",
            terms.running_max
        );
        ApiError::TenantLimit { limit: TenantLimit::RunningQueries, message }
    }
}

impl GatePlace {
    /// Runs an attempt, and frees the place. `None` if the attempt needs a place in the remote lane and got none.
    pub(super) async fn run<T>(self, attempt: impl Future<Output = T>) -> Option<T> {
        let place = Arc::new(self);
        let outcome = admitted(Arc::clone(&place) as _, attempt).await;
        place.held.lock().take().map(|_| outcome)
    }
}

impl QueryAdmission for GatePlace {
    fn is_for_rule(&self) -> bool {
        self.is_for_rule
    }

    fn allow_remote_reads(&self) -> bool {
        let mut held = self.held.lock();
        if matches!(*held, Some((GateLane::Local, _))) {
            *held = self.remote.try_take(&self.terms).map(|place| (GateLane::Remote, place));
        }
        held.is_some()
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;
    use storage::admission::before_remote_read;

    use super::*;

    #[tokio::test]
    async fn queries_that_wait_for_remote_data_leave_the_local_places_free() {
        let gate = QueryGate::new(&QueryLimits { concurrency_max: 1, ..QueryLimits::default() }, false);
        let timeout = Duration::from_secs(60);
        let enter = |lane| {
            gate.enter(lane, &Caller::UNRESTRICTED, Instant::now() + timeout, timeout)
                .now_or_never()
                .map(Result::unwrap)
        };
        let mut hanging = Box::pin(enter(GateLane::Local).expect("it is free").run(async {
            before_remote_read().expect("the remote lane is free");
            std::future::pending::<()>().await;
        }));
        assert_eq!((&mut hanging).now_or_never(), None);
        let second = enter(GateLane::Local).expect("the first query has moved on");
        assert_eq!(second.run(async { before_remote_read().is_ok() }).await, None, "it is discarded");
        assert_eq!(enter(GateLane::Local).expect("it is free again").run(async { 7 }).await, Some(7));
        assert!(enter(GateLane::Remote).is_none());
        drop(hanging);
        let again = enter(GateLane::Remote).expect("the first query has ended");
        assert_eq!(again.run(async { before_remote_read().is_ok() }).await, Some(true));
    }
}
