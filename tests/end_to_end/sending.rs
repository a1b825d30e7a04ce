//! Remote write: what a cluster has acknowledged reaches the receiver, or is named as skipped.

mod agent;
mod prometheus;

use std::fs;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU16, AtomicUsize, Ordering};
use std::time::Duration;

use axum::Router;
use axum::body::Bytes;
use axum::http::StatusCode;
use axum::response::{Html, IntoResponse as _};
use prost::Message as _;
use proto::prometheus::{Histogram, Label, Sample, TimeSeries, WriteRequest};
use serde_json::{Value, json};

use crate::harness::relay::{LinkQuality, NetworkRelay};
use crate::harness::{
    ApiClient, LocalCluster, NO_SCRAPES, NornProcess, RemoteWriter, ScrapeTarget, exact_now_ms, free_ports,
    norn_command, run_command, series, until,
};
use crate::stored;

const SERIES: usize = 40;
const WINDOW_MS: i64 = 5000;

/// Returns an entry of `remote_write`. Samples older than `age_limit` are skipped, unless that is `0s`.
pub(crate) fn receiver(name: &str, address: &str, age_limit: &str) -> Value {
    json!({
        "name": name,
        "url": format!("http://{address}/api/v1/write"),
        "send_native_histograms": true,
        "queue_config": {"batch_send_deadline": "200ms", "max_backoff": "200ms", "sample_age_limit": age_limit},
    })
}

/// Writes a configuration, and returns its flag.
fn configure(dir: &Path, region: &str, receivers: &[Value]) -> String {
    let file = dir.join("norn.yml");
    let text = format!(
        "{NO_SCRAPES}global: {{external_labels: {{region: {region}}}}}\nremote_write: {}\n",
        json!(receivers)
    );
    fs::write(&file, text).expect("a file");
    format!("--config.file={}", file.display())
}

/// Writes a sample of each series, and returns its time.
async fn write(remote: &RemoteWriter, time_ms: i64) -> i64 {
    let written: Vec<_> = (0..SERIES)
        .map(|number| series("m", &[("i", &number.to_string())], vec![(time_ms, time_ms as f64)]))
        .collect();
    until("an acknowledgement", async || remote.write(&written).await).await;
    time_ms
}

/// Waits until each series of the region `east` has exactly the samples of these times.
async fn wait_for_samples(api: &ApiClient, times_ms: &[i64]) {
    let mut expected: Vec<_> = times_ms.iter().map(|time_ms| (*time_ms, *time_ms as f64)).collect();
    expected.sort_by_key(|(time_ms, _)| *time_ms);
    expected.dedup();
    until("all samples", async || {
        let found = api.raw("m{region='east'}[1d]", exact_now_ms()).await?;
        let equal =
            found.iter().filter(|(labels, samples)| labels.len() == 3 && **samples == expected).count();
        (equal == SERIES).then_some(()).ok_or_else(|| format!("{found:?} instead of {expected:?}"))
    })
    .await;
}

/// Waits until the process's own metrics have a line.
pub(crate) async fn wait_for_metric(api: &ApiClient, line: &str) {
    until(line, async || {
        let (_, text) = api.get("/metrics").await?;
        let is_there = text.lines().any(|found| found == line);
        is_there.then_some(()).ok_or(text)
    })
    .await;
}

/// Waits until a part of the first shard's list of receivers has a value.
pub(crate) async fn wait_for_status(api: &ApiClient, pointer: &str, expected: Option<Value>) {
    until("the status of the receivers", async || {
        let status = api.data("/api/v1/status/cluster", &[]).await?;
        let replica = &status["shards"][0]["replicas"][0];
        let is_there =
            replica["state"] == "leader" && replica["receivers"].pointer(pointer) == expected.as_ref();
        is_there.then_some(()).ok_or(replica.to_string())
    })
    .await;
}

#[tokio::test]
async fn a_backlog_survives_restarts_a_lost_disk_and_a_split() {
    let [near, far] = [(); 2].map(|()| tempfile::tempdir().expect("a directory"));
    let hub = NornProcess::standalone(far.path(), free_ports(1), &[]).await;
    let link = NetworkRelay::start(&hub.address).await;
    link.set(LinkQuality::Cut);
    let receivers = [receiver("hub", &link.address, "0s")];
    let config = configure(near.path(), "east", &receivers);
    let mut cluster =
        LocalCluster::start(near.path(), &[config, format!("--storage.block-duration={WINDOW_MS}ms")]).await;
    let remote = cluster.remote("ingester-0");
    let first_ms = write(&remote, exact_now_ms()).await;
    let mut times_ms = vec![first_ms];
    let ingesters = ["ingester-0", "ingester-1", "ingester-2"];
    for name in ingesters {
        cluster.kill(name).await;
        let file = cluster.configuration(name);
        let text = fs::read_to_string(&file).expect("the launcher wrote it");
        fs::write(file, text.replace("shards: 3", "shards: 4")).expect("a file");
    }
    ingesters.iter().for_each(|name| cluster.begin_again(name));
    until("three published windows, and a block of a new shard", async || {
        times_ms.push(write(&remote, exact_now_ms()).await);
        let state = cluster.control_state().await?;
        let is_done = state.catalogue.active().any(|meta| {
            state.shard_map.origins.contains_key(&meta.shard) && meta.range.end.0 > first_ms + 2 * WINDOW_MS
        });
        is_done.then_some(()).ok_or_else(|| format!("{:?}", state.shard_map))
    })
    .await;
    times_ms.push(write(&remote, first_ms - 60_000).await);

    cluster.kill("ingester-2").await;
    fs::remove_dir_all(cluster.configuration("ingester-2").with_file_name("data")).expect("its disk");
    cluster.begin_again("ingester-2");
    times_ms.push(write(&remote, exact_now_ms()).await);
    times_ms.push(write(&remote, first_ms - 1).await);

    link.set(LinkQuality::Open(Duration::ZERO));
    wait_for_samples(&hub.api(), &times_ms).await;
    wait_for_samples(&cluster.api(), &times_ms).await;
}

