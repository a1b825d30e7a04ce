//! OpenTelemetry's deltas count once: through retries, other ingesters, a leader's death, cuts and a split.

use std::fs;
use std::ops::Range;

use serde_json::{Value, json};

use crate::harness::{
    ApiClient, LocalCluster, NO_SCRAPES, NornProcess, RemoteWriter, free_ports, now_ms, series, until,
};

/// Returns a request in which each of some pods has taken `count` orders of the size 3 between two times.
fn orders(pods: usize, (start_ms, end_ms): (i64, i64), count: u64) -> Value {
    let metric = |name: &str, kind: &str, fields: Value| {
        let point = |pod: usize| {
            let mut point = fields.clone();
            point["startTimeUnixNano"] = format!("{start_ms}000000").into();
            point["timeUnixNano"] = format!("{end_ms}000000").into();
            point["attributes"] = json!([{"key": "pod", "value": {"intValue": pod}}]);
            point
        };
        let points: Vec<Value> = (0..pods).map(point).collect();
        json!({"name": name, kind: {"aggregationTemporality": 1, "isMonotonic": true, "dataPoints": points}})
    };
    let sum = 3 * count;
    let metrics = [
        metric("orders", "sum", json!({"asInt": count})),
        metric(
            "size",
            "histogram",
            json!({"count": count, "sum": sum, "explicitBounds": [5], "bucketCounts": [count, 0]}),
        ),
        metric(
            "native_size",
            "exponentialHistogram",
            json!({"count": count, "sum": sum, "scale": 0, "positive": {"offset": 1, "bucketCounts": [count]}}),
        ),
    ];
    json!({"resourceMetrics": [{"scopeMetrics": [{"metrics": metrics}]}]})
}

/// Sends a request until it is answered, as an exporter does.
pub(crate) async fn export(api: &ApiClient, request: &Value) {
    let response =
        until("an answer that is final", async || match api.post_json("/v1/metrics", request).await? {
            (503, text) => Err(text),
            response => Ok(response),
        });
    assert_eq!(response.await, (200, "{}".to_owned()));
}

/// Checks the increase of every series from the start of the first delta to the end of the last.
async fn check(api: &ApiClient, pods: usize, (start_ms, end_ms): (i64, i64), count: u64) {
    let time = format!("{}.{:03}", end_ms / 1000, end_ms % 1000);
    let increase = |selector: &str| format!("increase({selector}[{}ms])", end_ms - start_ms);
    for (query, expected) in [
        (increase("orders_total"), count),
        (increase("size_bucket{le=\"5\"}"), count),
        (increase("size_sum"), 3 * count),
        (format!("histogram_count({})", increase("native_size")), count),
        (format!("histogram_sum({})", increase("native_size")), 3 * count),
    ] {
        for pushdown in ["true", "false"] {
            let parameters = [("query", &*query), ("time", &time), ("pushdown", pushdown)];
            let data = until("an answer", async || api.data("/api/v1/query", &parameters).await).await;
            let found: Vec<&Value> =
                data["result"].as_array().expect("a vector").iter().map(|one| &one["value"][1]).collect();
            assert_eq!(found, vec![&Value::from(expected.to_string()); pods], "{query}, pushdown={pushdown}");
        }
    }
}

#[tokio::test]
async fn deltas_count_once_at_any_ingester_and_through_a_leaders_death() {
    const PODS: usize = 6;
    let dir = tempfile::tempdir().expect("a directory");
    fs::write(dir.path().join("norn.yml"), NO_SCRAPES).expect("a file");
    let mut cluster = LocalCluster::start(dir.path(), &["--config.file=norn.yml".to_owned()]).await;
    let first_ms = now_ms() - 600_000;
    let request = |number: i64| {
        orders(PODS, (first_ms + number * 10_000, first_ms + (number + 1) * 10_000), number as u64 + 1)
    };
    let mut names = vec!["ingester-0", "ingester-1", "ingester-2", "querier"];
    // One is overtaken, and the sender is idle twice.
    let before = [0, 1, 3, 2, 4, 20];
    let after = [21, 40, 41];
    for (round, number) in before.into_iter().enumerate() {
        for name in [names[round % 4], names[(round + 1) % 4]] {
            export(&ApiClient::new(&cluster.node(name).http), &request(number)).await;
        }
    }
    let leader = cluster.leader("ingester-0").await;
    cluster.kill(&leader).await;
    names.retain(|name| *name != leader);
    for (round, number) in before.into_iter().chain(after).enumerate() {
        export(&ApiClient::new(&cluster.node(names[round % 3]).http), &request(number)).await;
    }
    let count = before.iter().chain(&after).map(|number| *number as u64 + 1).sum();
    check(&cluster.api(), PODS, (first_ms, first_ms + 420_000), count).await;
}

/// Returns a request of one of some pods, which differ only in an attribute of the resource that is no label.
pub(crate) fn from_pod(pod: usize, interval: (i64, i64)) -> Value {
    let mut request = orders(1, interval, 1);
    let attributes = json!([{"key": "k8s.pod.name", "value": {"stringValue": format!("shop-{pod}")}}]);
    request["resourceMetrics"][0]["resource"] = json!({"attributes": attributes});
    request
}

