//! Queries answer the same with and without earlier results and summaries, whatever happens to the samples in between.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use cluster::{
    ControlCommand, ControlResponse, DeleteId, DeleteOrder, DownsamplingOrder, ImportUnit, JobOrder,
    LeaseFence, MatcherText, MemberRole, ShardDelete,
};
use model::{BlockId, BlockMeta, BlockRange, Epoch, LabelSet, NodeId, ShardId, TimestampMs};
use promql::{Engine, EngineConfig};

use crate::QuerierConfig;
use crate::tests::support::peer::{PeerChange, PeerPart, TestPeer};
use crate::tests::support::{TestCluster, block};

/// The last two are of a second metric.
const SERIES: u64 = 9;
/// These two are in the world's unit of time.
const WINDOW: i64 = 50;
const INTERVAL: i64 = 10;
const SHARDS_MAX: usize = 5;
/// Changes, each followed by queries.
const ROUNDS: usize = 120;

const QUERIES: [&str; 15] = [
    "m",
    "sum(rate(m[30s]))",
    "avg by (g) (m)",
    "sum by (g) (increase(m[40s])) / on(g) count by (g) (m)",
    "topk(2, m)",
    "quantile(0.7, m)",
    "absent(m{i=\"3\"})",
    "m offset 20s",
    "max_over_time(sum(m)[40s:5s])",
    "m - on() group_left() sum(m @ 90)",
    "rate(m[1m] @ end())",
    "avg_over_time(m[1m])",
    "{g=\"1\"}",
    "count(m) or n",
    "{__name__=~\"m|n\"}",
];

/// As they are written in a URL.
const WINDOWS: [&str; 6] = [
    "sum_over_time(count(m)[5h:5m])",
    "increase(m[5h])",
    "count_over_time(m[4h])",
    "max(max_over_time(m[8h]))/sum(m)",
    "count_over_time(%7Bg%3D%221%22%7D[4h])",
    "changes(n[5h])",
];

/// The samples of some series.
type Held = BTreeMap<LabelSet, BTreeMap<i64, f64>>;

fn part(held: &Held) -> PeerPart {
    let series = held.iter().filter(|(_, samples)| !samples.is_empty());
    let series = series.map(|(labels, samples)| (labels.clone(), samples.clone().into_iter().collect()));
    PeerPart { series: series.collect(), ..PeerPart::default() }
}

struct World {
    cluster: TestCluster,
    ingester: Arc<TestPeer>,
    gateway: Arc<TestPeer>,
    /// A member that works on blocks.
    compactor: (NodeId, Epoch),
    heads: BTreeMap<u32, Held>,
    blocks: BTreeMap<BlockId, (BlockMeta, Held)>,
    /// Shards with imported blocks: their blocks stay as they are.
    imported: Vec<u32>,
    /// All distances in time are multiples of it.
    unit_ms: i64,
    now_ms: i64,
    random: u64,
    changes: u128,
}

impl World {
    async fn new(seed: u64, unit_ms: i64) -> Self {
        let usual = EngineConfig::default();
        let has_tiny_slices = seed.is_multiple_of(2);
        let engine = EngineConfig {
            slice_ms: if has_tiny_slices { Some(2 * 3_600_000) } else { usual.slice_ms },
            slice_bytes: if has_tiny_slices { 1 } else { usual.slice_bytes },
            result_cache_bytes_max: 1 << 20,
            result_cache_samples_min: 0,
            summary_cache_bytes_max: 1 << 20,
            ..usual
        };
        let config = QuerierConfig { engine: Engine::new(engine), ..QuerierConfig::default() };
        let cluster = TestCluster::found(config, &[]).await;
        let ingester = Arc::new(TestPeer::default());
        let gateway = Arc::new(TestPeer::default());
        cluster.serve("ingester-1", &ingester);
        cluster.serve("ingester-2", &ingester);
        cluster.add_gateway("gateway-0", &gateway);
        let node = cluster.control.add_member(MemberRole::Compactor, "compactor-0", "compactor-0");
        cluster.settle().await;
        let epoch = cluster.session.state().members[&node].epoch;
        Self {
            cluster,
            ingester,
            gateway,
            compactor: (node, epoch),
            heads: [(1, Held::new()), (2, Held::new())].into(),
            blocks: BTreeMap::new(),
            imported: Vec::new(),
            unit_ms,
            now_ms: 0,
            random: seed,
            changes: 1,
        }
    }

    fn below(&mut self, end: u64) -> u64 {
        self.random ^= self.random << 13;
        self.random ^= self.random >> 7;
        self.random ^= self.random << 17;
        (self.random >> 11) % end
    }

