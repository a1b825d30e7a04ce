//! The cost of a select at the object store: an S3 server counts requests and bytes.

use std::time::Duration;

use ::tests::s3::{MemS3, RequestCounters};
use block::{BlockReader, MergeOutput, NoDeletions, ObjectStoreConfig, ObjectStoreReader, open_store};
use model::TimestampMs;
use object_store::throttle::{ThrottleConfig, ThrottledStore};

use super::*;

const WINDOW_MS: i64 = 2 * HOUR_MS;
/// A day of blocks as they are cut.
const WINDOWS: i64 = 12;
/// Few samples with long values: a series and window have about the size of real ones at 15 s.
const SAMPLE_STEP_MS: i64 = 300_000;
/// Number of series of the selected metric.
const SERIES: usize = 2000;

fn store_of(s3: &MemS3) -> Arc<dyn ObjectStore> {
    let config = ObjectStoreConfig::from_thanos_yaml(&s3.thanos_yaml("norn")).expect("the server's own");
    open_store(&config).expect("a client")
}

/// Cuts a window of three metrics; the middle one has [`SERIES`] series, the others half as many.
fn cut(window: i64) -> BuiltBlock {
    let range = BlockRange::from_ms(window * WINDOW_MS, (window + 1) * WINDOW_MS);
    let mut series = Vec::new();
    for (metric, count) in [("a", SERIES / 2), ("b", SERIES), ("c", SERIES / 2)] {
        for pod in 0..count {
            let mut all = Samples::default();
            let times = (range.start.0..range.end.0).step_by(SAMPLE_STEP_MS as usize);
            times.for_each(|time| all.push(TimestampMs(time), value(pod, time)));
            series.push((labels(metric, pod), all));
        }
    }
    let spec = BlockSpec {
        id: BlockId((range.end.0 as u128) << 80 | 7),
        shard: ShardId(1),
        range,
        level: 0,
        cut_index: window as u64,
        parents: Vec::new(),
        external_labels: BTreeMap::new(),
        metadata: Vec::new(),
        resolution_ms: 0,
        sort_range: model::SortRange::ALL,
    };
    block::build(&spec, series.iter().map(|(labels, samples)| BlockInput { labels, samples })).expect("valid")
}

/// Merges a day of cut blocks and puts the result into the bucket.
async fn day(objects: &Arc<dyn ObjectStore>) -> BlockMeta {
    let memory: Arc<dyn ObjectStore> = Arc::new(InMemory::new());
    let mut readers = Vec::new();
    for window in 0..WINDOWS {
        let built = cut(window);
        block::upload(&*memory, &built).await.expect("memory");
        let reader = Arc::new(ObjectStoreReader::new(Arc::clone(&memory)));
        readers.push(BlockReader::open(reader, built.meta).await.expect("undamaged"));
    }
    let id = BlockId(((WINDOWS * WINDOW_MS) as u128) << 80 | 8);
    let output = MergeOutput { id, level: 2, sort_range: model::SortRange::ALL };
    let merged = block::merge(&output, readers, Arc::new(NoDeletions), &std::env::temp_dir()).await;
    let merged = merged.expect("undamaged");
    block::upload_merged(&**objects, &merged).await.expect("the bucket takes it");
    merged.meta
}

fn select_metric(meta: &BlockMeta, metric: &str) -> SelectRequest {
    let is_metric = Matcher { name: "__name__".into(), value: metric.into(), ..Default::default() };
    SelectRequest { matchers: vec![is_metric], ..select_all(&[meta]) }
}

impl GatewayBench {
    /// Runs a select; returns the number of series and the bytes of encoded values.
    async fn select_bytes(&self, request: SelectRequest) -> (usize, u64) {
        let mut frames = self.client.clone().select(request).await.expect("healthy").into_inner();
        let mut series = 0;
        let mut bytes = 0;
        while let Some(frame) = frames.message().await.expect("healthy") {
            let read =
                proto::frame::read_frame(frame, |chunk| chunk.data.len() as u64).expect("columns that fit");
            series += read.len();
            bytes += read.iter().flat_map(|(_, chunks)| chunks).sum::<u64>();
        }
        (series, bytes)
    }
}

