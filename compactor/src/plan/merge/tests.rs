//! Tests which blocks are merged, given various states of the control group.

use cluster::{BadBlock, ControlCommand, ControlResponse, ControlState};
use model::{SortKey, SortRange};

use super::*;
use crate::plan::tests::{block, empty_state, join};

const RULES: MergeRules = MergeRules {
    block_duration_ms: 10,
    retention: RetentionRules::from_time(None),
    split: SplitLimits::DEFAULT,
};

/// Publishes windows of ten milliseconds, by number, to shards.
fn state(windows: &[(u32, i64)]) -> ControlState {
    let mut state = empty_state();
    for (shard, window) in windows {
        let mut meta = block(u128::from(*shard) * 1000 + *window as u128, window * 10, window * 10 + 10);
        meta.shard = ShardId(*shard);
        assert_eq!(state.apply(ControlCommand::PublishBlock { meta: Box::new(meta) }), ControlResponse::Done);
    }
    state
}

fn shard_1(windows: std::ops::Range<i64>) -> ControlState {
    state(&windows.map(|window| (1, window)).collect::<Vec<_>>())
}

/// Runs a job like a worker; `ranges` are those of the outputs.
fn run(state: &mut ControlState, order: JobOrder, ranges: &[(i64, i64)]) {
    let (node, member_epoch) = join(state, "worker");
    let order = JobOrder { outputs: ranges.len() as u32, ..order };
    let claimed = state.apply(ControlCommand::ClaimJob { order: order.clone(), node, member_epoch });
    let ControlResponse::Claimed { job, epoch, outputs, .. } = claimed else { panic!("{claimed:?}") };
    let metas = outputs.iter().zip(ranges).map(|(id, (start_ms, end_ms))| {
        let shard = state.catalogue.get(order.inputs[0]).expect("an input").meta.shard;
        BlockMeta { id: *id, shard, level: order.level, ..block(0, *start_ms, *end_ms) }
    });
    let outputs = metas.collect();
    assert_eq!(
        state.apply(ControlCommand::CommitJob { job, epoch, outputs, at_ms: TimestampMs(0) }),
        ControlResponse::Done
    );
}

fn check(state: &ControlState, rules: MergeRules, expected: &[(u8, &[u128])]) {
    let merges = merges(&state.catalogue, rules);
    let actual: Vec<(u8, Vec<u128>)> = merges
        .into_iter()
        .map(|order| (order.level, order.inputs.into_iter().map(|id| id.0).collect()))
        .collect();
    let expected: Vec<(u8, Vec<u128>)> = expected.iter().map(|(level, ids)| (*level, ids.to_vec())).collect();
    assert_eq!(actual, expected);
}

#[test]
fn a_window_is_merged_once_all_of_it_is_published() {
    check(&shard_1(0..0), RULES, &[]);
    check(&shard_1(0..3), RULES, &[]);
    check(&shard_1(0..4), RULES, &[(1, &[1000, 1001, 1002, 1003])]);
    check(&shard_1(3..5), RULES, &[]);
    check(&shard_1(2..8), RULES, &[(1, &[1004, 1005, 1006, 1007]), (1, &[1002, 1003])]);
    check(&state(&[(1, 0), (1, 9)]), RULES, &[]);
    check(&state(&[(1, 0), (1, 2), (1, 9)]), RULES, &[(1, &[1000, 1002])]);
}

#[test]
fn a_backlog_goes_straight_to_the_largest_window() {
    let day: Vec<u128> = (1000..1012).collect();
    check(&shard_1(0..13), RULES, &[(2, &day)]);
    let fortnight: Vec<u128> = (1000..1168).collect();
    check(&shard_1(0..168), RULES, &[(3, &fortnight)]);
}

