//! From head to block: a query must not notice.

use std::fs;
use std::path::Path;

use crate::harness::{NornProcess, RemoteWriter, ResultSample, free_ports, now_ms, series, until};

/// A window of the test's cluster.
const WINDOW_MS: i64 = 20_000;
/// How many windows are written.
const WINDOWS: i64 = 6;

/// Returns how many files named `series.parquet` lie below a directory.
pub(crate) fn blocks_below(dir: &Path) -> usize {
    let Ok(entries) = fs::read_dir(dir) else { return 0 };
    let count = |entry: fs::DirEntry| {
        let path = entry.path();
        if path.is_dir() { blocks_below(&path) } else { usize::from(path.ends_with("series.parquet")) }
    };
    entries.filter_map(Result::ok).map(count).sum()
}

#[tokio::test]
async fn the_boundary_between_head_and_blocks_never_shows() {
    let dir = tempfile::tempdir().expect("a directory");
    let port = free_ports(1);
    let flags = ["--storage.block-duration=20s"];
    let mut norn = NornProcess::standalone(dir.path(), port, &flags).await;
    let start = (now_ms() - WINDOWS * WINDOW_MS) / WINDOW_MS * WINDOW_MS;
    let samples = |offset: f64| -> Vec<ResultSample> {
        (0..WINDOWS * WINDOW_MS / 500).map(|i| (start + i * 500, offset + i as f64 * 0.1)).collect()
    };
    let sent = [("a", samples(0.0)), ("b", samples(1e9))];
    let end = start + WINDOWS * WINDOW_MS;
    let remote = RemoteWriter::new(&norn.address);
    // Window by window, as time would bring them: a window is cut when samples past it have come.
    for window in 0..WINDOWS {
        let within = |(time, _): &&ResultSample| (time - start) / WINDOW_MS == window;
        let part = |name: &str, all: &[ResultSample]| {
            series("seam", &[("name", name)], all.iter().filter(within).copied().collect())
        };
        let request: Vec<_> = sent.iter().map(|(name, all)| part(name, all)).collect();
        remote.write(&request).await.expect("acknowledged");
    }
    let check = async |api: &crate::harness::ApiClient| {
        let found = api.raw("seam[10m]", end).await?;
        let found: Vec<(&str, &Vec<ResultSample>)> =
            found.iter().map(|(labels, samples)| (labels["name"].as_str(), samples)).collect();
        let expected: Vec<(&str, &Vec<ResultSample>)> =
            sent.iter().map(|(name, samples)| (*name, samples)).collect();
        // A response that is not complete is a fault at any moment, so this fails at once and does not look again.
        assert_eq!(found, expected, "with {} blocks", blocks_below(&dir.path().join("data/objects")));
        Ok::<(), String>(())
    };
    let api = norn.api();
    // Every look is a query while windows are being cut, published and dropped.
    until("blocks in the object store", async || {
        check(&api).await?;
        match blocks_below(&dir.path().join("data/objects")) {
            3.. => Ok(()),
            fewer => Err(format!("{fewer} blocks; {}", norn.log_text())),
        }
    })
    .await;
    let rate = api.range("sum(rate(seam[5s]))", start + 10_000, end - 1000, 1000).await.expect("it answers");
    assert_eq!(rate.len(), 1);
    assert!(rate[0].1.iter().all(|(_, value)| (value - 0.4).abs() < 1e-6), "{rate:?}");
    norn.kill();
    norn = NornProcess::standalone(dir.path(), port, &flags).await;
    check(&norn.api()).await.expect("it answers");
}

#[tokio::test]
async fn a_backfill_is_published_without_a_grace_period_between_its_windows() {
    const HOUR_MS: i64 = 3_600_000;
    /// Four days in windows of two hours.
    const BACKFILL_WINDOWS: i64 = 48;
    /// Those of the second day, which get no block.
    const EMPTY_WINDOWS: i64 = 12;
    let dir = tempfile::tempdir().expect("a directory");
    let norn = NornProcess::standalone(dir.path(), free_ports(1), &["--storage.block-duration=2h"]).await;
    let start = (now_ms() / (2 * HOUR_MS) - BACKFILL_WINDOWS - 1) * 2 * HOUR_MS;
    // The second day is empty. The last sample ends the last window.
    let hours = (0..24).chain(48..=2 * BACKFILL_WINDOWS + 1);
    let sent: Vec<ResultSample> = hours.map(|hour| (start + hour * HOUR_MS, hour as f64)).collect();
    let end = sent.last().expect("there are samples").0;
    RemoteWriter::new(&norn.address).write(&[series("old", &[], sent.clone())]).await.expect("acknowledged");
    let api = norn.api();
    let check = async || {
        let found = api.raw("old[5d]", end).await?;
        let found: Vec<&Vec<ResultSample>> = found.iter().map(|(_, samples)| samples).collect();
        assert_eq!(found, [&sent], "{}", norn.log_text());
        Ok::<(), String>(())
    };
    // The head takes a snapshot after each drop.
    let drops = || norn.log_text().matches("snapshot taken").count() as i64;
    until("all windows in blocks", async || {
        check().await?;
        let published = norn.log_text().matches("block published").count() as i64;
        assert!(drops() < 5 || drops() < published / 2, "each of {published} windows waited for its drop");
        if published >= BACKFILL_WINDOWS - EMPTY_WINDOWS {
            Ok(())
        } else {
            Err(format!("{published} blocks"))
        }
    })
    .await;
    until("a drop", async || if drops() > 0 { Ok(()) } else { Err(norn.log_text()) }).await;
    until("an answer", check).await;
}
