//! Raises the alarm when an ingester stays down or stuck and its groups have no other voter to spare, and another when a shard has stopped.
//!
//! Every ingester times the absences of dead members, so that a new control leader continues the alarms; only a leader raises
//! them. The leader also surveys the replicas of the live ones, and tells the planner which disks hang.
//! Lost redundancy ends when every group is known to have a voter to spare, and not when one absence gives way to another.
//!
//! An ingester that is down usually returns or is replaced without a person, so the alarm begins as a warning. Nothing mends one
//! that lives and is stuck, so for that it is critical from the start.

mod stalls;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use alerts::Alarm;
use arc_swap::ArcSwap;
use cluster::{LostRedundancy, MemberRole, ReplicaFault};
use control::ControlPlane;
use model::NodeId;
use prometheus_client::metrics::gauge::Gauge;
use session::{AlarmCheck, ClusterSession};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use self::stalls::{RecentSurveys, StoppedShards};
use crate::membership::peer_status::survey_replicas;
use crate::{IngesterConfig, IngesterError};

/// How often the voters are counted.
const ROUND: Duration = Duration::from_secs(1);
/// How often the leader asks all ingesters for their replicas.
const SURVEY_INTERVAL: Duration = Duration::from_secs(5);
/// After an election or an outage every member gets a fresh lease, so the state shows who is down only after this many
/// lease durations.
const LEASES_TO_SETTLE: u32 = 2;
/// When the absence of an ingester becomes critical. A cloud needs six minutes or more to move the volume of a dead node, and
/// the ingester then has to replay its log.
const CRITICAL_AFTER: Duration = Duration::from_secs(15 * 60);
const UNSETTLED: &str = "an ingester was down, and it is not known yet whether all are back";

/// Watches the voters of all groups.
pub(crate) struct RedundancyWatch {
    pub(crate) control: ControlPlane,
    pub(crate) session: Arc<ClusterSession>,
    /// How long a restart may take.
    pub(crate) replace_after: Duration,
    pub(crate) lease: Duration,
    /// For the planner: for how long each disk has hung.
    pub(crate) hung_disks: Arc<ArcSwap<BTreeMap<NodeId, Duration>>>,
    pub(crate) placement_waiting: Gauge,
}

/// How long each voter has been missed. They are timed one by one, so that the restarts of a rollout do not add up.
#[derive(Default)]
struct VoterAbsences {
    /// The sum of a voter's absences, and when it was last absent.
    voters: BTreeMap<NodeId, (Duration, Instant)>,
    updated: Option<Instant>,
}

