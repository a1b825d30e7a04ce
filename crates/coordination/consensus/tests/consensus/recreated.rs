//! A replica is deleted and created again on the same node, while others still count on the deleted one.

use std::collections::BTreeSet;
use std::time::Duration;

use bytes::Bytes;
use consensus::NodeId;
use tokio::time::timeout;

use crate::simulation::in_virtual_time;
use crate::support::{GROUP, SeededRandom, TestCluster};

async fn recreate(cluster: &mut TestCluster, node: u64) {
    cluster.nodes[&node].host.destroy_group(GROUP).await.unwrap();
    cluster.start_group(node, &BTreeSet::new()).await;
}

/// Two of five voters miss that a third one left. It deletes its replica and is recreated: with its vote the two would
/// have a majority of the five they know, and lead without the entries acknowledged meanwhile.
#[test]
fn a_replica_that_began_anew_does_not_vote_away_what_it_had() {
    in_virtual_time(async {
        let mut cluster = TestCluster::simulate(5, 11).await;
        cluster.propose("before").await;
        let leader = cluster.leader().await;
        let followers: Vec<u64> = (1..=5).filter(|node| *node != leader).collect();
        let [stays, leaves, misses, misses_too] = followers[..] else { panic!("there are five") };
        cluster.isolate(misses);
        cluster.isolate(misses_too);
        let groups = cluster.groups();
        groups[&leader].propose("acknowledged".into()).await.unwrap();
        let voters = BTreeSet::from([NodeId(leader), NodeId(stays)]);
        groups[&leader].change_members(&voters, &groups[&leader].members()).await.unwrap();
        recreate(&mut cluster, leaves).await;
        cluster.heal();
        cluster.isolate(leader);
        cluster.isolate(stays);
        tokio::time::sleep(Duration::from_secs(30)).await;
        let groups = cluster.groups();
        for node in [leaves, misses, misses_too] {
            assert!(!groups[&node].is_leader(), "node {node} leads without what was acknowledged");
        }
        cluster.heal();
        cluster.propose("after").await;
        let has = |state: &Vec<(u64, Bytes)>, command: &str| {
            state.iter().any(|(_, applied)| applied == command.as_bytes())
        };
        let ledger = &mut cluster.nodes.get_mut(&stays).unwrap().ledger;
        let state = ledger.wait_for(|state| has(state, "after")).await.unwrap();
        assert!(has(&state, "acknowledged"));
    });
}

/// The leader adds a node just before the node deletes its replica, so it has confirmations of a log that is gone.
async fn refill(seed: u64, votes: bool, is_purged: bool) {
    let mut cluster = TestCluster::start_with(3, |config| config.log_entries_kept = 0, Some(seed)).await;
    cluster.bring_up(4).await;
    cluster.propose("before").await;
    let leader = cluster.leader().await;
    let group = cluster.nodes[&leader].group.clone();
    group.add_learner(NodeId(4)).await.unwrap();
    let node = if votes { leader % 3 + 1 } else { 4 };
    cluster.until(|| group.lag_of(NodeId(node)) == Some(0)).await;
    if is_purged {
        group.snapshot().await.unwrap();
    }
    let term = group.status().term;
    recreate(&mut cluster, node).await;
    cluster.agree_on(&["before".to_owned()]).await;
    group.propose("after".into()).await.unwrap();
    cluster.agree_on(&["before", "after"].map(str::to_owned)).await;
    assert_eq!(group.status().term, term, "seed {seed}: it takes no election");
    assert_eq!(cluster.snapshot_bytes_sent() > 0, is_purged, "seed {seed}");
}

#[test]
fn the_leader_refills_a_recreated_replica() {
    (0..20).for_each(|seed| in_virtual_time(refill(seed, seed % 2 == 0, seed % 4 < 2)));
}

