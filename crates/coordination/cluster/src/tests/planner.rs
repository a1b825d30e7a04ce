//! The placement planner as a table of clusters, and its properties under random events.

mod absences;
mod room;

use std::collections::{BTreeMap, BTreeSet};

use model::{NodeId, ShardId, TimestampMs};
use proptest::prelude::*;

use crate::command::FirstIngester;
use crate::growth::GrowthRule;
use crate::room::{Footprint, IngesterRoom, RoomReports};
use crate::{
    ClusterSettings, ControlCommand, ControlResponse, ControlState, GroupName, GroupPlacement, MemberRole,
    ShardMap, planner,
};

/// A cluster whose groups carry out changes at once.
struct PlannedCluster {
    state: ControlState,
    /// Ingesters that were unreachable longer than the grace time.
    lost: BTreeSet<NodeId>,
    /// Voters of each group, according to Raft.
    voters: BTreeMap<GroupName, Vec<NodeId>>,
    /// The capacity of the ingesters that have a limit.
    capacities: BTreeMap<NodeId, Footprint>,
    /// What a replica of one of the first shards takes once it votes.
    replica_size: Footprint,
}

fn nodes(ids: &[u64]) -> Vec<NodeId> {
    ids.iter().copied().map(NodeId).collect()
}

impl PlannedCluster {
    /// Bootstraps a cluster with one ingester per zone entry, and `shards` shards.
    fn new(zones: &[&str], shards: u32) -> Self {
        let mut state = ControlState::newest();
        let settings = ClusterSettings {
            name: String::new(),
            uuid: String::new(),
            external_labels: BTreeMap::new(),
            block_duration_ms: 1000,
            out_of_order_window_ms: 0,
            shards,
            replicas: 3,
            exemplars_max: 0,
            bootstrap_level: crate::ClusterLevel::NEWEST,
            out_of_order_is_set: false,
            earlier_labels: None,
        };
        let first = |(number, _): (usize, &&str)| FirstIngester {
            node: NodeId(number as u64 + 1),
            name: format!("i{number}"),
            grpc_address: "a:1".to_owned(),
        };
        let ingesters = zones.iter().enumerate().map(first).collect();
        state.apply(ControlCommand::Establish { settings, ingesters });
        let mut bench = Self {
            state,
            lost: BTreeSet::new(),
            voters: BTreeMap::new(),
            capacities: BTreeMap::new(),
            replica_size: Footprint::default(),
        };
        for (number, zone) in zones.iter().enumerate() {
            bench.join(number, zone);
        }
        let live: Vec<_> = bench.state.live(MemberRole::Ingester).collect();
        let map = ShardMap::even(planner::place(shards as usize, 3, &live));
        assert_eq!(bench.state.apply(ControlCommand::PlaceShards { map }), ControlResponse::Done);
        bench.settle();
        bench
    }

    fn join(&mut self, number: usize, zone: &str) -> NodeId {
        let joined = self.state.apply(ControlCommand::Join {
            name: format!("i{number}"),
            role: MemberRole::Ingester,
            zone: zone.to_owned(),
            grpc_address: format!("a:{number}"),
            http_address: String::new(),
            disk_id: format!("d{number}"),
            claimed: None,
        });
        match joined {
            ControlResponse::Joined { node, .. } => {
                self.lost.remove(&node);
                node
            }
            other => panic!("{other:?}"),
        }
    }

    fn die(&mut self, node: u64) {
        let epoch = self.state.members[&NodeId(node)].epoch;
        self.state.apply(ControlCommand::Expire { node: NodeId(node), epoch });
    }

    fn drain(&mut self, node: u64) {
        assert_eq!(
            self.state.apply(ControlCommand::Drain { node: NodeId(node), draining: true }),
            ControlResponse::Done
        );
    }

    fn groups(&self) -> Vec<(GroupName, GroupPlacement)> {
        self.state.groups().map(|(group, placement)| (group, placement.clone())).collect()
    }

