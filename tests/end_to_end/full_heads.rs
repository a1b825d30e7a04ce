//! Heads that are short of memory refuse the cause first, have a ceiling, and empty themselves.

use std::fs;
use std::ops::Range;
use std::path::Path;

use proto::prometheus::histogram::Count;
use proto::prometheus::{BucketSpan, Histogram, WriteRequest};

use crate::harness::{
    NornProcess, RemoteWriter, ScrapeTarget, WrittenSeries, free_ports, now_ms, series, until,
};
use crate::undo::metric;

async fn start(dir: &Path, config: &str) -> (NornProcess, RemoteWriter) {
    fs::write(dir.join("norn.yml"), config).expect("a file");
    let norn = NornProcess::standalone(dir, free_ports(1), &["--config.file=norn.yml"]).await;
    let remote = RemoteWriter::new(&norn.address);
    (norn, remote)
}

/// Returns series of the job `cart` with a kilobyte of labels each, divided among some metrics.
fn statements(numbers: Range<u64>, metrics: u64, time_ms: i64) -> Vec<WrittenSeries> {
    let mut all = Vec::new();
    for number in numbers {
        let labels = [("job", "cart"), ("statement", &*format!("{number:01000}"))];
        all.push(series(&format!("queries_{}", number % metrics), &labels, vec![(time_ms, 1.0)]));
    }
    all
}

/// Sends new series until some are refused; returns how many were sent before, and the refusal.
async fn explode(remote: &RemoteWriter, metrics: u64, time_ms: i64) -> (u64, String) {
    for sent in (0..100_000).step_by(50) {
        if let Err(refusal) = remote.write(&statements(sent..sent + 50, metrics, time_ms)).await {
            return (sent, refusal);
        }
    }
    panic!("nothing was refused");
}

