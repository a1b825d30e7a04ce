//! Narrowed joins select fewer series, and give the results of the query as it is written.

use std::collections::BTreeSet;
use std::sync::Arc;

use model::{LabelSet, TimestampMs};
use promql::notation::{LoadedSeries, MemoryStorage, SequenceValue, SeriesLine};
use promql::{Engine, EngineConfig, QueryError, QueryOptions, QueryResult, QueryValue};
use proptest::prelude::*;
use storage::Queryable;

use crate::clusters::{ClusterShape, TestClusters};
use crate::difference::value_difference;
use crate::divided::{DividedData, PeerBehaviour};
use crate::pushed::{QueryTimes, config, evaluate_with, memory, runtime, times};
use crate::random;

/// Returns the selects of a query, each as its metric's name and other matchers.
async fn selects(engine: &Engine, query: &str) -> String {
    let explained =
        engine.explain_instant(query, TimestampMs(0), &QueryOptions::default()).await.expect(query);
    let selectors: Vec<String> = explained.selects.into_iter().map(|select| select.selector).collect();
    selectors.join(" ").replace("__name__=", "").replace(['"', '{', '}'], "")
}

#[tokio::test]
async fn matchers_cross_where_rows_need_a_partner() {
    let engine = Engine::new(config(false));
    for (query, expected) in [
        ("a{x='1',y='2'} * b", "a,x=1,y=2 b,x=1,y=2"),
        ("a{x='1',y='2'} * on (x) b{z='3'}", "a,x=1,y=2 b,z=3,x=1"),
        ("a > ignoring (y) b{x=~'1|2',y='2'}", "a,x=~1|2 b,x=~1|2,y=2"),
        ("a{x='1'} and b{y='2'}", "a,x=1,y=2 b,y=2,x=1"),
        ("a{x='1'} unless b{y='2'}", "a,x=1 b,y=2,x=1"),
        ("a{x='1'} * on (x) group_left (z) topk by (x) (1, max by (x, z) (b))", "a,x=1 b,x=1"),
        ("sum without (y) (rate(a{x='1',y='2'}[5m])) / -sort(b > 1)", "a,x=1,y=2 b,x=1"),
        ("a{x='1'} * max_over_time((b * c)[5m:])", "a,x=1 b,x=1 c,x=1"),
        ("a{x='1'} * on (x) b * on (x) group_right c", "a,x=1 b,x=1 c,x=1"),
        ("a{x='1'} * (b * on (y) group_left c)", "a,x=1 b,x=1 c"),
        ("a{x='1'} * (b or c)", "a,x=1 b,x=1 c,x=1"),
        ("(a{x='1',y='2'} or b{x='1'}) * c", "a,x=1,y=2 b,x=1 c,x=1"),
        ("a{x='1',y='2'} * label_replace(b, 'y', '$1', 'z', '(.*)')", "a,x=1,y=2 b,x=1"),
        ("a{x='1',le='2'} * histogram_quantile(0.9, b)", "a,x=1,le=2 b,x=1"),
        ("a{x='1',v='2'} * count_values without () ('v', b)", "a,x=1,v=2 b,x=1"),
        ("a{x='1'} * quantile by (x) (scalar(b), c)", "a,x=1 b c,x=1"),
        ("absent(a{x='1'} * b)", "a,x=1 b,x=1"),
    ] {
        assert_eq!(selects(&engine, query).await, expected, "{query}");
    }
}

