//! Plans downsampling: a pure function of the catalogue.
//!
//! 1. Raw blocks are downsampled to slots of five minutes once hardly any new samples will arrive, and those to slots
//!    of an hour later. Age is measured against the newest published block of the shard, so no clock is needed.
//! 2. Each part of a block that no coarser block covers is one job. Small outputs are merged like raw blocks.
//! 3. Times with samples in several blocks wait until these are merged, since slots need all samples.
//! 4. No slots are made that retention would delete at once.
//! 5. A block may start or end within a slot, as imported ones do. Its windows are widened to whole slots, and a slot that
//!    it shares with other blocks is a job that reads all of them.
//! 6. A late block is downsampled whole, although its time has slots; the merge of overlaps then joins old and new slots.

use std::collections::{BTreeMap, BTreeSet};

use cluster::job::JOB_INPUTS_MAX;
use cluster::{BlockEntry, BlockState, Catalogue, DownsamplingOrder, JobOrder};
use model::{BlockId, BlockMeta, BlockRange, ShardId, TimeRanges, TimestampMs};

use super::RetentionRules;

/// Length of the finer slots: five minutes, in ms.
pub const FIVE_MINUTES_MS: i64 = 300_000;
/// Length of the coarser slots: one hour, in ms.
pub const HOUR_MS: i64 = 3_600_000;

/// Age at which samples are downsampled.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DownsampleRules {
    /// Age at which raw samples are downsampled to five minutes, ms; `None` disables it.
    pub five_minutes_after_ms: Option<i64>,
    /// Age at which slots of five minutes are downsampled to an hour, ms; `None` disables it.
    pub hour_after_ms: Option<i64>,
}

impl DownsampleRules {
    /// The defaults of Thanos: forty hours and ten days.
    pub const DEFAULT: Self =
        Self { five_minutes_after_ms: Some(40 * HOUR_MS), hour_after_ms: Some(240 * HOUR_MS) };
}

/// Returns the possible jobs, oldest first, without inputs in `taken`. Each block is in at most one of them.
pub fn downsamplings(
    catalogue: &Catalogue,
    rules: DownsampleRules,
    retention: RetentionRules,
    taken: &BTreeSet<BlockId>,
) -> Vec<JobOrder> {
    let busy = catalogue.jobs().flat_map(|(_, job)| job.order.inputs.iter().copied());
    let mut busy: BTreeSet<BlockId> = busy.chain(taken.iter().copied()).collect();
    let is_intact = |entry: &BlockEntry| entry.state == BlockState::Active && entry.set_aside.is_none();
    let steps =
        [(0, FIVE_MINUTES_MS, rules.five_minutes_after_ms), (FIVE_MINUTES_MS, HOUR_MS, rules.hour_after_ms)];
    let newest_ms = catalogue.iter().map(|entry| entry.meta.range.end).max().unwrap_or(TimestampMs::MIN);
    let is_kept = |meta: &BlockMeta, resolution_ms: i64| {
        let kept_ms = retention.of_resolution(resolution_ms);
        kept_ms.is_none_or(|kept_ms| meta.range.end.saturating_add(kept_ms) > newest_ms)
    };
    let shards = ShardBlocks::all(catalogue);
    let mut found: Vec<(BlockRange, JobOrder)> = Vec::new();
    for entry in catalogue.iter().filter(|entry| is_intact(entry)) {
        let meta = &entry.meta;
        let Some((_, resolution_ms, Some(after_ms))) = steps.iter().find(|step| step.0 == meta.resolution_ms)
        else {
            continue;
        };
        let resolution_ms = *resolution_ms;
        let end_ms = in_whole_slots(meta.range, resolution_ms).end;
        let is_old = end_ms.saturating_add(*after_ms) <= catalogue.published_until_ms(meta.shard);
        if !is_old || busy.contains(&meta.id) {
            continue;
        }
        let shard = &shards[&meta.shard];
        let Some(window) = next_window(shard, entry, resolution_ms) else { continue };
        // Slots that retention deletes at once are still made if slots of an hour need them.
        let is_wanted = is_kept(meta, resolution_ms)
            || is_kept(meta, HOUR_MS) && catalogue.is_unreduced_in(meta.id, window);
        // Slots of an hour would hide raw samples beside the block that have no slots of five minutes yet.
        let is_widened = window.start < meta.range.start || meta.range.end < window.end;
        let is_pending = |other: &BlockMeta| {
            other.resolution_ms < meta.resolution_ms && catalogue.is_unreduced_in(other.id, window)
        };
        if !is_wanted || is_widened && shard.overlapping(window).any(is_pending) {
            continue;
        }
        let inputs = shard.inputs(window, meta);
        let is_free =
            |id: &BlockId| !busy.contains(id) && catalogue.get(*id).is_some_and(|entry| is_intact(entry));
        if inputs.len() <= JOB_INPUTS_MAX && inputs.iter().all(is_free) {
            busy.extend(&inputs);
            let downsample = Some(DownsamplingOrder { resolution_ms, window });
            found.push((
                window,
                JobOrder { inputs, level: meta.level.max(1), outputs: 1, downsample, expiry: None },
            ));
        }
    }
    found.sort_by_key(|(window, order)| (*window, order.inputs[0]));
    found.into_iter().map(|(_, order)| order).filter(|order| !catalogue.awaits_delete(order)).collect()
}

