//! Brings the members of a Raft group in line with its placement. Runs beside each replica, but acts only while it is the leader.
//!
//! A reconciler of small steps, each safe by itself: a future voter starts as a learner, and votes once it has caught up; then
//! the leader reports the voters, and a node that is no longer in the placement deletes its replica. A leader that dies between
//! two steps leaves nothing to clean up: the next one compares the same two lists. Leadership moves to the preferred leader,
//! unless that one is slow or has failed recently, or the majority's disks are slow.

pub(crate) mod peer_status;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use cluster::{ClusterMember, ControlCommand, ControlState, GroupName, MemberRole};
use consensus::{ConsensusError, GroupMembers, RaftGroup};
use control::ControlFeed;
use model::NodeId;
use session::{ClusterSession, REPLICA_LAG_MAX};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tracing::{debug, info};

use self::peer_status::fetch_status;
use crate::health::{ClusterHealth, Fitness};

/// The interval between rounds, while there is work to do and otherwise.
const ROUND_BUSY: Duration = Duration::from_millis(100);
const ROUND_QUIET: Duration = Duration::from_secs(1);
/// How recently a node must have answered to count as reachable.
const SILENCE_MAX: Duration = Duration::from_secs(2);
/// How long a leader leads before it yields to a preferred one. A returning node must not take over all groups at once, and
/// where leaders fail repeatedly, a working one must not be given up.
const LEAD_MIN: Duration = Duration::from_secs(10);

/// What a group's leader does next.
#[derive(Clone, Debug, PartialEq, Eq)]
enum MembershipStep {
    /// Send the log to a node that does not vote.
    AddLearner(NodeId),
    /// Stop sending the log to a node.
    RemoveLearner(NodeId),
    /// Make these the voters.
    ChangeVoters(BTreeSet<NodeId>),
    /// Report the voters to the control group, under the placement of this epoch.
    Report(u64),
    /// Let another voter lead.
    GiveWay(NodeId),
    /// Nodes have to catch up first.
    Wait,
    /// The members match the placement.
    Rest,
}

/// The reconciler of one group.
pub(crate) struct GroupMembership {
    pub(crate) name: GroupName,
    pub(crate) node: NodeId,
    pub(crate) group: RaftGroup,
    pub(crate) feed: Arc<ControlFeed>,
    pub(crate) session: Arc<ClusterSession>,
    pub(crate) health: Arc<ClusterHealth>,
}