#[tokio::test]
async fn matchers_stay_where_they_would_change_the_result_or_save_nothing() {
    let engine = Engine::new(config(false));
    let as_written = QueryOptions { selects_as_written: true, ..QueryOptions::default() };
    for query in [
        "a{x='1'} or b",
        "a unless b{x='1'}",
        "a{x='1'} + fill(0) b",
        "a{x='1'} + fill_left(0) b",
        "a{x='1'} * on (y) b",
        "a{x='1'} * scalar(b)",
        "a{x='1'} * topk(1, b)",
        "a{x='1'} * limitk by (y) (1, b)",
        "a{x='1'} * absent(b)",
        "absent(a{x='1'}) * b",
        "a{x='1'} * info(b)",
        "a{x='1'} * (b or on (y) c)",
        "a{x='1'} * (vector(1) unless b)",
        "a{x='1'} * (b or vector(1))",
        "a{x='1'} * (b * on (y) group_left (x) c)",
        "(a{x='1'} * on (y) group_left (x) b) * c",
        "(a{x='1'} * on (y) b) * c",
        "sum(a{x='1'}) * b",
        "label_join(a{x='1'}, 'x', '-', 'y') * b",
        "a{x='1'} * histogram_quantiles(b, 'x', 0.5)",
        "a{x='1'} * double_exponential_smoothing(b[5m], 2, 2)",
        "a{x='1'} * abs({__name__=~'b|c'})",
        "a{__type__='gauge',__unit__='s',norn_cluster='eu'} * on (__name__, __type__, __unit__, norn_cluster) b",
        "a{x!='1',y='',z=~'.+',w=~'1|'} * b",
        "a{x=~'1|2'} * on (x) b{x=~'1|2'}",
        // All of `b` is read anyway.
        "a{x='1'} * b / scalar(sum(b))",
    ] {
        let narrowed =
            engine.explain_instant(query, TimestampMs(0), &QueryOptions::default()).await.expect(query);
        let written = engine.explain_instant(query, TimestampMs(0), &as_written).await.expect(query);
        assert_eq!(narrowed.selects, written.selects, "{query}");
    }
}

const PODS: [&str; 8] = [
    "bytes_total{namespace=\"a\", pod=\"1\"} 0+10x30",
    "bytes_total{namespace=\"b\", pod=\"2\"} 0+20x30",
    "pod_info{namespace=\"a\", pod=\"1\", node=\"x\"} 1x30",
    "pod_info{namespace=\"b\", pod=\"2\", node=\"x\"} 1x30",
    "pod_info{namespace=\"b\", pod=\"2\", node=\"y\"} 1x30",
    "pod_info{namespace=\"c\", pod=\"3\", node=\"y\"} 1x30",
    "moved{namespace=\"b\", pod=\"2\", node=\"x\"} 1x30",
    "quota{pod=\"1\"} 5x30",
];
const MINUTE: QueryTimes = QueryTimes { start_ms: 100_000, step_ms: 10_000, steps: 7 };

fn options(pushdown: bool, selects_as_written: bool) -> QueryOptions {
    QueryOptions { pushdown: Some(pushdown), selects_as_written, ..QueryOptions::default() }
}

/// Returns [`PODS`] in shards whose evaluators behave in these ways.
fn shards(engine: &Engine, manners: &[PeerBehaviour]) -> Arc<dyn Queryable> {
    let partitions = manners.iter().map(|manner| (*manner, Vec::new())).collect();
    Arc::new(DividedData { data: memory(&PODS), engine: engine.clone(), partitions })
}

#[tokio::test]
async fn series_without_a_partner_are_not_selected() {
    let query = "rate(bytes_total{namespace='a'}[1m]) * on (namespace, pod) group_left () \
        topk by (namespace, pod) (1, max by (namespace, pod) (pod_info))";
    let engine = Engine::new(config(false));
    let data = shards(&engine, &[PeerBehaviour::Responds; 2]);
    for pushdown in [false, true] {
        let written = evaluate_with(&engine, data.clone(), query, MINUTE, &options(pushdown, true)).await;
        let narrowed = evaluate_with(&engine, data.clone(), query, MINUTE, &options(pushdown, false)).await;
        let (written, narrowed) = (written.expect(query), narrowed.expect(query));
        assert_eq!(value_difference(query, &written.value, &narrowed.value), None);
        assert_eq!((written.stats.series, narrowed.stats.series), (5, 2));
        assert!(narrowed.stats.samples_read < written.stats.samples_read / 2);
        assert!(narrowed.pushdown.runs.iter().all(|run| run.owner.starts_with("peer")));
    }
}

#[tokio::test]
async fn only_duplicates_with_a_partner_are_an_error() {
    let engine = Engine::new(config(false));
    for (namespace, selects_as_written, is_error) in
        [("a", true, true), ("a", false, false), ("b", false, true)]
    {
        let query = format!(
            "bytes_total{{namespace='{namespace}'}} * on (namespace, pod) group_left (node) pod_info"
        );
        let result =
            evaluate_with(&engine, memory(&PODS), &query, MINUTE, &options(false, selects_as_written)).await;
        assert_eq!(result.is_err_and(|error| is_about_duplicates(&error)), is_error, "{query}");
    }
}

