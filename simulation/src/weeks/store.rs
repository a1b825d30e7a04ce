//! The real control state and planners, over blocks and a head that are sets of samples.

use std::collections::{BTreeMap, BTreeSet};

use block::SplitLimits;
use cluster::{
    BlockState, ClusterLevel, ClusterSettings, ControlCommand, ControlResponse, ControlState,
    DeleteAssessment, DeleteId, DeleteOrder, HistoryChange, JobOrder, LeaseFence, MatcherText, MemberRole,
    ShardDelete, ShardMap,
};
use compactor::plan::{self, ConfiguredRetention, DownsampleRules, HOUR_MS, MergeRules};
use model::{BlockId, BlockMeta, BlockRange, Epoch, NodeId, ShardId, TimeRange, TimestampMs};

use super::{Sample, WINDOW_MS};

const SHARD: ShardId = ShardId(1);

/// One shard with its compactor.
pub(super) struct ModelStore {
    pub(super) state: ControlState,
    pub(super) now_ms: TimestampMs,
    objects: BTreeMap<BlockId, BTreeSet<Sample>>,
    head: BTreeSet<Sample>,
    /// The last index of the shard's log.
    index: u64,
    worker: (NodeId, Epoch),
    fence: LeaseFence,
    downsampling: DownsampleRules,
    /// The commit of the claimed job, and its abort.
    job: Option<(ControlCommand, ControlCommand)>,
}

/// The samples up to a resolution.
#[derive(Default)]
pub(super) struct StoreContents {
    /// What queries can read.
    pub(super) readable: BTreeSet<Sample>,
    /// What they read unless they ask for downsampled data.
    pub(super) read_by_default: BTreeSet<Sample>,
    /// What they would read if everything were undone that can be.
    pub(super) restorable: BTreeSet<Sample>,
}

fn masks(order: &DeleteOrder, (series, time_ms): &Sample) -> bool {
    let is_of = |matcher: &MatcherText| matcher.value.parse() == Ok(*series);
    order.range().contains(TimestampMs(*time_ms)) && order.selectors[0].iter().all(is_of)
}

impl ModelStore {
    pub(super) fn new(downsampling: DownsampleRules) -> Self {
        let mut state = ControlState::newest();
        let settings = ClusterSettings {
            name: "weeks".to_owned(),
            uuid: "00".to_owned(),
            external_labels: BTreeMap::new(),
            block_duration_ms: WINDOW_MS,
            out_of_order_window_ms: 0,
            shards: 1,
            replicas: 1,
            exemplars_max: 0,
            bootstrap_level: ClusterLevel::NEWEST,
            out_of_order_is_set: false,
            earlier_labels: None,
        };
        state.apply(ControlCommand::Establish { settings, ingesters: Vec::new() });
        state.apply(ControlCommand::PlaceShards { map: ShardMap::even(vec![Vec::new()]) });
        let joined = state.apply(ControlCommand::Join {
            name: "compactor".to_owned(),
            role: MemberRole::Compactor,
            zone: String::new(),
            grpc_address: String::new(),
            http_address: String::new(),
            disk_id: String::new(),
            claimed: None,
        });
        let ControlResponse::Joined { node, epoch: member_epoch } = joined else { panic!("{joined:?}") };
        let lease = "retention".to_owned();
        let leased = state.apply(ControlCommand::AcquireLease { lease: lease.clone(), node, member_epoch });
        let ControlResponse::Leased { epoch } = leased else { panic!("{leased:?}") };
        Self {
            state,
            now_ms: TimestampMs::ZERO,
            objects: BTreeMap::new(),
            head: BTreeSet::new(),
            index: 0,
            worker: (node, member_epoch),
            fence: LeaseFence { lease, epoch },
            downsampling,
            job: None,
        }
    }

    /// Applies a command; returns whether it was accepted.
    pub(super) fn apply(&mut self, command: ControlCommand) -> bool {
        !matches!(self.state.apply(command), ControlResponse::Refused(_))
    }

