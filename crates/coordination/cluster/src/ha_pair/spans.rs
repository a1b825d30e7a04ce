//! Whose samples an HA pair has for which time. A replica claims a span of sample time before its samples there are stored.
//!
//! Invariants: spans do not overlap, and a time never passes from one replica to another. Spans of different replicas are more
//! than [`CLOCK_MARGIN_MS`] apart. Only the elected replica claims time after the last span; any replica may claim an earlier gap.
//!
//! Reasons: `docs/design/ingestion.md#failover-by-sample-time`.

use model::{TimeRange, TimeRanges, TimestampMs};
use serde::{Deserialize, Serialize};

use super::{ElectedReplica, NOTE_MS};

/// How far the clocks of two replicas may differ without a false counter reset.
const CLOCK_MARGIN_MS: i64 = 10_000;
/// How far before its oldest sample a claim starts: a sender's parallel queues are not equally far.
const QUEUE_SLACK_MS: i64 = 30_000;
/// How far ahead of the receiver's clock samples count for a claim. One wrong timestamp must not delay a failover for long.
const AHEAD_MS_MAX: i64 = 60_000;
/// A claim reaches beyond its newest sample by this part of the sender's lag, so that a backlog needs few claims.
const LAG_DIVISOR: i64 = 16;
/// Spans of one replica are joined up to this distance: a sender with a long interval has left no gap.
const JOIN_MS_MAX: i64 = 300_000;
/// Maximum number of spans of a pair. Beyond it, the oldest are closed to all replicas.
const SPANS_MAX: usize = 16;

/// The samples that a replica sent in one request.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HaReport {
    /// Name of the replica.
    pub replica: String,
    /// Wall clock of the receiver, ms.
    pub at_ms: TimestampMs,
    /// Time of the oldest sample, ms.
    pub oldest_ms: TimestampMs,
    /// Time of the newest sample, ms.
    pub newest_ms: TimestampMs,
}

/// A closed range of sample time that belongs to one replica.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HaSpan {
    /// Name of the replica; empty if the span is closed to all.
    pub replica: String,
    /// First ms.
    pub from_ms: TimestampMs,
    /// Last ms.
    pub until_ms: TimestampMs,
}

impl HaSpan {
    /// Returns how near a span of `replica` may come, ms.
    fn distance_ms(&self, replica: &str) -> i64 {
        if self.replica == replica { 1 } else { CLOCK_MARGIN_MS + 1 }
    }
}

impl ElectedReplica {
    /// Returns the times for which a replica's samples are stored. For the elected one that includes all future time.
    pub fn times_of(&self, replica: &str) -> TimeRanges {
        let mut times = TimeRanges::default();
        for span in self.spans.iter().filter(|span| span.replica == replica) {
            times.insert(TimeRange::new(span.from_ms, span.until_ms));
        }
        if self.replica == replica {
            let from_ms = self.spans.last().map_or(TimestampMs::MIN, |last| last.from_ms);
            times.insert(TimeRange::new(from_ms, TimestampMs::MAX));
        }
        times
    }

    /// Returns the last time that belongs to another replica than the elected one, if any does.
    pub fn find_failover_ms(&self) -> Option<TimestampMs> {
        self.spans.iter().rfind(|span| span.replica != self.replica).map(|span| span.until_ms)
    }

    /// Returns the state of the pair after a report; `None` if that changes nothing. The default state is that of a new pair.
    pub fn after(&self, report: &HaReport) -> Option<Self> {
        let HaReport { ref replica, at_ms, .. } = *report;
        let newest_ms = report.newest_ms.min(at_ms.saturating_add(AHEAD_MS_MAX));
        let sent = TimeRange::new(report.oldest_ms.min(newest_ms), newest_ms);
        let mut next = self.clone();
        if next.spans.is_empty() && !next.replica.is_empty() {
            // Elected before level 4: neither when, nor what it has stored, is known.
            next.elected_ms = Some(next.heard_ms);
            let until_ms = next.heard_ms.saturating_add(NOTE_MS);
            next.spans.push(HaSpan { replica: next.replica.clone(), from_ms: TimestampMs::MIN, until_ms });
        }
        next.claim_gaps(replica, sent);
        let free = next.gap_before(next.spans.len(), replica);
        // A replica that has nothing to store is not elected: two that lag could take turns, and all samples be dropped.
        let takes_over = self.replica.is_empty() || (self.is_silent(at_ms) && free.contains(sent.end));
        if next.replica != *replica && takes_over {
            next.replica.clone_from(replica);
            next.elected_ms = Some(at_ms);
        }
        if next.replica == *replica && (free.contains(sent.end) || !self.stands(replica, at_ms)) {
            let lead_ms = NOTE_MS + at_ms.ms_since(sent.end).max(0) / LAG_DIVISOR;
            let wanted =
                TimeRange::new(sent.start.saturating_sub(QUEUE_SLACK_MS), sent.end.saturating_add(lead_ms));
            next.claim(next.spans.len(), replica, wanted.intersect(&free));
            next.heard_ms = next.heard_ms.max(at_ms);
        }
        next.tidy();
        (next != *self).then_some(next)
    }

