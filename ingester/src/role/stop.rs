//! Prepares the cluster for an ingester's stop, so that the stop causes no outage.
//!
//! 1. A pod that its StatefulSet restarts waits until the other replicas have a majority without it. Kubernetes updates pods
//!    one by one and evicts them within a budget, but checks only readiness, and deletes what it is told to delete. So that two
//!    pods do not count on each other, only the holder of a lease may stop.
//! 2. A pod that goes for good, since the set shrank, first has others take over its replicas; so does any node with
//!    `drain_on_stop`.
//! 3. A shard without other voters sends its last samples to the receivers of remote write, since its disk may not come back.
//! 4. The logs that it leads are shipped, since the other ingesters may be stopping too.
//! 5. Leadership goes to others: that costs writers a redirect instead of an election.
//! 6. A group without other voters takes writes until the workers have stopped, so its log is shipped only then.

use std::collections::BTreeSet;
use std::time::Duration;

use cluster::{ControlCommand, GroupName};
use consensus::RaftGroup;
use discovery::kubernetes::AfterStop;
use futures::future::join_all;
use model::NodeId;
use proto::control::StatusResponse;
use session::{ClusterSession, REPLICA_LAG_MAX, ReplicaSurvey, SessionError};
use tokio::time::Instant;
use tracing::{info, warn};

use super::IngesterRole;
use crate::membership::peer_status::survey_replicas;
use crate::shipping::last_round;

/// How long the others may take to be ready for the stop. Kubernetes gives a pod of the chart 300 seconds, a few of which pass
/// before this begins and after it ends.
const PREPARE_TIMEOUT: Duration = Duration::from_secs(240);
/// How often the others are asked.
const ROUND: Duration = Duration::from_millis(500);
/// How long a stopping node waits for others to take over what it leads.
const HAND_OVER_TIMEOUT: Duration = Duration::from_secs(2);
/// The right to stop. It ends with the membership of its holder.
const STOP_LEASE: &str = "ingester/stop";

/// Why a node must not stop yet.
#[derive(Debug, thiserror::Error)]
enum StopObstacle {
    #[error("groups {0:?} have no majority without this node")]
    Needed(Vec<u32>),
    #[error("the control group has not granted the stop")]
    NotGranted(#[from] SessionError),
}

impl IngesterRole {
    /// Prepares the others for the stop of this node, as far as the time allows.
    pub async fn hand_over(&self) {
        // Before the bootstrap nothing depends on this node, and nobody could grant the stop.
        let has_seen_cluster = self.data.lock().has_seen_cluster();
        if !has_seen_cluster && self.control.feed.state().settings.is_none() {
            return;
        }
        // In a cluster that is too old this node runs no shard, and its stop is the cure.
        if self.session.watch_old_cluster().borrow().is_none() {
            self.wait_for_others().await;
        }
        let mut alone = self.shards.list();
        alone.retain(|replica| replica.group.is_leader() && !has_other_voters(&replica.group));
        self.receivers.flush(&alone).await;
        self.ship_led_logs(has_other_voters).await;
        let led: Vec<RaftGroup> = self.groups().into_iter().filter(RaftGroup::is_leader).collect();
        let gone = led.iter().map(|group| self.hand_over_one(group));
        if tokio::time::timeout(HAND_OVER_TIMEOUT, join_all(gone)).await.is_err() {
            info!("leadership transfer timed out; the other replicas will hold an election");
        }
    }

    /// Waits until others have taken over this node's replicas, or can do without them, as its way of stopping demands.
    async fn wait_for_others(&self) {
        let after_stop = match &self.config.own_set {
            None => None,
            Some(set) => match set.after_stop().await {
                Ok(after_stop) => Some(after_stop),
                Err(error) => {
                    warn!(%error, "cannot tell whether this pod is restarted or removed; assuming a restart");
                    None
                }
            },
        };
        let drain_timeout = match after_stop {
            Some(AfterStop::Removed) => self.config.drain_on_stop.max(PREPARE_TIMEOUT),
            _ => self.config.drain_on_stop,
        };
        if !drain_timeout.is_zero() {
            self.drain(drain_timeout).await;
        } else if after_stop == Some(AfterStop::Returns) {
            self.wait_until_spared().await;
        }
    }

    /// Ships the last logs, stops all groups and closes the log. Call it after the workers have stopped.
    pub async fn stop(&self) {
        self.ship_led_logs(|group| !has_other_voters(group)).await;
        self.host.stop().await;
    }

