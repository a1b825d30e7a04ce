//! Disks that are slow, fail, tear writes, or lose data.

use std::fs;
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};

use crate::harness::{
    ClusterLoad, FaultSwitch, FaultsCluster, INGESTERS, PROCESSES, ProcessHost, SHARDS, tell, until,
};

/// Where a log is damaged: after the headers of its first segment and batch, whose samples were acknowledged long ago.
const DAMAGED_AT: u64 = 4096 + 64;
/// Error number of a broken disk.
const EIO: i64 = 5;

#[tokio::test(flavor = "multi_thread")]
async fn leadership_leaves_a_slow_disk_which_is_named_and_returns_when_it_is_well() {
    let dir = tempfile::tempdir().expect("a directory");
    let cluster = FaultsCluster::start(dir.path(), ProcessHost::local(PROCESSES)).await;
    let load = ClusterLoad::start(&cluster);
    load.writable_since(load.now()).await;
    // It is the preferred leader of shard 1.
    let slow = 0;
    cluster.switch(slow, FaultSwitch::SyncDelayMs, 1000);
    until("a slow disk that leads nothing, and says so", async || {
        let status = cluster.status(slow).await?;
        let leads = status.groups.iter().any(|group| group.state == "leader");
        let members = cluster.api().data("/api/v1/status/cluster", &[]).await?["members"].to_string();
        if !leads && members.contains("its disk takes") { Ok(()) } else { Err(format!("{status:?}")) }
    })
    .await;
    load.writable_since(load.now()).await;
    cluster.switch(slow, FaultSwitch::SyncDelayMs, 0);
    until("the return of its shard", async || {
        let state = cluster.group(slow, 1).await?.state;
        if state == "leader" { Ok(()) } else { Err(state) }
    })
    .await;
    tell(format_args!("faults: one slow disk: {}", load.finish(&cluster).await));
}

#[tokio::test(flavor = "multi_thread")]
async fn slow_and_failing_disks_lose_nothing() {
    let dir = tempfile::tempdir().expect("a directory");
    let mut cluster = FaultsCluster::start(dir.path(), ProcessHost::local(PROCESSES)).await;
    let load = ClusterLoad::start(&cluster);
    load.writable_since(load.now()).await;
    let leader = cluster.leader(1).await;
    let slow = |cluster: &FaultsCluster, index, ms| cluster.switch(index, FaultSwitch::SyncDelayMs, ms);
    let next = |index: usize| (index + 1) % INGESTERS;

    for (what, victims) in [
        ("a leader's disk slow", vec![leader]),
        ("a follower's disk slow", vec![next(leader)]),
        ("two disks slow", vec![leader, next(leader)]),
    ] {
        victims.iter().for_each(|index| slow(&cluster, *index, 300));
        let gap = load.writable_since(load.now()).await;
        tell(format_args!("faults: {what}: writable after {gap:.2?}"));
        victims.iter().for_each(|index| slow(&cluster, *index, 0));
    }

    for (what, switch, value, says) in [
        ("syncs fail", FaultSwitch::SyncError, EIO, "check the disk, then restart this node"),
        ("a write is torn", FaultSwitch::TornWrite, 1, ""),
    ] {
        for (who, offset) in [("leader", 0), ("follower", 1)] {
            let victim = (cluster.leader(1).await + offset) % INGESTERS;
            let broken = load.now();
            cluster.switch(victim, switch, value);
            let last = last_line(&cluster.ended(victim).await);
            assert!(last.contains(says), "{last}");
            let gap = load.writable_since(broken).await;
            tell(format_args!("faults: {what} at a {who}: writable after {gap:.2?}"));
            cluster.switch(victim, switch, 0);
            cluster.begin(victim);
            cluster.ready(victim).await;
            cluster.caught_up(victim).await;
        }
    }
    tell(format_args!("faults: disks: {}", load.finish(&cluster).await));
}

