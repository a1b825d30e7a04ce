//! Graphs over downsampled data on three shards, against the same graphs over raw samples; and the table that leaves the bucket.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;

use proto::prometheus::{Label, TimeSeries};
use serde_json::Value;

use crate::harness::{
    ApiClient, NornProcess, RemoteWriter, free_ports, norn_command, now_ms, request, series, until,
};
use crate::histograms;

const MINUTE_MS: i64 = 60_000;
const HOUR_MS: i64 = 60 * MINUTE_MS;
/// The cluster's window. The first one is downsampled.
const WINDOW_MINUTES: i64 = 12 * 60;
/// Two windows, and what must come for the second one to be cut.
const HOURS: i64 = 28;
/// The minutes of 100 errors each: in the first interval of a bar, in a later one, and right after an outage.
const BURSTS: [i64; 3] = [62, 135, 483];
const OUTAGE: std::ops::Range<i64> = 340..481;
/// Each pod lives this many minutes, and leaves no staleness marker.
const POD_MINUTES: i64 = 130;

/// The points of a graph by their time, ms.
pub(crate) type Graph = BTreeMap<i64, f64>;

/// Runs the binary in a directory; returns whether it succeeded, and all that it printed.
pub(crate) fn norn(arguments: &[&str], dir: &Path) -> (bool, String) {
    let output = norn_command().args(arguments).current_dir(dir).output();
    let output = output.expect("the binary starts");
    (output.status.success(), String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned())
}

/// Returns the only series of a range query; `times_ms` are its start, end and step.
pub(crate) async fn graph(api: &ApiClient, query: &str, times_ms: [i64; 3], more: &[(&str, &str)]) -> Graph {
    let [start, end, step] = times_ms.map(|time_ms| (time_ms / 1000).to_string());
    let parameters =
        [&[("query", query), ("start", &*start), ("end", &*end), ("step", &*step)], more].concat();
    let data =
        api.data("/api/v1/query_range", &parameters).await.unwrap_or_else(|error| panic!("{query}: {error}"));
    assert!(data["result"][1].is_null(), "{query} has one series: {data}");
    let point = |point: &Value| {
        let value = point[1].as_str().and_then(|text| text.parse().ok()).expect("a number");
        (point[0].as_i64().expect("whole seconds") * 1000, value)
    };
    data["result"][0]["values"].as_array().into_iter().flatten().map(point).collect()
}

/// Checks that two graphs have the same points, within a share of their values.
pub(crate) fn assert_near(found: &Graph, expected: &Graph, share: f64, what: &str) {
    let is_near = |(a, b): (&f64, &f64)| (a - b).abs() <= share * b.abs();
    let is_same = found.keys().eq(expected.keys()) && found.values().zip(expected.values()).all(is_near);
    assert!(is_same && !found.is_empty(), "{what}:\n{found:?}, not\n{expected:?}");
}

async fn write_hour(remote: &RemoteWriter, first_ms: i64, hour: i64) {
    let halves = || hour * 120..(hour + 1) * 120;
    let time_ms = |half: i64| first_ms + half * MINUTE_MS / 2 + 137;
    let errors =
        |half: i64| 1000.0 + 100.0 * BURSTS.iter().filter(|minute| half / 2 >= **minute).count() as f64;
    let scraped = halves().filter(|half| !OUTAGE.contains(&(half / 2)));
    let mut all =
        vec![series("errors_total", &[], scraped.map(|half| (time_ms(half), errors(half))).collect())];
    for pod in hour * 60 / POD_MINUTES..=(hour * 60 + 59) / POD_MINUTES {
        let lived = halves().filter(|half| half / 2 / POD_MINUTES == pod);
        let samples = lived.map(|half| (time_ms(half), (half % (2 * POD_MINUTES) * 30) as f64)).collect();
        all.push(series("requests_total", &[("pod", &pod.to_string())], samples));
    }
    // A shard cuts a window when it has later samples.
    all.extend(
        (0..20)
            .map(|number| series("clock", &[("n", &number.to_string())], vec![(time_ms(hour * 120), 1.0)])),
    );
    let mut request = request(&all);
    request.timeseries.push(TimeSeries {
        labels: vec![Label { name: "__name__".to_owned(), value: "seconds".to_owned() }],
        histograms: halves().map(|half| histograms::integer(time_ms(half), half % 1000, true)).collect(),
        ..TimeSeries::default()
    });
    remote.write_request(&request).await.expect("acknowledged");
}

