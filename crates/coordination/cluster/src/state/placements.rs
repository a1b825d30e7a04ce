//! Changes of placements by the planner, by the groups' leaders, and by operators.

use std::sync::Arc;

use model::{NodeId, ShardId};

use super::{ControlState, StateError};
use crate::{ControlResponse, GroupName, GroupPlacement, ShardMap};

impl ControlState {
    /// Returns all Raft groups, the control group first.
    pub fn groups(&self) -> impl Iterator<Item = (GroupName, &GroupPlacement)> {
        let shards = self.shard_map.shards.iter().map(|(id, shard)| (GroupName::Shard(*id), shard));
        [(GroupName::Control, &self.control)].into_iter().chain(shards)
    }

    /// Returns how many groups have two replicas in one availability zone, whose loss may stop them. Ignores members
    /// without a zone.
    pub fn groups_sharing_zone(&self) -> usize {
        let shares_zone = |placement: &&GroupPlacement| {
            let members = placement.replicas.iter().filter_map(|node| self.members.get(node));
            let mut zones: Vec<&str> =
                members.map(|member| member.zone.as_str()).filter(|zone| !zone.is_empty()).collect();
            zones.sort_unstable();
            zones.windows(2).any(|pair| pair[0] == pair[1])
        };
        self.shard_map.shards.values().chain([&self.control]).filter(shares_zone).count()
    }

    /// Sets the first placement of all shards.
    pub(super) fn place_shards(&mut self, map: ShardMap) -> Result<ControlResponse, StateError> {
        if !self.shard_map.may_become(&map) {
            return Err(StateError::Conflict("the shards are placed already".to_owned()));
        }
        self.shard_map = Arc::new(map);
        Ok(ControlResponse::Done)
    }

    pub(super) fn place(
        &mut self,
        group: GroupName,
        epoch: u64,
        replicas: Vec<NodeId>,
    ) -> Result<ControlResponse, StateError> {
        self.placement_mut(group, epoch)?.change(replicas);
        Ok(ControlResponse::Done)
    }

    pub(super) fn report_voters(
        &mut self,
        group: GroupName,
        epoch: u64,
        voters: Vec<NodeId>,
    ) -> Result<ControlResponse, StateError> {
        self.placement_mut(group, epoch)?.report(voters);
        Ok(ControlResponse::Done)
    }

    pub(super) fn prefer_leader(
        &mut self,
        shard: ShardId,
        node: NodeId,
    ) -> Result<ControlResponse, StateError> {
        let placement = Arc::make_mut(&mut self.shard_map).shards.get_mut(&shard);
        let preferred = placement.is_some_and(|placement| placement.prefer(node));
        let refusal = || StateError::Conflict(format!("node {node} does not vote on shard {shard}"));
        preferred.then_some(ControlResponse::Done).ok_or_else(refusal)
    }

    /// Changes the owners of slots.
    pub(super) fn edit_shards(
        &mut self,
        change: impl FnOnce(&mut ShardMap) -> Result<(), StateError>,
    ) -> Result<ControlResponse, StateError> {
        change(Arc::make_mut(&mut self.shard_map)).map(|()| ControlResponse::Done)
    }

    /// Returns a group's placement, if it has this epoch.
    fn placement_mut(&mut self, group: GroupName, epoch: u64) -> Result<&mut GroupPlacement, StateError> {
        let placement = match group {
            GroupName::Control => Some(&mut self.control),
            GroupName::Shard(shard) => Arc::make_mut(&mut self.shard_map).shards.get_mut(&shard),
        };
        let current = placement.filter(|placement| placement.epoch == epoch);
        current
            .ok_or_else(|| StateError::Fenced(format!("{group} has no placement of epoch {epoch} any more")))
    }
}
