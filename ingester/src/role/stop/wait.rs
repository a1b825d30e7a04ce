//! Delays an ingester's stop for as long as it would take a majority away, and the pod's grace period allows.
//!
//! Kubernetes updates pods one by one and evicts them within a budget, but checks only readiness, and deletes what it is told to delete.
//!
//! - A pod that its StatefulSet restarts waits until the other replicas have a majority without it. So that two pods do not count on
//!   each other, only the holder of a lease may stop.
//! - A pod that goes for good, since the set shrank, has others take over its replicas. So does any node with `drain_on_stop`.
//! - No pod waits while all stop, as at an uninstall, or for groups that have no majority even with it.

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::pin::pin;
use std::time::Duration;

use cluster::redundancy::list_names;
use cluster::{ControlCommand, GroupName};
use consensus::RaftGroup;
use discovery::kubernetes::{AfterStop, OwnSet};
use model::NodeId;
use proto::control::StatusResponse;
use service::chain;
use session::{ClusterSession, ReplicaSurvey, SessionError};
use tokio::time::{Instant, sleep, sleep_until, timeout_at};
use tracing::{info, warn};

use crate::membership::peer_status::survey_replicas;
use crate::role::IngesterRole;

/// The part of the grace period that passes before the wait begins, or that the rest of the stop needs. It is at most half.
const STOP_TIME: Duration = Duration::from_secs(60);
/// The grace period of a pod that cannot read its own. A longer wait could end with a kill.
const UNKNOWN_GRACE_PERIOD: Duration = Duration::from_secs(300);
/// How often the other ingesters are asked.
const ROUND: Duration = Duration::from_millis(500);
/// How often the API server is asked what becomes of the pod.
const PLAN_INTERVAL: Duration = Duration::from_secs(2);
/// A peer that is silent for this long is down, and not merely restarting or slow.
const DOWN_AFTER: Duration = Duration::from_secs(30);
/// How often a wait is repeated in the log and as an event, and its peers are checked for a newer template.
const REPORT_INTERVAL: Duration = Duration::from_secs(30);
/// The right to stop. It ends with the membership of its holder.
const STOP_LEASE: &str = "ingester/stop";

/// The peers without which some group has no majority to spare.
#[derive(Debug, Default, PartialEq)]
struct MissingPeers {
    all: BTreeSet<NodeId>,
    /// Those that do not answer at all.
    silent: BTreeSet<NodeId>,
    /// Whether one of these groups has a majority that answers, with this node.
    has_majority: bool,
}

/// Why a node must not stop yet.
#[derive(Debug)]
enum StopObstacle {
    Needed(MissingPeers),
    NotGranted(SessionError),
}

impl IngesterRole {
    /// Waits until others have taken over this node's replicas, or can do without them, as its way of stopping demands.
    pub(super) async fn wait_for_others(&self) {
        let began = Instant::now();
        let drain_deadline =
            (!self.config.drain_on_stop.is_zero()).then(|| began + self.config.drain_on_stop);
        if let Some(deadline) = drain_deadline {
            return self.drain(sleep_until(deadline)).await;
        }
        let Some(set) = &self.config.own_set else { return };
        let mut time_is_up = pin!(wait_out_grace_period(set, began));
        let mut after_stop = set.after_stop().await.unwrap_or_else(|error| {
            warn!(%error, "cannot tell whether this pod is restarted or removed; assuming a restart");
            AfterStop::Returns
        });
        while after_stop != AfterStop::AllStop {
            let mut changed = None;
            let give_up = async {
                tokio::select! {
                    after_stop = wait_for_change(set, after_stop) => changed = Some(after_stop),
                    () = &mut time_is_up => {
                        warn!("stopping at the end of the grace period: writes may wait until this node is back");
                    }
                }
            };
            if after_stop == AfterStop::Removed {
                let reason = "waits to stop until other ingesters have taken over its replicas";
                tokio::select! {
                    () = self.drain(give_up) => {}
                    never = self.keep_reporting(set, reason) => match never {},
                }
            } else {
                tokio::select! {
                    () = self.wait_until_spared(set) => {}
                    () = give_up => {}
                }
            }
            let Some(changed) = changed else { return };
            after_stop = changed;
        }
        info!("all ingesters are stopping, so this one waits for none");
    }

