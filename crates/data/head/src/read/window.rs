//! Returns a frozen window of the head, series by series, so that its block can be written.
//!
//! The chunks of a slice of series are copied under the lock at a time and freed once they are read, so that a
//! window is never held a second time, neither encoded nor decoded.

use model::{BlockRange, SeriesRef, TimeRange, TimeRanges, TimestampMs};
use parking_lot::RwLockReadGuard;

use crate::read::label_table::LabelTable;
use crate::read::selection::{COPY_SLICE_SERIES, COPY_STEP_SERIES};
use crate::series::ChunkCopies;
use crate::{Head, HeadSeries};

/// Evict the pages of the head's files after this many slices: a window is read once, and should not stay in
/// memory as a whole.
const EVICT_AFTER_SLICES: usize = 16;
/// A slice ends early when its label sets have this size: each has its own copy of a value that many series share.
const SLICE_LABEL_BYTES_MAX: usize = 2 << 20;

/// Iterates over the series of a window; see [`Head::window`].
struct WindowSeries<'a> {
    head: &'a Head,
    range: TimeRange,
    /// The series that are still to be copied.
    refs: std::vec::IntoIter<SeriesRef>,
    /// Series that are copied but not yet returned.
    slice: std::vec::IntoIter<HeadSeries>,
    slices: usize,
}

impl Head {
    /// Returns the series that may have samples in a window, in no order, with the chunks that hold them: about
    /// 1.5 bytes per sample. Between [`Head::cut`] at its end and [`Head::drop_before`] beyond its start, their
    /// samples are the same on all replicas, however often they are read.
    ///
    /// The chunks also hold samples around the window: read them with [`chunk::read_merged`] over its range, which may leave
    /// nothing. The iterator locks the head for a slice of the series at a time.
    pub fn window(&self, range: BlockRange) -> impl Iterator<Item = HeadSeries> {
        let state = self.state.read();
        let refs: Vec<SeriesRef> =
            state.index.all().iter().filter_map(|slot| state.slots.series_ref(slot)).collect();
        let slice = Vec::new().into_iter();
        WindowSeries { head: self, range: range.closed(), refs: refs.into_iter(), slice, slices: 0 }
    }

    /// Returns the first aligned window that has a sample within a range, deleted ones included. [`crate::HeadStats::min_ms`] may lie
    /// any number of windows earlier, since a chunk can span a gap. After a gap, this decodes a chunk of each series that spans it.
    pub fn find_first_window(&self, range: TimeRange, duration_ms: i64) -> Option<BlockRange> {
        let mut state = self.state.read();
        let slots = state.index.all().clone();
        let mut first = None;
        let mut open = range;
        for (at, slot) in slots.iter().enumerate() {
            if at.is_multiple_of(COPY_STEP_SERIES) {
                RwLockReadGuard::bump(&mut state);
            }
            let samples = state.slots.series_ref(slot).and_then(|series| state.read_series(series, open));
            let first_ms: Option<TimestampMs> =
                samples.and_then(|samples| samples.timestamps.first().copied());
            let Some(first_ms) = first_ms else { continue };
            let window = BlockRange::window_of(first_ms, duration_ms);
            first = Some(window);
            if window.start <= range.start {
                break;
            }
            open.end = window.start - 1;
        }
        first
    }
}

impl Iterator for WindowSeries<'_> {
    type Item = HeadSeries;

    fn next(&mut self) -> Option<HeadSeries> {
        while self.slice.len() == 0 && self.refs.len() > 0 {
            self.slices += 1;
            if self.slices.is_multiple_of(EVICT_AFTER_SLICES) {
                self.evict();
            }
            self.slice = self.copy_slice().into_iter();
        }
        self.slice.next()
    }

    fn size_hint(&self) -> (usize, Option<usize>) {
        (self.slice.len(), Some(self.slice.len() + self.refs.len()))
    }
}

impl Drop for WindowSeries<'_> {
    fn drop(&mut self) {
        self.evict();
    }
}

impl WindowSeries<'_> {
    fn evict(&self) {
        let files = self.head.state.read().store.spool.full();
        files.iter().for_each(|(_, file)| file.evict());
    }

    /// Copies the next series that have chunks in the range, without the samples deleted before the cut.
    fn copy_slice(&mut self) -> Vec<HeadSeries> {
        let mut table = LabelTable::default();
        let mut copies = ChunkCopies::default();
        let mut ends = Vec::new();
        let mut label_bytes = 0;
        {
            let mut state = self.head.state.read();
            for (at, series_ref) in self.refs.by_ref().take(COPY_SLICE_SERIES).enumerate() {
                if at.is_multiple_of(COPY_STEP_SERIES) {
                    RwLockReadGuard::bump(&mut state);
                    table.resume(&state.index);
                }
                let Some(series) = state.slots.by_ref(series_ref) else { continue };
                let before = copies.len();
                series.copy_chunks(self.range, &state.store.spool, &mut copies);
                if copies.len() > before {
                    table.push(&state.index, &series.pairs);
                    ends.push((copies.len(), state.tombstones.at_cut(series_ref).cloned()));
                    label_bytes +=
                        series.pairs.iter().map(|pair| state.index.pair_bytes(*pair).len()).sum::<usize>();
                }
                if label_bytes >= SLICE_LABEL_BYTES_MAX {
                    break;
                }
            }
        }
        let mut chunks = copies.into_chunks();
        let mut before = 0;
        let mut series = |(index, (end, deleted)): (usize, (usize, Option<TimeRanges>))| {
            let chunks = chunks.by_ref().take(end - std::mem::replace(&mut before, end)).collect();
            let series = HeadSeries { labels: table.label_set(index), chunks };
            // A series with a damaged chunk stays as it is: building the block then fails.
            series.clone().without(deleted.as_ref()).unwrap_or(Some(series))
        };
        ends.into_iter().enumerate().filter_map(&mut series).collect()
    }
}
