//! A gateway with in-memory objects, called through its gRPC client.

use std::collections::BTreeMap;
use std::path::Path;

use block::{BlockInput, BlockSpec, BuiltBlock};
use cluster::{ClusterSettings, ControlCommand, ControlResponse, ControlState, LeaseFence, MemberRole};
use model::{
    BlockId, BlockMeta, BlockRange, Epoch, LabelSet, MetricMetadata, MetricType, NodeId, Samples, ShardId,
    SortKey, TimestampMs,
};
use object_store::memory::InMemory;
use object_store::{ObjectStoreExt, path::Path as ObjectPath};
use prometheus_client::metrics::counter::Counter;
use proto::connect::{Channel, Connector};
use proto::store::scope::Of;
use proto::store::store_client::StoreClient;
use proto::store::{BlockScope, LabelsRequest, Matcher, Scope, SelectRequest, Selector, ShardScope};
use tokio::sync::watch;
use tonic::{Code, Status};

use super::*;

mod cache;
mod damage;
mod memory;
mod requests;

use crate::metrics::{DamageLabel, ResultLabel};

const HOUR_MS: i64 = 3_600_000;
const STEP_MS: i64 = 15_000;

/// A gateway with its catalogue, objects and client.
struct GatewayBench {
    gateway: Gateway,
    catalogue: watch::Sender<Arc<ControlState>>,
    objects: Arc<dyn ObjectStore>,
    metrics: GatewayMetrics,
    client: StoreClient<Channel>,
}

/// Name of the tested gateway.
const OWN: &str = "own";

fn engine() -> Engine {
    Engine::new(promql::EngineConfig::default())
}

fn labels(metric: &str, pod: usize) -> LabelSet {
    LabelSet::from_pairs([("__name__", metric.to_owned()), ("pod", format!("pod-{pod:03}"))])
}

/// Irregular values, so that blocks do not compress to nothing.
fn value(pod: usize, time: i64) -> f64 {
    let bits = (pod as u64 ^ (time as u64) << 16).wrapping_mul(0x9e37_79b9_7f4a_7c15);
    f64::from_bits(bits >> 2 | 1 << 60)
}

fn samples(pod: usize, range: BlockRange) -> Vec<(i64, f64)> {
    let times = (range.start.0..range.end.0).step_by(STEP_MS as usize);
    times.map(|time| (time, value(pod, time))).collect()
}

/// A block of one hour with one metric and this many pods.
fn block_of(hour: i64, metric: &str, pods: usize) -> BuiltBlock {
    block_with_labels(hour, metric, pods, |pod| labels(metric, pod))
}

/// Like [`block_of`], with the labels that `labels_of` gives each pod.
fn block_with_labels(
    hour: i64,
    metric: &str,
    pods: usize,
    labels_of: impl Fn(usize) -> LabelSet,
) -> BuiltBlock {
    let range = BlockRange::from_ms(hour * HOUR_MS, (hour + 1) * HOUR_MS);
    let spec = BlockSpec {
        id: BlockId((range.end.0 as u128) << 80 | 7),
        // In several shards, so that several gateways own some.
        shard: ShardId(1 + hour as u32 % 8),
        range,
        level: 0,
        cut_index: 1,
        parents: Vec::new(),
        resolution_ms: 0,
        sort_range: model::SortRange::ALL,
        external_labels: BTreeMap::new(),
        metadata: vec![MetricMetadata {
            family: metric.to_owned(),
            metric_type: MetricType::Gauge,
            ..Default::default()
        }],
    };
    let series: Vec<(LabelSet, Samples)> = (0..pods)
        .map(|pod| {
            let mut all = Samples::default();
            samples(pod, range)
                .into_iter()
                .for_each(|(time_ms, value)| all.push(TimestampMs(time_ms), value));
            (labels_of(pod), all)
        })
        .collect();
    let inputs = series.iter().map(|(labels, samples)| BlockInput { labels, samples });
    block::build(&spec, inputs).expect("valid input")
}

impl GatewayBench {
    async fn new(config: GatewayConfig) -> Self {
        Self::over(config, Arc::new(InMemory::new()), Arc::default()).await
    }

    /// Creates another gateway with the same objects and catalogue, as after a restart.
    async fn restarted(&self, config: GatewayConfig) -> Self {
        Self::over(config, Arc::clone(&self.objects), self.catalogue.borrow().clone()).await
    }