    /// Returns a time span that is shorter than this many units.
    fn span_ms(&mut self, units: u64) -> i64 {
        self.below(units * self.unit_ms as u64) as i64
    }

    fn any_series(&mut self) -> LabelSet {
        let number = self.below(SERIES);
        Self::series(number)
    }

    fn series(number: u64) -> LabelSet {
        let i = number.to_string();
        let g = (number % 3).to_string();
        LabelSet::from_pairs([
            ("__name__", if number < SERIES - 2 { "m" } else { "n" }),
            ("g", &g),
            ("i", &i),
        ])
    }

    fn shard_of(&self, labels: &LabelSet, time_ms: i64) -> u32 {
        let state = self.cluster.session.state();
        state.shard_map.router().shard_of(labels.stable_hash(), TimestampMs(time_ms)).expect("placed").0
    }

    /// Returns the time from which a shard's head takes samples.
    fn head_from_ms(&self, shard: u32) -> i64 {
        let state = self.cluster.session.state();
        let begun_ms = state.shard_map.begun_ms(ShardId(shard)).expect("it has a head");
        state.catalogue.published_until_ms(ShardId(shard)).max(begun_ms).0.max(0)
    }

    /// Adds a sample, unless its window is published.
    fn append(&mut self, labels: LabelSet, time_ms: i64) {
        let shard = self.shard_of(&labels, time_ms);
        if time_ms < self.head_from_ms(shard) {
            return;
        }
        let value = self.below(1000) as f64 / 7.0;
        let metric = Some(labels.metric_name().to_owned());
        let samples = self.heads.get_mut(&shard).expect("it has begun").entry(labels).or_default();
        samples.entry(time_ms).or_insert(value);
        self.ingester.changes.lock().entry(shard).or_default().push(PeerChange { metric, time_ms });
    }

    /// Returns the raw blocks of a shard, in the order of time.
    fn raw(&self, shard: u32) -> Vec<BlockMeta> {
        let metas = self.blocks.values().map(|(meta, _)| meta);
        let mut raw: Vec<_> =
            metas.filter(|meta| meta.shard.0 == shard && meta.resolution_ms == 0).cloned().collect();
        raw.sort_by_key(|meta| meta.range.start);
        raw
    }

    /// Changes something, mostly by new samples.
    async fn change(&mut self) {
        self.changes += 1;
        let shard = 1 + self.below(self.heads.len() as u64) as u32;
        match self.below(64) {
            0..=4 => {
                let series = self.any_series();
                let time_ms = self.now_ms - self.span_ms(200);
                self.append(series, time_ms);
            }
            5 => self.delete(),
            6 | 7 => self.publish(shard),
            8 => self.merge(shard, None),
            9 => self.merge(shard, Some(INTERVAL * self.unit_ms)),
            10 => self.import(),
            11 => self.retire(shard),
            12 => {
                self.ingester.restarts.fetch_add(1, Ordering::Relaxed);
                self.ingester.changes.lock().clear();
            }
            13..=17 => self.split(),
            _ => {
                self.now_ms += 5 * self.unit_ms;
                // Some targets do not answer.
                let silent = self.below(3 * SERIES);
                (0..SERIES)
                    .filter(|series| *series != silent)
                    .for_each(|series| self.append(Self::series(series), self.now_ms));
            }
        }
        let heads = self.heads.iter().map(|(shard, held)| (*shard, part(held)));
        *self.ingester.shards.lock() = heads.collect();
        let blocks = self.blocks.iter().map(|(id, (_, held))| (id.to_string(), part(held)));
        *self.gateway.blocks.lock() = blocks.collect();
        self.cluster.settle().await;
    }

    fn delete(&mut self) {
        let labels = self.any_series();
        let start_ms = (self.now_ms - self.span_ms(250)).max(0);
        let end_ms = start_ms + 30 * self.unit_ms;
        for held in self.heads.values_mut().chain(self.blocks.values_mut().map(|(_, held)| held)) {
            if let Some(samples) = held.get_mut(&labels) {
                samples.retain(|time_ms, _| !(start_ms..=end_ms).contains(time_ms));
            }
        }
        let mut changes = self.ingester.changes.lock();
        self.heads.keys().for_each(|shard| {
            changes.entry(*shard).or_default().push(PeerChange { metric: None, time_ms: start_ms })
        });
        let selector =
            vec![MatcherText { name: "i".to_owned(), op: "=".to_owned(), value: labels.get("i").to_owned() }];
        let order = DeleteOrder {
            id: DeleteId(self.changes),
            labels: None,
            selectors: vec![selector],
            start_ms: TimestampMs(start_ms),
            end_ms: TimestampMs(end_ms),
        };
        let index = self.changes as u64;
        let taken = |shard: &u32| ShardDelete {
            shard: ShardId(*shard),
            index,
            frozen_until_ms: None,
            published_until_ms: None,
        };
        let shards = self.heads.keys().map(taken).collect();
        self.cluster.control.apply(ControlCommand::RequestDelete { order, shards, at_ms: TimestampMs(0) });
    }