#[tokio::test]
async fn two_clusters_that_send_to_each_other_do_not_loop() {
    let [near, far] = [(); 2].map(|()| tempfile::tempdir().expect("a directory"));
    let port = free_ports(1);
    let [peer, mut filtered] =
        ["peer", "filtered"].map(|name| receiver(name, &format!("127.0.0.1:{port}"), "0s"));
    filtered["write_relabel_configs"] =
        json!([{"source_labels": ["region"], "regex": "east", "action": "drop"}]);
    let config = configure(far.path(), "west", &[peer, filtered]);
    let west = NornProcess::standalone(far.path(), free_ports(1), &[&config]).await;
    let config = configure(near.path(), "east", &[receiver("peer", &west.address, "0s")]);
    let east = NornProcess::standalone(near.path(), port, &[&config]).await;
    let mut times_ms = Vec::new();
    // An echo that was sent again would show in the counts of the next turn.
    for turn in 1..=2 {
        times_ms.push(write(&RemoteWriter::new(&east.address), exact_now_ms()).await);
        let line = format!("norn_remote_write_samples_sent_total{{remote_name=\"peer\"}} {}", turn * SERIES);
        for norn in [&west, &east] {
            wait_for_metric(&norn.api(), &line).await;
            wait_for_samples(&norn.api(), &times_ms).await;
        }
    }
    let own = [series("own", &[], vec![(exact_now_ms(), 1.0)])];
    until("an acknowledgement", async || RemoteWriter::new(&west.address).write(&own).await).await;
    wait_for_metric(&west.api(), "norn_remote_write_samples_sent_total{remote_name=\"filtered\"} 1").await;
}

/// Waits until the late head is dropped, and a block of at least this level covers a time.
async fn wait_for_block(api: &ApiClient, time_ms: i64, level_min: i64) {
    until("a block", async || {
        let status = api.data("/api/v1/status/blocks", &[]).await?;
        let mut blocks = status["blocks"].as_array().cloned().unwrap_or_default();
        blocks
            .retain(|block| (block["minTime"].as_i64()..block["maxTime"].as_i64()).contains(&Some(time_ms)));
        let is_there = blocks.iter().any(|block| block["level"].as_i64() >= Some(level_min));
        is_there.then_some(()).ok_or(status.to_string())
    })
    .await;
    wait_for_metric(api, "norn_ingester_shard_late_bytes{shard=\"1\"} 0").await;
}

#[tokio::test]
async fn an_echo_of_samples_in_blocks_is_not_sent_again() {
    let [near, far] = [(); 2].map(|()| tempfile::tempdir().expect("a directory"));
    let hub = NornProcess::standalone(far.path(), free_ports(1), &[]).await;
    let link = NetworkRelay::start(&hub.address).await;
    let config = configure(near.path(), "east", &[receiver("hub", &link.address, "0s")]);
    let norn =
        NornProcess::standalone(near.path(), free_ports(1), &[&config, "--storage.block-duration=2s"]).await;
    let api = norn.api();
    let remote = RemoteWriter::new(&norn.address);
    let first_ms = write(&remote, exact_now_ms() - 10_000).await;
    let mut times_ms = vec![first_ms, write(&remote, exact_now_ms()).await];
    wait_for_block(&api, first_ms, 0).await;
    let late_ms = write(&remote, first_ms / 2000 * 2000 - 3_600_000).await;
    wait_for_block(&api, late_ms, 0).await;
    times_ms.extend([late_ms, write(&remote, exact_now_ms()).await]);
    wait_for_samples(&hub.api(), &times_ms).await;

    // While a round is held up, the echo and a new sample are merged with the old block.
    link.set(LinkQuality::Cut);
    times_ms.push(write(&remote, exact_now_ms()).await);
    wait_for_log(&norn, "cannot send stored samples").await;
    write(&remote, late_ms).await;
    times_ms.push(write(&remote, late_ms + 1).await);
    wait_for_block(&api, late_ms, 1).await;
    link.set(LinkQuality::Open(Duration::ZERO));
    wait_for_samples(&hub.api(), &times_ms).await;

    // Queries ignore another value, so no receiver may get it.
    let other = [series("m", &[("i", "0")], vec![(late_ms, 1.0)])];
    until("a late head without that time", async || remote.write(&other).await).await;
    times_ms.push(write(&remote, exact_now_ms()).await);
    wait_for_samples(&hub.api(), &times_ms).await;
    wait_for_metric(&api, "norn_remote_write_samples_refused_total{remote_name=\"hub\"} 0").await;
    let sent = times_ms.len() * SERIES;
    wait_for_metric(&api, &format!("norn_remote_write_samples_sent_total{{remote_name=\"hub\"}} {sent}"))
        .await;
}

