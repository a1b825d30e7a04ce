//! Deleted samples: the deleted time ranges of each series. The samples stay where they are, and readers skip
//! them; the window's block is written without those that were deleted before its cut.
//!
//! The rules are Prometheus's (`tsdb/head.go`, `Delete`): a delete reaches from a series' first to its newest sample at most,
//! so whatever comes later is kept. A sample that comes late, to a time that was deleted, would not be seen, and is refused
//! (`state::append`).
//!
//! A block is named by the log index of its window's cut, and must be the same whichever replica writes it and when. So
//! a delete from a frozen window affects readers only; for the block, the catalogue records it.

use hashbrown::HashMap;
use model::{SeriesRef, TimeRange, TimeRanges, TimestampMs};

use crate::HeadError;

/// How many ranges a head holds at most, over all series: some 300 MB.
pub(crate) const RANGES_MAX: usize = 4_000_000;

type BySeries = HashMap<SeriesRef, TimeRanges>;

/// The deleted ranges of a head's series.
#[derive(Clone, Debug, Default)]
pub(crate) struct HeadTombstones {
    /// The ranges that readers skip.
    all: BySeries,
    /// The ranges as of the last cut, before the end of its window.
    at_cut: BySeries,
    /// Ranges of `all`.
    ranges: usize,
}

impl HeadTombstones {
    /// Adds ranges of series, all or none.
    ///
    /// # Errors
    /// [`HeadError::TooManyDeletes`].
    pub(crate) fn add(&mut self, deleted: Vec<(SeriesRef, TimeRange)>) -> Result<(), HeadError> {
        if self.ranges + deleted.len() > RANGES_MAX {
            return Err(HeadError::TooManyDeletes { limit: RANGES_MAX });
        }
        for (series, range) in deleted {
            let ranges = self.all.entry(series).or_default();
            let before = ranges.as_slice().len();
            ranges.insert(range);
            self.ranges = self.ranges + ranges.as_slice().len() - before;
        }
        Ok(())
    }

    /// Saves the current deleted ranges before `end_ms`, for the frozen window.
    pub(crate) fn cut(&mut self, end_ms: TimestampMs) {
        let frozen = |(series, ranges): (&SeriesRef, &TimeRanges)| {
            let before = TimeRange::new(TimestampMs::MIN, end_ms.saturating_sub(1));
            let ranges: TimeRanges = ranges.as_slice().iter().map(|range| range.intersect(&before)).collect();
            (!ranges.is_empty()).then_some((*series, ranges))
        };
        self.at_cut = self.all.iter().filter_map(frozen).collect();
    }

    /// Drops deleted ranges before a time: the samples are gone.
    pub(crate) fn drop_before(&mut self, end_ms: TimestampMs) {
        for by_series in [&mut self.all, &mut self.at_cut] {
            by_series.retain(|_, ranges| {
                ranges.forget_before(end_ms);
                !ranges.is_empty()
            });
            by_series.shrink_to_fit();
        }
        self.ranges = self.all.values().map(|ranges| ranges.as_slice().len()).sum();
    }

    /// Forgets the ranges of series that leave the head, and frees their memory.
    pub(crate) fn remove(&mut self, series: &[SeriesRef]) {
        for series in series {
            self.ranges -= self.all.remove(series).map_or(0, |ranges| ranges.as_slice().len());
            self.at_cut.remove(series);
        }
        self.all.shrink_to_fit();
    }

    /// Returns the ranges of a series that readers skip.
    pub(crate) fn for_series(&self, series: SeriesRef) -> Option<&TimeRanges> {
        // Nearly always there is none at all.
        if self.all.is_empty() { None } else { self.all.get(&series) }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.all.is_empty()
    }

    /// Returns the series that have deleted ranges, in any order.
    pub(crate) fn series(&self) -> impl Iterator<Item = SeriesRef> {
        self.all.keys().copied()
    }

    /// Returns the ranges of a series that the frozen window's block omits.
    pub(crate) fn at_cut(&self, series: SeriesRef) -> Option<&TimeRanges> {
        if self.at_cut.is_empty() { None } else { self.at_cut.get(&series) }
    }

    /// Returns series with their current ranges and their ranges at the cut, in slot order.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (SeriesRef, &TimeRanges, Option<&TimeRanges>)> {
        let mut all: Vec<_> = self.all.iter().map(|(series, ranges)| (*series, ranges)).collect();
        all.sort_unstable_by_key(|(series, _)| series.0 as u32);
        all.into_iter().map(|(series, ranges)| (series, ranges, self.at_cut.get(&series)))
    }

    /// Restores the deleted ranges of a series from a snapshot.
    pub(crate) fn restore(&mut self, series: SeriesRef, all: TimeRanges, at_cut: TimeRanges) {
        self.ranges += all.as_slice().len();
        self.all.insert(series, all);
        if !at_cut.is_empty() {
            self.at_cut.insert(series, at_cut);
        }
    }

    /// Returns about how much memory it takes.
    pub(crate) fn size_bytes(&self) -> usize {
        let series = self.all.capacity() + self.at_cut.capacity();
        series * (size_of::<(SeriesRef, TimeRanges)>() + 1) + 2 * self.ranges * size_of::<TimeRange>()
    }
}
