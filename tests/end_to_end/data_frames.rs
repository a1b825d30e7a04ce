//! Answers in Arrow, and the files of `norn query` and `norn export parquet`, as pyarrow, Polars and DuckDB read them.
//!
//! This file writes the samples; `read_data_frames.py` says what the libraries must find.

use std::path::Path;
use std::process::Command;

use crate::harness::{NornProcess, RemoteWriter, free_ports, norn_binary, now_ms, request, series, until};
use crate::histograms::integer;
use crate::long_views::norn;

const MINUTE_MS: i64 = 60_000;
const HOUR_MS: i64 = 60 * MINUTE_MS;
const DAY_MS: i64 = 24 * HOUR_MS;

/// Writes samples that are left only as intervals, raw ones in a block, and later ones that end its window in all shards.
async fn write(remote: &RemoteWriter, old_ms: i64, raw_ms: i64) {
    let minutes = |first_ms: i64, values: &[f64]| -> Vec<(i64, f64)> {
        values.iter().zip(0..).map(|(value, minute)| (first_ms + minute * MINUTE_MS, *value)).collect()
    };
    remote
        .write(&[series("load", &[("job", "a")], minutes(old_ms, &[1.0, 2.0, 4.0]))])
        .await
        .expect("stored");

    let mut raw = vec![
        series("latency", &[], minutes(raw_ms, &[0.5])),
        series("load", &[("job", "a")], minutes(raw_ms, &[1.5, f64::NAN, f64::INFINITY])),
        series("load", &[("job", "b"), ("value", "größe")], minutes(raw_ms, &[-2.0])),
    ];
    for number in 0..9 {
        raw.push(series("many", &[("number", &number.to_string())], minutes(raw_ms, &[f64::from(number)])));
    }
    // This label has no value in the first batch of a response.
    raw.push(series("many", &[("number", "9"), ("zone", "z")], minutes(raw_ms, &[9.0])));
    let mut raw = request(&raw);
    raw.timeseries[0].histograms = vec![integer(raw_ms + MINUTE_MS, 2, true)];
    remote.write_request(&raw).await.expect("stored");

    let later_ms = raw_ms + 5 * HOUR_MS;
    let later: Vec<_> = (0..20)
        .map(|number| series("later", &[("number", &number.to_string())], minutes(later_ms, &[1.0])))
        .collect();
    remote.write(&later).await.expect("stored");
}

#[tokio::test]
#[ignore = "needs Python with pyarrow, Polars and DuckDB"]
async fn data_frame_libraries_read_answers_and_exports() {
    let python = std::env::var("NORN_TEST_PYTHON").expect("NORN_TEST_PYTHON names a Python");
    let dir = tempfile::tempdir().expect("a directory");
    let config = "global: {external_labels: {cluster: eu}}\nnorn: {cluster: {shards: 3}}\n";
    std::fs::write(dir.path().join("norn.yml"), config).expect("a file");
    // Two windows meet at midnight, so they are not merged. The raw samples of the first one expire.
    let midnight_ms = (now_ms() - 16 * HOUR_MS).div_euclid(DAY_MS) * DAY_MS;
    let old_ms = midnight_ms - HOUR_MS;
    let raw_ms = midnight_ms + 11 * HOUR_MS;
    let flags = [
        "--config.file=norn.yml",
        "--storage.block-duration=12h",
        "--storage.tsdb.retention.time=11h",
        "--retention.resolution-5m=1y",
    ];
    let server = NornProcess::standalone(dir.path(), free_ports(1), &flags).await;
    write(&RemoteWriter::new(&server.address), old_ms, raw_ms).await;

    // The compactor applies the retention once a minute.
    let time = (old_ms / 1000).to_string();
    let old_and_raw = [("query", "load"), ("time", &*time), ("max_source_resolution", "0s")];
    let api = server.api();
    until("the end of the old raw samples", async || {
        let data = api.data("/api/v1/query", &old_and_raw).await?;
        if data["result"][0].is_null() { Ok(()) } else { Err(data.to_string()) }
    })
    .await;
    let export = ["export", "parquet", "--objstore.dir=data/objects", "--output=json.parquet"];
    until("slots and raw samples in the bucket", async || match norn(&export, dir.path()) {
        (true, printed) if printed.starts_with("16 samples and 2 rows") => Ok(()),
        (_, printed) => Err(printed),
    })
    .await;

    let script = Path::new(env!("CARGO_MANIFEST_DIR")).join("../tests/end_to_end/read_data_frames.py");
    let mut command = Command::new(python);
    command.arg(script).args([norn_binary(), &server.address, &old_ms.to_string(), &raw_ms.to_string()]);
    let output = command.current_dir(dir.path()).output().expect("Python starts");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
}