    async fn over(config: GatewayConfig, objects: Arc<dyn ObjectStore>, state: Arc<ControlState>) -> Self {
        Self::with_engine(config, objects, state, engine()).await
    }

    async fn with_engine(
        config: GatewayConfig,
        objects: Arc<dyn ObjectStore>,
        state: Arc<ControlState>,
        engine: Engine,
    ) -> Self {
        let (catalogue, receiver) = watch::channel(state);
        let copy = CatalogueCopy::new(std::future::ready(receiver));
        let store = Arc::clone(&objects);
        let gateway =
            Gateway::over(config, &ServiceContext::new("gateway"), copy, OWN.to_owned(), store, engine)
                .await
                .expect("valid");
        gateway.service.blocks.cache_dir().iter().for_each(|cache| cache.take_over());
        let connector = Connector::default();
        connector.serve_in_process("gateway:1", gateway.grpc_routes());
        let client = StoreClient::new(connector.channel("gateway:1").expect("an address"));
        let client = client.max_decoding_message_size(MESSAGE_BYTES_MAX);
        Self { catalogue, objects, metrics: gateway.service.metrics.clone(), client, gateway }
    }

    async fn publish(&self, built: &BuiltBlock) {
        block::upload(&*self.objects, built).await.expect("memory");
        self.add_to_catalogue(&built.meta);
    }

    fn apply(&self, command: ControlCommand) -> ControlResponse {
        let mut next = ControlState::clone(&self.catalogue.borrow());
        let response = next.apply(command);
        self.catalogue.send_replace(Arc::new(next));
        response
    }

    fn add_to_catalogue(&self, meta: &BlockMeta) {
        assert_eq!(
            self.apply(ControlCommand::PublishBlock { meta: Box::new(meta.clone()) }),
            ControlResponse::Done
        );
    }

    fn found(&self) {
        let settings = ClusterSettings {
            name: "test".into(),
            uuid: String::new(),
            external_labels: BTreeMap::new(),
            block_duration_ms: HOUR_MS,
            out_of_order_window_ms: 0,
            shards: 1,
            replicas: 1,
            exemplars_max: 0,
            bootstrap_level: cluster::ClusterLevel::NEWEST,
            out_of_order_is_set: false,
            earlier_labels: None,
        };
        assert_eq!(
            self.apply(ControlCommand::Establish { settings, ingesters: vec![] }),
            ControlResponse::Done
        );
    }

    fn join(&self, role: MemberRole, name: &str) -> (NodeId, Epoch) {
        let join = ControlCommand::Join {
            name: name.to_owned(),
            role,
            zone: String::new(),
            grpc_address: String::new(),
            http_address: String::new(),
            disk_id: String::new(),
            claimed: None,
        };
        let ControlResponse::Joined { node, epoch } = self.apply(join) else {
            panic!("the cluster is founded")
        };
        (node, epoch)
    }

    /// Tombstones a block under a lease, like a compactor.
    fn tombstone(&self, meta: &BlockMeta) {
        if self.catalogue.borrow().settings.is_none() {
            self.found();
        }
        let (node, epoch) = self.join(MemberRole::Compactor, "c1");
        let lease = "retention".to_owned();
        let acquire = ControlCommand::AcquireLease { lease: lease.clone(), node, member_epoch: epoch };
        let ControlResponse::Leased { epoch } = self.apply(acquire) else { panic!("nobody else holds it") };
        let fence = LeaseFence { lease, epoch };
        let ids = vec![meta.id];
        let tombstone =
            ControlCommand::TombstoneBlocks { ids, at_ms: TimestampMs(1), reason: "retention".into(), fence };
        assert_eq!(self.apply(tombstone), ControlResponse::Done);
    }

    /// Runs a select and decodes the response; also returns the sizes of the frames.
    async fn select(
        &self,
        request: SelectRequest,
    ) -> Result<(BTreeMap<LabelSet, Vec<(i64, f64)>>, Vec<usize>), Status> {
        let mut frames = self.client.clone().select(request).await?.into_inner();
        let mut response = BTreeMap::new();
        let mut sizes = Vec::new();
        let mut last = None;
        while let Some(frame) = frames.message().await? {
            sizes.push(frame.data.len());
            for (labels, chunks) in
                proto::frame::read_frame(frame, |chunk| chunk.data).expect("columns that fit")
            {
                let labels = LabelSet::from_bytes(&labels).expect("a label set");
                assert!(last < Some(labels.clone()), "series come in label order, each once");
                last = Some(labels.clone());
                let mut samples = Samples::default();
                for chunk in &chunks {
                    chunk::decode(chunk, &mut samples).expect("whole");
                }
                response.insert(
                    labels,
                    samples.timestamps.into_iter().map(|time| time.0).zip(samples.floats).collect(),
                );
            }
        }
        Ok((response, sizes))
    }