/// Serves a foreign receiver or a proxy, and returns its address.
pub(crate) async fn serve(router: Router) -> String {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let address = listener.local_addr().expect("it is bound").to_string();
    tokio::spawn(axum::serve(listener, router).into_future());
    address
}

fn decode(body: &[u8]) -> Result<WriteRequest, prost::DecodeError> {
    let body = snap::raw::Decoder::new().decompress_vec(body).expect("it is compressed");
    WriteRequest::decode(body.as_slice())
}

/// Serves a receiver of remote write 1.0 that reports no counts and refuses an empty request. Of other requests it stores all
/// but the series `invalid`. Returns its address, and how many samples have arrived.
async fn start_strict_receiver() -> (String, Arc<AtomicUsize>) {
    let arrived = Arc::new(AtomicUsize::new(0));
    let shared = Arc::clone(&arrived);
    let answer = move |headers: axum::http::HeaderMap, body: Bytes| async move {
        if headers["content-type"] != "application/x-protobuf" {
            return StatusCode::NO_CONTENT;
        }
        let Some(request) = decode(&body).ok().filter(|request| *request != WriteRequest::default()) else {
            return StatusCode::BAD_REQUEST;
        };
        shared
            .fetch_add(request.timeseries.iter().map(|series| series.samples.len()).sum(), Ordering::Relaxed);
        let has_invalid = request.timeseries.iter().any(|series| series.labels[0].value == "invalid");
        if has_invalid { StatusCode::BAD_REQUEST } else { StatusCode::NO_CONTENT }
    };
    (serve(Router::new().fallback(answer)).await, arrived)
}

#[tokio::test]
async fn a_receiver_without_counts_gets_each_sample_once_even_where_one_with_counts_was() {
    let [near, far] = [(); 2].map(|()| tempfile::tempdir().expect("a directory"));
    let hub = NornProcess::standalone(far.path(), free_ports(1), &[]).await;
    let send_to = |address: &str| {
        let mut entry = receiver("hub", address, "0s");
        entry["protobuf_message"] = json!("io.prometheus.write.v2.Request");
        configure(near.path(), "east", &[entry])
    };
    let port = free_ports(1);
    let norn = NornProcess::standalone(near.path(), port, &[&send_to(&hub.address)]).await;
    let remote = RemoteWriter::new(&norn.address);
    let first_ms = write(&remote, exact_now_ms()).await;
    wait_for_samples(&hub.api(), &[first_ms]).await;
    // The hub refuses this sample. Its span shows when all before it is committed, so the restart repeats nothing.
    let conflict = |value| [series("conflict", &[("region", "east")], vec![(first_ms, value)])];
    until("an acknowledgement", async || RemoteWriter::new(&hub.address).write(&conflict(1.0)).await).await;
    until("an acknowledgement", async || remote.write(&conflict(2.0)).await).await;
    wait_for_status(&norn.api(), "/0/skipped/1", Some(json!(first_ms))).await;
    drop(norn);

    let (address, arrived) = start_strict_receiver().await;
    let norn = NornProcess::standalone(near.path(), port, &[&send_to(&address)]).await;
    let now_ms = exact_now_ms();
    let mixed = ["invalid", "valid"].map(|name| series(name, &[], vec![(now_ms, 1.0)]));
    until("an acknowledgement", async || remote.write(&mixed).await).await;
    wait_for_status(&norn.api(), "/0/skipped/1", Some(json!(now_ms))).await;
    let time = jiff::Timestamp::from_millisecond(now_ms).expect("a time");
    wait_for_log(&norn, &format!("start={time} end={time}")).await;
    wait_for_log(&norn, "receiver does not support remote write 2.0").await;
    write(&remote, exact_now_ms()).await;
    until("each sample once", async || {
        let count = arrived.load(Ordering::Relaxed);
        if count == mixed.len() + SERIES { Ok(()) } else { Err(format!("{count} samples")) }
    })
    .await;
}

