//! A real Prometheus with default settings gets every sample, although it refuses repeats and old samples, and whole requests with them.

use std::sync::atomic::AtomicI64;

use cluster::ClusterLevel;

use super::*;
use crate::differential::prometheus_with;
use crate::harness::BinaryRelease;
use crate::releases::{last_release, released_binary};

const MINUTE_MS: i64 = 60_000;
const MESSAGES: [&str; 2] = ["prometheus.WriteRequest", "io.prometheus.write.v2.Request"];

/// Writes a sample a minute into each of some series, for some minutes up to now. Returns how many samples that are.
async fn write_history(remote: &RemoteWriter, series_count: i64, minutes: i64) -> i64 {
    let first_ms = exact_now_ms() - minutes * MINUTE_MS;
    for minute in (0..minutes).step_by(10) {
        let samples: Vec<_> = (minute..minute + 10).map(|at| (first_ms + at * MINUTE_MS, 1.0)).collect();
        let written: Vec<_> = (0..series_count)
            .map(|number| series("m", &[("i", &number.to_string())], samples.clone()))
            .collect();
        until("an acknowledgement", async || remote.write(&written).await).await;
    }
    series_count * minutes
}

async fn wait_for_count(api: &ApiClient, selector: &str, expected: i64) {
    until("all samples", async || {
        let found = api.instant(&format!("sum(count_over_time({selector}[12h]))"), None).await?;
        let is_all = found.first().is_some_and(|(_, count)| *count == expected as f64);
        is_all.then_some(()).ok_or_else(|| format!("{found:?} instead of {expected}"))
    })
    .await;
}

async fn wait_until_sent(api: &ApiClient) {
    until("an empty backlog", async || {
        let (_, text) = api.get("/metrics").await?;
        let mut pending =
            text.lines().filter(|line| line.starts_with("prometheus_remote_storage_samples_pending{"));
        pending.next().is_some_and(|line| line.ends_with(" 0")).then_some(()).ok_or(text.clone())
    })
    .await;
}

fn configure_shards(dir: &Path, entry: &Value) -> String {
    let text = format!("{NO_SCRAPES}norn: {{cluster: {{shards: 4}}}}\nremote_write: [{entry}]\n");
    fs::write(dir.join("norn.yml"), text).expect("a file");
    "--config.file=norn.yml".to_owned()
}

#[tokio::test]
#[ignore = "needs Prometheus 3"]
async fn four_shards_send_a_backlog_of_six_hours() {
    let dir = tempfile::tempdir().expect("a directory");
    let (_guard, address) = prometheus_with("{}", "", dir.path()).await;
    let link = NetworkRelay::start(&address).await;
    link.set(LinkQuality::Cut);
    let config =
        configure_shards(dir.path(), &json!({"url": format!("http://{}/api/v1/write", link.address)}));
    let norn = NornProcess::standalone(dir.path(), free_ports(1), &[&config]).await;
    let written = write_history(&RemoteWriter::new(&norn.address), 200, 360).await;
    link.set(LinkQuality::Open(Duration::ZERO));
    wait_for_count(&ApiClient::new(&address), "m", written).await;
    assert!(!norn.log_text().contains("skipped in remote write"), "{}", norn.log_text());
}

