//! Blocks that a real Prometheus wrote, imported, and exported again for a real Prometheus.
//!
//! 1. Prometheus takes floats and native histograms by remote write, and snapshots its head, which makes a block.
//! 2. `norn import tsdb` is killed while it works, run again, and run once more, which finds nothing to do.
//! 3. Both answer alike: every stored sample to the last digit; also when the same samples have come in by remote write, so
//!    that the head holds what the imported block holds; and when the head's block was merged with the imported one.
//! 4. `norn export tsdb` makes blocks that another Prometheus opens and answers alike from; `norn export openmetrics` writes a
//!    line for every float.
//!
//! Another test imports the blocks of a server that ran beside Norn.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Output;

use model::{BlockId, BlockRange, LabelSet, Samples, TimestampMs};
use serde_json::Value;

use crate::differential::data::{LENGTH_MS, START_MS};
use crate::differential::{data, prometheus};
use crate::harness::{ApiClient, NornProcess, RemoteWriter, free_ports, norn_command, now_ms, series, until};
use crate::histograms;

/// Where the histograms begin: behind the floats, as one clock would have it.
const HISTOGRAMS_MS: i64 = START_MS + LENGTH_MS + 60_000;
/// Behind all samples.
const END_MS: i64 = HISTOGRAMS_MS + 300_000;

const QUERIES: [&str; 6] = [
    "count by (__name__) ({__name__=~\".+\"})",
    "sum by (job) (rate({__name__=~\".*_total\"}[5m]))",
    "sum by (__name__) ({__name__!~\"h_.*\",__name__=~\".+\"})",
    "quantile by (job) (0.9, {__name__!~\"h_.*\",job=~\".+\"})",
    "count(max_over_time({__name__=~\".*_total\"}[20m:1m]))",
    "absent(up{job=\"nobody\"})",
];

fn norn(arguments: &[&str], dir: &Path) -> Output {
    let output = norn_command().args(arguments).current_dir(dir).output();
    output.expect("the binary starts")
}

/// Runs the binary to its end, which must be a good one; returns what it printed.
fn succeeds(arguments: &[&str], dir: &Path) -> String {
    let output = norn(arguments, dir);
    let out = String::from_utf8_lossy(&output.stdout);
    let err = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "norn {arguments:?}: {out}{err}");
    format!("{out}{err}")
}

fn seconds(ms: i64) -> String {
    format!("{}.{:03}", ms / 1000, ms % 1000)
}

/// Returns everything that is stored, sample by sample, and the responses to some queries.
async fn responses(api: &ApiClient) -> Vec<(String, Value)> {
    let mut responses = Vec::new();
    let raw = format!("{{__name__=~\".+\"}}[{}s]", (END_MS - START_MS) / 1000 + 10);
    let end = seconds(END_MS);
    let from = seconds(START_MS);
    let to = end.clone();
    let mut ask = async |path: &str, parameters: &[(&str, &str)]| {
        let mut data =
            api.data(path, parameters).await.unwrap_or_else(|error| panic!("{parameters:?}: {error}"));
        if let Some(result) = data.get_mut("result").and_then(Value::as_array_mut) {
            result.sort_by_key(|series| series["metric"].to_string());
        }
        responses.push((format!("{path} {parameters:?}"), data));
    };
    ask("/api/v1/query", &[("query", &raw), ("time", &end)]).await;
    for query in QUERIES {
        let range = [("query", query), ("start", from.as_str()), ("end", to.as_str()), ("step", "173")];
        ask("/api/v1/query_range", &range).await;
    }
    ask("/api/v1/label/__name__/values", &[("start", &from), ("end", &to)]).await;
    responses
}

async fn check(api: &ApiClient, theirs: &[(String, Value)], histograms: &[(String, Value)], state: &str) {
    let ours = responses(api).await;
    let raw = &ours[0].1["result"];
    let expected = &theirs[0].1["result"];
    let raw = raw.as_array().expect("a matrix");
    let expected = expected.as_array().expect("a matrix");
    assert_eq!(raw.len(), expected.len(), "{state}: how many series there are");
    for (ours, theirs) in raw.iter().zip(expected) {
        assert_eq!(ours, theirs, "{state}: every sample, to the last digit");
    }
    histograms::check(&ours[1..], &theirs[1..], state);
    histograms::check(&histograms::responses(api, HISTOGRAMS_MS).await, histograms, state);
}