    /// Acts as the groups' leaders: changes the voters where a majority is alive before and after, and reports them.
    fn settle(&mut self) {
        for (group, placement) in self.groups() {
            let old = self.voters.entry(group).or_insert_with(|| placement.replicas.clone());
            let can = |voters: &[NodeId]| {
                let live = voters.iter().filter(|node| self.state.members.get(node).is_some_and(|m| m.live));
                live.count() * 2 > voters.len()
            };
            if can(old) && can(&placement.replicas) {
                old.clone_from(&placement.replicas);
                let epoch = placement.epoch;
                let voters = placement.replicas.clone();
                self.state.apply(ControlCommand::ReportVoters { group, epoch, voters });
            }
        }
    }

    /// Kills ingesters, and lets them stay away for longer than the grace time.
    fn lose(&mut self, ids: &[u64]) {
        ids.iter().for_each(|id| self.die(*id));
        self.lost.extend(nodes(ids));
    }

    fn rooms(&self) -> RoomReports {
        let map = &self.state.shard_map;
        let mut rooms = RoomReports::new();
        for member in self.state.live(MemberRole::Ingester) {
            let capacity =
                self.capacities.get(&member.node).copied().unwrap_or(IngesterRoom::UNLIMITED.capacity);
            let filled = map
                .shards
                .iter()
                .filter(|(id, shard)| shard.voters.contains(&member.node) && !map.origins.contains_key(id));
            let replicas = filled.map(|(id, _)| (*id, self.replica_size)).collect();
            rooms.insert(member.node, IngesterRoom { capacity, replicas });
        }
        rooms
    }

    fn plan(&self) -> planner::PlacementPlan {
        planner::plan(&self.state, &self.rooms(), &|node| self.lost.contains(&node))
    }

    /// Plans and acts until no change is due; returns the number of rounds.
    fn run(&mut self) -> usize {
        for round in 0..1000 {
            let commands = self.plan().commands;
            if commands.is_empty() {
                return round;
            }
            for command in commands {
                if let ControlCommand::Place { replicas, .. } = &command {
                    let live =
                        replicas.iter().filter(|node| self.state.members.get(node).is_some_and(|m| m.live));
                    assert!(live.count() * 2 > replicas.len(), "without a living majority: {command:?}");
                }
                assert_eq!(self.state.apply(command), ControlResponse::Done);
            }
            self.settle();
        }
        panic!("the planner never comes to rest: {:?}", self.state.shard_map);
    }

    /// Makes all splits that are due at a time, for one border. Each slot has `series` series, in the head of its owner then.
    fn grow(&mut self, rule: GrowthRule, series: u64, now_ms: i64) {
        let counts = [series; model::ids::SLOT_COUNT as usize];
        let due = |state: &ControlState| {
            state.shard_ids().find_map(|holder| {
                rule.due(state, holder, &counts, TimestampMs(now_ms)).expect("there is room")
            })
        };
        while let Some(split) = due(&self.state) {
            assert_eq!(self.state.apply(split), ControlResponse::Done);
            assert_eq!(due(&self.state), None, "one at a time");
            self.settle();
            let (shard, _) = self.state.shard_map.unfinished().expect("it was just added");
            self.state.apply(ControlCommand::BeginShard { shard, from_ms: TimestampMs(now_ms + 100) });
        }
    }

    /// Returns the least and the most slots of a node's replicas.
    fn loads(&self) -> (u32, u32) {
        let map = &self.state.shard_map;
        let load =
            |node: &NodeId| map.replicas_on(*node).map(|(id, _)| u32::from(map.slots_of(id))).sum::<u32>();
        let loads = || self.state.members.keys().map(load);
        (loads().min().expect("a node"), loads().max().expect("a node"))
    }

    fn shard(&self, shard: u32) -> BTreeSet<NodeId> {
        self.state.shard_map.shards[&ShardId(shard)].replicas.iter().copied().collect()
    }