    /// Has other nodes take over all replicas. Cancels the drain if `give_up` ends first.
    async fn drain(&self, give_up: impl Future<Output = ()>) {
        let order = |draining| ControlCommand::Drain { node: self.node, draining };
        if let Err(error) = self.session.propose(&order(true)).await {
            warn!(%error, "cannot drain replicas");
            return;
        }
        info!("draining replicas");
        let mut states = self.control.feed.subscribe();
        let is_drained = tokio::select! {
            _ = states.wait_for(|state| !state.holds_replicas(self.node)) => true,
            () = give_up => false,
        };
        if is_drained {
            info!("all replicas drained");
            // Without this note, a pod that comes back would first start only to learn that it has left.
            if let Err(error) = self.data.lock().note_dismissed() {
                warn!(%error, "cannot record on disk that this node left");
            }
            return;
        }
        warn!("drain cancelled: this node is still needed");
        if let Err(error) = self.session.propose(&order(false)).await {
            warn!(%error, "the node still counts as draining: start it again, or run norn admin drain --undo");
        }
    }

    /// Waits until each group here has a majority without this node, and no other node is about to stop.
    async fn wait_until_spared(&self, set: &OwnSet) {
        // Groups of one or two voters gain nothing from waiting.
        if self.find_missing(ReplicaSurvey::default()).all.is_empty() {
            return;
        }
        let find_missing = || async { self.find_missing(self.ask_peers(&self.groups()).await) };
        let mut useful_at = Instant::now();
        let mut reported: Option<(String, Instant)> = None;
        while let Err(obstacle) = request_stop(&self.session, find_missing).await {
            let missing = match &obstacle {
                StopObstacle::Needed(missing) => Some(missing),
                StopObstacle::NotGranted(_) => None,
            };
            if missing.is_none_or(|missing| missing.has_majority) {
                useful_at = Instant::now();
            } else if useful_at.elapsed() >= DOWN_AFTER {
                return warn!("stopping, since there is no majority with this node either");
            }
            let reason = self.describe(&obstacle);
            let is_same = reported.as_ref().is_some_and(|(last, _)| *last == reason);
            if !is_same || reported.as_ref().is_some_and(|(_, at)| at.elapsed() >= REPORT_INTERVAL) {
                self.report(set, &reason).await;
                for node in missing.iter().filter(|_| is_same).flat_map(|missing| &missing.silent) {
                    replace_if_outdated(set, &self.name_of(*node)).await;
                }
                reported = Some((reason, Instant::now()));
            }
            sleep(ROUND).await;
        }
    }

    fn name_of(&self, node: NodeId) -> String {
        let state = self.control.feed.state();
        state.members.get(&node).map_or_else(|| format!("node {node}"), |member| member.name.clone())
    }

    /// Returns what follows this ingester's name in a message about its wait.
    fn describe(&self, obstacle: &StopObstacle) -> String {
        match obstacle {
            StopObstacle::Needed(missing) => {
                let names = list_names(missing.all.iter().map(|node| self.name_of(*node)));
                format!(
                    "waits to stop until {names} can take writes again, since a shard would lose its majority"
                )
            }
            StopObstacle::NotGranted(error) => match self.control.feed.state().leases.get(STOP_LEASE) {
                Some(lease) => format!("waits to stop until {} has stopped", self.name_of(lease.holder)),
                None => format!("waits to stop until the control group allows it: {}", chain(error)),
            },
        }
    }

    /// Says why this node waits: in the log, in its status for `norn doctor`, and as an event of its pod.
    async fn report(&self, set: &OwnSet, reason: &str) {
        info!(reason, "waiting to stop");
        self.health.set_stop_wait(reason);
        if let Err(error) = set.report_wait(&format!("This pod {reason}")).await {
            warn!(error = chain(&error), "cannot write an event");
        }
    }

    async fn keep_reporting(&self, set: &OwnSet, reason: &str) -> Infallible {
        loop {
            sleep(REPORT_INTERVAL).await;
            self.report(set, reason).await;
        }
    }

