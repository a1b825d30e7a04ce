//! What every release stored opens whole: `tests/stored/` has for each release, and each cluster level, a small data directory that it left when it was killed, and what it
//! answered from that.
//!
//! A directory for a new format or release is written by hand, by the binary that `NORN_TEST_STORES` names:
//!
//!     NORN_TEST_STORES=PATH cargo test -p norn --test end_to_end -- --ignored stores_a_directory
//!
//! It has blocks, one of them merged, a head and its log, a delete, native histograms and a pushed group. From release 0.2.0 on the cluster level
//! is raised first, and series are limited, so that everything new is in it. From level 4 on it also has an HA pair, a delta, a late
//! sample, a delete that can be undone, retention rules and usage. From level 5 on it has the strict rules, a second worker's delta, a skipped marker,
//! a blocked query, a reservation, a tenant's metadata and exemplar, the border of an external label (up to level 10), and a downsampled sample on an interval's border.
//! From level 6 on it has a scraper's report of its jobs, the progress of a recording rule, and the wanted number of replicas.
//! A second directory then has a log that removes deleted series from full heads.
//! From level 7 on, the limits in the first one exempt ended series. From level 8 on, its progress says whether the ruler went on.
//! `stores_a_directory_with_replacements` writes a third, with a replacement that stands and one that was undone.
//! `stores_a_directory_with_uploads` writes a fourth, with an uploaded rule group and a deleted one.
//! `stores_a_directory_with_a_backlog` writes a fifth, with samples that a receiver of remote write still lacks, in a snapshot and after it.

mod acknowledgement;
mod counted_urls;
mod delta_origins;
mod held_alert;
mod marks;
mod origins;
mod readers;
mod senders;
mod skipped_spans;
mod sole_tenant;
mod start_zeros;
mod summaries;

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::Command;

use proto::prometheus::{BucketSpan, Histogram, Label, TimeSeries, WriteRequest};
use serde_json::{Value, json};

use crate::harness::{ApiClient, BinaryRelease, NornProcess, RemoteWriter, free_ports, series, until};
use crate::sending::run_order;
use crate::viewers::{view_panel, wait_for_status};

/// When the first stored sample was taken, ms: the start of a window.
const START_MS: i64 = 1_750_000_000_000;
/// The time between samples.
const STEP_MS: i64 = 5_000;
/// How many samples a series has: five windows of 20 s in blocks, and some in the head.
const STEPS: i64 = 26;
const FLAGS: [&str; 4] = [
    "--config.file=still.yml",
    "--storage.block-duration=20s",
    "--storage.tsdb.retention.time=100y",
    "--web.enable-admin-api",
];
/// Asked as ranges over all that is stored.
const QUERIES: [&str; 5] = [
    "stored",
    "sum by (kind) (rate(stored[30s]))",
    "deleted",
    "histogram",
    "histogram_quantile(0.9, histogram)",
];
const LEVEL_4_QUERIES: [&str; 3] = ["paired", "delta_total", "late"];
/// Asked of downsampled data. Its sample is on the border of an interval, [`BORDER_MS`].
const ON_BORDER_QUERY: &str = "sum_over_time(on_border[5m] @ 1749999600)";
const BORDER_MS: i64 = 1_749_999_600_000;
const UPLOADS_PATH: &str = "/prometheus/config/v1/rules";
const UPLOADED_GROUP: &str = "{name: idle, rules: [{record: nothing, expr: never_written}]}\n";
const DATA: &str = "data.tar.zst";
const RESPONSES: &str = "answers.json";

pub(crate) fn stored() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../tests/stored")
}

/// Puts the directory `data` that a release stored into `dir`.
pub(crate) fn unpack(release: &Path, dir: &Path) {
    let packed = File::open(release.join(DATA)).expect("each release has a directory");
    let unpacked = zstd::Decoder::new(packed).expect("it is compressed");
    tar::Archive::new(unpacked).unpack(dir).expect("it is an archive");
}

pub(crate) async fn start(release: BinaryRelease<'_>, dir: &Path, more: &str) -> NornProcess {
    start_with_flags(release, dir, more, &[]).await
}

