//! Replays the Raft log of each directory in `tests/stored`, and compares hashes of the states with its line in `replayed.txt`.
//!
//! Each group is replayed twice:
//! 1. as a start does it, from its snapshot on, which gives a hash for each part of its state;
//! 2. from its first entry on, with the response and the state hashed after each, so that no later entry hides a difference. That
//!    gives `control_steps` and `shard_steps`.
//!
//! For a new directory the test fails, and prints the line to add.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::path::{Path, PathBuf};

use cluster::ClusterSettings;
use consensus::{GroupId, RaftHost, StateMachine};

use super::control_replica::{ControlReplay, hash_states, hash_usage, start_control};
use super::hashes::PartHashes;
use super::shard_replica::{hash_shard, new_machine};
use super::{open_host, read_commands, wait_until_applied};

const PINNED: &str = "replayed.txt";
const RAFT_DIR: &str = "data/ingester/raft";
/// A head with more series is not hashed after each entry, which would take minutes.
const STEP_SERIES_MAX: u64 = 1_000;

fn stored_dir() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../tests/stored")
}

/// Unpacks the Raft log and the snapshots of a stored directory, without the spare segments, which are large and empty.
fn unpack_log(name: &str, into: &Path) {
    let packed = File::open(stored_dir().join(name).join("data.tar.zst")).expect("each directory has data");
    let mut archive = tar::Archive::new(zstd::Decoder::new(packed).expect("it is compressed"));
    for file in archive.entries().expect("it is an archive") {
        let mut file = file.expect("the archive is whole");
        let path = file.path().expect("a path").display().to_string();
        if path.contains(RAFT_DIR) && !path.contains("/spare-") {
            file.unpack_in(into).expect("the file is written");
        }
    }
}

async fn replay_directory(name: &str) -> PartHashes {
    let dir = tempfile::tempdir().expect("a directory");
    unpack_log(name, dir.path());
    let host = open_host(&dir.path().join(RAFT_DIR)).await;
    let stored_groups = host.stored_groups();

    let plane = start_control(&host).await;
    let mut replay = ControlReplay::start().await;
    for (_, command) in read_commands(&plane.group).await {
        replay.apply(command).await;
    }
    let mut hashes = hash_states(&plane);
    hashes.add_all("control_steps", &replay.finish().await);
    hash_usage(&plane, &mut hashes).await;

    let state = plane.feed.state();
    let settings = state.settings.as_deref().expect("the cluster is bootstrapped");
    for group in stored_groups.into_iter().filter(|group| *group != GroupId::CONTROL) {
        replay_shard(&host, group, settings, &mut hashes).await;
    }
    host.stop().await;
    hashes
}

async fn replay_shard(host: &RaftHost, id: GroupId, settings: &ClusterSettings, hashes: &mut PartHashes) {
    let chunks_dir = tempfile::tempdir().expect("a directory");
    let (machine, shared) = new_machine(settings, chunks_dir.path());
    let group = host.start_group(id, Box::new(machine), &BTreeSet::new()).await.expect("the shard starts");
    wait_until_applied(&group).await;
    hash_shard(&shared, hashes);

    let chunks_dir = tempfile::tempdir().expect("a directory");
    let (mut machine, shared) = new_machine(settings, chunks_dir.path());
    for (index, command) in read_commands(&group).await {
        let mut step = PartHashes::default();
        step.add("response", machine.apply(index, &command).expect("this release applies it"));
        if shared.head.load().stats().series <= STEP_SERIES_MAX {
            hash_shard(&shared, &mut step);
        }
        hashes.add_all("shard_steps", &step);
    }
}

/// Returns the names of the parts that two lines do not have alike.
fn differing_parts<'a>(pinned: &'a str, found: &'a str) -> BTreeSet<&'a str> {
    let pinned: BTreeSet<&str> = pinned.split(' ').collect();
    let found: BTreeSet<&str> = found.split(' ').collect();
    pinned.symmetric_difference(&found).filter_map(|part| part.split('=').next()).collect()
}

#[tokio::test]
async fn every_stored_log_replays_into_its_pinned_state() {
    let text = fs::read_to_string(stored_dir().join(PINNED)).expect("the pinned hashes are there");
    let lines = text.lines().filter(|line| !line.starts_with('#'));
    let mut pinned: BTreeMap<&str, &str> = lines.filter_map(|line| line.split_once(' ')).collect();
    let entries = fs::read_dir(stored_dir()).expect("it is there").map(|entry| entry.expect("an entry"));
    let directories = entries.filter(|entry| entry.path().is_dir());
    let names: BTreeSet<String> = directories.map(|entry| entry.file_name().display().to_string()).collect();

    let mut faults = Vec::new();
    for name in &names {
        println!("replaying {name}");
        let found = replay_directory(name).await.to_line();
        match pinned.remove(name.as_str()) {
            Some(line) if line == found => {}
            Some(line) => faults.push(format!("{name} differs in {:?}", differing_parts(line, &found))),
            None => faults.push(format!("add this line to tests/stored/{PINNED}:\n{name} {found}")),
        }
    }
    faults.extend(pinned.keys().map(|name| format!("{name} is pinned, but its directory is gone")));
    assert!(faults.is_empty(), "stored logs do not replay as they are pinned:\n{}", faults.join("\n"));
}
