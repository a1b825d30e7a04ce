//! Plans merges: a pure function of the catalogue.
//!
//! 1. Blocks of a shard that overlap in time and series are merged first, unless they are tiny late blocks that wait (`tiny_late`).
//! 2. Aligned windows of 4, 12 and 168 block durations (8h, 1d and 14d for 2h) whose blocks are all published are
//!    merged, largest first, so that a backlog is merged once and not level by level. If earlier merges were split by
//!    series, each part is merged with the parts of other times that share series with it.
//!
//! Intervals are merged like raw blocks, but not across a time that is not downsampled yet: the result would seem to cover
//! it.
//!
//! Blocks of different shards are never merged: the boundary between head and blocks, and the pushdown of queries, are
//! per shard. Blocks in a job are skipped, as are damaged ones; the latter do not delay the others of their window.

mod tiny_late;

use std::collections::{BTreeMap, BTreeSet};

use block::SplitLimits;
use cluster::{BlockEntry, BlockState, Catalogue, JobOrder, job};
use model::{BlockId, BlockMeta, BlockRange, ShardId, TimestampMs};

use self::tiny_late::{LateWait, disturbs};
use super::RetentionRules;
use super::retention::size_bytes;

/// Window lengths in block durations, largest first, with their levels: 14d, 1d and 8h for the default of two hours.
const LEVELS: [(i64, u8); 3] = [(168, 3), (12, 2), (4, 1)];
/// Only windows up to this fraction of the retention are merged, as in Prometheus: a block is kept until its newest
/// sample expires. The same holds for the size limit, which removes whole blocks too.
const RETENTION_PART: i64 = 10;
/// Maximum number of rows in the inputs of a window, per output: the worker keeps some bytes of each in memory.
/// Fourteen full blocks are below that, so only a backlog that skips a level can exceed it.
const PART_ROWS_MAX: u64 = 16 << 20;

/// Configuration of the planner.
#[derive(Clone, Copy, Debug)]
pub struct MergeRules {
    /// Length of a head window.
    pub block_duration_ms: i64,
    /// Retention, which limits the length of windows.
    pub retention: RetentionRules,
    /// Maximum size of a block.
    pub split: SplitLimits,
}

/// Returns the possible jobs, most useful first: overlaps, then those that leave the fewest blocks, then the oldest.
/// Each block is in at most one of them.
pub fn merges(catalogue: &Catalogue, rules: MergeRules) -> Vec<JobOrder> {
    let busy: BTreeSet<BlockId> =
        catalogue.jobs().flat_map(|(_, job)| job.order.inputs.iter().copied()).collect();
    // Only intervals of the same length are merged.
    let mut kinds: BTreeMap<(ShardId, i64), Vec<&BlockMeta>> = BTreeMap::new();
    let is_free = |entry: &&std::sync::Arc<BlockEntry>| {
        entry.state == BlockState::Active && entry.quarantined.is_none()
    };
    for entry in catalogue.iter().filter(is_free) {
        kinds.entry((entry.meta.shard, entry.meta.resolution_ms)).or_default().push(&entry.meta);
    }
    let too_large = &find_large_windows(catalogue, rules);
    let late_wait = &LateWait::new(catalogue, rules);
    let mut found = Vec::new();
    for ((shard, resolution_ms), blocks) in kinds {
        // A window of intervals is complete if there are intervals until its end and nothing in it is still to be downsampled.
        let newest_ms = blocks.iter().map(|meta| meta.range.end).max().unwrap_or(TimestampMs::MIN);
        let until_ms = if resolution_ms == 0 { catalogue.published_until_ms(shard) } else { newest_ms };
        let retention_ms = rules.retention.for_resolution(resolution_ms);
        let taken = busy.clone();
        found.extend(
            MergePlanner { catalogue, rules, retention_ms, too_large, late_wait, until_ms, taken, blocks }
                .plan(),
        );
    }
    found.sort_by_key(|merge| (!merge.overlap, usize::MAX - merge.order.inputs.len(), merge.start_ms));
    found.into_iter().map(|merge| merge.order).filter(|order| !catalogue.awaits_delete(order)).collect()
}