#[tokio::test]
async fn a_refused_sample_stops_no_receiver_that_accepts_any_form_of_probe() {
    let refusals: [fn(&WriteRequest) -> bool; 2] =
        [|request| !request.metadata.is_empty(), |request| request.timeseries.is_empty()];
    for refuses in refusals {
        let dir = tempfile::tempdir().expect("a directory");
        let answer = move |body: Bytes| async move {
            let request = decode(&body).expect("remote write 1.0");
            let has_invalid = request.timeseries.iter().any(|series| series.labels[0].value == "invalid");
            if has_invalid || refuses(&request) { StatusCode::BAD_REQUEST } else { StatusCode::NO_CONTENT }
        };
        let address = serve(Router::new().fallback(answer)).await;
        let config = configure(dir.path(), "east", &[receiver("picky", &address, "0s")]);
        let norn = NornProcess::standalone(dir.path(), free_ports(1), &[&config]).await;
        let remote = RemoteWriter::new(&norn.address);
        let now_ms = exact_now_ms();
        let invalid = [series("invalid", &[], vec![(now_ms, 1.0)])];
        until("an acknowledgement", async || remote.write(&invalid).await).await;
        wait_for_status(&norn.api(), "/0/skipped/1", Some(json!(now_ms))).await;
        let mut doctor = norn_command();
        doctor.args(["doctor", &config]);
        let findings = run_command(doctor).await.expect("receivers cause only warnings");
        assert!(findings.contains("ok    receivers: picky"), "{findings}");
    }
}

#[tokio::test]
async fn one_broken_backend_of_three_skips_nothing() {
    let dir = tempfile::tempdir().expect("a directory");
    let [requests, stored] = [(); 2].map(|()| Arc::new(AtomicUsize::new(0)));
    let shared = Arc::clone(&stored);
    let balance = move |body: Bytes| async move {
        if requests.fetch_add(1, Ordering::Relaxed).is_multiple_of(3) {
            return StatusCode::BAD_REQUEST;
        }
        let request = decode(&body).expect("remote write 1.0");
        shared
            .fetch_add(request.timeseries.iter().map(|series| series.samples.len()).sum(), Ordering::Relaxed);
        StatusCode::NO_CONTENT
    };
    let mut entry = receiver("pool", &serve(Router::new().fallback(balance)).await, "0s");
    entry["queue_config"]["max_samples_per_send"] = json!(4);
    let config = configure(dir.path(), "east", &[entry]);
    let norn = NornProcess::standalone(dir.path(), free_ports(1), &[&config]).await;
    write(&RemoteWriter::new(&norn.address), exact_now_ms()).await;
    let line = format!("norn_remote_write_samples_sent_total{{remote_name=\"pool\"}} {SERIES}");
    wait_for_metric(&norn.api(), &line).await;
    assert_eq!(stored.load(Ordering::Relaxed), SERIES);
}

#[tokio::test]
async fn a_single_refusal_that_stored_nothing_skips_nothing() {
    for (message, refusal) in [
        ("prometheus.WriteRequest", "<html><title>the proxy's page</title>"),
        ("io.prometheus.write.v2.Request", "bad request"),
    ] {
        let [near, far] = [(); 2].map(|()| tempfile::tempdir().expect("a directory"));
        let hub = NornProcess::standalone(far.path(), free_ports(1), &[]).await;
        let url = format!("http://{}/api/v1/write", hub.address);
        let requests = Arc::new(AtomicUsize::new(0));
        let answer = move |headers: axum::http::HeaderMap, body: Bytes| async move {
            if requests.fetch_add(1, Ordering::Relaxed) == 0 {
                return (StatusCode::BAD_REQUEST, Html(refusal)).into_response();
            }
            pass_on(url, headers, body).await
        };
        let mut entry = receiver("hub", &serve(Router::new().fallback(answer)).await, "0s");
        entry["protobuf_message"] = json!(message);
        entry["metadata_config"] = json!({"send": false});
        let config = configure(near.path(), "east", &[entry]);
        let norn = NornProcess::standalone(near.path(), free_ports(1), &[&config]).await;
        let time_ms = write(&RemoteWriter::new(&norn.address), exact_now_ms()).await;
        wait_for_samples(&hub.api(), &[time_ms]).await;
    }
}

/// Answers as a Prometheus without native histograms does.
async fn refuse_histograms(body: Bytes) -> (StatusCode, &'static str) {
    let request = decode(&body).expect("remote write 1.0");
    if request.timeseries.iter().all(|series| series.histograms.is_empty()) {
        return (StatusCode::NO_CONTENT, "");
    }
    (StatusCode::INTERNAL_SERVER_ERROR, "native histograms are disabled\n")
}

#[tokio::test]
async fn refused_histograms_hold_up_nothing_else() {
    let dir = tempfile::tempdir().expect("a directory");
    let address = serve(Router::new().fallback(refuse_histograms)).await;
    let config = configure(dir.path(), "east", &[receiver("old", &address, "0s")]);
    let norn = NornProcess::standalone(dir.path(), free_ports(1), &[&config]).await;
    let now_ms = exact_now_ms();
    let mixed = TimeSeries {
        labels: vec![Label { name: "__name__".to_owned(), value: "mixed".to_owned() }],
        samples: vec![Sample { timestamp: now_ms - 1, value: 1.0 }],
        histograms: vec![Histogram { timestamp: now_ms, ..stored::histogram(1) }],
        ..TimeSeries::default()
    };
    let request = WriteRequest { timeseries: vec![mixed], ..WriteRequest::default() };
    until("an acknowledgement", async || RemoteWriter::new(&norn.address).write_request(&request).await)
        .await;
    let api = norn.api();
    wait_for_status(&api, "/0/skipped/1", Some(json!(now_ms))).await;
    wait_for_metric(&api, "norn_remote_write_samples_sent_total{remote_name=\"old\"} 1").await;
    wait_for_metric(&api, "norn_remote_write_samples_refused_total{remote_name=\"old\"} 1").await;
}