/// Has a Prometheus write its head as blocks; returns the directory of them.
pub(crate) async fn snapshot(address: &str, dir: &Path) -> PathBuf {
    let url = format!("http://{address}/api/v1/admin/tsdb/snapshot");
    let response = reqwest::Client::new().post(url).send().await.expect("it answers");
    let response: Value = serde_json::from_str(&response.text().await.expect("text")).expect("JSON");
    let name = response["data"]["name"].as_str().unwrap_or_else(|| panic!("{response}"));
    dir.join("prometheus-data/snapshots").join(name)
}

#[tokio::test]
#[ignore = "needs Prometheus 3"]
async fn blocks_of_prometheus_come_in_and_go_out() {
    let theirs_dir = tempfile::tempdir().expect("a directory");
    let (_guard, address) = prometheus(",native-histograms", theirs_dir.path()).await;
    send(&address).await;
    let theirs = responses(&ApiClient::new(&address)).await;
    let histograms = histograms::responses(&ApiClient::new(&address), HISTOGRAMS_MS).await;
    let source = snapshot(&address, theirs_dir.path()).await;

    let dir = tempfile::tempdir().expect("a directory");
    fs::write(dir.path().join("norn.yml"), "global: {}\n").expect("a file");
    let port = free_ports(2);
    let grpc = format!("127.0.0.1:{}", port + 1);
    let flag = format!("--grpc.listen-address={grpc}");
    let flags = ["--config.file=norn.yml", "--storage.tsdb.retention.time=50y", flag.as_str()];
    let server = NornProcess::standalone(dir.path(), port, &flags).await;
    let target = [source.to_str().expect("text"), "--cluster.address", &grpc, "--data.dir=data"];
    let import = [&["import", "tsdb"], &target[..]].concat();

    let planned = succeeds(&[&import[..], &["--dry-run"]].concat(), dir.path());
    assert!(planned.contains("1 of 1 parts to import"), "{planned}");
    die_at_work(&import, dir.path()).await;
    let done = succeeds(&import, dir.path());
    assert!(done.contains("imported 1 blocks"), "{done}");
    let again = succeeds(&import, dir.path());
    assert!(again.contains("everything is imported already"), "{again}");
    check(&server.api(), &theirs, &histograms, "imported").await;

    // What comes in now lies in the head, beyond the boundary, as does the imported block.
    send(&server.address).await;
    check(&server.api(), &theirs, &histograms, "imported, and in the head too").await;
    until("the head's own block to be merged with the imported one", async || match server.log_text() {
        text if text.contains("merged blocks") => Ok(()),
        text => Err(text),
    })
    .await;
    check(&server.api(), &theirs, &histograms, "merged with the head's own block").await;

    let out_dir = tempfile::tempdir().expect("a directory");
    let url = format!("http://{}", server.address);
    let start = format!("--start={}", seconds(START_MS));
    let end = format!("--end={}", seconds(END_MS));
    let export = |more: &[&str]| {
        let all = [&["export"], &more[..1], &["--url", &url, &start, &end], &more[1..]].concat();
        succeeds(&all, out_dir.path())
    };
    export(&["tsdb", "--output=prometheus-data"]);
    let (_guard, exported) = prometheus(",native-histograms", out_dir.path()).await;
    check(&ApiClient::new(&exported), &theirs, &histograms, "exported").await;

    let output = export(&["openmetrics", "--match={__name__=~\".+\",__name__!~\"h_.*\"}", "--output=text"]);
    let text = fs::read_to_string(out_dir.path().join("text")).expect("written");
    assert!(text.ends_with("\n# EOF\n"));
    assert_eq!(text.lines().count() - 1, floats(&theirs[0].1), "{output}");
}

/// Sends the floats of `differential` and the histograms of `histograms`.
async fn send(address: &str) {
    data::send(address).await;
    let remote = RemoteWriter::new(address);
    for number in 0..histograms::WINDOWS {
        remote.write_request(&histograms::window(HISTOGRAMS_MS, number)).await.expect("acknowledged");
    }
}

