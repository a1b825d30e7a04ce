//! The control state as a table of commands and responses, and its properties under random commands.

use std::collections::BTreeMap;

use model::{BlockId, BlockMeta, BlockRange, Epoch, NodeId, ShardId, TimestampMs};
use proptest::prelude::*;

use crate::command::FirstIngester;
use crate::{
    BlockState, ClusterSettings, ControlCommand, ControlResponse, ControlState, LeaseFence, MemberRole,
    ShardMap, StateError,
};

fn settings() -> ClusterSettings {
    ClusterSettings {
        name: "test".to_owned(),
        uuid: "00".to_owned(),
        external_labels: BTreeMap::new(),
        block_duration_ms: 1000,
        out_of_order_window_ms: 0,
        shards: 1,
        replicas: 1,
        exemplars_max: 0,
        bootstrap_level: crate::ClusterLevel::NEWEST,
        out_of_order_is_set: false,
        earlier_labels: None,
    }
}

pub(crate) fn bootstrapped() -> ControlState {
    let mut state = ControlState::default();
    let first = FirstIngester { node: NodeId(1), name: "i".to_owned(), grpc_address: "a:1".to_owned() };
    assert_eq!(
        state.apply(ControlCommand::Establish { settings: settings(), ingesters: vec![first] }),
        ControlResponse::Done
    );
    state
}

pub(crate) fn join(name: &str, role: MemberRole, disk_id: &str) -> ControlCommand {
    let text = str::to_owned;
    ControlCommand::Join {
        name: text(name),
        role,
        zone: text(""),
        grpc_address: text("b:2"),
        http_address: text("b:3"),
        disk_id: text(disk_id),
        claimed: None,
    }
}

pub(crate) fn joined(response: ControlResponse) -> (NodeId, Epoch) {
    match response {
        ControlResponse::Joined { node, epoch } => (node, epoch),
        other => panic!("expected a membership, got {other:?}"),
    }
}

fn block(id: u128, shard: u32, start_ms: i64) -> BlockMeta {
    BlockMeta {
        id: BlockId(id),
        shard: ShardId(shard),
        range: BlockRange::from_ms(start_ms, start_ms + 1000),
        cut_index: 5,
        series: 1,
        samples: 1,
        ..BlockMeta::default()
    }
}

fn publish(meta: BlockMeta) -> ControlCommand {
    ControlCommand::PublishBlock { meta: Box::new(meta) }
}

#[test]
fn nobody_joins_before_the_cluster_is_bootstrapped() {
    let refused = ControlState::default().apply(join("i", MemberRole::Ingester, "d1"));
    assert_eq!(
        refused,
        ControlResponse::Refused(StateError::NotBootstrapped),
        "this refusal alone is worth another try"
    );
}

#[test]
fn a_node_id_belongs_to_one_disk() {
    let mut state = bootstrapped();
    let (node, first) = joined(state.apply(join("i", MemberRole::Ingester, "d1")));
    assert_eq!(node, NodeId(1), "the configured name is the first voter");
    let (node, second) = joined(state.apply(join("i", MemberRole::Ingester, "d1")));
    assert_eq!(node, NodeId(1));
    assert!(second > first, "a restart gets a new epoch");
    assert!(state.is_current(node, second) && !state.is_current(node, first));
    let (other, _) = joined(state.apply(join("i2", MemberRole::Ingester, "d2")));
    assert_eq!(other, NodeId(2));
    let empty = join("i", MemberRole::Ingester, "d3");
    assert!(
        matches!(state.apply(empty.clone()), ControlResponse::Refused(StateError::NotYet(_))),
        "it may be alive"
    );
    state.apply(ControlCommand::Expire { node, epoch: second });
    assert_eq!(joined(state.apply(empty)).0, NodeId(3), "an empty disk is another node");
    let mut old = join("i", MemberRole::Ingester, "d1");
    let ControlCommand::Join { claimed, .. } = &mut old else { panic!("it is a join") };
    *claimed = Some(NodeId(1));
    assert!(matches!(state.apply(old), ControlResponse::Refused(StateError::Conflict(_))), "it was replaced");
}