    fn find_missing(&self, mut survey: ReplicaSurvey) -> MissingPeers {
        let groups = self.groups();
        // This node may have entries that all others lack.
        let own = StatusResponse {
            groups: groups.iter().map(control::group_status).collect(),
            ..Default::default()
        };
        survey.add(self.node, &own);
        let mut missing = MissingPeers::default();
        for group in groups {
            missing.add(self.node, GroupName::from_number(group.id().0), &group.status().voters, &survey);
        }
        missing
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
}

impl MissingPeers {
    /// Adds the voters of a group that do not work, unless it keeps a quorum without a node.
    fn add(&mut self, node: NodeId, group: GroupName, voters: &[NodeId], survey: &ReplicaSurvey) {
        if is_spared(node, group, voters, survey) {
            return;
        }
        let is_silent =
            |voter: &NodeId| !survey.is_working(group, *voter) && survey.find_fault(group, *voter).is_none();
        self.all.extend(voters.iter().filter(|voter| **voter != node && !survey.is_working(group, **voter)));
        self.silent.extend(voters.iter().copied().filter(is_silent));
        self.has_majority |= voters.iter().filter(|voter| !is_silent(voter)).count() > voters.len() / 2;
    }
}

/// Ends when only the time for the rest of the stop is left of the pod's grace period. Asks for that period until it is known.
async fn wait_out_grace_period(set: &OwnSet, began: Instant) {
    let end_of = |period: Duration| began + period - STOP_TIME.min(period / 2);
    let ask = async {
        loop {
            match set.grace_period().await {
                Ok(period) => return period,
                Err(error) => warn!(error = chain(&error), "cannot read the grace period of this pod"),
            }
            sleep(PLAN_INTERVAL).await;
        }
    };
    let period = timeout_at(end_of(UNKNOWN_GRACE_PERIOD), ask).await.ok().flatten();
    sleep_until(end_of(period.unwrap_or(UNKNOWN_GRACE_PERIOD))).await;
}

/// Returns what becomes of the pod once that is no longer `known`. While the API server does not answer, nothing changes.
async fn wait_for_change(set: &OwnSet, known: AfterStop) -> AfterStop {
    loop {
        sleep(PLAN_INTERVAL).await;
        if let Ok(after_stop) = set.after_stop().await
            && after_stop != known
        {
            return after_stop;
        }
    }
}

/// Deletes the pod of a peer that is down, if the rollout is to replace it anyway. The set would get to it only after this pod, and the
/// new template may be its cure.
async fn replace_if_outdated(set: &OwnSet, pod: &str) {
    match set.delete_if_outdated(pod).await {
        Ok(true) => info!(pod, "replacing the outdated pod that this one waits for"),
        Ok(false) => {}
        Err(error) => warn!(pod, error = chain(&error), "cannot replace the pod that this one waits for"),
    }
}

/// Takes the right to stop, if no group needs this node. A node that has to wait does not hold the right meanwhile, so
/// nodes of other groups can stop.
async fn request_stop<F: Future<Output = MissingPeers>>(
    session: &ClusterSession,
    find_missing: impl Fn() -> F,
) -> Result<(), StopObstacle> {
    let mut missing = find_missing().await;
    if missing.all.is_empty() {
        let held = session.take_lease(STOP_LEASE).await.map_err(StopObstacle::NotGranted)?;
        // The previous holder may have left since the first response.
        missing = find_missing().await;
        if missing.all.is_empty() {
            return Ok(());
        }
        session.release_lease(&held.fence).await.map_err(StopObstacle::NotGranted)?;
    }
    Err(StopObstacle::Needed(missing))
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

    #[test]
    fn a_wait_is_useful_only_while_a_majority_answers() {
        // Node 1 stops. A node with a short log answers, but lags.
        for (others, all, silent, has_majority) in [
            (&[(2, 1000)][..], &[3][..], &[3][..], true),
            (&[(2, 10)], &[2, 3], &[3], true),
            (&[], &[2, 3], &[2, 3], false),
        ] {
            let mut survey = ReplicaSurvey::default();
            for &(node, last_log_index) in others.iter().chain(&[(1, 1000)]) {
                let replica = GroupStatus {
                    group: 7,
                    state: "follower".to_owned(),
                    last_log_index,
                    ..Default::default()
                };
                survey.add(NodeId(node), &StatusResponse { groups: vec![replica], ..Default::default() });
            }
            let mut missing = MissingPeers::default();
            missing.add(NodeId(1), GroupName::from_number(7), &[1, 2, 3].map(NodeId), &survey);
            let nodes = |numbers: &[u64]| numbers.iter().copied().map(NodeId).collect();
            assert_eq!(missing, MissingPeers { all: nodes(all), silent: nodes(silent), has_majority });
        }
    }

    #[tokio::test]
    async fn of_two_nodes_that_count_on_each_other_only_one_stops() {
        let control = MemControl::new(&Connector::default(), LONG_LEASE).bootstrapped();
        let first = control.session(MemberRole::Ingester, "a").await;
        let second = control.session(MemberRole::Ingester, "b").await;
        let spared = || ready(MissingPeers::default());
        request_stop(&first, spared).await.expect("nobody else stops");
        assert!(matches!(request_stop(&second, spared).await, Err(StopObstacle::NotGranted(_))));

        let leaving = first.membership().expect("it joined").node;
        let first_leaves_after_answering = || {
            let is_live = second.state().members[&leaving].live;
            control.expire(leaving);
            ready(MissingPeers {
                all: (!is_live).then_some(leaving).into_iter().collect(),
                ..MissingPeers::default()
            })
        };
        let refused = request_stop(&second, first_leaves_after_answering).await;
        assert!(matches!(refused, Err(StopObstacle::Needed(_))), "{refused:?}");
        assert!(control.state().leases.is_empty(), "it does not hold up others");
        request_stop(&second, spared).await.expect("the first one is back");
    }
}
