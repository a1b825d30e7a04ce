//! Merging with the real control state and an S3 server: the shared setup and ordinary merges. Each module adds one kind of event.

mod crashes;
mod damage;
mod deletes;
mod expiry;
mod store_faults;

use std::collections::BTreeMap;
use std::time::Duration;

use ::tests::control::{CLUSTER, CONTROL_ADDRESS, MemControl};
use ::tests::s3::{ACCESS_KEY, BUCKET, MemS3, REGION, SECRET_KEY};
use block::{BlockInput, BlockReader, BlockSpec, ObjectStoreConfig, S3Config, S3Credentials, S3Options};
use cluster::MemberRole;
use model::{BlockRange, LabelSet, Samples, ShardId, TimeRange};
use object_store::ObjectStore;
use proto::connect::Connector;
use service::ServiceContext;
use session::{ClusterSession, SessionConfig};

use super::*;
use crate::assess::BlockAssessor;
use crate::metrics::CompactorMetrics;
use crate::plan::{ConfiguredRetention, DownsampleAge, DownsampleRules};
use crate::repair::RepairWorker;
use crate::retention::RetentionWorker;

/// The block duration of [`MemControl`].
const WINDOW_MS: i64 = 7_200_000;

/// All samples visible to queries: series and time, with the bits of the value.
type VisibleSamples = BTreeMap<(String, i64), u64>;

struct MergeBench {
    s3: MemS3,
    objects: Arc<dyn ObjectStore>,
    connector: Connector,
    control: MemControl,
    dir: tempfile::TempDir,
    split: SplitLimits,
    published: VisibleSamples,
}

/// A compactor whose steps the test controls.
struct SteppedCompactor {
    context: ServiceContext,
    merger: MergeWorker,
    retention: RetentionWorker,
    repair: RepairWorker,
}

impl MergeBench {
    fn new() -> Self {
        let s3 = MemS3::start().expect("a free port");
        let config = S3Config {
            bucket: BUCKET.to_owned(),
            endpoint: s3.address().to_string(),
            region: Some(REGION.to_owned()),
            insecure: true,
            virtual_hosted: false,
            prefix: String::new(),
            credentials: S3Credentials::Static {
                access_key: ACCESS_KEY.to_owned(),
                secret_key: SECRET_KEY.to_owned(),
                session_token: None,
            },
            options: S3Options::default(),
        };
        let objects = block::open_store(&ObjectStoreConfig::S3(config)).expect("a valid configuration");
        let connector = Connector::default();
        let control = MemControl::start(&connector);
        let dir = tempfile::tempdir().expect("a folder for the test");
        let split = SplitLimits::DEFAULT;
        Self { s3, objects, connector, control, dir, split, published: VisibleSamples::new() }
    }

    fn session(&self, role: MemberRole, name: &str) -> SessionConfig {
        SessionConfig {
            cluster: CLUSTER.into(),
            seeds: vec![CONTROL_ADDRESS.into()],
            role,
            name: name.into(),
            zone: String::new(),
            grpc_address: String::new(),
            http_address: String::new(),
            disk_id: None,
            claimed: None,
            software: cluster::MemberRelease::own(),
        }
    }

    async fn worker(&self, name: &str) -> SteppedCompactor {
        let context = ServiceContext::new("compactor");
        let session = self.session(MemberRole::Compactor, name);
        let session = ClusterSession::new(session, self.connector.clone());
        context.spawn("session", Arc::clone(&session).run(context.shutdown()));
        let session = session.wait_joined().await;
        let config = CompactorConfig {
            interval: Duration::from_millis(5),
            deletion_delay: Duration::ZERO,
            split: self.split,
            ..CompactorConfig::new(
                Arc::clone(&self.objects),
                ConfiguredRetention { raw_ms: Some(0), ..Default::default() },
                self.dir.path().to_owned(),
            )
        };
        let metrics = MergeMetrics::default();
        let retention_metrics = CompactorMetrics::default();
        context.metrics().register(|registry| {
            metrics.register(registry);
            retention_metrics.register(registry);
        });
        let retention =
            RetentionWorker { config: config.clone(), session: session.clone(), metrics: retention_metrics };
        let repair =
            RepairWorker { config: config.clone(), session: session.clone(), metrics: metrics.clone() };
        SteppedCompactor { context, merger: MergeWorker { config, session, metrics }, retention, repair }
    }

