//! Limits how many queries of one kind run at once, and how many wait.
//!
//! A gate has two lanes. Every query begins in the local one, and moves to the remote one before it waits for a gateway, another
//! cluster or another system. If that lane is full, the attempt is discarded and the query queues there. So a bucket or a cluster
//! that hangs never holds a place that queries of recent samples need.

use std::sync::Arc;
use std::time::Duration;

use model::time::format_duration_ms;
use parking_lot::Mutex;
use storage::admission::{QueryAdmission, admitted};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::Instant;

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

struct LanePlaces {
    running: Arc<Semaphore>,
    waiting: Semaphore,
}

/// The places for one kind of queries.
pub(super) struct QueryGate {
    local: LanePlaces,
    remote: LanePlaces,
    limits: QueryLimits,
    pub(super) is_for_rules: bool,
}

/// The place of one attempt.
pub(super) struct GatePlace {
    remote: Arc<Semaphore>,
    /// `None` once the attempt has found the remote lane full.
    held: Mutex<Option<(GateLane, OwnedSemaphorePermit)>>,
    is_for_rule: bool,
}

impl QueryGate {
    pub(super) fn new(limits: &QueryLimits, is_for_rules: bool) -> Self {
        let lane = || LanePlaces {
            running: Arc::new(Semaphore::new(limits.concurrency_max)),
            waiting: Semaphore::new(limits.queued_max),
        };
        Self { local: lane(), remote: lane(), limits: limits.clone(), is_for_rules }
    }

    /// Waits for a place in a lane; `timeout` is for the error's message.
    pub(super) async fn enter(
        &self,
        lane: GateLane,
        deadline: Instant,
        timeout: Duration,
    ) -> Result<GatePlace, ApiError> {
        let places = if lane == GateLane::Local { &self.local } else { &self.remote };
        // A permit is available at once only if no other query waits.
        let permit = match Arc::clone(&places.running).try_acquire_owned() {
            Ok(permit) => permit,
            Err(_) => {
                let QueryLimits { concurrency_max, queued_max, .. } = self.limits;
                let full = |_| ApiError::QueueFull { concurrency_max, queued_max };
                let _waiting = places.waiting.try_acquire().map_err(full)?;
                let permit =
                    tokio::time::timeout_at(deadline, Arc::clone(&places.running).acquire_owned()).await;
                let timeout = format_duration_ms(timeout.as_millis() as u64);
                let permit = permit.map_err(|_| ApiError::QueueTimeout { timeout, concurrency_max })?;
                permit.expect("the semaphore is never closed")
            }
        };
        let remote = Arc::clone(&self.remote.running);
        Ok(GatePlace { remote, held: Mutex::new(Some((lane, permit))), is_for_rule: self.is_for_rules })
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
            *held =
                Arc::clone(&self.remote).try_acquire_owned().ok().map(|permit| (GateLane::Remote, permit));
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
        let enter =
            |lane| gate.enter(lane, Instant::now() + timeout, timeout).now_or_never().map(Result::unwrap);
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
