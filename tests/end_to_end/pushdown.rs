//! Queries whose parts ingesters and gateways evaluate, against the same queries evaluated from samples alone: equal, on both
//! sides of the boundary between blocks and heads and across it.

use std::ops::Range;

use serde_json::Value;

use crate::harness::{ApiClient, LocalCluster, NO_SCRAPES, ResultSample, now_ms, series, until};

/// A window of the test's cluster.
const WINDOW_MS: i64 = 20_000;
/// How many windows are written.
const WINDOWS: i64 = 6;
/// How much of a value a sum in another order may lose.
const RELATIVE: f64 = 1e-12;

const QUERIES: [&str; 12] = [
    "sum(rate(pushed_total[5s]))",
    "sum by (zone, cluster) (rate(pushed_total[7s]))",
    "avg by (zone) (pushed_total)",
    "stddev(rate(pushed_total[5s]))",
    "topk(3, pushed_total)",
    "quantile by (zone) (0.9, rate(pushed_total[5s]))",
    "count_values(\"value\", pushed_total % 7)",
    "max_over_time(sum(rate(pushed_total[5s]))[20s:2s])",
    "rate(pushed_total[5s]) / on () group_left () sum(rate(pushed_total[5s]))",
    "absent(pushed_total{pod=\"none\"}) + scalar(count(pushed_total))",
    "sum(pushed_total offset 30s) - sum(pushed_total @ end())",
    "rate(pushed_total{pod=~\"1.*\"}[5s]) > 2",
];

/// Returns how often gateways were asked to evaluate.
async fn evaluations(gateway: &ApiClient) -> Result<f64, String> {
    let (_, text) = gateway.get("/metrics").await?;
    let line =
        |line: &&str| line.starts_with("norn_gateway_requests_total{") && line.contains("\"evaluate\"");
    Ok(text.lines().filter(line).filter_map(|line| line.rsplit(' ').next()?.parse::<f64>().ok()).sum())
}

/// Returns whether two results are the same, but for the last bits of floats.
pub(crate) fn alike(a: &Value, b: &Value) -> bool {
    match (a, b) {
        (Value::Array(a), Value::Array(b)) => a.len() == b.len() && a.iter().zip(b).all(|(a, b)| alike(a, b)),
        (Value::Object(a), Value::Object(b)) => {
            a.len() == b.len() && a.iter().zip(b).all(|((ka, a), (kb, b))| ka == kb && alike(a, b))
        }
        (Value::String(a), Value::String(b)) => match (a.parse::<f64>(), b.parse::<f64>()) {
            (Ok(x), Ok(y)) => a == b || (x - y).abs() <= RELATIVE * x.abs().max(y.abs()),
            _ => a == b,
        },
        (a, b) => a == b,
    }
}

async fn check(api: &ApiClient, query: &str, start_ms: i64, end_ms: i64) {
    let seconds = |ms: i64| format!("{}.{:03}", ms / 1000, ms % 1000);
    let start = seconds(start_ms);
    let end = seconds(end_ms);
    let range = [("query", query), ("start", &start), ("end", &end), ("step", "0.7")];
    let instant = [("query", query), ("time", &end)];
    for (path, parameters) in
        [("/api/v1/query_range", range.as_slice()), ("/api/v1/query", instant.as_slice())]
    {
        let ask = async |pushdown| {
            let parameters = [parameters, &[("pushdown", pushdown)]].concat();
            api.data(path, &parameters).await.expect("it answers")["result"].take()
        };
        let mut pushed = ask("true").await;
        let mut central = ask("false").await;
        // The order of an instant vector says nothing here.
        for result in [&mut pushed, &mut central] {
            result.as_array_mut().expect("a vector").sort_by_key(|one| one["metric"].to_string());
        }
        assert!(!central.as_array().expect("a vector").is_empty(), "{query} finds something");
        assert!(alike(&pushed, &central), "{query}: {pushed} is not {central}");
    }
}

