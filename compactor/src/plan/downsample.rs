//! Plans downsampling: a pure function of the catalogue.
//!
//! 1. Raw blocks are downsampled to intervals of five minutes, and those to intervals of an hour. By default that happens shortly before a
//!    block expires, and only if a coarser resolution is kept longer. Age is measured against the blocks, so no clock is needed.
//! 2. Each part of a block that no coarser block covers is one job. Small outputs are merged like raw blocks.
//! 3. Times with samples in several blocks wait until these are merged, since intervals need all samples.
//! 4. No intervals are made that retention would delete at once.
//! 5. A block may start or end within an interval, as imported ones do. Its windows are widened to whole intervals, and an interval that
//!    it shares with other blocks is a job that reads all of them.
//! 6. A late block is downsampled whole, although its time has intervals. The window is widened over old intervals that can be made again,
//!    so that the commit replaces them. Other old intervals are merged with the new ones.

use std::collections::{BTreeMap, BTreeSet};

use cluster::job::JOB_INPUTS_MAX;
use cluster::{BlockEntry, BlockState, Catalogue, DownsamplingOrder, JobOrder};
use model::{BlockId, BlockMeta, BlockRange, ShardId, TimeRanges, TimestampMs};
use selection::in_whole_intervals;

use super::RetentionRules;
use super::retention::coarser_retention;

/// Length of the finer intervals: five minutes, in ms.
pub const FIVE_MINUTES_MS: i64 = 300_000;
/// Length of the coarser intervals: one hour, in ms.
pub const HOUR_MS: i64 = 3_600_000;

/// How long before its expiry a block is downsampled: two windows of a head, and at most a tenth of its retention.
const LEAD_MS_MAX: i64 = 4 * HOUR_MS;
const LEAD_PART: i64 = 10;

/// When a resolution is built.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum DownsampleAge {
    /// Shortly before the finer data expires, if a coarser resolution is kept longer.
    #[default]
    BeforeExpiry,
    /// At this age in ms, or as with `BeforeExpiry` if that comes first.
    After(i64),
    /// Not at all.
    Never,
}

/// When samples are downsampled.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct DownsampleRules {
    /// From raw samples to five minutes.
    pub five_minutes: DownsampleAge,
    /// From five minutes to an hour.
    pub hour: DownsampleAge,
}

impl DownsampleRules {
    /// The ages of Thanos: forty hours and ten days.
    pub const EARLY: Self =
        Self { five_minutes: DownsampleAge::After(40 * HOUR_MS), hour: DownsampleAge::After(240 * HOUR_MS) };

    /// Returns the resolution that is made of another, and when.
    fn next(self, resolution_ms: i64) -> Option<(i64, DownsampleAge)> {
        match (resolution_ms, self.five_minutes, self.hour) {
            // Hours are made of five minutes, so early hours need those as early.
            (0, DownsampleAge::BeforeExpiry, DownsampleAge::After(_)) => Some((FIVE_MINUTES_MS, self.hour)),
            (0, ..) => Some((FIVE_MINUTES_MS, self.five_minutes)),
            (FIVE_MINUTES_MS, ..) => Some((HOUR_MS, self.hour)),
            _ => None,
        }
    }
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
    let newest_ms = catalogue.age_reference_ms(TimestampMs::MAX);
    let planner =
        DownsamplePlanner { catalogue, rules, retention, newest_ms, shards: ShardBlocks::all(catalogue) };
    let mut found: Vec<(BlockRange, JobOrder)> = Vec::new();
    for entry in catalogue.iter().filter(|entry| is_intact(entry)) {
        let Some(resolution_ms) =
            planner.due_resolution(&entry.meta).filter(|_| !busy.contains(&entry.meta.id))
        else {
            continue;
        };
        let Some((window, inputs)) = planner.job(entry, resolution_ms) else { continue };
        if inputs.iter().all(|id| !busy.contains(id)) {
            busy.extend(&inputs);
            let downsample = Some(DownsamplingOrder { resolution_ms, window });
            let level = entry.meta.level.max(1);
            found.push((window, JobOrder { inputs, level, outputs: 1, downsample, expiry: None }));
        }
    }
    found.sort_by_key(|(window, order)| (*window, order.inputs[0]));
    found.into_iter().map(|(_, order)| order).filter(|order| !catalogue.awaits_delete(order)).collect()
}

fn is_intact(entry: &BlockEntry) -> bool {
    entry.state == BlockState::Active && entry.quarantined.is_none()
}

struct DownsamplePlanner<'a> {
    catalogue: &'a Catalogue,
    rules: DownsampleRules,
    retention: RetentionRules,
    /// The end of the newest block, against which retention measures age.
    newest_ms: TimestampMs,
    shards: BTreeMap<ShardId, ShardBlocks<'a>>,
}

