//! A bucket that a real Thanos downsampled moves in with one command, and answers like its raw samples.
//!
//! Three fortnights of two clusters, one with two replicas that each miss some hours. Thanos's retention leaves only hours of
//! the first fortnight, five minutes of the second, and all of the third.

use std::fs;
use std::path::Path;
use std::process::Command;
use std::sync::Arc;

use model::histogram::HistogramSpan;
use model::{BlockId, BlockRange, FloatHistogram, LabelSet, Samples, TimestampMs};
use serde_json::{Value, json};
use tsdb::BlockWriter;

use crate::harness::{NornProcess, free_ports, now_ms, until};
use crate::long_views::{assert_near, graph, norn};

const HOUR_MS: i64 = 3_600_000;
const DAY_MS: i64 = 24 * HOUR_MS;
const FORTNIGHT_MS: i64 = 14 * DAY_MS;
const INTERVAL_MS: i64 = 120_000;

/// A server: its cluster, its replica label, and the hour of each day in which it is down.
type Server = (&'static str, &'static str, Option<i64>);

fn samples_of(metric: &str, first_ms: i64, times: impl Iterator<Item = i64>) -> Samples {
    let mut samples = Samples::default();
    for time_ms in times {
        // A restart every 100 hours, and not at the border of an interval.
        let seconds = ((time_ms - first_ms + 317_800_000) % (100 * HOUR_MS) / 1000) as f64;
        let positive_spans = vec![HistogramSpan { offset: 1, length: 1 }];
        let histogram = FloatHistogram {
            count: seconds,
            sum: seconds,
            positive_spans,
            positive_buckets: vec![seconds],
            ..FloatHistogram::default()
        };
        match metric {
            "seconds" => samples.push_histogram(TimestampMs(time_ms), Arc::new(histogram)),
            "requests_total" => samples.push(TimestampMs(time_ms), seconds),
            _ => samples.push(TimestampMs(time_ms), (100 + time_ms / INTERVAL_MS * 7 % 10) as f64),
        }
    }
    samples
}

/// Writes the blocks of some servers as their sidecars would upload them.
fn write_blocks(dir: &Path, first_ms: i64, servers: &[Server]) {
    for (number, (cluster, replica, down_hour)) in (1..).zip(servers) {
        for start_ms in (0..3).map(|fortnight| first_ms + fortnight * FORTNIGHT_MS) {
            let range = BlockRange::from_ms(start_ms + 137 * number, start_ms + FORTNIGHT_MS);
            let id = BlockId((range.end.0 as u128) << 80 | number as u128);
            let mut writer = BlockWriter::create(dir, id, range).expect("writable");
            for metric in ["requests_total", "seconds", "temperature"] {
                let times = (range.start.0..range.end.0).step_by(INTERVAL_MS as usize);
                let times = times.filter(|time_ms| Some(time_ms % DAY_MS / HOUR_MS) != *down_hour);
                writer
                    .add(&LabelSet::from_pairs([("__name__", metric)]), &samples_of(metric, first_ms, times))
                    .expect("writable");
            }
            let file = writer.finish().expect("writable").dir.join(tsdb::META_FILE);
            let mut meta: Value = serde_json::from_slice(&fs::read(&file).expect("written")).expect("JSON");
            meta["thanos"] = json!({"labels": {"cluster": cluster, "replica": replica}, "downsample": {"resolution": 0}, "source": "sidecar"});
            fs::write(file, meta.to_string()).expect("writable");
        }
    }
}

/// Has Thanos downsample a directory and mark what its retention ends; returns the file that configures the bucket.
fn downsample(dir: &Path, end_ms: i64) -> String {
    let thanos = std::env::var("NORN_TEST_THANOS").expect("NORN_TEST_THANOS names Thanos");
    let file = dir.join("bucket.yml");
    fs::write(&file, format!("type: FILESYSTEM\nconfig: {{directory: {}}}\n", dir.join("bucket").display()))
        .expect("a file");
    let hours = |days: i64| (now_ms() - end_ms) / HOUR_MS + days * 24;
    let mut compact = Command::new(thanos);
    compact.args([
        "compact",
        "--consistency-delay=0s",
        "--objstore.config-file=bucket.yml",
        "--data-dir=compact",
    ]);
    compact.arg(format!("--http-address=127.0.0.1:{}", free_ports(1)));
    compact.args([
        format!("--retention.resolution-raw={}h", hours(12)),
        format!("--retention.resolution-5m={}h", hours(21)),
    ]);
    let done = compact.current_dir(dir).output().expect("it starts");
    assert!(done.status.success(), "{}", String::from_utf8_lossy(&done.stderr));
    file.display().to_string()
}

