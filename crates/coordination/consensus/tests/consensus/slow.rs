//! Slow disks and links make a group slow, not unavailable. With the default timings, in virtual time.

use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use consensus::{ConsensusError, GroupId, HostConfig, NodeId};
use tokio::time::{Instant, sleep};

use crate::simulation::in_virtual_time;
use crate::support::{LedgerMachine, TestCluster};

async fn start(seed: u64) -> TestCluster {
    let usual_timings = |config: &mut HostConfig| {
        let usual = HostConfig::new(config.node, "not used");
        config.heartbeat = usual.heartbeat;
        config.election_timeout = usual.election_timeout;
        config.retry = usual.retry;
    };
    let cluster = TestCluster::start_with(3, usual_timings, Some(seed)).await;
    cluster.propose("first").await;
    cluster
}

/// Writes and reads for a while, and asserts that this takes no election and no read fails.
async fn keeps_its_leader(cluster: &TestCluster, seed: u64) {
    let group = &cluster.nodes[&cluster.leader().await].group;
    let term = group.status().term;
    for _ in 0..10 {
        cluster.propose("meanwhile").await;
        sleep(Duration::from_millis(700)).await;
        for node in cluster.nodes.values() {
            node.group.read_barrier().await.unwrap_or_else(|error| panic!("seed {seed}: {error}"));
        }
    }
    assert_eq!(group.status().term, term, "seed {seed}");
}

/// Kills the leader, and returns the virtual time until the next command is acknowledged.
async fn fail_over(cluster: &mut TestCluster) -> Duration {
    let leader = cluster.leader().await;
    cluster.nodes[&leader].group.read_barrier().await.unwrap();
    let began = Instant::now();
    cluster.kill(leader, || false).await;
    cluster.propose("under another leader").await;
    began.elapsed()
}

#[test]
fn a_dead_leader_is_replaced_within_two_election_timeouts() {
    for seed in 0..20 {
        let took = in_virtual_time(async { fail_over(&mut start(seed).await).await });
        assert!(took < HostConfig::ELECTION_TIMEOUT * 2, "seed {seed}: {took:?}");
    }
}

#[test]
fn slow_disks_keep_their_leader_and_elect_another() {
    for seed in 0..12 {
        in_virtual_time(async {
            let sync = Duration::from_millis([400, 800, 2000][seed as usize % 3]);
            let mut cluster = start(seed).await;
            cluster.disks.values().for_each(|disk| disk.set_sync_delay(sync));
            keeps_its_leader(&cluster, seed).await;
            let took = fail_over(&mut cluster).await;
            assert!(
                took < Duration::from_secs(2) + sync * 12,
                "seed {seed}: {took:?} with syncs of {sync:?}"
            );
            keeps_its_leader(&cluster, seed).await;
        });
    }
}

#[test]
fn entries_are_not_sent_again_once_probes_have_found_all_disks_slow() {
    in_virtual_time(async {
        let cluster = start(1).await;
        let sync = HostConfig::ELECTION_TIMEOUT * 4;
        cluster.disks.values().for_each(|disk| disk.set_sync_delay(sync));
        let streams_of_five_entries = async || {
            let before = cluster.net.entry_streams.load(Ordering::Relaxed);
            for _ in 0..5 {
                cluster.propose("slow").await;
                sleep(sync * 2).await;
            }
            cluster.net.entry_streams.load(Ordering::Relaxed) - before
        };
        assert!(streams_of_five_entries().await >= 5, "a sync takes longer than the usual timeout");
        cluster.nodes[&cluster.leader().await].host.probe_peers().await;
        assert_eq!(streams_of_five_entries().await, 0);
    });
}

