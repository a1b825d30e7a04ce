//! Prints the processor time of kube-prometheus's dearest shapes of queries, for each series that they select.
//!
//!     cargo run --release -p engine_bench [CONTAINERS [SHAPE]]
//!
//! Three heads answer fragments in this process, so the frames are measured and the network is not. It builds in minutes, which makes
//! it the tool for profiles. The hash of each answer shows whether a change has left it as it was.

mod containers;
mod shards;

use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::sync::Arc;

use promql::{Engine, EngineConfig, QueryOptions, QueryResult};
use storage::Queryable;

use crate::containers::{END_MS, INTERVAL_MS};

#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;

/// About as many as a cluster of a million series has.
const CONTAINERS_DEFAULT: usize = 45_000;
/// How long each shape is repeated. The kernel counts in hundredths of a second.
const SHAPE_SECONDS: f64 = 1.5;
const HOUR_MS: i64 = 3_600_000;

/// The name, the length of the graph or 0, and the query. `{}` stands for the usual matchers.
const SHAPES: [(&str, i64, &str); 7] = [
    ("gauge", 0, "sum by (namespace) (container_memory_rss{})"),
    ("rate", 0, "sum by (namespace) (rate(container_fs_reads_total{}[5m]))"),
    ("join", 0, JOIN),
    (
        "sum-of-max",
        0,
        "sum by (namespace) (max by (cluster, namespace, pod, container) (container_memory_rss{}))",
    ),
    ("two-rates", 0, TWO_RATES),
    ("rate-graph", HOUR_MS, "sum by (namespace) (rate(container_fs_reads_total{}[2m]))"),
    ("two-rates-graph", HOUR_MS, TWO_RATES),
];
const JOIN: &str = "container_memory_rss{} * on (cluster, namespace, pod) group_left (node) \
    topk by (cluster, namespace, pod) (1, max by (cluster, namespace, pod, node) (kube_pod_info))";
const TWO_RATES: &str =
    "sum by (namespace) (rate(container_fs_reads_total{}[2m]) + rate(container_fs_writes_total{}[2m]))";

#[tokio::main]
async fn main() {
    let mut arguments = std::env::args().skip(1);
    let count =
        arguments.next().map_or(CONTAINERS_DEFAULT, |text| text.parse().expect("a number of containers"));
    let only = arguments.next();
    let engine = Engine::new(EngineConfig::default());
    let data: Arc<dyn Queryable> =
        Arc::new(shards::ShardedHeads::new(containers::fill_heads(count), &engine));
    for (name, length_ms, query) in SHAPES {
        if only.as_ref().is_some_and(|only| only != name) {
            continue;
        }
        let query = query.replace("{}", r#"{job="kubelet", image!=""}"#);
        // A selector is cached at its second use.
        evaluate(&engine, &data, &query, length_ms).await;
        let mut hasher = DefaultHasher::new();
        format!("{:?}", evaluate(&engine, &data, &query, length_ms).await.value).hash(&mut hasher);
        let began = read_processor_seconds();
        let mut series = 0;
        while read_processor_seconds() - began < SHAPE_SECONDS {
            series += evaluate(&engine, &data, &query, length_ms).await.stats.series;
        }
        let nanos = (read_processor_seconds() - began) * 1e9 / series as f64;
        println!("{name:<16} {nanos:>6.0} ns a series   answer {:016x}", hasher.finish());
    }
}

async fn evaluate(engine: &Engine, data: &Arc<dyn Queryable>, query: &str, length_ms: i64) -> QueryResult {
    let options = QueryOptions::default();
    let result = match length_ms {
        0 => engine.instant(Arc::clone(data), query, END_MS, &options).await,
        _ => engine.range(Arc::clone(data), query, END_MS - length_ms, END_MS, INTERVAL_MS, &options).await,
    };
    result.expect("the query is within the limits")
}

/// Returns the user and system time of this process. Source: proc_pid_stat(5).
fn read_processor_seconds() -> f64 {
    let stat = std::fs::read_to_string("/proc/self/stat").expect("this is Linux");
    stat.split(' ').skip(13).take(2).map(|ticks| ticks.parse::<f64>().expect("a number") / 100.0).sum()
}