pub(crate) async fn start_with_flags(
    release: BinaryRelease<'_>,
    dir: &Path,
    more: &str,
    flags: &[String],
) -> NornProcess {
    let config = format!("global: {{external_labels: {{cluster: stored}}}}\n{more}");
    fs::write(dir.join("still.yml"), config).expect("a file");
    let address = format!("127.0.0.1:{}", free_ports(1));
    let mut arguments = vec!["standalone".to_owned(), format!("--web.listen-address={address}")];
    arguments.push("--data.dir=data".to_owned());
    arguments.extend(FLAGS.map(str::to_owned));
    arguments.extend_from_slice(flags);
    let mut norn = NornProcess::start_release(release, dir, "norn", &address, &arguments);
    norn.ready().await;
    norn
}

/// Returns the response to a query over all that is stored, series in a fixed order.
async fn ask(api: &ApiClient, query: &str) -> Result<Value, String> {
    let start = START_MS / 1000;
    let end = (START_MS + STEPS * STEP_MS) / 1000;
    let start = start.to_string();
    let end = end.to_string();
    let mut parameters = vec![("query", query), ("start", &start), ("end", &end), ("step", "5")];
    parameters.extend((query == ON_BORDER_QUERY).then_some(("max_source_resolution", "5m")));
    let mut data = api.data("/api/v1/query_range", &parameters).await?;
    let result = data["result"].as_array_mut().ok_or("no result")?;
    result.sort_by_key(|series| series["metric"].to_string());
    Ok(data)
}

#[tokio::test]
async fn what_every_release_stored_opens_whole() {
    let mut releases: Vec<PathBuf> =
        fs::read_dir(stored()).expect("it is there").map(|entry| entry.expect("an entry").path()).collect();
    releases.retain(|path| path.is_dir());
    releases.sort();
    assert!(!releases.is_empty(), "at least one release stored something");
    for release in releases {
        let dir = tempfile::tempdir().expect("a directory");
        unpack(&release, dir.path());
        check_answers(&start(BinaryRelease::Today, dir.path(), "").await, &release).await;
    }
}

/// Checks that a process answers as the release did that stored its directory.
pub(crate) async fn check_answers(norn: &NornProcess, release: &Path) {
    let responses = fs::read(release.join(RESPONSES)).expect("each release has answers");
    let responses: Value = serde_json::from_slice(&responses).expect("JSON");
    for (query, expected) in responses.as_object().expect("answers by query") {
        let found = ask(&norn.api(), query).await;
        assert_eq!(found.as_ref(), Ok(expected), "{query} from {}", release.display());
    }
}

/// Waits until a new cluster has left level 0, and returns its level. Releases before 0.10.0 are ready before that.
async fn await_first_raise(api: &ApiClient) -> u64 {
    until("a level", async || {
        let level = api.data("/api/v1/status/cluster", &[]).await?["level"].as_u64();
        level.filter(|level| *level > 0).ok_or_else(|| "0".to_owned())
    })
    .await
}

pub(crate) fn histogram(step: i64) -> Histogram {
    use proto::prometheus::histogram::{Count, ZeroCount};
    Histogram {
        timestamp: START_MS + step * STEP_MS,
        sum: step as f64 * 1.5,
        schema: 2,
        zero_threshold: 0.001,
        count: Some(Count::CountInt(step as u64 * 3)),
        zero_count: Some(ZeroCount::ZeroCountInt(step as u64)),
        positive_spans: vec![BucketSpan { offset: 1, length: 2 }],
        positive_deltas: vec![step, 0],
        ..Histogram::default()
    }
}