    pub(super) fn change(&mut self, change: HistoryChange) -> bool {
        self.apply(ControlCommand::ChangeHistory { change })
    }

    pub(super) fn write(&mut self, sample: Sample, now_ms: i64) {
        self.head.insert(sample);
        self.now_ms = TimestampMs(now_ms);
    }

    pub(super) fn publish(&mut self, start_ms: i64) {
        self.index += 1;
        let samples = std::mem::take(&mut self.head);
        let meta = self.upload(
            BlockId(self.index.into()),
            BlockRange::from_ms(start_ms, start_ms + WINDOW_MS),
            samples,
        );
        assert!(self.apply(ControlCommand::PublishBlock {
            meta: Box::new(BlockMeta { cut_index: self.index, ..meta })
        }));
    }

    fn upload(&mut self, id: BlockId, range: BlockRange, samples: BTreeSet<Sample>) -> BlockMeta {
        let meta = BlockMeta {
            id,
            shard: SHARD,
            range,
            series: 1,
            samples: samples.len() as u64,
            ..BlockMeta::default()
        };
        self.objects.insert(id, samples);
        meta
    }

    /// Deletes one series, or all, in the steps of a querier and a shard's leader.
    pub(super) fn delete(&mut self, id: DeleteId, series: Option<u64>, range: TimeRange) {
        let at_ms = self.now_ms;
        let matcher =
            |series: u64| MatcherText { name: "s".to_owned(), op: "=".to_owned(), value: series.to_string() };
        let selectors = vec![series.map(matcher).into_iter().collect()];
        let order = DeleteOrder { id, selectors, labels: None, start_ms: range.start, end_ms: range.end };
        assert!(self.change(HistoryChange::OpenDelete { order: order.clone(), at_ms }));
        self.index += 1;
        let masked: BTreeSet<Sample> = self.head.extract_if(.., |sample| masks(&order, sample)).collect();
        if let Some(first_ms) = masked.iter().map(|(_, time_ms)| *time_ms).min() {
            let meta =
                self.upload(BlockId(self.index.into()), BlockRange::from_ms(first_ms, at_ms.0), masked);
            assert!(self.change(HistoryChange::ReserveCopy { block: meta.id, at_ms }));
            assert!(self.change(HistoryChange::KeepCopy { delete: id, meta: Box::new(meta), at_ms }));
        }
        let shards = vec![ShardDelete {
            shard: SHARD,
            index: self.index,
            frozen_until_ms: None,
            published_until_ms: None,
        }];
        assert!(self.apply(ControlCommand::RequestDelete { order, shards, at_ms }));
    }

    pub(super) fn assess_deletes(&mut self) {
        let catalogue = &self.state.catalogue;
        let notes =
            catalogue.active().flat_map(|meta| catalogue.deletes_of(meta.id).map(|order| (meta.id, order)));
        let assess = |(block, order): (BlockId, &DeleteOrder)| {
            let samples = self.objects[&block].iter().filter(|sample| masks(order, sample)).count() as u64;
            DeleteAssessment { block, delete: order.id, samples }
        };
        let found = notes.map(assess).collect();
        self.apply(ControlCommand::AssessDeletes { found });
    }

    fn next_order(&self) -> Option<JobOrder> {
        let catalogue = &self.state.catalogue;
        let retention = self.state.retention?.rules;
        let rules = MergeRules { block_duration_ms: WINDOW_MS, retention, split: SplitLimits::DEFAULT };
        let merge = plan::merges(catalogue, rules).into_iter().next();
        let downsampling = || {
            plan::downsamplings(catalogue, self.downsampling, retention, &BTreeSet::new()).into_iter().next()
        };
        merge.or_else(downsampling).or_else(|| plan::rewrites(catalogue, &[]).into_iter().next())
    }

