//! Keeps intervals complete: readers may use intervals instead of finer blocks, and retention deletes finer blocks that have intervals.
//!
//! Invariant: if a finer block and a block of intervals are active for the same series and shard, the intervals cover all
//! samples of the finer block in their range, unless it is marked as late. So
//! - a downsampling reads all active blocks of its window (`check_whole`);
//! - intervals are not merged across a gap that is not downsampled yet (`hides`);
//! - new samples in the time of intervals end these intervals, so that they are made again (`outdate_intervals`). If they are the
//!   only copy of any samples (`only_copy`), the intervals stay and the new block is late;
//! - the mark passes to the outputs of merges, and to coarser blocks, until all resolutions have the samples (`pass_late`).

use model::{SortRange, TimeRanges, TimestampMs, uncovered};

use super::*;
use crate::job::{DownsamplingOrder, JobOrder};

impl Catalogue {
    /// Returns the times of a block's samples that coarser blocks do not cover. Damaged blocks cover nothing.
    pub fn unreduced(&self, entry: &BlockEntry) -> TimeRanges {
        let meta = &entry.meta;
        if entry.is_late {
            return std::iter::once(meta.range.closed()).collect();
        }
        let is_whole = |id: BlockId| self.get(id).is_some_and(|other| other.quarantined.is_none());
        let is_coarser = |other: &&BlockMeta| other.resolution_ms > meta.resolution_ms && is_whole(other.id);
        let held = self.meeting(meta.range, meta).filter(is_coarser);
        let held = held.map(|other| (other.range, other.sort_range.clone()));
        uncovered(
            meta.range.closed(),
            &meta.sort_range,
            &held.chain(without_samples(entry)).collect::<Vec<_>>(),
        )
    }

    /// Returns whether a block has samples in a window that coarser blocks do not cover.
    pub fn is_unreduced_in(&self, id: BlockId, window: BlockRange) -> bool {
        self.get(id)
            .is_some_and(|entry| self.unreduced(entry).as_slice().iter().any(|left| window.overlaps(left)))
    }

    /// Returns whether old and new intervals above a block still wait for their merge.
    pub fn has_unmerged_intervals(&self, meta: &BlockMeta) -> bool {
        let is_whole =
            |other: &&BlockMeta| self.get(other.id).is_some_and(|entry| entry.quarantined.is_none());
        let coarser = self.meeting(meta.range, meta).filter(|other| other.resolution_ms > meta.resolution_ms);
        let coarser: Vec<&BlockMeta> = coarser.filter(is_whole).collect();
        let overlap = |a: &BlockMeta, b: &BlockMeta| {
            a.resolution_ms == b.resolution_ms
                && a.range.overlaps(&b.range.closed())
                && a.sort_range.overlaps(&b.sort_range)
        };
        coarser.iter().enumerate().any(|(at, a)| coarser[..at].iter().any(|b| overlap(a, b)))
    }

    /// Returns a finer block that the merged intervals would seem to cover although they do not.
    pub fn hides(&self, intervals: &[&BlockMeta]) -> Option<BlockId> {
        let first = intervals.first().filter(|meta| meta.resolution_ms > 0)?;
        let start = intervals.iter().map(|meta| meta.range.start).min()?;
        let end = intervals.iter().map(|meta| meta.range.end).max()?;
        let hull = BlockRange { start, end };
        let series =
            intervals.iter().map(|meta| meta.sort_range.clone()).reduce(|all, one| all.hull(&one))?;
        let held: Vec<_> = intervals.iter().map(|meta| (meta.range, meta.sort_range.clone())).collect();
        let is_hidden = |entry: &BlockEntry| {
            let finer = &entry.meta;
            let held: Vec<_> = held.iter().cloned().chain(without_samples(entry)).collect();
            let range = finer.range.closed().intersect(&hull.closed());
            !uncovered(range, &finer.sort_range.intersect(&series), &held).is_empty()
        };
        let whole = BlockMeta { sort_range: series.clone(), ..(*first).clone() };
        let finer = self.meeting(hull, &whole).filter(|other| other.resolution_ms < first.resolution_ms);
        finer.map(|meta| meta.id).find(|id| self.get(*id).is_some_and(|entry| is_hidden(entry)))
    }

    /// Returns why a job is incomplete, if so: a block with samples of the window is no input, or merged intervals would
    /// hide one.
    pub(super) fn check_whole(&self, order: &JobOrder, inputs: &[&BlockMeta]) -> Result<(), String> {
        let Some(DownsamplingOrder { window, .. }) = order.downsample else {
            return match self.hides(inputs) {
                Some(id) => {
                    Err(format!("block {id} is not downsampled yet, but the data before and after it is"))
                }
                None => Ok(()),
            };
        };
        let is_missing = |id: BlockId| !order.inputs.contains(&id);
        let mut meeting =
            inputs.iter().flat_map(|input| self.meeting(window, input).map(move |m| (input, m)));
        let missing =
            meeting.find(|(input, meta)| meta.resolution_ms == input.resolution_ms && is_missing(meta.id));
        match missing {
            Some((_, meta)) => Err(format!("block {} has samples of the same window", meta.id)),
            None => Ok(()),
        }
    }

