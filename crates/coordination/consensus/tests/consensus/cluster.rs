//! Three hosts: election, proposals, crashes, snapshots, partitions, members.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use crate::support::{FATAL_COMMAND, GROUP, NEW_COMMAND, TestCluster, propose_on};
use bytes::Bytes;
use consensus::{ConsensusError, GroupId, GroupMembers, GroupState, NodeId, offline};
use futures::FutureExt as _;
use seeded_random::RandomNumbers;
use wal::disk::Disk;

fn commands(range: std::ops::Range<u32>) -> Vec<String> {
    range.map(|number| format!("command {number}")).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn three_hosts_elect_a_leader_and_apply_the_same() {
    let mut cluster = TestCluster::start(3, |_| {}).await;
    let all = commands(0..50);
    let mut last = 0;
    for (position, command) in all.iter().enumerate() {
        let applied = cluster.propose(command).await;
        assert!(applied.index > last);
        assert_eq!(applied.response, (position as u64 + 1).to_le_bytes()[..]);
        last = applied.index;
    }
    let state = cluster.agree_on(&all).await;
    let order: Vec<&[u8]> = state.iter().map(|(_, command)| &command[..]).collect();
    assert_eq!(order, all.iter().map(String::as_bytes).collect::<Vec<_>>());

    let leader = cluster.leader().await;
    cluster.nodes[&leader].group.read_barrier().await.unwrap();
    for (_, follower) in cluster.nodes.iter().filter(|(node, _)| **node != leader) {
        let refused = follower.group.propose(Bytes::from_static(b"no")).await;
        let expected = Some(NodeId(leader));
        assert!(
            matches!(&refused, Err(ConsensusError::NotLeader { leader, .. }) if *leader == expected),
            "{refused:?}"
        );
        follower.group.read_barrier().await.unwrap();
        assert!(follower.ledger.borrow().len() >= all.len(), "it has what was acknowledged before");
        assert_eq!(follower.group.status().state, GroupState::Follower);
    }
}

#[tokio::test]
async fn one_host_alone_is_a_group_that_survives_restarts() {
    let mut cluster = TestCluster::start(1, |_| {}).await;
    let mut all = Vec::new();
    for round in 0..4 {
        for command in commands(round * 10..round * 10 + 10) {
            cluster.propose(&command).await;
            all.push(command);
        }
        cluster.nodes[&1].group.read_barrier().await.unwrap();
        let leadership = cluster.nodes[&1].group.leadership();
        assert!(!leadership.has_changed().unwrap(), "who subscribes has seen the present leader");
        if round == 1 {
            cluster.nodes[&1].group.snapshot().await.unwrap();
        }
        cluster.kill(1, || false).await;
        cluster.bring_up(1).await;
        cluster.leader().await;
        cluster.nodes[&1].group.read_barrier().await.unwrap();
        assert_eq!(
            cluster.nodes[&1].ledger.borrow().len(),
            all.len(),
            "a read waits for the log to be applied again"
        );
    }
    assert_eq!(cluster.agree_on(&all).await.len(), 40);
}

#[tokio::test]
async fn a_stop_writes_a_snapshot_only_if_the_replay_would_be_long_and_keeps_the_log() {
    let mut cluster = TestCluster::start(1, |_| {}).await;
    let mut all = Vec::new();
    for (filler_bytes, has_snapshot) in [(10, false), (200 << 10, true)] {
        for number in 0..6 {
            all.push(format!("{number} {}", "y".repeat(filler_bytes)));
            cluster.propose(&all[all.len() - 1]).await;
        }
        cluster.nodes[&1].group.shorten_replay().await.unwrap();
        cluster.kill(1, || false).await;
        cluster.bring_up(1).await;
        assert_eq!(cluster.agree_on(&all).await.len(), all.len());
        let status = cluster.nodes[&1].group.status();
        assert_eq!((status.snapshot_index.is_some(), status.purged_index), (has_snapshot, None));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn killing_leaders_loses_nothing_that_was_acknowledged() {
    let mut cluster = TestCluster::start(3, |_| {}).await;
    let mut acknowledged = Vec::new();
    for round in 0..4u32 {
        let victim = cluster.leader().await;
        let groups = cluster.groups();
        let survivors: std::collections::BTreeMap<_, _> =
            groups.clone().into_iter().filter(|(node, _)| *node != victim).collect();
        let (sender, mut count) = tokio::sync::watch::channel(0);
        let writer = tokio::spawn(async move {
            let mut written = Vec::new();
            for number in 0..60 {
                let command = format!("round {round} number {number}");
                // Once the leader is dead, its handle only answers that it stopped.
                let targets = if number < 20 { &groups } else { &survivors };
                propose_on(targets, &command).await;
                written.push(command);
                sender.send_replace(number + 1);
            }
            written
        });
        count.wait_for(|count| *count >= 10).await.unwrap();
        let mut random = RandomNumbers::new(round.into());
        cluster.kill(victim, || random.percent(50)).await;
        acknowledged.extend(writer.await.unwrap());
        cluster.bring_up(victim).await;
    }
    cluster.agree_on(&acknowledged).await;
}

/// A restarted leader that resumed its term would lose acknowledged commands: the two followers had committed its
/// entries, its own disk had not synced them, and it returned before an election.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_that_lost_its_unsynced_tail_does_not_lead_on() {
    let mut cluster = TestCluster::start(3, |_| {}).await;
    let mut all = commands(0..5);
    for command in &all {
        cluster.propose(command).await;
    }
    for round in 0..3 {
        let leader = cluster.leader().await;
        cluster.disks[&leader].set_sync_delay(Duration::from_millis(300));
        for number in 0..5 {
            let command = format!("round {round}: only the followers have synced {number}");
            cluster.propose(&command).await;
            all.push(command);
        }
        cluster.kill(leader, || false).await;
        cluster.bring_up(leader).await;
        let command = format!("round {round}: after");
        cluster.propose(&command).await;
        all.push(command);
        cluster.agree_on(&all).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_whole_cluster_loses_power_and_comes_back() {
    let mut cluster = TestCluster::start(3, |_| {}).await;
    let mut all = Vec::new();
    for round in 0..3 {
        for command in commands(round * 20..round * 20 + 20) {
            cluster.propose(&command).await;
            all.push(command);
        }
        if round == 0 {
            cluster.nodes[&2].group.snapshot().await.unwrap();
        }
        for node in 1..=3 {
            cluster.kill(node, || false).await;
        }
        for node in 1..=3 {
            cluster.bring_up(node).await;
        }
    }
    cluster.propose("the end").await;
    all.push("the end".to_owned());
    assert_eq!(cluster.agree_on(&all).await.len(), 61);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_follower_whose_entries_are_gone_gets_a_snapshot_in_parts() {
    let mut cluster = TestCluster::start(3, |config| config.log_entries_kept = 0).await;
    let leader = cluster.leader().await;
    let lagging = (1..=3).find(|node| *node != leader).unwrap();
    cluster.propose("first").await;
    cluster.kill(lagging, || false).await;
    let large = "x".repeat(200 << 10);
    let mut all = vec!["first".to_owned()];
    for number in 0..20 {
        let command = format!("{number} {large}");
        cluster.propose(&command).await;
        all.push(command);
    }
    cluster.agree_on(&all).await;
    for node in cluster.nodes.values() {
        node.group.snapshot().await.unwrap();
        assert!(node.group.status().snapshot_index >= Some(21));
    }
    // Purging may wait for messages in flight.
    while cluster.nodes.values().any(|node| node.group.status().purged_index < Some(21)) {
        cluster.propose("more").await;
    }
    cluster.bring_up(lagging).await;
    cluster.agree_on(&all).await;
    cluster.propose("last").await;
    all.push("last".to_owned());
    while cluster.nodes[&lagging].group.status().snapshot_index < Some(21) {
        cluster.propose("more").await;
    }
    cluster.agree_on(&all).await;
    // The snapshot is durable: the node restarts without help from the others.
    cluster.kill(lagging, || false).await;
    cluster.bring_up(lagging).await;
    assert!(cluster.agree_on(&all).await.len() >= 22);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_replica_without_a_whole_snapshot_says_so_and_does_not_start() {
    let mut cluster = TestCluster::start(3, |config| config.log_entries_kept = 0).await;
    let mut all = commands(0..20);
    for command in &all {
        cluster.propose(command).await;
    }
    cluster.agree_on(&all).await;
    let group = cluster.nodes[&2].group.clone();
    group.snapshot().await.unwrap();
    cluster.until(|| group.status().purged_index.is_some()).await;
    // The next entry in the log makes the purge durable.
    cluster.propose("behind the snapshot").await;
    all.push("behind the snapshot".to_owned());
    cluster.agree_on(&all).await;
    cluster.kill(2, || false).await;
    let disk = cluster.disks[&2].clone();
    let directory = disk.directory("snapshots").unwrap().directory("1").unwrap();
    let snapshot = directory.list().unwrap().into_iter().find(|name| name.ends_with(".snapshot")).unwrap();
    let files = directory.directory("files").unwrap().list().unwrap();
    for damaged in [format!("snapshots/1/{snapshot}"), format!("snapshots/1/files/{}", files[0])] {
        let good = disk.bytes(&damaged).unwrap();
        let mut bytes = good.clone();
        bytes[good.len() / 2] ^= 1;
        disk.insert(&damaged, bytes);
        let refusal = cluster.refusal(2).await;
        let is_named = matches!(refusal, ConsensusError::Snapshot { .. } | ConsensusError::Stopped { .. });
        assert!(is_named, "{refusal:?}");
        disk.insert(&damaged, good);
    }
    cluster.bring_up(2).await;
    cluster.agree_on(&all).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn snapshots_are_taken_by_themselves_and_the_log_is_purged() {
    let adjust = |config: &mut consensus::HostConfig| {
        config.log_entries_kept = 3;
        config.log_bytes_before_snapshot = 100 << 10;
    };
    let mut cluster = TestCluster::start(3, adjust).await;
    let filler = "y".repeat(10 << 10);
    let mut all = Vec::new();
    let mut number = 0;
    while !cluster.nodes.values().all(|node| node.group.status().purged_index.is_some()) {
        let command = format!("{number} {filler}");
        cluster.propose(&command).await;
        all.push(command);
        number += 1;
    }
    let before = cluster.agree_on(&all).await;
    for node in 1..=3 {
        cluster.kill(node, || false).await;
        cluster.bring_up(node).await;
    }
    assert_eq!(cluster.agree_on(&all).await[..before.len()], before);
    let snapshots = cluster.disks[&1].directory("snapshots").unwrap().directory("1").unwrap();
    assert_eq!(snapshots.list().unwrap().len(), 1, "older snapshots are removed");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_isolated_leader_is_replaced_and_refuses() {
    let mut cluster = TestCluster::start(3, |config| config.propose_timeout = Duration::from_secs(2)).await;
    cluster.propose("before").await;
    let old = cluster.leader().await;
    cluster.isolate(old);
    let new = cluster.leader_other_than(&[old]).await;
    let others: std::collections::BTreeMap<_, _> =
        cluster.groups().into_iter().filter(|(node, _)| *node != old).collect();
    propose_on(&others, "meanwhile").await;
    assert_ne!(new, old);
    assert!(cluster.nodes[&old].group.propose(Bytes::from_static(b"lost")).await.is_err());
    assert!(cluster.nodes[&old].group.read_barrier().await.is_err());
    cluster.heal();
    cluster.propose("after").await;
    let state = cluster.agree_on(&["before", "meanwhile", "after"].map(str::to_owned)).await;
    assert_eq!(state.len(), 3);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_that_hears_nobody_falls_silent() {
    let mut cluster = TestCluster::start(3, |config| config.propose_timeout = Duration::from_secs(2)).await;
    cluster.propose("before").await;
    let deaf = cluster.leader().await;
    cluster.cut_inbound(deaf);
    let _ = cluster.leader_other_than(&[deaf]).await;
    let others: std::collections::BTreeMap<_, _> =
        cluster.groups().into_iter().filter(|(node, _)| *node != deaf).collect();
    propose_on(&others, "meanwhile").await;
    cluster.heal();
    cluster.agree_on(&["before", "meanwhile"].map(str::to_owned)).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn leadership_comes_back_when_nobody_takes_it() {
    let mut cluster = TestCluster::start(1, |_| {}).await;
    cluster.propose("before").await;
    cluster.nodes[&1].group.transfer_leader(NodeId(2)).await.unwrap();
    cluster.propose("after").await;
    cluster.agree_on(&["before", "after"].map(str::to_owned)).await;
}

#[tokio::test(start_paused = true)]
async fn a_leader_that_has_named_a_successor_no_longer_reads_under_its_lease() {
    let cluster = TestCluster::simulate(3, 1).await;
    cluster.propose("first").await;
    let old = cluster.leader().await;
    let group = &cluster.nodes[&old].group;
    group.read_barrier().await.unwrap();
    // It cannot know whether its order arrived, and the successor has been elected.
    cluster.isolate(old);
    group.transfer_leader(NodeId(old % 3 + 1)).await.unwrap();
    assert!(group.read_barrier().await.is_err());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn leadership_is_handed_over_and_members_change() {
    let mut cluster = TestCluster::start(3, |_| {}).await;
    cluster.propose("first").await;
    let old = cluster.leader().await;
    let to = (1..=3).find(|node| *node != old).unwrap();
    cluster.nodes[&old].group.transfer_leader(NodeId(to)).await.unwrap();
    let mut leadership = cluster.nodes[&to].group.leadership();
    leadership.wait_for(|now| now.leader == Some(NodeId(to))).await.unwrap();

    cluster.bring_up(4).await;
    // The old leader may still think it leads.
    let mut leader = to;
    while cluster.nodes[&leader].group.add_learner(NodeId(4)).await.is_err() {
        leader = cluster.leader_other_than(&[old, 4]).await;
    }
    let removed = (1..=3).find(|node| *node != leader).unwrap();
    let group = cluster.nodes[&leader].group.clone();
    let before = group.members();
    assert_eq!(before.learners, BTreeSet::from([NodeId(4)]));
    cluster.until(|| group.lag_of(NodeId(4)) == Some(0)).await;
    let members: BTreeSet<NodeId> = (1..=4).filter(|node| *node != removed).map(NodeId).collect();
    group.change_members(&members, &before).await.unwrap();
    let late = group.change_members(&before.voters, &before).await;
    assert!(matches!(late, Err(ConsensusError::Membership { .. })), "based on outdated members: {late:?}");
    let after = group.members();
    assert!((&after.voters, after.is_joint) == (&members, false), "{after:?}");
    cluster.kill(removed, || false).await;
    cluster.propose("second").await;
    cluster.agree_on(&["first", "second"].map(str::to_owned)).await;
    let voters: BTreeSet<NodeId> = cluster.nodes[&4].group.status().voters.into_iter().collect();
    assert_eq!(voters, members);
}

#[tokio::test(start_paused = true)]
async fn a_leader_leaves_only_after_an_interrupted_change_has_ended() {
    let mut cluster = TestCluster::simulate(3, 1).await;
    cluster.propose("first").await;
    let leader = cluster.leader().await;
    let group = cluster.nodes[&leader].group.clone();
    cluster.bring_up(4).await;
    group.add_learner(NodeId(4)).await.unwrap();
    cluster.until(|| group.lag_of(NodeId(4)) == Some(0)).await;
    let others = |last: u64| (1..=last).filter(|node| *node != leader).map(NodeId).collect::<BTreeSet<_>>();

    // The caller goes away after the first of the two steps.
    assert!(group.change_members(&others(4), &group.members()).now_or_never().is_none());
    cluster.until(|| group.members().is_joint && group.members().is_committed).await;
    let early = group.change_members(&others(3), &group.members()).await;
    assert!(matches!(early, Err(ConsensusError::Membership { .. })), "{early:?}");

    let successor = cluster.nodes[&cluster.leader_other_than(&[leader]).await].group.clone();
    cluster.until(|| !successor.members().is_joint && successor.members().is_committed).await;
    assert_eq!(successor.members().voters, others(4));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_replica_is_destroyed_and_comes_back_as_a_learner() {
    let mut cluster = TestCluster::start(3, |config| config.log_entries_kept = 0).await;
    let mut all = commands(0..20);
    for command in &all {
        cluster.propose(command).await;
    }
    let leader = cluster.leader().await;
    let leaving = (1..=3).find(|node| *node != leader).unwrap();
    let group = cluster.nodes[&leader].group.clone();
    cluster.nodes[&leaving].group.snapshot().await.unwrap();
    let staying: BTreeSet<NodeId> = (1..=3).filter(|node| *node != leaving).map(NodeId).collect();
    group.change_members(&staying, &group.members()).await.unwrap();
    let host = cluster.nodes[&leaving].host.clone();
    host.destroy_group(GROUP).await.unwrap();
    host.destroy_group(GROUP).await.unwrap();
    assert_eq!(host.stored_groups(), []);

    // No first voters are named, so it bootstraps nothing and waits, also across a loss of power.
    cluster.start_group(leaving, &BTreeSet::new()).await;
    assert_eq!(cluster.nodes[&leaving].group.members(), GroupMembers::default());
    assert!(cluster.nodes[&leaving].ledger.borrow().is_empty(), "nothing of the old replica is left");
    group.add_learner(NodeId(leaving)).await.unwrap();
    group.add_learner(NodeId(leaving)).await.unwrap();
    cluster.propose("after").await;
    all.push("after".to_owned());
    cluster.agree_on(&all).await;
    let status = group.status();
    assert_eq!(status.followers.len(), 2);
    assert!(status.followers.values().all(|follower| follower.silence.is_some()));
    assert!(cluster.nodes[&leaving].group.status().leader_silence.is_some());
    group.remove_learner(NodeId(leaving)).await.unwrap();
    group.remove_learner(NodeId(leaving)).await.unwrap();
    assert!(!group.members().contains(NodeId(leaving)));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_survivor_goes_on_alone_and_grows_again() {
    for with_snapshot in [false, true] {
        let mut cluster = TestCluster::start(3, |config| config.log_entries_kept = 0).await;
        let mut all = commands(0..30);
        for command in &all {
            cluster.propose(command).await;
        }
        cluster.agree_on(&all).await;
        if with_snapshot {
            cluster.nodes[&3].group.snapshot().await.unwrap();
            cluster.until(|| cluster.nodes[&3].group.status().purged_index.is_some()).await;
        }
        for node in 1..=3 {
            cluster.kill(node, || false).await;
        }
        let disk = cluster.disks[&3].clone();
        let wal = cluster.config(3).wal;
        let found = offline::describe_on(Arc::new(disk.clone()), wal, &mut |_, _| {}).await.unwrap();
        assert_eq!(found.len(), 1);
        assert_eq!(found[0].members.voters, cluster.voters);
        assert!(
            found[0].last.unwrap().1 >= 30 && found[0].snapshot_index.is_some() == with_snapshot,
            "{found:?}"
        );
        offline::rebuild_on(Arc::new(disk), wal, GROUP, NodeId(3)).await.unwrap();

        cluster.bring_up(3).await;
        cluster.propose("alone").await;
        all.push("alone".to_owned());
        cluster.agree_on(&all).await;
        let group = cluster.nodes[&3].group.clone();
        assert_eq!(group.members().voters, BTreeSet::from([NodeId(3)]));
        // New nodes, with their own disks and ids.
        for node in [4, 5] {
            cluster.bring_up(node).await;
            group.add_learner(NodeId(node)).await.unwrap();
            cluster.until(|| group.lag_of(NodeId(node)) == Some(0)).await;
        }
        let voters = BTreeSet::from([3, 4, 5].map(NodeId));
        group.change_members(&voters, &group.members()).await.unwrap();
        cluster.propose("three again").await;
        all.push("three again".to_owned());
        cluster.agree_on(&all).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_failed_disk_stops_its_replica_and_nothing_else() {
    let mut cluster = TestCluster::start(3, |_| {}).await;
    cluster.propose("before").await;
    let broken = cluster.leader().await;
    cluster.disks[&broken].fail_syncs();
    let others: std::collections::BTreeMap<_, _> =
        cluster.groups().into_iter().filter(|(node, _)| *node != broken).collect();
    let failing = cluster.nodes[&broken].group.clone();
    // Both outcomes are correct: the followers may have committed it before the disk failed.
    let _ = failing.propose(Bytes::from_static(b"perhaps")).await;
    cluster.leader_other_than(&[broken]).await;
    propose_on(&others, "after").await;
    assert!(matches!(failing.status().state, GroupState::Stopped(_)));
    assert!(matches!(cluster.nodes[&broken].host.health(), consensus::WalHealth::Failed(_)));
    cluster.kill(broken, || false).await;
    cluster.bring_up(broken).await;
    cluster.agree_on(&["before", "after"].map(str::to_owned)).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_replica_stops_at_what_it_cannot_read_and_goes_on_with_a_newer_binary() {
    check_old_replica_stops(NEW_COMMAND, "start a newer release").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_panic_in_apply_stops_one_replica_and_names_the_entry() {
    check_old_replica_stops(
        FATAL_COMMAND,
        "applying it panicked (a bug): report this bug, and keep the disk",
    )
    .await;
}

async fn check_old_replica_stops(command: &str, cause: &str) {
    let mut cluster = TestCluster::start(3, |_| {}).await;
    cluster.propose("before").await;
    let old = cluster.leader().await;
    cluster.old_nodes.insert(old);
    cluster.kill(old, || false).await;
    cluster.bring_up(old).await;
    cluster.propose(command).await;
    let reason = cluster.nodes[&old].group.unreadable().await.to_string();
    assert!(reason.starts_with("entry ") && reason.ends_with(&format!("of the log: {cause}")), "{reason}");
    cluster.leader_other_than(&[old]).await;
    cluster.propose("after").await;
    // The others commit without it, so its Raft task may not have stopped yet.
    cluster
        .until(|| cluster.nodes[&old].group.status().state == GroupState::Unreadable(reason.clone()))
        .await;
    cluster.kill(old, || false).await;
    assert_eq!(cluster.unreadable_reason(old).await, reason);
    cluster.old_nodes.clear();
    cluster.bring_up(old).await;
    cluster.agree_on(&["before", command, "after"].map(str::to_owned)).await;
}

#[tokio::test]
async fn what_cannot_be_done_is_refused_by_name() {
    let cluster = TestCluster::start(1, |_| {}).await;
    let host = &cluster.nodes[&1].host;
    let unknown = host.handle(GroupId(9), 1, Bytes::new()).await;
    assert!(matches!(unknown, Err(ConsensusError::UnknownGroup { group: GroupId(9) })));
    for kind in 0..9 {
        let malformed = host.handle(GROUP, kind, Bytes::from_static(b"\xff\xff\xff\xffnonsense")).await;
        assert!(matches!(malformed, Err(ConsensusError::Malformed { .. })), "kind {kind}");
    }
    let large = cluster.nodes[&1].group.propose(Bytes::from(vec![0; 300 << 10])).await;
    assert!(matches!(large, Err(ConsensusError::TooLarge { .. })), "{large:?}");
    let group = cluster.nodes[&1].group.clone();
    host.stop_group(GROUP).await;
    let stopped = group.propose(Bytes::from_static(b"late")).await;
    assert!(matches!(stopped, Err(ConsensusError::Stopped { .. })), "{stopped:?}");
    assert!(host.group(GROUP).is_none());
}
