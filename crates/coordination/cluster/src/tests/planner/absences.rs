//! What the planner does while ingesters stay away, and what the cluster says about it.

use std::time::Duration;

use super::*;
use crate::ReplicaFault;
use crate::planner::{HungDisks, PlacementObstacle};

#[test]
fn a_lost_voter_without_a_successor_stays_in_every_group_and_is_named() {
    let mut bench = PlannedCluster::new(&zones(3), 2);
    bench.lose(&[2]);
    bench.run();
    for (group, placement) in bench.state.groups() {
        assert!(placement.voters.contains(&NodeId(2)), "{group}");
        assert_eq!(bench.plan().waiting[&group], PlacementObstacle::NoIngester);
    }
    let lost = bench.state.lost_redundancy(&|_, _| None).expect("one of three is down");
    assert_eq!(
        lost.to_string(),
        "i1 is down; one more loss would stop all rules and alerts (the control group), and writes and queries (shard 1, shard 2)"
    );
    assert_eq!(bench.state.missing_redundancy(), Some(crate::MissingRedundancy::Lost(lost)));
    bench.join(1, "b");
    assert_eq!(bench.state.missing_redundancy(), None);
}

#[test]
fn no_redundancy_is_lost_by_a_drain_or_after_a_rebuild() {
    let mut bench = PlannedCluster::new(&zones(5), 5);
    bench.lose(&[1]);
    assert!(bench.state.lost_redundancy(&|_, _| None).is_some());
    bench.run();
    assert_eq!(bench.state.lost_redundancy(&|_, _| None), None, "four of five voters can spare one");
    bench.drain(2);
    assert_eq!(bench.state.lost_redundancy(&|_, _| None), None);
    bench.run();
    bench.die(2);
    assert_eq!(bench.state.lost_redundancy(&|_, _| None), None);
}

#[test]
fn a_control_group_that_an_earlier_release_has_shrunk_grows_back() {
    for (ingesters, shrunk) in [(3, nodes(&[1, 3])), (5, nodes(&[1, 3, 5]))] {
        let mut bench = PlannedCluster::new(&zones(ingesters), 1);
        bench.lose(&[2]);
        let epoch = bench.state.control.epoch;
        bench.state.apply(ControlCommand::Place {
            group: GroupName::Control,
            epoch,
            replicas: shrunk.clone(),
        });
        bench.settle();
        bench.run();
        assert_eq!(bench.state.control.voters, shrunk, "a fourth voter would be of no use");
        if ingesters == 3 {
            let lost = bench.state.lost_redundancy(&|_, _| None).expect("one of three is down").to_string();
            assert!(lost.contains("the control group"), "{lost}");
        }
        bench.join(1, "b");
        bench.run();
        assert_eq!(bench.state.control.voters.len(), ingesters);
    }
}

#[test]
fn the_control_group_does_not_grow_into_a_majority_in_one_zone() {
    let mut bench = PlannedCluster::new(&zones(3), 1);
    bench.join(3, "a");
    bench.join(4, "a");
    bench.run();
    assert_eq!(bench.state.control.voters, nodes(&[1, 2, 3]));
    bench.join(5, "b");
    bench.run();
    assert_eq!(bench.state.control.voters, nodes(&[1, 2, 3, 4, 6]));
}

#[test]
fn changes_that_wait_for_a_lost_node_are_called_off() {
    let mut bench = PlannedCluster::new(&zones(3), 8);
    bench.join(3, "a");
    bench.drain(1);
    for command in bench.plan().commands {
        bench.state.apply(command);
    }
    bench.lose(&[4]);
    for command in bench.plan().commands {
        bench.state.apply(command);
    }
    for (group, placement) in bench.state.groups() {
        assert_eq!(placement.replicas, placement.voters, "{group}");
    }
}

proptest! {
    #[test]
    fn without_an_operator_no_group_loses_a_voter_or_a_live_one(
        ingesters in 3..8usize,
        has_zones: bool,
        events in prop::collection::vec(0..8usize, 1..16),
    ) {
        let zones = if has_zones { zones(ingesters) } else { vec![""; ingesters] };
        let mut bench = PlannedCluster::new(&zones, 4);
        for number in events.into_iter().map(|number| number % ingesters) {
            if bench.state.is_live(NodeId(number as u64 + 1)) {
                bench.lose(&[number as u64 + 1]);
            } else {
                bench.join(number, zones[number]);
            }
            let before = bench.groups();
            bench.run();
            let count_live = |voters: &[NodeId]| voters.iter().filter(|node| bench.state.is_live(**node)).count();
            for ((group, old), (_, new)) in before.iter().zip(bench.state.groups()) {
                prop_assert_eq!(new.voters.len(), old.voters.len(), "{}", group);
                prop_assert!(count_live(&new.voters) >= count_live(&old.voters), "{group}");
            }
        }
    }
}

#[test]
fn a_live_ingester_whose_replicas_do_not_work_is_named_with_its_fault() {
    let mut bench = PlannedCluster::new(&zones(3), 1);
    bench.die(1);
    let find_fault =
        |group, node| (group != GroupName::Control && node == NodeId(2)).then_some(ReplicaFault::Behind);
    assert_eq!(
        bench.state.lost_redundancy(&find_fault).expect("two of three do not work").to_string(),
        "i0 is down, and i1 lacks entries, which has stopped writes and queries (shard 1); \
         one more loss would stop all rules and alerts (the control group)"
    );
}

/// Returns the voters of all groups once the planner has nothing left to do about these hung disks.
fn voters_beside_hung_disks(ingesters: usize, hung: &[u64], seconds: u64) -> [Vec<Vec<NodeId>>; 2] {
    let mut bench = PlannedCluster::new(&zones(ingesters), 4);
    bench.run();
    let list_voters = |bench: &PlannedCluster| {
        let groups = bench.groups().into_iter();
        groups.map(|(_, group)| Vec::from_iter(BTreeSet::from_iter(group.voters))).collect()
    };
    let before = list_voters(&bench);
    let durations = nodes(hung).into_iter().map(|node| (node, Duration::from_secs(seconds))).collect();
    let disks = HungDisks { durations: &durations, replace_after: Duration::from_secs(300) };
    for _ in 0..20 {
        for command in disks.plan(&bench.state, &bench.rooms(), &|_| false).commands {
            assert_eq!(bench.state.apply(command), ControlResponse::Done);
        }
        bench.settle();
    }
    [before, list_voters(&bench)]
}

#[test]
fn the_replicas_of_a_hung_disk_are_rebuilt_only_late_and_while_most_disks_work() {
    let [_, after] = voters_beside_hung_disks(4, &[2], 330);
    assert_eq!(after, vec![nodes(&[1, 3, 4]); 5]);
    for (ingesters, hung, seconds, why) in [
        (4, &[2][..], 329, "the alarm comes first"),
        (3, &[2], 9000, "there is no spare ingester"),
        (4, &[2, 3], 9000, "half of the disks hang"),
        (6, &[1, 2, 3, 4, 5, 6], 9000, "all disks hang"),
    ] {
        let [before, after] = voters_beside_hung_disks(ingesters, hung, seconds);
        assert_eq!(after, before, "{why}");
    }
}
