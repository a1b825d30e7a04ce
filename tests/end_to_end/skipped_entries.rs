//! An operator can have a log entry left out, but only by its whole key. No entry is known to panic, so an ordinary one stands in.

use std::fs;
use std::path::Path;

use crate::harness::{NornProcess, RemoteWriter, free_ports, now_ms, series};

async fn start(dir: &Path, keys: &[String]) -> NornProcess {
    // Shipping begins with a snapshot, and the entries before that would not be applied again.
    let config = format!("norn: {{storage: {{log_shipping_interval: 0s, skip_entries: {keys:?}}}}}\n");
    fs::write(dir.join("norn.yml"), config).expect("a file");
    NornProcess::standalone(dir, free_ports(1), &["--config.file=norn.yml"]).await
}

async fn stored_names(norn: &NornProcess) -> serde_json::Value {
    norn.api().data("/api/v1/label/__name__/values", &[]).await.expect("it answers")
}

#[tokio::test]
async fn an_entry_is_skipped_by_its_key_and_later_ones_apply() {
    let dir = tempfile::tempdir().expect("a directory");
    let norn = start(dir.path(), &[]).await;
    let now = now_ms();
    for name in ["before", "skipped", "later"] {
        RemoteWriter::new(&norn.address).write(&[series(name, &[], vec![(now, 1.0)])]).await.expect("room");
    }
    drop(norn);

    let wrong_keys: Vec<String> = (0..50).map(|index| format!("1/{index}/00000000")).collect();
    let norn = start(dir.path(), &wrong_keys).await;
    assert_eq!(stored_names(&norn).await, serde_json::json!(["before", "later", "skipped"]));
    let log = norn.log_text();
    let mut appends =
        log.lines().filter(|line| line.contains("another checksum") && line.contains("bytes of samples"));
    let line = appends.nth(1).unwrap_or_else(|| panic!("{log}"));
    let key = line
        .split_whitespace()
        .find_map(|word| word.strip_prefix("key="))
        .unwrap_or_else(|| panic!("{line}"));
    drop(norn);

    let norn = start(dir.path(), &[key.to_owned()]).await;
    assert_eq!(stored_names(&norn).await, serde_json::json!(["before", "later"]));
    assert_eq!(norn.api().own_metric("norn_ingester_entries_skipped_total").await, 1);
    let again = series("skipped", &[], vec![(now, 1.0)]);
    RemoteWriter::new(&norn.address).write(&[again]).await.expect("its sender retries");
    assert_eq!(stored_names(&norn).await, serde_json::json!(["before", "later", "skipped"]));
}