fn configure_scrapes(target: &ScrapeTarget, receiver: &Value) -> String {
    let job = json!({"job_name": "app", "scrape_interval": "1s", "static_configs": [{"targets": [target.address]}]});
    format!("scrape_configs: [{job}]\nremote_write: [{receiver}]\n")
}

/// Waits for two more scrapes, and until the receiver has all that the sender has stored by then.
async fn wait_for_scrapes(sender: &ApiClient, hub: &ApiClient) {
    let since_ms = exact_now_ms();
    let read = async |api: &ApiClient| {
        let found = api.raw("asked_total[1h]", exact_now_ms()).await?;
        found.into_iter().next().map(|(_, samples)| samples).ok_or_else(|| "no series".to_owned())
    };
    let stored = until("two more scrapes", async || {
        let samples = read(sender).await?;
        let new = samples.iter().filter(|(time_ms, _)| *time_ms > since_ms).count();
        if new >= 2 { Ok(samples) } else { Err(format!("{samples:?}")) }
    })
    .await;
    until("all scrapes", async || {
        let sent = read(hub).await?;
        sent.starts_with(&stored).then_some(()).ok_or_else(|| format!("{sent:?} instead of {stored:?}"))
    })
    .await;
}

#[tokio::test]
async fn pushed_samples_go_with_their_exemplars_and_metadata_in_both_protocols() {
    for message in ["prometheus.WriteRequest", "io.prometheus.write.v2.Request"] {
        let [near, far] = [(); 2].map(|()| tempfile::tempdir().expect("a directory"));
        let hub = NornProcess::standalone(far.path(), free_ports(1), &[]).await;
        let mut entry = receiver("", &hub.address, "0s");
        entry["protobuf_message"] = json!(message);
        entry["send_exemplars"] = json!(true);
        let text = format!("{NO_SCRAPES}norn: {{cluster: {{shards: 4}}}}\nremote_write: [{entry}]\n");
        fs::write(near.path().join("norn.yml"), text).expect("a file");
        let norn = NornProcess::standalone(near.path(), free_ports(1), &["--config.file=norn.yml"]).await;
        let remote = RemoteWriter::new(&norn.address);
        let mut request = crate::tenants::described_write("it helps", 1, exact_now_ms());
        until("the metadata", async || {
            // In remote write 2.0 it goes with the samples that are sent after every shard has it.
            request.timeseries[0].samples[0].timestamp += 1;
            remote.write_request(&request).await?;
            let (_, text) = hub.api().get("/api/v1/metadata").await?;
            text.contains("it helps").then_some(()).ok_or(text)
        })
        .await;
        let with_sample = request.timeseries[0].exemplars[0].timestamp;
        request.timeseries[0].exemplars[0].timestamp += 1;
        request.timeseries[0].samples.clear();
        remote.write_request(&request).await.expect("an acknowledgement");
        until("both exemplars", async || {
            write(&remote, exact_now_ms()).await;
            let found = hub.api().data("/api/v1/query_exemplars", &[("query", "{__name__!=''}")]).await?;
            let is_both = found[0]["exemplars"].as_array().is_some_and(|exemplars| exemplars.len() == 2);
            is_both.then_some(()).ok_or_else(|| format!("{found} lacks one from {with_sample} on"))
        })
        .await;
    }
}

#[tokio::test]
async fn a_refused_sample_stops_no_receiver_that_refuses_every_probe() {
    let dir = tempfile::tempdir().expect("a directory");
    let answer = |body: Bytes| async move {
        let all = decode(&body).expect("remote write 1.0").timeseries;
        let is_valid =
            |series: &TimeSeries| series.labels[0].value != "invalid" && !series.samples.is_empty();
        if !all.is_empty() && all.iter().all(is_valid) {
            StatusCode::NO_CONTENT
        } else {
            StatusCode::BAD_REQUEST
        }
    };
    let address = serve(Router::new().fallback(answer)).await;
    let config = configure(dir.path(), "east", &[receiver("picky", &address, "0s")]);
    let norn = NornProcess::standalone(dir.path(), free_ports(1), &[&config]).await;
    let remote = RemoteWriter::new(&norn.address);
    let now_ms = exact_now_ms();
    let invalid = [series("invalid", &[], vec![(now_ms, 1.0)])];
    until("an acknowledgement", async || remote.write(&invalid).await).await;
    wait_for_log(&norn, "even a request without samples is refused").await;
    write(&remote, now_ms + 1).await;
    wait_for_metric(
        &norn.api(),
        &format!("norn_remote_write_samples_sent_total{{remote_name=\"picky\"}} {SERIES}"),
    )
    .await;
    wait_for_status(&norn.api(), "/0/skipped", Some(json!([now_ms, now_ms]))).await;
}