#[test]
fn levels_follow_one_another_and_come_to_rest() {
    let mut state = shard_1(0..0);
    let mut levels = Vec::new();
    for window in 0..168 {
        let meta = Box::new(BlockMeta {
            shard: ShardId(1),
            ..block(1000 + window as u128, window * 10, window * 10 + 10)
        });
        state.apply(ControlCommand::PublishBlock { meta });
        while let Some(order) = merges(&state.catalogue, RULES).into_iter().next() {
            levels.push(order.level);
            let ranges = order.inputs.iter().map(|id| state.catalogue.get(*id).expect("an input").meta.range);
            let start = ranges.clone().map(|range| range.start.0).min().expect("an input");
            let end = ranges.map(|range| range.end.0).max().expect("an input");
            run(&mut state, order, &[(start, end)]);
        }
    }
    let count = |level| levels.iter().filter(|other| **other == level).count();
    // The last four windows of each day are merged directly into the day; so is the last day into the fortnight.
    assert_eq!([count(1), count(2), count(3)], [28, 13, 1]);
    assert_eq!(
        state.catalogue.active().map(|meta| (meta.range, meta.level)).collect::<Vec<_>>(),
        [(BlockRange::from_ms(0, 1680), 3)]
    );
}

#[test]
fn shards_are_never_mixed() {
    let state = state(&[(1, 0), (2, 0), (2, 1), (1, 3), (2, 3)]);
    check(&state, RULES, &[(1, &[2000, 2001, 2003]), (1, &[1000, 1003])]);
    check(&self::state(&[(1, 0), (2, 3)]), RULES, &[]);
}

#[test]
fn windows_longer_than_a_tenth_of_the_retention_stay_as_they_are() {
    let rules =
        |retention_ms| MergeRules { retention: RetentionRules::from_time(Some(retention_ms)), ..RULES };
    let state = shard_1(0..12);
    check(&state, rules(399), &[]);
    check(
        &state,
        rules(400),
        &[(1, &[1000, 1001, 1002, 1003]), (1, &[1004, 1005, 1006, 1007]), (1, &[1008, 1009, 1010, 1011])],
    );
    let day: Vec<u128> = (1000..1012).collect();
    check(&state, rules(1200), &[(2, &day)]);
}

#[test]
fn a_window_with_a_block_in_a_job_waits() {
    let mut state = shard_1(0..8);
    let (node, member_epoch) = join(&mut state, "worker");
    let order = JobOrder {
        inputs: vec![BlockId(1001), BlockId(1002)],
        level: 1,
        outputs: 1,
        downsample: None,
        expiry: None,
    };
    state.apply(ControlCommand::ClaimJob { order, node, member_epoch });
    check(&state, RULES, &[(1, &[1004, 1005, 1006, 1007])]);
    state.apply(ControlCommand::Expire { node, epoch: member_epoch });
    check(&state, RULES, &[(1, &[1000, 1001, 1002, 1003]), (1, &[1004, 1005, 1006, 1007])]);
}

#[test]
fn a_quarantined_block_hinders_no_other() {
    let mut state = shard_1(0..4);
    let (node, member_epoch) = join(&mut state, "worker");
    let order = merges(&state.catalogue, RULES).remove(0);
    let claimed = state.apply(ControlCommand::ClaimJob { order, node, member_epoch });
    let ControlResponse::Claimed { job, epoch, .. } = claimed else { panic!("{claimed:?}") };
    let bad = vec![BadBlock { id: BlockId(1001), reason: "damaged".to_owned() }];
    state.apply(ControlCommand::AbortJob { job, epoch, bad });
    check(&state, RULES, &[(1, &[1000, 1002, 1003])]);
    let order = merges(&state.catalogue, RULES).remove(0);
    run(&mut state, order, &[(0, 40)]);
    check(&state, RULES, &[]);
}

#[test]
fn overlapping_blocks_are_merged_first_and_alone() {
    let mut state = shard_1(0..9);
    // Two overlapping outputs act as imported blocks.
    let inputs = (1004..1008).map(BlockId).collect();
    run(
        &mut state,
        JobOrder { inputs, level: 2, outputs: 2, downsample: None, expiry: None },
        &[(40, 70), (60, 80)],
    );
    let mut imported: Vec<u128> =
        state.catalogue.active().filter(|meta| meta.level == 2).map(|meta| meta.id.0).collect();
    imported.sort_unstable();
    check(&state, RULES, &[(2, &imported), (1, &[1000, 1001, 1002, 1003])]);
}

/// Publishes windows of this many series each.
fn wide(windows: i64, series: u64) -> ControlState {
    let mut state = empty_state();
    for window in 0..windows {
        let meta = block(1000 + window as u128, window * 10, window * 10 + 10);
        let meta = Box::new(BlockMeta { shard: ShardId(1), series, ..meta });
        assert_eq!(state.apply(ControlCommand::PublishBlock { meta }), ControlResponse::Done);
    }
    state
}