/// The active blocks of one shard, indexed by time: each of thousands of blocks is compared with those that overlap it.
#[derive(Default)]
struct ShardBlocks<'a> {
    /// Sorted by start.
    blocks: Vec<&'a BlockMeta>,
    longest_ms: i64,
}

impl<'a> ShardBlocks<'a> {
    fn all(catalogue: &'a Catalogue) -> BTreeMap<ShardId, Self> {
        let mut shards: BTreeMap<ShardId, Self> = BTreeMap::new();
        for meta in catalogue.active() {
            let shard = shards.entry(meta.shard).or_default();
            shard.blocks.push(meta);
            shard.longest_ms = shard.longest_ms.max(meta.range.end.ms_since(meta.range.start));
        }
        shards.values_mut().for_each(|shard| shard.blocks.sort_by_key(|meta| meta.range.start));
        shards
    }

    fn overlapping(&self, range: BlockRange) -> impl Iterator<Item = &'a BlockMeta> {
        let from_ms = range.start.saturating_sub(self.longest_ms);
        let from = self.blocks.partition_point(|meta| meta.range.start < from_ms);
        let later = self.blocks[from..].iter().take_while(move |meta| meta.range.start < range.end);
        later.copied().filter(move |meta| meta.range.overlaps(&range.closed()))
    }

    /// Returns the blocks that a downsampling of one block's window must read, ascending: the output spans the series of
    /// all inputs, so it needs every block of that resolution with samples there.
    fn inputs(&self, window: BlockRange, meta: &BlockMeta) -> Vec<BlockId> {
        let mut series = meta.sort_range.clone();
        loop {
            let is_input = |other: &&BlockMeta| {
                other.resolution_ms == meta.resolution_ms && other.sort_range.overlaps(&series)
            };
            let inputs: Vec<&BlockMeta> = self.overlapping(window).filter(is_input).collect();
            let hull = inputs.iter().fold(series.clone(), |all, input| all.hull(&input.sort_range));
            if hull == series {
                let ids: BTreeSet<BlockId> = inputs.iter().map(|input| input.id).collect();
                return ids.into_iter().collect();
            }
            series = hull;
        }
    }
}

/// Widens a range to whole slots.
fn in_whole_slots(range: BlockRange, resolution_ms: i64) -> BlockRange {
    let end_ms = range.end.saturating_add(resolution_ms - 1).align_down(resolution_ms);
    BlockRange::new(range.start.align_down(resolution_ms), end_ms)
}

