//! Members of a group and membership changes.
//!
//! Voters change in one step where old and new majorities always overlap, and otherwise through a joint membership,
//! during which old and new voters must both have a majority. If a leader dies in between, the next one finishes the
//! change by itself ([`finish_changes`]). Nothing here waits for a node to catch up: callers check
//! [`RaftGroup::lag_of`] before they promote a learner.

use std::collections::BTreeSet;
use std::future::Future;
use std::time::Duration;

use model::NodeId;
use openraft::async_runtime::watch::WatchReceiver;
use openraft::errors::{ClientWriteError, RaftError};
use openraft::raft::{ClientWriteResponse, Precondition};
use openraft::{ChangeMembers, EmptyNode, RaftMetrics};

use crate::api::GroupMembers;
use crate::error::ConsensusError;
use crate::group::{RaftGroup, RunningGroup};
use crate::types::{LogId, StoredMembership, TypeConfig};

type Changed = Result<ClientWriteResponse<TypeConfig>, RaftError<TypeConfig, ClientWriteError<TypeConfig>>>;

/// Returns the members according to the newest log entry.
pub(crate) fn members_of(metrics: &RaftMetrics<TypeConfig>) -> GroupMembers {
    let newest = &metrics.membership_config;
    GroupMembers {
        is_committed: newest.log_id().is_some()
            && metrics.committed_membership_config.log_id() == newest.log_id(),
        ..members_in(newest)
    }
}

/// Returns the members of an entry, not marked as committed.
pub(crate) fn members_in(newest: &StoredMembership) -> GroupMembers {
    let membership = newest.membership();
    GroupMembers {
        voters: membership.voter_ids().map(NodeId).collect(),
        learners: membership.non_write_voter_ids().map(NodeId).collect(),
        index: newest.log_id().map(|id| id.index),
        is_joint: membership.get_joint_config().len() > 1,
        is_committed: false,
    }
}

impl RaftGroup {
    /// Returns the members of the group, as this node knows them.
    pub fn members(&self) -> GroupMembers {
        members_of(&self.inner.running.raft.metrics().borrow_watched())
    }

    /// Returns how many entries of the leader's log a member has not confirmed yet, including those in a snapshot in
    /// transfer.
    ///
    /// Returns `None` if this node does not lead or the other is no member.
    pub fn lag_of(&self, node: NodeId) -> Option<u64> {
        let metrics = self.inner.running.raft.metrics();
        let metrics = metrics.borrow_watched();
        let next = |index: Option<u64>| index.map_or(0, |index| index + 1);
        let matched = metrics.replication.as_ref()?.get(&node.0)?;
        Some(next(metrics.last_log_index).saturating_sub(next(matched.map(|id| id.index))))
    }

    /// Adds a node as a learner, which receives the log but does not vote; does nothing if it is a member already.
    ///
    /// Returns when the change is committed, not when the node has caught up: see [`Self::lag_of`].
    ///
    /// # Errors
    /// [`ConsensusError::NotLeader`], [`ConsensusError::Membership`] if another change is in progress,
    /// [`ConsensusError::OutcomeUnknown`], [`ConsensusError::Timeout`], [`ConsensusError::Stopped`].
    pub async fn add_learner(&self, node: NodeId) -> Result<(), ConsensusError> {
        if self.members().contains(node) {
            return self.ensure_leads();
        }
        self.change(self.inner.running.raft.add_learner(node.0, EmptyNode {}, false)).await
    }

    /// Removes a learner from the group; does nothing if it is no member.
    ///
    /// # Errors
    /// Like [`Self::add_learner`]; also [`ConsensusError::Membership`] if the node votes.
    pub async fn remove_learner(&self, node: NodeId) -> Result<(), ConsensusError> {
        if !self.members().contains(node) {
            return self.ensure_leads();
        }
        let removal = ChangeMembers::RemoveNodes([node.0].into());
        self.change(self.inner.running.raft.change_membership(removal, true)).await
    }

    /// Makes these members the voters; other voters leave the group, learners stay.
    ///
    /// `expected` are the members on which the caller based its decision: if they have changed, nothing is done. An
    /// unfinished change of another caller is completed to these voters, too, if the leader is among them.
    ///
    /// # Errors
    /// Like [`Self::add_learner`]; also [`ConsensusError::Membership`] if the members are not the expected ones, or a
    /// new voter is neither voter nor learner. After [`ConsensusError::Timeout`] the change may still happen.
    pub async fn change_members(
        &self,
        voters: &BTreeSet<NodeId>,
        expected: &GroupMembers,
    ) -> Result<(), ConsensusError> {
        let running = &self.inner.running;
        let newest = running.newest_membership();
        if newest.map(|id| id.index) != expected.index {
            let reason = "the members have changed since the decision".to_owned();
            return Err(ConsensusError::Membership { group: running.id, reason });
        }
        if expected.is_joint && !voters.contains(&running.me) {
            // The first of openraft's two steps could remove this leader, and it asserts that a member takes the second.
            let reason = "an unfinished change must end before the leader leaves".to_owned();
            return Err(ConsensusError::Membership { group: running.id, reason });
        }
        let voters = ChangeMembers::ReplaceAllVoters(voters.iter().map(|node| node.0).collect());
        let unchanged = Precondition::LastMembershipLogId { last_membership_log_id: newest };
        self.change(running.raft.change_membership_if(voters, false, [unchanged])).await
    }

    fn ensure_leads(&self) -> Result<(), ConsensusError> {
        if self.is_leader() {
            return Ok(());
        }
        let me = self.inner.running.me;
        Err(ConsensusError::NotLeader {
            group: self.id(),
            leader: self.leader().filter(|leader| *leader != me),
        })
    }

    /// Waits for a change, with the timeout of proposals.
    async fn change(&self, changing: impl Future<Output = Changed>) -> Result<(), ConsensusError> {
        let timeout = self.inner.propose_timeout;
        match tokio::time::timeout(timeout, changing).await {
            Ok(changed) => changed.map(|_| ()).map_err(|error| self.inner.running.write_error(error)),
            Err(_) => Err(ConsensusError::Timeout { group: self.id(), timeout }),
        }
    }
}

impl RunningGroup {
    fn newest_membership(&self) -> Option<LogId> {
        *self.raft.metrics().borrow_watched().membership_config.log_id()
    }

    /// Returns the log id of a committed joint membership, if this node leads the group.
    fn unfinished_change(&self) -> Option<LogId> {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        let members = metrics.state.is_leader().then(|| members_of(&metrics))?;
        let is_half_done = members.is_joint && members.is_committed;
        metrics.membership_config.log_id().filter(|_| is_half_done)
    }
}

/// Finishes interrupted changes of voters while the group runs.
pub(crate) async fn finish_changes(running: &RunningGroup, lease: Duration) {
    let mut seen = None;
    loop {
        running.ticks.next(lease).await;
        let found = running.unfinished_change();
        // A caller that is changing the voters takes the second step at once, so a joint membership that lasts was
        // abandoned.
        if found.is_none() || found != seen {
            seen = found;
            continue;
        }
        tracing::info!(group = %running.id, "finishing an interrupted membership change");
        let unchanged = Precondition::LastMembershipLogId { last_membership_log_id: found };
        let nothing_more = ChangeMembers::AddVoterIds(BTreeSet::new());
        if let Err(error) = running.raft.change_membership_if(nothing_more, false, [unchanged]).await {
            tracing::warn!(group = %running.id, %error, "cannot finish the membership change yet");
        }
    }
}
