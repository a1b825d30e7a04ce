//! An empty replica is filled with a snapshot while connections break and the others continue, on one thread in virtual time.

use std::collections::BTreeSet;
use std::time::Duration;

use crate::support::TestCluster;
use consensus::NodeId;

const NEW: u64 = 4;
const COMMANDS: usize = 60;
const COMMAND_BYTES: usize = 50_000;

fn command(number: usize) -> String {
    format!("{number:0>COMMAND_BYTES$}")
}

async fn fill(seed: u64) {
    let adjust = |config: &mut consensus::HostConfig| {
        config.log_entries_kept = 0;
        config.snapshot_bytes_per_second = 1 << 20;
    };
    let mut cluster = TestCluster::start_with(3, adjust, Some(seed)).await;
    let mut all: Vec<String> = (0..COMMANDS).map(command).collect();
    for command in &all {
        cluster.propose(command).await;
    }
    let leader = cluster.leader().await;
    let group = cluster.nodes[&leader].group.clone();
    group.snapshot().await.unwrap();
    let covered = group.status().snapshot_index;
    cluster.until(|| group.status().purged_index == covered).await;

    cluster.bring_up(NEW).await;
    group.add_learner(NodeId(NEW)).await.unwrap();
    let new = cluster.nodes[&NEW].group.clone();
    for number in 0.. {
        // About a third of a second's parts come through between two breaks.
        tokio::time::sleep(Duration::from_millis(300)).await;
        if new.status().applied_index >= covered {
            break;
        }
        // After a break the newest snapshot is sent, so the log stays from that one on.
        let status = group.status();
        assert!(
            number == 0 || status.purged_index < status.snapshot_index,
            "the log stays for whoever is being filled"
        );
        cluster.isolate_from(NEW, leader);
        let command = format!("meanwhile {number}");
        cluster.propose(&command).await;
        all.push(command);
        group.snapshot().await.unwrap();
        cluster.heal();
    }
    cluster.agree_on(&all).await;
    let total = (COMMANDS * COMMAND_BYTES) as u64;
    let sent = cluster.snapshot_bytes_sent();
    assert!((total..total * 3 / 2).contains(&sent), "seed {seed}: {sent} bytes sent of {total}");
    let voters: BTreeSet<u64> = cluster.nodes.keys().copied().collect();
    assert_eq!(voters, BTreeSet::from([1, 2, 3, NEW]));
}

#[test]
fn a_transfer_goes_on_where_it_broke_off() {
    for seed in 0..10 {
        tokio::runtime::Builder::new_current_thread()
            .enable_time()
            .start_paused(true)
            .build()
            .unwrap()
            .block_on(fill(seed));
    }
}