/// Returns the window of a block that is downsampled next.
fn next_window(shard: &ShardBlocks<'_>, entry: &BlockEntry, resolution_ms: i64) -> Option<BlockRange> {
    if entry.is_late {
        return Some(in_whole_slots(entry.meta.range, resolution_ms));
    }
    first_left(shard, entry, resolution_ms).or_else(|| cut_slot(shard, entry, resolution_ms))
}

/// Returns a slot in which a block starts or ends, and which is not made yet.
fn cut_slot(shard: &ShardBlocks<'_>, entry: &BlockEntry, resolution_ms: i64) -> Option<BlockRange> {
    let borders = [entry.meta.range.start, entry.meta.range.end].into_iter();
    let cutting = borders.filter(|border_ms| border_ms.phase_ms(resolution_ms) != 0);
    cutting.map(|border_ms| BlockRange::window_of(border_ms, resolution_ms)).find(|slot| {
        !shard.overlapping(*slot).any(|other| other.resolution_ms == resolution_ms)
            && !entry.without_samples.iter().any(|empty| empty.overlaps(&slot.closed()))
    })
}

/// Returns the first part of a block, in whole slots, that no slots cover and no other block has samples in. A part
/// that is covered for some series counts as covered: no slot may be made twice.
fn first_left(shard: &ShardBlocks<'_>, entry: &BlockEntry, resolution_ms: i64) -> Option<BlockRange> {
    let meta = &entry.meta;
    let whole = in_whole_slots(meta.range, resolution_ms);
    let is_there = |other: &&BlockMeta| {
        let is_like = other.resolution_ms == meta.resolution_ms && other.id != meta.id;
        (other.resolution_ms == resolution_ms || is_like) && other.sort_range.overlaps(&meta.sort_range)
    };
    let there = shard.overlapping(whole).filter(is_there).map(|other| other.range);
    let whole_slots = |range: BlockRange| in_whole_slots(range, resolution_ms).closed();
    let held: TimeRanges = there.chain(entry.without_samples.iter().copied()).map(whole_slots).collect();
    let mut start_ms = whole.start;
    for range in held.as_slice() {
        if start_ms < range.start {
            return Some(BlockRange::new(start_ms, range.start));
        }
        start_ms = start_ms.max(range.end.saturating_add(1));
    }
    (start_ms < whole.end).then(|| BlockRange::new(start_ms, whole.end))
}

#[cfg(test)]
mod tests {
    use cluster::{ControlCommand, ControlResponse, ControlState};
    use model::ShardId;

    use super::*;
    use crate::plan::tests::{block, empty_state, join};

    const RULES: DownsampleRules =
        DownsampleRules { five_minutes_after_ms: Some(4 * HOUR_MS), hour_after_ms: Some(8 * HOUR_MS) };

    /// Publishes windows of two hours to shard 1.
    fn state(windows: std::ops::Range<i64>) -> ControlState {
        let mut state = empty_state();
        for window in windows {
            let meta = block(1000 + window as u128, 2 * window * HOUR_MS, 2 * (window + 1) * HOUR_MS);
            let meta = Box::new(BlockMeta { shard: ShardId(1), samples: 1000, ..meta });
            assert_eq!(state.apply(ControlCommand::PublishBlock { meta }), ControlResponse::Done);
        }
        state
    }