/// Why a step failed.
#[derive(Debug, thiserror::Error)]
enum StepError {
    #[error(transparent)]
    Group(#[from] ConsensusError),
    #[error("not reported: {0}")]
    Control(#[from] session::SessionError),
}

impl GroupMembership {
    /// Runs until shutdown.
    pub(crate) async fn run(self, shutdown: CancellationToken) -> Result<(), crate::IngesterError> {
        let mut states = self.feed.subscribe();
        let mut leading_since = None;
        let mut round = ROUND_BUSY;
        loop {
            tokio::select! {
                () = shutdown.cancelled() => return Ok(()),
                () = self.group.ticks().next(round) => {}
                changed = states.changed() => if changed.is_err() { return Ok(()) },
            }
            if !self.group.is_leader() {
                leading_since = None;
                round = ROUND_QUIET;
                continue;
            }
            let since = *leading_since.get_or_insert_with(Instant::now);
            let members = self.group.members();
            let choice = self.choose_step(&members, since.elapsed() >= LEAD_MIN);
            let Some(step) = shutdown.run_until_cancelled(choice).await else { return Ok(()) };
            round = if step == MembershipStep::Rest { ROUND_QUIET } else { ROUND_BUSY };
            if let Some(Err(error)) = shutdown.run_until_cancelled(self.act(step.clone(), &members)).await {
                debug!(group = %self.name, ?step, %error, "membership change failed; retrying");
            }
        }
    }

    /// Only a leader writes to the bucket, so a leader with the right bucket matters more than the preferred one.
    async fn choose_step(&self, members: &GroupMembers, may_give_way: bool) -> MembershipStep {
        let state = self.feed.state();
        let needed = self.next(&state, members, false);
        if !may_give_way {
            return needed;
        }
        if needed == MembershipStep::Rest && self.health.has_wrong_bucket() {
            for &node in members.voters.iter().filter(|node| **node != self.node) {
                if self.may_publish(node).await {
                    return MembershipStep::GiveWay(node);
                }
            }
        }
        match self.next(&state, members, true) {
            MembershipStep::GiveWay(node)
                if needed == MembershipStep::Rest && !self.may_publish(node).await =>
            {
                needed
            }
            step => step,
        }
    }

    /// Returns whether a node answers, and reports no wrong bucket.
    async fn may_publish(&self, node: NodeId) -> bool {
        let state = self.feed.state();
        let Some(address) = state.grpc_address(node) else { return false };
        let status = fetch_status(&self.session, address).await;
        status.is_some_and(|status| status.health.is_none_or(|health| !health.has_wrong_bucket))
    }

    fn next(&self, state: &ControlState, members: &GroupMembers, may_give_way: bool) -> MembershipStep {
        let status = self.group.status();
        // In a short log, a node that never answered lags by few entries, but would still stall a change of voters.
        let is_there = |node: NodeId| {
            let follower = status.followers.get(&node);
            follower.is_some_and(|reported| {
                reported.matched_index.is_some()
                    && reported.silence.is_some_and(|s| s < SILENCE_MAX)
                    && !reported.disk_is_full
            })
        };
        let lag = |node| self.group.lag_of(node).filter(|_| is_there(node));
        let disk_is_full = status.disk_is_full;
        let fitness = &|node| self.health.fitness(node);
        let slow_disks = &self.health.list_slow_disks();
        let view = GroupView {
            name: self.name,
            node: self.node,
            state,
            members,
            lag: &lag,
            fitness,
            slow_disks,
            disk_is_full,
        };
        view.next(may_give_way)
    }

    async fn act(&self, step: MembershipStep, members: &GroupMembers) -> Result<(), StepError> {
        match step {
            MembershipStep::AddLearner(node) => {
                info!(group = %self.name, %node, "adding a learner");
                self.group.add_learner(node).await?;
            }
            MembershipStep::RemoveLearner(node) => {
                info!(group = %self.name, %node, "removing a learner");
                self.group.remove_learner(node).await?;
            }
            MembershipStep::ChangeVoters(voters) => {
                info!(group = %self.name, ?voters, "changing the voters");
                self.group.change_members(&voters, members).await?;
            }
            MembershipStep::Report(epoch) => {
                let voters = members.voters.iter().copied().collect();
                self.session
                    .propose(&ControlCommand::ReportVoters { group: self.name, epoch, voters })
                    .await?;
            }
            MembershipStep::GiveWay(node) => {
                if self.can_take_over(node).await {
                    info!(group = %self.name, to = %node, "transferring leadership");
                    self.group.transfer_leader(node).await?;
                }
                // There is nothing to decide until the transfer has succeeded or failed.
                tokio::time::sleep(ROUND_QUIET).await;
            }
            MembershipStep::Wait | MembershipStep::Rest => {}
        }
        Ok(())
    }

    /// A node that has begun to stop, or has just restarted, still looks caught up. A transfer to it would leave the group without
    /// a leader until an election.
    async fn can_take_over(&self, node: NodeId) -> bool {
        let began = Instant::now();
        let last_index = self.group.status().last_log_index;
        let has_confirmed = || {
            self.group.status().followers.get(&node).is_some_and(|reported| {
                reported.matched_index >= last_index
                    && reported.silence.is_some_and(|silence| silence <= began.elapsed())
            })
        };
        while !has_confirmed() {
            if began.elapsed() >= SILENCE_MAX {
                return false;
            }
            tokio::time::sleep(ROUND_BUSY).await;
        }
        true
    }
}

/// The inputs for choosing a step.
struct GroupView<'a> {
    name: GroupName,
    node: NodeId,
    state: &'a ControlState,
    members: &'a GroupMembers,
    /// How many entries a member lacks; `None` when it does not answer.
    lag: &'a dyn Fn(NodeId) -> Option<u64>,
    fitness: &'a dyn Fn(NodeId) -> Fitness,
    /// The nodes whose disks are slow, whatever those of the others are.
    slow_disks: &'a [NodeId],
    /// Whether this node refuses writes because its disk is full.
    disk_is_full: bool,
}

impl GroupView<'_> {
    fn next(&self, may_give_way: bool) -> MembershipStep {
        let Some(placement) =
            self.state.placement(self.name).filter(|placement| !placement.replicas.is_empty())
        else {
            return MembershipStep::Rest;
        };
        let GroupMembers { voters, learners, is_joint, .. } = self.members;
        // A removed node still leads briefly, until the others have a new leader.
        if !self.members.contains(self.node) {
            return MembershipStep::Wait;
        }
        // A leader that cannot write can do nothing else.
        if self.disk_is_full {
            let other = voters.iter().find(|node| **node != self.node && self.has_caught_up(**node));
            return other.map_or(MembershipStep::Wait, |node| MembershipStep::GiveWay(*node));
        }
        let wanted: BTreeSet<NodeId> = placement.replicas.iter().copied().collect();
        let learns = self.learners(&wanted);
        let is_member = |node: &NodeId| voters.contains(node) || learners.contains(node);
        if let Some(node) = wanted.union(&learns).find(|node| !is_member(node) && self.is_live(**node)) {
            return MembershipStep::AddLearner(*node);
        }
        if *voters != wanted || *is_joint {
            // A leaving node does not lead the change, if another node can.
            let remains =
                |node: &&NodeId| voters.contains(node) && self.is_live(**node) && self.has_caught_up(**node);
            if let Some(next) =
                wanted.iter().find(remains).filter(|_| !wanted.contains(&self.node) && !is_joint)
            {
                return MembershipStep::GiveWay(*next);
            }
            // Begun without a majority of the new voters, a change could not end, and no leader could be elected.
            let there = wanted.iter().filter(|node| self.has_caught_up(**node)).count();
            if there * 2 > wanted.len()
                && wanted.iter().all(|node| voters.contains(node) || self.has_caught_up(*node))
            {
                return MembershipStep::ChangeVoters(wanted);
            }
            // While some nodes catch up, the planner must know which voters it can count on.
            let known: BTreeSet<NodeId> = placement.known_voters().iter().copied().collect();
            return if known == *voters || *is_joint {
                MembershipStep::Wait
            } else {
                MembershipStep::Report(placement.epoch)
            };
        }
        if let Some(node) = learners.iter().find(|node| !learns.contains(node)) {
            return MembershipStep::RemoveLearner(*node);
        }
        if !placement.settled {
            return MembershipStep::Report(placement.epoch);
        }
        self.successor(&placement.replicas, may_give_way)
            .map_or(MembershipStep::Rest, MembershipStep::GiveWay)
    }

