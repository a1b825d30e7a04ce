//! Which nodes hold the replicas of a Raft group, and how that changes.
//!
//! 1. The planner ([`crate::planner`]) sets the voters that a group should have. A voter that is no longer among them
//!    is *leaving*, and keeps its replica.
//! 2. The group's leader changes Raft's membership accordingly, and reports the voters.
//! 3. Once they match, no node is leaving any more. A node in neither list deletes its replica.
//!
//! So a node that may still vote never loses its promises, however often the plan changes meanwhile.

use std::fmt;

use model::{NodeId, ShardId};
use serde::{Deserialize, Serialize};

/// A Raft group of the cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum GroupName {
    /// The group with the control state.
    Control,
    /// The group of a shard.
    Shard(ShardId),
}

impl GroupName {
    /// Returns the group with a number of Raft: 0 is the control group, and the others are shards.
    pub fn from_number(number: u32) -> Self {
        if number == 0 { Self::Control } else { Self::Shard(ShardId(number)) }
    }
}

impl fmt::Display for GroupName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Control => f.write_str("the control group"),
            Self::Shard(shard) => write!(f, "shard {shard}"),
        }
    }
}

/// The nodes that hold a group.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct GroupPlacement {
    /// Voters that the group should have, preferred leader first.
    pub replicas: Vec<NodeId>,
    /// Nodes that may still vote but should not.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub leaving: Vec<NodeId>,
    /// Voters in the latest report of the group's leader; empty before the first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub voters: Vec<NodeId>,
    /// Grows with every change of `replicas`.
    #[serde(default)]
    pub epoch: u64,
    /// Whether the group's leader reported that the voters match this epoch.
    #[serde(default)]
    pub settled: bool,
}

impl GroupPlacement {
    /// Returns the first placement of a group, which its first voters create by themselves.
    pub fn first(replicas: Vec<NodeId>) -> Self {
        Self { replicas, ..Self::default() }
    }

    /// Returns the nodes that keep a replica.
    pub fn hosts(&self) -> impl Iterator<Item = NodeId> {
        self.replicas.iter().chain(&self.leaving).copied()
    }

    /// Returns the current voters, as far as known.
    pub fn known_voters(&self) -> &[NodeId] {
        if self.voters.is_empty() { &self.replicas } else { &self.voters }
    }

    /// Sets other voters, or another order.
    pub(crate) fn change(&mut self, replicas: Vec<NodeId>) {
        if !is_same(&replicas, &self.replicas) {
            let hosts: Vec<NodeId> = self.hosts().collect();
            self.leaving = hosts.into_iter().filter(|node| !replicas.contains(node)).collect();
            self.epoch += 1;
            self.settled = false;
        }
        self.replicas = replicas;
    }

    /// Moves a voter to the front; returns `false` if the node does not vote.
    pub(crate) fn prefer(&mut self, node: NodeId) -> bool {
        let index = self.replicas.iter().position(|replica| *replica == node);
        if let Some(index) = index {
            self.replicas[..=index].rotate_right(1);
        }
        index.is_some()
    }

    /// Records the voters that the group's leader reported in the current epoch.
    pub(crate) fn report(&mut self, voters: Vec<NodeId>) {
        self.settled = is_same(&voters, &self.replicas);
        if self.settled {
            self.leaving.clear();
        }
        self.voters = voters;
    }
}

fn is_same(a: &[NodeId], b: &[NodeId]) -> bool {
    a.len() == b.len() && a.iter().all(|node| b.contains(node))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn who_may_still_vote_keeps_its_replica_until_the_leader_confirms() {
        let nodes = |ids: &[u64]| ids.iter().copied().map(NodeId).collect::<Vec<_>>();
        let mut placement = GroupPlacement::first(nodes(&[1, 2, 3]));
        placement.report(nodes(&[1, 2, 3]));
        placement.change(nodes(&[3, 1, 2]));
        assert!(placement.settled && placement.epoch == 0, "an order alone changes no member");
        assert!(placement.prefer(NodeId(2)) && !placement.prefer(NodeId(9)));
        assert_eq!(placement.replicas, nodes(&[2, 3, 1]));
        placement.change(nodes(&[1, 2, 4]));
        placement.change(nodes(&[1, 5, 4]));
        assert_eq!((placement.leaving.clone(), placement.epoch), (nodes(&[2, 3]), 2));
        placement.change(nodes(&[1, 2, 4]));
        assert_eq!(placement.leaving, nodes(&[5, 3]), "5 may have become a voter meanwhile");
        placement.report(nodes(&[1, 2, 3]));
        assert!(!placement.settled && placement.leaving == nodes(&[5, 3]), "not there yet");
        placement.report(nodes(&[1, 2, 4]));
        assert_eq!(placement.hosts().collect::<Vec<_>>(), nodes(&[1, 2, 4]));
    }
}