#[tokio::test]
async fn equal_pods_and_their_queues_count_once_through_a_cut_and_a_restart() {
    const PODS: usize = 3;
    const MINUTE_MS: i64 = 60_000;
    let dir = tempfile::tempdir().expect("a directory");
    fs::write(dir.path().join("norn.yml"), NO_SCRAPES).expect("a file");
    let port = free_ports(1);
    let mut norn = NornProcess::standalone(dir.path(), port, &["--config.file=norn.yml"]).await;
    let api = norn.api();
    let border_ms = (now_ms() - 60 * MINUTE_MS) / (120 * MINUTE_MS) * (120 * MINUTE_MS);
    let send = async |minutes: Range<i64>| {
        for end_ms in minutes.map(|minute| border_ms + minute * MINUTE_MS) {
            for pod in 0..PODS {
                export(&api, &from_pod(pod, (end_ms - MINUTE_MS, end_ms))).await;
            }
        }
    };
    send(-6..-3).await;
    let later = series("later", &[], vec![(border_ms + 40 * MINUTE_MS, 1.0)]);
    RemoteWriter::new(&norn.address).write(&[later]).await.expect("acknowledged");
    until("a block of the window", async || {
        let status = api.data("/api/v1/status/cluster", &[]).await?;
        if status["shards"][0]["publishedUntil"].is_i64() { Ok(()) } else { Err(status.to_string()) }
    })
    .await;
    send(-4..0).await;
    norn.kill();
    let _norn = NornProcess::standalone(dir.path(), port, &["--config.file=norn.yml"]).await;
    send(-6..3).await;
    check(&api, 1, (border_ms - 7 * MINUTE_MS, border_ms + 2 * MINUTE_MS + 2), 9 * PODS as u64).await;
    let (_, metrics) = api.get("/metrics").await.expect("an answer");
    // Each request has six series.
    let repeated = format!("norn_ingester_deltas_repeated_total {}\n", 6 * 6 * PODS);
    assert!(metrics.contains(&repeated), "{metrics}");
}

#[tokio::test]
async fn a_histogram_is_a_retry_as_a_whole_or_not_at_all() {
    let dir = tempfile::tempdir().expect("a directory");
    let norn = NornProcess::standalone(dir.path(), free_ports(1), &[]).await;
    let api = norn.api();
    let end_ms = now_ms() - 10_000;
    for sum in [1, 2, 3, 2, 1] {
        let mut request = orders(1, (end_ms - 1000, end_ms), 1);
        let metrics = &mut request["resourceMetrics"][0]["scopeMetrics"][0]["metrics"];
        metrics[1]["histogram"]["dataPoints"][0]["sum"] = json!(sum);
        export(&api, &request).await;
    }
    for (query, expected) in [("size_count", "3"), ("min(size_bucket)", "3"), ("size_sum", "6")] {
        let data = api.data("/api/v1/query", &[("query", query)]).await.expect("an answer");
        assert_eq!(data["result"][0]["value"][1], expected, "{query}");
    }
}

#[tokio::test]
async fn rare_deltas_with_long_intervals_count_once_in_any_range() {
    let dir = tempfile::tempdir().expect("a directory");
    let norn = NornProcess::standalone(dir.path(), free_ports(1), &[]).await;
    let api = norn.api();
    let start_ms = now_ms() / 1000 * 1000 - 7_200_000;
    // Each names the start of its process.
    let ends_ms = [45, 51, 66, 82, 114].map(|minutes| start_ms + minutes * 60_000);
    for end_ms in ends_ms {
        export(&api, &orders(1, (start_ms, end_ms), 1)).await;
    }
    for (end_ms, seconds) in
        ends_ms.into_iter().flat_map(|end_ms| [0, 150, 299].map(|seconds| (end_ms, seconds)))
    {
        for range in ["[5m]", "[5m] anchored"] {
            let query =
                format!("increase(orders_total{range}) + histogram_count(increase(native_size{range}))");
            let found = api.instant(&query, Some(end_ms + seconds * 1000)).await.expect("an answer");
            assert_eq!(
                found.iter().map(|(_, value)| *value).collect::<Vec<_>>(),
                [2.0],
                "{query} after {seconds} s"
            );
        }
    }
}

#[tokio::test]
async fn deltas_add_up_through_cuts_a_split_and_a_restart() {
    const PODS: usize = 10;
    let dir = tempfile::tempdir().expect("a directory");
    // Each pod has six series.
    fs::write(dir.path().join("norn.yml"), "norn: {cluster: {split_series: 50}}\n").expect("a file");
    let flags = ["--config.file=norn.yml", "--storage.block-duration=10s"];
    let port = free_ports(1);
    let mut norn = NornProcess::standalone(dir.path(), port, &flags).await;
    let api = norn.api();
    let first_ms = now_ms() - 1000;
    let mut last_ms = first_ms;
    let mut count = 0;
    until("blocks of both shards", async || {
        // Whole seconds, so that one delta ends just where the new shard begins.
        let end_ms = now_ms();
        if end_ms > last_ms {
            // Those at a window's border are larger than the total, which would hide a reset that has no zero.
            let more = if end_ms % 10_000 <= 1000 { count + 1 } else { 3 };
            export(&api, &orders(PODS, (last_ms, end_ms), more)).await;
            count += more;
            last_ms = end_ms;
        }
        let status = api.data("/api/v1/status/cluster", &[]).await?;
        let shards = status["shards"].as_array().ok_or("no shards")?;
        let halves = shards.iter().filter(|shard| shard["slots"] == 2048 && shard["publishedUntil"].is_i64());
        if halves.count() == 2 { Ok(()) } else { Err(format!("{shards:?}")) }
    })
    .await;
    check(&api, PODS, (first_ms, last_ms), count).await;
    norn.kill();
    norn = NornProcess::standalone(dir.path(), port, &flags).await;
    let end_ms = now_ms().max(last_ms + 1000);
    export(&norn.api(), &orders(PODS, (last_ms, end_ms), 1)).await;
    check(&norn.api(), PODS, (first_ms, end_ms), count + 1).await;
}