#[tokio::test]
async fn the_metric_that_grew_most_is_refused_first_and_named() {
    let dir = tempfile::tempdir().expect("a directory");
    let (norn, remote) = start(dir.path(), "norn: {storage: {heads_memory: 2MB}}").await;
    let now = now_ms();
    let (sent, refusal) = explode(&remote, 1, now).await;
    assert!(refusal.starts_with("400") && refusal.contains(r#"queries_0{job="cart"}"#), "{refusal}");
    assert!(refusal.contains("by statement"), "{refusal}");
    let mut mixed = statements(sent - 1..sent + 1, 1, now + 1);
    mixed.push(series("queries_0", &[("job", "shop")], vec![(now + 1, 1.0)]));
    let refusal = remote.write(&mixed).await.expect_err("one of them is new, and of that job");
    assert!(refusal.contains("1 over the limit of series"), "{refusal}");
    let api = norn.api();
    let stored = api.instant(r#"queries_0{job="shop"}"#, Some(now + 1000)).await.expect("it answers");
    assert_eq!(stored.len(), 1);
    let refused = r#"norn_limit_refused_samples_total{label="__name__",value="queries_0"}"#;
    metric(&api, refused, |samples| samples == 51.0).await;
    until("an alarm with the rule that drops it", async || {
        let log = norn.log_text();
        let is_named =
            log.lines().any(|line| line.contains("alarm raised") && line.contains("cart;queries_0"));
        if is_named { Ok(()) } else { Err(log) }
    })
    .await;
}

#[tokio::test]
async fn full_heads_cut_early_and_lose_nothing() {
    let dir = tempfile::tempdir().expect("a directory");
    let (norn, remote) = start(dir.path(), "norn: {storage: {heads_memory: 2MB}}").await;
    let api = norn.api();
    let now = now_ms();
    let earlier = now - 360_000;
    let (sent, refusal) = explode(&remote, 50, earlier).await;
    assert!(refusal.contains("head memory limit"), "{refusal}");
    remote.write(&statements(0..1, 50, now)).await.expect("an existing series goes on");
    until("room", async || remote.write(&[series("new", &[], vec![(now, 1.0)])]).await).await;
    metric(&api, "norn_ingester_early_cuts_total", |cuts| cuts == 1.0).await;
    remote.write(&statements(1..2, 50, earlier + 1)).await.expect("a sender that lags is not refused");
    let query = r#"sum(count_over_time({job="cart"}[10m]))"#;
    assert_eq!(api.instant(query, Some(now + 1000)).await.expect("it answers")[0].1, (sent + 2) as f64);
}

/// Fills the heads, deletes what filled them, and waits until a new series is stored.
pub(crate) async fn explode_and_delete(norn: &NornProcess, time_ms: i64) {
    let remote = RemoteWriter::new(&norn.address);
    let api = norn.api();
    explode(&remote, 50, time_ms).await;
    let deleted = api.post("/api/v1/admin/tsdb/delete_series", &[("match[]", r#"{job="cart"}"#)]).await;
    assert_eq!(deleted.expect("it answers").0, 204);
    metric(&api, "norn_ingester_deleted_series_removals_total", |removals| removals >= 1.0).await;
    until("room", async || remote.write(&[series("new", &[], vec![(time_ms, 1.0)])]).await).await;
}

#[tokio::test]
async fn deleted_series_leave_full_heads_and_a_cancel_brings_them_back() {
    let dir = tempfile::tempdir().expect("a directory");
    fs::write(dir.path().join("norn.yml"), "norn: {storage: {heads_memory: 2MB}}").expect("a file");
    let flags = ["--config.file=norn.yml", "--web.enable-admin-api"];
    let mut norn = NornProcess::standalone(dir.path(), free_ports(1), &flags).await;
    let now = now_ms();
    explode_and_delete(&norn, now).await;
    assert_eq!(norn.api().own_metric("norn_ingester_early_cuts_total").await, 0);
    norn.kill();
    let norn = NornProcess::standalone(dir.path(), free_ports(1), &flags).await;
    let api = norn.api();
    let query = format!(r#"count(queries_0{{statement="{:01000}"}} or new)"#, 0);
    assert_eq!(api.instant(&query, Some(now)).await.expect("it answers")[0].1, 1.0);
    let deletes = api.data("/api/v1/admin/tsdb/deletes", &[]).await.expect("it answers");
    let cancel = format!("/api/v1/admin/tsdb/deletes/{}/cancel", deletes[0]["id"].as_str().expect("an id"));
    let (status, text) = api.post(&cancel, &[]).await.expect("it answers");
    assert!(status < 300, "{text}");
    until("the deleted sample", async || match api.instant(&query, Some(now)).await?[0].1 {
        2.0 => Ok(()),
        series => Err(format!("{series} series")),
    })
    .await;
}

fn histograms(numbers: Range<u64>, buckets: u32, timestamp: i64) -> WriteRequest {
    let mut positive_deltas = vec![0; buckets as usize];
    positive_deltas[0] = 1;
    let histogram = Histogram {
        timestamp,
        count: Some(Count::CountInt(buckets.into())),
        schema: 3,
        positive_spans: vec![BucketSpan { offset: 0, length: buckets }],
        positive_deltas,
        ..Histogram::default()
    };
    let timeseries = numbers.map(|number| {
        crate::histograms::series("latency", &number.to_string(), vec![], vec![histogram.clone()])
    });
    WriteRequest { timeseries: timeseries.collect(), ..WriteRequest::default() }
}

#[tokio::test]
async fn histograms_that_grow_meet_a_ceiling_and_the_others_go_on() {
    const SERIES: u64 = 3000;
    let dir = tempfile::tempdir().expect("a directory");
    let (norn, remote) = start(dir.path(), "norn: {storage: {heads_memory: 8MB}}").await;
    let now = now_ms();
    remote.write(&[series("steady", &[], vec![(now, 1.0)])]).await.expect("there is room");
    remote.write_request(&histograms(0..SERIES, 2, now)).await.expect("there is room");
    let mut sent = 0;
    let refusal = loop {
        assert!(sent < SERIES, "all have grown");
        match remote.write_request(&histograms(sent..sent + 50, 500, now + 1)).await {
            Ok(()) => sent += 50,
            Err(refusal) => break refusal,
        }
    };
    assert!(refusal.starts_with("400") && refusal.contains("histograms that gain buckets"), "{refusal}");
    remote.write(&[series("steady", &[], vec![(now + 1, 2.0)])]).await.expect("floats go on");
    remote.write_request(&histograms(0..10, 500, now + 2)).await.expect("these have their buckets");
    let mut mixed = histograms(SERIES - 1..SERIES, 500, now + 3);
    mixed.timeseries.extend(histograms(0..1, 500, now + 3).timeseries);
    remote.write_request(&mixed).await.expect_err("one of them grows");
    let counts = norn.api().instant("max(count_over_time(latency[1m]))", Some(now + 1000)).await;
    assert_eq!(counts.expect("it answers")[0].1, 4.0);
}

#[tokio::test]
async fn a_series_with_too_large_labels_is_refused_alone_at_every_entrance() {
    const REASON: &str = "more than the 2048 bytes that norn.storage.series_labels_size allows";
    let dir = tempfile::tempdir().expect("a directory");
    let long = "x".repeat(10_000);
    let exposed = format!("large{{text=\"{long}\"}} 1\nsmall 1\n");
    let target = ScrapeTarget::start(&exposed).await;
    let config = format!(
        "norn: {{storage: {{series_labels_size: 2KiB}}}}\nglobal: {{scrape_interval: 1s}}\n\
         scrape_configs: [{{job_name: app, static_configs: [{{targets: ['{}']}}]}}]\n",
        target.address
    );
    let (norn, remote) = start(dir.path(), &config).await;
    let api = norn.api();
    let samples = vec![(now_ms(), 1.0)];
    let pushed = [series("large", &[("text", &long)], samples.clone()), series("small", &[], samples)];
    let refusal = remote.write(&pushed).await.expect_err("one is too large");
    assert!(refusal.starts_with("400") && refusal.contains(REASON) && refusal.len() < 5000, "{refusal}");
    let job = reqwest::Client::new().post(format!("http://{}/metrics/job/backup", norn.address));
    let response = job.body(exposed).send().await.expect("it answers");
    assert_eq!(response.status().as_u16(), 400);
    assert!(response.text().await.expect("a body").contains(REASON));
    until("the reason on the target's page", async || {
        let targets = api.data("/api/v1/targets", &[]).await?;
        let error = targets["activeTargets"][0]["lastError"].as_str().unwrap_or_default();
        if error.contains(REASON) { Ok(()) } else { Err(targets.to_string()) }
    })
    .await;
    assert_eq!(api.instant("small", None).await.expect("it answers").len(), 2);
    assert_eq!(api.instant("large", None).await.expect("it answers").len(), 0);
}
