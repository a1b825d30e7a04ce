//! A series with a long gap makes blocks only of the windows in which it has samples.

use crate::harness::{NornProcess, RemoteWriter, free_ports, now_ms, series, until};

const WINDOW_MS: i64 = 7_200_000;

#[tokio::test]
async fn a_sample_of_1970_starts_no_empty_blocks() {
    let dir = tempfile::tempdir().expect("a directory");
    std::fs::write(dir.path().join("norn.yml"), "norn: {storage: {retention_time: 0d}}\n").expect("a file");
    let norn = NornProcess::standalone(dir.path(), free_ports(1), &["--config.file=norn.yml"]).await;
    let api = norn.api();
    let last_ms = now_ms();
    let second_ms = (last_ms / WINDOW_MS - 100) * WINDOW_MS;
    let samples = vec![(1000, 1.0), (second_ms + 5, 2.0), (last_ms, 3.0)];
    let written = [series("device", &[], samples.clone())];
    RemoteWriter::new(&norn.address).write(&written).await.expect("acknowledged");
    let blocks = until("two blocks", async || {
        let status = api.data("/api/v1/status/tsdb/blocks", &[]).await?;
        let blocks = status["blocks"].as_array().into_iter().flatten();
        let mut ranges: Vec<_> =
            blocks.filter_map(|block| block["minTime"].as_i64().zip(block["maxTime"].as_i64())).collect();
        ranges.sort_unstable();
        if ranges.last().is_some_and(|(start_ms, _)| *start_ms > 0) {
            Ok(ranges)
        } else {
            Err(status.to_string())
        }
    })
    .await;
    // The compactor may have downsampled the first block by now.
    let later: Vec<_> = blocks.into_iter().filter(|(start_ms, _)| *start_ms > 0).collect();
    assert_eq!(later, [(second_ms, second_ms + WINDOW_MS)]);
    for sample in samples {
        assert_eq!(api.raw("device[1s]", sample.0).await.expect("an answer")[0].1, [sample]);
    }
}
