//! Plans an operator's choice of a shard's leader, so that spreading the leaders does not undo it.

use model::{NodeId, ShardId};

use super::{PlacementPlan, PlacementPlanner, count_shards_led};
use crate::room::RoomReports;
use crate::{ControlCommand, ControlState};

/// Returns the preferred leaders to set, in this order, so that `node` stays the preferred leader of `shard`. If `node`
/// would lead too many shards, it first gives another shard away. The list is empty once nothing is left to do. Returns
/// `None` if no such exchange helps.
pub fn plan_transfer(state: &ControlState, shard: ShardId, node: NodeId) -> Option<Vec<(ShardId, NodeId)>> {
    let map = &state.shard_map;
    let mut exchanges = Vec::new();
    for (id, other) in &map.shards {
        if *id != shard && other.replicas.first() == Some(&node) {
            exchanges.extend(other.replicas[1..].iter().map(|successor| (*id, *successor)));
        }
    }
    exchanges.retain(|(_, successor)| state.is_live(*successor));
    exchanges.sort_by_key(|(_, successor)| count_shards_led(map, *successor));
    let transfer = (find_preferred(state, shard) != Some(node)).then_some((shard, node));
    let choices = std::iter::once(None).chain(exchanges.into_iter().map(Some));
    let mut plans = choices.map(|exchange| exchange.into_iter().chain(transfer).collect::<Vec<_>>());
    plans.find(|changes| find_preferred(&predict_spread(state, changes), shard) == Some(node))
}

fn find_preferred(state: &ControlState, shard: ShardId) -> Option<NodeId> {
    state.shard_map.shards.get(&shard)?.replicas.first().copied()
}

/// Returns the state after these changes, once the planner has spread the leaders again.
fn predict_spread(state: &ControlState, changes: &[(ShardId, NodeId)]) -> ControlState {
    let mut state = state.clone();
    for &(shard, node) in changes {
        state.apply(ControlCommand::PreferLeader { shard, node });
    }
    // Each round leaves the leaders more even, and one round nearly always suffices.
    for _ in 0..state.shard_map.shards.len() {
        let mut plan = PlacementPlan::default();
        PlacementPlanner::new(&state, &RoomReports::new(), &|_| false).spread_leaders(&mut plan);
        if plan.commands.is_empty() {
            break;
        }
        for command in plan.commands {
            state.apply(command);
        }
    }
    state
}
