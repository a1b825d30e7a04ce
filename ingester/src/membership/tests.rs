//! The steps that a leader chooses.

use cluster::command::FirstIngester;
use cluster::{ClusterSettings, ControlResponse, ShardMap};
use model::ShardId;

use super::*;

fn nodes(ids: &[u64]) -> BTreeSet<NodeId> {
    ids.iter().copied().map(NodeId).collect()
}

/// Five ingesters, of which 1 to 3 hold shard 1.
pub(crate) fn state() -> ControlState {
    let mut state = ControlState::default();
    let settings = ClusterSettings {
        name: String::new(),
        uuid: String::new(),
        external_labels: Default::default(),
        block_duration_ms: 1,
        out_of_order_window_ms: 0,
        shards: 1,
        replicas: 3,
        exemplars_max: 0,
        bootstrap_level: cluster::ClusterLevel::NEWEST,
        out_of_order_is_set: false,
        earlier_labels: None,
    };
    let first =
        |node| FirstIngester { node: NodeId(node), name: node.to_string(), grpc_address: String::new() };
    state.apply(ControlCommand::Establish { settings, ingesters: (1..=3).map(first).collect() });
    for node in 1..=5u64 {
        let joined = state.apply(ControlCommand::Join {
            name: node.to_string(),
            role: MemberRole::Ingester,
            zone: String::new(),
            grpc_address: String::new(),
            http_address: String::new(),
            disk_id: node.to_string(),
            claimed: None,
        });
        assert!(matches!(joined, ControlResponse::Joined { node: given, .. } if given == NodeId(node)));
    }
    let replicas = vec![nodes(&[1, 2, 3]).into_iter().collect()];
    state.apply(ControlCommand::PlaceShards { map: ShardMap::even(replicas) });
    state
}

const SHARD: GroupName = GroupName::Shard(ShardId(1));

fn next(
    state: &ControlState,
    name: GroupName,
    voters: &[u64],
    learners: &[u64],
    behind: &[u64],
) -> MembershipStep {
    let members =
        GroupMembers { voters: nodes(voters), learners: nodes(learners), ..GroupMembers::default() };
    let lag = |node: NodeId| Some(if behind.contains(&node.0) { 1000 } else { 0 });
    let fitness = &|_| Fitness::Well;
    GroupView {
        name,
        node: NodeId(1),
        state,
        members: &members,
        lag: &lag,
        fitness,
        slow_disks: &[],
        disk_is_full: false,
    }
    .next(true)
}

pub(crate) fn report(state: &mut ControlState, epoch: u64, voters: &[u64]) {
    let voters = nodes(voters).into_iter().collect();
    assert_eq!(
        state.apply(ControlCommand::ReportVoters { group: SHARD, epoch, voters }),
        ControlResponse::Done
    );
}

fn place(state: &mut ControlState, group: GroupName, replicas: &[u64]) {
    let epoch = state.placement(group).expect("placed").epoch;
    let replicas = replicas.iter().copied().map(NodeId).collect();
    assert_eq!(state.apply(ControlCommand::Place { group, epoch, replicas }), ControlResponse::Done);
}

#[test]
fn a_voter_is_replaced_step_by_step() {
    let mut state = state();
    assert_eq!(next(&state, SHARD, &[1, 2, 3], &[], &[]), MembershipStep::Report(0));
    report(&mut state, 0, &[1, 2, 3]);
    assert_eq!(next(&state, SHARD, &[1, 2, 3], &[], &[]), MembershipStep::Rest);
    place(&mut state, SHARD, &[1, 2, 4]);
    assert_eq!(next(&state, SHARD, &[1, 2, 3], &[], &[]), MembershipStep::AddLearner(NodeId(4)));
    assert_eq!(next(&state, SHARD, &[1, 2, 3], &[4], &[4]), MembershipStep::Wait);
    assert_eq!(next(&state, SHARD, &[1, 2, 3], &[4], &[]), MembershipStep::ChangeVoters(nodes(&[1, 2, 4])));
    assert_eq!(next(&state, SHARD, &[1, 2, 4], &[], &[]), MembershipStep::Report(1));
    place(&mut state, SHARD, &[1, 2, 5]);
    assert_eq!(
        next(&state, SHARD, &[1, 2, 3], &[4, 5], &[]),
        MembershipStep::ChangeVoters(nodes(&[1, 2, 5]))
    );
    assert_eq!(
        next(&state, SHARD, &[1, 2, 5], &[4], &[]),
        MembershipStep::RemoveLearner(NodeId(4)),
        "it was not needed"
    );
}

#[test]
fn a_survivor_that_was_made_the_only_voter_says_so() {
    let mut state = state();
    report(&mut state, 0, &[1, 2, 3]);
    assert_eq!(next(&state, SHARD, &[1], &[2, 3], &[2, 3]), MembershipStep::Report(0));
    report(&mut state, 0, &[1]);
    assert_eq!(next(&state, SHARD, &[1], &[2, 3], &[2, 3]), MembershipStep::Wait);
}

#[test]
fn voters_are_changed_only_while_most_of_the_new_ones_answer() {
    let mut state = state();
    place(&mut state, SHARD, &[1, 2]);
    assert_eq!(next(&state, SHARD, &[1, 2, 3], &[], &[2]), MembershipStep::Report(1));
    assert_eq!(next(&state, SHARD, &[1, 2, 3], &[], &[3]), MembershipStep::ChangeVoters(nodes(&[1, 2])));
}