    fn count(&self, of: impl Fn(&GroupPlacement, NodeId) -> bool) -> BTreeMap<u64, usize> {
        let count =
            |node: &NodeId| self.state.shard_map.shards.values().filter(|shard| of(shard, *node)).count();
        self.state.members.keys().map(|node| (node.0, count(node))).collect()
    }

    fn replicas(&self) -> BTreeMap<u64, usize> {
        self.count(|shard, node| shard.replicas.contains(&node))
    }
}

#[test]
fn a_fresh_cluster_is_at_rest_and_its_leaders_are_spread() {
    let mut bench = PlannedCluster::new(&["a", "b", "c"], 6);
    assert_eq!(bench.run(), 0);
    let leads = bench.count(|shard, node| shard.replicas[0] == node);
    assert_eq!(leads, BTreeMap::from([(1, 2), (2, 2), (3, 2)]));
}

#[test]
fn one_replica_a_zone_and_even_load_from_the_start() {
    let bench = PlannedCluster::new(&["a", "b", "c", "a", "b", "c"], 8);
    for shard in 1..=8 {
        let zones: BTreeSet<_> =
            bench.shard(shard).iter().map(|n| bench.state.members[n].zone.clone()).collect();
        assert_eq!(zones.len(), 3, "shard {shard}");
    }
    assert_eq!(bench.replicas().into_values().collect::<Vec<_>>(), [4; 6]);
    assert_eq!(bench.state.control.replicas.len(), 5);
}

#[test]
fn three_become_six_and_three_again() {
    let mut bench = PlannedCluster::new(&["a", "b", "c"], 8);
    for (number, zone) in (3..6).zip(["a", "b", "c"]) {
        bench.join(number, zone);
    }
    bench.run();
    assert_eq!(bench.replicas(), (1..=6).map(|node| (node, 4)).collect());
    assert_eq!(bench.state.control.replicas.len(), 5);
    for node in 1..=3 {
        bench.drain(node);
    }
    bench.run();
    assert_eq!(bench.replicas(), [(1, 0), (2, 0), (3, 0), (4, 8), (5, 8), (6, 8)].into());
    assert_eq!(bench.state.control.replicas.iter().collect::<BTreeSet<_>>().len(), 3);
    assert!((1..=3).all(|node| !bench.state.holds_replicas(NodeId(node))), "they can go");
}

fn zones(ingesters: usize) -> Vec<&'static str> {
    ["a", "b", "c"].into_iter().cycle().take(ingesters).collect()
}

#[test]
fn thirty_become_sixty_in_the_time_of_a_dozen_moves() {
    let mut bench = PlannedCluster::new(&zones(30), 192);
    bench.run();
    for (number, zone) in zones(60).into_iter().enumerate().skip(30) {
        bench.join(number, zone);
    }
    let before = bench.state.shard_map.clone();
    let commands = bench.plan().commands;
    let mut movers = BTreeSet::new();
    for command in &commands {
        let ControlCommand::Place { group: GroupName::Shard(shard), replicas, .. } = command else {
            continue;
        };
        let [old, new] =
            [&before.shards[shard].replicas, replicas].map(|nodes| BTreeSet::from_iter(nodes.clone()));
        assert!(old.symmetric_difference(&new).all(|node| movers.insert(*node)), "one move a node");
    }
    let rounds = bench.run();
    assert!(rounds <= 14, "{rounds}");
    let (least, most) = bench.loads();
    assert!(most * 100 <= least * 120, "{least} to {most} slots");
}

#[test]
fn a_shard_becomes_many_at_one_border_on_the_emptiest_nodes_and_no_split_follows() {
    let mut bench = PlannedCluster::new(&zones(12), 3);
    let rule = GrowthRule { series_max: 1_000_000, shards_min: 0 };
    let series = 20_000_000 / 4096;
    bench.grow(rule, series, 0);
    assert_eq!(bench.state.shard_map.shards.len(), 24);
    assert!(bench.replicas().values().all(|replicas| *replicas > 0));
    bench.grow(rule, series, 1000);
    assert_eq!(bench.state.shard_map.shards.len(), 24);
    bench.run();
    let (least, most) = bench.loads();
    assert!(most * 100 <= least * 120, "{least} to {most} slots");
}

