//! Records what rulers committed, stored and sent, and checks that alerts survive every change of rulers.
//!
//! The alert state is followed on each ingester, through the service that notifiers use. An ingester confirms a command at the
//! moment it has applied it, so whatever a ruler may know to be committed is recorded before the ruler hears of it.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use alerts::{AlertCommand, AlertStage, GroupAlertState, RuleAlertState, RuleAlerts, RuleId};
use model::{Epoch, LabelSet, TimestampMs};
use proto::connect::{Connector, MESSAGE_BYTES_MAX};
use proto::notifications::FollowRequest;
use proto::notifications::notifications_client::NotificationsClient;
use session::AlertStates;
use tonic::Status;
use xxhash_rust::xxh3::Xxh3;

use crate::environment::{SimulationEnvironment, address_of};
use crate::network::MachineNumber;
use crate::signals::{burns, burns_throughout};

/// Pause before a broken stream is opened again.
const FOLLOW_PAUSE: Duration = Duration::from_millis(1);
/// End time of an alert that is still firing.
const NO_END: i64 = i64::MAX;

/// A process of a ruler: its machine, and how many times that machine had started.
pub(crate) type RulerProcess = (MachineNumber, u64);

/// The content of a notice: an alert's labels, when it began to fire, and its end.
type AlertNews = (LabelSet, i64, i64);

/// Everything that was observed of alerts.
#[derive(Default)]
pub(crate) struct AlertHistory {
    /// Hash of the alert state and the notifiers' state after an entry of the control group's log.
    state_hashes: BTreeMap<u64, u64>,
    committed: BTreeSet<AlertNews>,
    /// Holders of rule groups.
    holders: BTreeSet<(String, Epoch)>,
    /// The ruler that evaluated each rule at each time.
    evaluations: BTreeMap<(String, i64), RulerProcess>,
    notices: u64,
}

impl AlertHistory {
    /// Applies a command to a replica's copy; returns how the command breaks a promise.
    fn apply(&mut self, seed: u64, copy: &mut AlertStates, command: &[u8]) -> Result<(), String> {
        let Ok(AlertCommand::Change { right, rules }) = AlertCommand::decode(command) else {
            return copy.apply(command).map_err(|error| error.to_string());
        };
        let before = copy.rules.group(&right.group);
        copy.apply(command).map_err(|error| error.to_string())?;
        let after = copy.rules.group(&right.group);
        let former_rules = before.as_deref().map(|group| group.rules().clone()).unwrap_or_default();
        let before = before.as_deref().map(active).unwrap_or_default();
        let after = after.as_deref().inspect(|group| self.commit(group)).map(active).unwrap_or_default();
        self.holders.insert((right.group, right.epoch));
        for ((rule, labels), stage) in &before {
            let evaluated_ms = rules.iter().find(|change| change.rule == *rule).map(|rule| rule.evaluated_ms);
            let unwatched_ms_max =
                evaluated_ms.map_or(0, |eval_ms| eval_ms - former_rules[rule].evaluated_ms);
            match after.get(&(*rule, labels.clone())) {
                // A gap does not count towards `for`, but a pending alert keeps the time that it had before.
                Some(now)
                    if stage.fired_at_ms.is_none()
                        && (0..=unwatched_ms_max).contains(&(now.active_at_ms - stage.active_at_ms)) => {}
                // A ruler may see a series go and come back while it cannot commit.
                Some(now)
                    if now.active_at_ms != stage.active_at_ms
                        && burns_throughout(seed, labels, stage.active_at_ms.0, now.active_at_ms.0) =>
                {
                    return Err(format!("{labels} was active since {}: {now:?}", stage.active_at_ms));
                }
                None if evaluated_ms.is_some_and(|eval_ms| burns(seed, labels, eval_ms.0)) => {
                    return Err(format!("{labels} ended at {evaluated_ms:?}, when its series was there"));
                }
                _ => {}
            }
        }
        for change in rules.iter().filter(|change| !change.put.is_empty() || !change.removed.is_empty()) {
            // Alerts that fired before a time in which no ruler ran are held.
            let is_settling = change.evaluated_ms < change.settled_ms;
            let before_gap_ms = change.before_gap_ms.unwrap_or(TimestampMs::MAX);
            let mut needing_series = after.iter().filter(|((rule, _), stage)| {
                let is_held =
                    is_settling && stage.fired_at_ms.is_some_and(|fired_ms| fired_ms <= before_gap_ms);
                *rule == change.rule && stage.kept_since_ms.is_none() && !is_held
            });
            let eval_ms = change.evaluated_ms.0;
            if let Some(((_, labels), _)) =
                needing_series.find(|((_, labels), _)| !burns(seed, labels, eval_ms))
            {
                return Err(format!("{labels} is active at {eval_ms}, when its series is gone"));
            }
        }
        Ok(())
    }

