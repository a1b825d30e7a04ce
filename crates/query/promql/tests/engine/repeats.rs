//! A repeated subexpression is evaluated once, and the query gives what it gives when each occurrence is evaluated.
//!
//! Queries here are templates in which `?` stands for a matcher that every series satisfies. Different ones keep the planner from
//! seeing repeats, and leave all positions as they are.

use std::sync::Arc;

use model::TimestampMs;
use promql::{Engine, EngineConfig, QueryOptions, QueryResult};
use proptest::prelude::*;
use storage::Queryable;

use crate::clusters::{ClusterShape, TestClusters, shape};
use crate::difference::{difference, value_difference};
use crate::divided::{DividedData, PeerBehaviour, boundaries};
use crate::pushed::{self, QueryTimes, config, evaluate_with, memory_of, partitions, runtime, times};
use crate::random;

fn with_repeats(template: &str) -> String {
    template.replace('?', "no!='000'")
}

fn without_repeats(template: &str) -> String {
    let mut query = template.to_owned();
    for number in 0..template.matches('?').count() {
        query = query.replacen('?', &format!("no!='{number:03}'"), 1);
    }
    query
}

/// Narrowing depends on which selectors are equal, and may leave out annotations.
fn options(pushdown: bool) -> QueryOptions {
    QueryOptions { pushdown: Some(pushdown), selects_as_written: true, ..QueryOptions::default() }
}

const MINUTES: QueryTimes = QueryTimes { start_ms: 60_000, step_ms: 10_000, steps: 13 };

/// Returns the results of a template with repeats and without, after checking that they are equal.
async fn both(engine: &Engine, data: &Arc<dyn Queryable>, template: &str) -> [QueryResult; 2] {
    let once = evaluate_with(engine, data.clone(), &with_repeats(template), MINUTES, &options(true)).await;
    let each = evaluate_with(engine, data.clone(), &without_repeats(template), MINUTES, &options(true)).await;
    assert_eq!(difference(template, &each, &once), None, "{template}");
    [once.expect(template), each.expect(template)]
}

#[tokio::test]
async fn samples_are_read_once() {
    let engine = Engine::new(config(false));
    let shards = DividedData { data: memory_of(), engine: engine.clone(), partitions: boundaries() };
    let shape = ClusterShape { manners: [PeerBehaviour::Responds; 2], has_shards: true, is_labelled: true };
    let clusters = TestClusters { all: memory_of(), engine: engine.clone(), shape };
    let places: [Arc<dyn Queryable>; 3] = [memory_of(), Arc::new(shards), Arc::new(clusters)];
    for (template, occurrences) in [
        ("(sum by (x) (rate(m{?}[1m])) - 1) / sum  by (x) (rate( m{?}[60s] ))", 2),
        ("sum(rate(m{?}[1m])) + sum(rate(m{?}[1m])) * sum(rate(m{?}[1m]))", 3),
        ("max(abs(m{?})) - min(abs(m{?}))", 2),
        ("topk(1, m{?}) + topk(1, m{?})", 2),
        ("vector(scalar(count(m{?})) + scalar(count(m{?})))", 2),
        ("(m{?} * on (x) group_left n{?}) / ((m{?} * on (x) group_left n{?}) + 1)", 2),
    ] {
        for data in &places {
            let [once, each] = both(&engine, data, template).await;
            assert!(once.stats.samples_read > 0, "{template}");
            assert_eq!(once.stats.samples_read * occurrences, each.stats.samples_read, "{template}");
        }
    }
}

#[tokio::test]
async fn what_only_looks_alike_is_evaluated_twice() {
    let engine = Engine::new(config(false));
    for template in [
        "sum(m{?}) + sum(m{?} offset 10s)",
        "sum by (x) (m{?}) or sum without (x) (m{?})",
        "sum(rate(m{?}[1m])) - sum(increase(m{?}[1m]))",
        "sum(rate(m{?}[1m])) - sum(rate(m{?}[1m] anchored))",
        "sum(m{?}) + max_over_time(sum(m{?})[1m:10s])",
        "histogram_count(h{?}) + histogram_quantile(0.5, h{?})",
    ] {
        let [once, each] = both(&engine, &memory_of(), template).await;
        assert_eq!(once.stats.samples_read, each.stats.samples_read, "{template}");
    }
}

#[tokio::test]
async fn a_result_that_would_take_much_of_the_memory_is_not_kept() {
    let template = "sum(rate(m{?}[1m]) * 2) + sum(rate(m{?}[1m]) * 3)";
    let [once, each] = both(&Engine::new(config(false)), &memory_of(), template).await;
    assert_eq!(once.stats.samples_read * 2, each.stats.samples_read);
    let limits = EngineConfig {
        memory_bytes_max: each.stats.memory_bytes_peak,
        samples_max: each.stats.samples_peak,
        ..config(false)
    };
    let [tight, _] = both(&Engine::new(limits), &memory_of(), template).await;
    assert_eq!(tight.stats.samples_read, each.stats.samples_read);
}