/// A leader misses that it was replaced, and that a voter left. With that node's next replica it would have a majority of the
/// three that it knows.
async fn meet_replaced_leader(seed: u64) {
    let mut cluster = TestCluster::simulate(3, seed).await;
    cluster.propose("before").await;
    let replaced = cluster.leader().await;
    cluster.isolate(replaced);
    let leader = cluster.leader_other_than(&[replaced]).await;
    let leaves = (1..=3).find(|node| ![replaced, leader].contains(node)).unwrap();
    let groups = cluster.groups();
    groups[&leader].read_barrier().await.unwrap();
    groups[&leader].propose("acknowledged".into()).await.unwrap();
    groups[&leader].change_members(&[NodeId(leader)].into(), &groups[&leader].members()).await.unwrap();
    cluster.isolate(leader);
    recreate(&mut cluster, leaves).await;
    cluster.heal();
    cluster.isolate(leader);
    let replaced = &groups[&replaced];
    assert!(replaced.is_leader(), "seed {seed}: it has heard of no other leader");
    while replaced.is_leader() {
        assert!(replaced.propose("lost".into()).await.is_err(), "seed {seed}: two leaders commit");
        assert!(replaced.read_barrier().await.is_err(), "seed {seed}: a read misses a write");
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
}

#[test]
fn a_recreated_replica_does_not_follow_a_replaced_leader() {
    (0..20).for_each(|seed| in_virtual_time(meet_replaced_leader(seed)));
}

/// One voter's replica is recreated at any moment, also while it leads, among cut links and power failures.
async fn recreate_at_random(seed: u64) {
    const TIMEOUT: Duration = Duration::from_millis(300);
    let mut random = SeededRandom(seed);
    let mut cluster = TestCluster::simulate(3, seed).await;
    cluster.propose("first").await;
    let mut acknowledged = vec!["first".to_owned()];
    for round in 0..60 {
        let node = random.below(3) + 1;
        match random.below(8) {
            0..2 => {
                cluster.heal();
                cluster.isolate(node);
            }
            2 => {
                cluster.kill(node, || random.below(2) == 0).await;
                cluster.bring_up(node).await;
            }
            3..5 => recreate(&mut cluster, seed % 3 + 1).await,
            _ => tokio::time::sleep(Duration::from_millis(random.below(2000))).await,
        }
        for (node, replica) in &cluster.nodes {
            let command = format!("round {round} on {node}");
            if let Ok(Ok(_)) = timeout(TIMEOUT, replica.group.propose(command.clone().into())).await {
                acknowledged.push(command);
            }
            if let Ok(Ok(())) = timeout(TIMEOUT, replica.group.read_barrier()).await {
                let last = acknowledged.last().unwrap();
                let has_last = replica.ledger.borrow().iter().any(|(_, applied)| applied == last);
                assert!(has_last, "seed {seed}: node {node} lacks {last}");
            }
        }
    }
    cluster.heal();
    cluster.propose("last").await;
    acknowledged.push("last".to_owned());
    cluster.agree_on(&acknowledged).await;
}

#[test]
fn a_deletion_at_any_moment_loses_nothing() {
    (0..100).for_each(|seed| in_virtual_time(recreate_at_random(seed)));
}

#[test]
fn a_follower_that_lost_its_promises_too_makes_no_majority() {
    in_virtual_time(async {
        let mut cluster = TestCluster::simulate(3, 1).await;
        cluster.propose("before").await;
        let leader = cluster.leader().await;
        let group = cluster.nodes[&leader].group.clone();
        let forgets = leader % 3 + 1;
        cluster.until(|| group.lag_of(NodeId(forgets)) == Some(0)).await;
        cluster.kill(forgets % 3 + 1, || false).await;
        cluster.kill(forgets, || false).await;
        cluster.disks.remove(&forgets);
        cluster.bring_up(forgets).await;
        assert!(group.propose("after".into()).await.is_err());
        assert!(group.read_barrier().await.is_err());
    });
}