/// Returns the resolutions and windows in which all shards together have more than [`RETENTION_PART`] of the size limit.
fn find_large_windows(catalogue: &Catalogue, rules: MergeRules) -> BTreeSet<(i64, BlockRange)> {
    let Some(limit_bytes) = rules.retention.size_bytes else { return BTreeSet::new() };
    let mut windows: BTreeMap<_, u64> = BTreeMap::new();
    for meta in catalogue.active() {
        for (length, _) in LEVELS {
            let window = BlockRange::window_of(
                meta.range.start,
                rules.block_duration_ms.max(1).saturating_mul(length),
            );
            if meta.range.end <= window.end {
                *windows.entry((meta.resolution_ms, window)).or_default() += size_bytes(meta);
            }
        }
    }
    windows.retain(|_, bytes| *bytes > limit_bytes / RETENTION_PART.unsigned_abs());
    windows.into_keys().collect()
}

struct PlannedMerge {
    order: JobOrder,
    overlap: bool,
    start_ms: TimestampMs,
}

/// The blocks of one shard and resolution.
struct MergePlanner<'a> {
    catalogue: &'a Catalogue,
    rules: MergeRules,
    /// Retention of the resolution; `None` keeps samples forever.
    retention_ms: Option<i64>,
    /// The resolutions and windows that hold too much of the size limit to be merged.
    too_large: &'a BTreeSet<(i64, BlockRange)>,
    late_wait: &'a LateWait<'a>,
    /// End of the shard's newest block of the resolution.
    until_ms: TimestampMs,
    /// Blocks in a job, or in an earlier merge of this plan.
    taken: BTreeSet<BlockId>,
    /// Sorted by range.
    blocks: Vec<&'a BlockMeta>,
}

impl<'a> MergePlanner<'a> {
    fn plan(mut self) -> Vec<PlannedMerge> {
        self.blocks.sort_by_key(|meta| (meta.range, meta.id));
        let mut merges = Vec::new();
        let (waiting, due): (Vec<_>, Vec<_>) =
            overlapping(&self.blocks).into_iter().partition(|group| self.late_wait.applies_to(group));
        for group in due {
            let level = group.iter().map(|meta| meta.level).max().unwrap_or_default().max(1);
            // The rest is merged later with the output.
            let mut count = group.len().min(job::JOB_INPUTS_MAX);
            while count > 2 && self.is_too_much(&group[..count]) {
                count = count.div_ceil(2);
            }
            merges.extend(self.merge(&group[..count], level, true));
            // Also if they cannot be merged now: overlapping blocks are not used otherwise.
            self.taken.extend(group.iter().map(|meta| meta.id));
        }
        for (length, level) in LEVELS {
            let length_ms = self.rules.block_duration_ms.max(1).saturating_mul(length);
            if self.retention_ms.is_some_and(|retention_ms| length_ms > retention_ms / RETENTION_PART) {
                continue;
            }
            for group in self.windows(length_ms) {
                if !waiting.iter().any(|waiting| disturbs(&group, waiting)) {
                    merges.extend(self.merge(&group, level, false));
                }
            }
        }
        merges
    }