/// Starts a cluster, and waits until its first window is downsampled to hours; returns when that window begins.
async fn downsampled(dir: &Path) -> (NornProcess, i64) {
    fs::write(dir.join("norn.yml"), "norn: {cluster: {shards: 3}}\n").expect("a file");
    let flags = [
        "--config.file=norn.yml",
        "--web.enable-admin-api",
        "--storage.block-duration=12h",
        "--downsampling.5m-after=1h",
        "--downsampling.1h-after=12h",
    ];
    let server = NornProcess::standalone(dir, free_ports(1), &flags).await;
    let window_ms = WINDOW_MINUTES * MINUTE_MS;
    let first_ms = (now_ms() - HOURS * HOUR_MS).div_euclid(window_ms) * window_ms;
    let remote = RemoteWriter::new(&server.address);
    for hour in 0..HOURS {
        write_hour(&remote, first_ms, hour).await;
    }
    let end = ((first_ms + window_ms) / 1000).to_string();
    let parameters = [("query", "{__name__=~'.+'}[12h]"), ("time", &*end), ("max_source_resolution", "1h")];
    until("all series in slots of an hour", async || {
        let data = server.api().data("/api/v1/query", &parameters).await?;
        let points = |one: &Value| {
            ["values", "histograms"].iter().filter_map(|key| one[key].as_array()).map(Vec::len).sum()
        };
        match data["result"].as_array().into_iter().flatten().map(points).max() {
            Some(12usize) => Ok(()),
            other => Err(format!("{other:?} points")),
        }
    })
    .await;
    (server, first_ms)
}

#[tokio::test]
async fn long_views_show_what_raw_samples_show() {
    let dir = tempfile::tempdir().expect("a directory");
    let (mut server, first_ms) = downsampled(dir.path()).await;
    let api = server.api();
    let steps = |minutes: i64| [first_ms + HOUR_MS, first_ms + 26 * HOUR_MS, minutes * MINUTE_MS];
    for pushdown in [("pushdown", "true"), ("pushdown", "false")] {
        // Over raw samples, a window is extrapolated by an interval or two; intervals have the true increase.
        for (query, minutes, resolution, share) in [
            ("sum(increase(errors_total[30m]))", 30, "auto", 0.03),
            ("sum(rate(requests_total[30m30s]))", 30, "auto", 0.03),
            ("sum(histogram_count(rate(seconds[30m30s])))", 30, "auto", 0.001),
            ("sum(increase(errors_total[33m] offset 2m))", 30, "auto", 0.0),
            ("count(requests_total)", 30, "auto", 0.0),
            ("sum(increase(errors_total[1h]))", 60, "1h", 0.02),
            ("sum(rate(requests_total[1h30s]))", 60, "1h", 0.02),
            ("sum(histogram_count(increase(seconds[1h30s])))", 60, "1h", 0.02),
            ("count(requests_total)", 60, "1h", 0.0),
        ] {
            let raw = graph(&api, query, steps(minutes), &[("max_source_resolution", "0s")]).await;
            let found =
                graph(&api, query, steps(minutes), &[("max_source_resolution", resolution), pushdown]).await;
            assert_near(&found, &raw, share, &format!("{query} at {resolution}, {pushdown:?}"));
        }
        for resolution in ["5m", "1h"] {
            let only_intervals = [("max_source_resolution", resolution), pushdown];
            let zoomed = [first_ms + 2 * HOUR_MS + 7 * MINUTE_MS, first_ms + 11 * HOUR_MS, MINUTE_MS];
            let ones: Graph =
                (zoomed[0]..=zoomed[1]).step_by(MINUTE_MS as usize).map(|time_ms| (time_ms, 1.0)).collect();
            let found = graph(&api, "sum(rate(requests_total[2m]))", zoomed, &only_intervals).await;
            assert_near(&found, &ones, 0.11, &format!("a short window at {resolution}, {pushdown:?}"));
            let bars = [first_ms, first_ms + 12 * HOUR_MS, MINUTE_MS];
            let errors: f64 =
                graph(&api, "sum(increase(errors_total[1m]))", bars, &only_intervals).await.values().sum();
            assert!((errors - 300.0).abs() < 1e-6, "{errors} errors at {resolution}, {pushdown:?}");
        }
    }

    // The first window is there three times, at three resolutions, and its samples leave once.
    let end = format!("--end={}", (first_ms + WINDOW_MINUTES * MINUTE_MS) / 1000);
    let export = [
        "export",
        "parquet",
        "--objstore.dir=data/objects",
        "--match=requests_total",
        &end,
        "--output=out.parquet",
    ];
    let exports = |samples: i64| match norn(&export, dir.path()) {
        (true, output) if output.starts_with(&format!("{samples} samples and 0 rows")) => Ok(()),
        (_, output) => Err(output),
    };
    until("all samples in the table", async || exports(2 * WINDOW_MINUTES)).await;
    let deleted =
        api.post("/api/v1/admin/tsdb/delete_series", &[("match[]", "requests_total{pod='1'}")]).await;
    assert_eq!(deleted.expect("it answers").0, 204);
    until("the delete in the manifest", async || exports(2 * (WINDOW_MINUTES - POD_MINUTES))).await;
    server.kill();
    assert_eq!(exports(2 * (WINDOW_MINUTES - POD_MINUTES)), Ok(()));
}