#[tokio::test]
async fn an_explanation_names_the_first_occurrence() {
    let options = QueryOptions { explain: true, ..QueryOptions::default() };
    let engine = Engine::new(config(false));
    let result = engine.instant(memory_of(), "sum(m) / sum(m)", TimestampMs(60_000), &options).await;
    let nodes = result.expect("a result").explanation.expect("it was asked for").nodes;
    let found: Vec<_> =
        nodes.iter().map(|node| (node.same_as, node.stats.map(|stats| stats.samples_read > 0))).collect();
    assert_eq!(
        found,
        [(None, None), (None, Some(true)), (None, None), (Some(1), Some(false)), (None, Some(false))]
    );
}

/// Generates templates in which two random queries occur several times, not always spelled alike.
fn template() -> impl Strategy<Value = String> {
    let frame = prop::sample::select(vec![
        "(A) + (a)",
        "(A) or (B) or (a)",
        "(B) unless (A) or (a) and (B)",
        "sum(A) / count(a) or sum(A)",
        "((A) or (B)) - ((a) or (B)) or (A)",
        "(A) or histogram_count(a)",
        "topk(scalar(count(A)), B) or count(a)",
        "max_over_time(((A) * (a))[30s:9s]) or (A)",
        "sum by (x) (abs(A)) / on (x) max by (x) (abs(a))",
    ]);
    (frame, pushed::query(), random::leaf()).prop_map(|(frame, first, second)| {
        let spaced = first.replace(", ", ",  ").replace('[', " [");
        let query = frame.replace("(a)", "(§)").replace('A', "¶").replace('B', &second);
        with_placeholders(&query.replace('¶', &first).replace('§', &format!(" {spaced}")))
    })
}

/// Adds a `?` to each selector of a random query.
fn with_placeholders(query: &str) -> String {
    let expr = promql::parse_with(query, config(false).parser).expect(query);
    let mut template = query.to_owned();
    let selectors = expr.nodes().filter(|(_, node)| matches!(node.kind, promql::ast::NodeKind::Selector(_)));
    for (_, node) in selectors.rev() {
        // Metric names have one letter.
        let start = node.span.start as usize;
        match query[start..].find('{') {
            Some(brace @ (0 | 1)) => template.insert_str(start + brace + 1, "?,"),
            _ => template.insert_str(start + 1, "{?}"),
        }
    }
    template
}

proptest! {
    #![proptest_config(ProptestConfig { failure_persistence: None, ..ProptestConfig::with_cases(600) })]

    #[test]
    fn once_is_as_each_time(
        template in template(),
        series in prop::collection::vec((random::points(), random::starts()), 5),
        partitions in partitions(),
        shape in shape(),
        times in times(),
        delayed in any::<bool>(),
    ) {
        let engine = Engine::new(EngineConfig { result_cache_bytes_max: 1 << 24, ..config(delayed) });
        let all = random::load(series).snapshot();
        let shards: Arc<dyn Queryable> = Arc::new(DividedData { data: all.clone(), engine: engine.clone(), partitions });
        let clusters: Arc<dyn Queryable> = Arc::new(TestClusters { all: all.clone(), engine: engine.clone(), shape });
        let runtime = runtime();
        let result = |data: &Arc<dyn Queryable>, query: &str, times, options: &QueryOptions| {
            runtime.block_on(evaluate_with(&engine, data.clone(), query, times, options))
        };
        let query = with_repeats(&template);
        for (data, pushdown) in [(&all, false), (&shards, true), (&clusters, true)] {
            let each = result(data, &without_repeats(&template), times, &options(pushdown));
            let problem = difference(&query, &each, &result(data, &query, times, &options(pushdown)));
            prop_assert!(problem.is_none(), "{} at {:?}: {}", query, times, problem.unwrap_or_default());
        }
        if let Ok(each) = result(&shards, &without_repeats(&template), times, &options(true)) {
            let cached = QueryOptions { use_cache: true, pushdown: None, ..options(true) };
            // Only a result is cached, and an error here may be of a step that is not compared.
            let _ = result(&shards, &query, QueryTimes { start_ms: times.start_ms - times.step_ms, ..times }, &cached);
            let once = result(&shards, &query, times, &cached).expect(&query);
            let problem = value_difference(&query, &each.value, &once.value);
            prop_assert!(problem.is_none(), "{} at {:?}, cached: {}", query, times, problem.unwrap_or_default());
        }
    }
}