    /// Claims each gap in which a replica has samples, up to the gap's end: the rest of its backlog follows.
    fn claim_gaps(&mut self, replica: &str, sent: TimeRange) {
        let wanted = TimeRange::new(sent.start.saturating_sub(QUEUE_SLACK_MS), TimestampMs::MAX);
        for index in (0..self.spans.len()).rev() {
            let gap = self.gap_before(index, replica);
            if !gap.intersect(&sent).is_empty() {
                self.claim(index, replica, wanted.intersect(&gap));
            }
        }
    }

    /// Returns what a replica may claim before the span at an index, which may be the end of the list.
    fn gap_before(&self, index: usize, replica: &str) -> TimeRange {
        let mut gap = TimeRange::ALL;
        if let Some(before) = self.spans[..index].last() {
            gap.start = before.until_ms.saturating_add(before.distance_ms(replica));
        }
        if let Some(next) = self.spans.get(index) {
            gap.end = next.from_ms.saturating_sub(next.distance_ms(replica));
        }
        // A range that ends at the beginning of time must be empty although the subtraction saturates.
        gap.start = gap.start.max(TimestampMs::MIN + 1);
        gap
    }

    fn claim(&mut self, index: usize, replica: &str, range: TimeRange) {
        if !range.is_empty() {
            let span = HaSpan { replica: replica.to_owned(), from_ms: range.start, until_ms: range.end };
            self.spans.insert(index, span);
        }
    }