    /// Returns the replica that should lead in place of this one, if any. `replicas` are in the order of preference.
    fn successor(&self, replicas: &[NodeId], may_give_way: bool) -> Option<NodeId> {
        let stays = |node: &NodeId| self.member(*node).is_some_and(|member| member.live && !member.draining);
        let mut staying = replicas.iter().copied().filter(stays);
        // A transfer is an election. If the majority needs a slow node, that takes many syncs, and makes no write faster.
        let is_fast =
            |node: &&NodeId| (self.fitness)(**node) < Fitness::Slow && !self.slow_disks.contains(node);
        let fast = replicas.iter().filter(is_fast).count();
        if fast * 2 <= replicas.len() && stays(&self.node) {
            return None;
        }
        if (self.fitness)(self.node) == Fitness::Slow {
            let faster =
                staying.filter(|node| (self.fitness)(*node) < Fitness::Slow && self.has_caught_up(*node));
            return faster.min_by_key(|node| (self.fitness)(*node));
        }
        // Which node leads the control group makes no difference, as long as it stays.
        if !may_give_way || (self.name == GroupName::Control && stays(&self.node)) {
            return None;
        }
        let preferred = staying.find(|node| *node == self.node || (self.fitness)(*node) == Fitness::Well);
        preferred.filter(|node| *node != self.node && self.has_caught_up(*node))
    }

    /// Returns the nodes that receive the log without voting: in the control group, all other ingesters.
    fn learners(&self, voters: &BTreeSet<NodeId>) -> BTreeSet<NodeId> {
        let is_learner = |member: &&ClusterMember| {
            self.name == GroupName::Control
                && member.role == MemberRole::Ingester
                && !voters.contains(&member.node)
        };
        self.state.members.values().filter(is_learner).map(|member| member.node).collect()
    }

    fn member(&self, node: NodeId) -> Option<&ClusterMember> {
        self.state.members.get(&node)
    }

    fn is_live(&self, node: NodeId) -> bool {
        self.member(node).is_some_and(|member| member.live)
    }

    fn has_caught_up(&self, node: NodeId) -> bool {
        node == self.node || (self.lag)(node).is_some_and(|lag| lag <= REPLICA_LAG_MAX)
    }
}

#[cfg(test)]
pub(crate) mod tests;
