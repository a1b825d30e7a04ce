//! Finds the alerting rules whose recorded input is missing, because a recording rule finds something unavailable.
//!
//! Their queries succeed, but a range lacks samples at once, and the series vanish a lookback after the last result. That is a gap for them.
//!
//! 1. Each evaluation of a recording rule is noted here. Only failures and recent recoveries are kept.
//! 2. Rulers ask one another for what they know, and the newest evaluation of each rule wins. So a failure keeps its start when its
//!    group moves to another ruler.
//! 3. `readers` follows the failed rules through the rules that read their results.
//!
//! A failure also keeps its start when an edit moves the rule, and by the group's progress through a restart of all rulers.

mod readers;

use std::collections::HashMap;
use std::convert::Infallible;
use std::time::Duration;

use alerts::AlertTimes;
use config::rules::RecordingRule;
use model::{LabelSet, TimeRange, TimestampMs};
use parking_lot::Mutex;
use proto::rules::RecordingOutcome;
use session::KnownSession;

use self::readers::{InputLoss, find_alerting_readers};
use crate::definitions::load::ConfiguredGroups;
use crate::status::peers::ask_for_recordings;

/// Far below the lookback, for which the last results of a failed rule stay visible.
const UPDATE_INTERVAL: Duration = Duration::from_secs(3);
/// How long a recovery is kept, so that it reaches all rulers.
const RECOVERY_KEPT_MS: i64 = 60_000;

/// The lease of a rule's group, and the rule's index in it.
pub(crate) type RulePosition = (String, usize);

/// What one ruler knows about the recording rules of all rulers.
#[derive(Default)]
pub(crate) struct FailedRecordings {
    evaluations: Mutex<HashMap<RulePosition, RecordingOutcome>>,
    /// The alerting rules that depend on failed recording rules.
    losses: Mutex<HashMap<RulePosition, InputLoss>>,
}

impl FailedRecordings {
    /// Notes an evaluation of a recording rule that follows the result of `former_ms`. One that fails by its own error has missed nothing.
    pub(crate) fn note(
        &self,
        position: RulePosition,
        rule: &RecordingRule,
        former_ms: TimestampMs,
        eval_ms: TimestampMs,
        is_missed: bool,
    ) {
        let mut evaluations = self.evaluations.lock();
        let last = evaluations.get(&position);
        if !is_missed && last.is_none_or(|last| last.failing_since_ms.is_none()) {
            return;
        }
        let definition = LabelSet::from_pairs([("expr", &rule.expr), ("record", &rule.record)]).stable_hash();
        let is_moved = |other: &&RecordingOutcome| {
            other.definition == definition && other.evaluated_ms >= former_ms.0 - RECOVERY_KEPT_MS
        };
        let since_ms =
            last.or_else(|| evaluations.values().find(is_moved)).and_then(|last| last.failing_since_ms);
        let failing_since_ms = is_missed.then_some(since_ms.unwrap_or(former_ms.0));
        let (lease, index) = (position.0.clone(), position.1 as u64);
        evaluations.insert(
            position,
            RecordingOutcome { lease, index, evaluated_ms: eval_ms.0, failing_since_ms, definition },
        );
    }

    /// Returns the earliest start among the failures of a group that were seen after a time.
    pub(crate) fn find_start(&self, lease: &str, after_ms: TimestampMs) -> Option<TimestampMs> {
        let evaluations = self.evaluations.lock();
        let of_group =
            evaluations.values().filter(|last| last.lease == lease && last.evaluated_ms > after_ms.0);
        of_group.filter_map(|last| last.failing_since_ms).min().map(TimestampMs)
    }

    /// Returns an alerting rule's gap, if it lacks recorded input by its next evaluation: the failure may be over by then.
    pub(crate) fn find_gap(
        &self,
        rule: &RulePosition,
        eval_ms: TimestampMs,
        interval_ms: i64,
    ) -> Option<TimeRange> {
        let loss = *self.losses.lock().get(rule)?;
        (loss.missing_ms <= eval_ms + interval_ms).then(|| TimeRange::new(loss.last_result_ms, eval_ms))
    }

    /// Returns what other rulers need to know.
    pub(crate) fn list_outcomes(&self) -> Vec<RecordingOutcome> {
        self.evaluations.lock().values().cloned().collect()
    }

    /// Keeps the gaps current until it is dropped.
    pub(crate) async fn follow(
        &self,
        session: &KnownSession,
        groups: &ConfiguredGroups,
        read_times: impl Fn() -> AlertTimes,
    ) -> Infallible {
        session.wait_joined().await;
        loop {
            let configured = groups.get();
            if configured.iter().any(|group| group.recording_rules().next().is_some()) {
                self.merge(ask_for_recordings(session).await);
            }
            let AlertTimes { outage_tolerance_ms, lookback_ms, .. } = read_times();
            let failures = self.list_failures(outage_tolerance_ms);
            if failures.is_empty() {
                self.losses.lock().clear();
            } else if let Ok(losses) =
                service::blocking(move || find_alerting_readers(&configured, &failures, lookback_ms)).await
            {
                *self.losses.lock() = losses;
            }
            tokio::time::sleep(UPDATE_INTERVAL).await;
        }
    }

    fn merge(&self, outcomes: Vec<RecordingOutcome>) {
        let mut evaluations = self.evaluations.lock();
        for theirs in outcomes {
            let rule = (theirs.lease.clone(), theirs.index as usize);
            if evaluations.get(&rule).is_none_or(|ours| ours.evaluated_ms < theirs.evaluated_ms) {
                evaluations.insert(rule, theirs);
            }
        }
    }

    /// Forgets what is outdated, and returns the start of each failure that has not outlasted the tolerance.
    fn list_failures(&self, tolerance_ms: i64) -> HashMap<RulePosition, TimestampMs> {
        let now_ms = TimestampMs::now();
        let mut evaluations = self.evaluations.lock();
        evaluations.retain(|_, last| {
            let kept_ms = if last.failing_since_ms.is_some() { tolerance_ms } else { RECOVERY_KEPT_MS };
            now_ms.ms_since(TimestampMs(last.evaluated_ms)) <= kept_ms
        });
        let failures = evaluations
            .iter()
            .filter_map(|(rule, last)| Some((rule.clone(), TimestampMs(last.failing_since_ms?))));
        failures.filter(|(_, since_ms)| now_ms.ms_since(*since_ms) <= tolerance_ms).collect()
    }
}