    fn publish(&mut self, shard: u32) {
        let start_ms = self.head_from_ms(shard);
        let end_ms = start_ms + WINDOW * self.unit_ms;
        if self.now_ms < end_ms + WINDOW * self.unit_ms / 2 {
            return;
        }
        let ControlCommand::PublishBlock { meta } = block(self.changes, shard, start_ms, end_ms) else {
            unreachable!("the command publishes a block")
        };
        let mut published = Held::new();
        for (labels, samples) in self.heads.get_mut(&shard).expect("it has begun") {
            let later = samples.split_off(&end_ms);
            published.insert(labels.clone(), std::mem::replace(samples, later));
        }
        let meta = BlockMeta { samples: 1000, ..*meta };
        self.blocks.insert(meta.id, (meta.clone(), published));
        self.cluster.control.apply(ControlCommand::PublishBlock { meta: Box::new(meta) });
    }

    /// Begins the shard of an unfinished split with the next window, or else splits a shard that has series.
    fn split(&mut self) {
        if let Some((shard, _)) = self.cluster.session.state().shard_map.unfinished() {
            let window_ms = WINDOW * self.unit_ms;
            let from_ms = TimestampMs((self.now_ms / window_ms + 1) * window_ms);
            self.heads.insert(shard.0, Held::new());
            self.cluster.control.apply(ControlCommand::BeginShard { shard, from_ms });
        } else if self.heads.len() < SHARDS_MAX {
            let labels = self.any_series();
            self.cluster.control.apply(ControlCommand::SplitShard {
                parent: ShardId(self.shard_of(&labels, i64::MAX)),
                shard: ShardId(self.heads.len() as u32 + 1),
                replicas: vec![NodeId(1), NodeId(2)],
            });
        }
    }

    /// Merges the first two blocks of a shard, or downsamples the first one.
    fn merge(&mut self, shard: u32, resolution_ms: Option<i64>) {
        let has_intervals = |meta: &BlockMeta| {
            let intervals = self.blocks.values().filter(|(other, _)| other.resolution_ms > 0);
            intervals
                .into_iter()
                .any(|(other, _)| other.shard == meta.shard && other.range.overlaps(&meta.range.closed()))
        };
        let raw: Vec<BlockMeta> = self.raw(shard).into_iter().filter(|meta| !has_intervals(meta)).collect();
        let count = if resolution_ms.is_some() { 1 } else { 2 };
        if raw.len() < count || self.imported.contains(&shard) {
            return;
        }
        let inputs = &raw[..count];
        let range = BlockRange { start: inputs[0].range.start, end: inputs[count - 1].range.end };
        let mut ids: Vec<BlockId> = inputs.iter().map(|meta| meta.id).collect();
        ids.sort();
        let downsample =
            resolution_ms.map(|resolution_ms| DownsamplingOrder { resolution_ms, window: range });
        let level = 1 + inputs.iter().map(|meta| meta.level).max().unwrap_or(0);
        let order = JobOrder { inputs: ids.clone(), level, outputs: 1, downsample, expiry: None };
        let (node, member_epoch) = self.compactor;
        let claim = ControlCommand::ClaimJob { order, node, member_epoch };
        let ControlResponse::Claimed { job, epoch, outputs, .. } = self.cluster.control.apply(claim) else {
            panic!("the job is free")
        };
        let mut merged = Held::new();
        for (labels, samples) in ids.iter().flat_map(|id| self.blocks[id].1.clone()) {
            merged.entry(labels).or_default().extend(samples);
        }
        // The peer reads all blocks that it is asked for, so intervals hold what the raw block has.
        if resolution_ms.is_none() {
            ids.iter().for_each(|id| drop(self.blocks.remove(id)));
        }
        let resolution_ms = resolution_ms.unwrap_or(0);
        let meta = BlockMeta { id: outputs[0], range, level, resolution_ms, ..inputs[0].clone() };
        self.blocks.insert(meta.id, (meta.clone(), merged));
        self.cluster.control.apply(ControlCommand::CommitJob {
            job,
            epoch,
            outputs: vec![meta],
            at_ms: TimestampMs(0),
        });
    }

