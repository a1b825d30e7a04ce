//! Checks that nothing that Norn does by itself leaves it able to survive less than doing nothing would.
//!
//! Each change of a group's voters is compared with keeping them. The check counts by itself, and shares no code with the planner.

use std::collections::BTreeSet;

use cluster::{ClusterMember, ControlState, GroupName, GroupPlacement};
use model::NodeId;

/// What a set of voters survives.
#[derive(Debug)]
struct SurvivedLosses {
    /// How many more voters may fail; negative without a majority.
    nodes_now: isize,
    /// The same once those that are away have returned.
    nodes_after_return: isize,
    /// Whether any one zone may fail.
    any_zone: bool,
}

impl SurvivedLosses {
    fn count(state: &ControlState, voters: &[NodeId]) -> Self {
        let majority = voters.len() / 2 + 1;
        let members: Vec<&ClusterMember> = voters.iter().filter_map(|node| state.members.get(node)).collect();
        let live: Vec<&ClusterMember> = members.iter().copied().filter(|member| member.live).collect();
        let mut zones = members.iter().map(|member| &member.zone).filter(|zone| !zone.is_empty());
        Self {
            nodes_now: live.len().cast_signed() - majority.cast_signed(),
            nodes_after_return: members.len().cast_signed() - majority.cast_signed(),
            any_zone: zones.all(|zone| live.iter().filter(|member| member.zone != *zone).count() >= majority),
        }
    }

    fn is_less_than(&self, other: &Self) -> bool {
        self.nodes_now < other.nodes_now
            || self.nodes_after_return < other.nodes_after_return
            || (other.any_zone && !self.any_zone)
    }
}

/// The placements, by group and epoch, under which an operator was scaling in.
///
/// The planner may have decided to shrink such a group just before the operator called that off.
#[derive(Default)]
pub(crate) struct ScaleIns(BTreeSet<(GroupName, u64)>);

impl ScaleIns {
    pub(crate) fn note(&mut self, state: &ControlState) {
        if state.members.values().any(|member| member.draining) {
            self.0.extend(state.groups().map(|(group, placement)| (group, placement.epoch)));
        }
    }
}

/// Checks the changes of placement between two states, and returns their number.
///
/// # Errors
/// A description of the first change after which a group survives less.
pub(crate) fn check_changes(
    before: &ControlState,
    after: &ControlState,
    scale_ins: &ScaleIns,
) -> Result<usize, String> {
    let mut changes = 0;
    for (group, new) in after.groups() {
        let Some(old) = find_predecessor(before, after, group) else { continue };
        let is_draining = before.members.values().chain(after.members.values()).any(|member| member.draining);
        let is_scaled_in = new.replicas.len() < old.replicas.len()
            && (is_draining || scale_ins.0.contains(&(group, old.epoch)));
        // To call a change off is to do nothing.
        let keeps_voters = new.replicas == old.voters;
        if is_scaled_in || keeps_voters {
            continue;
        }
        changes += 1;
        // Members may have come or gone between the two states, and the planner may have seen either.
        let outcomes = [before, after].map(|state| {
            (SurvivedLosses::count(state, &old.replicas), SurvivedLosses::count(state, &new.replicas))
        });
        if outcomes.iter().all(|(kept, changed)| changed.is_less_than(kept)) {
            let (kept, changed) = &outcomes[1];
            return Err(format!(
                "{group} went from {:?} with {kept:?} to {:?} with {changed:?}",
                old.replicas, new.replicas
            ));
        }
    }
    Ok(changes)
}

/// Returns the placement that a group had before a change: its own, or its parent's if it was just split off.
fn find_predecessor<'a>(
    before: &'a ControlState,
    after: &ControlState,
    group: GroupName,
) -> Option<&'a GroupPlacement> {
    match (before.placement(group), group) {
        (Some(old), _) => (old.epoch != after.placement(group)?.epoch).then_some(old),
        (None, GroupName::Shard(shard)) => {
            before.shard_map.shards.get(&after.shard_map.origins.get(&shard)?.parent)
        }
        (None, GroupName::Control) => None,
    }
}

#[cfg(test)]
mod tests {
    use cluster::{ClusterSettings, ControlCommand, MemberRole};

    use super::*;

    /// Checks a change of the control group, in a cluster of three zones whose node 2 is down.
    fn check(ingesters: u64, old: &[u64], new: &[u64]) -> Result<usize, String> {
        let mut before = ControlState::newest();
        before
            .apply(ControlCommand::Establish { settings: ClusterSettings::default(), ingesters: Vec::new() });
        for number in 0..ingesters {
            before.apply(ControlCommand::Join {
                name: number.to_string(),
                role: MemberRole::Ingester,
                zone: (number % 3).to_string(),
                grpc_address: String::new(),
                http_address: String::new(),
                disk_id: number.to_string(),
                claimed: None,
            });
        }
        before.apply(ControlCommand::Expire { node: NodeId(2), epoch: before.members[&NodeId(2)].epoch });
        before.control = GroupPlacement::first(old.iter().copied().map(NodeId).collect());
        let mut after = before.clone();
        let replicas = new.iter().copied().map(NodeId).collect();
        after.apply(ControlCommand::Place { group: GroupName::Control, epoch: 0, replicas });
        check_changes(&before, &after, &ScaleIns::default())
    }

    /// The changes are those that release 0.5.0 logs once node 2 has been down for `replace_after`.
    #[test]
    fn the_planner_of_0_5_0_breaks_the_promise() {
        check(3, &[1, 2, 3], &[1, 3]).expect_err("the return of node 2 no longer helps");
        check(5, &[1, 2, 3, 4, 5], &[1, 3, 4, 5]).expect_err("the return of node 2 no longer helps");
    }

    #[test]
    fn an_exchange_keeps_the_promise_unless_it_is_for_a_dead_node_or_a_shared_zone() {
        assert_eq!(check(6, &[1, 2, 3], &[1, 5, 3]), Ok(1));
        check(6, &[1, 5, 3], &[1, 2, 3]).expect_err("node 2 is down");
        check(6, &[1, 5, 3], &[1, 4, 3]).expect_err("nodes 1 and 4 share a zone");
    }
}