    /// Runs a job like a worker; returns its output.
    fn run(state: &mut ControlState, order: &JobOrder) -> BlockId {
        let (node, member_epoch) = join(state, "worker");
        let claimed = state.apply(ControlCommand::ClaimJob { order: order.clone(), node, member_epoch });
        let ControlResponse::Claimed { job, epoch, outputs, .. } = claimed else { panic!("{claimed:?}") };
        let metas: Vec<_> =
            order.inputs.iter().map(|id| state.catalogue.get(*id).expect("an input").meta.clone()).collect();
        let range = match order.downsample {
            Some(DownsamplingOrder { window, .. }) => window,
            None => BlockRange { start: metas[0].range.start, end: metas[metas.len() - 1].range.end },
        };
        let resolution_ms = order.downsample.map_or(metas[0].resolution_ms, |slots| slots.resolution_ms);
        let meta = BlockMeta {
            id: outputs[0],
            shard: ShardId(1),
            level: order.level,
            resolution_ms,
            ..block(0, range.start.0, range.end.0)
        };
        let commit = ControlCommand::CommitJob { job, epoch, outputs: vec![meta], at_ms: TimestampMs(0) };
        assert_eq!(state.apply(commit), ControlResponse::Done);
        outputs[0]
    }

    fn all(state: &ControlState, rules: DownsampleRules) -> Vec<JobOrder> {
        downsamplings(&state.catalogue, rules, RetentionRules::default(), &BTreeSet::new())
    }

    /// Returns resolution and window of each job, in hours; five minutes are 0.
    fn planned(state: &ControlState, rules: DownsampleRules) -> Vec<(i64, i64, i64)> {
        let shown = |order: JobOrder| {
            let DownsamplingOrder { resolution_ms, window } = order.downsample.expect("a downsampling");
            (resolution_ms / HOUR_MS, window.start.0 / HOUR_MS, window.end.0 / HOUR_MS)
        };
        all(state, rules).into_iter().map(shown).collect()
    }

    #[test]
    fn blocks_are_reduced_once_they_are_old_and_once() {
        let mut state = state(0..5);
        assert_eq!(planned(&state, RULES), [(0, 0, 2), (0, 2, 4), (0, 4, 6)]);
        let never = DownsampleRules { five_minutes_after_ms: None, hour_after_ms: None };
        assert_eq!(planned(&state, never), []);
        assert_eq!(planned(&state, DownsampleRules::DEFAULT), []);
        let order = all(&state, RULES).remove(0);
        let taken: BTreeSet<BlockId> = order.inputs.iter().copied().collect();
        assert_eq!(downsamplings(&state.catalogue, RULES, RetentionRules::default(), &taken).len(), 2);
        run(&mut state, &order);
        // The first window ends eight hours before the newest published block, so its slots are downsampled to an hour.
        assert_eq!(planned(&state, RULES), [(1, 0, 2), (0, 2, 4), (0, 4, 6)]);
        let order = all(&state, RULES).remove(0);
        run(&mut state, &order);
        assert_eq!(planned(&state, RULES), [(0, 2, 4), (0, 4, 6)]);
    }

    #[test]
    fn what_is_left_of_a_merged_block_is_reduced() {
        let mut state = state(0..6);
        let second = all(&state, RULES).remove(1);
        run(&mut state, &second);
        let inputs = (1000..1004).map(BlockId).collect();
        run(&mut state, &JobOrder { inputs, level: 1, outputs: 1, downsample: None, expiry: None });
        assert_eq!(planned(&state, RULES), [(0, 0, 2), (1, 2, 4)]);
        let first = all(&state, RULES).remove(0);
        run(&mut state, &first);
        assert_eq!(planned(&state, RULES), [(1, 0, 2), (1, 2, 4), (0, 4, 8)]);
    }

    #[test]
    fn blocks_that_cut_slots_are_reduced_to_whole_ones() {
        let mut state = empty_state();
        let border_ms = HOUR_MS + FIVE_MINUTES_MS + 1;
        for (id, start_ms, end_ms) in
            [(1, 137, border_ms), (2, border_ms, 3 * HOUR_MS - 1), (3, 89 * HOUR_MS, 90 * HOUR_MS)]
        {
            let meta =
                Box::new(BlockMeta { shard: ShardId(1), samples: 1000, ..block(id, start_ms, end_ms) });
            assert_eq!(state.apply(ControlCommand::PublishBlock { meta }), ControlResponse::Done);
        }
        let mut made = Vec::new();
        while let Some(order) = all(&state, RULES).into_iter().next() {
            let DownsamplingOrder { resolution_ms, window } = order.downsample.expect("a downsampling");
            made.push((
                resolution_ms / 60_000,
                window.start.0 / 60_000,
                window.end.0 / 60_000,
                order.inputs.len(),
            ));
            run(&mut state, &order);
            assert!(made.len() < 10, "{made:?}");
        }
        made.sort_unstable();
        // Resolution and window in minutes, and the number of inputs.
        let expected = [
            (5, 0, 65, 1),
            (5, 65, 70, 2),
            (5, 70, 180, 1),
            (60, 0, 60, 1),
            (60, 60, 120, 3),
            (60, 120, 180, 1),
        ];
        assert_eq!(made, expected);
    }

