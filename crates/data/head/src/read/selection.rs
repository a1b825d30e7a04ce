//! Returns the series of a selector slice by slice, so that their chunks are never all held at once.
//!
//! 1. [`Head::selection`] copies the labels of all series that match and sorts them: their order is known from here on.
//! 2. [`HeadSelection::next_samples`] copies the newest float or the chunks of the next series. A series that has been removed since had no
//!    sample for this query.
//!
//! Both steps reserve from the query's memory as they copy. A slice stays reserved until the next one is taken, so a caller that
//! keeps series reserves them itself.

use std::ops::Range;

use chunk::{EncodedChunk, SelectedSamples};
use memory::{MemoryReservation, QueryMemory};
use model::{LabelSet, Matcher, TimeRange, TimeRanges, TimestampMs};
use parking_lot::RwLockReadGuard;

use crate::read::check_fresh;
use crate::read::selected_labels::{CopiedLabels, SelectedLabels};
use crate::read::series_list::LABEL_SET_OVERHEAD_BYTES;
use crate::series::{ChunkCopies, MemSeries};
use crate::state::HeadState;
use crate::{Head, HeadError};

/// How many series are copied at a time.
pub(crate) const COPY_SLICE_SERIES: usize = 1024;

/// A slice ends early, after a step, once its copied chunks take this much.
const SLICE_BYTES: usize = 1 << 20;

/// After how many series a waiting writer is let in.
pub(crate) const COPY_STEP_SERIES: usize = 64;

/// A selected series.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HeadSeries {
    /// Its labels, and the defaults that the caller gave.
    pub labels: LabelSet,
    /// Its chunks, which may overlap in time; no timestamp occurs in two of them. At least one.
    pub chunks: Vec<EncodedChunk>,
}

impl HeadSeries {
    /// Leaves deleted samples out; `None` when no other is left. CPU-bound where there are any.
    pub(crate) fn without(self, deleted: Option<&TimeRanges>) -> Result<Option<Self>, HeadError> {
        let Some(deleted) = deleted else { return Ok(Some(self)) };
        let Self { labels, chunks } = self;
        match chunk::without(chunks, deleted) {
            Ok(chunks) => Ok((!chunks.is_empty()).then_some(Self { labels, chunks })),
            Err(source) => Err(HeadError::DamagedChunk { labels, source }),
        }
    }
}

/// A series of a slice.
struct SliceSeries {
    rank: usize,
    samples: SliceSamples,
}

enum SliceSamples {
    Newest(SelectedSamples),
    /// Its chunks end at `end` among the copies.
    Chunks {
        end: usize,
        deleted: Option<TimeRanges>,
    },
}

/// The series that a selector matched and that are still to be copied.
#[derive(Debug)]
pub struct HeadSelection {
    labels: SelectedLabels,
    /// The rank of the next series to return.
    next: usize,
    range: TimeRange,
    from_ms: TimestampMs,
    newest_only: bool,
    /// Covers the largest slice so far.
    slice_memory: MemoryReservation,
}

impl Head {
    /// Finds the series that satisfy all matchers and may have a sample in `range` at or after `from_ms`.
    ///
    /// `from_ms` is where the caller's blocks end: no sample before it is returned. CPU-bound. No memory limit applies;
    /// [`crate::SelectionCache::selection`] has one.
    ///
    /// # Errors
    /// [`HeadError::Stale`] when samples from `from_ms` on have already been dropped.
    pub fn selection(
        &self,
        matchers: &[Matcher],
        range: TimeRange,
        from_ms: TimestampMs,
    ) -> Result<HeadSelection, HeadError> {
        let memory = QueryMemory::unlimited();
        let copied = CopiedLabels::matching(self, matchers, &LabelSet::empty(), &memory)?;
        HeadSelection::new(self, SelectedLabels::Copied(Box::new(copied)), range, from_ms, &memory)
    }

    /// Returns all of a selection at once, sorted by labels; see [`Head::selection`].
    ///
    /// # Errors
    /// [`HeadError::Stale`], also when it happens during the call; [`HeadError::TooManySeries`] for more than `series_limit`
    /// series.
    pub fn select(
        &self,
        matchers: &[Matcher],
        range: TimeRange,
        from_ms: TimestampMs,
        series_limit: usize,
    ) -> Result<Vec<HeadSeries>, HeadError> {
        self.selection(matchers, range, from_ms)?.all(self, series_limit)
    }
}

impl HeadSelection {
    /// Begins a selection of series that were found before this call.
    pub(crate) fn new(
        head: &Head,
        labels: SelectedLabels,
        range: TimeRange,
        from_ms: TimestampMs,
        memory: &QueryMemory,
    ) -> Result<Self, HeadError> {
        // If nothing has been dropped by now, no series was removed before the matchers ran.
        check_fresh(&head.state.read(), from_ms)?;
        Ok(Self { labels, next: 0, range, from_ms, newest_only: false, slice_memory: memory.empty() })
    }

    /// Returns the same selection for a caller that needs only the newest sample of each series in the range.
    /// It still gets whole chunks of series whose newest sample overall is after the range.
    pub fn newest_only(self) -> Self {
        Self { newest_only: true, ..self }
    }