#[tokio::test]
async fn a_series_that_lacks_an_implied_label_keeps_its_partner() {
    let query = "bytes_total{namespace='a'} * on (namespace, pod) (quota or sum(quota))";
    let implied_labels = LabelSet::from_pairs([("namespace", "a")]);
    let options = QueryOptions { implied_labels, ..QueryOptions::default() };
    let result = evaluate_with(&Engine::new(config(false)), memory(&PODS), query, MINUTE, &options).await;
    assert!(matches!(result.expect(query).value, QueryValue::Matrix(series) if series.len() == 1));
}

/// Generates joins of selectors with matchers, and all that may stand between the two.
fn query() -> impl Strategy<Value = String> {
    let name = prop::sample::select(vec!["m", "n", "o", "p"]);
    let matchers = prop::sample::select(vec![
        "",
        "",
        "",
        "x='1'",
        "x='1'",
        "x='2'",
        "y='1'",
        "y=~'1|2'",
        "x='1',y='2'",
        "le='1'",
        "y=''",
        "x!='1'",
    ]);
    let leaf = (name, matchers).prop_map(|(name, matchers)| format!("{name}{{{matchers}}}"));
    let operand = leaf.prop_recursive(3, 8, 2, |inner| {
        let around = prop::sample::select(vec![
            "sum by (x) (#)",
            "max by (x, y) (#)",
            "count without (y) (#)",
            "avg without (x) (#)",
            "quantile by (y) (0.5, #)",
            "topk(1, #)",
            "topk by (x) (1, #)",
            "bottomk without (x) (1, #)",
            "limitk by (y) (1, #)",
            "limit_ratio(0.5, #)",
            "count_values by (x) ('y', # > bool 5)",
            "count_values without () ('x', # > bool 5)",
            "label_replace(#, 'x', '$1', 'y', '(.*)')",
            "label_replace(#, 'z', '$1', 'x', '(.*)')",
            "label_join(#, 'y', '', 'x')",
            "histogram_quantile(0.5, #)",
            "histogram_quantiles(#, 'y', 1)",
            "absent(#)",
            "vector(scalar(#))",
            "(# < 9)",
            "(2 * -#)",
            "timestamp(#)",
            "rate((#)[40s:10s])",
            "last_over_time((#)[20s:10s] offset 10s)",
        ]);
        prop_oneof![3 => (around, inner.clone()).prop_map(|(around, inner)| around.replace('#', &inner)), 2 => join(inner)]
    });
    join(operand.boxed())
}

fn join(operand: BoxedStrategy<String>) -> impl Strategy<Value = String> {
    let operator = prop::sample::select(vec![
        "+",
        ">=",
        "* on (x, y)",
        "- on (x)",
        "* on (x) group_left ()",
        "* on (x) group_left (y)",
        "* on (y) group_right (x)",
        "* ignoring (y, le) group_right ()",
        "* ignoring (le) group_left (x)",
        "+ on (x, y) fill(0)",
        "+ on (x) group_left () fill_right(1)",
        "and",
        "and on (x)",
        "and on (x, y)",
        "and ignoring (x, le)",
        "unless",
        "unless on (x)",
        "unless on (y)",
        "or",
        "or on (x)",
        "or on (y)",
    ]);
    (operand.clone(), operator, operand).prop_map(|(lhs, operator, rhs)| format!("({lhs} {operator} {rhs})"))
}

/// The name, `x`, `y` and `le` of each series.
const SERIES: [[&str; 4]; 15] = [
    ["m", "1", "1", ""],
    ["m", "1", "2", ""],
    ["m", "2", "1", ""],
    ["m", "2", "2", ""],
    ["n", "1", "1", ""],
    ["n", "2", "2", ""],
    ["o", "1", "", ""],
    ["o", "1", "2", ""],
    ["o", "2", "1", ""],
    ["p", "1", "1", "1"],
    ["p", "1", "1", "+Inf"],
    ["p", "1", "2", "+Inf"],
    ["p", "2", "1", "1"],
    ["p", "2", "1", "+Inf"],
    ["p", "2", "", ""],
];

