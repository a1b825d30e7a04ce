//! Windows over downsampled data: whole intervals.
//!
//! Both borders of a window move back to borders of intervals, so windows that meet still meet and every interval is in one of
//! them. A sample on a border is a point of its own, and in the window that ends there. A window within one interval becomes the newest whole interval. A function of changes also gets the last point before the
//! window: an interval's point is its end, and without that base the change within the first interval would be lost.

use std::ops::Range;

use model::TimestampMs;

use crate::function::FunctionKind as K;
use crate::plan::{IntervalBorders, StepGrid, TimeReference, without_overhang};

/// The intervals that a window has become; raw samples may follow them. It is closed at its start and open at its end.
#[derive(Clone, Copy)]
pub(in super::super) struct CoveredIntervals {
    pub(super) borders: IntervalBorders,
    pub(super) start_ms: TimestampMs,
    pub(super) end_ms: TimestampMs,
}

impl CoveredIntervals {
    /// Returns the time over which the points show the whole change; it may differ from the range.
    pub(super) fn length_ms(&self) -> i64 {
        self.end_ms.ms_since(self.start_ms)
    }
}

/// The windows of one function over one series that has intervals.
#[derive(Clone, Copy)]
pub(super) struct IntervalWindows {
    borders: IntervalBorders,
    /// Whether the function compares each point with the one before.
    needs_base: bool,
    range_ms: i64,
    /// The range without its overhang.
    trimmed_ms: i64,
}

impl IntervalWindows {
    /// Returns the windows over a series with these times; `None` if it has no intervals, or the range has its own rules for
    /// borders.
    pub(super) fn for_series(
        kind: K,
        reference: &TimeReference,
        grid: &StepGrid,
        times: &[TimestampMs],
    ) -> Option<Self> {
        let borders =
            IntervalBorders::from_times(reference.coarse.filter(|_| reference.mode.is_none()), times)?;
        let needs_base = matches!(
            kind,
            K::Rate
                | K::Increase
                | K::Delta
                | K::Irate
                | K::Idelta
                | K::Deriv
                | K::PredictLinear
                | K::Integral
        );
        let range_ms = reference.range_ms;
        Some(Self { borders, needs_base, range_ms, trimmed_ms: without_overhang(range_ms, grid.step_ms) })
    }

    /// Returns the points of the window with this end, which may be none, and its intervals. `None` if the
    /// points there are to be read as raw samples.
    pub(super) fn find(
        &self,
        times: &[TimestampMs],
        window_end_ms: TimestampMs,
    ) -> Option<(Range<usize>, CoveredIntervals)> {
        // From here on, windows are closed at their start and open at their end, as intervals are.
        let after_ms = window_end_ms.saturating_add(1);
        let interval_ms = self.borders.interval_ms(after_ms.saturating_sub(self.range_ms))?;
        let end_ms = self.borders.at_or_before(after_ms);
        let first_ms = after_ms.saturating_sub(self.trimmed_ms);
        let mut start_ms = self.borders.at_or_before(first_ms).min(end_ms);
        let until_ms = self.borders.split_time(after_ms);
        let mut from_ms = self.borders.split_time(first_ms).min(until_ms);
        if start_ms == end_ms {
            let newest_ms = self.borders.interval_ms(end_ms.saturating_sub(1)).unwrap_or(interval_ms);
            start_ms = end_ms.saturating_sub(newest_ms);
            from_ms = until_ms.saturating_sub(newest_ms);
        }
        let position = |border_ms: TimestampMs| times.partition_point(|time_ms| *time_ms < border_ms);
        let mut seen = position(from_ms)..position(until_ms);
        if self.needs_base && !seen.is_empty() {
            let is_several = seen.len() > 1;
            if seen.start > 0 && times[seen.start - 1] >= start_ms.saturating_sub(interval_ms) {
                seen.start -= 1;
            }
            // Samples that are rarer than intervals were not thinned, and need the usual extrapolation.
            let is_far_apart = |pair: &[TimestampMs]| pair[1].ms_since(pair[0]) > self.borders.longest_ms();
            if is_several && times[seen.clone()].windows(2).all(is_far_apart) {
                return None;
            }
        }
        Some((seen, CoveredIntervals { borders: self.borders, start_ms, end_ms }))
    }
}
