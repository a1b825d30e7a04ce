//! Knows for which times a downsampled block may be the only copy of its samples.
//!
//! At all other times, active finer blocks have every sample behind its intervals. There a query does not need the intervals, and they
//! may be replaced, or lose an interval that a delete cuts, because they can be made again.
//!
//! Intervals become the only copy when they are imported, or when a finer block is retired or forgotten. The note never shrinks and
//! passes to the outputs of merges, so it may say too much, but never too little. Below cluster level 5 there are no notes, and the
//! times are estimated from the blocks that are left.

use model::{SortRange, TimeRanges, uncovered};

use super::*;
use crate::delete::DeleteOrder;

impl Catalogue {
    /// Returns the times for which a block of intervals may have samples that no finer block has; `None` if there are no such times,
    /// and for a raw block.
    pub fn only_copy(&self, meta: &BlockMeta) -> Option<BlockRange> {
        if meta.resolution_ms == 0 {
            return None;
        }
        match self.get(meta.id) {
            Some(entry) if self.notes_only_copies => entry.only_copy,
            Some(_) => self.estimate_only_copy(meta),
            None => Some(meta.range),
        }
    }

    /// Returns whether a downsampling of a block's whole time and series would replace it.
    pub fn can_replace(&self, intervals: &BlockMeta) -> bool {
        self.can_rebuild(intervals, intervals.range)
    }

    /// Returns the times that a delete removes from a block. An interval that the delete cuts goes too if it is made again from finer
    /// blocks. Otherwise it stays, since its other samples would be lost.
    pub fn deleted_range(&self, meta: &BlockMeta, order: &DeleteOrder) -> TimeRange {
        if meta.resolution_ms == 0 {
            return order.range();
        }
        let mut range = order.range().whole_intervals(meta.resolution_ms);
        let [first, last] = cut_intervals(meta, order)
            .map(|interval| interval.filter(|interval| self.can_rebuild(meta, *interval)));
        if let Some(interval) = first {
            range = TimeRange::new(interval.start, range.end.max(interval.closed().end));
        }
        if let Some(interval) = last {
            range = TimeRange::new(range.start.min(interval.start), interval.closed().end);
        }
        range
    }

    /// Returns the intervals that keep samples of a delete, because they also hold others and cannot be made again.
    pub fn intervals_kept_by(&self, order: &DeleteOrder) -> TimeRanges {
        let mut kept = TimeRanges::default();
        for meta in self.intervals_with_note(order) {
            for interval in cut_intervals(meta, order).into_iter().flatten() {
                if !self.can_rebuild(meta, interval) {
                    kept.insert(interval.closed());
                }
            }
        }
        kept
    }

    /// Returns whether the notes are still to be made. A catalogue without blocks needs none.
    pub(crate) fn lacks_only_copies(&self) -> bool {
        !self.notes_only_copies && self.block_count() > 0
    }

    /// Makes the notes for the intervals of earlier releases. Those may lack late samples and keep deleted ones, so the raw blocks
    /// beneath them become late.
    pub(crate) fn note_only_copies(&mut self) {
        let intervals = self.iter().map(|entry| &entry.meta).filter(|meta| meta.resolution_ms > 0);
        let estimates: Vec<_> = intervals.map(|meta| (meta.id, self.estimate_only_copy(meta))).collect();
        for (id, times) in estimates {
            self.widen_only_copy(id, times);
        }
        self.notes_only_copies = true;
        let raw = self.active().filter(|meta| meta.resolution_ms == 0 && self.has_coarser(meta));
        let raw: Vec<BlockId> = raw.map(|meta| meta.id).collect();
        self.set_late(&raw, true);
        for id in self.deletes.keys().copied().collect::<Vec<_>>() {
            self.outdate_cut_intervals(id);
        }
    }

    /// Notes at the intervals above active blocks that these blocks are about to be taken away.
    pub(super) fn pass_only_copy(&mut self, ids: &[BlockId]) {
        if !self.notes_only_copies {
            return;
        }
        let active =
            ids.iter().filter_map(|id| self.get(*id)).filter(|entry| entry.state == BlockState::Active);
        let mut leaving: Vec<BlockMeta> = active.map(|entry| entry.meta.clone()).collect();
        // Finest first: intervals that leave too pass on what they have just got.
        leaving.sort_by_key(|meta| meta.resolution_ms);
        let Some(times) = leaving.iter().map(|meta| meta.range).reduce(hull) else { return };
        // A retired block of intervals may come back when these blocks are gone.
        let needed = self.iter().filter(|entry| entry.is_needed() && entry.meta.resolution_ms > 0);
        let intervals: Vec<BlockMeta> = needed
            .map(|entry| &entry.meta)
            .filter(|meta| meta.range.overlaps(&times.closed()))
            .cloned()
            .collect();
        for finer in &leaving {
            let lost = if finer.resolution_ms == 0 { Some(finer.range) } else { self.only_copy(finer) };
            let Some(lost) = lost else { continue };
            let is_above = |meta: &&BlockMeta| {
                meta.shard == finer.shard
                    && meta.resolution_ms > finer.resolution_ms
                    && meta.range.overlaps(&lost.closed())
                    && meta.sort_range.overlaps(&finer.sort_range)
            };
            for meta in intervals.iter().filter(is_above) {
                let is_between = |other: &&BlockMeta| {
                    finer.resolution_ms < other.resolution_ms && other.resolution_ms < meta.resolution_ms
                };
                let between = extents(self.meeting(lost, finer).filter(is_between));
                let range = lost.closed().intersect(&meta.range.closed());
                let left = uncovered(range, &meta.sort_range.intersect(&finer.sort_range), &between);
                self.widen_only_copy(meta.id, span(&left));
            }
        }
    }