#[test]
fn who_left_for_good_is_told_so_and_never_comes_back_under_its_id() {
    let mut state = bootstrapped();
    joined(state.apply(join("i", MemberRole::Ingester, "d1")));
    let (node, epoch) = joined(state.apply(join("i2", MemberRole::Ingester, "d2")));
    let forget = ControlCommand::Forget { node, epoch };
    assert!(
        matches!(state.apply(forget.clone()), ControlResponse::Refused(StateError::Conflict(_))),
        "it lives"
    );
    state.apply(ControlCommand::Expire { node, epoch });
    assert_eq!(state.apply(forget), ControlResponse::Done);
    let mut back = join("i2", MemberRole::Ingester, "d2");
    let ControlCommand::Join { claimed, .. } = &mut back else { panic!("it is a join") };
    *claimed = Some(node);
    assert!(matches!(state.apply(back), ControlResponse::Refused(StateError::Forgotten(_))));
    assert_eq!(joined(state.apply(join("i2", MemberRole::Ingester, "d4"))).0, NodeId(3));
    let voter = ControlCommand::Forget { node: NodeId(1), epoch: state.members[&NodeId(1)].epoch };
    state.apply(ControlCommand::Expire { node: NodeId(1), epoch: state.members[&NodeId(1)].epoch });
    assert!(matches!(state.apply(voter), ControlResponse::Refused(StateError::Conflict(_))), "it votes");
}

#[test]
fn a_dead_ingester_does_not_keep_its_shards_closed() {
    let mut state = bootstrapped();
    let (node, epoch) = joined(state.apply(join("i", MemberRole::Ingester, "d1")));
    state.apply(ControlCommand::PlaceShards { map: ShardMap::even(vec![vec![node]]) });
    let full = ControlCommand::ReportHeads { node, epoch, full: true };
    assert_eq!(state.apply(full.clone()), ControlResponse::Done);
    assert!(state.shard_limits(ShardId(1)).is_full);
    state.apply(ControlCommand::Expire { node, epoch });
    assert!(matches!(state.apply(full), ControlResponse::Refused(StateError::Fenced(_))));
    assert!(!state.shard_limits(ShardId(1)).is_full);
    assert!(!state.members[&node].heads_full, "the page does not name it");
}

#[test]
fn leases_end_with_their_membership_and_fence_their_holder() {
    let mut state = bootstrapped();
    let (a, a_epoch) = joined(state.apply(join("c0", MemberRole::Compactor, "")));
    let (b, b_epoch) = joined(state.apply(join("c1", MemberRole::Compactor, "")));
    let take =
        |node, member_epoch| ControlCommand::AcquireLease { lease: "gc".to_owned(), node, member_epoch };
    let ControlResponse::Leased { epoch } = state.apply(take(a, a_epoch)) else {
        panic!("the lease is free")
    };
    assert_eq!(
        state.apply(take(a, a_epoch)),
        ControlResponse::Leased { epoch },
        "confirming changes nothing"
    );
    assert!(matches!(state.apply(take(b, b_epoch)), ControlResponse::Refused(StateError::Conflict(_))));
    state.apply(ControlCommand::Expire { node: a, epoch: a_epoch });
    let ControlResponse::Leased { epoch: later } = state.apply(take(b, b_epoch)) else {
        panic!("the holder expired")
    };
    assert!(later > epoch);
    let old = LeaseFence { lease: "gc".to_owned(), epoch };
    let purge = ControlCommand::PurgeBlocks { ids: vec![], fence: old };
    assert!(matches!(state.apply(purge), ControlResponse::Refused(StateError::Fenced(_))));
    assert!(matches!(state.apply(take(a, a_epoch)), ControlResponse::Refused(StateError::Fenced(_))));
}

