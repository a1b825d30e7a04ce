//! A bucket that hangs stops only the queries that need it.

use std::fs;
use std::time::Duration;

use tests::s3::MemS3;
use tokio::task::JoinSet;

use crate::harness::{NornProcess, RemoteWriter, free_ports, now_ms, series, until};

/// Far more than there are permits.
const PANELS: usize = 40;
const FLAGS: [&str; 4] = [
    "--config.file=norn.yml",
    "--storage.block-duration=10s",
    "--objstore.config-file=s3.yml",
    "--query.max-concurrency=2",
];

#[tokio::test(flavor = "multi_thread")]
async fn rules_and_recent_samples_do_not_wait_for_it() {
    let dir = tempfile::tempdir().expect("a directory");
    let s3 = MemS3::start().expect("a free port");
    fs::write(dir.path().join("s3.yml"), s3.thanos_yaml("norn")).expect("a file");
    fs::write(dir.path().join("norn.yml"), "{global: {evaluation_interval: 1s}, rule_files: [rules.yml]}")
        .expect("a file");
    let mut norn = NornProcess::standalone(dir.path(), free_ports(1), &FLAGS).await;
    let old_ms = now_ms() - 3_600_000;
    let remote = RemoteWriter::new(&norn.address);
    until("an acknowledgement", async || remote.write(&[series("old", &[], vec![(old_ms, 1.0)])]).await)
        .await;
    remote.write(&[series("fresh", &[], vec![(now_ms(), 1.0)])]).await.expect("it is acknowledged");
    let is_published = |text: String| if text.contains("block published") { Ok(()) } else { Err(text) };
    until("a block", async || is_published(norn.log_text())).await;
    norn.kill();

    s3.faults().delay(Duration::from_secs(3600));
    fs::remove_dir_all(dir.path().join("data/cache")).expect("the gateway has a cache");
    fs::write(
        dir.path().join("rules.yml"),
        "groups: [{name: g, rules: [{alert: Fresh, expr: 'last_over_time(page[5s]) > 0'}]}]",
    )
    .expect("a file");
    let norn = NornProcess::standalone(dir.path(), free_ports(1), &FLAGS).await;
    let api = norn.api();
    let history = "sum(count_over_time(old[2h]))";
    let mut panels = JoinSet::new();
    for _ in 0..PANELS {
        let api = norn.api();
        panels.spawn(async move { api.instant(history, None).await });
    }
    let remote = RemoteWriter::new(&norn.address);
    until("the alert", async || {
        remote.write(&[series("page", &[], vec![(now_ms(), 1.0)])]).await?;
        let alerts = api.instant("last_over_time(ALERTS[5s])", None).await?;
        if alerts.len() == 1 { Ok(()) } else { Err(format!("{alerts:?}")) }
    })
    .await;
    // Without the probe, each would end by a timeout, most of them in the queue.
    for panel in panels.join_all().await {
        let error = panel.expect_err("the block cannot be read");
        assert!(error.contains("the bucket does not answer"), "{error}");
    }
    let (_, metrics) = api.get("/metrics").await.expect("it answers");
    assert!(metrics.contains("\nnorn_gateway_store_up 0\n"), "{metrics}");

    s3.faults().clear();
    let response = until("the bucket to be read again", async || api.instant(history, None).await).await;
    assert_eq!(response[0].1, 1.0);
}