/// Sends one sample of each series.
async fn write(norn: &NornProcess, step: i64) {
    let remote = RemoteWriter::new(&norn.address);
    let at = START_MS + step * STEP_MS;
    let mut all = vec![series("deleted", &[], vec![(at, step as f64)])];
    // Enough for the log to compress them.
    for index in 0..60 {
        let kind = ["counter", "gauge"][index % 2];
        let labels = [("index", index.to_string()), ("kind", kind.to_owned())];
        let labels: Vec<(&str, &str)> = labels.iter().map(|(name, value)| (*name, value.as_str())).collect();
        all.push(series("stored", &labels, vec![(at, (step * (index as i64 + 1)) as f64 / 7.0)]));
    }
    until("an acknowledgement", async || remote.write(&all).await).await;
    let label = Label { name: "__name__".to_owned(), value: "histogram".to_owned() };
    let histograms =
        TimeSeries { labels: vec![label], histograms: vec![histogram(step)], ..TimeSeries::default() };
    let request = WriteRequest { timeseries: vec![histograms], ..WriteRequest::default() };
    until("an acknowledgement", async || remote.write_request(&request).await).await;
}

/// Sends a sample of an HA pair, and a delta of each of some workers.
async fn write_pair_and_delta(norn: &NornProcess, workers: i64) {
    let paired = series("paired", &[("cluster", "pair"), ("__replica__", "a")], vec![(START_MS, 1.0)]);
    RemoteWriter::new(&norn.address).write(&[paired]).await.expect("acknowledged");
    let nanos = |time_ms: i64| (time_ms * 1_000_000).to_string();
    let point = |start_ms| json!({"startTimeUnixNano": nanos(start_ms), "timeUnixNano": nanos(START_MS + 1000), "asInt": "3"});
    let points: Vec<Value> = (0..workers).map(|worker| point(START_MS + worker)).collect();
    let sum = json!({"aggregationTemporality": 1, "isMonotonic": true, "dataPoints": points});
    let request =
        json!({"resourceMetrics": [{"scopeMetrics": [{"metrics": [{"name": "delta", "sum": sum}]}]}]});
    let response = norn.api().post_json("/api/v1/otlp/v1/metrics", &request).await;
    assert_eq!(response.map(|(status, _)| status), Ok(200));
}

async fn push_group(norn: &NornProcess, job: &str) {
    let push = reqwest::Client::new().post(format!("http://{}/metrics/job/{job}", norn.address));
    assert!(push.body("pushed 3\n").send().await.expect("an answer").status().is_success());
}

async fn administer(api: &ApiClient, action: &str, parameters: &[(&str, &str)]) {
    let (status, text) =
        api.post(&format!("/api/v1/admin/tsdb/{action}"), parameters).await.expect("an answer");
    assert!((200..300).contains(&status), "{text}");
}

async fn write_as_tenant_and_block(norn: &NornProcess) {
    let headers = [("x-scope-orgid".parse().expect("a name"), "a".parse().expect("a value"))];
    let client = reqwest::Client::builder().default_headers(headers.into_iter().collect()).build();
    let writer = RemoteWriter::over(norn.api().url(), client.expect("a client"));
    let write = crate::tenants::described_write("of a", 1, START_MS + (STEPS - 2) * STEP_MS);
    writer.write_request(&write).await.expect("acknowledged");
    let blocked = norn.api().post("/api/v1/admin/blocked_queries", &[("pattern", "blocked")]).await;
    assert_eq!(blocked.expect("an answer").0, 200);
}

/// Writes a sample on a border and one after it, and returns the response once it comes from their interval.
async fn downsample_a_border(norn: &NornProcess) -> Value {
    let on_border = series("on_border", &[], vec![(BORDER_MS, 1.0), (BORDER_MS + 1000, 10.0)]);
    RemoteWriter::new(&norn.address).write(&[on_border]).await.expect("acknowledged");
    let api = norn.api();
    until("a slot", async || {
        let parameters = [("query", ON_BORDER_QUERY), ("max_source_resolution", "5m")];
        let (_, text) = api.ask("/api/v1/query", &parameters).await?;
        if text.contains("approximate") { Ok(()) } else { Err(text) }
    })
    .await;
    ask(&api, ON_BORDER_QUERY).await.expect("an answer")
}