#[test]
fn a_window_is_published_once() {
    let mut state = bootstrapped();
    assert_eq!(state.apply(publish(block(1, 1, 0))), ControlResponse::Done);
    assert_eq!(
        state.apply(publish(block(1, 1, 0))),
        ControlResponse::Done,
        "the same block again is the retry of a success"
    );
    assert!(
        matches!(state.apply(publish(block(2, 1, 0))), ControlResponse::Refused(_)),
        "the window is taken"
    );
    let mut changed = block(1, 1, 0);
    changed.samples = 2;
    assert!(matches!(state.apply(publish(changed)), ControlResponse::Refused(_)), "a block never changes");
    assert_eq!(
        state.apply(publish(block(3, 2, 0))),
        ControlResponse::Done,
        "another shard has its own windows"
    );
    assert_eq!(state.catalogue.published_until_ms(ShardId(1)), TimestampMs(1000));
    assert_eq!(state.catalogue.published_until_ms(ShardId(3)), TimestampMs::MIN);
}

#[test]
fn a_block_leaves_by_tombstone_then_purge() {
    let mut state = bootstrapped();
    state.apply(publish(block(1, 1, 0)));
    let (node, member_epoch) = joined(state.apply(join("c0", MemberRole::Compactor, "")));
    let acquired = state.apply(ControlCommand::AcquireLease { lease: "gc".to_owned(), node, member_epoch });
    let ControlResponse::Leased { epoch } = acquired else { panic!("the lease is free") };
    let fence = LeaseFence { lease: "gc".to_owned(), epoch };
    let ids = vec![BlockId(1)];
    state.apply(ControlCommand::PurgeBlocks { ids: ids.clone(), fence: fence.clone() });
    assert_eq!(state.catalogue.active().count(), 1, "an active block is not purged");
    state.apply(ControlCommand::TombstoneBlocks {
        ids: ids.clone(),
        at_ms: TimestampMs(9),
        reason: "retention".to_owned(),
        fence: fence.clone(),
    });
    let entry = state.catalogue.get(BlockId(1)).expect("still known");
    let reason = "retention".to_owned();
    let version = state.version;
    assert_eq!(entry.state, BlockState::Tombstoned { at_ms: TimestampMs(9), reason, version });
    state.apply(ControlCommand::PurgeBlocks { ids, fence });
    assert!(state.catalogue.get(BlockId(1)).is_none());
    assert!(
        matches!(state.apply(publish(block(4, 1, 0))), ControlResponse::Refused(_)),
        "a purged window stays published"
    );
}

#[test]
fn shards_are_placed_once() {
    let mut state = bootstrapped();
    let map = ShardMap::even(vec![vec![NodeId(1)]]);
    assert_eq!(state.apply(ControlCommand::PlaceShards { map: map.clone() }), ControlResponse::Done);
    assert_eq!(state.apply(ControlCommand::PlaceShards { map }), ControlResponse::Done);
    let other = ShardMap::even(vec![vec![NodeId(1)]; 2]);
    assert!(matches!(
        state.apply(ControlCommand::PlaceShards { map: other }),
        ControlResponse::Refused(StateError::Conflict(_))
    ));
}

fn any_command() -> impl Strategy<Value = ControlCommand> {
    prop_oneof![
        (0..3u8, 0..2u8).prop_map(|(n, d)| join(&format!("c{n}"), MemberRole::Compactor, &format!("d{d}"))),
        (1..5u64, 0..8u64).prop_map(|(n, e)| ControlCommand::Expire { node: NodeId(n), epoch: Epoch(e) }),
        (1..5u64, 0..8u64).prop_map(|(n, e)| ControlCommand::AcquireLease {
            lease: "gc".to_owned(),
            node: NodeId(n),
            member_epoch: Epoch(e),
        }),
        (1..9u128, 1..3u32, 0..6i64).prop_map(|(id, shard, window)| publish(block(id, shard, window * 1000))),
        (1..9u128, 0..9u64).prop_map(|(id, e)| ControlCommand::TombstoneBlocks {
            ids: vec![BlockId(id)],
            at_ms: TimestampMs(1),
            reason: "x".to_owned(),
            fence: LeaseFence { lease: "gc".to_owned(), epoch: Epoch(e) },
        }),
        (1..9u128, 0..9u64).prop_map(|(id, e)| ControlCommand::PurgeBlocks {
            ids: vec![BlockId(id)],
            fence: LeaseFence { lease: "gc".to_owned(), epoch: Epoch(e) },
        }),
    ]
}