/// Starts an import and kills it once it has told what it is about to do.
async fn die_at_work(arguments: &[&str], dir: &Path) {
    let arguments: Vec<String> = arguments.iter().map(|argument| (*argument).to_owned()).collect();
    let mut running = NornProcess::start(dir, "import", "", &arguments);
    until("the import to begin", async || match running.log_text() {
        text if text.contains("parts to import") => Ok(()),
        text => Err(text),
    })
    .await;
    running.kill();
}

/// Returns how many samples of a matrix are floats.
fn floats(matrix: &Value) -> usize {
    let series = matrix["result"].as_array().expect("a matrix").iter();
    series
        .filter(|series| !series["metric"]["__name__"].as_str().unwrap_or_default().starts_with("h_"))
        .map(|series| series["values"].as_array().map_or(0, Vec::len))
        .sum()
}

const MINUTE_MS: i64 = 60_000;

/// Writes a block in which the counters `both` and `theirs` have a sample each minute, whose value is its time.
fn write_minutes(dir: &Path, range: BlockRange) {
    let id = BlockId((range.end.0 as u128) << 80);
    let mut writer = tsdb::BlockWriter::create(&dir.join("blocks"), id, range).expect("writable");
    let mut samples = Samples::default();
    for time_ms in (range.start.0..range.end.0).step_by(MINUTE_MS as usize) {
        samples.push(TimestampMs(time_ms), time_ms as f64);
    }
    for name in ["both", "theirs"] {
        writer.add(&LabelSet::from_pairs([("__name__", name)]), &samples).expect("writable");
    }
    writer.finish().expect("writable");
}

#[tokio::test]
async fn an_import_fills_what_is_missing_and_names_overlaps_and_gaps() {
    let dir = tempfile::tempdir().expect("a directory");
    let dir = dir.path();
    let config = "global: {external_labels: {site: a}}\nnorn: {cluster: {shards: 2}}\n";
    fs::write(dir.join("norn.yml"), config).expect("a file");
    let port = free_ports(2);
    let grpc = format!("127.0.0.1:{}", port + 1);
    let flags =
        ["--config.file=norn.yml", &format!("--grpc.listen-address={grpc}"), "--web.enable-admin-api"];
    let server = NornProcess::standalone(dir, port, &flags).await;
    let api = server.api();
    let window_ms = 120 * MINUTE_MS;
    let first_ms = now_ms() / window_ms * window_ms - 4 * window_ms;
    let at = |minute: i64| first_ms + minute * MINUTE_MS;
    // Norn begins in the second window, is away twice, and lags so far that interleaved samples would look like resets.
    let own_minutes = (150..200).chain(220..400).chain(420..480);
    let own = own_minutes.map(|minute| (at(minute) + 7000, (at(minute) - 30_000) as f64)).collect();
    RemoteWriter::new(&server.address).write(&[series("both", &[], own)]).await.expect("acknowledged");
    until("a block, so that the import reads a block and a head", async || match server.log_text() {
        text if text.contains("block published") => Ok(()),
        text => Err(text),
    })
    .await;
    let import = |more: &[&str]| {
        let arguments = ["import", "tsdb", "blocks", "--data.dir=data", "--cluster.address", &grpc];
        succeeds(&[&arguments, more].concat(), dir)
    };
    let expect = async |query: &str, expected: f64| {
        until(query, async || match api.instant(query, Some(at(480))).await?.as_slice() {
            [(_, value)] if *value == expected => Ok(()),
            other => Err(format!("{other:?}")),
        })
        .await;
    };

    write_minutes(dir, BlockRange::from_ms(at(0), at(120)));
    for output in [import(&["--dry-run"]), import(&[]), import(&[])] {
        assert!(output.contains("a gap of 30m7s remains") && !output.contains("overlap"), "{output}");
    }
    write_minutes(dir, BlockRange::from_ms(at(120), at(480)));
    for output in [import(&["--dry-run"]), import(&[])] {
        assert!(output.contains("overlap: 292 samples") && !output.contains("gap"), "{output}");
    }
    // Each of Norn's two holes keeps one minute as a margin.
    expect("count_over_time(both[1d])", 478.0).await;
    expect("count_over_time(theirs[1d])", 480.0).await;
    expect("resets(both[1d])", 0.0).await;
    let output = import(&["--again"]);
    assert!(output.contains(" 0 series, 0 samples"), "{output}");

    crate::recovery::delete(&api, "theirs").await;
    // A newer copy of the source has the same samples in another block.
    write_minutes(dir, BlockRange::from_ms(at(100), at(480)));
    for output in [import(&["--dry-run"]), import(&[])] {
        assert!(output.contains("since they were deleted in the cluster"), "{output}");
    }
    expect("absent_over_time(theirs[1d])", 1.0).await;
    let output = import(&["--again"]);
    assert!(output.contains(" 480 samples") && !output.contains("deleted"), "{output}");
    expect("count_over_time(theirs[1d])", 480.0).await;
    import(&["--again", "--interleave"]);
    expect("count_over_time(both[1d])", 770.0).await;

    until("the importer to leave the list of members", async || {
        let members = api.json("/api/v1/status/cluster").await?["data"]["members"].to_string();
        if members.contains("\"import\"") { Err(members) } else { Ok(()) }
    })
    .await;
}