    /// Returns the note for an output of a merge.
    pub(super) fn merged_only_copy(&self, inputs: &[BlockId]) -> Option<BlockRange> {
        inputs.iter().filter_map(|id| self.get(*id)?.only_copy).reduce(hull)
    }

    /// Has the intervals that a delete cuts made again, by marking the finer blocks of their time as late.
    pub(super) fn outdate_cut_intervals(&mut self, id: DeleteId) {
        let Some(request) = self.deletes.get(&id) else { return };
        // A job waits for a delete that may concern its inputs. Marking others now would repeat their job until it is final.
        let is_concerned = |meta: &&BlockMeta| {
            let note = self.get(meta.id).and_then(|entry| entry.deletes.get(&id));
            !request.is_undoable || note.is_some_and(|samples| *samples != Some(0))
        };
        let mut late = Vec::new();
        for meta in self.intervals_with_note(&request.order) {
            let intervals = cut_intervals(meta, &request.order).into_iter().flatten();
            for interval in intervals.filter(|interval| self.can_rebuild(meta, *interval)) {
                let finer =
                    self.meeting(interval, meta).filter(|other| other.resolution_ms < meta.resolution_ms);
                late.extend(finer.filter(is_concerned).map(|other| other.id));
            }
        }
        self.set_late(&late, true);
    }

    /// Returns the intervals that a downsampling replaces: those within its window and series that are not the only copy of anything.
    pub(super) fn replaced_by(&self, order: &JobOrder) -> Vec<BlockId> {
        let Some(downsample) = order.downsample else { return Vec::new() };
        let inputs = || order.inputs.iter().filter_map(|id| self.get(*id)).map(|entry| &entry.meta);
        let Some(first) = inputs().next() else { return Vec::new() };
        let series = inputs().fold(first.sort_range.clone(), |all, input| all.hull(&input.sort_range));
        let is_replaced = |meta: &&BlockMeta| {
            meta.shard == first.shard
                && meta.resolution_ms == downsample.resolution_ms
                && hull(meta.range, downsample.window) == downsample.window
                && meta.sort_range.hull(&series) == series
                && self.can_replace(meta)
        };
        self.active_in(downsample.window.closed()).filter(is_replaced).map(|meta| meta.id).collect()
    }

    fn can_rebuild(&self, meta: &BlockMeta, interval: BlockRange) -> bool {
        self.notes_only_copies && self.only_copy(meta).is_none_or(|times| !times.overlaps(&interval.closed()))
    }

    fn intervals_with_note<'a>(&'a self, order: &'a DeleteOrder) -> impl Iterator<Item = &'a BlockMeta> {
        let has_note =
            |meta: &&BlockMeta| self.get(meta.id).is_some_and(|entry| entry.deletes.contains_key(&order.id));
        self.active_in(order.range()).filter(|meta| meta.resolution_ms > 0).filter(has_note)
    }

    /// No raw block was ever taken away after `retired_until_ms`, and no intervals were imported there. Before it, only blocks that were
    /// there when the intervals were made are known to have their samples.
    fn estimate_only_copy(&self, meta: &BlockMeta) -> Option<BlockRange> {
        let range = BlockRange::new(meta.range.start, meta.range.end.min(self.retired_until_ms(meta.shard)));
        if range.end <= range.start {
            return None;
        }
        let has_imported_part = meta.cut_index == 0;
        if has_imported_part {
            return Some(range);
        }
        let is_source =
            |other: &&BlockMeta| other.resolution_ms < meta.resolution_ms && !self.is_late(other.id);
        let sources = extents(self.meeting(range, meta).filter(is_source));
        span(&uncovered(range.closed(), &meta.sort_range, &sources))
    }

    fn widen_only_copy(&mut self, id: BlockId, times: Option<BlockRange>) {
        if let Some(times) = times
            && let Some(entry) = self.blocks.get_mut(&id)
        {
            let entry = Arc::make_mut(entry);
            entry.only_copy = Some(entry.only_copy.map_or(times, |known| hull(known, times)));
        }
    }
}

/// Returns the intervals of a block within which a delete begins and ends.
fn cut_intervals(meta: &BlockMeta, order: &DeleteOrder) -> [Option<BlockRange>; 2] {
    [order.start_ms, order.end_ms.saturating_add(1)].map(|border_ms| {
        let is_cut = meta.range.contains(border_ms) && border_ms.phase_ms(meta.resolution_ms) != 0;
        is_cut.then(|| BlockRange::window_of(border_ms, meta.resolution_ms))
    })
}

fn extents<'a>(blocks: impl Iterator<Item = &'a BlockMeta>) -> Vec<(BlockRange, SortRange)> {
    blocks.map(|meta| (meta.range, meta.sort_range.clone())).collect()
}

fn hull(a: BlockRange, b: BlockRange) -> BlockRange {
    BlockRange::new(a.start.min(b.start), a.end.max(b.end))
}

/// Returns the range from the first to the last of some times.
fn span(times: &TimeRanges) -> Option<BlockRange> {
    let times = times.as_slice();
    Some(BlockRange::new(times.first()?.start, times.last()?.end.saturating_add(1)))
}
