//! Members of the control state: joining, leaving, removal.

use model::{Epoch, NodeId};

use super::{ControlState, MEMBERS_MAX, StateError};
use crate::{ClusterLevel, ClusterMember, ControlResponse, MemberRole};

impl ControlState {
    /// Adds a member or renews its membership. `claimed` is the node to which its disk belongs, if the disk remembers
    /// one.
    ///
    /// The same name in the same role is the same node, as long as it has the same disk. With an empty disk it becomes
    /// another node, since it lost the promises of the old one.
    pub(super) fn join(
        &mut self,
        mut member: ClusterMember,
        claimed: Option<NodeId>,
    ) -> Result<ControlResponse, StateError> {
        if self.settings.is_none() {
            return Err(StateError::NotBootstrapped);
        }
        let same_name = |known: &&ClusterMember| known.role == member.role && known.name == member.name;
        let known = self.members.values().find(same_name).cloned();
        match known {
            Some(known) if known.disk_id.is_empty() || known.disk_id == member.disk_id => {
                member.node = known.node;
                member.draining = known.draining;
            }
            Some(known) => {
                self.check_replacement(&known, claimed)?;
                self.take_rights(known.node);
                self.members.remove(&known.node);
                member.node = self.next_node()?;
            }
            None => {
                if let Some(claimed) = claimed.filter(|_| member.role == MemberRole::Ingester) {
                    return Err(StateError::Forgotten(format!(
                        "node {claimed}, which this disk belongs to, was removed from the cluster"
                    )));
                }
                member.node = self.next_node()?;
            }
        }
        let node = member.node;
        let epoch = self.next_epoch();
        member.epoch = epoch;
        self.take_rights(node);
        self.members.insert(node, member);
        Ok(ControlResponse::Joined { node, epoch })
    }

    /// Raises the level, unless a member joined that the proposer did not check. Never lowers it.
    pub(super) fn raise_level(
        &mut self,
        level: ClusterLevel,
        newest: Epoch,
    ) -> Result<ControlResponse, StateError> {
        self.check_newest(newest, &format!("read level {level}"))?;
        self.level = self.level.max(level);
        Ok(ControlResponse::Done)
    }

    /// Requires the cluster key, unless a member joined that the proposer did not check. This is permanent.
    pub(super) fn require_key(&mut self, newest: Epoch) -> Result<ControlResponse, StateError> {
        self.check_newest(newest, "have the cluster key")?;
        self.requires_key = true;
        Ok(ControlResponse::Done)
    }

    /// Checks that no member joined after a membership, since it may lack an ability.
    fn check_newest(&self, newest: Epoch, ability: &str) -> Result<(), StateError> {
        match self.members.values().find(|member| member.live && member.epoch > newest) {
            None => Ok(()),
            Some(ClusterMember { role, name, .. }) => {
                Err(StateError::NotYet(format!("{role} {name:?} joined just now and may not {ability}")))
            }
        }
    }

    /// Checks whether an empty disk may take over the name of a node with another disk.
    fn check_replacement(&self, known: &ClusterMember, claimed: Option<NodeId>) -> Result<(), StateError> {
        let ClusterMember { role, name, node, .. } = known;
        if let Some(claimed) = claimed {
            return Err(StateError::Conflict(format!(
                "{role} {name:?} is node {node} with another disk; this disk is that of node {claimed}: give it its own name, \
                 or empty it to join as a new node"
            )));
        }
        if known.live {
            return Err(StateError::NotYet(format!(
                "{role} {name:?} is node {node} with another disk and sent a heartbeat just now: waiting for its lease to end"
            )));
        }
        Ok(())
    }

    fn next_node(&mut self) -> Result<NodeId, StateError> {
        if self.members.len() >= MEMBERS_MAX {
            let text = format!("the limit of {MEMBERS_MAX} cluster members is reached");
            return Err(StateError::Limit(text));
        }
        self.next_node += 1;
        Ok(NodeId(self.next_node))
    }

    pub(super) fn expire(&mut self, node: NodeId, epoch: Epoch) -> Result<ControlResponse, StateError> {
        if let Some(member) = self.members.get_mut(&node).filter(|member| member.epoch == epoch) {
            member.live = false;
            // It cannot report that it has room again, and would keep its shards closed.
            member.heads_full = false;
            self.take_rights(node);
        }
        Ok(ControlResponse::Done)
    }

    pub(super) fn drain(&mut self, node: NodeId, draining: bool) -> Result<ControlResponse, StateError> {
        let member = self.members.get_mut(&node).filter(|member| member.role == MemberRole::Ingester);
        let missing = || StateError::Conflict(format!("node {node} is not an ingester of this cluster"));
        member.ok_or_else(missing)?.draining = draining;
        Ok(ControlResponse::Done)
    }

    /// Records whether the heads of an ingester have reached their memory limit; ignores reports of earlier
    /// memberships.
    pub(super) fn report_heads(
        &mut self,
        node: NodeId,
        epoch: Epoch,
        full: bool,
    ) -> Result<ControlResponse, StateError> {
        self.check_membership(node, epoch)?;
        if let Some(member) = self.members.get_mut(&node) {
            member.heads_full = full;
        }
        Ok(ControlResponse::Done)
    }

    pub(super) fn forget(&mut self, node: NodeId, epoch: Epoch) -> Result<ControlResponse, StateError> {
        let Some(member) = self.members.get(&node).filter(|member| member.epoch == epoch) else {
            return Ok(ControlResponse::Done);
        };
        if member.live {
            return Err(StateError::Conflict(format!("{} {:?} is alive", member.role, member.name)));
        }
        if self.holds_replicas(node) {
            return Err(StateError::Conflict(format!(
                "{} {:?} still holds replicas",
                member.role, member.name
            )));
        }
        self.members.remove(&node);
        Ok(ControlResponse::Done)
    }

    /// Returns whether a node is a member whose membership has not expired.
    pub fn is_live(&self, node: NodeId) -> bool {
        self.members.get(&node).is_some_and(|member| member.live)
    }

    /// Returns whether a node holds a replica of a shard, or votes in the control group, or may still do so.
    pub fn holds_replicas(&self, node: NodeId) -> bool {
        let votes = self.control.hosts().any(|host| host == node);
        votes || self.shard_map.replicas_on(node).next().is_some()
    }
}