/// The files of an ingester's log with this prefix, oldest first.
fn segments(cluster: &FaultsCluster, index: usize, prefix: &str) -> Vec<PathBuf> {
    let entries = fs::read_dir(cluster.data(index).join("raft/wal")).expect("the log's directory");
    let entries = entries.map(|entry| entry.expect("an entry"));
    let named = entries.filter(|entry| entry.file_name().to_string_lossy().starts_with(prefix));
    let mut paths: Vec<PathBuf> = named.map(|entry| entry.path()).collect();
    paths.sort_unstable();
    paths
}

/// Waits until an ingester logs that its disk is full, or has space again.
async fn said(cluster: &mut FaultsCluster, index: usize, words: &str) {
    let process = cluster.process(index);
    until(words, async || {
        let log = process.log_text();
        if log.contains(words) { Ok(()) } else { Err(log.lines().last().unwrap_or_default().to_owned()) }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_full_disk_takes_part_again_once_there_is_space() {
    let dir = tempfile::tempdir().expect("a directory");
    let mut cluster = FaultsCluster::start(dir.path(), ProcessHost::local(PROCESSES)).await;
    let load = ClusterLoad::start(&cluster);
    load.writable_since(load.now()).await;
    let victim = cluster.leader(1).await;
    // A log preallocates segments; without them it notices the full disk at once.
    cluster.kill(victim);
    let spares = segments(&cluster, victim, "spare-");
    assert!(!spares.is_empty(), "a log has empty segments in store");
    spares.iter().for_each(|path| fs::remove_file(path).expect("it lies there"));
    cluster.switch(victim, FaultSwitch::DiskFull, 1);
    cluster.begin(victim);
    said(&mut cluster, victim, "WAL disk is full").await;
    let gap = load.writable_since(load.now()).await;
    tell(format_args!("faults: a full disk: writable after {gap:.2?}"));
    for group in 1..=SHARDS {
        assert_ne!(cluster.leader(group).await, victim, "who can write nothing does not lead group {group}");
    }
    cluster.switch(victim, FaultSwitch::DiskFull, 0);
    said(&mut cluster, victim, "WAL disk has space again").await;
    cluster.ready(victim).await;
    cluster.caught_up(victim).await;
    tell(format_args!("faults: full disks: {}", load.finish(&cluster).await));
}

/// Flips one bit of a file.
fn damage(path: &Path, offset: u64) {
    let file = fs::File::options().read(true).write(true).open(path).expect("a file");
    let mut byte = [0];
    file.read_exact_at(&mut byte, offset).expect("it is that long");
    file.write_all_at(&[byte[0] ^ 1], offset).expect("it can be written");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_disk_that_forgot_is_filled_anew() {
    let dir = tempfile::tempdir().expect("a directory");
    let mut cluster = FaultsCluster::start(dir.path(), ProcessHost::local(PROCESSES)).await;
    let load = ClusterLoad::start(&cluster);
    load.writable_since(load.now()).await;
    let victim = (cluster.leader(1).await + 1) % INGESTERS;
    cluster.kill(victim);
    damage(&segments(&cluster, victim, "0")[0], DAMAGED_AT);
    cluster.begin(victim);
    let last = last_line(&cluster.ended(victim).await);
    assert!(last.contains("is damaged at offset"), "{last}");
    tell(format_args!("faults: a flipped bit in a log: {last}"));
    load.writable_since(load.now()).await;

    fs::remove_dir_all(cluster.data(victim)).expect("it lies there");
    cluster.begin(victim);
    cluster.ready(victim).await;
    cluster.caught_up(victim).await;
    cluster.agree().await;
    // With another replica down, it is needed for a majority.
    let other = (victim + 1) % INGESTERS;
    let killed = load.now();
    cluster.kill(other);
    let gap = load.writable_since(killed).await;
    tell(format_args!("faults: another killed beside a disk filled anew: writable after {gap:.2?}"));
    cluster.begin(other);
    cluster.ready(other).await;
    tell(format_args!("faults: forgetful disks: {}", load.finish(&cluster).await));
}

fn last_line(log: &str) -> String {
    log.lines().last().unwrap_or_default().to_owned()
}
