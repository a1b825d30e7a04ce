//! When a group is evaluated: at times one interval apart, shifted by a hash of the group's name so that not all groups are
//! evaluated at once. Pure.
//!
//! The times depend on nothing but the group, so that two rulers that hand a group over agree on them. Source: Prometheus
//! `rules/group.go`, `EvalTimestamp` and the counting of missed iterations.

use std::time::Duration;

use model::{LabelSet, TimeRange, TimestampMs};
use storage::time_to_write_tick;

/// By this time after a write tick, all shards have usually committed its scrapes.
const TICK_COMMIT_MS: i64 = 80;
/// An evaluation waits for scrapes for at most one part in this many of its interval.
const SCRAPE_WAIT_SHARE: i64 = 3;

/// Returns the moments that are nearer to one evaluation of a rule than to its others.
///
/// For catch-ups and backfills alike, a result is stored already if its series has a value within them. That value need not lie at the
/// rule's own time: it may come from Prometheus, or from a group of another name.
pub fn evaluation_span(time_ms: TimestampMs, interval_ms: i64) -> TimeRange {
    let start_ms = time_ms - interval_ms / 2;
    TimeRange::new(start_ms, start_ms + interval_ms - 1)
}

/// The times at which a group is due.
#[derive(Clone, Copy, Debug)]
pub(crate) struct GroupSchedule {
    interval_ms: i64,
    offset_ms: i64,
}

impl GroupSchedule {
    /// Makes the schedule of a group; the interval is positive.
    pub(crate) fn new(file: &str, name: &str, interval_ms: i64) -> Self {
        let hash = LabelSet::from_pairs([("file", file), ("name", name)]).stable_hash();
        Self { interval_ms, offset_ms: (hash % interval_ms as u64) as i64 }
    }

    pub(crate) fn interval_ms(&self) -> i64 {
        self.interval_ms
    }

    /// Returns the first evaluation after a time.
    pub(crate) fn next_after(&self, now_ms: TimestampMs) -> TimestampMs {
        let since = (now_ms - self.offset_ms).phase_ms(self.interval_ms);
        now_ms - since + self.interval_ms
    }

    pub(crate) fn is_eval_time(&self, time_ms: TimestampMs) -> bool {
        (time_ms - self.offset_ms).phase_ms(self.interval_ms) == 0
    }

    /// Returns how long an evaluation that is due still waits for the scrapes before it, which are sent at the next write tick.
    /// Without this, its rules would miss them, or find them in one shard and not yet in another.
    pub(crate) fn time_to_scrapes(&self, eval_ms: TimestampMs, now_ms: TimestampMs) -> Duration {
        let delay_ms = time_to_write_tick(eval_ms).as_millis() as i64 + TICK_COMMIT_MS;
        let delay_ms = delay_ms.min(self.interval_ms / SCRAPE_WAIT_SHARE);
        Duration::from_millis((eval_ms + delay_ms - now_ms).clamp(0, delay_ms) as u64)
    }

    /// Returns how many evaluations a range has.
    pub(crate) fn count(&self, range: TimeRange) -> u64 {
        let span_ms = self.next_after(range.end) - self.next_after(range.start - 1);
        (span_ms / self.interval_ms).max(0) as u64
    }

    /// Returns the newest evaluation that is due, and how many before it, from `eval_ms` on, were missed.
    pub(crate) fn due(&self, eval_ms: TimestampMs, now_ms: TimestampMs) -> (TimestampMs, u64) {
        let missed = ((now_ms - eval_ms) / self.interval_ms).max(0);
        (eval_ms + missed * self.interval_ms, missed as u64)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_are_aligned_to_the_offset_and_lie_in_the_future() {
        let schedule = GroupSchedule { interval_ms: 100, offset_ms: 30 };
        for (now, next) in
            [(0, 30), (29, 30), (30, 130), (31, 130), (129, 130), (1000, 1030), (-50, 30), (-170, -70)]
        {
            assert_eq!(schedule.next_after(TimestampMs(now)), TimestampMs(next), "{now}");
        }
    }

    #[test]
    fn late_evaluations_skip_to_the_newest_time() {
        let schedule = GroupSchedule { interval_ms: 100, offset_ms: 30 };
        for (now, expected) in [
            (130, (130, 0)),
            (229, (130, 0)),
            (230, (230, 1)),
            (459, (430, 3)),
            (100, (130, 0)),
            (-900, (130, 0)),
        ] {
            assert_eq!(
                schedule.due(TimestampMs(130), TimestampMs(now)),
                (TimestampMs(expected.0), expected.1),
                "{now}"
            );
        }
    }

    #[test]
    fn an_evaluation_begins_after_the_commits_of_the_next_write_tick() {
        for (case, interval_ms, evaluation, now, wait_ms) in [
            ("just after a tick", 30_000, 1001, 1001, 279),
            ("just before one", 30_000, 1199, 1199, 81),
            ("a little late", 30_000, 1199, 1250, 30),
            ("late", 30_000, 1199, 5000, 0),
            ("the clock went back", 30_000, 1199, 0, 81),
            ("a short interval", 150, 1001, 1001, 50),
        ] {
            let schedule = GroupSchedule { interval_ms, offset_ms: 0 };
            let wait = schedule.time_to_scrapes(TimestampMs(evaluation), TimestampMs(now));
            assert_eq!(wait.as_millis(), wait_ms, "{case}");
        }
    }

    #[test]
    fn groups_are_spread_and_always_the_same() {
        let offset = |name: &str| GroupSchedule::new("/rules.yml", name, 60_000).offset_ms;
        assert_eq!(offset("a"), offset("a"));
        let offsets: std::collections::BTreeSet<_> =
            (0..100).map(|i| offset(&format!("g{i}")) / 6000).collect();
        assert_eq!(offsets.len(), 10, "a hundred groups fall into each tenth of the interval");
    }
}
