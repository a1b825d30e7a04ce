//! Distinguishes replicas and shards that are stuck from those that are catching up or electing a leader. Pure.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use cluster::redundancy::list_names;
use cluster::{ControlState, GroupName, LostRedundancy, ReplicaFault};
use model::NodeId;
use session::ReplicaSurvey;
use tokio::time::Instant;

/// How long a shard may be without a leader. Elections take seconds, also on slow disks.
const LEADERLESS_MAX: Duration = Duration::from_secs(60);

/// The last two surveys; empty ones on an ingester that makes none.
#[derive(Default)]
pub(super) struct RecentSurveys {
    newest: ReplicaSurvey,
    previous: ReplicaSurvey,
    /// The voters of each group when those surveys began.
    newest_voters: BTreeSet<(GroupName, NodeId)>,
    previous_voters: BTreeSet<(GroupName, NodeId)>,
}

/// Since when each shard has had no leader.
#[derive(Default)]
pub(super) struct StoppedShards(BTreeMap<GroupName, Instant>);

impl RecentSurveys {
    /// Adds a survey, with the state from before it began.
    pub(super) fn push(&mut self, state: &ControlState, survey: ReplicaSurvey) {
        let mut voters = BTreeSet::new();
        for (group, placement) in state.groups() {
            voters.extend(placement.voters.iter().map(|node| (group, *node)));
        }
        self.previous = std::mem::replace(&mut self.newest, survey);
        self.previous_voters = std::mem::replace(&mut self.newest_voters, voters);
    }

    pub(super) fn newest(&self) -> &ReplicaSurvey {
        &self.newest
    }

    /// Returns the fault of a voter whose disk hangs, or that worked in neither survey and has gained no entry between them.
    pub(super) fn find_lasting_fault(
        &self,
        state: &ControlState,
        group: GroupName,
        node: NodeId,
    ) -> Option<ReplicaFault> {
        let fault = self.newest.find_own_fault(state, group, node)?;
        // A survey from before the node got its vote finds no replica there, which is no fault.
        let is_stuck = self.previous_voters.contains(&(group, node))
            && self.previous.find_fault(group, node).is_some()
            && !self.newest.has_advanced(&self.previous, group, node);
        (fault == ReplicaFault::HungDisk || is_stuck).then_some(fault)
    }
}

impl StoppedShards {
    pub(super) fn update(&mut self, state: &ControlState, survey: &ReplicaSurvey, now: Instant) {
        let mut stopped = BTreeMap::new();
        // A shard without a report of its voters is still being created or recovered, and has never taken a write.
        for (id, _) in state.shard_map.shards.iter().filter(|(_, shard)| !shard.voters.is_empty()) {
            let group = GroupName::Shard(*id);
            if !survey.may_have_leader(state, group) {
                stopped.insert(group, self.0.get(&group).copied().unwrap_or(now));
            }
        }
        self.0 = stopped;
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns the cause of the alarm, if a shard has been without a leader for too long.
    pub(super) fn describe(&self, lost: Option<&LostRedundancy>, now: Instant) -> Option<String> {
        let overdue = self.0.iter().filter(|(_, since)| now - **since >= LEADERLESS_MAX);
        let shards = list_names(overdue.map(|(group, _)| group));
        let faults = lost.map(|lost| format!("; {}", lost.describe_faults())).unwrap_or_default();
        (!shards.is_empty()).then(|| {
            format!("writes have stopped: there has been no leader of {shards} for a minute{faults}")
        })
    }
}

#[cfg(test)]
mod tests {
    use cluster::ControlCommand;
    use cluster::ReplicaFault::{Behind, HungDisk, NotFollowing, Stopped};
    use model::ShardId;
    use proto::control::{GroupStatus, NodeHealth, StatusResponse};

    use super::*;
    use crate::membership::tests::{report, state};

    const SHARD: GroupName = GroupName::Shard(ShardId(1));