    /// Returns all series at once.
    ///
    /// # Errors
    /// Fails like [`Head::select`].
    pub fn all(mut self, head: &Head, series_limit: usize) -> Result<Vec<HeadSeries>, HeadError> {
        let mut selected = Vec::with_capacity(self.labels.len().min(series_limit));
        while let Some(slice) = self.next_slice(head)? {
            selected.extend(slice);
            if selected.len() > series_limit {
                return Err(HeadError::TooManySeries { limit: series_limit });
            }
        }
        Ok(selected)
    }

    /// Returns whether the series are known to come strictly ascending by labels, although they have the caller's defaults.
    pub fn is_ascending(&self) -> bool {
        matches!(self.labels, SelectedLabels::Cached(_))
    }

    /// Like [`HeadSelection::next_samples`], for a caller that passes chunks on.
    ///
    /// # Errors
    /// Fails like [`HeadSelection::next_samples`].
    pub fn next_slice(&mut self, head: &Head) -> Result<Option<Vec<HeadSeries>>, HeadError> {
        let Some(slice) = self.next_samples(head)? else { return Ok(None) };
        Ok(Some(
            slice
                .into_iter()
                .map(|(labels, samples)| HeadSeries { labels, chunks: samples.into_chunks() })
                .collect(),
        ))
    }

    /// Returns the next series, in the order of their labels, maybe none of this slice; `None` at the end.
    ///
    /// Chunks without a millisecond in the range are left out, others are not clipped to it; what they hold before `from_ms`
    /// is hidden. CPU-bound.
    ///
    /// # Errors
    /// [`HeadError::Stale`] when samples from `from_ms` on have been dropped since; [`HeadError::DamagedChunk`];
    /// [`HeadError::Memory`].
    pub fn next_samples(
        &mut self,
        head: &Head,
    ) -> Result<Option<Vec<(LabelSet, SelectedSamples)>>, HeadError> {
        let ranks = self.next..self.labels.len().min(self.next + COPY_SLICE_SERIES);
        if ranks.is_empty() {
            return Ok(None);
        }
        let mut copies =
            if self.newest_only { ChunkCopies::default() } else { ChunkCopies::for_series(ranks.len()) };
        let mut found: Vec<SliceSeries> = Vec::with_capacity(ranks.len());
        {
            let mut state = head.state.read();
            for first in ranks.clone().step_by(COPY_STEP_SERIES) {
                RwLockReadGuard::bump(&mut state);
                self.next = ranks.end.min(first + COPY_STEP_SERIES);
                self.copy_step(&state, first..self.next, &mut copies, &mut found);
                self.slice_memory.grow_to(copies.size_bytes() as u64)?;
                if copies.size_bytes() >= SLICE_BYTES {
                    break;
                }
            }
            // If nothing has been dropped by now, none of the selected series was removed.
            check_fresh(&state, self.from_ms)?;
        }
        let mut slice_bytes = copies.size_bytes();
        let mut chunks = copies.into_chunks().map(|chunk| chunk.visible_from(self.from_ms));
        let mut series = Vec::with_capacity(found.len());
        let mut before = 0;
        for SliceSeries { rank, samples } in found {
            let labels = self.labels.labels(rank);
            slice_bytes += labels.as_bytes().len() + LABEL_SET_OVERHEAD_BYTES;
            if let SliceSamples::Newest(newest) = &samples {
                slice_bytes += newest.size_bytes();
            }
            self.slice_memory.grow_to(slice_bytes as u64)?;
            match samples {
                SliceSamples::Newest(newest) => series.push((labels, newest)),
                SliceSamples::Chunks { end, deleted } => {
                    let mut own = Vec::with_capacity(end - before);
                    own.extend(chunks.by_ref().take(end - std::mem::replace(&mut before, end)));
                    let visible = HeadSeries { labels, chunks: own }.without(deleted.as_ref())?;
                    series.extend(visible.map(|one| (one.labels, SelectedSamples::Chunks(one.chunks))));
                }
            }
        }
        Ok(Some(series))
    }

    /// Copies the chunks of a few series, and notes those that have any.
    fn copy_step(
        &self,
        state: &HeadState,
        ranks: Range<usize>,
        copies: &mut ChunkCopies,
        found: &mut Vec<SliceSeries>,
    ) {
        let range = TimeRange::new(self.range.start.max(self.from_ms), self.range.end);
        let series_of = |rank| state.slots.by_ref(self.labels.series_ref(rank));
        for rank in ranks.clone() {
            state.slots.prefetch(self.labels.series_ref(rank));
        }
        if !self.newest_only {
            ranks.clone().filter_map(series_of).for_each(MemSeries::prefetch);
        }
        for rank in ranks {
            let Some(series) = series_of(rank) else { continue };
            let before = copies.len();
            let deleted = state.tombstones.for_series(self.labels.series_ref(rank));
            if self.newest_only
                && let Some((time_ms, newest)) = series.newest()
                && range.contains(time_ms)
                && deleted.is_none_or(|deleted| !deleted.contains(time_ms))
            {
                found.push(SliceSeries { rank, samples: SliceSamples::Newest(newest) });
                continue;
            }
            series.copy_chunks(range, &state.store.spool, copies);
            if copies.len() > before {
                let samples = SliceSamples::Chunks { end: copies.len(), deleted: deleted.cloned() };
                found.push(SliceSeries { rank, samples });
            }
        }
    }
}
