//! A dashboard that is refreshed shows what is stored: steps that are taken from earlier results are those that all samples give,
//! while samples come late, are deleted, and go into blocks.

use serde_json::Value;

use crate::harness::{
    ApiClient, LocalCluster, NornProcess, RemoteWriter, free_ports, norn_command, now_ms, series, until,
};

const WINDOW_MS: i64 = 20_000;
const SCRAPE_MS: i64 = 2000;
const PODS: i64 = 5;
const FLAGS: [&str; 2] = ["--storage.block-duration=20s", "--web.enable-admin-api"];
const PANELS: [&str; 6] = [
    "sum by (zone) (rate(requests_total[8s]))",
    "requests_total",
    "avg(requests_total)",
    "topk(2, increase(requests_total[10s]))",
    "requests_total - requests_total offset 15s",
    "absent(requests_total{pod=\"7\"})",
];

fn seconds(ms: i64) -> String {
    format!("{}.{:03}", ms / 1000, ms % 1000)
}

async fn write(remote: &RemoteWriter, time_ms: i64, pods: impl Iterator<Item = i64>) {
    let one = |pod: i64| {
        let name = pod.to_string();
        let zone = (pod % 2).to_string();
        // Sums of thirds show in which order they were added up.
        let value = (time_ms % 1_000_000) as f64 / 3.0 * (1 + pod) as f64;
        series("requests_total", &[("pod", &name), ("zone", &zone)], vec![(time_ms, value)])
    };
    remote.write(&pods.map(one).collect::<Vec<_>>()).await.expect("acknowledged");
}

async fn panel(api: &ApiClient, query: &str, end_ms: i64, more: &[(&str, &str)]) -> Value {
    let end_ms = end_ms / 2000 * 2000;
    let start = seconds(end_ms - 2 * WINDOW_MS);
    let end = seconds(end_ms);
    let mut parameters = vec![("query", query), ("start", &start), ("end", &end), ("step", "2")];
    parameters.extend(more);
    api.data("/api/v1/query_range", &parameters).await.expect("it answers")
}

async fn check(api: &ApiClient, end_ms: i64) {
    for query in PANELS {
        let expected = panel(api, query, end_ms, &[("nocache", "1")]).await;
        assert_eq!(panel(api, query, end_ms, &[]).await, expected, "{query} until {end_ms}");
    }
}

#[tokio::test]
async fn a_refreshed_dashboard_shows_what_is_stored() {
    let dir = tempfile::tempdir().expect("a directory");
    let norn = NornProcess::standalone(dir.path(), free_ports(1), &FLAGS).await;
    let api = norn.api();
    let remote = RemoteWriter::new(&norn.address);
    let start_ms = (now_ms() - 10 * WINDOW_MS) / WINDOW_MS * WINDOW_MS;
    let end_ms = start_ms + 4 * WINDOW_MS;
    for time_ms in (start_ms..end_ms).step_by(SCRAPE_MS as usize) {
        let scrape = (time_ms - start_ms) / SCRAPE_MS;
        // One comes late by two scrapes.
        let late = scrape % PODS;
        write(&remote, time_ms, (0..PODS).filter(|pod| *pod != late)).await;
        if scrape >= 2 {
            write(&remote, time_ms - 2 * SCRAPE_MS, [(scrape - 2) % PODS].into_iter()).await;
        }
        if scrape % 16 == 15 {
            let from = seconds(time_ms - 12_000);
            let to = seconds(time_ms - 9000);
            let parameters = [("match[]", "requests_total{pod=\"1\"}"), ("start", &from), ("end", &to)];
            let deleted = api.post("/api/v1/admin/tsdb/delete_series", &parameters).await;
            assert_eq!(deleted.expect("it answers").0, 204);
        }
        if scrape % 4 == 3 {
            check(&api, time_ms).await;
        }
    }
    until("blocks", async || match api.own_metric("norn_ingester_blocks_published_total").await {
        0..=1 => Err("too few blocks".to_owned()),
        _ => Ok(()),
    })
    .await;
    check(&api, end_ms).await;
    let hits = api.own_metric("norn_query_result_cache_hits_total").await;
    assert!(hits > 20, "earlier results were used {hits} times only");
    assert!(api.own_metric("norn_query_result_cache_bytes").await > 0);
    let explained = panel(&api, PANELS[0], end_ms, &[("explain", "true")]).await;
    assert!(explained["explain"]["cachedSteps"].as_u64() > Some(10), "{}", explained["explain"]);
    // Whoever wants nothing that was kept says so.
    let headers = [(reqwest::header::CACHE_CONTROL, reqwest::header::HeaderValue::from_static("no-store"))];
    let client = reqwest::Client::builder().default_headers(headers.into_iter().collect()).build();
    let strict = ApiClient::over(api.url(), client.expect("a client"));
    let explained = panel(&strict, PANELS[0], end_ms, &[("explain", "true")]).await;
    assert_eq!(explained["explain"].get("cachedSteps"), None);
}