#[test]
fn series_that_were_given_away_cause_no_second_split() {
    let mut bench = PlannedCluster::new(&zones(3), 1);
    for now_ms in [0, 1000] {
        bench.grow(GrowthRule { series_max: 1500, shards_min: 0 }, 1, now_ms);
        assert_eq!(bench.state.shard_map.shards.len(), 4);
    }
}

#[test]
fn there_are_as_many_shards_as_asked_for_and_one_for_each_ingester_unless_they_are_tiny() {
    for (ingesters, shards_min, series, shards) in
        [(3, 0, 100, 1), (3, 0, 125, 3), (3, 0, 400, 3), (3, 12, 0, 12), (6, 0, 100, 6), (6, 0, 1, 1)]
    {
        let mut bench = PlannedCluster::new(&zones(ingesters), 1);
        bench.grow(GrowthRule { series_max: 1_000_000, shards_min }, series, 0);
        assert_eq!(bench.state.shard_map.shards.len(), shards, "{ingesters} ingesters");
    }
}

#[test]
fn a_voter_is_replaced_only_when_it_stays_away_and_a_majority_lives() {
    let mut bench = PlannedCluster::new(&["", "", "", ""], 4);
    let before = bench.replicas();
    bench.die(2);
    assert_eq!(bench.run(), 0, "it may come back");
    bench.lost.insert(NodeId(2));
    bench.run();
    assert_eq!(bench.replicas(), [(1, 4), (2, 0), (3, 4), (4, 4)].into(), "before: {before:?}");
    bench.die(3);
    bench.die(4);
    bench.lost.extend(nodes(&[3, 4]));
    bench.join(9, "");
    bench.join(10, "");
    assert_eq!(bench.run(), 0, "without a majority nothing can be agreed on");
}

#[test]
fn a_group_is_left_to_its_first_voters_until_it_has_had_a_leader() {
    let mut bench = PlannedCluster::new(&["", "", "", ""], 1);
    let map = ShardMap::even(vec![nodes(&[1, 2, 3])]);
    let found =
        |bench: &mut PlannedCluster, map: &ShardMap| bench.state.shard_map = std::sync::Arc::new(map.clone());
    found(&mut bench, &map);
    bench.die(1);
    bench.lost.insert(NodeId(1));
    let of_shard = |bench: &PlannedCluster| {
        let commands = bench.plan().commands;
        commands
            .into_iter()
            .any(|command| matches!(command, ControlCommand::Place { group: GroupName::Shard(_), .. }))
    };
    assert!(!of_shard(&bench), "whoever was named later could not found it");
    bench.voters.clear();
    bench.settle();
    assert!(of_shard(&bench));
}

#[test]
fn an_ingester_that_is_away_keeps_its_vote_in_the_control_group_until_an_operator_takes_it_out() {
    let mut bench = PlannedCluster::new(&["a", "b", "c"], 2);
    bench.die(2);
    assert_eq!(bench.run(), 0, "two voters, one of them away, could agree on nothing");
    let mut bench = PlannedCluster::new(&["", "", "", "", ""], 2);
    bench.die(2);
    assert_eq!(bench.run(), 0);
    bench.lost.insert(NodeId(2));
    bench.run();
    assert_eq!(bench.state.control.replicas, nodes(&[1, 2, 3, 4, 5]), "nobody can take its place");
    bench.drain(2);
    bench.run();
    assert_eq!(bench.state.control.replicas, nodes(&[1, 3, 4]), "four ingesters have three voters");
}