    #[test]
    fn what_holds_no_samples_is_reduced_once() {
        let mut state = state(0..4);
        let order = all(&state, RULES).remove(0);
        let (node, member_epoch) = join(&mut state, "worker");
        let claimed = state.apply(ControlCommand::ClaimJob { order, node, member_epoch });
        let ControlResponse::Claimed { job, epoch, .. } = claimed else { panic!("{claimed:?}") };
        state.apply(ControlCommand::CommitJob { job, epoch, outputs: Vec::new(), at_ms: TimestampMs(0) });
        assert_eq!(planned(&state, RULES), [(0, 2, 4)]);
    }

    #[test]
    fn a_time_of_which_a_damaged_block_has_samples_waits() {
        let mut state = state(0..6);
        let (node, member_epoch) = join(&mut state, "worker");
        let merge = |inputs: &[u128]| JobOrder {
            inputs: inputs.iter().copied().map(BlockId).collect(),
            level: 1,
            outputs: 1,
            downsample: None,
            expiry: None,
        };
        let claimed =
            state.apply(ControlCommand::ClaimJob { order: merge(&[1000, 1001]), node, member_epoch });
        let ControlResponse::Claimed { job, epoch, .. } = claimed else { panic!("{claimed:?}") };
        let bad = vec![cluster::BadBlock { id: BlockId(1001), reason: "damaged".to_owned() }];
        state.apply(ControlCommand::AbortJob { job, epoch, bad });
        run(&mut state, &merge(&[1000, 1002, 1003]));
        assert_eq!(planned(&state, RULES), [(0, 0, 2)]);
        let first = all(&state, RULES).remove(0);
        run(&mut state, &first);
        let only_raw = DownsampleRules { hour_after_ms: None, ..RULES };
        assert_eq!(planned(&state, only_raw), [(0, 4, 8)], "the hours between belong to both");
        let rest = all(&state, only_raw).remove(0);
        run(&mut state, &rest);
        assert_eq!(planned(&state, only_raw), []);
    }

    #[test]
    fn slots_that_are_too_old_are_not_made() {
        let state = state(0..6);
        let check = |five_minutes: Option<i64>, hour: Option<i64>, expected: &[(i64, i64, i64)]| {
            let of_hours = |hours: Option<i64>| hours.map(|hours| hours * HOUR_MS);
            let retention = RetentionRules {
                five_minutes_ms: of_hours(five_minutes),
                hour_ms: of_hours(hour),
                ..RetentionRules::default()
            };
            let planned = downsamplings(&state.catalogue, RULES, retention, &BTreeSet::new());
            let windows = planned.iter().map(|order| order.downsample.expect("slots").window);
            let windows: Vec<_> = windows.map(|w| (0, w.start.0 / HOUR_MS, w.end.0 / HOUR_MS)).collect();
            assert_eq!(windows, expected, "{five_minutes:?} {hour:?}");
        };
        let all = [(0, 0, 2), (0, 2, 4), (0, 4, 6), (0, 6, 8)];
        check(None, Some(1), &all);
        check(Some(8), Some(1), &all[2..]);
        check(Some(1), Some(8), &all[2..]);
        check(Some(1), None, &all);
    }
}