    async fn ship_led_logs(&self, is_due: fn(&RaftGroup) -> bool) {
        if !self.supported.is_cancelled() {
            return;
        }
        let mut shards = self.shards.list();
        shards.retain(|replica| replica.group.is_leader() && is_due(&replica.group));
        let control = &self.control.group;
        let alerts = (control.is_leader() && is_due(control)).then(|| self.control.alerts.clone());
        last_round::ship(&self.bucket, &shards, alerts).await;
    }

    /// Returns all groups with a replica here.
    fn groups(&self) -> Vec<RaftGroup> {
        let shards = self.shards.list();
        shards.iter().map(|replica| replica.group.clone()).chain([self.control.group.clone()]).collect()
    }

    /// Has other nodes take over all replicas; cancels the drain when time runs out.
    async fn drain(&self, timeout: Duration) {
        let order = |draining| ControlCommand::Drain { node: self.node, draining };
        if let Err(error) = self.session.propose(&order(true)).await {
            warn!(%error, "cannot drain replicas");
            return;
        }
        info!(?timeout, "draining replicas");
        let mut states = self.control.feed.subscribe();
        let gone = states.wait_for(|state| !state.holds_replicas(self.node));
        if tokio::time::timeout(timeout, gone).await.is_ok() {
            info!("all replicas drained");
            // Without this note, a pod that comes back would first start only to learn that it has left.
            if let Err(error) = self.data.lock().note_dismissed() {
                warn!(%error, "cannot record on disk that this node left");
            }
            return;
        }
        warn!("drain timed out: this node is still needed");
        if let Err(error) = self.session.propose(&order(false)).await {
            warn!(%error, "the node still counts as draining: start it again, or run norn admin drain --undo");
        }
    }

    /// Waits until each group here has a majority without this node, and no other node is about to stop.
    async fn wait_until_spared(&self) {
        // Groups of one or two voters gain nothing from waiting.
        if self.needed_by(ReplicaSurvey::default()).is_empty() {
            return;
        }
        let needed_by = || async { self.needed_by(self.ask_peers(&self.groups()).await) };
        let deadline = Instant::now() + PREPARE_TIMEOUT;
        let mut logged = String::new();
        while let Err(obstacle) = request_stop(&self.session, needed_by).await {
            let reason = service::chain(&obstacle);
            if Instant::now() >= deadline {
                warn!(reason, "stopping without permission: writes may wait until this node is back");
                return;
            }
            if reason != logged {
                info!(reason, "waiting to stop");
                logged = reason;
            }
            tokio::time::sleep(ROUND).await;
        }
    }

    /// Returns the groups that have no majority among these peers.
    fn needed_by(&self, mut survey: ReplicaSurvey) -> Vec<u32> {
        let groups = self.groups();
        // This node may have entries that all others lack.
        let own = StatusResponse {
            groups: groups.iter().map(control::group_status).collect(),
            ..Default::default()
        };
        survey.add(self.node, &own);
        let needed = groups.into_iter().filter(|group| {
            !is_spared(self.node, GroupName::from_number(group.id().0), &group.status().voters, &survey)
        });
        needed.map(|group| group.id().0).collect()
    }

    /// Asks the other voters for the status of their replicas. Omits those that do not answer, and those that have left: they
    /// may answer for another moment.
    async fn ask_peers(&self, groups: &[RaftGroup]) -> ReplicaSurvey {
        let Ok(state) = self.session.known_state() else { return ReplicaSurvey::default() };
        let voters: BTreeSet<NodeId> = groups
            .iter()
            .flat_map(|group| group.members().voters)
            .filter(|node| *node != self.node && state.members.get(node).is_some_and(|member| member.live))
            .collect();
        let addresses =
            voters.into_iter().filter_map(|node| Some((node, self.addresses.get(node)?))).collect();
        survey_replicas(&self.session, addresses).await
    }

