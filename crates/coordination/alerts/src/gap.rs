//! Classifies what happened between two results of a rule. Every hold and every postponement of an alert follows from [`classify`].
//!
//! A *gap* is a time for which Norn knows that a rule's input may be missing. A slow or skipped evaluation alone is no gap, or an
//! overload would multiply every `for`. Take a rule over `rate(x[10m])` that is due at each full minute:
//!
//! | time | what happens | an alert that fired at 12:00 | one that was pending |
//! |---|---|---|---|
//! | 12:01, 12:02 | the data is unavailable | stays | stays |
//! | 12:03 | a result: the gap was 2 minutes | is held until 12:14, when the gap has left the range | is postponed by 2 minutes |
//! | 12:05 | both series are absent | keeps firing | ends |
//! | 12:10, 12:11 | the data is unavailable again | stays | |
//! | 12:12 | a result | is not held longer, since it was absent before this gap | |
//! | 12:14 | its series is still absent | resolves | |
//!
//! The time of a gap does not count towards `for`. A target may fail just before a stop of a minute, and recover at once: the first
//! evaluation afterwards still sees its old sample, and must not take that for a minute of failure.

use model::{TimeRange, TimestampMs};

use crate::rule::{AlertTimes, RuleOptions};

/// A gap hardly affects a range that is more than this many times as long as the gap.
const GAPS_PER_RANGE_MAX: i64 = 10;
/// The time that scrapes and senders get to resume after a long gap.
const RESUME_MS_MAX: i64 = 60_000;

/// What is known about the time since a rule's last result.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct GapEvidence {
    /// When the cluster may have stored no samples.
    pub(crate) without_samples: Option<TimeRange>,
    /// When a recording rule that the rule depends on had no results, because something was unavailable.
    pub(crate) without_recordings: Option<TimeRange>,
    /// The first evaluation at which the input could not be read. What cannot be read may not have been written either.
    pub(crate) unread_since_ms: Option<TimestampMs>,
    /// Whether the last result is from before this ruler took the rule over.
    pub(crate) is_taken_over: bool,
}

/// What lies between two results.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Gap {
    None,
    Tolerated(GapEffect),
    /// The gap is longer than the outage tolerance, so the earlier state no longer counts: only the new result decides.
    BeyondTolerance,
}

/// What a gap does to the alerts from before it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct GapEffect {
    /// See [`crate::AlertHold::reason`].
    pub(crate) reason: &'static str,
    /// An alert whose series was already absent at this time has not ended because of the gap.
    pub(crate) start_ms: TimestampMs,
    /// For how long after the new result a firing alert is held.
    pub(crate) hold_ms: i64,
    /// Whether only one evaluation failed. A series that is back right after it shows that nothing is missing.
    pub(crate) is_brief: bool,
    /// The time that does not count towards `for`.
    pub(crate) unwatched_ms: i64,
    /// Whether the rule had no result for a whole lookback, so that pending alerts wait for the grace period.
    pub(crate) is_long: bool,
}

/// Classifies the time from a rule's last result, at `results.start`, to its new one.
pub(crate) fn classify(
    evidence: GapEvidence,
    results: TimeRange,
    options: &RuleOptions,
    times: &AlertTimes,
) -> Gap {
    let GapEvidence { without_samples, without_recordings, unread_since_ms, is_taken_over } = evidence;
    // A failed recording rule interrupts nothing: it may be one of many with its name, whose alerts must still fire in time.
    let is_interrupted = without_samples.is_some() || unread_since_ms.is_some() || is_taken_over;
    if !is_interrupted && without_recordings.is_none() {
        return Gap::None;
    }
    let skipped = is_interrupted.then(|| TimeRange::new(results.start + options.interval_ms, results.end));
    // A gap is not unwatched if the rule was evaluated during it: `absent(up)` must fire while all scrapers are gone.
    let unwatched = without_samples.filter(|gap| results.start <= gap.start);
    let unwatched_ms = measure_longest_ms(&[skipped, unwatched]).min(results.end - results.start).max(0);
    if unwatched_ms > times.outage_tolerance_ms {
        return Gap::BeyondTolerance;
    }
    // While no ruler looked, everything may have been down.
    let long = skipped.filter(|skipped| skipped.end - skipped.start >= times.lookback_ms);
    let unread = unread_since_ms.map(|since_ms| TimeRange::new(since_ms, results.end));
    let gaps = [without_samples, without_recordings, long, unread];
    let gap_ms = measure_longest_ms(&gaps);
    Gap::Tolerated(GapEffect {
        reason: match (without_recordings, unread) {
            (Some(_), _) => "a recording rule that it reads had no results",
            (None, Some(_)) => "its data was unavailable",
            (None, None) => "no samples were stored, or no ruler ran",
        },
        start_ms: gaps.iter().flatten().map(|gap| gap.start).min().unwrap_or(results.end),
        hold_ms: settling_ms(gap_ms, &options.ranges_ms, times.lookback_ms),
        is_brief: without_samples.or(without_recordings).is_none() && gap_ms <= options.interval_ms,
        unwatched_ms,
        is_long: long.is_some(),
    })
}

fn measure_longest_ms(gaps: &[Option<TimeRange>]) -> i64 {
    gaps.iter().flatten().map(|gap| gap.end - gap.start).fold(0, i64::max)
}

/// Returns for how long after a gap an absent series says nothing about an alert.
///
/// A `rate` is too low until the gap has left its range. The lookback counts as a range of every rule: series may arrive late,
/// and recorded series have ranges that the rule does not show.
fn settling_ms(gap_ms: i64, ranges_ms: &[i64], lookback_ms: i64) -> i64 {
    let is_distorted = |range_ms: &i64| *range_ms <= gap_ms.saturating_mul(GAPS_PER_RANGE_MAX);
    let refilled =
        ranges_ms.iter().copied().filter(is_distorted).map(|ms| ms.saturating_add(gap_ms.min(RESUME_MS_MAX)));
    refilled.chain(Some(lookback_ms).filter(is_distorted)).max().unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn alerts_wait_for_the_ranges_that_a_gap_distorts() {
        let seconds = |gap: i64, ranges: &[i64]| {
            let ranges_ms: Vec<i64> = ranges.iter().map(|range| range * 1000).collect();
            settling_ms(gap * 1000, &ranges_ms, 300_000) / 1000
        };
        assert_eq!(seconds(2, &[300]), 0, "an election");
        assert_eq!(seconds(18, &[8]), 26);
        assert_eq!(seconds(170, &[60, 30 * 86_400]), 300);
        assert_eq!(seconds(3 * 3600, &[3600, 30 * 86_400]), 3660);
    }
}