    /// The state of a replica, the leader that it knows, its last entry, and the seconds of a sync; `None` if it does not answer.
    type Response = Option<(&'static str, u64, u64, f64)>;

    const LEADER: Response = Some(("leader", 1, 1000, 0.0));
    const FOLLOWER: Response = Some(("follower", 1, 1000, 0.0));
    const CANDIDATE: Response = Some(("candidate", 0, 1000, 0.0));
    const HUNG: Response = Some(("follower", 1, 1000, 10.0));

    /// Returns a state in which nodes 1 to 3 vote on the shard.
    fn create_state(dead: &[u64]) -> ControlState {
        let mut state = state();
        report(&mut state, 0, &[1, 2, 3]);
        for node in dead.iter().copied().map(NodeId) {
            state.apply(ControlCommand::Expire { node, epoch: state.members[&node].epoch });
        }
        state
    }

    fn create_survey(responses: [Response; 3]) -> ReplicaSurvey {
        let mut survey = ReplicaSurvey::default();
        for (node, response) in (1..).zip(responses) {
            let Some((state, leader, last_log_index, fsync_seconds)) = response else { continue };
            let replica = GroupStatus {
                group: 1,
                state: state.to_owned(),
                leader,
                last_log_index,
                ..Default::default()
            };
            let health = Some(NodeHealth { fsync_seconds, ..Default::default() });
            survey.add(NodeId(node), &StatusResponse { groups: vec![replica], health, ..Default::default() });
        }
        survey
    }

    #[test]
    fn a_replica_is_lost_when_it_is_stuck_and_not_when_it_is_slow() {
        let at = |index| Some(("follower", 1, index, 3.0));
        let unreadable = Some(("unreadable", 1, 1000, 0.0));
        for (previous, newest, expected, why) in [
            (at(1000), at(1000), None, "its disk is only slow"),
            (at(10), at(20), None, "it catches up"),
            (None, at(10), None, "it has just started"),
            (at(10), None, None, "nothing is known of it"),
            (FOLLOWER, CANDIDATE, None, "it has missed a heartbeat"),
            (at(10), at(10), Some(Behind), "it gets no entries"),
            (at(990), HUNG, Some(HungDisk), "it takes entries only into memory"),
            (CANDIDATE, CANDIDATE, Some(NotFollowing), "the leader does not reach it"),
            (unreadable, unreadable, Some(Stopped), "it cannot read an entry"),
        ] {
            let state = create_state(&[]);
            let mut surveys = RecentSurveys::default();
            surveys.push(&state, create_survey([LEADER, FOLLOWER, previous]));
            surveys.push(&state, create_survey([LEADER, FOLLOWER, newest]));
            assert_eq!(surveys.find_lasting_fault(&state, SHARD, NodeId(3)), expected, "{why}");
        }
    }

    #[test]
    fn a_new_voter_is_not_judged_by_surveys_from_before_it_voted() {
        let mut before = state();
        report(&mut before, 0, &[1, 2]);
        let after = create_state(&[]);
        let mut surveys = RecentSurveys::default();
        for (surveyed, expected) in
            [(&before, None), (&before, None), (&after, None), (&after, Some(Stopped))]
        {
            let mut survey = create_survey([LEADER, FOLLOWER, None]);
            survey.add(NodeId(3), &StatusResponse::default());
            surveys.push(surveyed, survey);
            assert_eq!(surveys.find_lasting_fault(&after, SHARD, NodeId(3)), expected);
        }
    }

    #[test]
    fn a_shard_has_stopped_when_no_leader_can_have_a_majority() {
        for (dead, responses, has_stopped, why) in [
            (&[][..], [LEADER, FOLLOWER, HUNG], false, "two of three work"),
            (&[3], [LEADER, FOLLOWER, None], false, "one restarts"),
            (&[], [None, FOLLOWER, FOLLOWER], false, "only the link to the leader may be cut"),
            (&[3], [None, None, None], false, "nobody was asked"),
            (&[2, 3], [None, None, None], true, "most are dead"),
            (&[2, 3], [LEADER, None, None], true, "the leader is alone"),
            (&[1], [None, FOLLOWER, FOLLOWER], true, "they follow a dead leader"),
            (&[2], [LEADER, None, HUNG], true, "the majority needs a hung disk"),
            (&[], [CANDIDATE, CANDIDATE, CANDIDATE], true, "they do not reach each other"),
        ] {
            let mut stopped = StoppedShards::default();
            stopped.update(&create_state(dead), &create_survey(responses), Instant::now());
            assert_eq!(!stopped.is_empty(), has_stopped, "{why}");
        }
    }

    #[test]
    fn the_alarm_needs_a_whole_minute_without_a_leader() {
        let start = Instant::now();
        let mut stopped = StoppedShards::default();
        let mut describe_at = |second, dead: &[u64]| {
            let now = start + Duration::from_secs(second);
            let state = create_state(dead);
            stopped.update(&state, &ReplicaSurvey::default(), now);
            stopped.describe(state.lost_redundancy(&|_, _| None).as_ref(), now)
        };
        for (second, dead) in [(0, &[1, 2][..]), (50, &[1]), (51, &[1, 3]), (110, &[1, 3])] {
            assert_eq!(describe_at(second, dead), None, "at second {second}");
        }
        assert_eq!(
            describe_at(111, &[1, 3]).as_deref(),
            Some("writes have stopped: there has been no leader of shard 1 for a minute; 1, 3 are down")
        );
    }
}