#[tokio::test]
async fn a_request_that_is_too_large_is_sent_in_parts() {
    let [near, far] = [(); 2].map(|()| tempfile::tempdir().expect("a directory"));
    let hub = NornProcess::standalone(far.path(), free_ports(1), &[]).await;
    let url = format!("http://{}/api/v1/write", hub.address);
    let answer = move |headers: axum::http::HeaderMap, body: Bytes| async move {
        if decode(&body).expect("remote write 1.0").timeseries.len() > 7 {
            return StatusCode::PAYLOAD_TOO_LARGE.into_response();
        }
        pass_on(url, headers, body).await
    };
    let config = configure(
        near.path(),
        "east",
        &[receiver("hub", &serve(Router::new().fallback(answer)).await, "0s")],
    );
    let norn = NornProcess::standalone(near.path(), free_ports(1), &[&config]).await;
    let time_ms = write(&RemoteWriter::new(&norn.address), exact_now_ms()).await;
    wait_for_samples(&hub.api(), &[time_ms]).await;
}

#[tokio::test]
async fn headers_may_have_any_letters() {
    let [near, far] = [(); 2].map(|()| tempfile::tempdir().expect("a directory"));
    let hub = NornProcess::standalone(far.path(), free_ports(1), &[]).await;
    let url = format!("http://{}/api/v1/write", hub.address);
    let answer = move |headers: axum::http::HeaderMap, body: Bytes| async move {
        let has = |name: &str| headers.get(name).is_some_and(|value| value.as_bytes() == "zoë".as_bytes());
        if !has("x-owner") || !has("x-team") {
            return StatusCode::FORBIDDEN.into_response();
        }
        pass_on(url, headers, body).await
    };
    let mut entry = receiver("hub", &serve(Router::new().fallback(answer)).await, "0s");
    entry["headers"] = json!({"X-Owner": "zoë"});
    entry["http_headers"] = json!({"X-Team": {"values": ["zoë"]}});
    let config = configure(near.path(), "east", &[entry]);
    let norn = NornProcess::standalone(near.path(), free_ports(1), &[&config]).await;
    let time_ms = write(&RemoteWriter::new(&norn.address), exact_now_ms()).await;
    wait_for_samples(&hub.api(), &[time_ms]).await;
}

pub(crate) async fn wait_for_log(norn: &NornProcess, text: &str) {
    until(text, async || {
        let log = norn.log_text();
        log.contains(text).then_some(()).ok_or(log)
    })
    .await;
}

async fn pass_on(url: String, headers: axum::http::HeaderMap, body: Bytes) -> axum::response::Response {
    let request = reqwest::Client::new().post(url).headers(headers).body(body);
    let response = request.send().await.expect("the hub runs");
    let mut headers = response.headers().clone();
    // A long response comes in chunks, but is passed on whole.
    headers.remove(axum::http::header::TRANSFER_ENCODING);
    (response.status(), headers, response.bytes().await.expect("a body")).into_response()
}

/// Starts a proxy before a hub. It answers with the returned status itself, unless that is 0.
async fn start_proxy(hub: &NornProcess) -> (String, Arc<AtomicU16>) {
    let status = Arc::new(AtomicU16::new(0));
    let shared = Arc::clone(&status);
    let url = format!("http://{}/api/v1/write", hub.address);
    let answer = move |headers: axum::http::HeaderMap, body: Bytes| async move {
        if let Ok(own) = StatusCode::from_u16(shared.load(Ordering::Relaxed)) {
            let page = if own == StatusCode::ACCEPTED { "" } else { "<html><title>the proxy's page</title>" };
            return (own, Html(page)).into_response();
        }
        pass_on(url, headers, body).await
    };
    (serve(Router::new().fallback(answer)).await, status)
}

#[tokio::test]
async fn the_answers_of_a_proxy_move_no_position() {
    let [near, far] = [(); 2].map(|()| tempfile::tempdir().expect("a directory"));
    let hub = NornProcess::standalone(far.path(), free_ports(1), &[]).await;
    let (address, status) = start_proxy(&hub).await;
    let mut entry = receiver("hub", &address, "0s");
    entry["protobuf_message"] = json!("io.prometheus.write.v2.Request");
    let config = configure(near.path(), "east", &[entry]);
    let port = free_ports(1);
    let norn = NornProcess::standalone(near.path(), port, &[&config]).await;
    let remote = RemoteWriter::new(&norn.address);
    let run_doctor = async || {
        let mut command = norn_command();
        command.args(["doctor", &config]);
        run_command(command).await.expect("receivers cause only warnings")
    };

    status.store(400, Ordering::Relaxed);
    let first_ms = write(&remote, exact_now_ms()).await;
    let reason = "a refusal without counts of written samples: server returned HTTP status 400 Bad Request: the proxy's page";
    wait_for_log(&norn, reason).await;
    assert!(run_doctor().await.contains(&format!("warn  receivers: hub: {reason}")));
    // The hub has never answered, so this could also be a receiver of remote write 1.0.
    status.store(204, Ordering::Relaxed);
    wait_for_log(&norn, "even an invalid request is accepted").await;
    status.store(0, Ordering::Relaxed);
    assert!(run_doctor().await.contains("ok    receivers: hub"));
    wait_for_samples(&hub.api(), &[first_ms]).await;
    // A second round begins only after the first is committed.
    let second_ms = write(&remote, exact_now_ms()).await;
    wait_for_samples(&hub.api(), &[first_ms, second_ms]).await;

    drop(norn);
    status.store(202, Ordering::Relaxed);
    let norn = NornProcess::standalone(near.path(), port, &[&config]).await;
    let third_ms = write(&remote, exact_now_ms()).await;
    // Only the position can tell this process that the URL has reported counts.
    wait_for_log(&norn, "202 Accepted without the counts of written samples").await;
    status.store(415, Ordering::Relaxed);
    wait_for_log(&norn, "415 Unsupported Media Type without the counts of written samples").await;
    status.store(0, Ordering::Relaxed);
    wait_for_samples(&hub.api(), &[first_ms, second_ms, third_ms]).await;
}

