//! Tells which samples an apply has stored, and reads their series again by the hashes of their labels.
//!
//! A batch cannot tell that: it also has duplicates and refused samples, and its deltas become other samples.

use model::{LabelSet, SeriesRef, TimeRange, TimestampMs};

use crate::read::check_fresh;
use crate::read::selection::{COPY_SLICE_SERIES, COPY_STEP_SERIES};
use crate::series::ChunkCopies;
use crate::{Head, HeadError, HeadSeries};

/// A sample that a head did not have before.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StoredSample {
    /// The [`LabelSet::stable_hash`] of its series.
    pub series_hash: u64,
    /// The timestamp under which the sample is stored.
    pub time_ms: TimestampMs,
    /// Whether its series had a later sample, or it is from before the last cut.
    pub is_out_of_order: bool,
}

impl Head {
    /// Records the samples that are stored until [`Head::end_journal`], including those that [`Head::hand_off`] passes on.
    pub fn begin_journal(&self) {
        self.state.write().journal = Some(Vec::new());
    }

    /// Returns the recorded samples, and records no more.
    pub fn end_journal(&self) -> Vec<StoredSample> {
        self.state.write().journal.take().unwrap_or_default()
    }

    /// Returns the series whose hashes are wanted, each with its hash. CPU-bound: it looks at all series.
    pub fn find_by_hash(&self, is_wanted: &dyn Fn(u64) -> bool) -> Vec<(u64, SeriesRef)> {
        let slots = self.state.read().slots.len();
        let mut found = Vec::new();
        for first in (0..slots).step_by(COPY_SLICE_SERIES) {
            let state = self.state.read();
            for slot in (first..slots).take(COPY_SLICE_SERIES) {
                if let Some(series) = state.slots.get(slot).filter(|series| is_wanted(series.hash)) {
                    found.extend(state.slots.series_ref(slot).map(|series_ref| (series.hash, series_ref)));
                }
            }
        }
        found
    }

    /// Returns the chunks of some series that overlap a range, without deleted samples. CPU-bound.
    ///
    /// # Errors
    /// [`HeadError::Stale`] when samples of the range have been dropped, also for an empty list; [`HeadError::DamagedChunk`].
    pub fn copy_series(&self, refs: &[SeriesRef], range: TimeRange) -> Result<Vec<HeadSeries>, HeadError> {
        let mut copies = ChunkCopies::for_series(refs.len());
        let mut found = Vec::with_capacity(refs.len());
        for step in refs.chunks(COPY_STEP_SERIES) {
            let state = self.state.read();
            for series_ref in step {
                let Some(series) = state.slots.by_ref(*series_ref) else { continue };
                let before = copies.len();
                series.copy_chunks(range, &state.store.spool, &mut copies);
                let pairs: Vec<&[u8]> =
                    series.pairs.iter().map(|pair| state.index.pair_bytes(*pair)).collect();
                let deleted = state.tombstones.for_series(*series_ref).cloned();
                found.push((pairs.concat(), copies.len() - before, deleted));
            }
        }
        check_fresh(&self.state.read(), range.start)?;
        let mut all_chunks = copies.into_chunks();
        let mut copied = Vec::with_capacity(found.len());
        for (labels, count, deleted) in found.into_iter().filter(|(_, count, _)| *count > 0) {
            let labels = LabelSet::from_bytes(&labels).expect("the pairs of a series are a label set");
            let chunks = all_chunks.by_ref().take(count).collect();
            copied.extend(HeadSeries { labels, chunks }.without(deleted.as_ref())?);
        }
        Ok(copied)
    }
}
