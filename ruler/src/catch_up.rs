//! Evaluates a group's recording rules at the times that they have `missed`, if `--rules.catch-up-max-age` asks for that.
//!
//! 1. An outage ends with the group's first evaluation that succeeds in time.
//! 2. A querier says at which of its times each rule's input is stored without a gap (`evidence`).
//! 3. Those times get their results (`fill`). The others stay missing, and the group's status shows that.
//!
//! Nothing here knows who writes a series. So a rule that reads `job:errors:rate5m` is not filled if that series has missed the same
//! time, even if its own group records it. `norn backfill` computes such chains.
//!
//! Invariants: no stored sample changes; no time is filled from before an edit of the rules, or before a delete; a current evaluation
//! waits for nothing here; alerting rules are never evaluated late.

mod evidence;
mod fill;
pub(crate) mod missed;

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use cluster::ClusterSettings;
use model::{TimeRange, TimestampMs};
use service::chain;
use storage::{Appender, MemoryPool};
use tokio::sync::Semaphore;
use tracing::info;

use self::fill::OutageFiller;
use self::missed::{MissedEvaluations, Outage};
use crate::RulerError;
use crate::evaluator::recorder::GroupRecorder;
use crate::query::LiveQueriers;

/// How many queries for missed evaluations a ruler runs at once: a tenth of the queriers' quota for rules.
const QUERIES_AT_ONCE_MAX: usize = 2;
/// How many missed evaluations have their results in memory. They are more than the queries, since each also waits for its commits.
const EVALUATIONS_AT_ONCE_MAX: usize = 8;
/// How often a step is tried, each time after a current evaluation has succeeded.
const ATTEMPTS_MAX: usize = 5;
const TOO_OLD_REASON: &str = "they are older than --rules.catch-up-max-age or the out-of-order window";

/// What the catch-ups of all groups share.
pub(crate) struct CatchUpPorts {
    appender: Arc<dyn Appender>,
    max_age_ms: i64,
    evaluation_permits: Semaphore,
    query_permits: Semaphore,
}

/// Makes up for the missed evaluations of one group.
#[derive(Clone)]
pub(crate) struct GroupCatchUp {
    pub(crate) ports: Arc<CatchUpPorts>,
    pub(crate) missed: MissedEvaluations,
    pub(crate) recorder: GroupRecorder,
    pub(crate) queriers: LiveQueriers,
    pub(crate) memory: Arc<MemoryPool>,
}

impl CatchUpPorts {
    pub(crate) fn new(appender: Arc<dyn Appender>, max_age: Duration) -> Self {
        Self {
            appender,
            max_age_ms: i64::try_from(max_age.as_millis()).unwrap_or(i64::MAX),
            evaluation_permits: Semaphore::new(EVALUATIONS_AT_ONCE_MAX),
            query_permits: Semaphore::new(QUERIES_AT_ONCE_MAX),
        }
    }
}

impl GroupCatchUp {
    /// Runs beside the group's current evaluations until it is dropped.
    pub(crate) async fn run(self) -> Infallible {
        loop {
            let outage = self.missed.wait_for_recovery().await;
            let times = self.give_up_too_old(outage.times);
            if !times.is_empty() {
                Box::pin(self.make_up_for(&outage, times)).await;
            }
            self.missed.remove(&outage);
        }
    }

    /// Returns the times that are young enough.
    fn give_up_too_old(&self, times: TimeRange) -> TimeRange {
        let MissedEvaluations { group, schedule, session, .. } = &self.missed;
        let window_ms = session.state().settings.as_deref().map_or(0, ClusterSettings::late_window_ms);
        let age_ms = self.ports.max_age_ms.min(window_ms.saturating_sub(group.query_offset_ms));
        let oldest_ms = schedule.next_after(TimestampMs::now().saturating_sub(age_ms.max(0)));
        if times.start < oldest_ms {
            let too_old = TimeRange::new(times.start, times.end.min(oldest_ms - group.interval_ms));
            self.missed.give_up(too_old, TOO_OLD_REASON);
        }
        TimeRange::new(times.start.max(oldest_ms), times.end)
    }

    async fn make_up_for(&self, outage: &Outage, times: TimeRange) {
        let group = &self.missed.group;
        let mut filler =
            OutageFiller::new(self, outage.delete_mark, evidence::gather(self, outage, times).await);
        for eval_ms in (times.start.0..=times.end.0).step_by(group.interval_ms as usize).map(TimestampMs) {
            // Current evaluations come first. A clock that went back may also have cancelled the outage.
            if self.missed.wait_for_recovery().await != *outage {
                return;
            }
            let mut failures = 0;
            loop {
                match filler.fill(eval_ms, times).await {
                    Ok(()) => {
                        self.missed.metrics.filled.inc();
                    }
                    Err(error) if self.wait_to_retry(&error, &mut failures).await => continue,
                    Err(error) => self.missed.give_up(TimeRange::new(eval_ms, eval_ms), &chain(&error)),
                }
                break;
            }
        }
        if filler.has_added() {
            info!(
                lease = group.lease(),
                from_ms = times.start.0,
                to_ms = times.end.0,
                "made up for missed evaluations"
            );
        }
    }

    /// Returns whether a step should be repeated, and if so waits for a successful current evaluation first.
    async fn wait_to_retry(&self, error: &RulerError, failures: &mut usize) -> bool {
        *failures += 1;
        if !error.is_temporary() || *failures >= ATTEMPTS_MAX {
            return false;
        }
        self.missed.pause();
        self.missed.wait_for_recovery().await;
        true
    }
}
