//! Finds the borders of intervals in one series, whose samples may be hours, then five minutes, then raw.
//!
//! The select says up to which time it may hold intervals of each length. That is a bound for all of its series: shards and
//! clusters are downsampled at their own pace, and a coarse block also answers for gaps between finer ones. So the
//! timestamps of a series narrow it.

use model::TimestampMs;
use storage::DownsampledSpan;

const FINE_MS: i64 = DownsampledSpan::FINE_MS;
/// The longest scrape interval that the default lookback allows. Grafana's `$__rate_interval` is a step plus that interval,
/// so that a window reaches the last sample before its step; the previous interval holds the same sample.
pub(super) const OVERHANG_MS_MAX: i64 = 120_000;
/// This many points in a row, five minutes apart, are more than two intervals of an hour leave around their border.
const FINE_RUN: i64 = 7;

/// Where one series has intervals, and how long they are.
#[derive(Clone, Copy, Debug)]
pub(crate) struct IntervalBorders(DownsampledSpan);

impl IntervalBorders {
    /// Returns the borders in a series with these times, staleness markers included; `None` if it has no intervals.
    pub(crate) fn from_times(selected: Option<DownsampledSpan>, times: &[TimestampMs]) -> Option<Self> {
        let mut span = selected?;
        let interval_ms = span.resolution_ms;
        let before = |until_ms: TimestampMs| &times[..times.partition_point(|time_ms| *time_ms < until_ms)];
        let last_ms = before(span.until_ms).iter().copied().rfind(ends_interval)?;
        let raw_ms = last_ms.align_down(interval_ms).saturating_add(2 * interval_ms);
        if times.last().is_some_and(|time_ms| *time_ms >= raw_ms) {
            span.until_ms = span.until_ms.min(raw_ms);
        }
        if interval_ms > FINE_MS
            && let Some(fine_ms) = first_fine_run(before(span.longest_until_ms))
        {
            span.longest_until_ms = fine_ms.align_down(interval_ms);
        }
        Some(Self(span))
    }

    /// Returns the length of the longest interval, ms.
    pub(crate) fn longest_ms(&self) -> i64 {
        self.0.resolution_ms
    }

    /// Returns the length of the interval that contains a time, ms; `None` where samples are raw.
    pub(crate) fn interval_ms(&self, time_ms: TimestampMs) -> Option<i64> {
        let DownsampledSpan { resolution_ms, until_ms, longest_until_ms } = self.0;
        let interval_ms = if time_ms < longest_until_ms { resolution_ms } else { resolution_ms.min(FINE_MS) };
        (time_ms < until_ms).then_some(interval_ms)
    }

    /// Returns the start of the interval that contains a time; the time itself where samples are raw.
    pub(crate) fn at_or_before(&self, time_ms: TimestampMs) -> TimestampMs {
        self.interval_ms(time_ms).map_or(time_ms, |interval_ms| time_ms.align_down(interval_ms))
    }

    /// Returns where points are divided for a window that begins or ends right before a time: after the border of its interval, since a
    /// sample on a border counts with the interval before.
    pub(crate) fn split_time(&self, time_ms: TimestampMs) -> TimestampMs {
        self.at_or_before(time_ms).saturating_add(1).min(time_ms)
    }
}

fn ends_interval(time_ms: &TimestampMs) -> bool {
    time_ms.phase_ms(FINE_MS) == FINE_MS - 1
}

/// Returns the second of the first [`FINE_RUN`] points that end intervals of five minutes in a row.
fn first_fine_run(times: &[TimestampMs]) -> Option<TimestampMs> {
    let mut previous_ms = TimestampMs::MIN;
    let mut length = 0;
    for time_ms in times.iter().copied().filter(ends_interval) {
        length = if time_ms == previous_ms.saturating_add(FINE_MS) { length + 1 } else { 1 };
        previous_ms = time_ms;
        if length == FINE_RUN {
            return Some(time_ms.saturating_sub((FINE_RUN - 2) * FINE_MS));
        }
    }
    None
}

/// Returns a range without the little by which it exceeds whole intervals, unless the windows would then leave gaps between
/// steps.
pub(crate) fn without_overhang(range_ms: i64, step_ms: i64) -> i64 {
    let whole_ms = range_ms - range_ms % FINE_MS;
    let opens_gaps = whole_ms < step_ms && step_ms <= range_ms;
    if whole_ms == 0 || range_ms - whole_ms > OVERHANG_MS_MAX || opens_gaps { range_ms } else { whole_ms }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR_MS: i64 = DownsampledSpan::COARSE_MS;

    fn ends(interval_ms: i64, hours: std::ops::Range<i64>) -> impl Iterator<Item = TimestampMs> {
        (hours.start * HOUR_MS..hours.end * HOUR_MS)
            .step_by(interval_ms as usize)
            .map(move |ms| TimestampMs(ms + interval_ms - 1))
    }

    #[test]
    fn the_times_of_a_series_narrow_the_span_of_its_select() {
        let selected = Some(DownsampledSpan::new(HOUR_MS, TimestampMs(20 * HOUR_MS)));
        let raw = || (6 * HOUR_MS..20 * HOUR_MS).step_by(60_000).map(TimestampMs);
        assert!(IntervalBorders::from_times(selected, &raw().collect::<Vec<_>>()).is_none());
        let times: Vec<_> = ends(HOUR_MS, 0..3).chain(ends(FINE_MS, 3..6)).chain(raw()).collect();
        let borders = IntervalBorders::from_times(selected, &times).expect("it has slots");
        let found = [2, 3, 5, 7].map(|hour| borders.interval_ms(TimestampMs(hour * HOUR_MS + 1)));
        assert_eq!(found, [Some(HOUR_MS), Some(FINE_MS), Some(FINE_MS), None]);
    }

    #[test]
    fn an_overhang_goes_unless_steps_need_it() {
        for (range_s, step_s, expected_s) in
            [(1815, 1800, 1800), (345, 330, 345), (75, 60, 75), (480, 60, 480)]
        {
            assert_eq!(without_overhang(range_s * 1000, step_s * 1000), expected_s * 1000, "{range_s}");
        }
    }
}