    /// Adds a block with a sample of long ago.
    fn import(&mut self) {
        let labels = self.any_series();
        let start_ms = (self.now_ms - self.span_ms(250)).max(0);
        let shard = self.shard_of(&labels, start_ms);
        let range = BlockRange::from_ms(start_ms, start_ms + 1);
        let unit = ImportUnit { source: self.changes.to_string(), range };
        let (node, member_epoch) = self.compactor;
        let claim = ControlCommand::ClaimImport { unit: unit.clone(), outputs: 1, node, member_epoch };
        let ControlResponse::ImportClaimed { epoch, outputs } = self.cluster.control.apply(claim) else {
            panic!("the unit is new")
        };
        let ControlCommand::PublishBlock { meta } = block(outputs[0].0, shard, start_ms, start_ms + 1) else {
            unreachable!("the command publishes a block")
        };
        let meta = BlockMeta { cut_index: 0, ..*meta };
        self.blocks.insert(meta.id, (meta.clone(), [(labels, [(start_ms, 0.5)].into())].into()));
        self.imported.push(shard);
        self.cluster.control.apply(ControlCommand::CommitImport {
            unit,
            epoch,
            blocks: vec![meta],
            at_ms: TimestampMs(0),
        });
    }

    /// Deletes the first block of a shard, as retention does.
    fn retire(&mut self, shard: u32) {
        let Some(first) = self.raw(shard).into_iter().next() else { return };
        let (node, member_epoch) = self.compactor;
        let lease = "retention".to_owned();
        let acquire = ControlCommand::AcquireLease { lease: lease.clone(), node, member_epoch };
        let ControlResponse::Leased { epoch } = self.cluster.control.apply(acquire) else {
            panic!("nobody else wants the lease")
        };
        let fence = LeaseFence { lease, epoch };
        let ids = vec![first.id];
        let reason = String::new();
        self.cluster.control.apply(ControlCommand::TombstoneBlocks {
            ids,
            at_ms: TimestampMs(0),
            reason,
            fence,
        });
        self.blocks.remove(&first.id);
    }

    /// Asks a query with and without earlier results.
    async fn check(&mut self, seed: u64) {
        // Few at a time, so that they hit earlier results.
        let query = QUERIES[(3 * seed + self.below(3)) as usize % QUERIES.len()];
        let escapes = [(' ', "%20"), ('"', "%22"), ('{', "%7B"), ('}', "%7D"), ('=', "%3D"), ('|', "%7C")];
        let escaped = escapes.iter().fold(query.to_owned(), |query, (c, escaped)| query.replace(*c, escaped));
        let step = [5, 15, 60][self.below(3) as usize];
        let end = self.now_ms / 1000 / step * step;
        let start = end - [60, 240][self.below(2) as usize];
        let path = format!("query_range?query={escaped}&start={start}&end={end}&step={step}");
        let (_, expected) = self.cluster.fetch(&format!("{path}&nocache=1")).await;
        let (_, found) = self.cluster.fetch(&path).await;
        assert_eq!(found, expected, "seed {seed}: {query} from {start} to {end} by {step}");
    }

    /// Asks long windows with and without summaries.
    async fn check_windows(&self, seed: u64) {
        for query in WINDOWS {
            let path = format!("query?query={query}&time={}", self.now_ms / 1000);
            let (_, expected) = self.cluster.fetch(&format!("{path}&nocache=1")).await;
            assert_eq!(self.cluster.fetch(&path).await.1, expected, "seed {seed}: {path}");
        }
    }

    fn counter(&self, name: &str) -> usize {
        let metrics = self.cluster.context.metrics().encode();
        let value = metrics.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' '));
        value.expect("it is counted").parse().expect("a number")
    }
}

#[tokio::test]
async fn earlier_results_do_not_show() {
    // Each seed asks three of the queries.
    for seed in 1..=QUERIES.len() as u64 / 3 {
        let mut world = World::new(seed, 1000).await;
        for _ in 0..ROUNDS {
            world.change().await;
            world.check(seed).await;
            world.check(seed).await;
        }
        let hits = world.counter("norn_query_result_cache_hits_total");
        assert!(hits > ROUNDS / 3, "seed {seed}: earlier results were used {hits} times only");
        let has_moved = |labels| world.shard_of(&labels, 0) != world.shard_of(&labels, world.now_ms);
        assert!((0..SERIES).map(World::series).any(has_moved), "seed {seed}: no split moved a series");
    }
}

#[tokio::test]
async fn summaries_do_not_show() {
    for seed in 1..=3 {
        // A sample comes every seven and a half minutes.
        let mut world = World::new(seed, 90_000).await;
        for _ in 0..ROUNDS {
            world.change().await;
            world.check_windows(seed).await;
        }
        let hits = world.counter("norn_query_summary_cache_hits_total");
        assert!(hits > ROUNDS, "seed {seed}: summaries were used {hits} times only");
    }
}