#[test]
fn who_drains_waits_for_one_that_may_take_its_place_soon() {
    let mut bench = PlannedCluster::new(&["", "", "", ""], 4);
    bench.die(4);
    bench.drain(1);
    bench.run();
    let of_one = bench.groups().into_iter().filter(|(_, placement)| placement.replicas.contains(&NodeId(1)));
    assert!(of_one.clone().count() > 1 && of_one.clone().all(|(_, placement)| placement.replicas.len() == 3));
    bench.lost.insert(NodeId(4));
    bench.run();
    assert!(
        bench.state.groups().all(|(_, group)| group.replicas.len() == 3),
        "the operator has left three ingesters"
    );
    bench.drain(4);
    bench.run();
    assert!(!bench.state.holds_replicas(NodeId(1)), "the others go on without both");
}

#[test]
fn a_group_that_was_rebuilt_from_one_survivor_grows_again() {
    let mut bench = PlannedCluster::new(&["", "", ""], 1);
    bench.die(2);
    bench.die(3);
    bench.lost.extend(nodes(&[2, 3]));
    bench.join(3, "");
    bench.join(4, "");
    assert_eq!(bench.run(), 0, "nobody can agree on anything");
    for (group, placement) in bench.groups() {
        let epoch = placement.epoch;
        let voters = nodes(&[1]);
        bench.state.apply(ControlCommand::ReportVoters { group, epoch, voters: voters.clone() });
        bench.voters.insert(group, voters);
    }
    bench.run();
    assert_eq!(bench.replicas(), [(1, 1), (2, 0), (3, 0), (4, 1), (5, 1)].into());
}

#[test]
fn a_lost_disk_comes_back_as_another_node_and_takes_over() {
    let mut bench = PlannedCluster::new(&["a", "b", "c"], 4);
    bench.die(2);
    let joined = bench.state.apply(ControlCommand::Join {
        name: "i1".to_owned(),
        role: MemberRole::Ingester,
        zone: "b".to_owned(),
        grpc_address: "a:1".to_owned(),
        http_address: String::new(),
        disk_id: "new".to_owned(),
        claimed: None,
    });
    assert!(matches!(joined, ControlResponse::Joined { node: NodeId(4), .. }), "{joined:?}");
    bench.run();
    assert_eq!(bench.replicas(), [(1, 4), (3, 4), (4, 4)].into());
    assert_eq!(
        bench.state.control.replicas.iter().copied().collect::<BTreeSet<_>>(),
        nodes(&[1, 3, 4]).into_iter().collect()
    );
}

#[test]
fn a_changed_zone_is_taken_over() {
    let mut bench = PlannedCluster::new(&["a", "b", "c", "c"], 3);
    bench.join(1, "a");
    bench.join(3, "b");
    bench.run();
    for shard in 1..=3 {
        let zones: BTreeSet<_> =
            bench.shard(shard).iter().map(|n| bench.state.members[n].zone.clone()).collect();
        assert_eq!(zones.len(), 3, "shard {shard}: {:?}", bench.shard(shard));
    }
}

#[test]
fn one_grows_to_three() {
    let mut bench = PlannedCluster::new(&[""], 2);
    assert_eq!(bench.run(), 0);
    bench.join(1, "");
    bench.join(2, "");
    bench.run();
    assert_eq!(bench.replicas(), [(1, 2), (2, 2), (3, 2)].into());
    assert_eq!(bench.state.control.replicas.len(), 3);
}