#[test]
fn a_job_may_write_as_many_blocks_as_its_inputs_can_become() {
    let outputs = |state: &ControlState, rules| -> Vec<u32> {
        merges(&state.catalogue, rules).into_iter().map(|order| order.outputs).collect()
    };
    let split = SplitLimits { series: 100, ..SplitLimits::DEFAULT };
    let rules = MergeRules { split, ..RULES };
    assert_eq!(outputs(&wide(4, 25), rules), [1]);
    assert_eq!(outputs(&wide(4, 26), rules), [2]);
    assert_eq!(outputs(&wide(4, 100), rules), [5]);
    assert_eq!(outputs(&wide(4, 10_000), rules), [job::JOB_OUTPUTS_MAX as u32]);
    let split = SplitLimits { bytes: 1, ..SplitLimits::DEFAULT };
    assert_eq!(outputs(&wide(4, 1), MergeRules { split, ..RULES }), [4]);
}

#[test]
fn however_wide_a_shard_is_every_window_is_merged_in_the_end() {
    for series in [1000, 1 << 20, (1 << 20) + 1, 50 << 20] {
        let mut state = wide(168, series);
        let mut ends = Vec::new();
        while let Some(order) = merges(&state.catalogue, RULES).into_iter().next() {
            let inputs =
                order.inputs.iter().map(|id| state.catalogue.get(*id).expect("an input").meta.clone());
            let inputs: Vec<BlockMeta> = inputs.collect();
            let rows = inputs.iter().map(|meta| meta.series).sum::<u64>();
            let parts = series.div_ceil(RULES.split.series);
            assert!(rows <= PART_ROWS_MAX * parts, "{rows} rows for {parts} parts");
            ends.push(order.level);
            let range = |of: fn(&BlockMeta) -> i64| inputs.iter().map(of);
            let start_ms = range(|meta| meta.range.start.0).min().expect("an input");
            let end_ms = range(|meta| meta.range.end.0).max().expect("an input");
            run_wide(&mut state, order, (start_ms, end_ms), series);
        }
        let left: Vec<_> = state.catalogue.active().map(|meta| meta.range).collect();
        assert_eq!(left, [BlockRange::from_ms(0, 1680)], "{series} series");
        // Narrow windows are merged at once; wide ones day by day, and the last day with all others.
        let expected = if series == 1000 { 1..=1 } else { 14..=15 };
        assert!(expected.contains(&ends.len()), "{ends:?}");
    }
}

fn run_wide(state: &mut ControlState, order: JobOrder, range: (i64, i64), series: u64) {
    let (node, member_epoch) = join(state, "worker");
    let claimed = state.apply(ControlCommand::ClaimJob { order: order.clone(), node, member_epoch });
    let ControlResponse::Claimed { job, epoch, outputs, .. } = claimed else { panic!("{claimed:?}") };
    let meta = block(0, range.0, range.1);
    let meta = BlockMeta { id: outputs[0], shard: ShardId(1), level: order.level, series, ..meta };
    let committed =
        state.apply(ControlCommand::CommitJob { job, epoch, outputs: vec![meta], at_ms: TimestampMs(0) });
    assert_eq!(committed, ControlResponse::Done);
}

/// Splits the output of a job at metrics.
fn run_split(state: &mut ControlState, order: JobOrder, range: (i64, i64), cuts: &[&str]) -> Vec<u128> {
    let (node, member_epoch) = join(state, "worker");
    let order = JobOrder { outputs: cuts.len() as u32 + 1, ..order };
    let claimed = state.apply(ControlCommand::ClaimJob { order: order.clone(), node, member_epoch });
    let ControlResponse::Claimed { job, epoch, outputs, .. } = claimed else { panic!("{claimed:?}") };
    let cut = |metric: &&str| Some(SortKey { metric: (*metric).to_owned(), hash: 0 });
    let bounds: Vec<_> = [None].into_iter().chain(cuts.iter().map(cut)).chain([None]).collect();
    let metas = outputs.iter().zip(bounds.windows(2)).map(|(id, pair)| BlockMeta {
        id: *id,
        shard: ShardId(1),
        level: order.level,
        sort_range: SortRange { start: pair[0].clone(), end: pair[1].clone() },
        ..block(0, range.0, range.1)
    });
    let metas = metas.collect();
    assert_eq!(
        state.apply(ControlCommand::CommitJob { job, epoch, outputs: metas, at_ms: TimestampMs(0) }),
        ControlResponse::Done
    );
    outputs.into_iter().map(|id| id.0).collect()
}