    fn store_reads(&self) -> u64 {
        self.metrics.store.reads.get_or_create(&ResultLabel { result: "ok" }).get()
    }

    /// Returns the number of reads answered by memory, by disk, and by neither.
    fn cache_reads(&self) -> [u64; 3] {
        let CacheMetrics { memory_hits, disk_hits, misses, .. } = &self.metrics.cache;
        [memory_hits, disk_hits, misses].map(Counter::get)
    }
}

fn scope(metas: &[&BlockMeta], version: u64) -> Option<Scope> {
    let ids = metas.iter().map(|meta| meta.id.to_string()).collect();
    Some(Scope {
        catalogue_version: version,
        for_rule: false,
        for_grafana_rule: false,
        small_series_max: 0,
        of: Some(Of::Blocks(BlockScope { ids, small_series_max: 0 })),
    })
}

fn select_all(metas: &[&BlockMeta]) -> SelectRequest {
    SelectRequest { scope: scope(metas, 0), start_ms: 0, end_ms: 100 * HOUR_MS, ..Default::default() }
}

fn with_cache(dir: &Path) -> GatewayConfig {
    GatewayConfig { cache_dir: Some(dir.to_owned()), ..Default::default() }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn blocks_are_merged_in_label_order_and_sent_in_bounded_frames() {
    let bench = GatewayBench::new(GatewayConfig::default()).await;
    let first = block_of(4, "a", 1500);
    let second = block_of(5, "b", 3);
    bench.publish(&first).await;
    bench.publish(&second).await;
    let (response, sizes) = bench.select(select_all(&[&second.meta, &first.meta])).await.expect("healthy");
    let of = |metric: &str, pods: usize, range| {
        (0..pods).map(|pod| (labels(metric, pod), samples(pod, range))).collect::<BTreeMap<_, _>>()
    };
    let mut expected = of("a", 1500, first.meta.range);
    expected.extend(of("b", 3, second.meta.range));
    assert!(response == expected);
    assert!(sizes.len() > 1, "{sizes:?}");
    assert!(sizes.iter().all(|size| *size < 1 << 21), "{sizes:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn one_series_of_two_blocks_has_the_chunks_of_both_in_time_order() {
    let bench = GatewayBench::new(GatewayConfig::default()).await;
    let early = block_of(4, "a", 3);
    let late = block_of(5, "a", 2);
    bench.publish(&early).await;
    bench.publish(&late).await;
    let pod = Matcher { name: "pod".into(), value: "pod-001".into(), ..Default::default() };
    let request = SelectRequest { matchers: vec![pod], ..select_all(&[&late.meta, &early.meta]) };
    let (response, _) = bench.select(request.clone()).await.expect("healthy");
    let range = BlockRange::from_ms(4 * HOUR_MS, 6 * HOUR_MS);
    assert!(response == BTreeMap::from([(labels("a", 1), samples(1, range))]));
    let (response, _) =
        bench.select(SelectRequest { end_ms: 5 * HOUR_MS - 1, ..request }).await.expect("healthy");
    assert!(response == BTreeMap::from([(labels("a", 1), samples(1, early.meta.range))]));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_part_of_a_split_that_cannot_hold_the_metric_costs_no_request() {
    let bench = GatewayBench::new(GatewayConfig::default()).await;
    let key = |metric: &str| Some(SortKey { metric: metric.to_owned(), hash: 0 });
    let mut low = block_of(4, "a", 3);
    let mut high = block_of(5, "x", 2);
    (low.meta.sort_range.end, high.meta.sort_range.start) = (key("m"), key("m"));
    bench.publish(&low).await;
    bench.publish(&high).await;
    let request = |metric: &str| {
        let name = Matcher { name: "__name__".into(), value: metric.into(), ..Default::default() };
        SelectRequest { matchers: vec![name], ..select_all(&[&low.meta, &high.meta]) }
    };
    let (response, _) = bench.select(request("a")).await.expect("healthy");
    assert_eq!((response.len(), bench.store_reads()), (3, 3), "both objects of one block, and a page");
    let selectors = vec![Selector { matchers: request("x").matchers }];
    let names = LabelsRequest {
        scope: scope(&[&low.meta, &high.meta], 0),
        selectors,
        name: "pod".into(),
        ..Default::default()
    };
    let names = LabelsRequest { start_ms: 0, end_ms: 100 * HOUR_MS, ..names };
    let names = bench.client.clone().label_values(names).await.expect("healthy").into_inner().values;
    assert_eq!((names.len(), bench.store_reads()), (2, 5), "the index of the other");
    bench.select(request("zz")).await.expect("healthy");
    assert_eq!(bench.store_reads(), 5);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn label_requests_answer_the_union_of_the_blocks() {
    let bench = GatewayBench::new(GatewayConfig::default()).await;
    let early = block_of(4, "a", 3);
    let late = block_of(5, "b", 4);
    bench.publish(&early).await;
    bench.publish(&late).await;
    let all = LabelsRequest {
        scope: scope(&[&early.meta, &late.meta], 0),
        start_ms: 0,
        end_ms: 100 * HOUR_MS,
        name: "pod".into(),
        ..Default::default()
    };
    let mut client = bench.client.clone();
    let names = client.label_names(all.clone()).await.expect("healthy").into_inner().values;
    assert_eq!(names, ["__name__", "pod"]);
    let values = client.label_values(all.clone()).await.expect("healthy").into_inner().values;
    assert_eq!(values, ["pod-000", "pod-001", "pod-002", "pod-003"]);
    let first_two = LabelsRequest { limit: 2, ..all.clone() };
    let values = client.label_values(first_two.clone()).await.expect("healthy").into_inner().values;
    assert_eq!(values, ["pod-000", "pod-001"]);
    let is_b = Matcher { name: "__name__".into(), value: "b".into(), ..Default::default() };
    let of_b = LabelsRequest { selectors: vec![Selector { matchers: vec![is_b] }], ..first_two };
    let sets = client.series(of_b).await.expect("healthy").into_inner().labels;
    let sets: Vec<LabelSet> =
        sets.iter().map(|set| LabelSet::from_bytes(set).expect("a label set")).collect();
    assert_eq!(sets, [labels("b", 0), labels("b", 1)]);
    let only_early = LabelsRequest { end_ms: 5 * HOUR_MS - 1, ..all.clone() };
    let values = client.label_values(only_early).await.expect("healthy").into_inner().values;
    assert_eq!(values, ["pod-000", "pod-001", "pod-002"]);
}

#[tokio::test(start_paused = true)]
async fn requests_that_cannot_be_answered_say_why() {
    let bench = GatewayBench::new(GatewayConfig::default()).await;
    let built = block_of(4, "a", 3);
    let check = async |request: SelectRequest, code: Code, word: &str| {
        let error = bench.select(request).await.expect_err(word);
        assert_eq!(error.code(), code, "{error:?}");
        assert!(error.message().contains(word), "{} should name {word}", error.message());
    };
    check(select_all(&[&built.meta]), Code::NotFound, &built.meta.id.to_string()).await;
    let ahead = SelectRequest { scope: scope(&[&built.meta], 9), ..Default::default() };
    check(ahead, Code::Unavailable, "version 0, the query's 9").await;
    check(SelectRequest::default(), Code::InvalidArgument, "names no blocks").await;
    let shard = Scope {
        catalogue_version: 0,
        for_rule: false,
        for_grafana_rule: false,
        small_series_max: 0,
        of: Some(Of::Shard(ShardScope { shard: 1, ..ShardScope::default() })),
    };
    check(
        SelectRequest { scope: Some(shard), ..Default::default() },
        Code::InvalidArgument,
        "names no blocks",
    )
    .await;
    let id = Scope {
        catalogue_version: 0,
        for_rule: false,
        for_grafana_rule: false,
        small_series_max: 0,
        of: Some(Of::Blocks(BlockScope { ids: vec!["x".into()], small_series_max: 0 })),
    };
    check(SelectRequest { scope: Some(id), ..Default::default() }, Code::InvalidArgument, "\"x\"").await;
    let pattern = Matcher { op: 2, name: "pod".into(), value: "(".into() };
    let request = SelectRequest { matchers: vec![pattern], ..select_all(&[&built.meta]) };
    check(request, Code::InvalidArgument, "error parsing regexp").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn deleted_samples_are_left_out_at_once() {
    let bench = GatewayBench::new(GatewayConfig::default()).await;
    let early = block_of(4, "a", 3);
    let late = block_of(5, "a", 3);
    bench.publish(&early).await;
    bench.publish(&late).await;
    let matcher = |value: &str| cluster::MatcherText {
        name: "pod".into(),
        op: "=~".into(),
        value: format!("pod-{value}"),
    };
    let delete = |id: u128, pod: &str, start_ms: i64, end_ms: i64| {
        let selectors = vec![vec![matcher(pod)]];
        let order = cluster::DeleteOrder {
            id: cluster::DeleteId(id),
            labels: None,
            selectors,
            start_ms: TimestampMs(start_ms),
            end_ms: TimestampMs(end_ms),
        };
        bench.apply(ControlCommand::RequestDelete { order, shards: Vec::new(), at_ms: TimestampMs(1) })
    };
    let half = 5 * HOUR_MS - HOUR_MS / 2;
    assert_eq!(delete(1, "001", half, 5 * HOUR_MS + 1), ControlResponse::Done);
    assert_eq!(delete(2, "00[02]", 0, 5 * HOUR_MS - 1), ControlResponse::Done);
    let version = bench.catalogue.borrow().version;
    let request = select_all(&[&late.meta, &early.meta]);
    let request = SelectRequest { scope: scope(&[&late.meta, &early.meta], version), ..request };
    let (response, _) = bench.select(request.clone()).await.expect("healthy");
    let range = BlockRange::from_ms(4 * HOUR_MS, 6 * HOUR_MS);
    let keep = |pod: usize, time_ms: i64| match pod {
        1 => !(half..=5 * HOUR_MS + 1).contains(&time_ms),
        _ => time_ms >= 5 * HOUR_MS,
    };
    let left = |pod: usize| samples(pod, range).into_iter().filter(|(time, _)| keep(pod, *time)).collect();
    let expected: BTreeMap<_, Vec<_>> = (0..3).map(|pod| (labels("a", pod), left(pod))).collect();
    assert!(response == expected);
    let behind = SelectRequest { start_ms: 5 * HOUR_MS + 2, ..request.clone() };
    let (response, _) = bench.select(behind).await.expect("healthy");
    let visible = response[&labels("a", 1)].first().map(|(time_ms, _)| *time_ms);
    assert_eq!(visible, Some(5 * HOUR_MS + STEP_MS), "chunks reach beyond the range, deletes too");
    let listed = LabelsRequest { scope: request.scope, end_ms: 5 * HOUR_MS - 1, ..Default::default() };
    let sets = bench.client.clone().series(listed).await.expect("healthy").into_inner().labels;
    assert_eq!(sets, [labels("a", 1).as_bytes().to_vec()], "of the others nothing is left in this range");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_query_of_a_newer_catalogue_waits_for_it() {
    let bench = GatewayBench::new(GatewayConfig::default()).await;
    let built = block_of(4, "a", 3);
    block::upload(&*bench.objects, &built).await.expect("memory");
    let request = SelectRequest { scope: scope(&[&built.meta], 1), ..select_all(&[]) };
    let (response, ()) = tokio::join!(bench.select(request), async {
        tokio::task::yield_now().await;
        bench.add_to_catalogue(&built.meta);
    });
    assert_eq!(response.expect("arrived").0.len(), 3);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn limits_are_named() {
    let config = GatewayConfig { select_bytes_max: 5_000, ..Default::default() };
    let bench = GatewayBench::new(config).await;
    let early = block_of(4, "a", 3);
    let late = block_of(5, "b", 3);
    bench.publish(&early).await;
    bench.publish(&late).await;
    let both = select_all(&[&early.meta, &late.meta]);
    for (limit, word) in [(2, "more than 2"), (5, "more than 5"), (6, "more than 5000 bytes")] {
        let error =
            bench.select(SelectRequest { series_limit: limit, ..both.clone() }).await.expect_err(word);
        assert_eq!(error.code(), Code::ResourceExhausted, "{error:?}");
        assert!(error.message().contains(word), "{}", error.message());
    }
    let config = GatewayConfig { selects_in_flight_max: 0, ..Default::default() };
    let store: Arc<dyn ObjectStore> = Arc::new(InMemory::new());
    let copy = CatalogueCopy::new(std::future::pending());
    let built =
        Gateway::over(config, &ServiceContext::new("gateway"), copy, OWN.to_owned(), store, engine()).await;
    assert!(matches!(built.err(), Some(GatewayError::ZeroLimit { key: "selects_in_flight_max" })));
}