#[tokio::test]
async fn the_pieces_of_a_tenant_of_mimir_become_one_series() {
    let dir = tempfile::tempdir().expect("a directory");
    let start_ms = (now_ms() / 7_200_000 - 6) * 7_200_000;
    // Each has every fifth sample, so all are needed. The shards of a split have the same sources, or fewer.
    let pieces = [
        (r#"{"__compactor_shard_id__": "1_of_2"}"#, &["x", "y"][..]),
        (r#"{"__compactor_shard_id__": "3_of_4"}"#, &["x"]),
        (r#"{"__out_of_order__": "true"}"#, &["z"]),
        (r#"{"__org_id__": "shop", "__ingester_id__": "1"}"#, &["v"]),
        ("null", &["w"]),
    ];
    for (number, (labels, sources)) in (0..).zip(pieces) {
        let range = BlockRange::from_ms(start_ms, start_ms + 7_200_000);
        let mut writer =
            tsdb::BlockWriter::create(&dir.path().join("shop"), BlockId(number as u128 + 1), range)
                .expect("writable");
        let mut samples = Samples::default();
        (0..20).for_each(|step| samples.push(TimestampMs(start_ms + (5 * step + number) * 15_000), 1.0));
        writer.add(&LabelSet::from_pairs([("__name__", "orders")]), &samples).expect("writable");
        let path = writer.finish().expect("writable").dir.join(tsdb::META_FILE);
        let mut meta: Value = serde_json::from_slice(&fs::read(&path).expect("written")).expect("JSON");
        meta["thanos"]["labels"] = serde_json::from_str(labels).expect("JSON");
        meta["compaction"]["sources"] = sources.into();
        fs::write(path, meta.to_string()).expect("writable");
    }
    let port = free_ports(2);
    let grpc = format!("127.0.0.1:{}", port + 1);
    let server = NornProcess::standalone(dir.path(), port, &[&format!("--grpc.listen-address={grpc}")]).await;
    let import = ["import", "tsdb", "shop", "--cluster.address", &grpc];
    let refusal = norn(&import, dir.path());
    assert!(
        !refusal.status.success()
            && String::from_utf8_lossy(&refusal.stderr).contains("--label tenant_id=shop"),
        "{refusal:?}"
    );
    let unnamed =
        succeeds(&[&import[..], &["--block-label=__out_of_order__=true", "--dry-run"]].concat(), dir.path());
    assert!(unnamed.contains("get no label for their tenant"), "{unnamed}");
    succeeds(&[&import[..], &["--label=tenant_id=shop"]].concat(), dir.path());
    let stored = until("the imported series", async || {
        let stored = server.api().raw("orders{tenant_id='shop'}[2h]", start_ms + 3_600_000).await?;
        if stored.is_empty() { Err(String::new()) } else { Ok(stored) }
    })
    .await;
    let sizes: Vec<_> = stored.iter().map(|(labels, samples)| (labels.len(), samples.len())).collect();
    assert_eq!(sizes, [(2, 100)]);
}