impl DownsamplePlanner<'_> {
    /// Returns the resolution to which a block is to be downsampled by now.
    fn due_resolution(&self, meta: &BlockMeta) -> Option<i64> {
        let (resolution_ms, age) = self.rules.next(meta.resolution_ms)?;
        let end_ms = in_whole_intervals(meta.range, resolution_ms).end;
        let published_ms = self.catalogue.published_until_ms(meta.shard);
        let is_due = match age {
            DownsampleAge::Never => false,
            DownsampleAge::After(after_ms) if end_ms.saturating_add(after_ms) <= published_ms => true,
            DownsampleAge::After(_) | DownsampleAge::BeforeExpiry => {
                end_ms <= published_ms && self.is_about_to_expire(meta)
            }
        };
        is_due.then_some(resolution_ms)
    }

    /// Returns whether a block expires soon, and a coarser resolution is to outlive it.
    fn is_about_to_expire(&self, meta: &BlockMeta) -> bool {
        let Some(kept_ms) = self.retention.for_resolution(meta.resolution_ms) else { return false };
        let lead_ms = LEAD_MS_MAX.min(kept_ms / LEAD_PART);
        coarser_retention(self.retention, meta.resolution_ms).is_some_and(|coarser_ms| coarser_ms > kept_ms)
            && meta.range.end.saturating_add(kept_ms - lead_ms) <= self.newest_ms
    }

    fn is_kept(&self, meta: &BlockMeta, resolution_ms: i64) -> bool {
        let kept_ms = self.retention.for_resolution(resolution_ms);
        kept_ms.is_none_or(|kept_ms| meta.range.end.saturating_add(kept_ms) > self.newest_ms)
    }

    /// Returns the window and the inputs of a block's next job.
    fn job(&self, entry: &BlockEntry, resolution_ms: i64) -> Option<(BlockRange, Vec<BlockId>)> {
        let meta = &entry.meta;
        let window = next_window(&self.shards[&meta.shard], entry, resolution_ms)?;
        // Intervals that retention deletes at once are still made if intervals of an hour need them.
        let is_wanted = self.is_kept(meta, resolution_ms)
            || self.is_kept(meta, HOUR_MS) && self.catalogue.is_unreduced_in(meta.id, window);
        if !is_wanted {
            return None;
        }
        let widened = self.over_old_intervals(meta, window, resolution_ms);
        [widened, window].into_iter().find_map(|window| Some((window, self.inputs(meta, window)?)))
    }

    /// Widens a window over the intervals of its time that can be made again. Those of other series are left out, since the job has one
    /// output.
    fn over_old_intervals(&self, meta: &BlockMeta, window: BlockRange, resolution_ms: i64) -> BlockRange {
        let mut widened = window;
        for old in self.shards[&meta.shard].overlapping(window) {
            if old.resolution_ms == resolution_ms
                && old.sort_range == meta.sort_range
                && self.catalogue.can_replace(old)
            {
                widened = BlockRange::new(widened.start.min(old.range.start), widened.end.max(old.range.end));
            }
        }
        widened
    }

    /// Returns the inputs for a window of a block; `None` if it cannot be downsampled now.
    fn inputs(&self, meta: &BlockMeta, window: BlockRange) -> Option<Vec<BlockId>> {
        let shard = &self.shards[&meta.shard];
        // Intervals of an hour would hide raw samples beside the block that have no intervals of five minutes yet.
        let is_widened = window.start < meta.range.start || meta.range.end < window.end;
        let is_pending = |other: &BlockMeta| {
            other.resolution_ms < meta.resolution_ms && self.catalogue.is_unreduced_in(other.id, window)
        };
        if is_widened && shard.overlapping(window).any(is_pending) {
            return None;
        }
        let inputs = shard.inputs(window, meta);
        let is_readable = |id: &BlockId| self.catalogue.get(*id).is_some_and(|entry| is_intact(entry));
        (inputs.len() <= JOB_INPUTS_MAX && inputs.iter().all(is_readable)).then_some(inputs)
    }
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

/// Returns the window of a block that is downsampled next.
fn next_window(shard: &ShardBlocks<'_>, entry: &BlockEntry, resolution_ms: i64) -> Option<BlockRange> {
    if entry.is_late {
        return Some(in_whole_intervals(entry.meta.range, resolution_ms));
    }
    first_left(shard, entry, resolution_ms).or_else(|| cut_interval(shard, entry, resolution_ms))
}

/// Returns an interval in which a block starts or ends, and which is not made yet.
fn cut_interval(shard: &ShardBlocks<'_>, entry: &BlockEntry, resolution_ms: i64) -> Option<BlockRange> {
    let borders = [entry.meta.range.start, entry.meta.range.end].into_iter();
    let cutting = borders.filter(|border_ms| border_ms.phase_ms(resolution_ms) != 0);
    cutting.map(|border_ms| BlockRange::window_of(border_ms, resolution_ms)).find(|interval| {
        !shard.overlapping(*interval).any(|other| other.resolution_ms == resolution_ms)
            && !entry.without_samples.iter().any(|empty| empty.overlaps(&interval.closed()))
    })
}

