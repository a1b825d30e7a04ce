//! Copies the samples that a delete is about to mask, so that the delete can be undone.

use std::sync::Arc;

use model::{Matcher, SeriesRef, TimeRange, TimestampMs};
use roaring::RoaringBitmap;

use crate::index::matching;
use crate::read::label_table::LabelTable;
use crate::read::look::SteppedView;
use crate::read::selection::COPY_STEP_SERIES;
use crate::series::ChunkCopies;
use crate::state::tombstones::HeadTombstones;
use crate::{Head, HeadError, HeadSeries};

/// The ranges that were deleted in a head at one moment.
#[derive(Clone, Debug, Default)]
pub struct DeletedRanges(Arc<HeadTombstones>);

impl Head {
    /// Returns the ranges that are deleted now. Constant time.
    pub fn deleted_ranges(&self) -> DeletedRanges {
        DeletedRanges(Arc::clone(&self.state.read().tombstones))
    }

    /// Returns a closed range that contains all samples, including published ones that are kept.
    pub fn held_range(&self) -> TimeRange {
        let state = self.state.read();
        if state.samples == 0 {
            return TimeRange::new(TimestampMs::MAX, TimestampMs::MIN);
        }
        state.held().intersect(&TimeRange::new(state.dropped_until_ms, TimestampMs::MAX))
    }

    /// Returns the series that satisfy all matchers of one of the selectors, in no order, with exactly their samples in a closed
    /// range that are not among `deleted`. Later deletes do not count. Locks the head for a few series at a time.
    ///
    /// # Errors
    /// An item is [`HeadError::DamagedChunk`] if a series cannot be decoded.
    pub fn matched<'a>(
        &'a self,
        selectors: &[Vec<Matcher>],
        range: TimeRange,
        deleted: &'a DeletedRanges,
    ) -> impl Iterator<Item = Result<HeadSeries, HeadError>> + use<'a> {
        let refs: Vec<SeriesRef> = self.look(|look| {
            let mut found = RoaringBitmap::new();
            for matchers in selectors {
                found |= matching::select(look, matchers)?;
            }
            let slots = &look.state().slots;
            Ok(found.iter().filter_map(|slot| slots.series_ref(slot)).collect())
        });
        let steps: Vec<Vec<SeriesRef>> = refs.chunks(COPY_STEP_SERIES).map(<[_]>::to_vec).collect();
        let copies = steps.into_iter().flat_map(move |refs| self.copy_chunks(&refs, range));
        copies.filter_map(move |(series_ref, series)| {
            let mut left_out = deleted.0.for_series(series_ref).cloned().unwrap_or_default();
            left_out.insert(TimeRange::new(TimestampMs::MIN, range.start.saturating_sub(1)));
            left_out.insert(TimeRange::new(range.end.saturating_add(1), TimestampMs::MAX));
            series.without(Some(&left_out)).transpose()
        })
    }

    fn copy_chunks(&self, refs: &[SeriesRef], range: TimeRange) -> Vec<(SeriesRef, HeadSeries)> {
        let state = self.state.read();
        let mut table = LabelTable::default();
        table.resume(&state.index);
        let copy = |series_ref: &SeriesRef| {
            let series = state.slots.by_ref(*series_ref)?;
            let mut copies = ChunkCopies::default();
            series.copy_chunks(range, &state.store.spool, &mut copies);
            table.push(&state.index, &series.pairs);
            let labels = table.label_set(table.len() - 1);
            Some((*series_ref, HeadSeries { labels, chunks: copies.into_chunks().collect() }))
        };
        refs.iter().filter_map(copy).collect()
    }
}
