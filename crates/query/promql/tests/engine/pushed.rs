//! Queries that are pushed down return the same results as queries over all samples in one place.

use std::sync::Arc;

use model::TimestampMs;
use promql::notation::{LoadedSeries, MemoryStorage, parse_series};
use promql::{Engine, EngineConfig, ParserOptions, QueryError, QueryOptions, QueryResult};
use proptest::prelude::*;
use storage::Queryable;

use crate::difference::difference;
use crate::divided::{DividedData, Manners, PeerBehaviour};
use crate::random;

/// Returns some series of all sorts.
pub(crate) fn memory_of() -> Arc<dyn Queryable> {
    memory(&LINES)
}

/// A query's times.
#[derive(Clone, Copy, Debug)]
pub(crate) struct QueryTimes {
    pub(crate) start_ms: i64,
    pub(crate) step_ms: i64,
    pub(crate) steps: i64,
}

pub(crate) async fn evaluate(
    engine: &Engine,
    data: Arc<dyn Queryable>,
    query: &str,
    times: QueryTimes,
    pushdown: bool,
) -> Result<QueryResult, QueryError> {
    let options = QueryOptions { pushdown: Some(pushdown), ..QueryOptions::default() };
    evaluate_with(engine, data, query, times, &options).await
}

pub(crate) async fn evaluate_with(
    engine: &Engine,
    data: Arc<dyn Queryable>,
    query: &str,
    times: QueryTimes,
    options: &QueryOptions,
) -> Result<QueryResult, QueryError> {
    let QueryTimes { start_ms, step_ms, steps } = times;
    if steps == 1 {
        return engine.instant(data, query, TimestampMs(start_ms), options).await;
    }
    engine
        .range(
            data,
            query,
            TimestampMs(start_ms),
            TimestampMs(start_ms + (steps - 1) * step_ms),
            step_ms,
            options,
        )
        .await
}

/// Generates queries that are more likely than usual to have a part that can be pushed down.
pub(crate) fn query() -> impl Strategy<Value = String> {
    let over = prop::sample::select(vec![
        "topk by (x) (2, #)",
        "bottomk(1, #)",
        "topk(scalar(count(n)), #)",
        "limitk(2, #)",
        "limit_ratio(-0.4, #)",
        "sum without (x) (#)",
        "avg(# * 3)",
        "stdvar by (y) (# > 2)",
        "group by (x) (#)",
        "count_values by (y) (\"v\", #)",
        "vector(scalar(#)) + 1",
        "absent(#) or absent(m)",
        "sum(#)",
        "avg by (x) (#)",
        "sum by (y) (-#)",
        "avg(# / 3)",
        "histogram_quantile(0.9, sum(#))",
        "histogram_quantile(0.5, #)",
        "sum by (x) (sum_over_time((-#)[40s:10s] offset 15s))",
        "max(# @ end()) - min(# @ start())",
        "(# @ 70)",
        "sum by (z) (label_join(#, \"z\", \"-\", \"x\", \"y\"))",
    ]);
    let wrapped = (over, random::leaf()).prop_map(|(over, leaf)| {
        let pinned = leaf.contains('@') || leaf.contains('(') || leaf.contains("offset");
        if over.contains('@') && pinned { format!("max({leaf})") } else { over.replace('#', &leaf) }
    });
    prop_oneof![random::query(), wrapped]
}

pub(crate) fn manner() -> impl Strategy<Value = PeerBehaviour> {
    prop_oneof![
        6 => Just(PeerBehaviour::Responds),
        1 => Just(PeerBehaviour::Declines),
        1 => Just(PeerBehaviour::IsAway),
        1 => Just(PeerBehaviour::Babbles),
    ]
}

pub(crate) fn partitions() -> impl Strategy<Value = Vec<Manners>> {
    let boundary = prop_oneof![
        Just(i64::MIN),
        Just(i64::MAX),
        (-100_000..300_000i64),
        (0..20i64).prop_map(|i| i * 10_000)
    ];
    let spans =
        prop::collection::btree_map(boundary, manner(), 0..4).prop_map(|spans| spans.into_iter().collect());
    prop::collection::vec((manner(), spans), 1..4)
}

pub(crate) fn times() -> impl Strategy<Value = QueryTimes> {
    (-3..30i64, 1..4i64, prop::sample::select(vec![1, 2, 7, 12]))
        .prop_map(|(start, step, steps)| QueryTimes { start_ms: start * 7_000, step_ms: step * 9_000, steps })
}