/// Starts three shards; returns the process and the arguments of an import into it.
async fn cluster(dir: &Path) -> (NornProcess, Vec<String>) {
    fs::create_dir_all(dir).expect("a directory");
    fs::write(dir.join("norn.yml"), "norn: {cluster: {shards: 3}, storage: {retention_time: 1y}}\n")
        .expect("a file");
    let port = free_ports(2);
    let grpc = format!("127.0.0.1:{}", port + 1);
    let server = NornProcess::standalone(
        dir,
        port,
        &["--config.file=norn.yml", &format!("--grpc.listen-address={grpc}")],
    )
    .await;
    let import = [
        "import",
        "tsdb",
        "--config.file=norn.yml",
        "--data.dir=data",
        "--replica-label=replica",
        "--cluster.address",
        &grpc,
    ];
    (server, import.map(str::to_owned).into())
}

#[tokio::test]
#[ignore = "needs Thanos"]
async fn a_downsampled_bucket_answers_like_its_raw_samples() {
    let dir = tempfile::tempdir().expect("a directory");
    let dir = dir.path();
    let end_ms = now_ms() / FORTNIGHT_MS * FORTNIGHT_MS;
    let first_ms = end_ms - 3 * FORTNIGHT_MS;
    write_blocks(&dir.join("whole"), first_ms, &[("eu", "a", None), ("us", "a", None)]);
    write_blocks(
        &dir.join("bucket"),
        first_ms,
        &[("eu", "a", Some(3)), ("eu", "b", Some(15)), ("us", "a", None)],
    );
    let bucket = downsample(dir, end_ms);
    let run = |home: &str, import: &[String], more: &[&str]| {
        let arguments: Vec<&str> = import.iter().map(String::as_str).chain(more.iter().copied()).collect();
        let (succeeded, output) = norn(&arguments, &dir.join(home));
        assert!(succeeded, "{output}");
        output
    };
    let (reference, import) = cluster(&dir.join("reference")).await;
    run("reference", &import, &["../whole"]);
    let (server, import) = cluster(&dir.join("moved")).await;
    let planned = run("moved", &import, &[&bucket, "--dry-run"]);
    assert!(
        planned.contains("6 of 6 parts to import") && planned.contains("marked for deletion"),
        "{planned}"
    );
    assert!(!planned.contains("warning"), "{planned}");
    for (more, expected) in
        [(None, "imported 9 blocks"), (None, "imported already"), (Some("--again"), "imported 9 blocks")]
    {
        let output = run("moved", &import, &[&*bucket].into_iter().chain(more).collect::<Vec<_>>());
        assert!(output.contains(expected), "{output}");
    }
    for process in [&reference, &server] {
        let newest = async || process.api().instant("temperature", Some(end_ms - 1)).await;
        until("both clusters", async || {
            newest()
                .await
                .and_then(|found| (found.len() == 2).then_some(()).ok_or_else(|| format!("{found:?}")))
        })
        .await;
    }
    let days = [first_ms + DAY_MS, end_ms, DAY_MS];
    for cluster in ["eu", "us"] {
        // Of histograms, Thanos keeps neither the first value nor that after a reset: an hour's increase is uncertain.
        for (query, share) in [
            ("increase(requests_total{}[1d])", 0.01),
            ("histogram_count(increase(seconds{}[1d]))", 0.06),
            ("count_over_time(temperature{}[1d])", 0.01),
            ("avg_over_time(temperature{}[1d])", 0.001),
            ("max_over_time(temperature{}[1d])", 0.0),
            ("requests_total{} > 20000", 0.01),
        ] {
            let query = query.replace("{}", &format!("{{cluster='{cluster}'}}"));
            let expected = graph(&reference.api(), &query, days, &[("max_source_resolution", "0s")]).await;
            assert_near(&graph(&server.api(), &query, days, &[]).await, &expected, share, &query);
        }
    }
    check_exports(&server, &dir.join("moved"), first_ms).await;
}

/// Verifies the imported blocks, and exports four hours of which only intervals are left.
async fn check_exports(server: &NornProcess, home: &Path, first_ms: i64) {
    let (is_intact, output) = norn(&["bucket", "verify", "--all", "--objstore.dir=data/objects"], home);
    assert!(is_intact, "{output}");
    let times =
        [format!("--start={}", first_ms / 1000), format!("--end={}", (first_ms + 4 * HOUR_MS) / 1000)];
    let url = format!("--url=http://{}", server.address);
    let (_, output) = norn(&["export", "tsdb", &url, &times[0], &times[1], "--output=blocks"], home);
    assert!(output.contains("only downsampled data is left"), "{output}");
    let export =
        ["export", "parquet", "--objstore.dir=data/objects", &times[0], &times[1], "--output=out.parquet"];
    until("four hours of six series", async || match norn(&export, home) {
        (true, output) if output.starts_with("0 samples and 24 rows") => Ok(()),
        (_, output) => Err(output),
    })
    .await;
}
