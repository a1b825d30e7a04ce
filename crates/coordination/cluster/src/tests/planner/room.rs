//! Replicas are rebuilt, moved and split off only where they fit.

use super::*;
use crate::planner::PlacementObstacle;

fn mebibytes(memory: u64, disk: u64) -> Footprint {
    Footprint { memory_bytes: memory << 20, disk_bytes: disk << 20 }
}

/// Returns a cluster in three zones whose ingesters, also later ones, have 100 MiB of memory and of disk.
fn limited_cluster(ingesters: usize, shards: u32, replica_size: Footprint) -> PlannedCluster {
    let capacities = (1..10).map(|node| (NodeId(node), mebibytes(100, 100))).collect();
    PlannedCluster { capacities, replica_size, ..PlannedCluster::new(&zones(ingesters), shards) }
}

#[test]
fn a_lost_zone_is_rebuilt_as_far_as_there_is_room() {
    for (size, replicas, shortage) in [
        (mebibytes(7, 7), 9, None),
        (mebibytes(9, 1), 7, Some("72 of its 100 MiB of memory")),
        (mebibytes(12, 1), 6, Some("84 of its 100 MiB of memory")),
        (mebibytes(1, 12), 6, Some("84 of its 100 MiB of disk")),
    ] {
        let mut bench = limited_cluster(6, 12, size);
        bench.lose(&[3, 6]);
        bench.run();
        assert_eq!([1, 2, 4, 5].map(|node| bench.replicas()[&node]), [replicas; 4], "{size:?}");
        let mut waiting = bench.plan().waiting;
        waiting.remove(&GroupName::Control);
        assert_eq!(waiting.len(), 36 - 4 * replicas);
        for obstacle in waiting.values() {
            assert!(shortage.is_some_and(|text| obstacle.to_string().contains(text)), "{obstacle}");
        }
    }
}

#[test]
fn the_successor_of_an_ingester_takes_as_much_as_its_peers_unless_it_is_smaller() {
    for (capacity, replicas) in [(mebibytes(99, 99), 3), (mebibytes(50, 100), 1), (mebibytes(100, 50), 1)] {
        let mut bench = limited_cluster(3, 3, mebibytes(30, 30));
        bench.lose(&[3]);
        let successor = bench.join(3, "c");
        bench.capacities.insert(successor, capacity);
        bench.run();
        assert_eq!(bench.replicas()[&successor.0], replicas, "{capacity:?}");
    }
}

#[test]
fn neither_balance_nor_a_drain_overfills_a_small_ingester() {
    let mut bench = limited_cluster(3, 8, mebibytes(5, 5));
    let small = bench.join(3, "a");
    bench.capacities.insert(small, mebibytes(10, 100));
    bench.run();
    assert_eq!((bench.replicas()[&small.0], bench.plan().waiting.len()), (1, 0));
    bench.drain(1);
    bench.run();
    assert_eq!(bench.replicas(), [(1, 7), (2, 8), (3, 8), (4, 1)].into());
    assert_eq!(bench.plan().waiting.len(), 7);
}

#[test]
fn a_new_leader_places_nothing_before_it_has_the_reports() {
    let mut bench = limited_cluster(4, 1, mebibytes(1, 1));
    bench.lose(&[1]);
    for silent in nodes(&[2, 4]) {
        let mut rooms = bench.rooms();
        rooms.remove(&silent);
        let plan = planner::plan(&bench.state, &rooms, &|_| true);
        assert_eq!(plan.waiting, [(GroupName::Shard(ShardId(1)), PlacementObstacle::RoomUnknown)].into());
        assert_eq!(
            planner::place_child(&bench.state, &rooms, ShardId(1)),
            Err(PlacementObstacle::RoomUnknown)
        );
    }
}

#[test]
fn a_split_needs_room_beside_its_parent_and_the_shards_that_are_still_empty() {
    let mut bench = limited_cluster(3, 1, mebibytes(40, 1));
    let parent = ShardId(1);
    let shard = ShardId(2);
    let replicas = planner::place_child(&bench.state, &bench.rooms(), parent).expect("60 MiB fit");
    bench.state.apply(ControlCommand::SplitShard { parent, shard, replicas });
    bench.state.apply(ControlCommand::BeginShard { shard, from_ms: TimestampMs(1000) });
    for parent in [parent, shard] {
        let obstacle = planner::place_child(&bench.state, &bench.rooms(), parent).expect_err("no room");
        assert!(obstacle.to_string().contains("70 of its 100 MiB"), "{obstacle}");
    }
    for (number, zone) in [(3, "a"), (4, "a"), (5, "b")] {
        bench.join(number, zone);
    }
    planner::place_child(&bench.state, &bench.rooms(), parent).expect_err("it would not survive zone a");
    bench.join(6, "c");
    assert_eq!(planner::place_child(&bench.state, &bench.rooms(), parent), Ok(nodes(&[4, 6, 7])));
}