/// Returns the configuration, with the keys that a release knows.
fn section_of(release: &str) -> String {
    let limits = "limits: {label: kind, series: 1000, series_total: 5000}";
    let rules = "retention_rules: [{match: deleted, keep: 50y}]";
    match release {
        "0.1.0" => String::new(),
        "0.2.0" => format!("norn: {{{limits}}}\n"),
        "0.3.0" => format!("norn: {{{limits}, usage: true, storage: {{{rules}}}}}\n"),
        "0.4.0" => format!(
            "norn: {{{limits}, usage: true, storage: {{{rules}, downsample_5m_after: 1s}}, access_file: access.yml}}\n"
        ),
        // Neither the job nor the rule has a sample, which would be of today and end the stored windows.
        _ => {
            format!("scrape_configs: [{{job_name: idle}}]\nrule_files: [rules.yml]\n{}", section_of("0.4.0"))
        }
    }
}

fn read_release(binary: &Path) -> String {
    let version = Command::new(binary).arg("--version").output().expect("it starts").stdout;
    let version = String::from_utf8(version).expect("text");
    version.split_whitespace().last().expect("a version").to_owned()
}

#[tokio::test]
#[ignore = "writes a directory to be committed"]
async fn stores_a_directory() {
    let binary =
        std::env::var_os("NORN_TEST_STORES").map(PathBuf::from).expect("NORN_TEST_STORES names a binary");
    let release = &*read_release(&binary);
    let dir = tempfile::tempdir().expect("a directory");
    let grants = "grants: [{anonymous: true, tenants: all, may: [read, write, admin]}]\n";
    fs::write(dir.path().join("access.yml"), grants).expect("a file");
    let rules = "groups: [{name: idle, interval: 1s, rules: [{record: nothing, expr: never_written}]}]\n";
    fs::write(dir.path().join("rules.yml"), rules).expect("a file");
    let norn = start(BinaryRelease::Earlier(&binary), dir.path(), &section_of(release)).await;
    let api = norn.api();
    let level = if release == "0.1.0" { 0 } else { await_first_raise(&api).await };
    push_group(&norn, "batch").await;
    if level >= 4 {
        write_pair_and_delta(&norn, if level >= 5 { 2 } else { 1 }).await;
    }
    for step in 0..STEPS {
        write(&norn, step).await;
    }
    administer(&api, "delete_series", &[("match[]", "deleted"), ("end", "1750000040")]).await;
    if level >= 4 {
        // No merge crosses a delete that can be undone.
        administer(&api, "clean_tombstones", &[]).await;
    }
    until("a merged block", async || {
        let blocks = api.data("/api/v1/status/blocks", &[]).await?;
        let is_merged = |block: &Value| block["level"].as_u64() > Some(0) && block["tombstoned"].is_null();
        let merged = blocks["blocks"].as_array().into_iter().flatten().any(is_merged);
        if merged { Ok(()) } else { Err(blocks.to_string()) }
    })
    .await;
    let mut responses = json!({});
    if level >= 5 {
        responses[ON_BORDER_QUERY] = downsample_a_border(&norn).await;
    }
    if level >= 4 {
        let late = series("late", &[], vec![(START_MS + 1, 1.0)]);
        RemoteWriter::new(&norn.address).write(&[late]).await.expect("acknowledged");
        administer(&api, "delete_series", &[("match[]", "deleted"), ("start", "1750000100")]).await;
    }
    if level >= 5 {
        write_as_tenant_and_block(&norn).await;
        // No snapshot follows, so its reservation stays in the log.
        push_group(&norn, "reserved").await;
        let step_ms = START_MS + (STEPS - 2) * STEP_MS;
        for sample in [(step_ms - 2, 1.0), (step_ms + 1, 1.0), (step_ms - 1, model::stale_nan())] {
            RemoteWriter::new(&norn.address)
                .write(&[series("late", &[], vec![sample])])
                .await
                .expect("acknowledged");
        }
    }
    for query in QUERIES.into_iter().chain(LEVEL_4_QUERIES.into_iter().filter(|_| level >= 4)) {
        responses[query] = ask(&api, query).await.expect("an answer");
    }
    if level >= 4 {
        api.data("/api/v1/status/usage", &[]).await.expect("the reads are in the log");
    }
    drop(norn);
    pack(dir.path(), &responses, &stored().join(format!("{release}-level-{level}")));
    store_a_removal(&binary, release, level).await;
}