#[tokio::test]
async fn a_late_sample_costs_only_the_results_that_may_read_it() {
    const QUERIES: [&str; 3] = ["requests_total", "cloud_bytes", "{zone=\"a\"}"];
    let dir = tempfile::tempdir().expect("a directory");
    let norn = NornProcess::standalone(dir.path(), free_ports(1), &[]).await;
    let api = norn.api();
    let remote = RemoteWriter::new(&norn.address);
    let now_ms = now_ms();
    let end_ms = now_ms - 5 * 60_000;
    let samples = vec![(end_ms - 3 * WINDOW_MS, 1.0), (now_ms, 1.0)];
    let both = ["requests_total", "cloud_bytes"].map(|name| series(name, &[("zone", "a")], samples.clone()));
    remote.write(&both).await.expect("acknowledged");
    for query in QUERIES {
        panel(&api, query, end_ms, &[]).await;
    }
    let late = series("cloud_bytes", &[("zone", "a")], vec![(end_ms - 2 * WINDOW_MS - SCRAPE_MS, 2.0)]);
    remote.write(&[late]).await.expect("acknowledged");
    for (query, is_reused) in QUERIES.into_iter().zip([true, false, false]) {
        let found = panel(&api, query, end_ms, &[("explain", "true")]).await;
        assert_eq!(found["explain"].get("cachedSteps").is_some(), is_reused, "{query}");
        assert_eq!(
            found["result"],
            panel(&api, query, end_ms, &[("nocache", "1")]).await["result"],
            "{query}"
        );
    }
}

#[tokio::test]
async fn by_default_only_large_graphs_are_cached() {
    let dir = tempfile::tempdir().expect("a directory");
    let address = format!("127.0.0.1:{}", free_ports(1));
    let mut command = norn_command();
    command.args(["standalone", "--data.dir=data", &format!("--web.listen-address={address}")]);
    let mut norn = NornProcess::spawn(dir.path(), "standalone", &address, command);
    norn.ready().await;
    let api = norn.api();
    let remote = RemoteWriter::new(&address);
    let end_ms = now_ms();
    for time_ms in (end_ms - 2 * WINDOW_MS..end_ms).step_by(SCRAPE_MS as usize) {
        write(&remote, time_ms, 0..1000).await;
    }
    for (query, is_reused) in [("sum(requests_total{pod=\"1\"})", false), ("sum(requests_total)", true)] {
        let first = panel(&api, query, end_ms, &[]).await;
        let second = panel(&api, query, end_ms, &[("explain", "true")]).await;
        assert_eq!(second["explain"].get("cachedSteps").is_some(), is_reused, "{query}");
        assert_eq!(second["result"], first["result"], "{query}");
    }
}

/// Checks a graph with its annotations against an uncached one, and returns whether it reused steps.
async fn reuses_steps(api: &ApiClient, query: &str, end_ms: i64) -> bool {
    let [start, end] = [end_ms - 2 * WINDOW_MS, end_ms].map(seconds);
    let path = format!("/api/v1/query_range?query={query}&start={start}&end={end}&step=2");
    let expected = until("a complete answer", async || {
        let answer = api.json(&format!("{path}&nocache=1")).await?;
        if answer["status"] == "success" && answer["warnings"].is_null() {
            Ok(answer)
        } else {
            Err(answer.to_string())
        }
    })
    .await;
    let hits = api.own_metric("norn_query_result_cache_hits_total").await;
    assert_eq!(api.json(&path).await, Ok(expected), "{path}");
    api.own_metric("norn_query_result_cache_hits_total").await > hits
}