#[tokio::test]
#[ignore = "needs Prometheus 3 and a minute"]
async fn a_stuck_shard_delays_the_others_only_for_a_time() {
    let dir = tempfile::tempdir().expect("a directory");
    let (_guard, address) = prometheus_with("{}", "", dir.path()).await;
    let url = format!("http://{address}/api/v1/write");
    let answer = move |headers: axum::http::HeaderMap, body: Bytes| async move {
        let request = decode(&body).expect("remote write 1.0");
        if request.timeseries.iter().any(|series| series.labels.iter().any(|label| label.value == "0")) {
            return StatusCode::SERVICE_UNAVAILABLE.into_response();
        }
        pass_on(url, headers, body).await
    };
    let config =
        configure_shards(dir.path(), &receiver("far", &serve(Router::new().fallback(answer)).await, "0s"));
    let norn = NornProcess::standalone(dir.path(), free_ports(1), &[&config]).await;
    write_history(&RemoteWriter::new(&norn.address), 40, 180).await;
    let api = ApiClient::new(&address);
    let arrival = async {
        while api.instant("m", None).await.expect("it answers").is_empty() {
            tokio::time::sleep(Duration::from_secs(1)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(300), arrival)
        .await
        .expect("the newest samples of other shards arrive");
    assert!(norn.log_text().contains("no longer waiting for a stuck shard"));
}

#[tokio::test]
#[ignore = "needs Prometheus 3"]
async fn kills_during_a_backlog_lose_nothing_and_report_nothing() {
    for message in MESSAGES {
        let dir = tempfile::tempdir().expect("a directory");
        let (_guard, address) = prometheus_with("{}", "", dir.path()).await;
        let url = format!("http://{address}/api/v1/write");
        // So many responses come back. Three more requests arrive without one, and the rest does not arrive.
        let left = Arc::new(AtomicI64::new(-3));
        let shared = Arc::clone(&left);
        let answer = move |headers: axum::http::HeaderMap, body: Bytes| async move {
            let left = shared.fetch_sub(1, Ordering::Relaxed);
            if left <= -3 {
                return StatusCode::SERVICE_UNAVAILABLE.into_response();
            }
            let response = pass_on(url, headers, body).await;
            if left > 0 { response } else { StatusCode::GATEWAY_TIMEOUT.into_response() }
        };
        let mut entry = receiver("far", &serve(Router::new().fallback(answer)).await, "0s");
        entry["protobuf_message"] = json!(message);
        entry["queue_config"]["max_samples_per_send"] = json!(200);
        let config = configure(dir.path(), "east", &[entry]);
        let port = free_ports(1);
        let mut norn = NornProcess::standalone(dir.path(), port, &[&config]).await;
        let written = write_history(&RemoteWriter::new(&norn.address), 1500, 20).await;
        for _ in 0..3 {
            left.store(30, Ordering::Relaxed);
            until("failing requests", async || {
                (left.load(Ordering::Relaxed) < -12).then_some(()).ok_or_else(|| norn.log_text())
            })
            .await;
            norn.kill();
            norn = NornProcess::standalone(dir.path(), port, &[&config]).await;
        }
        left.store(1_000_000, Ordering::Relaxed);
        wait_for_count(&ApiClient::new(&address), "m", written).await;
        wait_until_sent(&norn.api()).await;
        wait_for_status(&norn.api(), "/0/skipped", None).await;
        let requests = 1_000_000 - left.load(Ordering::Relaxed);
        assert!(requests < written / 200, "{requests} requests: it has repeated or searched too much");
    }
}

#[tokio::test]
#[ignore = "needs Prometheus 3"]
async fn a_refused_sample_takes_no_other_with_it() {
    let dir = tempfile::tempdir().expect("a directory");
    let (_guard, address) = prometheus_with("{}", "", dir.path()).await;
    let config = configure(dir.path(), "east", &[receiver("far", &address, "0s")]);
    let norn = NornProcess::standalone(dir.path(), free_ports(1), &[&config]).await;
    let now_ms = exact_now_ms();
    let overtaking = [series("m", &[("i", "7"), ("region", "east")], vec![(now_ms, 1.0)])];
    RemoteWriter::new(&address).write(&overtaking).await.expect("Prometheus takes it");
    // It takes nothing from an hour before that sample.
    let times_ms = [65, 62, 58, 55].map(|minutes| now_ms - minutes * MINUTE_MS);
    let written: Vec<_> = (0..SERIES)
        .map(|number| {
            series("m", &[("i", &number.to_string())], times_ms.map(|time_ms| (time_ms, 1.0)).into())
        })
        .collect();
    until("an acknowledgement", async || RemoteWriter::new(&norn.address).write(&written).await).await;
    wait_for_count(&ApiClient::new(&address), "m{i!='7'}", 2 * (SERIES as i64 - 1)).await;
    let refused = 2 * SERIES + 2;
    wait_for_metric(
        &norn.api(),
        &format!("norn_remote_write_samples_refused_total{{remote_name=\"far\"}} {refused}"),
    )
    .await;
    wait_for_status(&norn.api(), "/0/skipped", Some(json!([times_ms[0], times_ms[3]]))).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Prometheus 3 and the released binaries"]
async fn an_upgrade_that_begins_with_the_scrapers_leaves_no_gap() {
    let dir = tempfile::tempdir().expect("a directory");
    let (_guard, address) = prometheus_with("{}", "", dir.path()).await;
    let theirs = ApiClient::new(&address);
    let target = ScrapeTarget::start("").await;
    let entry = json!({"url": format!("http://{address}/api/v1/write"), "queue_config": {"batch_send_deadline": "1s"}});
    fs::write(dir.path().join("norn.yml"), configure_scrapes(&target, &entry)).expect("a file");
    let last = released_binary(last_release());
    let flags = ["--config.file=norn.yml".to_owned()];
    let mut cluster =
        LocalCluster::start_release(BinaryRelease::Earlier(&last), dir.path(), free_ports(22), &flags).await;
    crate::releases::await_level(&cluster.api(), ClusterLevel::LAST_RELEASE).await;
    wait_for_scrapes(&cluster.api(), &theirs).await;
    for name in ["scraper-0", "scraper-1", "ingester-0", "ingester-1", "ingester-2"] {
        cluster.stop(name).await;
        cluster.begin_release(name, BinaryRelease::Today);
        cluster.wait_again(name).await;
        let requests = target.requests();
        until("three scrapes", async || {
            (target.requests() >= requests + 3).then_some(()).ok_or_else(String::new)
        })
        .await;
    }
    wait_for_scrapes(&cluster.api(), &theirs).await;
    let status = cluster.api().data("/api/v1/status/cluster", &[]).await.expect("the status").to_string();
    assert!(!status.contains("\"skipped\""), "{status}");
}