#[test]
fn who_leaves_gives_way_first() {
    let mut state = state();
    place(&mut state, SHARD, &[4, 2, 3]);
    assert_eq!(next(&state, SHARD, &[1, 2, 3], &[4], &[2, 4]), MembershipStep::GiveWay(NodeId(3)));
    assert_eq!(
        next(&state, SHARD, &[1], &[2, 3, 4], &[]),
        MembershipStep::ChangeVoters(nodes(&[2, 3, 4])),
        "nobody else can"
    );
    assert_eq!(
        next(&state, SHARD, &[2, 3, 4], &[], &[]),
        MembershipStep::Wait,
        "it is out, and leads a moment more"
    );
}

#[test]
fn every_ingester_learns_the_control_state() {
    let state = state();
    assert_eq!(next(&state, GroupName::Control, &[1, 2, 3], &[], &[]), MembershipStep::AddLearner(NodeId(4)));
    assert_eq!(
        next(&state, GroupName::Control, &[1, 2, 3], &[4], &[]),
        MembershipStep::AddLearner(NodeId(5))
    );
    assert_eq!(next(&state, GroupName::Control, &[1, 2, 3], &[4, 5], &[4, 5]), MembershipStep::Report(0));
}

#[test]
fn a_full_disk_leads_no_more() {
    let state = state();
    let members =
        GroupMembers { voters: nodes(&[1, 2, 3]), learners: nodes(&[4]), ..GroupMembers::default() };
    let next = |behind: &[u64]| {
        let lag = |node: NodeId| (!behind.contains(&node.0)).then_some(0);
        let name = SHARD;
        let node = NodeId(1);
        let fitness = &|_| Fitness::Well;
        GroupView {
            name,
            node,
            state: &state,
            members: &members,
            lag: &lag,
            fitness,
            slow_disks: &[],
            disk_is_full: true,
        }
        .next(false)
    };
    assert_eq!(next(&[]), MembershipStep::GiveWay(NodeId(2)));
    assert_eq!(next(&[2]), MembershipStep::GiveWay(NodeId(3)));
    assert_eq!(next(&[2, 3]), MembershipStep::Wait, "a learner cannot lead");
}

#[test]
fn leadership_leaves_a_slow_node_at_once_and_returns_only_to_a_well_one() {
    use Fitness::{Recovering, Slow, Unreachable, Well};
    let state = state();
    let members = GroupMembers { voters: nodes(&[1, 2, 3]), ..GroupMembers::default() };
    for (name, fitness, may_give_way, expected) in [
        (SHARD, [Slow, Well, Well], false, Some(3)),
        (SHARD, [Slow, Well, Recovering], false, Some(2)),
        (SHARD, [Slow, Recovering, Recovering], false, Some(3)),
        (SHARD, [Slow, Well, Unreachable], true, None),
        (SHARD, [Well, Unreachable, Well], true, Some(3)),
        (SHARD, [Slow, Slow, Unreachable], true, None),
        (SHARD, [Well, Well, Recovering], true, None),
        (SHARD, [Well, Well, Well], true, Some(3)),
        (GroupName::Control, [Slow, Well, Recovering], false, Some(2)),
    ] {
        let of_node = &|node: NodeId| fitness[node.0 as usize - 1];
        let lag = &|_| Some(0);
        let node = NodeId(1);
        let view = GroupView {
            name,
            node,
            state: &state,
            members: &members,
            lag,
            fitness: of_node,
            slow_disks: &[],
            disk_is_full: false,
        };
        assert_eq!(view.successor(&[3, 1, 2].map(NodeId), may_give_way), expected.map(NodeId), "{fitness:?}");
    }
}

#[test]
fn the_first_live_replica_that_stays_leads() {
    let mut state = state();
    report(&mut state, 0, &[1, 2, 3]);
    place(&mut state, SHARD, &[3, 2, 1]);
    assert_eq!(
        next(&state, SHARD, &[1, 2, 3], &[], &[3]),
        MembershipStep::Rest,
        "not before it has caught up"
    );
    assert_eq!(next(&state, SHARD, &[1, 2, 3], &[], &[]), MembershipStep::GiveWay(NodeId(3)));
    state.apply(ControlCommand::Drain { node: NodeId(3), draining: true });
    assert_eq!(next(&state, SHARD, &[1, 2, 3], &[], &[]), MembershipStep::GiveWay(NodeId(2)));
    let epoch = state.members[&NodeId(2)].epoch;
    state.apply(ControlCommand::Expire { node: NodeId(2), epoch });
    assert_eq!(next(&state, SHARD, &[1, 2, 3], &[], &[]), MembershipStep::Rest);
}

#[test]
fn no_leader_gives_way_by_choice_while_the_majority_has_slow_disks() {
    use Fitness::{Slow, Well};
    let state = state();
    let members = GroupMembers { voters: nodes(&[1, 2, 3]), ..GroupMembers::default() };
    for (own_fitness, slow, expected) in [
        (Well, &[1, 2, 3][..], None),
        (Slow, &[1, 2, 3], None),
        (Well, &[1, 2], None),
        (Well, &[2], Some(3)),
        (Slow, &[1], Some(3)),
    ] {
        let node = NodeId(1);
        let view = GroupView {
            name: SHARD,
            node,
            state: &state,
            members: &members,
            lag: &|_| Some(0),
            fitness: &|other| if other == node { own_fitness } else { Well },
            slow_disks: &Vec::from_iter(nodes(slow)),
            disk_is_full: false,
        };
        assert_eq!(view.successor(&[3, 1, 2].map(NodeId), true), expected.map(NodeId), "{slow:?}");
    }
}