pub(crate) fn config(delayed_name_removal: bool) -> EngineConfig {
    EngineConfig {
        parser: ParserOptions::everything(),
        delayed_name_removal,
        use_start_timestamps: true,
        ..EngineConfig::default()
    }
}

pub(crate) fn runtime() -> tokio::runtime::Runtime {
    tokio::runtime::Builder::new_current_thread().enable_time().build().expect("a runtime")
}

proptest! {
    #![proptest_config(ProptestConfig { failure_persistence: None, ..ProptestConfig::with_cases(1500) })]

    #[test]
    fn pushed_is_central(
        query in query(),
        series in prop::collection::vec((random::points(), random::starts()), 5),
        all_partitions in partitions(),
        times in times(),
        delayed in any::<bool>(),
    ) {
        let engine = Engine::new(config(delayed));
        let data = random::load(series).snapshot();
        let divided = Arc::new(DividedData { data, engine: engine.clone(), partitions: all_partitions });
        let result = |pushdown| runtime().block_on(evaluate(&engine, divided.clone(), &query, times, pushdown));
        let pushed = result(true);
        let problem = difference(&query, &result(false), &pushed);
        prop_assert!(problem.is_none(), "{} at {:?}: {}", query, times, problem.unwrap_or_default());
    }
}

pub(crate) fn memory(lines: &[&str]) -> Arc<dyn Queryable> {
    let mut memory = MemoryStorage::default();
    let load = |line: &&str| {
        let line = parse_series(line).expect("a series line").expect("values");
        LoadedSeries { line, interval_ms: 10_000, starts: Vec::new() }
    };
    memory.load(TimestampMs(0), lines.iter().map(load).collect());
    memory.snapshot()
}

const LINES: [&str; 16] = [
    "h{x=\"1\"} {{schema:0 sum:5 count:4 buckets:[1 2 1]}}+{{schema:0 sum:5 count:4 buckets:[1 2 1]}}x25",
    "h{x=\"2\"} {{schema:1 sum:1 count:1 buckets:[1]}}x12 _ 4 5 6 {{schema:1 sum:1 count:3 buckets:[1 2]}}x8",
    "m{x=\"1\", y=\"1\"} 1+1x30",
    "m{x=\"1\", y=\"2\"} 2+3x30",
    "m{x=\"2\", y=\"1\"} 0 0 5 5 5 9 _ _ 1 2 3 4 5 6 7 7 7 7 8 9 10",
    "m{x=\"2\", y=\"3\"} 1e300 -1e300 NaN 4 _ _ _ 5+0x20",
    "n{x=\"1\"} 5+5x30",
    "n{x=\"2\"} 1+1x30",
    "w{x=\"1\"} {{schema:1 z_bucket:1 z_bucket_w:0.1 sum:5 count:4 buckets:[1 2]}}x30",
    "w{x=\"2\"} {{schema:0 z_bucket:1 z_bucket_w:0.2 sum:5 count:4 buckets:[1 2]}}x30",
    "w{x=\"3\"} {{schema:1 z_bucket:1 z_bucket_w:0.3 sum:5 count:4 buckets:[1 2]}}x30",
    "w{x=\"4\"} {{schema:0 z_bucket:1 z_bucket_w:0.4 sum:5 count:4 buckets:[1 2]}}x30",
    "c{x=\"1\"} {{schema:-53 custom_values:[1 2] sum:5 count:3 buckets:[1 2]}}x30",
    "c{x=\"2\"} {{schema:0 sum:5 count:3 buckets:[1 2]}}x30",
    "c{x=\"3\"} {{schema:-53 custom_values:[1 2] sum:5 count:3 buckets:[1 2]}}x30",
    "c{x=\"4\"} {{schema:0 sum:5 count:3 buckets:[1 2]}}x30",
];

/// Evaluates over three partitions, the second of which has only samples after the boundary.
async fn check(query: &str) -> QueryResult {
    let engine = Engine::new(config(false));
    let partition = |boundary_ms| (PeerBehaviour::Responds, vec![(boundary_ms, PeerBehaviour::Responds)]);
    let partitions = vec![partition(100_000), partition(i64::MIN), partition(145_000)];
    let divided = Arc::new(DividedData { data: memory(&LINES), engine: engine.clone(), partitions });
    let mut last = None;
    for steps in [13, 1] {
        let times = QueryTimes { start_ms: 60_000 + 120_000 / steps, step_ms: 10_000, steps };
        let central = evaluate(&engine, divided.clone(), query, times, false).await;
        let pushed = evaluate(&engine, divided.clone(), query, times, true).await;
        assert_eq!(difference(query, &central, &pushed), None, "{query} at {times:?}");
        last = pushed.ok();
    }
    last.unwrap_or_else(|| panic!("{query} has no result"))
}