#[test]
fn parts_of_a_split_are_merged_with_those_that_share_series() {
    let mut state = shard_1(0..12);
    let group = |from: u128| JobOrder {
        inputs: (from..from + 4).map(BlockId).collect(),
        level: 1,
        outputs: 1,
        downsample: None,
        expiry: None,
    };
    let first = run_split(&mut state, group(1000), (0, 40), &["m"]);
    let sorted = |ids: &[u128]| {
        let mut ids = ids.to_vec();
        ids.sort_unstable();
        ids
    };
    // Two parts of one window do not overlap, and are not merged with each other.
    let rest: Vec<u128> = (1004..1012).collect();
    check(&state, RULES, &[(2, &sorted(&[&first[..], &rest].concat()))]);
    let second = run_split(&mut state, group(1004), (40, 80), &["m"]);
    let third = run_split(&mut state, group(1008), (80, 120), &["m", "x"]);
    let low = sorted(&[first[0], second[0], third[0]]);
    let high = sorted(&[first[1], second[1], third[1], third[2]]);
    check(&state, RULES, &[(2, &high), (2, &low)]);
}

/// Imports blocks of ranges, of this many series each.
fn imported(ranges: impl ExactSizeIterator<Item = (i64, i64)>, series: u64) -> ControlState {
    let mut state = empty_state();
    let map = cluster::ShardMap::even(vec![vec![model::NodeId(1)]]);
    assert_eq!(state.apply(ControlCommand::PlaceShards { map }), ControlResponse::Done);
    let (node, member_epoch) = join(&mut state, "import");
    let unit = cluster::ImportUnit { source: "x".to_owned(), range: BlockRange::from_ms(0, 1_000_000) };
    let outputs = ranges.len() as u32;
    let claimed =
        state.apply(ControlCommand::ClaimImport { unit: unit.clone(), outputs, node, member_epoch });
    let ControlResponse::ImportClaimed { epoch, outputs } = claimed else { panic!("{claimed:?}") };
    let meta = |(id, (start_ms, end_ms)): (&BlockId, (i64, i64))| BlockMeta {
        id: *id,
        shard: ShardId(1),
        cut_index: 0,
        series,
        ..block(0, start_ms, end_ms)
    };
    let blocks = outputs.iter().zip(ranges).map(meta).collect();
    assert_eq!(
        state.apply(ControlCommand::CommitImport { unit, epoch, blocks, at_ms: TimestampMs(0) }),
        ControlResponse::Done
    );
    state
}

#[test]
fn more_overlapping_blocks_than_a_job_may_have_are_merged_bit_by_bit() {
    let mut state = imported((0..job::JOB_INPUTS_MAX + 1).map(|_| (0, 10)), 1);
    let order = merges(&state.catalogue, RULES).remove(0);
    assert_eq!(order.inputs.len(), job::JOB_INPUTS_MAX);
    run(&mut state, order, &[(0, 10)]);
    let order = merges(&state.catalogue, RULES).remove(0);
    assert_eq!(order.inputs.len(), 2);
}

#[test]
fn overlapping_blocks_of_too_many_rows_are_merged_bit_by_bit() {
    let inputs = |series| {
        let state = imported((0..100usize).map(|at| (at as i64, 1000)), series);
        merges(&state.catalogue, RULES).iter().map(|order| order.inputs.len()).collect::<Vec<_>>()
    };
    assert_eq!(inputs(1000), [100]);
    assert_eq!(inputs(1 << 20), [13]);
    let limits = SplitLimits { series: u64::MAX, ..SplitLimits::DEFAULT };
    let state = imported([(0, 10), (5, 15), (9, 20)].into_iter(), PART_ROWS_MAX);
    let orders = merges(&state.catalogue, MergeRules { split: limits, ..RULES });
    assert_eq!(orders[0].inputs.len(), 2, "two are always merged");
}