async fn store_a_removal(binary: &Path, release: &str, level: u64) {
    if level < 6 {
        return;
    }
    let dir = tempfile::tempdir().expect("a directory");
    let norn =
        start(BinaryRelease::Earlier(binary), dir.path(), "norn: {storage: {heads_memory: 1MB}}\n").await;
    write(&norn, 0).await;
    crate::full_heads::explode_and_delete(&norn, START_MS).await;
    write(&norn, 1).await;
    let mut responses = json!({});
    for query in ["stored", "new", "queries_0"] {
        responses[query] = ask(&norn.api(), query).await.expect("an answer");
    }
    drop(norn);
    pack(dir.path(), &responses, &stored().join(format!("{release}-level-{level}-removal")));
}

#[tokio::test]
#[ignore = "writes a directory to be committed"]
async fn stores_a_directory_with_replacements() {
    let binary =
        std::env::var_os("NORN_TEST_STORES").map(PathBuf::from).expect("NORN_TEST_STORES names a binary");
    let dir = tempfile::tempdir().expect("a directory");
    let grpc = format!("127.0.0.1:{}", free_ports(1));
    let flags = [format!("--grpc.listen-address={grpc}")];
    let norn = start_with_flags(BinaryRelease::Earlier(&binary), dir.path(), "", &flags).await;
    let api = norn.api();
    await_first_raise(&api).await;
    for metric in ["undone", "replaced"] {
        let former = series(metric, &[], vec![(START_MS, 1.0)]);
        RemoteWriter::new(&norn.address).write(&[former]).await.expect("acknowledged");
        let rules =
            format!("groups: [{{name: g, interval: 5s, rules: [{{record: {metric}, expr: vector(2)}}]}}]");
        fs::write(dir.path().join("rules.yml"), rules).expect("a file");
        let mut backfill = Command::new(&binary);
        backfill.args(["backfill", "rules.yml", "--replace", "--start=1750000000", "--end=1750000020"]);
        backfill.args(["--data.dir=data", "--cluster.address", &grpc]).current_dir(dir.path());
        assert!(backfill.status().expect("it starts").success());
    }
    let deletes = api.data("/api/v1/admin/tsdb/deletes", &[]).await.expect("a list");
    administer(&api, &format!("deletes/{}/cancel", deletes[0]["id"].as_str().expect("an id")), &[]).await;
    let mut responses = json!({});
    for query in ["undone", "replaced"] {
        responses[query] = ask(&api, query).await.expect("an answer");
    }
    let level = &api.data("/api/v1/status/cluster", &[]).await.expect("a status")["level"];
    drop(norn);
    pack(
        dir.path(),
        &responses,
        &stored().join(format!("{}-level-{level}-replacements", read_release(&binary))),
    );
}

#[tokio::test]
#[ignore = "writes a directory to be committed"]
async fn stores_a_directory_with_uploads() {
    let binary =
        std::env::var_os("NORN_TEST_STORES").map(PathBuf::from).expect("NORN_TEST_STORES names a binary");
    let dir = tempfile::tempdir().expect("a directory");
    let flags = ["--web.enable-ruler-api".to_owned()];
    let norn = start_with_flags(BinaryRelease::Earlier(&binary), dir.path(), "", &flags).await;
    let api = norn.api();
    await_first_raise(&api).await;
    for namespace in ["kept", "deleted"] {
        let upload = reqwest::Client::new().post(format!("{}{UPLOADS_PATH}/{namespace}", api.url()));
        assert_eq!(upload.body(UPLOADED_GROUP).send().await.expect("an answer").status(), 202);
    }
    assert_eq!(api.delete(&format!("{UPLOADS_PATH}/deleted")).await, Ok(202));
    let level = &api.data("/api/v1/status/cluster", &[]).await.expect("a status")["level"];
    drop(norn);
    pack(dir.path(), &json!({}), &stored().join(format!("{}-level-{level}-uploads", read_release(&binary))));
}