proptest! {
    /// Whatever joins, dies, returns and drains: the planner comes to rest, never changes a group without a live
    /// majority, and leaves no replica on an unwanted node while there are enough others.
    #[test]
    fn it_comes_to_rest_whatever_happens(events in prop::collection::vec((0..4u8, 0..9usize), 1..30)) {
        let mut bench = PlannedCluster::new(&["a", "b", "c"], 5);
        for (event, number) in events {
            let zone = ["a", "b", "c"][number % 3];
            let node = bench.state.members.values().find(|m| m.name == format!("i{number}")).map(|m| (m.node, m.live));
            match (event, node) {
                (0, Some((_, false)) | None) => drop(bench.join(number, zone)),
                (1, Some((node, true))) => bench.die(node.0),
                (2, Some((node, false))) => drop(bench.lost.insert(node)),
                (3, Some((node, true))) => bench.drain(node.0),
                _ => continue,
            }
            bench.run();
        }
        let usable = bench.state.live(MemberRole::Ingester).filter(|member| !member.draining).count();
        for (group, placement) in bench.groups().into_iter().skip(1) {
            let live = placement.replicas.iter().filter(|node| bench.state.members[node].live).count();
            if live * 2 > placement.replicas.len() && usable >= 3 {
                let draining = placement.replicas.iter().any(|node| bench.state.members[node].draining);
                prop_assert!(placement.settled && !draining, "{group}: {placement:?}");
            }
        }
    }
}

#[test]
fn groups_that_one_zone_can_stop_are_counted() {
    for (zones, expected) in [
        (["a", "b", "c"], 0),
        (["a", "b", "a"], 3), // Two shards and the control group.
        (["", "", ""], 0),
    ] {
        assert_eq!(PlannedCluster::new(&zones, 2).state.groups_sharing_zone(), expected, "{zones:?}");
    }
}

#[test]
fn a_cluster_with_one_replica_says_so_and_grows_when_the_ingesters_ask_for_three() {
    use crate::MissingRedundancy::*;

    let mut bench = PlannedCluster::new(&["a"], 2);
    let settings = bench.state.settings.as_mut().expect("it is bootstrapped");
    std::sync::Arc::make_mut(settings).replicas = 1;
    assert_eq!(bench.state.missing_redundancy(), Some(FewIngesters(1)));
    bench.join(1, "b");
    bench.join(2, "c");
    bench.run();
    assert_eq!(bench.state.missing_redundancy(), Some(FewReplicas(1)));
    for member in bench.state.members.clone().into_values() {
        let wanted = crate::WantedSettings { replicas: Some(3), ..Default::default() };
        let command =
            ControlCommand::WantSettings { node: member.node, epoch: member.epoch, wanted, at_ms: None };
        assert_eq!(bench.state.apply(command), ControlResponse::Done);
    }
    assert_eq!(bench.state.missing_redundancy(), Some(Growing(2)));
    bench.run();
    assert_eq!(bench.replicas(), [(1, 2), (2, 2), (3, 2)].into());
    assert_eq!(bench.state.missing_redundancy(), None);
}

#[test]
fn the_planner_does_not_undo_a_transfer() {
    for (ingesters, shards) in [(3, 1), (3, 3), (3, 4), (5, 5), (6, 12)] {
        let mut bench = PlannedCluster::new(&zones(ingesters), shards);
        bench.run();
        let spread = bench.state.clone();
        let mut transfers = 0;
        for (&shard, placement) in &spread.shard_map.shards {
            for &node in &placement.replicas[1..] {
                let Some(changes) = planner::plan_transfer(&spread, shard, node) else { continue };
                bench.state = spread.clone();
                for (shard, node) in changes {
                    bench.state.apply(ControlCommand::PreferLeader { shard, node });
                }
                assert_eq!(planner::plan_transfer(&bench.state, shard, node), Some(Vec::new()));
                bench.run();
                assert_eq!(bench.state.shard_map.shards[&shard].replicas[0], node, "{ingesters}, {shards}");
                transfers += 1;
            }
        }
        assert!(
            transfers == shards * 2 || ingesters > 3,
            "an exchange always helps where all hold everything"
        );
    }
}

#[test]
fn a_transfer_that_would_not_last_is_refused() {
    let mut bench = PlannedCluster::new(&zones(3), 1);
    bench.drain(2);
    assert_eq!(planner::plan_transfer(&bench.state, ShardId(1), NodeId(2)), None);
}