#[test]
fn a_window_above_a_tenth_of_the_size_limit_is_not_merged() {
    // A block has two bytes, so a day of both shards has 48.
    let windows: Vec<_> = (0..12).flat_map(|window| [(1, window), (2, window)]).collect();
    let state = state(&windows);
    for (limit_bytes, expected) in [(480, &[2; 2][..]), (479, &[1; 6]), (159, &[])] {
        let retention = RetentionRules { size_bytes: Some(limit_bytes), ..RULES.retention };
        let orders = merges(&state.catalogue, MergeRules { retention, ..RULES });
        assert_eq!(orders.iter().map(|order| order.level).collect::<Vec<_>>(), expected, "{limit_bytes}");
    }
}

/// Publishes a block of shard 1 with a million samples.
fn publish_large(state: &mut ControlState, start_ms: i64, end_ms: i64) {
    let meta = BlockMeta {
        shard: ShardId(1),
        samples: 1_000_000,
        ..block((end_ms as u128) << 80, start_ms, end_ms)
    };
    assert_eq!(state.apply(ControlCommand::PublishBlock { meta: Box::new(meta) }), ControlResponse::Done);
}

/// Publishes late samples of shard 1 for the window from `start_ms`.
fn publish_late(state: &mut ControlState, cut_ms: i64, start_ms: i64, samples: u64) {
    let meta = BlockMeta {
        shard: ShardId(1),
        samples,
        ..block((cut_ms as u128) << 80 | 1, start_ms, start_ms + 10)
    };
    let command = ControlCommand::PublishLateBlock { meta: Box::new(meta), cut_at_ms: TimestampMs(cut_ms) };
    assert_eq!(state.apply(command), ControlResponse::Done);
}

/// Returns a state with one block for the first day, and two tiny late blocks within its first window of four.
fn day_with_late_blocks() -> ControlState {
    let mut state = empty_state();
    publish_large(&mut state, 0, 120);
    publish_late(&mut state, 125, 0, 1);
    publish_late(&mut state, 126, 10, 1);
    state
}

fn count_inputs(state: &ControlState, rules: MergeRules) -> Vec<usize> {
    merges(&state.catalogue, rules).iter().map(|order| order.inputs.len()).collect()
}

#[test]
fn tiny_late_blocks_wait_for_a_day_or_a_tenth_of_the_retention() {
    let mut state = day_with_late_blocks();
    assert_eq!(count_inputs(&state, RULES), [0; 0], "nor are they merged with each other");
    publish_large(&mut state, 120, 240);
    assert_eq!(count_inputs(&state, RULES), [0; 0]);
    let short = MergeRules { retention: RetentionRules::from_time(Some(1000)), ..RULES };
    assert_eq!(count_inputs(&state, short), [3]);
    publish_large(&mut state, 240, 250);
    assert_eq!(count_inputs(&state, RULES), [3]);
}

#[test]
fn late_blocks_do_not_wait_once_they_are_many_or_large() {
    let mut state = day_with_late_blocks();
    for count in 3..=tiny_late::WAITING_BLOCKS_MAX {
        assert_eq!(count_inputs(&state, RULES), [0; 0], "before block {count}");
        publish_late(&mut state, 130 + count as i64, 0, 1);
    }
    assert_eq!(count_inputs(&state, RULES), [tiny_late::WAITING_BLOCKS_MAX + 1]);

    let mut state = day_with_late_blocks();
    publish_late(&mut state, 130, 50, 9_998);
    assert_eq!(count_inputs(&state, RULES), [0; 0]);
    publish_late(&mut state, 131, 50, 1);
    assert_eq!(count_inputs(&state, RULES), [5]);
}

#[test]
fn the_merge_of_a_window_takes_waiting_blocks_along() {
    let mut state = empty_state();
    publish_large(&mut state, 0, 10);
    publish_late(&mut state, 15, 0, 1);
    publish_large(&mut state, 10, 30);
    assert_eq!(count_inputs(&state, RULES), [0; 0]);
    publish_large(&mut state, 30, 40);
    assert_eq!(count_inputs(&state, RULES), [4]);
}