    /// Cuts and publishes one window of a shard, as its leader would.
    async fn publish(&mut self, shard: u32, window: i64) -> BlockMeta {
        let range = BlockRange::from_ms(window * WINDOW_MS, (window + 1) * WINDOW_MS);
        let spec = BlockSpec {
            id: BlockId((range.end.0 as u128) << 80 | u128::from(shard)),
            shard: ShardId(shard),
            range,
            level: 0,
            cut_index: window as u64,
            parents: Vec::new(),
            resolution_ms: 0,
            sort_range: model::SortRange::ALL,
            external_labels: BTreeMap::new(),
            metadata: Vec::new(),
        };
        let series: Vec<(LabelSet, Samples)> = (0..3 + window % 2)
            .map(|pod| {
                let shard = shard.to_string();
                let pod_name = pod.to_string();
                let labels = [("__name__", "up"), ("shard", shard.as_str()), ("pod", pod_name.as_str())];
                let mut samples = Samples::default();
                (0..40).for_each(|at| {
                    samples.push(TimestampMs(range.start.0 + at * 15_000 + pod), (at * pod) as f64 * 0.1)
                });
                (LabelSet::from_pairs(labels), samples)
            })
            .collect();
        let inputs = series.iter().map(|(labels, samples)| BlockInput { labels, samples });
        let built = block::build(&spec, inputs).expect("valid series");
        block::upload(&*self.objects, &built).await.expect("the store answers");
        let command = ControlCommand::PublishBlock { meta: Box::new(built.meta.clone()) };
        assert_eq!(self.control.apply(command), ControlResponse::Done);
        for (labels, samples) in series {
            let bits = samples.floats.iter().map(|value| value.to_bits());
            self.published
                .extend(samples.timestamps.iter().map(|time| (labels.to_string(), time.0)).zip(bits));
        }
        built.meta
    }

    /// Reads all active blocks; panics if a sample is in two of them.
    async fn seen(&self) -> VisibleSamples {
        let mut seen = VisibleSamples::new();
        for meta in self.control.state().catalogue.active() {
            let reader: Arc<dyn RangeReader> =
                Arc::new(block::ObjectStoreReader::new(Arc::clone(&self.objects)));
            let reader = BlockReader::open(reader, meta.clone()).await.expect("an active block opens");
            for series in reader.select(&[], TimeRange::ALL, usize::MAX).await.expect("undamaged") {
                let mut samples = Samples::default();
                chunk::read_merged(&series.chunks, TimestampMs::MIN, TimestampMs::MAX, &mut samples)
                    .expect("undamaged");
                for (time, value) in samples.timestamps.into_iter().zip(samples.floats) {
                    let twin = seen.insert((series.labels.to_string(), time.0), value.to_bits());
                    assert_eq!(twin, None, "{} at {time} in {}", series.labels, meta.id);
                }
            }
        }
        seen
    }

    /// Returns `(shard, level, range in windows)` of the active blocks, in order.
    fn active(&self) -> Vec<(u32, u8, i64, i64)> {
        let state = self.control.state();
        let describe = |meta: &BlockMeta| {
            (meta.shard.0, meta.level, meta.range.start.0 / WINDOW_MS, meta.range.end.0 / WINDOW_MS)
        };
        let mut active: Vec<_> = state.catalogue.active().map(describe).collect();
        active.sort_unstable();
        active
    }

    async fn wait_active(&self, expected: &[(u32, u8, i64, i64)]) {
        let key = |meta: &BlockMeta| {
            (meta.shard.0, meta.level, meta.range.start.0 / WINDOW_MS, meta.range.end.0 / WINDOW_MS)
        };
        let is_so = |state: &ControlState| {
            let mut active: Vec<_> = state.catalogue.active().map(key).collect();
            active.sort_unstable();
            active == expected && state.catalogue.jobs().count() == 0
        };
        self.control.wait(is_so).await;
        assert_eq!(self.active(), expected);
    }

    /// Waits until garbage collection has finished, and checks that the store contains exactly the active blocks.
    async fn wait_clean(&self) {
        let is_active = |entry: &Arc<cluster::BlockEntry>| entry.state == BlockState::Active;
        let is_clean = |state: &ControlState| {
            state.catalogue.orphans().next().is_none() && state.catalogue.iter().all(is_active)
        };
        let state = self.control.wait(is_clean).await;
        let metas = state.catalogue.active();
        let keys = metas.flat_map(|meta| [meta.series_object.key.clone(), meta.chunks_object.key.clone()]);
        let mut keys: Vec<String> = keys.collect();
        keys.sort();
        assert_eq!(self.s3.keys(), keys);
    }
}

impl SteppedCompactor {
    fn membership(&self) -> LiveMembership {
        self.merger.session.membership().expect("it has joined")
    }

    /// Runs the compactor on its own.
    fn start(self) -> ServiceContext {
        let context = self.context;
        context.spawn("merge", self.merger.run(context.shutdown()));
        context.spawn("retention", self.retention.run(context.shutdown()));
        context.spawn("repair", self.repair.run(context.shutdown()));
        context
    }

    async fn claim_first(&self, bench: &MergeBench) -> JobClaim {
        let rules = MergeRules {
            block_duration_ms: WINDOW_MS,
            retention: crate::plan::RetentionRules::from_time(None),
            split: self.merger.config.split,
        };
        let order = merges(&bench.control.state().catalogue, rules).remove(0);
        let claim = self.merger.claim(self.membership(), order).await.expect("the control group answers");
        claim.expect("nobody else has it")
    }
}

async fn stop(context: ServiceContext) {
    assert_eq!(context.ready(), Ok(()));
    assert_eq!(context.stop(Duration::from_secs(60)).await, Vec::<String>::new());
}

