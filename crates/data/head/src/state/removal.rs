//! How samples and series leave a head: by a delete, or when their window has been cut and published.

use std::collections::HashSet;
use std::sync::Arc;

use model::ids::hash_within_shard;
use model::{LabelSet, Matcher, SeriesRef, TimeRange, TimestampMs};
use roaring::RoaringBitmap;

use super::HeadState;
use crate::HeadError;
use crate::index::matching;
use crate::limits::FULL_METADATA_BYTES_MAX;
use crate::read::label_table::LabelTable;

impl HeadState {
    /// Does what [`crate::Head::delete`] describes.
    pub(crate) fn delete(
        &mut self,
        selectors: &[Vec<Matcher>],
        accepts: Option<&dyn Fn(&LabelSet) -> bool>,
        range: TimeRange,
    ) -> Result<usize, HeadError> {
        let mut found = RoaringBitmap::new();
        for matchers in selectors {
            found |= matching::select(&mut &*self, matchers).expect("nothing moves while the writer looks");
        }
        let mut table = LabelTable::default();
        table.resume(&self.index);
        let mut deleted = Vec::new();
        let mut without_samples = Vec::new();
        for slot in found {
            let series = self.slots.get(slot).expect("postings hold slots of series");
            let series_ref = self.slots.series_ref(slot).expect("it has a series");
            let Some(held) = series.held(self.dropped_until_ms).map(|held| held.intersect(&range)) else {
                // Its samples are in a late head. A range that masks nothing takes its labels off this head's lists.
                if self.is_strict {
                    without_samples.push((series_ref, TimeRange::new(TimestampMs::MIN, TimestampMs::MIN)));
                }
                continue;
            };
            if let Some(accepts) = accepts {
                table.push(&self.index, &series.pairs);
                if !accepts(&table.label_set(table.len() - 1)) {
                    continue;
                }
            }
            if !held.is_empty() {
                deleted.push((series_ref, held));
            }
        }
        let count = deleted.len();
        deleted.append(&mut without_samples);
        Arc::make_mut(&mut self.tombstones).add(deleted)?;
        Ok(count)
    }

    /// Refuses samples before a time from now on.
    pub(crate) fn cut(&mut self, window_end_ms: TimestampMs) {
        if window_end_ms > self.sealed_until_ms {
            self.sealed_until_ms = window_end_ms;
            Arc::make_mut(&mut self.tombstones).cut(window_end_ms);
        }
    }

    /// Does what [`crate::Head::drop_published`] describes. The caller has finished all freezes.
    pub(crate) fn drop_published(&mut self, end_ms: TimestampMs, keep_from_ms: TimestampMs) {
        if end_ms <= self.dropped_until_ms {
            return;
        }
        self.published_until_ms = self.published_until_ms.max(end_ms);
        self.dropped_until_ms = self.dropped_until_ms.max(keep_from_ms.min(end_ms));
        self.cut(end_ms);
        Arc::make_mut(&mut self.tombstones).drop_before(self.dropped_until_ms);
        self.drop_samples(&RoaringBitmap::new());
    }

    /// Does what [`crate::Head::remove_deleted`] describes. The caller has finished all freezes.
    pub(crate) fn remove_deleted(&mut self) {
        let deleted: Vec<SeriesRef> =
            self.tombstones.series().filter(|series| self.is_wholly_deleted(*series)).collect();
        if deleted.is_empty() {
            return;
        }
        Arc::make_mut(&mut self.tombstones).remove(&deleted);
        self.drop_samples(&deleted.iter().map(|series| series.0 as u32).collect());
    }

    /// Returns whether a series has samples, all of them deleted, and none from before the last cut.
    pub(crate) fn is_wholly_deleted(&self, series: SeriesRef) -> bool {
        let Some(deleted) = self.tombstones.for_series(series) else { return false };
        let held = self.slots.by_ref(series).and_then(|series| series.held(self.dropped_until_ms));
        // Blocks are built from earlier samples, and readers of published ones rely on their deleted ranges.
        held.is_some_and(|held| held.start >= self.sealed_until_ms && deleted.covers(&held))
    }

    /// Drops the samples before `dropped_until_ms` and all samples of some slots, and removes the series that have none left.
    fn drop_samples(&mut self, emptied: &RoaringBitmap) {
        self.oldest_ms = TimestampMs::MAX;
        let mut dead = RoaringBitmap::new();
        for (slot, series) in self.slots.series_mut() {
            let end_ms = if emptied.contains(slot) { TimestampMs::MAX } else { self.dropped_until_ms };
            let before = series.size_bytes();
            self.samples -= series.drop_before(end_ms, &mut self.store.spool);
            self.chunk_bytes = self.chunk_bytes + series.size_bytes() - before;
            if series.newest_ms().is_none() {
                dead.insert(slot);
            }
            let first_ms = series.first_ms_from(self.published_until_ms);
            self.oldest_ms = self.oldest_ms.min(first_ms.unwrap_or(TimestampMs::MAX));
        }
        self.remove(&dead);
        self.senders.retain(self.dropped_until_ms, |series| self.slots.by_ref(series).is_some());
        self.recount_exempt();
        self.shed_if_full();
    }

    /// Drops what no publication frees, and what could therefore keep a head full forever: excess metadata, and the
    /// exemplars of series that have left.
    ///
    /// A full head gains neither between two calls, so the extra call after a restore changes nothing.
    pub(crate) fn shed_if_full(&mut self) {
        if !self.limits.is_full {
            return;
        }
        if self.metadata.size_bytes() > FULL_METADATA_BYTES_MAX {
            Arc::make_mut(&mut self.metadata).shrink_to(FULL_METADATA_BYTES_MAX);
        }
        let left: HashSet<&LabelSet> = self
            .exemplars
            .series()
            .filter(|labels| self.find(labels.stable_hash(), labels).is_none())
            .collect();
        if !left.is_empty() {
            self.exemplars = self.exemplars.without(&left);
        }
    }

    fn remove(&mut self, dead: &RoaringBitmap) {
        self.removals += u64::from(!dead.is_empty());
        let mut pairs = Vec::new();
        for slot in dead {
            let series = self.slots.remove(slot).expect("it was seen a moment ago");
            let entry = self.by_hash.find_entry(hash_within_shard(series.hash), |known| *known == slot);
            entry.expect("every series is in the table").remove();
            pairs.extend_from_slice(&series.pairs);
        }
        self.index.remove_all(dead, pairs);
    }
}