    /// Claims the next job, if there is one, and writes its output.
    pub(super) fn claim_job(&mut self) {
        let Some(order) = self.next_order() else { return };
        let (node, member_epoch) = self.worker;
        let claimed = self.state.apply(ControlCommand::ClaimJob { order: order.clone(), node, member_epoch });
        let ControlResponse::Claimed { job, epoch, outputs, deletes } = claimed else { return };
        let inputs: Vec<&BlockMeta> =
            self.state.catalogue.active().filter(|meta| order.inputs.contains(&meta.id)).collect();
        let hull = |a: BlockRange, b: BlockRange| BlockRange::new(a.start.min(b.start), a.end.max(b.end));
        let merged = inputs.iter().map(|input| input.range).reduce(hull).expect("there are inputs");
        let (range, resolution_ms) =
            order.downsample.map_or((merged, inputs[0].resolution_ms), |to| (to.window, to.resolution_ms));
        let cut_index = inputs.iter().map(|input| input.cut_index).min().unwrap_or_default();
        let mut samples = BTreeSet::new();
        for input in &order.inputs {
            let is_deleted = |sample| {
                deletes.iter().any(|delete| delete.inputs.contains(input) && masks(&delete.order, sample))
            };
            samples.extend(
                self.objects[input]
                    .iter()
                    .filter(|sample| range.contains(TimestampMs(sample.1)) && !is_deleted(sample)),
            );
        }
        let meta = BlockMeta {
            resolution_ms,
            cut_index,
            level: order.level,
            ..self.upload(outputs[0], range, samples)
        };
        let outputs = [meta].into_iter().filter(|meta| meta.samples > 0).collect();
        let commit = ControlCommand::CommitJob { job, epoch, outputs, at_ms: self.now_ms };
        self.job = Some((commit, ControlCommand::AbortJob { job, epoch, bad: Vec::new() }));
    }

    pub(super) fn commit_job(&mut self) {
        if let Some((commit, abort)) = self.job.take()
            && !self.apply(commit)
        {
            self.apply(abort);
        }
    }

    /// Runs a round of retention, and deletes the objects that it allows to, without any delay.
    pub(super) fn retain(&mut self, configured: &ConfiguredRetention) {
        for command in
            plan::retention_round(&self.state, Some(configured), self.now_ms, HOUR_MS, &self.fence).commands
        {
            assert!(self.apply(command));
        }
        let (due, _) = plan::deletable(&self.state.catalogue, self.now_ms, 0, Some(u64::MAX));
        let ids: Vec<BlockId> = due.iter().map(|meta| meta.id).collect();
        self.objects.retain(|id, _| !ids.contains(id));
        assert!(self.apply(ControlCommand::PurgeBlocks { ids, fence: self.fence.clone() }));
    }

    pub(super) fn content(&self, block: BlockId) -> &BTreeSet<Sample> {
        &self.objects[&block]
    }

    /// Returns the samples in blocks of at most this resolution.
    pub(super) fn contents(&self, resolution_ms_max: i64) -> StoreContents {
        let catalogue = &self.state.catalogue;
        let mut contents = StoreContents::default();
        for entry in catalogue
            .iter()
            .filter(|entry| entry.is_needed() && entry.meta.resolution_ms <= resolution_ms_max)
        {
            let orders: Vec<&DeleteOrder> = catalogue.deletes_of(entry.meta.id).collect();
            let needed = if entry.meta.resolution_ms == 0 {
                Some(entry.meta.range)
            } else {
                catalogue.only_copy(&entry.meta)
            };
            for sample in self.objects.get(&entry.meta.id).into_iter().flatten() {
                let masking = || orders.iter().filter(|order| masks(order, sample));
                if masking().all(|order| catalogue.is_undoable(order.id)) {
                    contents.restorable.insert(*sample);
                }
                if entry.state == BlockState::Active && masking().next().is_none() {
                    contents.readable.insert(*sample);
                    if needed.is_some_and(|times| times.contains(TimestampMs(sample.1))) {
                        contents.read_by_default.insert(*sample);
                    }
                }
            }
        }
        contents
    }
}