/// How far the first compactor gets.
#[derive(Clone, Copy, Debug, PartialEq)]
enum JobProgress {
    Claim,
    /// This many parts are merged and uploaded, and the next one is merged.
    Parts(usize),
    Commit,
}

impl SteppedCompactor {
    /// Runs a job up to a step; returns the outputs it would have committed.
    async fn run_until(&self, claim: &JobClaim, reached: JobProgress) -> Vec<MergedBlock> {
        let mut merged = Vec::new();
        if reached == JobProgress::Claim {
            return merged;
        }
        for (output, inputs) in self.merger.parts(claim).await.expect("undamaged inputs") {
            merged.push(self.merger.merge(claim, &output, inputs).await.expect("undamaged inputs"));
            if reached == JobProgress::Parts(merged.len() - 1) {
                break;
            }
            self.merger.upload(claim, &merged[merged.len() - 1]).await.expect("the store answers");
        }
        if reached == JobProgress::Commit {
            let metas = merged.iter().map(|block| block.meta.clone()).collect();
            self.merger.commit(claim, metas).await.expect("it is held");
        }
        merged
    }
}

/// Small enough that the four series of a window become two blocks.
const HALVES: SplitLimits = SplitLimits { series: 3, bytes: u64::MAX, parts: usize::MAX };

#[tokio::test(flavor = "multi_thread")]
async fn days_are_made_of_parts_part_by_part() {
    let mut bench = MergeBench::new();
    bench.split = HALVES;
    let context = bench.worker("c-0").await.start();
    for window in 0..13 {
        bench.publish(1, window).await;
        if window % 4 == 3 {
            bench.control.wait(|state| state.catalogue.active().all(|meta| meta.level > 0)).await;
        }
    }
    bench.wait_active(&[(1, 0, 12, 13), (1, 2, 0, 12), (1, 2, 0, 12)]).await;
    assert_eq!(bench.seen().await, bench.published);
    bench.wait_clean().await;
    stop(context).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_merged_day_has_summaries() {
    let mut bench = MergeBench::new();
    let compactor = bench.worker("c-0").await;
    for window in 0..12 {
        bench.publish(1, window).await;
    }
    let version = bench.control.state().version;
    let mut states = compactor.merger.session.watch();
    states.wait_for(|state| state.version >= version).await.expect("the session lives");
    let claim = compactor.claim_first(&bench).await;
    let merged = compactor.run_until(&claim, JobProgress::Commit).await;
    let meta = &merged[0].meta;
    let found = block::inspect(&*compactor.merger.reader(), meta).await.expect("undamaged");
    assert_eq!((meta.level, found.chunks.key_values[0].1.as_str()), (2, "2"));
    stop(compactor.context).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn several_compactors_share_the_work() {
    let mut bench = MergeBench::new();
    let mut contexts = Vec::new();
    for name in ["c-0", "c-1", "c-2"] {
        contexts.push(bench.worker(name).await.start());
    }
    for window in 0..13 {
        for shard in 1..4 {
            bench.publish(shard, window).await;
        }
    }
    bench
        .wait_active(&[
            (1, 0, 12, 13),
            (1, 2, 0, 12),
            (2, 0, 12, 13),
            (2, 2, 0, 12),
            (3, 0, 12, 13),
            (3, 2, 0, 12),
        ])
        .await;
    assert_eq!(bench.seen().await, bench.published);
    bench.wait_clean().await;
    for context in contexts {
        stop(context).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn blocks_that_a_query_reads_stay_until_it_ends() {
    let mut bench = MergeBench::new();
    let mut inputs = Vec::new();
    for window in 0..4 {
        inputs.push(bench.publish(1, window).await);
    }
    let querying = ServiceContext::new("querier");
    let querier = ClusterSession::new(bench.session(MemberRole::Querier, "q-0"), bench.connector.clone());
    querying.spawn("session", Arc::clone(&querier).run(querying.shutdown()));
    let querier = querier.wait_joined().await;
    let is_known = |state: &Arc<ControlState>| state.catalogue.active().count() == inputs.len();
    querier.watch().wait_for(is_known).await.expect("the session lives");
    let (before, pin) = querier.pin();
    let context = bench.worker("c-0").await.start();
    bench.wait_active(&[(1, 1, 0, 4)]).await;
    let waits = "norn_compactor_blocks_awaiting_queries 4\n";
    // The deletion delay is zero: only the query keeps the blocks.
    while !context.metrics().encode().contains(waits) {
        // A round that finds nothing to do leaves no trace but its metrics.
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    for meta in &inputs {
        assert!(bench.s3.object(&meta.series_object.key).is_some(), "{}", meta.id);
    }
    let reader: Arc<dyn RangeReader> = Arc::new(block::ObjectStoreReader::new(Arc::clone(&bench.objects)));
    for meta in before.catalogue.active() {
        BlockReader::open(Arc::clone(&reader), meta.clone()).await.expect("a long query still reads it");
    }
    drop(pin);
    bench.wait_clean().await;
    assert_eq!(bench.seen().await, bench.published);
    stop(context).await;
    stop(querying).await;
}
