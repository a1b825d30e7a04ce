//! Prepares the cluster for an ingester's stop, so that the stop causes no outage.
//!
//! 1. A pod that its StatefulSet restarts waits until the other replicas have a majority without it. Kubernetes updates pods
//!    one by one and evicts them within a budget, but checks only readiness, and deletes what it is told to delete.
//! 2. A pod that goes for good, since the set shrank, first has others take over its replicas; so does any node with
//!    `drain_on_stop`.
//! 3. Leadership goes to others: that costs writers a redirect instead of an election.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use cluster::ControlCommand;
use consensus::RaftGroup;
use discovery::kubernetes::AfterStop;
use futures::future::join_all;
use model::NodeId;
use proto::control::GroupStatus;
use tokio::time::Instant;
use tracing::{info, warn};

use super::IngesterRole;
use crate::membership::LAG_MAX;
use crate::peer_status::replicas_at;

/// How long the others may take to be ready for the stop. Kubernetes gives a pod of the chart 300 seconds, a few of which pass
/// before this begins and after it ends.
const PREPARE_TIMEOUT: Duration = Duration::from_secs(240);
/// How often the others are asked.
const ROUND: Duration = Duration::from_millis(500);
/// How long a stopping node waits for others to take over what it leads.
const HAND_OVER_TIMEOUT: Duration = Duration::from_secs(2);

impl IngesterRole {
    /// Prepares the others for the stop of this node, as far as the time allows.
    pub async fn hand_over(&self) {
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
        let led: Vec<RaftGroup> = self.groups().into_iter().filter(RaftGroup::is_leader).collect();
        let gone = led.iter().map(|group| self.hand_over_one(group));
        if tokio::time::timeout(HAND_OVER_TIMEOUT, join_all(gone)).await.is_err() {
            info!("leadership transfer timed out; the other replicas will hold an election");
        }
    }

    /// Returns all groups with a replica here.
    fn groups(&self) -> Vec<RaftGroup> {
        let shards = self.shards.list();
        shards.iter().map(|replica| replica.group.clone()).chain([self.control.clone()]).collect()
    }

    /// Has other nodes take over all replicas; cancels the drain when time runs out.
    async fn drain(&self, timeout: Duration) {
        let order = |draining| ControlCommand::Drain { node: self.node, draining };
        if let Err(error) = self.session.propose(&order(true)).await {
            warn!(%error, "cannot drain replicas");
            return;
        }
        info!(?timeout, "draining replicas");
        let mut states = self.feed.subscribe();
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

    /// Waits until each group here has a majority without this node.
    async fn wait_until_spared(&self) {
        let deadline = Instant::now() + PREPARE_TIMEOUT;
        let mut is_told = false;
        loop {
            let groups = self.groups();
            let peers = self.ask_peers(&groups).await;
            let needed = groups.iter().filter(|group| {
                let status = group.status();
                let voters = status.voters.iter().copied().collect();
                !is_spared(self.node, group.id().0, &voters, status.last_log_index.unwrap_or(0), &peers)
            });
            let needed: Vec<u32> = needed.map(|group| group.id().0).collect();
            if needed.is_empty() {
                return;
            }
            if !is_told {
                info!(groups = ?needed, "other replicas have no majority without this node; waiting for them");
                is_told = true;
            }
            if Instant::now() >= deadline {
                warn!(groups = ?needed, "stopping although other replicas have no majority: writes wait until this node is back");
                return;
            }
            tokio::time::sleep(ROUND).await;
        }
    }

    /// Asks all other voters for the status of their replicas; omits voters that do not answer.
    async fn ask_peers(&self, groups: &[RaftGroup]) -> BTreeMap<NodeId, Vec<GroupStatus>> {
        let voters: BTreeSet<NodeId> = groups
            .iter()
            .flat_map(|group| group.members().voters)
            .filter(|node| *node != self.node)
            .collect();
        let answers = join_all(voters.into_iter().map(|node| async move {
            Some((node, replicas_at(&self.session, &self.addresses.get(node)?).await?))
        }));
        answers.await.into_iter().flatten().collect()
    }

    async fn hand_over_one(&self, group: &RaftGroup) {
        let state = self.feed.state();
        let may_lead = |node: &NodeId| {
            *node != self.node
                && state.members.get(node).is_some_and(|member| member.live && !member.draining)
        };
        let voters = group.members().voters.into_iter().filter(may_lead);
        // One that has just restarted may need longer to catch up than the transfer waits.
        let lags = |node: &NodeId| group.lag_of(*node).is_none_or(|lag| lag > LAG_MAX);
        let Some(next) = voters.min_by_key(lags) else { return };
        let mut leadership = group.leadership();
        if group.transfer_leader(next).await.is_ok() {
            // An error means that the group has stopped, which is as good.
            drop(leadership.wait_for(|seen| seen.leader.is_some_and(|leader| leader != self.node)).await);
        }
    }
}

/// Returns whether a group keeps a quorum without a node. With two voters or one it never does, so there is nothing to wait for.
fn is_spared(
    node: NodeId,
    group: u32,
    voters: &BTreeSet<NodeId>,
    last_index: u64,
    peers: &BTreeMap<NodeId, Vec<GroupStatus>>,
) -> bool {
    let majority = voters.len() / 2 + 1;
    let others = voters.iter().filter(|voter| **voter != node);
    if others.clone().count() < majority {
        return true;
    }
    let told = others.filter_map(|voter| peers.get(voter)?.iter().find(|status| status.group == group));
    let votes = told.filter(|status| matches!(status.state.as_str(), "leader" | "follower"));
    let votes: Vec<u64> = votes.map(|status| status.last_log_index).collect();
    let newest = votes.iter().copied().fold(last_index, u64::max);
    votes.iter().filter(|index| *index + LAG_MAX >= newest).count() >= majority
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_is_spared_by_a_majority_that_has_caught_up() {
        let check = |voters: &[u64], others: &[(u64, &str, u64)], expected: bool, why: &str| {
            let voters: BTreeSet<NodeId> = voters.iter().copied().map(NodeId).collect();
            let peers = others.iter().map(|(node, state, last_log_index)| {
                let state = (*state).to_owned();
                let last_log_index = *last_log_index;
                (NodeId(*node), vec![GroupStatus { group: 7, state, last_log_index, ..Default::default() }])
            });
            assert_eq!(is_spared(NodeId(1), 7, &voters, 1000, &peers.collect()), expected, "{why}");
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
}