    /// Returns the blocks within each window of a length whose samples are all published, grouped by shared series.
    fn windows(&self, length_ms: i64) -> Vec<Vec<&'a BlockMeta>> {
        let mut windows: BTreeMap<BlockRange, Vec<&'a BlockMeta>> = BTreeMap::new();
        for meta in &self.blocks {
            let window = BlockRange::window_of(meta.range.start, length_ms);
            if meta.range.end <= window.end
                && window.end <= self.until_ms
                && !self.too_large.contains(&(meta.resolution_ms, window))
            {
                windows.entry(window).or_default().push(meta);
            }
        }
        let parts = |blocks: Vec<&'a BlockMeta>| groups(&blocks, |a, b| a.sort_range.overlaps(&b.sort_range));
        windows.into_values().flat_map(parts).filter(|blocks| !self.is_too_much(blocks)).collect()
    }

    fn is_too_much(&self, blocks: &[&BlockMeta]) -> bool {
        let mut of_range: BTreeMap<BlockRange, u64> = BTreeMap::new();
        for meta in blocks {
            *of_range.entry(meta.range).or_default() += meta.series;
        }
        let widest = of_range.values().copied().max().unwrap_or_default();
        let parts = widest.div_ceil(self.rules.split.series.max(1)).max(1);
        of_range.values().sum::<u64>() > PART_ROWS_MAX.saturating_mul(parts)
    }

    /// Plans a merge of blocks, if there are at least two, all are free, and they fit into one job.
    fn merge(&mut self, blocks: &[&BlockMeta], level: u8, overlap: bool) -> Option<PlannedMerge> {
        let fits = (2..=job::JOB_INPUTS_MAX).contains(&blocks.len());
        if !fits || blocks.iter().any(|meta| self.taken.contains(&meta.id)) {
            return None;
        }
        if self.catalogue.hides(blocks).is_some() {
            return None;
        }
        let mut inputs: Vec<BlockId> = blocks.iter().map(|meta| meta.id).collect();
        inputs.sort_unstable();
        self.taken.extend(&inputs);
        let start_ms = blocks[0].range.start;
        let sum = |of: fn(&BlockMeta) -> u64| blocks.iter().map(|meta| of(meta)).fold(0, u64::saturating_add);
        // The maximum number of outputs; unused names are dropped.
        let limits = SplitLimits { parts: job::JOB_OUTPUTS_MAX, ..self.rules.split };
        let outputs = limits.parts_of(sum(|meta| meta.series), sum(|meta| meta.chunks_object.size_bytes));
        let order = JobOrder { inputs, level, outputs: outputs as u32, downsample: None, expiry: None };
        Some(PlannedMerge { order, overlap, start_ms })
    }
}

/// Returns groups of overlapping blocks; the input is sorted by start.
fn overlapping<'a>(blocks: &[&'a BlockMeta]) -> Vec<Vec<&'a BlockMeta>> {
    let mut apart: Vec<Vec<&'a BlockMeta>> = Vec::new();
    let mut end = None;
    for meta in blocks {
        match apart.last_mut() {
            Some(group) if end > Some(meta.range.start) => group.push(meta),
            _ => apart.push(vec![meta]),
        }
        // The groups before ended earlier, so this block's end is the greatest.
        end = end.max(Some(meta.range.end));
    }
    let overlap = |a: &BlockMeta, b: &BlockMeta| {
        a.range.start < b.range.end && b.range.start < a.range.end && a.sort_range.overlaps(&b.sort_range)
    };
    let mut groups: Vec<_> = apart.iter().flat_map(|blocks| groups(blocks, overlap)).collect();
    groups.retain(|group| group.len() > 1);
    groups
}

/// Returns connected groups of blocks, ordered by their first blocks. Takes quadratic time in the number of blocks,
/// which overlap or are in one window.
fn groups<'a>(
    blocks: &[&'a BlockMeta],
    touch: impl Fn(&BlockMeta, &BlockMeta) -> bool,
) -> Vec<Vec<&'a BlockMeta>> {
    let mut groups: Vec<Vec<&'a BlockMeta>> = Vec::new();
    for meta in blocks {
        let is_touched = |group: &mut Vec<&'a BlockMeta>| group.iter().any(|other| touch(meta, other));
        let mut joined: Vec<&'a BlockMeta> = groups.extract_if(.., is_touched).flatten().collect();
        joined.push(meta);
        groups.push(joined);
    }
    groups.iter_mut().for_each(|group| group.sort_by_key(|meta| (meta.range, meta.id)));
    groups.sort_by_key(|group| group.first().map(|meta| (meta.range, meta.id)));
    groups
}

#[cfg(test)]
mod tests;
