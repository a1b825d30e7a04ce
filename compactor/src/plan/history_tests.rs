//! All planners together, on the real catalogue: no imported sample leaves before the longest retention.

use std::collections::{BTreeMap, BTreeSet};

use block::SplitLimits;
use cluster::{
    ClusterLevel, ControlCommand, ControlResponse, ControlState, HistoryChange, ImportUnit, JobOrder,
    LeaseFence, ShardMap,
};
use model::{BlockRange, Epoch, NodeId};

use super::tests::{block, empty_state, join, lease};
use super::*;

pub(super) const DAY_MS: i64 = 24 * HOUR_MS;
pub(super) const NOW_MS: TimestampMs = TimestampMs(100 * DAY_MS);
pub(super) const RAW_FOR_A_WEEK: RetentionRules =
    RetentionRules { raw_ms: Some(7 * DAY_MS), five_minutes_ms: None, hour_ms: None, size_bytes: None };

/// A catalogue, and the samples of its blocks: each is the name of an import and a time.
pub(super) struct HistoryBench {
    pub(super) state: ControlState,
    pub(super) worker: (NodeId, Epoch),
    pub(super) fence: LeaseFence,
    pub(super) samples: BTreeMap<BlockId, BTreeSet<(&'static str, i64)>>,
    pub(super) downsampling: DownsampleRules,
    imported: BTreeSet<(&'static str, i64)>,
}

impl HistoryBench {
    pub(super) fn new() -> Self {
        Self::at_level(ClusterLevel::NEWEST)
    }

    pub(super) fn at_level(level: ClusterLevel) -> Self {
        let mut state = empty_state();
        state.level = level;
        state.apply(ControlCommand::PlaceShards { map: ShardMap::even(vec![vec![NodeId(1)]]) });
        let meta = Box::new(block(1, NOW_MS.0 - HOUR_MS, NOW_MS.0));
        assert_eq!(state.apply(ControlCommand::PublishBlock { meta }), ControlResponse::Done);
        let worker = join(&mut state, "worker");
        let fence = lease(&mut state);
        let samples = BTreeMap::from([(BlockId(1), BTreeSet::new())]);
        Self {
            state,
            worker,
            fence,
            samples,
            downsampling: DownsampleRules::EARLY,
            imported: BTreeSet::new(),
        }
    }

    pub(super) fn apply(&mut self, command: ControlCommand) {
        assert_eq!(self.state.apply(command), ControlResponse::Done);
    }

    /// Imports a sample of each minute.
    pub(super) fn import(&mut self, source: &'static str, start_ms: i64, end_ms: i64) {
        let unit = ImportUnit { source: source.to_owned(), range: BlockRange::from_ms(start_ms, end_ms) };
        let (node, member_epoch) = self.worker;
        let claim = ControlCommand::ClaimImport { unit: unit.clone(), outputs: 1, node, member_epoch };
        let claimed = self.state.apply(claim);
        let ControlResponse::ImportClaimed { epoch, outputs } = claimed else { panic!("{claimed:?}") };
        let blocks = vec![BlockMeta { id: outputs[0], cut_index: 0, ..block(1, start_ms, end_ms) }];
        self.apply(ControlCommand::CommitImport { unit, epoch, blocks, at_ms: NOW_MS });
        let samples: BTreeSet<_> = (start_ms..end_ms).step_by(60_000).map(|ms| (source, ms)).collect();
        self.imported.extend(&samples);
        self.samples.insert(outputs[0], samples);
    }

    pub(super) fn run(&mut self, order: &JobOrder) {
        let (node, member_epoch) = self.worker;
        let claimed = self.state.apply(ControlCommand::ClaimJob { order: order.clone(), node, member_epoch });
        let ControlResponse::Claimed { job, epoch, outputs, .. } = claimed else { panic!("{claimed:?}") };
        let input = |id: &BlockId| self.state.catalogue.get(*id).expect("an input").meta.clone();
        let inputs: Vec<BlockMeta> = order.inputs.iter().map(input).collect();
        let hull = |a: BlockRange, b: BlockRange| BlockRange::new(a.start.min(b.start), a.end.max(b.end));
        let merged = inputs.iter().map(|input| input.range).reduce(hull).expect("there are inputs");
        let (range, resolution_ms) =
            order.downsample.map_or((merged, inputs[0].resolution_ms), |to| (to.window, to.resolution_ms));
        let read = order.inputs.iter().flat_map(|id| &self.samples[id]).copied();
        let is_expired = |source: &str| {
            let rule = order.expiry.zip(self.state.catalogue.selector_retention()).zip(self.rule_of(source));
            rule.is_some_and(|((expiry, set), rule)| set.rules[rule].ends_within(expiry.keep_ms))
        };
        let read: BTreeSet<_> =
            read.filter(|(source, ms)| range.contains(TimestampMs(*ms)) && !is_expired(source)).collect();
        let is_emptied = order.expiry.is_some() && read.is_empty();
        self.samples.insert(outputs[0], read);
        let meta = BlockMeta { id: outputs[0], range, resolution_ms, level: order.level, ..block(1, 0, 1) };
        let outputs = if is_emptied { Vec::new() } else { vec![meta] };
        self.apply(ControlCommand::CommitJob { job, epoch, outputs, at_ms: NOW_MS });
    }

    /// Returns the position of the first retention rule that names a source, or has no matcher.
    fn rule_of(&self, source: &str) -> Option<usize> {
        let rules = &self.state.catalogue.selector_retention()?.rules;
        rules.iter().position(|rule| rule.matchers.iter().all(|matcher| matcher.value == source))
    }

    /// Counts the series of the retention rules in all active blocks.
    pub(super) fn count_series(&mut self) {
        let catalogue = self.state.catalogue.clone();
        let Some(set) = catalogue.selector_retention() else { return };
        for block in catalogue.active().map(|meta| meta.id) {
            let sources: BTreeSet<&str> = self.samples[&block].iter().map(|(source, _)| *source).collect();
            let mut series = vec![0; set.rules.len()];
            sources.into_iter().filter_map(|source| self.rule_of(source)).for_each(|rule| series[rule] += 1);
            let change = HistoryChange::CountSeries { block, version: set.version, series };
            self.apply(ControlCommand::ChangeHistory { change });
        }
    }

    /// Applies retention, then runs one job. Returns whether anything changed.
    pub(super) fn step(&mut self, retention: RetentionRules) -> bool {
        let before = self.state.catalogue.clone();
        let expired = expired(&before, NOW_MS, retention);
        let ids = expired.by_time.iter().map(|(id, _)| *id).collect();
        self.apply(ControlCommand::ReviveBlocks { ids: expired.revived, fence: self.fence.clone() });
        let fence = self.fence.clone();
        self.apply(ControlCommand::RetireBlocks { ids, at_ms: NOW_MS, reason: String::new(), fence });
        self.count_series();
        let catalogue = &self.state.catalogue;
        let rules = MergeRules { block_duration_ms: 2 * HOUR_MS, retention, split: SplitLimits::DEFAULT };
        let downsamplings = downsamplings(catalogue, self.downsampling, retention, &BTreeSet::new());
        // Compactors work side by side, so a rewrite may come before a downsampling.
        let expiries = expiries(catalogue, NOW_MS, &[]);
        if let Some(order) = merges(catalogue, rules).into_iter().chain(expiries).chain(downsamplings).next()
        {
            self.run(&order);
        }
        self.state.catalogue != before
    }

    pub(super) fn settle(&mut self, retention: RetentionRules) {
        assert!((0..200).any(|_| !self.step(retention)), "the planners never come to rest");
    }

    /// Returns how many imported samples the active blocks of a resolution lack.
    pub(super) fn missing(&self, resolution_ms: i64) -> usize {
        let blocks = self.state.catalogue.active().filter(|meta| meta.resolution_ms == resolution_ms);
        let held: BTreeSet<_> = blocks.flat_map(|meta| &self.samples[&meta.id]).copied().collect();
        self.imported.difference(&held).count()
    }
}

#[test]
fn imports_reach_the_intervals_whenever_they_come() {
    let hours_only = RetentionRules { five_minutes_ms: Some(14 * DAY_MS), ..RAW_FOR_A_WEEK };
    let ages = [DownsampleRules::EARLY, DownsampleRules::default()];
    for (rules, downsampling) in
        [RAW_FOR_A_WEEK, hours_only].into_iter().flat_map(|rules| ages.map(|age| (rules, age)))
    {
        for steps in 0..12 {
            let mut bench = HistoryBench::new();
            bench.downsampling = downsampling;
            bench.import("eu", 137, 2 * HOUR_MS);
            bench.import("eu", 2 * HOUR_MS + 20 * 60_000, 4 * HOUR_MS - 90_000);
            for (source, start_ms, end_ms) in [
                ("us", 246, 5 * HOUR_MS),
                ("asia", 4 * HOUR_MS + 1, 6 * HOUR_MS + 600_001),
                ("africa", 6 * HOUR_MS + 600_001, 6 * HOUR_MS + 1_800_000),
            ] {
                for _ in 0..steps {
                    bench.step(rules);
                }
                bench.import(source, start_ms, end_ms);
            }
            bench.settle(rules);
            let all = bench.imported.len();
            let five_minutes = if rules == hours_only { all } else { 0 };
            let missing = [0, FIVE_MINUTES_MS, HOUR_MS].map(|resolution_ms| bench.missing(resolution_ms));
            let hours = if rules == hours_only || downsampling == DownsampleRules::EARLY { 0 } else { all };
            assert_eq!(
                missing,
                [all, five_minutes, hours],
                "{steps} steps between imports, {rules:?}, {downsampling:?}"
            );
        }
    }
}

#[test]
fn a_longer_retention_brings_back_what_a_shorter_one_removed() {
    let for_ever = RetentionRules::default();
    let typo = RetentionRules::from_time(Some(6 * 60_000));
    for steps in 0..4 {
        let mut bench = HistoryBench::new();
        bench.import("eu", 137, 2 * HOUR_MS);
        for _ in 0..steps {
            bench.step(for_ever);
        }
        bench.settle(typo);
        assert_eq!(bench.missing(0), bench.imported.len());
        bench.import("us", 0, 2 * HOUR_MS);
        bench.settle(for_ever);
        let missing = [0, FIVE_MINUTES_MS, HOUR_MS].map(|resolution_ms| bench.missing(resolution_ms));
        assert_eq!(missing, [0; 3], "after {steps} steps");
    }
}

#[test]
fn retired_blocks_stay_for_two_days_if_the_size_limit_has_room() {
    let rules = RetentionRules::from_time(Some(DAY_MS));
    let mut bench = HistoryBench::new();
    bench.import("eu", 0, HOUR_MS);
    bench.settle(rules);
    let given_up = |hours: i64, size_bytes| {
        let rules = RetentionRules { size_bytes, ..rules };
        discarded(&bench.state.catalogue, NOW_MS + hours * HOUR_MS, rules, 48 * HOUR_MS, HOUR_MS)
    };
    // Each of the two blocks has two bytes.
    for (hours, size_bytes, count) in
        [(47, None, 0), (48, None, 1), (47, Some(4), 0), (0, Some(3), 0), (1, Some(3), 1)]
    {
        assert_eq!(given_up(hours, size_bytes).len(), count, "{hours} h, {size_bytes:?}");
    }
    let ids = given_up(48, None);
    let due = |bench: &HistoryBench| deletable(&bench.state.catalogue, TimestampMs::MAX, 0, Some(u64::MAX)).0;
    assert_eq!(due(&bench), []);
    let fence = bench.fence.clone();
    bench.apply(ControlCommand::TombstoneBlocks {
        ids: ids.clone(),
        at_ms: NOW_MS,
        reason: String::new(),
        fence,
    });
    bench.apply(ControlCommand::ReviveBlocks { ids: ids.clone(), fence: bench.fence.clone() });
    assert_eq!(due(&bench).iter().map(|meta| meta.id).collect::<Vec<_>>(), ids, "a discarded block stays so");
}