/// Times the voters that cannot be spared.
#[derive(Default)]
struct FaultTimers {
    absent: VoterAbsences,
    /// Counts only while the ingester lives: one that replays its log after a long absence has not been stuck for that long.
    stuck: VoterAbsences,
    /// Whether the present loss has needed a person at some time.
    is_critical: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum RedundancyStatus {
    Whole,
    /// A voter has been missed for a short time, or the state may not show yet that one is.
    Undecided,
    /// A voter was missed for too long, and the groups have not been whole since.
    Lost,
}

/// Remembers a loss until it is known to be over.
struct LossTracker {
    lease: Duration,
    status: RedundancyStatus,
    term: Option<u64>,
    /// From when the state shows who is down.
    settles_at: Instant,
}

impl RedundancyWatch {
    /// Runs until shutdown.
    pub(crate) async fn run(self, shutdown: CancellationToken) -> Result<(), IngesterError> {
        // An operator who postpones rebuilding still has to hear of the loss.
        let delay = self.replace_after.min(IngesterConfig::REPLACE_AFTER);
        let mut alarm = self.session.alarm_check(Alarm::RedundancyLost, Duration::ZERO);
        let mut timers = FaultTimers::default();
        let mut loss = LossTracker::new(self.lease, Instant::now());
        let mut is_raised = false;
        let mut stop_alarm = self.session.alarm_check(Alarm::ShardWithoutLeader, Duration::ZERO);
        let mut stopped = StoppedShards::default();
        let mut surveys = RecentSurveys::default();
        let mut next_survey = Instant::now();
        loop {
            tokio::select! {
                () = shutdown.cancelled() => return Ok(()),
                () = self.control.group.ticks().next(ROUND) => {}
            }
            if !is_raised && !self.control.group.is_leader() {
                surveys = RecentSurveys::default();
            } else if Instant::now() >= next_survey {
                next_survey = Instant::now() + SURVEY_INTERVAL;
                let before = self.control.feed.state();
                let survey = survey_replicas(&self.session, self.list_live_ingesters());
                let Some(survey) = shutdown.run_until_cancelled(survey).await else { return Ok(()) };
                surveys.push(&before, survey);
            }
            self.hung_disks.store(Arc::new(surveys.newest().list_hung_disks()));
            let waits = self.control.placement_waits();
            self.placement_waiting.set(i64::from(!waits.is_empty()));
            let state = self.control.feed.state();
            let lost = state.lost_redundancy(&|group, node| surveys.find_lasting_fault(&state, group, node));
            if self.session.membership().is_some() {
                stopped.update(&state, surveys.newest(), Instant::now());
            } else {
                // This copy of the state may be old, and an outage of the control group has its own alarm.
                stopped = StoppedShards::default();
            }
            self.report_stopped(&mut stop_alarm, &stopped, lost.as_ref());
            let faults = lost.iter().flat_map(|lost| &lost.absent).map(|(node, (_, fault))| (*node, *fault));
            let now = Instant::now();
            let absence = timers.update(&faults.collect(), now, delay);
            loss.note_term(self.session.membership().map(|_| self.control.group.status().term), now);
            let redundancy = loss.update(lost.is_some().then_some(absence), delay, now);
            // A former leader goes on, since the new one may have just started.
            is_raised = redundancy == RedundancyStatus::Lost && (is_raised || self.control.group.is_leader());
            timers.is_critical &= redundancy == RedundancyStatus::Lost;
            match redundancy {
                RedundancyStatus::Whole => alarm.report(None),
                _ if !is_raised => alarm.report_undecided(),
                _ if timers.is_critical => alarm.report(Some(describe_loss(lost, waits))),
                _ => alarm.report_warning(describe_loss(lost, waits)),
            }
        }
    }

    fn list_live_ingesters(&self) -> BTreeMap<NodeId, String> {
        let state = self.control.feed.state();
        state.live(MemberRole::Ingester).map(|member| (member.node, member.grpc_address.clone())).collect()
    }

    fn report_stopped(&self, alarm: &mut AlarmCheck, stopped: &StoppedShards, lost: Option<&LostRedundancy>) {
        match stopped.describe(lost, Instant::now()) {
            Some(cause) if self.control.group.is_leader() => alarm.report(Some(cause)),
            _ if stopped.is_empty() => alarm.report(None),
            _ => alarm.report_undecided(),
        }
    }
}

/// Returns the cause of the alarm. `waits` say why no replica can be placed.
fn describe_loss(lost: Option<LostRedundancy>, waits: Vec<String>) -> String {
    lost.map_or_else(|| UNSETTLED.to_owned(), |lost| [vec![lost.to_string()], waits].concat().join("; "))
}

impl FaultTimers {
    /// Notes the present faults, and returns the longest absence. `delay` is how long a voter may be stuck.
    fn update(&mut self, faults: &BTreeMap<NodeId, ReplicaFault>, now: Instant, delay: Duration) -> Duration {
        let absence = self.absent.update(faults.keys().copied(), now, delay);
        let mut stuck = faults.iter().filter(|(_, fault)| **fault != ReplicaFault::Down).peekable();
        let has_stuck = stuck.peek().is_some();
        let stuck_for = self.stuck.update(stuck.map(|(node, _)| *node), now, delay);
        self.is_critical |= absence >= CRITICAL_AFTER || (has_stuck && stuck_for >= delay);
        absence
    }
}

impl LossTracker {
    fn new(lease: Duration, now: Instant) -> Self {
        Self { lease, status: RedundancyStatus::Undecided, term: None, settles_at: now }
    }

    /// Notes the term of the control group, or `None` while this node cannot reach it.
    fn note_term(&mut self, term: Option<u64>, now: Instant) {
        if term.is_none() || term != self.term {
            self.term = term;
            self.settles_at = now + self.lease * LEASES_TO_SETTLE;
        }
    }

