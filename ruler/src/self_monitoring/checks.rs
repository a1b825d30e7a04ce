//! Watches what keeps rules from doing their work: raises alarms for groups that stall, fail or lose input to a drop, and notes outages as gaps in the data.

use std::convert::Infallible;
use std::time::{Duration, Instant};

use alerts::Alarm;
use cluster::ControlState;
use model::{NodeId, TimestampMs};
use proto::timers::RULES_ALARM_DELAY;
use session::AlarmCheck;

use crate::groups::GroupWorkers;
use crate::status::GroupProblem;

const CHECK_INTERVAL: Duration = Duration::from_millis(500);
/// A time without membership that has surely raised the alarm about the control group. The margin is for that alarm's own check.
const ALARMED_ABSENCE: Duration = Duration::from_millis(Alarm::OUTAGE_ALARM_DELAY_MS as u64 + 10_000);

/// What is wrong with the groups that this ruler should evaluate.
#[derive(Default)]
struct GroupProblems {
    stalled: Vec<String>,
    failing: Vec<String>,
    without_input: Vec<String>,
    /// Whether a group may still have a problem that its former ruler, or this one before a restart, has reported.
    is_undecided: bool,
}

impl GroupProblems {
    fn report(&self, texts: &[String], check: &mut AlarmCheck) {
        match texts {
            [] if self.is_undecided => check.report_undecided(),
            [] => check.report(None),
            [text] => check.report(Some(text.clone())),
            [first, ..] => check.report(Some(format!("{} groups, the first: {first}", texts.len()))),
        }
    }
}

/// Runs until it is dropped.
pub(crate) async fn run(groups: &GroupWorkers) -> Infallible {
    let session = &groups.ports.session;
    let mut stalled = session.alarm_check(Alarm::RulesNotEvaluated, Duration::ZERO);
    let mut failing = session.alarm_check(Alarm::RulesFailing, RULES_ALARM_DELAY);
    let mut dropped = session.alarm_check(Alarm::RuleInputDropped, Duration::ZERO);
    dropped.report_undecided();
    stalled.report_undecided();
    failing.report_undecided();
    let session = session.wait_joined().await;
    // The time before the first join has its own alarm.
    groups.with_rules().iter().for_each(|(_, status)| status.reset_stall_timer());
    let mut absent_since = None;
    loop {
        let state = session.state();
        let node = session.membership().map(|membership| membership.node);
        if node.is_none() {
            absent_since.get_or_insert_with(Instant::now);
        } else if let Some(since) = absent_since.take() {
            excuse_absence(groups, since.elapsed());
        }
        groups.ports.gaps.note(node.is_none(), TimestampMs::now());
        let problems = find_problems(groups, &state, node);
        problems.report(&problems.stalled, &mut stalled);
        problems.report(&problems.failing, &mut failing);
        problems.report(&problems.without_input, &mut dropped);
        tokio::time::sleep(CHECK_INTERVAL).await;
    }
}

/// Gives the groups time to get results after this ruler has joined again. Each join also restarts the delay of the alarm about the
/// control group, so a ruler that keeps losing its membership would raise neither alarm if every short absence were excused.
fn excuse_absence(groups: &GroupWorkers, absence: Duration) {
    for (_, status) in groups.with_rules() {
        if absence >= ALARMED_ABSENCE {
            status.reset_stall_timer();
        } else {
            status.reset_stall_timer_once();
        }
    }
}

fn find_problems(groups: &GroupWorkers, state: &ControlState, node: Option<NodeId>) -> GroupProblems {
    // Without a membership no rule is evaluated here, so none can show that it works again.
    let Some(node) = node else { return GroupProblems { is_undecided: true, ..GroupProblems::default() } };
    let mut problems = GroupProblems::default();
    let now = Instant::now();
    for (group, status) in groups.with_rules() {
        // Another ruler checks its own groups.
        if state.leases.get(&group.lease()).is_some_and(|lease| lease.holder != node) {
            status.reset_stall_timer();
            continue;
        }
        problems.is_undecided |= status.is_undecided();
        problems.without_input.extend(status.describe_dropped_input());
        match status.problem(now) {
            Some(GroupProblem::Stalled(text)) => problems.stalled.push(text),
            Some(GroupProblem::Failing(text)) => problems.failing.push(text),
            None => {}
        }
    }
    problems
}