#[tokio::test]
async fn a_web_page_is_no_success_in_remote_write_1() {
    let [near, far] = [(); 2].map(|()| tempfile::tempdir().expect("a directory"));
    let hub = NornProcess::standalone(far.path(), free_ports(1), &[]).await;
    let (address, status) = start_proxy(&hub).await;
    status.store(200, Ordering::Relaxed);
    let config = configure(near.path(), "east", &[receiver("hub", &address, "0s")]);
    let norn = NornProcess::standalone(near.path(), free_ports(1), &[&config]).await;
    let time_ms = write(&RemoteWriter::new(&norn.address), exact_now_ms()).await;
    wait_for_log(&norn, "200 OK with the web page").await;
    status.store(0, Ordering::Relaxed);
    wait_for_samples(&hub.api(), &[time_ms]).await;
}

/// Runs a command of `norn admin` that takes a span.
pub(crate) async fn run_order(grpc: &str, words: &str, start_ms: i64, end_ms: i64) -> Result<String, String> {
    let mut command = norn_command();
    command.arg("admin").args(words.split(' ')).arg(format!("--cluster.address={grpc}"));
    command
        .arg(format!("--start={}", start_ms as f64 / 1000.0))
        .arg(format!("--end={}", end_ms as f64 / 1000.0));
    run_command(command).await
}

#[tokio::test]
async fn a_time_that_is_surely_a_mistake_is_refused() {
    let address = format!("--cluster.address=127.0.0.1:{}", free_ports(1));
    for (times, expected) in [
        ("--start=20260301", "before 2002"),
        ("--start=7", "before 2002"),
        ("--start=2d --end=0800", "before 2002"),
        ("--start=1772352000000", "milliseconds"),
        ("--start=2026-03-01 --end=2026-03-01", "give the next day"),
    ] {
        for order in ["resend", "skip", "acknowledge"] {
            let mut command = norn_command();
            command.args(["admin", order, "hub", &address]).args(times.split(' '));
            let error = run_command(command).await.expect_err(times);
            assert!(error.contains(expected), "{order} {times}: {error}");
        }
    }
}

#[tokio::test]
async fn a_span_is_skipped_and_sent_again_in_all_shards() {
    let [near, far] = [(); 2].map(|()| tempfile::tempdir().expect("a directory"));
    let hub = NornProcess::standalone(far.path(), free_ports(1), &[]).await;
    let link = NetworkRelay::start(&hub.address).await;
    link.set(LinkQuality::Cut);
    let config = configure(near.path(), "east", &[receiver("hub", &link.address, "0s")]);
    let mut cluster = LocalCluster::start(near.path(), &[config]).await;
    let state = until("the control state", async || cluster.control_state().await).await;
    let member = state.members.values().find(|member| member.name == "ingester-0").expect("it has joined");
    let file = cluster.configuration("ingester-0");
    let order = async |words: &str, time_ms| {
        run_order(
            &member.grpc_address,
            &format!("{words} --config.file={}", file.display()),
            time_ms,
            time_ms,
        )
        .await
    };
    let remote = cluster.remote("ingester-0");
    let first_ms = exact_now_ms() - 10_000;
    let times_ms = [0, 1000, 2000, 3000].map(|offset_ms| first_ms + offset_ms);
    for time_ms in times_ms {
        write(&remote, time_ms).await;
    }
    assert!(order("skip hbu", first_ms).await.is_err_and(|text| text.contains("the ingesters know hub")));
    assert!(order("skip hub", first_ms + 3_600_000).await.is_err_and(|text| text.contains("in the future")));
    // The senders are stuck on the first time, and the other lies between two that wait.
    order("skip hub", times_ms[2]).await.expect("an order");
    order("skip hub", first_ms).await.expect("an order");
    until("a skipped span in each replica", async || {
        let status = cluster.api().data("/api/v1/status/cluster", &[]).await?.to_string();
        if status.matches("\"skipped\"").count() == 9 { Ok(()) } else { Err(status) }
    })
    .await;
    link.set(LinkQuality::Open(Duration::ZERO));
    wait_for_samples(&hub.api(), &[times_ms[1], times_ms[3]]).await;
    order("resend hub", times_ms[2]).await.expect("all is sent");
    wait_for_samples(&hub.api(), &times_ms[1..]).await;

    link.set(LinkQuality::Cut);
    order("resend hub --no-wait", first_ms).await.expect("an order");
    let ingesters = ["ingester-0", "ingester-1", "ingester-2"];
    for name in ingesters {
        cluster.kill(name).await;
    }
    link.set(LinkQuality::Open(Duration::ZERO));
    ingesters.iter().for_each(|name| cluster.begin_again(name));
    wait_for_samples(&hub.api(), &times_ms).await;
}

