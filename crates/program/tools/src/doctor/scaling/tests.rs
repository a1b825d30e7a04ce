//! Removals and numbers of ingesters in three zones.

use cluster::command::FirstIngester;
use cluster::room::{Footprint, IngesterRoom};
use cluster::{ClusterSettings, ShardMap};
use model::NodeId;
use seeded_random::{RandomNumbers, choose_seed};

use super::*;

const MIB: u64 = 1 << 20;
const GIB: u64 = 1 << 30;

fn bootstrap(ingesters: u64, shards: u32) -> ControlState {
    let mut state = ControlState::default();
    let first = (0..ingesters).map(|ordinal| FirstIngester {
        node: NodeId(ordinal + 1),
        name: format!("db-{ordinal}"),
        grpc_address: String::new(),
    });
    let settings = ClusterSettings { shards, replicas: 3, ..ClusterSettings::default() };
    state.apply(ControlCommand::Establish { settings, ingesters: first.collect() });
    for ordinal in 0..ingesters {
        state.apply(ControlCommand::Join {
            name: format!("db-{ordinal}"),
            role: MemberRole::Ingester,
            zone: format!("zone-{}", ordinal % 3),
            grpc_address: String::new(),
            http_address: String::new(),
            disk_id: format!("disk-{ordinal}"),
            claimed: None,
        });
    }
    let live: Vec<_> = state.live(MemberRole::Ingester).collect();
    let map = ShardMap::even(planner::place(shards as usize, 3, &live));
    state.apply(ControlCommand::PlaceShards { map });
    for report in list_pending_reports(&state) {
        state.apply(report);
    }
    state
}

/// Returns the reports of ingesters with this much memory for heads. `sizes` has those of the shards.
fn report_rooms(state: &ControlState, memory_bytes: u64, sizes: &[u64]) -> RoomReports {
    let mut rooms = RoomReports::new();
    for member in state.live(MemberRole::Ingester) {
        let mut replicas = BTreeMap::new();
        for ((shard, placement), &bytes) in state.shard_map.shards.iter().zip(sizes) {
            if placement.replicas.contains(&member.node) {
                replicas.insert(*shard, Footprint { memory_bytes: bytes, disk_bytes: bytes });
            }
        }
        let capacity = Footprint { memory_bytes, disk_bytes: 100 * memory_bytes };
        rooms.insert(member.node, IngesterRoom { capacity, replicas });
    }
    rooms
}

fn describe(finding: Finding) -> String {
    match finding {
        Finding::Passed(text) => format!("ok {text}"),
        Finding::Warning(text) => format!("warn {text}"),
        Finding::Failure(text) | Finding::Refusal(text) => format!("FAIL {text}"),
    }
}

#[test]
fn a_removal_passes_if_its_replicas_are_known_to_fit_and_to_move_in_time() {
    let state = bootstrap(6, 12);
    for (replicas, memory_bytes, percent, verdict, text) in [
        (4, Some(GIB), 52, "FAIL", "db-4, db-5 do not fit"),
        (5, Some(GIB), 60, "FAIL", "give them more memory"),
        (3, Some(GIB), 40, "FAIL", "db-3, db-4, db-5 do not fit"),
        (4, Some(GIB), 30, "ok", "db-4, db-5 fit"),
        (3, Some(GIB), 30, "ok", "db-3, db-4, db-5 fit"),
        (3, Some(16 * GIB), 30, "FAIL", "run norn drain"),
        (5, Some(64 * GIB), 30, "ok", "db-5 fit"),
        (3, None, 0, "FAIL", "run norn drain"),
        (5, None, 0, "warn", "not known"),
    ] {
        // Each ingester holds six shards.
        let rooms = memory_bytes.map(|bytes| report_rooms(&state, bytes, &[bytes * percent / 600; 12]));
        let leaving = PlannedSet { name: "db", replicas }.list_leaving(&state);
        let said = describe(check_removal(&state, &rooms.unwrap_or_default(), &leaving));
        assert!(said.starts_with(verdict) && said.contains(text), "to {replicas} at {percent} %: {said}");
    }
    assert!(PlannedSet { name: "db", replicas: 6 }.list_leaving(&state).is_empty());
    assert!(PlannedSet { name: "other", replicas: 3 }.list_leaving(&state).is_empty());
}

#[test]
fn a_removal_that_passes_keeps_every_majority_in_whatever_order_replicas_move() {
    let seed = choose_seed(1);
    let mut random = RandomNumbers::new(seed);
    let mut passed = 0;
    for case in 0..400 {
        let ingesters = random.between(4, 9) as u64;
        let shards = random.between(ingesters as i64, 16) as u64;
        let state = bootstrap(ingesters, shards as u32);
        let mean_bytes = random.between(100, 600) as u64 * MIB * ingesters / (3 * shards);
        let sizes: Vec<u64> =
            (0..shards).map(|_| mean_bytes * random.between(95, 105) as u64 / 100).collect();
        let rooms = report_rooms(&state, GIB, &sizes);
        let replicas = 3 + random.below(ingesters as usize - 3) as u32;
        let leaving = PlannedSet { name: "db", replicas }.list_leaving(&state);
        if predict_drain(&state, &rooms, &leaving).is_err() {
            continue;
        }
        passed += 1;
        let drained = drain_in_random_order(state.clone(), &rooms, &leaving, &mut random);
        for (group, placement) in drained.groups() {
            let lost = leaving.iter().filter(|member| placement.voters.contains(&member.node)).count();
            assert!(lost * 2 < placement.voters.len(), "seed {seed}, case {case}: {group} stops");
        }
    }
    assert!((100..350).contains(&passed), "{passed} cases passed, so the sizes miss the limit");
}

/// Lets the pods begin their drains, and the groups finish their changes, at random times.
fn drain_in_random_order(
    mut state: ControlState,
    rooms: &RoomReports,
    leaving: &[&ClusterMember],
    random: &mut RandomNumbers,
) -> ControlState {
    let mut pending: Vec<_> =
        leaving.iter().map(|member| ControlCommand::Drain { node: member.node, draining: true }).collect();
    loop {
        for command in pending.extract_if(.., |_| random.percent(70)).collect::<Vec<_>>() {
            state.apply(command);
        }
        let commands = planner::plan(&state, rooms, &|_| false).commands;
        let reports = list_pending_reports(&state);
        if pending.is_empty() && commands.is_empty() && reports.is_empty() {
            return state;
        }
        for command in commands.into_iter().chain(reports.into_iter().filter(|_| random.percent(40))) {
            state.apply(command);
        }
    }
}

#[test]
fn only_a_multiple_of_three_zones_gives_room() {
    for (ingesters, expected) in [(3, None), (5, Some("than 3")), (6, None), (7, Some("such as 9"))] {
        for finding in [check_spread(&bootstrap(ingesters, 6)), check_planned_count(ingesters as usize, 3, 3)]
        {
            let said = finding.map(describe);
            assert_eq!(said.is_some(), expected.is_some(), "{ingesters}: {said:?}");
            assert!(said.unwrap_or_default().contains(expected.unwrap_or_default()), "{ingesters}");
        }
    }
    for zones in [0, 1, 2, 4] {
        assert!(
            check_planned_count(5, zones, 3).is_none(),
            "in {zones} zones, none holds exactly one replica"
        );
    }
}
