//! How long a gap in the data distorts the result of a rule.

/// A range of more than this many gaps hardly notices one.
const GAPS_PER_RANGE_MAX: i64 = 10;
/// The time that scrapes and senders get to resume after a long gap.
const RESUME_MS_MAX: i64 = 60_000;

/// Returns for how long after a gap an absent series says nothing about an alert.
///
/// A `rate` is too low until the gap has left its range. The lookback counts as a range of every rule: series may arrive late,
/// and recorded series have ranges that the rule does not show.
pub(crate) fn settling_ms(gap_ms: i64, ranges_ms: &[i64], lookback_ms: i64) -> i64 {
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