#[tokio::test]
async fn stored_uploads_are_read_back() {
    let dir = tempfile::tempdir().expect("a directory");
    unpack(&stored().join("0.6.0-level-7-uploads"), dir.path());
    let flags = ["--web.enable-ruler-api".to_owned()];
    let norn = start_with_flags(BinaryRelease::Today, dir.path(), "", &flags).await;
    let list = until("the uploaded groups", async || {
        let (status, text) = norn.api().get(UPLOADS_PATH).await?;
        if status == 200 { Ok(text) } else { Err(text) }
    })
    .await;
    assert_eq!(list, format!("'kept':\n-\n  {UPLOADED_GROUP}"));
}

#[tokio::test]
#[ignore = "writes a directory to be committed"]
async fn stores_a_directory_with_blocked_panels() {
    let binary =
        std::env::var_os("NORN_TEST_STORES").map(PathBuf::from).expect("NORN_TEST_STORES names a binary");
    let dir = tempfile::tempdir().expect("a directory");
    let norn = start(BinaryRelease::Earlier(&binary), dir.path(), "").await;
    let api = norn.api();
    await_first_raise(&api).await;
    for (action, panel) in [("", "1"), ("", "2"), ("/remove", "2")] {
        let path = format!("/api/v1/admin/blocked_queries{action}");
        assert_eq!(
            api.post(&path, &[("dashboard", "shop"), ("panel", panel)]).await.expect("an answer").0,
            200
        );
    }
    let level = &api.data("/api/v1/status/cluster", &[]).await.expect("a status")["level"];
    drop(norn);
    pack(dir.path(), &json!({}), &stored().join(format!("{}-level-{level}-panels", read_release(&binary))));
}

#[tokio::test]
async fn a_stored_panel_stays_blocked() {
    let dir = tempfile::tempdir().expect("a directory");
    unpack(&stored().join("0.7.0-level-8-panels"), dir.path());
    let norn = start(BinaryRelease::Today, dir.path(), "").await;
    wait_for_status(&view_panel(&norn, "1"), 400).await;
    wait_for_status(&view_panel(&norn, "2"), 200).await;
}

fn configure_receiver(address: &str) -> String {
    format!("remote_write: [{{name: hub, url: 'http://{address}/api/v1/write', from_storage: true}}]")
}

#[tokio::test]
#[ignore = "writes a directory to be committed"]
async fn stores_a_directory_with_a_backlog() {
    let binary =
        std::env::var_os("NORN_TEST_STORES").map(PathBuf::from).expect("NORN_TEST_STORES names a binary");
    let dir = tempfile::tempdir().expect("a directory");
    let unreachable = configure_receiver(&format!("127.0.0.1:{}", free_ports(1)));
    let norn = start(BinaryRelease::Earlier(&binary), dir.path(), &unreachable).await;
    let api = norn.api();
    await_first_raise(&api).await;
    for step in 0..STEPS - 1 {
        write(&norn, step).await;
    }
    until("a snapshot with the positions", async || {
        let log = norn.log_text();
        log.contains("snapshot taken, log truncated").then_some(()).ok_or(log)
    })
    .await;
    write(&norn, STEPS - 1).await;
    let level = api.data("/api/v1/status/cluster", &[]).await.expect("the status")["level"].clone();
    drop(norn);
    pack(dir.path(), &json!({}), &stored().join(format!("{}-level-{level}-backlog", read_release(&binary))));
}

#[tokio::test]
async fn a_stored_backlog_is_sent() {
    let [near, far] = [(); 2].map(|()| tempfile::tempdir().expect("a directory"));
    fs::write(far.path().join("still.yml"), "{}").expect("a file");
    let flags = ["--config.file=still.yml", "--storage.tsdb.retention.time=100y"];
    let hub = NornProcess::standalone(far.path(), free_ports(1), &flags).await;
    unpack(&stored().join("0.6.0-level-7-backlog"), near.path());
    let _sender = start(BinaryRelease::Today, near.path(), &configure_receiver(&hub.address)).await;
    until("all samples", async || {
        let found = hub.api().raw("stored[1h]", START_MS + STEPS * STEP_MS).await?;
        let complete = found.iter().filter(|(_, samples)| samples.len() as i64 == STEPS).count();
        if complete == 60 { Ok(()) } else { Err(format!("{found:?}")) }
    })
    .await;
}

