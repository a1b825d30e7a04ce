//! A bucket has one owner, and disks that are older than it do not serve.

use std::fs;
use std::path::Path;
use std::process::Command;

use tests::s3::{MemS3, PutConditions};

use crate::harness::{NornProcess, RemoteWriter, SHIP_EACH_SECOND, now_ms, recover_bucket, series, until};
use crate::recovery::{BUCKET, begin, count, files, not_ready, shipped, write_filler};

const S3: &str = "--objstore.config-file=s3.yml";

async fn start(dir: &Path, data: &str, flags: &[&str]) -> NornProcess {
    let mut norn = begin(dir, data, flags);
    norn.ready().await;
    norn
}

async fn write(norn: &NornProcess, name: &str, time_ms: i64) -> Result<(), String> {
    RemoteWriter::new(&norn.address).write(&[series(name, &[], vec![(time_ms, 1.0)])]).await
}

fn copy(dir: &Path, from: &str, to: &str) {
    let _ = fs::remove_dir_all(dir.join(to));
    assert!(Command::new("cp").args(["-r", from, to]).current_dir(dir).status().expect("cp").success());
}

async fn check_one_owner(conditions: PutConditions) {
    let dir = tempfile::tempdir().expect("a directory");
    let dir = dir.path();
    let s3 = MemS3::start().expect("a free port");
    s3.faults().set_put_conditions(conditions);
    fs::write(dir.join("s3.yml"), s3.thanos_yaml("norn")).expect("a file");
    let flags = [S3, "--storage.log-shipping-interval=3s"];
    let first = start(dir, "first", &flags).await;
    write(&first, "kept", now_ms()).await.expect("acknowledged");
    let entries = || s3.keys().iter().filter(|key| key.ends_with(".entries")).count();
    let before = entries();
    until("shipped entries", async || {
        write_filler(&first).await;
        if entries() >= before + 2 { Ok(()) } else { Err("not yet".to_owned()) }
    })
    .await;
    let refusal = recover_bucket(dir, &[S3, "--yes"]).await.expect_err("its owner lives");
    assert!(refusal.contains("is running and owns this bucket"), "{refusal}");

    first.signal("STOP");
    recover_bucket(dir, &[S3, "--yes"]).await.expect("its owner is silent");
    let contents = || s3.keys().into_iter().map(|key| (s3.object(&key), key)).collect::<Vec<_>>();
    let before = contents();
    let mut drill = start(dir, "drill", &[S3, "--storage.read-only-bucket", SHIP_EACH_SECOND]).await;
    assert_eq!(count(&drill.api(), "kept").await, Ok(1));
    drill.signal("TERM");
    drill.ended().await;
    assert_eq!(contents(), before, "a drill changes nothing");

    let second = start(dir, "second", &flags).await;
    assert_eq!(count(&second.api(), "kept").await, Ok(1));
    until("the second owner", async || {
        let owners = s3.keys().iter().filter(|key| key.contains("cluster/owner/")).count();
        if owners == 2 { Ok(()) } else { Err(format!("{owners} owners")) }
    })
    .await;
    first.signal("CONT");
    not_ready(&first, "the bucket belongs to cluster").await;
    let (_, metrics) = first.api().get("/metrics").await.expect("it lives on");
    assert!(metrics.contains("norn_ingester_bucket_fenced 1\n"));
    not_ready(&begin(dir, "drill", &flags), "the bucket belongs to cluster").await;
    second.api().ready().await.expect("it owns the bucket");
}

#[tokio::test(flavor = "multi_thread")]
async fn only_a_silent_owner_is_replaced() {
    check_one_owner(PutConditions::Kept).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_store_without_conditions_has_one_owner_too() {
    check_one_owner(PutConditions::Refused).await;
}

#[tokio::test]
async fn disks_without_shipped_entries_do_not_serve_until_an_operator_keeps_them() {
    let dir = tempfile::tempdir().expect("a directory");
    let dir = dir.path();
    let log = dir.join("data/objects/log/1");
    let mut norn = start(dir, "data", &[SHIP_EACH_SECOND]).await;
    write(&norn, "early", now_ms()).await.expect("acknowledged");
    shipped(&log, async || write_filler(&norn).await).await;
    norn.kill();
    copy(dir, "data/ingester", "snapshot");
    let mut norn = start(dir, "data", &[SHIP_EACH_SECOND]).await;
    write(&norn, "late", now_ms()).await.expect("acknowledged");
    shipped(&log, async || write_filler(&norn).await).await;
    norn.kill();
    copy(dir, "snapshot", "data/ingester");

    let mut old = begin(dir, "data", &[SHIP_EACH_SECOND]);
    not_ready(&old, "the disks are older than the bucket").await;
    let response = old.api().ask("/api/v1/query", &[("query", "late")]).await.expect("it lives on");
    assert!(response.0 == 503 && response.1.contains("older than the bucket"), "{response:?}");
    old.kill();
    recover_bucket(dir, &[BUCKET, "--keep-disks", "--yes"]).await.expect("the cluster is stopped");
    assert_eq!(files(&dir.join("data/objects/abandoned"), "").len(), 1);
    let norn = start(dir, "data", &[SHIP_EACH_SECOND]).await;
    shipped(&log, async || write_filler(&norn).await).await;
    assert_eq!([count(&norn.api(), "early").await, count(&norn.api(), "late").await], [Ok(1), Ok(0)]);
}

#[tokio::test]
async fn disks_without_a_published_block_do_not_serve() {
    let dir = tempfile::tempdir().expect("a directory");
    let dir = dir.path();
    let flags = ["--storage.log-shipping-interval=0s", "--storage.block-duration=10s"];
    start(dir, "data", &flags).await.kill();
    copy(dir, "data/ingester", "snapshot");
    let mut norn = start(dir, "data", &flags).await;
    for time_ms in [now_ms() - 60_000, now_ms()] {
        write(&norn, "published", time_ms).await.expect("acknowledged");
    }
    until("a block in the manifest", async || {
        let table = recover_bucket(dir, &[BUCKET]).await?;
        let has_blocks = |row: &str| {
            matches!(row.split_whitespace().collect::<Vec<_>>()[..], ["1", blocks, ..] if blocks != "0")
        };
        if table.lines().any(has_blocks) {
            Ok(())
        } else {
            Err(table)
        }
    })
    .await;
    norn.kill();
    copy(dir, "snapshot", "data/ingester");
    let manifests = files(&dir.join("data/objects/manifest"), ".json");
    // Each start raises the version of the old state, soon past the manifest's.
    for _ in 0..4 {
        not_ready(&begin(dir, "data", &flags), "the disks are older than the bucket").await;
    }
    assert_eq!(files(&dir.join("data/objects/manifest"), ".json"), manifests);
}