/// Returns the reads and their bytes between two states of the counters; checks that there were no other requests.
fn reads_between(before: RequestCounters, after: RequestCounters) -> (u64, u64) {
    let get = after.get - before.get;
    let bytes = after.bytes_out - before.bytes_out;
    assert_eq!(
        after,
        RequestCounters { get: after.get, bytes_out: after.bytes_out, ..before },
        "no HEAD, no LIST"
    );
    (get, bytes)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_metric_over_a_day_costs_six_requests_cold_and_four_warm() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let s3 = MemS3::start().expect("a free port");
    let objects = store_of(&s3);
    let meta = day(&objects).await;
    let bench = GatewayBench::over(with_cache(dir.path()), objects, Arc::default()).await;
    bench.add_to_catalogue(&meta);
    // Compressed size of values in the object, relative to their size in responses.
    let (_, sent) = bench.restarted(GatewayConfig::default()).await.select_bytes(select_all(&[&meta])).await;
    let stored = meta.chunks_object.size_bytes - meta.chunks_object.tail_bytes;

    let check = async |what: &str, request: SelectRequest, gets_max: u64| {
        let before = s3.counters();
        let (series, bytes) = bench.select_bytes(request).await;
        let needed = bytes * stored / sent;
        let (gets, bytes) = reads_between(before, s3.counters());
        println!("{what}: {series} series, {gets} GETs, {bytes} bytes read, {needed} needed");
        assert!(gets <= gets_max && bytes <= 3 * needed, "{what}: {gets} GETs, {bytes} of {needed} bytes");
        series
    };
    let metric = |metric: &str| select_metric(&meta, metric);
    assert_eq!(check("cold", metric("b"), 6).await, SERIES);
    assert_eq!(check("opened, another metric", metric("a"), 4).await, SERIES / 2);
    assert_eq!(check("on trial in memory", metric("b"), 0).await, SERIES);
    assert_eq!(check("in memory", metric("b"), 0).await, SERIES);
    let hour = SelectRequest { start_ms: HOUR_MS, end_ms: 2 * HOUR_MS, ..metric("c") };
    assert_eq!(check("one hour", hour, 1).await, SERIES / 2);

    let restarted = bench.restarted(with_cache(dir.path())).await;
    let before = s3.counters();
    assert_eq!(restarted.select_bytes(metric("b")).await.0, SERIES);
    assert_eq!(reads_between(before, s3.counters()), (0, 0), "all of it is on the disk");
    println!("block: {} series, {} bytes", meta.series, meta.chunks_object.size_bytes);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn equal_queries_at_the_same_time_ask_once() {
    let s3 = MemS3::start().expect("a free port");
    let built = cut(3);
    let objects = store_of(&s3);
    block::upload(&*objects, &built).await.expect("the bucket takes it");
    let bench = GatewayBench::over(GatewayConfig::default(), objects, Arc::default()).await;
    bench.add_to_catalogue(&built.meta);
    s3.faults().delay(Duration::from_millis(100));
    let before = s3.counters();
    let queries = (0..8).map(|_| bench.select_bytes(select_metric(&built.meta, "b")));
    let responses = futures::future::join_all(queries).await;
    assert!(responses.iter().all(|response| response.0 == SERIES));
    assert_eq!(reads_between(before, s3.counters()).0, 3, "two to open, one of pages");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_bucket_that_is_slow_and_says_so_is_asked_again() {
    let s3 = MemS3::start().expect("a free port");
    let built = cut(3);
    let objects = store_of(&s3);
    block::upload(&*objects, &built).await.expect("the bucket takes it");
    let bench = GatewayBench::over(GatewayConfig::default(), objects, Arc::default()).await;
    bench.add_to_catalogue(&built.meta);
    s3.faults().delay(Duration::from_millis(20));
    s3.faults().slow_down_next(5);
    let before = s3.counters();
    assert_eq!(bench.select_bytes(select_metric(&built.meta, "b")).await.0, SERIES);
    let after = s3.counters();
    assert_eq!((after.slowed - before.slowed, after.get - before.get), (5, 3));

    // The bucket is unavailable for longer than reads are retried: the query fails with that reason, and the next one
    // works.
    s3.faults().slow_down();
    let error = bench.select(select_metric(&built.meta, "c")).await.expect_err("the bucket is away");
    assert_eq!(error.code(), Code::Unavailable, "{error:?}");
    assert!(error.message().contains(&built.meta.chunks_object.key), "{}", error.message());
    s3.faults().clear();
    assert_eq!(bench.select_bytes(select_metric(&built.meta, "c")).await.0, SERIES / 2);
}

/// Time is paused, so it counts round trips and nothing else.
#[tokio::test(start_paused = true)]
async fn the_cold_blocks_of_a_week_cost_two_round_trips() {
    /// Three shards, each with six blocks of a day, two of eight hours and three of two.
    const BLOCKS: i64 = 33;
    let round_trip = Duration::from_millis(30);
    let slow = ThrottleConfig { wait_get_per_call: round_trip, ..ThrottleConfig::default() };
    let objects = Arc::new(ThrottledStore::new(InMemory::new(), slow));
    let bench = GatewayBench::over(GatewayConfig::default(), objects, Arc::default()).await;
    let blocks: Vec<BuiltBlock> = (0..BLOCKS).map(|hour| block_of(hour, "m", 2)).collect();
    for block in &blocks {
        bench.publish(block).await;
    }
    let metas: Vec<&BlockMeta> = blocks.iter().map(|block| &block.meta).collect();
    let began = tokio::time::Instant::now();
    assert_eq!(bench.select_bytes(select_all(&metas)).await.0, 2);
    assert_eq!(began.elapsed().as_millis() / round_trip.as_millis(), 2);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_read_that_was_admitted_as_small_is_refused_as_large_before_its_samples_are_read() {
    let bench = GatewayBench::new(GatewayConfig::default()).await;
    let built = block_of(4, "a", 200);
    bench.publish(&built).await;
    let select = async |small_series_max, series_limit| {
        let mut request = SelectRequest { series_limit, ..select_all(&[&built.meta]) };
        let ids = vec![built.meta.id.to_string()];
        request.scope.as_mut().expect("a scope").of = Some(Of::Blocks(BlockScope { ids, small_series_max }));
        bench.client.clone().select(request).await.map(drop)
    };
    assert!(proto::error::is_large_read(&select(199, 0).await.expect_err("it is large")));
    assert_eq!(bench.metrics.cache.memory_bytes.get(), 0, "no page was read");
    let too_many = select(199, 100).await.expect_err("there are too many");
    assert_eq!(proto::error::kind_of_status(&too_many), model::ErrorKind::TooManySeries);
    select(200, 0).await.expect("it is small");
}