#[tokio::test]
#[ignore = "writes a directory to be committed"]
async fn stores_a_directory_with_a_resend() {
    let binary =
        std::env::var_os("NORN_TEST_STORES").map(PathBuf::from).expect("NORN_TEST_STORES names a binary");
    let dir = tempfile::tempdir().expect("a directory");
    let norn = start(BinaryRelease::Earlier(&binary), dir.path(), "").await;
    await_first_raise(&norn.api()).await;
    // Only the resend makes these due.
    write(&norn, 0).await;
    write(&norn, 1).await;
    drop(norn);
    let [grpc, unreachable] = [(); 2].map(|()| format!("127.0.0.1:{}", free_ports(1)));
    let flags = [format!("--grpc.listen-address={grpc}")];
    let norn = start_with_flags(
        BinaryRelease::Earlier(&binary),
        dir.path(),
        &configure_receiver(&unreachable),
        &flags,
    )
    .await;
    run_order(&grpc, "resend hub --no-wait", START_MS, START_MS + STEP_MS).await.expect("an order");
    run_order(&grpc, "skip hub", START_MS + STEP_MS, START_MS + STEP_MS).await.expect("an order");
    let count_snapshots = || norn.log_text().matches("snapshot taken, log truncated").count();
    let before = count_snapshots();
    for step in 2..STEPS {
        write(&norn, step).await;
    }
    until("a snapshot with the orders", async || {
        (count_snapshots() > before).then_some(()).ok_or_else(|| norn.log_text())
    })
    .await;
    let last_ms = START_MS + (STEPS - 1) * STEP_MS;
    run_order(&grpc, "skip hub", last_ms, last_ms).await.expect("an order");
    let late = series("late", &[], vec![(START_MS, 1.0)]);
    RemoteWriter::new(&norn.address).write(&[late]).await.expect("acknowledged");
    let responses = json!({"late": ask(&norn.api(), "late").await.expect("an answer")});
    let level = norn.api().data("/api/v1/status/cluster", &[]).await.expect("the status")["level"].clone();
    drop(norn);
    pack(dir.path(), &responses, &stored().join(format!("{}-level-{level}-resend", read_release(&binary))));
}

#[tokio::test]
async fn a_stored_resend_is_sent_without_its_skips() {
    let [near, far] = [(); 2].map(|()| tempfile::tempdir().expect("a directory"));
    let hub = start(BinaryRelease::Today, far.path(), "").await;
    unpack(&stored().join("0.7.0-level-8-resend"), near.path());
    let _sender = start(BinaryRelease::Today, near.path(), &configure_receiver(&hub.address)).await;
    let expected: Vec<i64> =
        [0].into_iter().chain(2..STEPS - 1).map(|step| START_MS + step * STEP_MS).collect();
    until("all samples but the skipped ones", async || {
        let found = hub.api().raw("stored[1h]", START_MS + STEPS * STEP_MS).await?;
        let complete =
            found.iter().filter(|(_, samples)| samples.iter().map(|(time_ms, _)| time_ms).eq(&expected));
        if complete.count() == 60 { Ok(()) } else { Err(format!("{found:?}")) }
    })
    .await;
}

fn pack(dir: &Path, responses: &Value, target: &Path) {
    fs::create_dir_all(target).expect("a directory");
    let packed = File::create(target.join(DATA)).expect("a file");
    let mut archive = tar::Builder::new(zstd::Encoder::new(packed, 3).expect("a writer"));
    archive.append_dir_all("data", dir.join("data")).expect("the directory is readable");
    archive.into_inner().and_then(zstd::Encoder::finish).expect("it is written");
    fs::write(target.join(RESPONSES), format!("{responses:#}\n")).expect("a file");
}