#[tokio::test]
async fn skipped_spans_stay_apart_until_their_loss_is_acknowledged() {
    let [near, far] = [(); 2].map(|()| tempfile::tempdir().expect("a directory"));
    let hub = NornProcess::standalone(far.path(), free_ports(1), &[]).await;
    let config = configure(near.path(), "east", &[receiver("hub", &hub.address, "0s")]);
    let grpc = format!("127.0.0.1:{}", free_ports(1));
    let flags = [config.as_str(), &format!("--grpc.listen-address={grpc}")];
    let port = free_ports(1);
    let norn = NornProcess::standalone(near.path(), port, &flags).await;
    let first_ms = exact_now_ms() - 60_000;
    let last_ms = first_ms + 40_000;
    for time_ms in [first_ms, last_ms] {
        // The hub has another value, and refuses this one.
        for (address, value) in [(&hub.address, 1.0), (&norn.address, 2.0)] {
            let written = [series("conflict", &[("region", "east")], vec![(time_ms, value)])];
            until("an acknowledgement", async || RemoteWriter::new(address).write(&written).await).await;
        }
        wait_for_status(&norn.api(), "/0/skipped/1", Some(json!(time_ms))).await;
    }
    let both = json!([[first_ms, first_ms], [last_ms, last_ms]]);
    wait_for_status(&norn.api(), "/0/skippedSpans", Some(both)).await;
    run_order(&grpc, "resend hub", first_ms + 1000, last_ms - 1000)
        .await
        .expect("nothing is missing between them");

    run_order(&grpc, "acknowledge hub", first_ms - 1000, first_ms + 1000).await.expect("an order");
    drop(norn);
    let norn = NornProcess::standalone(near.path(), port, &flags).await;
    wait_for_status(&norn.api(), "/0/skipped", Some(json!([last_ms, last_ms]))).await;
    run_order(&grpc, "acknowledge hub", first_ms, last_ms + 1000).await.expect("an order");
    wait_for_status(&norn.api(), "/0/skipped", None).await;
}

#[tokio::test]
async fn what_is_skipped_is_named_and_a_dead_receiver_raises_the_alarm() {
    let [near, far] = [(); 2].map(|()| tempfile::tempdir().expect("a directory"));
    let hub = NornProcess::standalone(far.path(), free_ports(1), &[]).await;
    let link = NetworkRelay::start(&hub.address).await;
    link.set(LinkQuality::Stalled);
    let receivers = [receiver("hub", &hub.address, "10m"), receiver("stalled", &link.address, "2s")];
    let norn =
        NornProcess::standalone(near.path(), free_ports(1), &[&configure(near.path(), "east", &receivers)])
            .await;
    let api = norn.api();
    let remote = RemoteWriter::new(&norn.address);
    let now_ms = write(&remote, exact_now_ms()).await;
    let old_ms = write(&remote, now_ms - 900_000).await;
    wait_for_status(&api, "/0/skipped", Some(json!([old_ms, old_ms]))).await;
    wait_for_samples(&hub.api(), &[now_ms]).await;

    // The hub has another value, and refuses this one. It is ahead of the clock, so it waits for the stalled receiver too.
    let ahead_ms = now_ms + 300_000;
    for (address, value) in [(&hub.address, 1.0), (&norn.address, 2.0)] {
        let written = [series("conflict", &[("region", "east")], vec![(ahead_ms, value)])];
        until("an acknowledgement", async || RemoteWriter::new(address).write(&written).await).await;
    }
    wait_for_status(&api, "/0/skipped", Some(json!([old_ms, ahead_ms]))).await;
    wait_for_metric(&api, "norn_remote_write_samples_refused_total{remote_name=\"hub\"} 1").await;
    wait_for_metric(&api, "norn_alarm_causes{alarm=\"NornRemoteWriteBehind\"} 1").await;

    configure(near.path(), "east", &receivers[..1]);
    norn.signal("HUP");
    wait_for_status(&api, "/1", None).await;
    wait_for_metric(&api, "norn_remote_write_behind_seconds{remote_name=\"hub\",shard=\"1\"} 0").await;
    wait_for_metric(&api, "norn_alarm_causes{alarm=\"NornRemoteWriteBehind\"} 0").await;
}
