//! Counts and shows the evaluations that a group's recording rules have missed.
//!
//! By default they are given up at once. With `--rules.catch-up-max-age` they first wait here for `catch_up`.

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;

use model::{TimeRange, TimestampMs};
use session::KnownSession;
use tokio::sync::watch;
use tracing::warn;

use crate::definitions::load::LoadedGroup;
use crate::delete_mark::DeleteMark;
use crate::metrics::CatchUpMetrics;
use crate::schedule::GroupSchedule;
use crate::status::SharedStatus;

/// How many outages of a group wait to be made up for. Further ones are given up.
const OUTAGES_MAX: usize = 64;
pub(crate) const CHANGED_REASON: &str = "the group was edited or series were deleted since then";

/// Consecutive evaluations that were missed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Outage {
    /// From the first to the last, before the group's offset is subtracted.
    pub(crate) times: TimeRange,
    /// The rules, by index, that have missed any of them.
    pub(crate) rules: BTreeSet<usize>,
    /// The cluster's before the outage.
    pub(crate) delete_mark: DeleteMark,
}

/// The outages that wait to be made up for.
#[derive(Default)]
pub(crate) struct OutageQueue {
    /// The oldest comes first.
    outages: VecDeque<Outage>,
    /// Whether the latest evaluation began without skipping any.
    is_on_time: bool,
    /// Whether one has also succeeded since the last outage. Then that is over, and there is capacity to spare.
    has_recovered: bool,
}

/// The missed evaluations of one group; clones share them.
#[derive(Clone)]
pub(crate) struct MissedEvaluations {
    pub(crate) group: Arc<LoadedGroup>,
    pub(crate) schedule: GroupSchedule,
    pub(crate) session: KnownSession,
    pub(crate) metrics: CatchUpMetrics,
    pub(crate) status: SharedStatus,
    pub(crate) catches_up: bool,
    pub(crate) queue: watch::Sender<OutageQueue>,
}

impl MissedEvaluations {
    pub(crate) fn read_delete_mark(&self) -> DeleteMark {
        DeleteMark::read(&self.session.state())
    }

    /// Counts an outage, and gives it up unless it may be made up for.
    pub(crate) fn add(&self, outage: Outage, objection: Option<&str>) {
        if self.group.recording_rules().next().is_none() {
            return;
        }
        self.metrics.missed.inc_by(self.schedule.count(outage.times));
        if let Some(reason) = if self.catches_up { objection } else { Some("catching up is off") } {
            return self.give_up(outage.times, reason);
        }
        self.queue.send_modify(|queue| {
            queue.has_recovered = false;
            let is_full = queue.outages.len() >= OUTAGES_MAX;
            match queue.outages.back_mut() {
                Some(last) if last.times.end + self.group.interval_ms == outage.times.start => {
                    last.times.end = outage.times.end;
                    last.rules.extend(outage.rules);
                }
                _ if is_full => self.give_up(outage.times, "the group keeps missing evaluations"),
                _ => queue.outages.push_back(outage),
            }
        });
    }

    /// Counts evaluations as given up, shows them in the group's status, and logs where each span of them begins.
    pub(crate) fn give_up(&self, times: TimeRange, reason: &str) {
        self.metrics.abandoned.inc_by(self.schedule.count(times));
        let LoadedGroup { file, name: group, query_offset_ms, .. } = &*self.group;
        let span = TimeRange::new(times.start - *query_offset_ms, times.end - *query_offset_ms);
        if self.status.note_missing(span, reason) {
            warn!(
                file,
                group,
                from_ms = span.start.0,
                reason,
                "missed evaluations are not made up for; see the page Rules"
            );
        }
    }

    /// Notes that an evaluation begins at the time that was `planned_ms`, or at another.
    pub(crate) fn note_begin(&self, eval_ms: TimestampMs, planned_ms: TimestampMs) {
        self.queue.send_modify(|queue| {
            queue.is_on_time = eval_ms == planned_ms;
            // If the clock has gone back, these times are still to come.
            queue.outages.retain(|outage| outage.times.end < eval_ms);
        });
    }

    /// Notes that this evaluation has missed nothing.
    pub(crate) fn note_success(&self) {
        self.queue.send_modify(|queue| queue.has_recovered = queue.is_on_time);
    }

    pub(crate) fn oldest(&self) -> Option<Outage> {
        self.queue.borrow().outages.front().cloned()
    }

    /// Returns the oldest outage once the group has recovered. It stays until it is [`Self::remove`]d.
    pub(crate) async fn wait_for_recovery(&self) -> Outage {
        let mut queues = self.queue.subscribe();
        let queue = queues.wait_for(|queue| queue.has_recovered && !queue.outages.is_empty()).await;
        queue.expect("this value holds the sender").outages[0].clone()
    }

    /// Makes [`Self::wait_for_recovery`] wait for another successful evaluation.
    pub(crate) fn pause(&self) {
        self.queue.send_modify(|queue| queue.has_recovered = false);
    }

    pub(crate) fn remove(&self, finished: &Outage) {
        self.queue.send_modify(|queue| queue.outages.retain(|outage| outage != finished));
    }

    /// Forgets all outages, since the next holder of the group finds them in its progress.
    pub(crate) fn clear(&self) {
        self.queue.send_replace(OutageQueue::default());
    }
}