    /// Records which notices may be sent from now on.
    fn commit(&mut self, group: &GroupAlertState) {
        let notices = group.rules().values().flat_map(|rule| {
            rule.alerts.iter().filter_map(|(labels, alert)| rule.notice(labels, alert, TimestampMs(NO_END)))
        });
        self.committed
            .extend(notices.map(|notice| (notice.labels, notice.starts_at_ms.0, notice.ends_at_ms.0)));
    }

    /// Compares a replica's copy with those of others at the same entry of the log.
    fn compare(&mut self, index: u64, copy: &AlertStates) -> Result<(), String> {
        let mut hash = Xxh3::new();
        copy.clone().commands().for_each(|command| hash.update(&command));
        let hash = hash.digest();
        let first = *self.state_hashes.entry(index).or_insert(hash);
        if first == hash { Ok(()) } else { Err(format!("two copies differ at entry {index}")) }
    }

    /// Checks a notice that an Alertmanager received: that an alert fires, or that it ended at `ends_at_ms`.
    pub(crate) fn hear(
        &mut self,
        labels: LabelSet,
        starts_at_ms: i64,
        ends_at_ms: Option<i64>,
    ) -> Result<(), String> {
        self.notices += 1;
        let news = (labels, starts_at_ms, ends_at_ms.unwrap_or(NO_END));
        if self.committed.contains(&news) { Ok(()) } else { Err(format!("{news:?}")) }
    }

    /// Records that a ruler stored the state of a rule's alerts at an evaluation.
    pub(crate) fn evaluate(&mut self, rule: &str, eval_ms: i64, ruler: RulerProcess) -> Result<(), String> {
        let first = *self.evaluations.entry((rule.to_owned(), eval_ms)).or_insert(ruler);
        if first == ruler {
            return Ok(());
        }
        Err(format!("{rule} at {eval_ms}: {first:?} and {ruler:?}"))
    }

    /// Returns how many rules were evaluated at or after a time.
    pub(crate) fn evaluated_since(&self, since_ms: i64) -> usize {
        let recent = self.evaluations.keys().filter(|(_, eval_ms)| *eval_ms >= since_ms);
        recent.map(|(rule, _)| rule).collect::<BTreeSet<_>>().len()
    }

    /// Returns event counts: words, each followed by a number.
    pub(crate) fn reached(&self) -> String {
        let groups: BTreeSet<&String> = self.holders.iter().map(|(group, _)| group).collect();
        format!("hand-overs {} notices {}", self.holders.len() - groups.len(), self.notices)
    }
}

/// Returns the pending and firing alerts of a group.
fn active(group: &GroupAlertState) -> BTreeMap<(RuleId, LabelSet), AlertStage> {
    let of_rule = |(id, rule): (&RuleId, &RuleAlertState)| {
        let loaded = RuleAlerts::from_state(rule);
        let alerts = loaded.active().map(|(labels, alert)| ((*id, labels.clone()), alert.stage));
        alerts.collect::<Vec<_>>()
    };
    group.rules().iter().flat_map(of_rule).collect()
}

/// Follows the alert state on an ingester, from within its process, as long as that runs.
pub(crate) async fn follow_alert_state(
    environment: SimulationEnvironment,
    machine: MachineNumber,
    itself: Connector,
) {
    loop {
        if let Err(status) = follow_once(&environment, machine, &itself).await {
            environment.trace.note("no alert book", &[machine as u64], status.message().as_bytes());
        }
        tokio::time::sleep(FOLLOW_PAUSE).await;
    }
}

async fn follow_once(
    environment: &SimulationEnvironment,
    machine: MachineNumber,
    itself: &Connector,
) -> Result<(), Status> {
    let channel =
        itself.channel(&address_of(machine)).map_err(|error| Status::internal(service::chain(&error)))?;
    let mut client = NotificationsClient::new(channel).max_decoding_message_size(MESSAGE_BYTES_MAX);
    let mut events = client.follow(FollowRequest {}).await?.into_inner();
    let mut copy = AlertStates::default();
    while let Some(event) = events.message().await? {
        let mut history = environment.alerts.lock();
        for command in &event.commands {
            if let Err(how) = history.apply(environment.seed, &mut copy, command) {
                environment
                    .violations
                    .record("an alert lasts as long as its series, and keeps its start", &how);
            }
        }
        // Entry 1 also stands for an unknown position in the log.
        if event.index > 1
            && let Err(how) = history.compare(event.index, &copy)
        {
            environment.violations.record("every replica has the same alert book", &how);
        }
    }
    Ok(())
}
