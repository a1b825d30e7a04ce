//! A node comes back with an old snapshot of its disk; a group is bootstrapped on a copy of another.

use std::collections::BTreeSet;
use std::time::Duration;

use wal::memory::MemoryDisk;

use crate::simulation::in_virtual_time;
use crate::support::{GROUP, TestCluster};

/// Restarts a node, and returns a copy of its disk.
async fn snapshot_of(cluster: &mut TestCluster, node: u64) -> MemoryDisk {
    cluster.kill(node, || true).await;
    let [snapshot, disk] = [(); 2].map(|()| cluster.disks[&node].after_power_failure(|| true));
    cluster.disks.insert(node, disk);
    cluster.bring_up(node).await;
    snapshot
}

/// Leaves "acknowledged" on the first of the returned nodes alone: the second has its old disk back, and the third was down.
/// All are down afterwards.
async fn forget_an_entry(cluster: &mut TestCluster) -> [u64; 3] {
    cluster.propose("before").await;
    cluster.agree_on(&["before".to_owned()]).await;
    let whole = cluster.leader().await;
    let restored = whole % 3 + 1;
    let lagging = restored % 3 + 1;
    let snapshot = snapshot_of(cluster, restored).await;
    cluster.kill(lagging, || true).await;
    cluster.propose("acknowledged").await;
    // The next entry makes the commit of the last one durable.
    cluster.propose("too").await;
    cluster.kill(whole, || true).await;
    cluster.kill(restored, || true).await;
    cluster.disks.insert(restored, snapshot);
    [whole, restored, lagging]
}

#[test]
fn a_copied_disk_elects_nobody_who_lacks_what_it_forgot() {
    for seed in 0..5 {
        in_virtual_time(async move {
            let mut cluster = TestCluster::simulate(3, seed).await;
            let [whole, restored, lagging] = forget_an_entry(&mut cluster).await;
            cluster.bring_up(lagging).await;
            cluster.adjust = |config| config.is_copy = true;
            cluster.bring_up(restored).await;
            let elected = tokio::time::timeout(Duration::from_secs(20), cluster.leader()).await;
            assert!(elected.is_err(), "seed {seed}");
            // Copies of all disks, as after a move, elect a leader too.
            cluster.bring_up(whole).await;
            cluster.propose("after").await;
            cluster.agree_on(&["acknowledged", "after"].map(str::to_owned)).await;
        });
    }
}

#[test]
fn a_replica_stops_rather_than_follow_a_leader_that_lacks_its_commits() {
    for seed in 0..5 {
        in_virtual_time(async move {
            let mut cluster = TestCluster::simulate(3, seed).await;
            let [whole, restored, lagging] = forget_an_entry(&mut cluster).await;
            cluster.bring_up(lagging).await;
            cluster.bring_up(restored).await;
            for _ in 0..seed {
                cluster.propose("diverged").await;
            }
            cluster.leader().await;
            cluster.bring_up(whole).await;
            let reason = cluster.nodes[&whole].group.unreadable().await.to_string();
            assert!(reason.contains("norn recover disk"), "seed {seed}: {reason}");
            let ledger = cluster.nodes[&whole].ledger.borrow().clone();
            assert!(ledger.iter().any(|(_, command)| command == "acknowledged"), "seed {seed}");
            assert!(ledger.iter().all(|(_, command)| command != "diverged"), "seed {seed}");
        });
    }
}

#[test]
fn a_follower_that_lacks_what_it_confirmed_stops() {
    in_virtual_time(async {
        let mut cluster = TestCluster::simulate(3, 1).await;
        cluster.propose("before").await;
        cluster.agree_on(&["before".to_owned()]).await;
        let restored = cluster.leader().await % 3 + 1;
        let snapshot = snapshot_of(&mut cluster, restored).await;
        for command in ["forgotten", "too"] {
            cluster.propose(command).await;
            cluster.agree_on(&[command.to_owned()]).await;
        }
        cluster.kill(restored, || true).await;
        cluster.disks.insert(restored, snapshot);
        cluster.bring_up(restored).await;
        let reason = cluster.nodes[&restored].group.unreadable().await.to_string();
        assert!(reason.contains("empty the data directory"), "{reason}");
        cluster.propose("after").await;
    });
}

#[test]
fn a_group_continues_from_exported_entries_also_with_a_replica_that_has_none() {
    in_virtual_time(async {
        let lost = TestCluster::start_with(1, |config| config.log_entries_kept = 0, Some(1)).await;
        lost.propose("exported").await;
        let group = lost.nodes[&1].group.clone();
        group.read_barrier().await.unwrap();
        let exported = group.export_entries(0, u64::MAX).await.unwrap().unwrap();
        group.keep_log_after(Some(exported.last_index));
        lost.propose("kept").await;
        assert_eq!(group.export_snapshot().await.unwrap().index(), exported.last_index + 1);
        lost.until(|| group.status().purged_index == Some(exported.last_index)).await;
        assert_eq!(group.export_entries(0, u64::MAX).await.unwrap(), None);
        let kept = group.export_entries(exported.last_index + 1, 1).await.unwrap().unwrap();

        let mut cluster = TestCluster::simulate(0, 2).await;
        cluster.voters = (1..=3).map(consensus::NodeId).collect();
        let commands = [exported.commands, kept.commands].concat();
        for node in [1, 2] {
            cluster.seed(node, &commands, 1000).await;
            cluster.bring_up(node).await;
            assert!(cluster.nodes[&node].host.has_log(GROUP));
        }
        assert!(cluster.propose("after").await.index > 1000);
        cluster.voters = BTreeSet::new();
        cluster.bring_up(3).await;
        cluster.agree_on(&["exported", "kept", "after"].map(str::to_owned)).await;
    });
}
