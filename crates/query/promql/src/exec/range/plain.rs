//! The windows of the usual series: raw floats without start timestamps, in a range without `anchored` or `smoothed`.
//!
//! They equal those of [`super::cursor`]. That asks at every step what kind of series it has, which takes longer than a rate does.

use std::ops::Range;

use model::TimestampMs;
use storage::Samples;

use super::samples::HistogramsSeen;
use super::{RangeWindow, falls};
use crate::plan::{StepGrid, TimeReference};

/// Walks over the samples of one series, one step at a time.
pub(super) struct PlainWindows<'a> {
    times: &'a [TimestampMs],
    values: &'a [f64],
    falls: bool,
    range_ms: i64,
    before_ms: i64,
    step_ms: i64,
    /// The time of the next step, and the end of its window.
    step_time: TimestampMs,
    end_ms: TimestampMs,
    /// The samples of the last window.
    seen: Range<usize>,
}

impl<'a> PlainWindows<'a> {
    /// Begins at the first of some steps. Returns `None` unless the series, which must not be downsampled, is of the usual kind.
    #[inline(always)]
    pub(super) fn new(
        samples: &'a Samples,
        reference: &TimeReference,
        grid: &StepGrid,
        steps: Range<usize>,
    ) -> Option<Self> {
        let TimeReference { range_ms, before_ms, mode, .. } = *reference;
        let last_time = grid.time(steps.clone().next_back()?);
        let step_time = grid.time(steps.start);
        let end_ms = reference.window_end(step_time);
        // Windows stand still with `@`, and at the ends of time.
        let length_ms = grid.step_ms.checked_mul(steps.len() as i64 - 1)?;
        let moves_evenly = end_ms.0.checked_add(length_ms)? == reference.window_end(last_time).0
            && end_ms.0.checked_sub(range_ms).is_some();
        let is_plain = mode.is_none() && samples.start_timestamps.is_empty() && samples.hidden.is_empty();
        (moves_evenly && is_plain).then(|| Self {
            times: &samples.timestamps,
            values: &samples.floats[..samples.timestamps.len()],
            falls: falls(&samples.floats),
            range_ms,
            before_ms,
            step_ms: grid.step_ms,
            step_time,
            end_ms,
            seen: 0..0,
        })
    }

    /// Returns the window of the next step, unless it is empty.
    #[inline(always)]
    pub(super) fn advance(&mut self) -> Option<RangeWindow<'a>> {
        let Self { step_time, end_ms, .. } = *self;
        let start_ms = TimestampMs(end_ms.0 - self.range_ms);
        self.step_time = step_time.wrapping_add(self.step_ms);
        self.end_ms = end_ms.wrapping_add(self.step_ms);
        while self.times.get(self.seen.end).is_some_and(|time_ms| *time_ms <= end_ms) {
            self.seen.end += 1;
        }
        while self.times.get(self.seen.start).is_some_and(|time_ms| *time_ms <= start_ms) {
            self.seen.start += 1;
        }
        if self.seen.is_empty() {
            return None;
        }
        Some(RangeWindow {
            times: &self.times[self.seen.clone()],
            values: &self.values[self.seen.clone()],
            falls: self.falls,
            starts: &[],
            hidden: &[],
            histograms: HistogramsSeen::default(),
            start_ms,
            end_ms,
            before_ms: self.before_ms,
            intervals: None,
            step_time,
            params: [0.0; 2],
        })
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::super::cursor::WindowCursor;
    use super::super::window_of;
    use super::*;

    proptest! {
        #[test]
        fn they_are_the_windows_of_the_cursor(
            origin in prop::sample::select(vec![0, i64::MIN, i64::MAX - 100]),
            times in prop::collection::btree_set(0..100i64, 1..30),
            (step_ms, steps) in (1..20i64, 1..12usize),
            (range_ms, offset_ms) in (1..40i64, -30..30i64),
            at_ms in prop::option::weighted(0.2, 0..100i64),
        ) {
            let mut samples = Samples::default();
            times.iter().for_each(|time| samples.push(TimestampMs(origin + time), *time as f64));
            let at_ms = at_ms.map(|time| TimestampMs(origin + time));
            let reference = TimeReference { at_ms, offset_ms, range_ms, ..TimeReference::default() };
            let grid = StepGrid { start_ms: TimestampMs(origin), step_ms, steps };
            let near = steps / 3..steps;
            let Some(mut windows) = PlainWindows::new(&samples, &reference, &grid, near.clone()) else {
                prop_assert!(origin != 0 || at_ms.is_some(), "an ordinary range has plain windows");
                return Ok(());
            };
            let describe = |window: RangeWindow<'_>| {
                (window.times.to_vec(), window.values.to_vec(), window.start_ms, window.end_ms, window.step_time)
            };
            let mut cursor = WindowCursor::new(&samples.timestamps, &reference);
            for time in near.map(|step| grid.time(step)) {
                let seen = cursor.advance(reference.window_end(time));
                let expected = seen.map(|seen| window_of(&samples, seen, &reference, time));
                prop_assert_eq!(windows.advance().map(describe), expected.map(describe));
            }
        }
    }
}