/// Writes some windows, counted from `start_ms`. The series have a label `cluster` unless its value is empty.
async fn write(cluster: &LocalCluster, start_ms: i64, windows: Range<i64>, own_cluster: &str) {
    for window in windows {
        let samples = |pod: i64| -> Vec<ResultSample> {
            let steps = window * WINDOW_MS / 500..(window + 1) * WINDOW_MS / 500;
            steps.map(|i| (start_ms + i * 500, ((i % 97) * (pod + 1)) as f64 + 0.1 * i as f64)).collect()
        };
        let one = |pod: i64| {
            let name = pod.to_string();
            let zone = ["a", "b", "c"][pod as usize % 3];
            let mut labels = vec![("cluster", own_cluster), ("pod", &name), ("zone", zone)];
            labels.retain(|(_, value)| !value.is_empty());
            series("pushed_total", &labels, samples(pod))
        };
        let request: Vec<_> = (0..24).map(one).collect();
        cluster.remote("ingester-0").write(&request).await.expect("acknowledged");
    }
}

#[tokio::test]
async fn pushed_queries_say_what_samples_say() {
    let dir = tempfile::tempdir().expect("a directory");
    std::fs::write(
        dir.path().join("prometheus.yml"),
        format!("global: {{external_labels: {{cluster: eu}}}}\n{NO_SCRAPES}"),
    )
    .expect("a file");
    let flags = ["--config.file=prometheus.yml", "--storage.block-duration=20s"].map(str::to_owned);
    let cluster = LocalCluster::start(dir.path(), &flags).await;
    let start = (now_ms() - WINDOWS * WINDOW_MS) / WINDOW_MS * WINDOW_MS;
    let end = start + WINDOWS * WINDOW_MS;
    write(&cluster, start, 0..WINDOWS, "").await;
    let api = cluster.api();
    let gateway = ApiClient::new(&cluster.node("gateway").http);
    let query = "sum(rate(pushed_total[5s]))";
    until("a gateway that evaluates", async || {
        // Also while windows are being cut, published and dropped.
        check(&api, query, start + 10_000, end - 1000).await;
        if evaluations(&gateway).await? > 0.0 { Ok(()) } else { Err("no gateway was asked".to_owned()) }
    })
    .await;
    for query in QUERIES {
        let before = evaluations(&gateway).await.expect("metrics");
        check(&api, query, start + 10_000, end - 1000).await;
        let after = evaluations(&gateway).await.expect("metrics");
        assert!(after > before, "{query} is not pushed");
    }
}

#[tokio::test]
async fn series_keep_pushdown_when_their_label_becomes_the_clusters() {
    let dir = tempfile::tempdir().expect("a directory");
    let config = dir.path().join("prometheus.yml");
    std::fs::write(&config, NO_SCRAPES).expect("a file");
    let flags = ["--config.file=prometheus.yml", "--storage.block-duration=20s"].map(str::to_owned);
    let mut cluster = LocalCluster::start(dir.path(), &flags).await;
    let start = (now_ms() - WINDOWS * WINDOW_MS) / WINDOW_MS * WINDOW_MS;
    write(&cluster, start, 0..WINDOWS, "eu").await;
    std::fs::write(&config, format!("global: {{external_labels: {{cluster: eu}}}}\n{NO_SCRAPES}"))
        .expect("a file");
    cluster.launcher().signal("HUP");
    for name in ["ingester-0", "querier"] {
        until(&format!("the new label at {name}"), async || {
            let log = cluster.log_text(name);
            if log.contains("the cluster's settings changed") { Ok(()) } else { Err(log) }
        })
        .await;
    }
    // The series lose the label within a quarter of a window from now, and most of them move to another shard.
    let windows = (now_ms() - start) / WINDOW_MS + 3;
    write(&cluster, start, WINDOWS..windows, "eu").await;
    let end = start + windows * WINDOW_MS;
    let api = cluster.api();
    let [from, to] = [start + 10_000, end - 1000].map(|ms| (ms / 1000).to_string());
    let parameters =
        [("query", QUERIES[1]), ("start", &from), ("end", &to), ("step", "1"), ("explain", "true")];
    until("gateways and ingesters whose results are used", async || {
        check(&api, QUERIES[1], start + 10_000, end - 1000).await;
        let pushed = api.data("/api/v1/query_range", &parameters).await?["explain"]["pushed"].to_string();
        if pushed.contains("gateway") && pushed.contains("ingester at") { Ok(()) } else { Err(pushed) }
    })
    .await;
    for query in QUERIES {
        check(&api, query, start + 10_000, end - 1000).await;
    }
}
