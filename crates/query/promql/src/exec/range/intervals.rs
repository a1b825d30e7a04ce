//! Windows over downsampled data: whole slots.
//!
//! Both borders of a window move back to borders of slots, so windows that meet still meet and every slot is in one of
//! them. A sample on a border is a point of its own, and in the window that ends there. A window within one slot becomes the newest whole slot. A function of changes also gets the last point before the
//! window: a slot's point is its end, and without that base the change within the first slot would be lost.

use std::ops::Range;

use model::TimestampMs;

use crate::function::FunctionKind as K;
use crate::plan::{SlotBorders, StepGrid, TimeReference, without_overhang};

/// What a function needs of slots.
#[derive(Clone, Copy, PartialEq, Eq)]
enum SlotUse {
    /// It adds them up, so a window that is too short must not repeat one.
    Total,
    /// It describes their values.
    Values,
    /// It compares each with the one before.
    Changes,
}

/// The windows of one function over one series that has slots.
#[derive(Clone, Copy)]
pub(super) struct SlotWindows {
    borders: SlotBorders,
    slot_use: SlotUse,
    range_ms: i64,
    /// The range without its overhang.
    trimmed_ms: i64,
}

impl SlotWindows {
    /// Returns the windows over a series with these times; `None` if it has no slots, or the range has its own rules for
    /// borders.
    pub(super) fn for_series(
        kind: K,
        reference: &TimeReference,
        grid: &StepGrid,
        times: &[TimestampMs],
    ) -> Option<Self> {
        let borders = SlotBorders::of(reference.coarse.filter(|_| reference.mode.is_none()), times)?;
        let slot_use = match kind {
            K::Rate | K::Increase | K::Delta | K::Irate | K::Idelta | K::Deriv | K::PredictLinear => {
                SlotUse::Changes
            }
            K::SumOverTime | K::CountOverTime | K::Resets => SlotUse::Total,
            _ => SlotUse::Values,
        };
        let range_ms = reference.range_ms;
        Some(Self { borders, slot_use, range_ms, trimmed_ms: without_overhang(range_ms, grid.step_ms) })
    }

    /// Returns the points of the window with this end, which may be none, and the window's length in ms. `None` if the
    /// points there are to be read as raw samples.
    pub(super) fn find(
        &self,
        times: &[TimestampMs],
        window_end_ms: TimestampMs,
    ) -> Option<(Range<usize>, i64)> {
        // From here on, windows are closed at their start and open at their end, as slots are.
        let after_ms = window_end_ms.saturating_add(1);
        let slot_ms = self.borders.slot_ms(after_ms.saturating_sub(self.range_ms))?;
        let end_ms = self.borders.at_or_before(after_ms);
        let first_ms = after_ms.saturating_sub(self.trimmed_ms);
        let mut start_ms = self.borders.at_or_before(first_ms).min(end_ms);
        let until_ms = self.borders.division(after_ms);
        let mut from_ms = self.borders.division(first_ms).min(until_ms);
        if start_ms == end_ms && self.slot_use != SlotUse::Total {
            let newest_ms = self.borders.slot_ms(end_ms.saturating_sub(1)).unwrap_or(slot_ms);
            start_ms = end_ms.saturating_sub(newest_ms);
            from_ms = until_ms.saturating_sub(newest_ms);
        }
        let position = |border_ms: TimestampMs| times.partition_point(|time_ms| *time_ms < border_ms);
        let mut seen = position(from_ms)..position(until_ms);
        if self.slot_use == SlotUse::Changes && !seen.is_empty() {
            let is_several = seen.len() > 1;
            if seen.start > 0 && times[seen.start - 1] >= start_ms.saturating_sub(slot_ms) {
                seen.start -= 1;
            }
            // Samples that are rarer than slots were not thinned, and need the usual extrapolation.
            let is_apart = |pair: &[TimestampMs]| pair[1].ms_since(pair[0]) > self.borders.longest_ms();
            if is_several && times[seen.clone()].windows(2).all(is_apart) {
                return None;
            }
        }
        Some((seen, end_ms.ms_since(start_ms)))
    }
}