    /// Updates the status. `absence` is the longest absence of a voter that cannot be spared, if there is one.
    fn update(&mut self, absence: Option<Duration>, delay: Duration, now: Instant) -> RedundancyStatus {
        self.status = match absence {
            None if now >= self.settles_at => RedundancyStatus::Whole,
            Some(absence) if absence >= delay => RedundancyStatus::Lost,
            _ if self.status == RedundancyStatus::Lost => RedundancyStatus::Lost,
            _ => RedundancyStatus::Undecided,
        };
        self.status
    }
}

impl VoterAbsences {
    /// Notes which voters are absent now, and returns the longest total absence among them. A voter's absences add up
    /// until it has been back for `recovery`. Otherwise a voter that crashes soon after each start would never count.
    fn update(&mut self, absent: impl Iterator<Item = NodeId>, now: Instant, recovery: Duration) -> Duration {
        let before = self.updated.replace(now);
        self.voters.retain(|_, (_, last)| Some(*last) == before || now - *last < recovery);
        let mut longest = Duration::ZERO;
        for node in absent {
            let (sum, last) = self.voters.entry(node).or_insert((Duration::ZERO, now));
            if Some(*last) == before {
                *sum += now - *last;
            }
            *last = now;
            longest = longest.max(*sum);
        }
        longest
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_restarts_of_a_crash_loop_add_up_and_those_of_a_rollout_do_not() {
        let mut absences = VoterAbsences::default();
        let start = Instant::now();
        for (second, node, expected) in
            [(0, 1, 0), (200, 1, 200), (201, 2, 0), (400, 2, 199), (401, 1, 200), (800, 1, 599), (801, 2, 0)]
        {
            let longest = absences.update(
                [NodeId(node)].into_iter(),
                start + Duration::from_secs(second),
                IngesterConfig::REPLACE_AFTER,
            );
            assert_eq!(longest.as_secs(), expected, "at second {second}");
        }
    }

    #[test]
    fn a_dead_ingester_is_critical_after_fifteen_minutes_and_a_stuck_one_after_five() {
        use ReplicaFault::{Down, HungDisk, Stopped};
        // Each fault lasts until a minute.
        let cases = [
            (&[(Down, 30_u64)][..], Some(15), "its node stays away"),
            (&[(HungDisk, 30)], Some(5), "its disk hangs"),
            (&[(Down, 7), (Stopped, 10)], None, "it returns late, and replays its log"),
            (&[(Down, 2), (Stopped, 30)], Some(7), "it returns, and stops at an entry"),
            (&[(Down, 13), (Stopped, 17)], Some(15), "it returns too late"),
        ];
        for (faults, expected, event) in cases {
            let mut timers = FaultTimers::default();
            let start = Instant::now();
            let critical_minute = (0..30).find(|minute| {
                let fault = faults.iter().find(|(_, until)| minute < until);
                let present = fault.map(|(fault, _)| (NodeId(1), *fault)).into_iter().collect();
                let now = start + Duration::from_secs(minute * 60);
                timers.update(&present, now, IngesterConfig::REPLACE_AFTER);
                timers.is_critical
            });
            assert_eq!(critical_minute, expected, "{event}");
        }
    }

    #[test]
    fn a_loss_outlasts_a_lost_majority() {
        use RedundancyStatus::{Lost, Undecided, Whole};
        let start = Instant::now();
        let mut loss = LossTracker::new(IngesterConfig::LEASE, start);
        for (second, term, absence, expected, event) in [
            (0, Some(1), Some(0), Undecided, "the first dies"),
            (300, Some(1), Some(300), Lost, "it stays away"),
            (600, None, Some(600), Lost, "the second dies"),
            (601, Some(2), None, Lost, "the first returns, and the second has a fresh lease"),
            (650, Some(2), Some(39), Lost, "that has expired"),
            (660, Some(2), None, Whole, "the second returns"),
            (670, Some(2), Some(0), Undecided, "a restart"),
        ] {
            let now = start + Duration::from_secs(second);
            loss.note_term(term, now);
            let status = loss.update(absence.map(Duration::from_secs), IngesterConfig::REPLACE_AFTER, now);
            assert_eq!(status, expected, "{event}");
        }
    }
}