#[test]
fn the_groups_of_a_leader_send_their_heartbeats_together() {
    in_virtual_time(async {
        let cluster = start(1).await;
        let leader = NodeId(cluster.leader().await);
        let interval = cluster.config(1).heartbeat;
        sleep(interval / 3).await;
        let mut replicas = Vec::new();
        for node in cluster.nodes.values() {
            let machine = Box::<LedgerMachine>::default();
            replicas.push(node.host.start_group(GroupId(77), machine, &cluster.voters).await.unwrap());
        }
        sleep(HostConfig::ELECTION_TIMEOUT * 5).await;
        let elected =
            replicas.iter().find(|replica| replica.is_leader()).expect("the new group has a leader");
        if elected.leader() != Some(leader) {
            elected.transfer_leader(leader).await.unwrap();
        }
        sleep(HostConfig::ELECTION_TIMEOUT * 3).await;
        cluster.net.heartbeats.lock().clear();
        sleep(interval * 10).await;
        let heartbeats = cluster.net.heartbeats.lock();
        let rounds: Vec<usize> = heartbeats.chunk_by(|one, next| one.0 == next.0).map(<[_]>::len).collect();
        assert_eq!(rounds, [4; 10], "two groups with two followers each: {heartbeats:?}");
    });
}

#[test]
fn a_round_trip_that_is_longer_than_the_read_lease_fails_no_read() {
    for seed in 0..6 {
        in_virtual_time(async {
            let mut cluster = start(seed).await;
            *cluster.net.latency.lock() = Duration::from_millis(200);
            keeps_its_leader(&cluster, seed).await;
            let took = fail_over(&mut cluster).await;
            assert!(took < Duration::from_secs(10), "seed {seed}: {took:?}");
            keeps_its_leader(&cluster, seed).await;
        });
    }
}

#[test]
fn a_replaced_leader_whose_disk_hangs_says_that_it_does_not_lead() {
    in_virtual_time(async {
        let cluster = start(1).await;
        let old = cluster.leader().await;
        let group = &cluster.nodes[&old].group;
        cluster.disks[&old].set_sync_delay(Duration::from_secs(3600));
        group.transfer_leader(NodeId(old % 3 + 1)).await.unwrap();
        cluster.leader_other_than(&[old]).await;
        cluster.until(|| !group.is_leader()).await;
        assert_ne!(group.leader(), Some(NodeId(old)));
        let refusal = group.propose(Bytes::from_static(b"refused")).await;
        assert!(matches!(refusal, Err(ConsensusError::NotLeader { .. })), "{refusal:?}");
    });
}

#[test]
fn commands_resume_soon_after_a_majority_has_returned() {
    for seed in 0..12 {
        in_virtual_time(async {
            let mut cluster = start(seed).await;
            let leader = cluster.leader().await;
            let followers = [leader % 3 + 1, (leader + 1) % 3 + 1];
            for follower in followers {
                cluster.kill(follower, || false).await;
            }
            // The leader retries this entry with a growing backoff.
            let unanswered = cluster.nodes[&leader].group.propose(Bytes::from_static(b"alone")).await;
            assert!(unanswered.is_err());
            sleep(Duration::from_millis(20_000 + 500 * seed)).await;
            let began = Instant::now();
            cluster.bring_up(followers[0]).await;
            cluster.propose("again").await;
            assert!(began.elapsed() < Duration::from_secs(3), "seed {seed}: {:?}", began.elapsed());
        });
    }
}

#[test]
fn probes_show_the_round_trip_the_disk_and_a_cut_link() {
    in_virtual_time(async {
        let cluster = start(1).await;
        *cluster.net.latency.lock() = Duration::from_millis(100);
        cluster.disks[&2].set_sync_delay(Duration::from_millis(500));
        for _ in 0..5 {
            cluster.propose("a sync").await;
            sleep(Duration::from_secs(2)).await;
        }
        cluster.isolate_from(1, 3);
        let peers = cluster.nodes[&1].host.probe_peers().await;
        let slow = peers[&NodeId(2)];
        assert_eq!(slow.round_trip.map(|time| time.as_millis() / 100), Some(2));
        assert_eq!(slow.reported.map(|reported| reported.sync.as_millis() / 100), Some(5));
        assert_eq!(peers[&NodeId(3)].round_trip, None);
    });
}
