//! Finds the slots of one group whose input arrived after they were evaluated.
//!
//! A result is never rewritten, so a slot must not be evaluated again while its input is still arriving. Senders deliver their
//! backlog in order: the slots before the oldest sample of the latest arrivals are complete, and the others once arrivals have stopped.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use model::{TimeRange, TimestampMs};
use session::ClusterSession;
use tokio::time::Instant;
use tracing::warn;

use super::late_arrivals::LateArrivals;
use crate::load::{ConfiguredGroups, LoadedGroup};

/// A backlog is over when no late sample has been noticed for this long.
const QUIET: Duration = Duration::from_secs(30);
/// How long missed slots wait for a backlog. A sender that always lags must not keep them from being filled.
const WAIT_MAX: Duration = Duration::from_secs(600);

/// The late input of one group. Times are the group's own slots.
pub(super) struct LateInput {
    group: Arc<LoadedGroup>,
    configured: ConfiguredGroups,
    arrivals: Arc<LateArrivals>,
    /// The number of the last arrival that was examined.
    seen_number: u64,
    backlog: Option<ArrivingBacklog>,
}

/// Late samples that are still arriving.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct ArrivingBacklog {
    /// The first slot that may still get input.
    from_ms: TimestampMs,
    began: Instant,
    last_noticed: Instant,
}

/// What a look at the late input has found.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct LateSlots {
    /// The first slot that has got late input since the last look.
    pub(super) changed_from_ms: Option<TimestampMs>,
    /// The slots that may lack results, and whose input is complete now.
    pub(super) complete: Option<TimeRange>,
}

impl LateInput {
    pub(super) fn new(
        group: Arc<LoadedGroup>,
        configured: ConfiguredGroups,
        arrivals: Arc<LateArrivals>,
    ) -> Self {
        Self { group, configured, seen_number: arrivals.newest_number(), arrivals, backlog: None }
    }

    /// Examines the arrivals since the last call.
    pub(super) async fn read(&mut self, session: &ClusterSession) -> LateSlots {
        let changed_from_ms = self.find_oldest_slot(session).await;
        let complete = advance(&mut self.backlog, changed_from_ms, Instant::now());
        LateSlots { changed_from_ms, complete }
    }

    /// Returns the first slot that waits for more input.
    pub(super) fn waiting_from_ms(&self) -> Option<TimestampMs> {
        self.backlog.map(|backlog| backlog.from_ms)
    }

    /// Returns whether a missed slot need not wait for its input any longer.
    pub(super) fn has_reached(&self, slot_ms: TimestampMs) -> bool {
        self.backlog.is_none_or(|backlog| slot_ms < backlog.from_ms || backlog.began.elapsed() >= WAIT_MAX)
    }

    async fn find_oldest_slot(&mut self, session: &ClusterSession) -> Option<TimestampMs> {
        let arrivals = self.arrivals.list_after(self.seen_number);
        self.seen_number = arrivals.last()?.number;
        let metrics = self.list_metrics();
        let mut oldest_ms = None;
        let mut answered = BTreeSet::new();
        for arrival in arrivals.iter().filter(|_| !metrics.is_empty()) {
            let shard = arrival.since.shard();
            // An answer covers the shard's later arrivals too.
            if answered.contains(&shard) {
                continue;
            }
            let changes = session.changes_since(shard, Some(&arrival.since), &metrics).await;
            let Some(until_ms) = changes.ok().and_then(|changes| changes.unchanged_until_ms) else {
                warn!(lease = self.group.lease(), %shard, "cannot tell whether late samples are input of this group");
                answered.insert(shard);
                continue;
            };
            // A group with an offset has not read samples that are late by less than that.
            let slot_ms = until_ms.saturating_add(self.group.query_offset_ms);
            if slot_ms < arrival.late_before_ms {
                oldest_ms = oldest_ms.into_iter().chain([slot_ms]).min();
                answered.insert(shard);
            }
        }
        oldest_ms
    }

    /// Returns the metrics that the recording rules name. Results of rules are left to [`super::producers`].
    fn list_metrics(&self) -> Vec<String> {
        let mut metrics: BTreeSet<&str> = self.group.recording_inputs().collect();
        for group in self.configured.get().iter() {
            for rule in group.recording_rules() {
                metrics.remove(rule.record.as_str());
            }
        }
        metrics.into_iter().map(str::to_owned).collect()
    }
}

/// Notes the oldest slot with new late input, if any; returns the slots whose input has become complete.
fn advance(
    backlog: &mut Option<ArrivingBacklog>,
    oldest_ms: Option<TimestampMs>,
    now: Instant,
) -> Option<TimeRange> {
    let before = *backlog;
    match (before, oldest_ms) {
        // The senders have come as far as their oldest new sample.
        (_, Some(from_ms)) => {
            let began = before.map_or(now, |before| before.began);
            *backlog = Some(ArrivingBacklog { from_ms, began, last_noticed: now });
            Some(TimeRange::new(before?.from_ms, from_ms - 1)).filter(|slots| !slots.is_empty())
        }
        // They have caught up, or stopped again.
        (Some(before), None) if now >= before.last_noticed + QUIET => {
            *backlog = None;
            Some(TimeRange::new(before.from_ms, TimestampMs::MAX))
        }
        (_, None) => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn slots_are_complete_behind_the_senders_and_after_a_quiet_time() {
        let start = Instant::now();
        let mut backlog = None;
        for (second, oldest_ms, expected) in [
            (0, Some(100), None),
            (10, Some(300), Some((100, 299))),
            (20, Some(200), None),
            (49, None, None),
            (50, None, Some((200, i64::MAX))),
            (90, None, None),
        ] {
            let complete =
                advance(&mut backlog, oldest_ms.map(TimestampMs), start + Duration::from_secs(second));
            assert_eq!(complete.map(|slots| (slots.start.0, slots.end.0)), expected, "at {second} s");
        }
    }
}
