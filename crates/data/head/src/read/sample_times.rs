//! Tells when series had their last samples, so that a writer can end those that its predecessor left open.

use memory::MemoryReservation;
use model::{LabelSet, Matcher, SeriesRef, TimeRange, TimestampMs};
use roaring::RoaringBitmap;

use crate::index::matching;
use crate::read::label_table::LabelTable;
use crate::read::look::{STEP_ITEMS, SteppedView};
use crate::state::HeadState;
use crate::{Head, HeadError};

/// The most series that one call returns.
const SERIES_MAX: usize = 500_000;

/// Which series a caller wants the times of.
#[derive(Clone, Copy, Debug)]
pub struct TimesFilter {
    /// Only samples in this range count.
    pub range: TimeRange,
    /// Whether series that have a sample after the range are left out.
    pub only_idle: bool,
    /// The most times of one series.
    pub times_max: usize,
}

/// The times of the last samples of a series.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SampleTimes {
    /// The labels as they are stored.
    pub labels: LabelSet,
    /// Ascending and never empty. No staleness marker lies between them, or after them within the range.
    pub times_ms: Vec<TimestampMs>,
}

impl Head {
    /// Returns the series that satisfy one of the selectors and whose last sample in the range is no staleness marker.
    ///
    /// # Errors
    /// [`HeadError::TooManySeries`], or [`HeadError::Memory`] if `memory` cannot grow by the size of the result.
    pub fn sample_times(
        &self,
        selectors: &[Vec<Matcher>],
        filter: TimesFilter,
        memory: &mut MemoryReservation,
    ) -> Result<Vec<SampleTimes>, HeadError> {
        let mut table_memory = memory.beside(0)?;
        let (mut table, times) = self.try_look(|look| {
            let mut found = RoaringBitmap::new();
            for matchers in selectors {
                found |= matching::select(look, matchers)?;
            }
            let mut table = LabelTable::default();
            let mut times = Vec::new();
            for slots in found.iter().collect::<Vec<u32>>().chunks(STEP_ITEMS) {
                let state = look.state();
                for slot in slots {
                    let series = state.slots.series_ref(*slot).expect("postings hold slots of series");
                    if let Some(times_ms) = last_times(state, series, filter) {
                        let series = state.slots.get(*slot).expect("postings hold slots of series");
                        table.push(&state.index, &series.pairs);
                        table_memory.grow_to(table.peak_bytes())?;
                        memory.grow(
                            (size_of::<SampleTimes>() + times_ms.capacity() * size_of::<TimestampMs>())
                                as u64,
                        )?;
                        times.push(times_ms);
                    }
                }
                if times.len() > SERIES_MAX {
                    break;
                }
                look.pause()?;
            }
            Ok((table, times))
        })?;
        if times.len() > SERIES_MAX {
            return Err(HeadError::TooManySeries { limit: SERIES_MAX });
        }
        let mut all = Vec::with_capacity(times.len());
        for (position, times_ms) in times.into_iter().enumerate() {
            let labels = table.label_set(position);
            memory.grow(labels.as_bytes().len() as u64)?;
            all.push(SampleTimes { labels, times_ms });
        }
        Ok(all)
    }
}

/// Returns the times of the samples since the last marker or delete; `None` without any, or if the filter leaves the series out.
fn last_times(state: &HeadState, series: SeriesRef, filter: TimesFilter) -> Option<Vec<TimestampMs>> {
    let newest_ms = state.slots.by_ref(series)?.newest_ms()?;
    if newest_ms < filter.range.start || (filter.only_idle && newest_ms > filter.range.end) {
        return None;
    }
    let samples = state.read_series(series, filter.range)?;
    let mut times_ms = Vec::new();
    for (position, time_ms) in samples.timestamps.iter().enumerate().rev().take(filter.times_max) {
        if samples.value(position).is_stale() || state.is_deleted(series, *time_ms) {
            break;
        }
        times_ms.push(*time_ms);
    }
    times_ms.reverse();
    (!times_ms.is_empty()).then_some(times_ms)
}