fn samples() -> impl Strategy<Value = Vec<Vec<SequenceValue>>> {
    let floats =
        prop::collection::vec((0..12).prop_map(|value| SequenceValue::Float(f64::from(value))), 10..30);
    prop::collection::vec(prop_oneof![6 => floats, 1 => random::points()], SERIES.len())
}

fn load(samples: Vec<Vec<SequenceValue>>) -> Arc<dyn Queryable> {
    let mut loaded = Vec::new();
    for (values, points) in SERIES.into_iter().zip(samples) {
        let labels = LabelSet::from_pairs(["__name__", "x", "y", "le"].into_iter().zip(values));
        loaded.push(LoadedSeries {
            line: SeriesLine { labels, points },
            interval_ms: 10_000,
            starts: Vec::new(),
        });
    }
    let mut storage = MemoryStorage::default();
    storage.load(TimestampMs(0), loaded);
    storage.snapshot()
}

fn manner() -> impl Strategy<Value = PeerBehaviour> {
    use PeerBehaviour::{Declines, Responds};
    prop::sample::select(vec![Responds, Responds, Responds, Responds, Responds, Declines])
}

fn is_about_duplicates(error: &QueryError) -> bool {
    let text = error.to_string();
    ["found duplicate series for the match group", "multiple matches for labels", "same labelset"]
        .iter()
        .any(|part| text.contains(part))
}

/// Returns the annotations of a result without their positions, and without the samples that they count.
fn annotations(result: &QueryResult) -> BTreeSet<&str> {
    let texts = result.warnings.iter().chain(&result.infos);
    texts.filter_map(|text| text.split(" (").next()).collect()
}

/// Describes a difference that narrowing must not make.
fn difference(
    query: &str,
    written: &Result<QueryResult, QueryError>,
    narrowed: &Result<QueryResult, QueryError>,
) -> Option<String> {
    match (written, narrowed) {
        (Ok(written), Ok(narrowed)) if annotations(narrowed).is_subset(&annotations(written)) => {
            value_difference(query, &written.value, &narrowed.value)
        }
        (Err(written), Err(narrowed)) if written.kind() == narrowed.kind() => None,
        (Err(written), Ok(_)) if is_about_duplicates(written) => None,
        _ => Some(format!("{written:?}\nis narrowed {narrowed:?}")),
    }
}

proptest! {
    #![proptest_config(ProptestConfig { failure_persistence: None, ..ProptestConfig::with_cases(2000) })]

    #[test]
    fn narrowed_is_as_written(
        query in query(),
        samples in samples(),
        manners in [manner(), manner()],
        times in times(),
        delayed in any::<bool>(),
    ) {
        let config = EngineConfig { annotations_max: 100, result_cache_bytes_max: 1 << 24, ..config(delayed) };
        let engine = Engine::new(config);
        let all = load(samples);
        let partitions = vec![(manners[0], Vec::new()), (manners[1], vec![(90_000, manners[0])])];
        let shards: Arc<dyn Queryable> = Arc::new(DividedData { data: all.clone(), engine: engine.clone(), partitions });
        let shape = ClusterShape { manners, has_shards: true, is_labelled: true };
        let clusters: Arc<dyn Queryable> = Arc::new(TestClusters { all: all.clone(), engine: engine.clone(), shape });
        let runtime = runtime();
        let result = |data: &Arc<dyn Queryable>, times, options: &QueryOptions| {
            runtime.block_on(evaluate_with(&engine, data.clone(), &query, times, options))
        };
        let written = result(&all, times, &options(false, true));
        let cached = QueryOptions { use_cache: true, ..QueryOptions::default() };
        // Only a result is cached, and an error here may be of a step that is not compared.
        let _ = result(&shards, QueryTimes { start_ms: times.start_ms - times.step_ms, ..times }, &cached);
        for (way, narrowed) in [
            ("central", result(&all, times, &options(false, false))),
            ("shards", result(&shards, times, &options(true, false))),
            ("clusters", result(&clusters, times, &options(true, false))),
            ("cached", result(&shards, times, &cached)),
        ] {
            let problem = difference(&query, &written, &narrowed);
            prop_assert!(problem.is_none(), "{} at {:?}, {}: {}", query, times, way, problem.unwrap_or_default());
        }
    }
}