/// Evaluates a query, and returns whether any part was pushed down.
async fn is_pushed(query: &str) -> bool {
    let runs = check(query).await.pushdown.runs;
    // Two partitions have a boundary that a step may cross; all else must have been answered, and understood.
    let here = runs.iter().filter(|run| run.owner == promql::PushdownRun::HERE).count();
    assert!(here <= 2, "{query}: {runs:?}");
    !runs.is_empty()
}

#[tokio::test]
async fn what_distributes_is_pushed() {
    for query in [
        "sum by (x) (rate(m[1m]))",
        "avg(m)",
        "avg without (y) (m * 2 > 4)",
        "stddev by (x) (m)",
        "count_values(\"v\", m)",
        "topk(2, m)",
        "bottomk by (x) (1, -m)",
        "limitk(1, m)",
        "limit_ratio(0.5, m)",
        "absent(m{x=\"7\"})",
        "absent_over_time(m[30s])",
        "scalar(n{x=\"1\"}) + scalar(m)",
        "quantile(0.5, rate(m[1m]))",
        "rate(m[1m]) / on (x) group_left () rate(n[1m])",
        "max_over_time(sum(rate(m[1m]))[1m:20s])",
        "max by (x) (max_over_time(rate(m[30s])[1m:20s] offset 30s))",
        "sum(m @ 120)",
        "sum(m @ end()) + sum(m offset -20s)",
        "(rate(m[30s] @ 120))",
        "clamp_max(timestamp(m), time() - 5)",
        "sum by (z) (label_replace(rate(m[1m]), \"z\", \"$1\", \"y\", \"(.*)\"))",
        "label_replace(rate(m[1m]), \"y\", \"no $1\", \"y\", \"(.*)\")",
        "sort_desc(sum by (x) (m))",
        "h",
        "rate(h[1m])",
        "count by (x) (h) + group(h) + max(h)",
        "histogram_count(h)",
        "limitk(2, h)",
        "histogram_count(sum(h))",
        "avg by (x) (h)",
        "sum({__name__=~\"h|m\"})",
        "avg(h @ 120) + sum(rate(h[1m]))",
        "sum(rate(m[40s] anchored)) + sum(increase(m[40s] smoothed))",
    ] {
        assert!(is_pushed(query).await, "{query}");
    }
}

#[tokio::test]
async fn what_does_not_distribute_stays() {
    for query in [
        "time()",
        "vector(1)",
        "m + on (x) group_left () n",
        "rate({__name__=~\"m|n\"}[1m])",
        "hour()",
        // Whether the zero bucket is widened before buckets are made coarser is up to the order of all series.
        "sum(w)",
        // The order also decides which series is named as the one with custom buckets.
        "sum(c)",
        // Labels that are overwritten may be those of a series elsewhere.
        "sum by (y) (label_replace(rate(m[1m]), \"y\", \"$1\", \"y\", \"(.*)\"))",
    ] {
        let result = check(query).await;
        let runs = result.pushdown.runs;
        assert!(runs.is_empty() || query.starts_with("m +"), "{query}: {runs:?}");
    }
    // Too many nodes to find a boundary for each.
    let chain = vec!["sum(m)"; 1000].join(" or ");
    assert!(!is_pushed(&chain).await, "a chain of 1,000 sums");
}

#[tokio::test]
async fn the_report_says_who_evaluated_what() {
    let report = check("sum(m)").await.pushdown;
    let owners: Vec<&str> = report.runs.iter().map(|run| run.owner.as_str()).collect();
    assert_eq!(owners.len(), 3, "one instant, one run a division: {owners:?}");
    assert!(report.runs.iter().all(|run| run.nodes == [(1, 0, 1)]), "{report:?}");
    assert_eq!(report.runs.iter().map(|run| run.series).sum::<u64>(), 4);
    let stats = check("m").await.stats;
    assert_eq!(stats.series, 4, "a selector that is pushed is not read here as well");
    assert!(report.runs.iter().any(|run| run.owner.starts_with("peer") && run.bytes > 0), "{report:?}");
}