    /// Joins neighbouring spans of one replica, and closes the oldest beyond [`SPANS_MAX`].
    fn tidy(&mut self) {
        self.spans.dedup_by(|next, before| {
            let is_joined =
                next.replica == before.replica && next.from_ms <= before.until_ms.saturating_add(JOIN_MS_MAX);
            if is_joined {
                before.until_ms = next.until_ms;
            }
            is_joined
        });
        if self.spans.len() > SPANS_MAX {
            self.spans.drain(..self.spans.len() - SPANS_MAX);
            self.spans[0].replica.clear();
            self.spans[0].from_ms = TimestampMs::MIN;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR: i64 = 3600;

    /// A pair as ingesters use it. Times are seconds.
    #[derive(Default)]
    struct TestPair {
        state: ElectedReplica,
        log_entries: usize,
        stored: Vec<(i64, &'static str)>,
    }

    impl TestPair {
        /// Sends one sample; returns whether it is stored.
        fn send(&mut self, replica: &'static str, at: i64, sample: i64) -> bool {
            let sample_ms = TimestampMs(sample * 1000);
            let at_ms = TimestampMs(at * 1000);
            let report =
                HaReport { replica: replica.to_owned(), at_ms, oldest_ms: sample_ms, newest_ms: sample_ms };
            if let Some(next) = self.state.after(&report) {
                assert_eq!(next.after(&report), None, "the same request needs no second entry");
                self.state = next;
                self.log_entries += 1;
            }
            let is_stored = self.state.times_of(replica).contains(sample_ms);
            self.stored.extend(is_stored.then_some((sample, replica)));
            is_stored
        }

        /// Sends a sample of each 5 seconds of a range at once; returns the first and the last that are stored.
        fn send_backlog(
            &mut self,
            replica: &'static str,
            at: i64,
            from: i64,
            until: i64,
        ) -> Option<(i64, i64)> {
            let stored: Vec<i64> =
                (from..=until).step_by(5).filter(|sample| self.send(replica, at, *sample)).collect();
            Some((*stored.first()?, *stored.last()?))
        }
    }

    fn pair_of_a() -> TestPair {
        let mut pair = TestPair::default();
        assert!(pair.send("a", 0, 0) && !pair.send("b", 1, 1));
        pair
    }

    #[test]
    fn a_successor_continues_after_what_its_predecessor_may_have_stored() {
        let mut pair = pair_of_a();
        assert!(pair.send("a", 14, 14) && !pair.send("b", 29, 29));
        assert_eq!(pair.send_backlog("b", 31, -20, 25), None);
        assert_eq!(pair.state.replica, "a", "b had nothing to store");
        assert!(pair.send("b", 32, 30));
        assert_eq!((pair.state.replica.as_str(), pair.state.elected_ms), ("b", Some(TimestampMs(32_000))));
        assert_eq!(pair.send_backlog("a", 40, 0, 40), Some((0, 15)), "its own backlog, and no more");
    }

    #[test]
    fn steady_requests_and_backlogs_need_few_log_entries() {
        let mut pair = pair_of_a();
        for at in 1..=600 {
            assert!(pair.send("a", at, at - 1) && pair.send("a", at, at - 4) && !pair.send("b", at, at));
        }
        assert!(pair.log_entries <= 600 / 15 + 2, "{}", pair.log_entries);
        pair.log_entries = 0;
        assert_eq!(pair.send_backlog("a", 6 * HOUR, 600, 6 * HOUR), Some((600, 6 * HOUR)));
        assert!(pair.log_entries < 100, "{}", pair.log_entries);
    }

    #[test]
    fn an_outage_is_filled_once_by_a_replica_that_has_a_backlog() {
        // Both have one.
        let mut pair = pair_of_a();
        assert_eq!(pair.send_backlog("b", HOUR, 5, HOUR), Some((30, HOUR)));
        assert_eq!(pair.send_backlog("a", HOUR, 5, HOUR), Some((5, 15)));
        // The one that is back first has none.
        for (first, second, expected) in [("b", "a", 5), ("a", "b", 30)] {
            let mut pair = pair_of_a();
            assert!(pair.send(first, HOUR, HOUR));
            assert_eq!(pair.send_backlog(second, HOUR + 1, 5, HOUR), Some((expected, HOUR - 45)));
            assert_eq!(pair.state.replica, first);
        }
        // The elected one dies half way.
        let mut pair = pair_of_a();
        pair.send_backlog("a", HOUR, 5, HOUR / 2);
        let (from, until) = pair.send_backlog("b", HOUR + 30, HOUR / 2, HOUR).expect("b continues");
        assert!(from < HOUR / 2 + 150 && until == HOUR, "{from}");
    }

    #[test]
    fn a_wrong_timestamp_delays_a_failover_by_a_minute_at_most() {
        let mut pair = pair_of_a();
        assert!(pair.send("a", 1, 400 * 24 * HOUR) && pair.send("a", 1, i64::MIN / 1000));
        assert!(pair.send("b", 90, 90));
    }

    #[test]
    fn a_replica_elected_before_level_4_keeps_the_past() {
        let mut pair = TestPair { state: ElectedReplica::new("a", TimestampMs(0)), ..TestPair::default() };
        assert!(!pair.send("b", 1, -HOUR) && pair.state.elected_ms == Some(TimestampMs(0)));
        assert_eq!(pair.send_backlog("b", 31, -HOUR, 30), Some((30, 30)));
    }

    #[test]
    fn samples_of_two_replicas_never_come_close_however_they_arrive() {
        let mut random = 50_u64;
        let mut below = |end: u64| {
            random = random.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
            ((random >> 33) % end) as i64
        };
        let mut pair = TestPair::default();
        let mut at = 0;
        for _ in 0..5000 {
            at += if below(50) == 0 { below(900) } else { below(12) };
            let lag = if below(4) == 0 { below(3000) } else { below(20) - 10 };
            pair.send(["a", "b", "c"][below(3) as usize], at, at - lag);
            assert!(pair.state.spans.len() <= SPANS_MAX);
        }
        pair.stored.sort_unstable();
        let changes: Vec<_> = pair.stored.windows(2).filter(|two| two[0].1 != two[1].1).collect();
        assert!(changes.len() > 50, "{}", changes.len());
        assert!(changes.iter().all(|two| (two[1].0 - two[0].0) * 1000 > CLOCK_MARGIN_MS));
    }
}