    /// Records that a job's window has no samples.
    pub(super) fn note_without_samples(&mut self, order: &JobOrder) {
        let Some(DownsamplingOrder { window, .. }) = order.downsample else { return };
        for id in &order.inputs {
            if let Some(entry) = self.blocks.get_mut(id) {
                Arc::make_mut(entry).without_samples.push(window);
            }
        }
    }

    /// Ends the intervals that lack samples of a new raw block, if they can be made again. Returns whether the block is late.
    pub(super) fn outdate_intervals(
        &mut self,
        raw: &BlockMeta,
        at_ms: TimestampMs,
        version: u64,
        level: ClusterLevel,
    ) -> bool {
        let notes_late = level >= ClusterLevel::LATE_BLOCKS;
        let retired_ms = self.retired_until_ms(raw.shard);
        // Without such intervals, the older ones of their time would seem to cover the samples behind them.
        let has_late_samples = |intervals: &BlockMeta| {
            let is_like = |other: &BlockMeta| {
                other.resolution_ms == intervals.resolution_ms && other.id != intervals.id
            };
            self.is_late(intervals.id) || self.meeting(intervals.range, intervals).any(is_like)
        };
        let can_be_made_again = |intervals: &BlockMeta| match self.notes_only_copies {
            true => self.only_copy(intervals).is_none(),
            false => intervals.range.start >= retired_ms,
        };
        let outdated = self.meeting(raw.range, raw);
        let outdated = outdated.filter(|meta| meta.resolution_ms > 0 && can_be_made_again(meta));
        let outdated = outdated.filter(|meta| !(notes_late && has_late_samples(meta)));
        let ids: Vec<BlockId> = outdated.map(|meta| meta.id).collect();
        self.tombstone(&ids, at_ms, &format!("samples came with block {}", raw.id), version);
        notes_late && self.has_coarser(raw)
    }

    /// Updates the marks of late blocks for a job that is being committed; returns whether its outputs are late.
    pub(super) fn pass_late(&mut self, order: &JobOrder, outputs: &[BlockMeta]) -> bool {
        let has_late_input = order.inputs.iter().any(|id| self.is_late(*id));
        let Some(DownsamplingOrder { window, .. }) = order.downsample else { return has_late_input };
        let inputs = || order.inputs.iter().filter_map(|id| self.get(*id)).map(|entry| &entry.meta);
        let is_read_whole =
            |meta: &&BlockMeta| window.start <= meta.range.start && meta.range.end <= window.end;
        let done: Vec<BlockId> = inputs().filter(is_read_whole).map(|meta| meta.id).collect();
        // A window of whole intervals may reach beyond its inputs, over finer samples that they lack.
        let finer = inputs().flat_map(|input| {
            self.meeting(window, input).filter(move |other| other.resolution_ms < input.resolution_ms)
        });
        let hidden: Vec<BlockId> =
            finer.map(|meta| meta.id).filter(|id| self.is_unreduced_in(*id, window)).collect();
        self.set_late(&done, false);
        self.set_late(&hidden, true);
        has_late_input && outputs.iter().any(|output| self.has_coarser(output))
    }

    pub(super) fn is_late(&self, id: BlockId) -> bool {
        self.get(id).is_some_and(|entry| entry.is_late)
    }

    pub(super) fn set_late(&mut self, ids: &[BlockId], is_late: bool) {
        for id in ids {
            if let Some(entry) = self.blocks.get_mut(id).filter(|entry| entry.is_late != is_late) {
                Arc::make_mut(entry).is_late = is_late;
            }
        }
    }

    /// Returns whether an active block of a coarser resolution overlaps a block.
    pub(super) fn has_coarser(&self, meta: &BlockMeta) -> bool {
        self.meeting(meta.range, meta).any(|other| other.resolution_ms > meta.resolution_ms)
    }

    /// Returns the active blocks of the same shard that overlap a range and some series of a block.
    pub(super) fn meeting<'a>(
        &'a self,
        range: BlockRange,
        meta: &'a BlockMeta,
    ) -> impl Iterator<Item = &'a BlockMeta> {
        let meets =
            |other: &&BlockMeta| other.shard == meta.shard && other.sort_range.overlaps(&meta.sort_range);
        self.active_in(range.closed()).filter(meets)
    }
}

/// Returns the time and series ranges in which a block is known to have no samples.
fn without_samples(entry: &BlockEntry) -> impl Iterator<Item = (BlockRange, SortRange)> {
    entry.without_samples.iter().map(|range| (*range, SortRange::ALL))
}