/// Returns the first part of a block, in whole intervals, that no intervals cover and no other block has samples in. A part
/// that is covered for some series counts as covered: no interval may be made twice.
fn first_left(shard: &ShardBlocks<'_>, entry: &BlockEntry, resolution_ms: i64) -> Option<BlockRange> {
    let meta = &entry.meta;
    let whole = in_whole_intervals(meta.range, resolution_ms);
    let is_there = |other: &&BlockMeta| {
        let is_like = other.resolution_ms == meta.resolution_ms && other.id != meta.id;
        (other.resolution_ms == resolution_ms || is_like) && other.sort_range.overlaps(&meta.sort_range)
    };
    let there = shard.overlapping(whole).filter(is_there).map(|other| other.range);
    let whole_intervals = |range: BlockRange| in_whole_intervals(range, resolution_ms).closed();
    let held: TimeRanges = there.chain(entry.without_samples.iter().copied()).map(whole_intervals).collect();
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

    const RULES: DownsampleRules = DownsampleRules {
        five_minutes: DownsampleAge::After(4 * HOUR_MS),
        hour: DownsampleAge::After(8 * HOUR_MS),
    };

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
        let resolution_ms =
            order.downsample.map_or(metas[0].resolution_ms, |intervals| intervals.resolution_ms);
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
        let display = |order: JobOrder| {
            let DownsamplingOrder { resolution_ms, window } = order.downsample.expect("a downsampling");
            (resolution_ms / HOUR_MS, window.start.0 / HOUR_MS, window.end.0 / HOUR_MS)
        };
        all(state, rules).into_iter().map(display).collect()
    }

    #[test]
    fn blocks_are_reduced_once_they_are_old_and_once() {
        let mut state = state(0..5);
        assert_eq!(planned(&state, RULES), [(0, 0, 2), (0, 2, 4), (0, 4, 6)]);
        let never = DownsampleRules { five_minutes: DownsampleAge::Never, hour: DownsampleAge::Never };
        assert_eq!(planned(&state, never), []);
        assert_eq!(planned(&state, DownsampleRules::default()), []);
        let hours_only = DownsampleRules { five_minutes: DownsampleAge::BeforeExpiry, ..RULES };
        assert_eq!(planned(&state, hours_only), [(0, 0, 2)]);
        let order = all(&state, RULES).remove(0);
        let taken: BTreeSet<BlockId> = order.inputs.iter().copied().collect();
        assert_eq!(downsamplings(&state.catalogue, RULES, RetentionRules::default(), &taken).len(), 2);
        run(&mut state, &order);
        // The first window ends eight hours before the newest published block, so its intervals are downsampled to an hour.
        assert_eq!(planned(&state, RULES), [(1, 0, 2), (0, 2, 4), (0, 4, 6)]);
        let order = all(&state, RULES).remove(0);
        run(&mut state, &order);
        assert_eq!(planned(&state, RULES), [(0, 2, 4), (0, 4, 6)]);
    }

    #[test]
    fn by_default_only_what_outlives_a_block_is_built_and_shortly_before_it_expires() {
        let state = state(0..25);
        for (hours, expected_ends) in [
            ([0, 0, 0], &[][..]),
            ([10, 10, 10], &[]),
            ([10, 5, 8], &[]),
            ([0, 10, 0], &[]),
            ([53, 0, 0], &[]),
            ([52, 0, 0], &[2]),
            ([50, 99, 50], &[2, 4]),
            ([50, 10, 99], &[2, 4]),
        ] {
            let [raw_ms, five_minutes_ms, hour_ms] =
                hours.map(|hours| (hours > 0).then_some(hours * HOUR_MS));
            let retention = RetentionRules { raw_ms, five_minutes_ms, hour_ms, size_bytes: None };
            let planned =
                downsamplings(&state.catalogue, DownsampleRules::default(), retention, &BTreeSet::new());
            let ends = planned.iter().map(|order| order.downsample.expect("slots").window.end.0 / HOUR_MS);
            assert_eq!(ends.collect::<Vec<_>>(), expected_ends, "{hours:?}");
        }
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
    fn blocks_that_cut_intervals_are_reduced_to_whole_ones() {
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
        let only_raw = DownsampleRules { hour: DownsampleAge::Never, ..RULES };
        assert_eq!(planned(&state, only_raw), [(0, 4, 8)], "the hours between belong to both");
        let rest = all(&state, only_raw).remove(0);
        run(&mut state, &rest);
        assert_eq!(planned(&state, only_raw), []);
    }

    #[test]
    fn intervals_that_are_too_old_are_not_made() {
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