    async fn hand_over_one(&self, group: &RaftGroup) {
        let state = self.control.feed.state();
        let may_lead = |node: &NodeId| {
            *node != self.node
                && state.members.get(node).is_some_and(|member| member.live && !member.draining)
        };
        let voters = group.members().voters.into_iter().filter(may_lead);
        // One that has just restarted may need longer to catch up than the transfer waits.
        let lags = |node: &NodeId| group.lag_of(*node).is_none_or(|lag| lag > REPLICA_LAG_MAX);
        let Some(next) = voters.min_by_key(|node| (lags(node), self.health.fitness(*node))) else { return };
        let mut leadership = group.leadership();
        if group.transfer_leader(next).await.is_ok() {
            // An error means that the group has stopped, which is as good.
            drop(leadership.wait_for(|seen| seen.leader.is_some_and(|leader| leader != self.node)).await);
        }
    }
}

fn has_other_voters(group: &RaftGroup) -> bool {
    group.members().voters.len() > 1
}

/// Takes the right to stop, if no group needs this node. A node that has to wait does not hold the right meanwhile, so
/// nodes of other groups can stop.
async fn request_stop<F: Future<Output = Vec<u32>>>(
    session: &ClusterSession,
    needed_by: impl Fn() -> F,
) -> Result<(), StopObstacle> {
    let mut needed = needed_by().await;
    if needed.is_empty() {
        let held = session.take_lease(STOP_LEASE).await?;
        // The previous holder may have left since the first response.
        needed = needed_by().await;
        if needed.is_empty() {
            return Ok(());
        }
        session.release_lease(&held.fence).await?;
    }
    Err(StopObstacle::Needed(needed))
}

/// Returns whether a group keeps a quorum without a node. With two voters or one it never does, so there is nothing to wait for.
fn is_spared(node: NodeId, group: GroupName, voters: &[NodeId], survey: &ReplicaSurvey) -> bool {
    let majority = voters.len() / 2 + 1;
    let others = voters.iter().filter(|voter| **voter != node);
    others.clone().count() < majority
        || others.filter(|voter| survey.is_working(group, **voter)).count() >= majority
}

#[cfg(test)]
mod tests {
    use std::future::ready;

    use ::tests::control::{LONG_LEASE, MemControl};
    use cluster::MemberRole;
    use proto::connect::Connector;
    use proto::control::GroupStatus;

    use super::*;

    #[test]
    fn a_node_is_spared_by_a_majority_that_has_caught_up() {
        let check = |voters: &[u64], others: &[(u64, &str, u64)], expected: bool, why: &str| {
            let voters: Vec<NodeId> = voters.iter().copied().map(NodeId).collect();
            let mut survey = ReplicaSurvey::default();
            for &(node, state, last_log_index) in others.iter().chain(&[(1, "follower", 1000)]) {
                let replica =
                    GroupStatus { group: 7, state: state.to_owned(), last_log_index, ..Default::default() };
                survey.add(NodeId(node), &StatusResponse { groups: vec![replica], ..Default::default() });
            }
            assert_eq!(is_spared(NodeId(1), GroupName::from_number(7), &voters, &survey), expected, "{why}");
        };
        check(&[1, 2, 3], &[(2, "leader", 1000), (3, "follower", 990)], true, "both others are there");
        check(&[1, 2, 3], &[(2, "leader", 1000)], false, "one does not answer");
        check(&[1, 2, 3], &[(2, "leader", 1000), (3, "follower", 10)], false, "one is being filled");
        check(
            &[1, 2, 3],
            &[(2, "follower", 2000), (3, "follower", 1000)],
            false,
            "the other is ahead of both",
        );
        check(&[1, 2, 3], &[(2, "leader", 1000), (3, "learner", 1000)], false, "a learner does not vote");
        check(
            &[1, 2, 3, 4, 5],
            &[(2, "leader", 1000), (3, "follower", 1000), (4, "follower", 999)],
            true,
            "3 of 5",
        );
        check(&[1, 2], &[], true, "two never go on without one");
        check(&[1], &[], true, "it is alone");
    }

    #[tokio::test]
    async fn of_two_nodes_that_count_on_each_other_only_one_stops() {
        let control = MemControl::new(&Connector::default(), LONG_LEASE).bootstrapped();
        let first = control.session(MemberRole::Ingester, "a").await;
        let second = control.session(MemberRole::Ingester, "b").await;
        let spared = || ready(Vec::new());
        request_stop(&first, spared).await.expect("nobody else stops");
        assert!(matches!(request_stop(&second, spared).await, Err(StopObstacle::NotGranted(_))));

        let leaving = first.membership().expect("it joined").node;
        let first_leaves_after_answering = || {
            let is_live = second.state().members[&leaving].live;
            control.expire(leaving);
            ready(if is_live { Vec::new() } else { vec![7] })
        };
        let refused = request_stop(&second, first_leaves_after_answering).await;
        assert!(matches!(refused, Err(StopObstacle::Needed(_))), "{refused:?}");
        assert!(control.state().leases.is_empty(), "it does not hold up others");
        request_stop(&second, spared).await.expect("the first one is back");
    }
}