#[tokio::test]
async fn the_info_about_raised_buckets_moves_with_its_steps() {
    const QUANTILE: &str = "histogram_quantile(0.9,latency_bucket)";
    let dir = tempfile::tempdir().expect("a directory");
    let norn = NornProcess::standalone(dir.path(), free_ports(1), &[]).await;
    let start_ms = now_ms() - 20 * WINDOW_MS;
    let times = (0..70).map(|scrape| (scrape, start_ms + scrape * SCRAPE_MS));
    // At some scrapes the first bucket has more than the second.
    let first = times
        .clone()
        .map(|(scrape, ms)| (ms, if [3, 9, 24, 50].contains(&scrape) { 99.0 - scrape as f64 } else { 1.0 }));
    let buckets = [("1", first.collect()), ("+Inf", times.map(|(_, ms)| (ms, 5.0)).collect())]
        .map(|(bound, samples)| series("latency_bucket", &[("le", bound)], samples));
    RemoteWriter::new(&norn.address).write(&buckets).await.expect("acknowledged");
    let api = norn.api();
    assert!(!reuses_steps(&api, QUANTILE, start_ms + 20 * SCRAPE_MS).await);
    for scrape in [20, 22, 24, 23, 26, 30, 40, 46, 50, 50] {
        for query in [format!("{QUANTILE}*{QUANTILE}"), format!("max_over_time({QUANTILE}[6s:2s])")] {
            reuses_steps(&api, &query, start_ms + scrape * SCRAPE_MS).await;
        }
        assert!(reuses_steps(&api, QUANTILE, start_ms + scrape * SCRAPE_MS).await, "{scrape}");
    }
}

#[tokio::test]
async fn results_outlive_a_leader_but_not_all_replicas() {
    const INGESTERS: [&str; 3] = ["ingester-0", "ingester-1", "ingester-2"];
    let dir = tempfile::tempdir().expect("a directory");
    let flags = ["--web.enable-admin-api", "--query.max-staleness=0s"].map(str::to_owned);
    let mut cluster = LocalCluster::start(dir.path(), &flags).await;
    let api = cluster.api();
    let remote = RemoteWriter::new(api.address());
    let end_ms = now_ms() - 5 * 60_000;
    let add = async |time_ms: i64| {
        // Enough for all shards.
        let samples: Vec<_> = (0..30)
            .map(|pod| series("cloud_bytes", &[("pod", &pod.to_string())], vec![(time_ms, time_ms as f64)]))
            .collect();
        until("an acknowledgement", async || remote.write(&samples).await).await;
    };
    add(end_ms - 3 * WINDOW_MS).await;
    // A replica knows no mark from before it had caught up, so the first changes of leader may still cost the result.
    let mut late_ms = end_ms - WINDOW_MS;
    until("a result that outlives its leader", async || {
        add(now_ms()).await;
        reuses_steps(&api, "cloud_bytes", end_ms).await;
        late_ms += SCRAPE_MS;
        add(late_ms).await;
        let leader = cluster.leader(INGESTERS[0]).await;
        cluster.kill(&leader).await;
        let is_reused = reuses_steps(&api, "cloud_bytes", end_ms).await;
        cluster.start_again(&leader).await;
        is_reused.then_some(()).ok_or(leader)
    })
    .await;
    // Every recovery restarts them all, and may have lost entries that the result shows.
    for name in INGESTERS {
        cluster.kill(name).await;
    }
    INGESTERS.into_iter().for_each(|name| cluster.begin_again(name));
    for name in INGESTERS {
        cluster.wait_again(name).await;
    }
    assert!(!reuses_steps(&api, "cloud_bytes", end_ms).await);
    add(now_ms()).await;
    reuses_steps(&api, "cloud_bytes", end_ms).await;
    crate::recovery::delete(&api, "cloud_bytes").await;
    let leader = cluster.leader(INGESTERS[0]).await;
    cluster.kill(&leader).await;
    assert!(!reuses_steps(&api, "cloud_bytes", end_ms).await);
}
