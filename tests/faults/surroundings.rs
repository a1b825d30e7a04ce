//! Failures outside of the cluster: clocks, and the bucket.

use std::fs;

use crate::harness::{
    ClusterLoad, ClusterOptions, FaultSwitch, FaultsCluster, INGESTERS, PROCESSES, ProcessHost, now_ms, tell,
};

/// Jump of a clock; more than samples may be ahead.
const HOUR_MS: i64 = 3_600_000;
/// Short windows that soon become blocks.
const SHAPE: ClusterOptions = ClusterOptions { block_duration: "5s", ..ClusterOptions::USUAL };
/// Length of the windows, ms.
const WINDOW_MS: i64 = 5000;

#[tokio::test(flavor = "multi_thread")]
async fn clocks_may_jump() {
    let dir = tempfile::tempdir().expect("a directory");
    let cluster = FaultsCluster::start(dir.path(), ProcessHost::local(PROCESSES)).await;
    let load = ClusterLoad::start(&cluster);
    load.writable_since(load.now()).await;
    let leader = cluster.leader(1).await;
    for victim in [leader, (leader + 1) % INGESTERS] {
        for (what, ahead_ms) in [("ahead", HOUR_MS), ("behind", -HOUR_MS)] {
            cluster.switch(victim, FaultSwitch::ClockAheadMs, ahead_ms);
            let gap = load.writable_since(load.now()).await;
            tell(format_args!("faults: a clock an hour {what}: writable after {gap:.2?}"));
            cluster.switch(victim, FaultSwitch::ClockAheadMs, 0);
        }
    }
    tell(format_args!("faults: clocks: {}", load.finish(&cluster).await));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_bucket_that_is_away_gets_its_blocks_later() {
    let dir = tempfile::tempdir().expect("a directory");
    let cluster = FaultsCluster::start_as(SHAPE, dir.path(), ProcessHost::local(PROCESSES)).await;
    let load = ClusterLoad::start(&cluster);
    cluster.published(now_ms()).await;
    let bucket = dir.path().join("objects");
    let away = dir.path().join("away");
    fs::rename(&bucket, &away).expect("one file system");
    // No directory can be created there, either.
    fs::write(&bucket, "").expect("a file");
    let since_ms = now_ms();
    // Windows that end meanwhile are kept.
    while now_ms() < since_ms + 2 * WINDOW_MS {
        load.writable_since(load.now()).await;
    }
    fs::remove_file(&bucket).expect("it was written just now");
    fs::rename(&away, &bucket).expect("one file system");
    cluster.published(since_ms + WINDOW_MS).await;
    tell(format_args!("faults: a bucket away: {}", load.finish(&cluster).await));
}