proptest! {
    #[test]
    fn replicas_agree_also_across_a_snapshot(commands in prop::collection::vec(any_command(), 0..60), cut in 0..60usize) {
        let mut one = bootstrapped();
        let mut two = bootstrapped();
        for (i, command) in commands.iter().enumerate() {
            if i == cut {
                two = ControlState::decode(&two.encode()).expect("own encoding");
            }
            let wire = ControlCommand::decode(&command.encode()).expect("own encoding");
            let response = two.apply(wire);
            prop_assert_eq!(&one.apply(command.clone()), &response);
            prop_assert_eq!(ControlResponse::decode(&response.encode()), Ok(response));
        }
        prop_assert_eq!(one, two);
    }

    #[test]
    fn epochs_grow_and_windows_never_overlap(commands in prop::collection::vec(any_command(), 0..80)) {
        let mut state = bootstrapped();
        let mut last_epoch = Epoch(0);
        let mut held = Epoch(0);
        for command in commands {
            let version = state.version;
            match state.apply(command) {
                ControlResponse::Joined { epoch, .. } => {
                    prop_assert!(epoch > last_epoch);
                    last_epoch = epoch;
                }
                ControlResponse::Leased { epoch } => {
                    prop_assert!(epoch >= held, "a lease's epoch never goes back");
                    held = epoch;
                    last_epoch = last_epoch.max(epoch);
                }
                _ => {}
            }
            prop_assert_eq!(state.version, version + 1);
            for shard in [1, 2].map(ShardId) {
                let mut ranges: Vec<_> = state.catalogue.iter().filter(|e| e.meta.shard == shard).map(|e| e.meta.range).collect();
                ranges.sort();
                prop_assert!(ranges.windows(2).all(|pair| pair[0].end <= pair[1].start), "{:?}", ranges);
            }
        }
    }
}

#[test]
fn the_jobs_of_a_scraper_end_with_its_membership() {
    let mut state = bootstrapped();
    let ControlResponse::Joined { node, epoch } = state.apply(join("s", MemberRole::Scraper, "")) else {
        panic!("it joins");
    };
    let report = ControlCommand::ReportJobs { node, epoch, jobs: crate::DiscoveredJobs::new([("node", 1)]) };
    let text = serde_json::to_string(&report).expect("it is JSON");
    assert_eq!(state.apply(serde_json::from_str(&text).expect("a command")), ControlResponse::Done);
    let summary = ControlState::decode(&state.summary().encode()).expect("a state");
    let missing = ["node", "other"]
        .map(|job| summary.scrape_jobs[&node].missing_sources(crate::ScrapeJobKey::from_name(job)));
    assert_eq!(missing, [Some(1), None]);
    state.apply(join("s", MemberRole::Scraper, ""));
    assert!(matches!(state.apply(report), ControlResponse::Refused(StateError::Fenced(_))));
    assert!(state.scrape_jobs.is_empty());
}

#[test]
fn a_lease_changes_nothing_for_scrapers_and_copies_no_ha_pairs() {
    let mut state = bootstrapped();
    let ControlResponse::Joined { node, epoch } = state.apply(join("r", MemberRole::Ruler, "")) else {
        panic!("it joins");
    };
    let before = state.clone();
    state.apply(ControlCommand::AcquireLease { lease: "ruler/f/g".to_owned(), node, member_epoch: epoch });
    assert_eq!(state.leases.len(), 1);
    assert!(std::sync::Arc::ptr_eq(&state.ha_pairs, &before.ha_pairs));
    let mut summary = state.summary();
    summary.version = before.version;
    assert_eq!(summary, before.summary());
    let text = String::from_utf8(summary.encode()).expect("it is JSON");
    assert!(text.contains(r#""leases":{}"#), "earlier releases need the field: {text}");
}
