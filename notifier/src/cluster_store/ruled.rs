//! Converts the contents of the alert state into alerts for notifiers. Pure.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use alertmanager_state::PostedAlert;
use alerts::{AlertingState, GroupAlertState, RuleId};
use model::{LabelSet, TimestampMs};

/// How long an alert keeps firing when no ruler holds its group. Heartbeats end sooner: the alert state has their lifetime.
const FIRING_MS: i64 = session::timers::UNRENEWED_ALERT_MS;

/// The alerts of the cluster's own rules.
pub(super) struct RuledAlerts {
    /// When this process began to follow, or last was cut off: what happened to the rules before that is not known.
    since: TimestampMs,
    started_at: TimestampMs,
    /// Labels that all alerts of the cluster have, unless they say otherwise.
    external_labels: BTreeMap<String, String>,
    groups: BTreeMap<String, RuledGroup>,
    alarms: Vec<Arc<PostedAlert>>,
    /// The alerts of all groups and the alarms; `None` when that is outdated.
    all: Option<Arc<[Arc<PostedAlert>]>>,
}

/// A rule group from the alert state, and the alerts derived from it.
struct RuledGroup {
    state: Arc<GroupAlertState>,
    /// With the address of its stored form in the alert state; `None` for a pending alert.
    alerts: Vec<(usize, Option<Arc<PostedAlert>>)>,
    /// The rules that have had no result since a stop of hours, with the time of their last one.
    outdated_rules: BTreeMap<RuleId, TimestampMs>,
    /// The alerts that those rules had firing.
    unknown: Vec<LabelSet>,
}

impl RuledAlerts {
    pub(super) fn new(since: TimestampMs) -> Self {
        Self {
            since,
            started_at: since,
            external_labels: BTreeMap::new(),
            groups: BTreeMap::new(),
            alarms: Vec::new(),
            all: None,
        }
    }

    /// Returns whether the alerts were made with these external labels.
    pub(super) fn has_labels(&self, external_labels: &BTreeMap<String, String>) -> bool {
        self.external_labels == *external_labels
    }

    /// Counts the time for which alerts keep firing from `now` on.
    pub(super) fn prolong(&mut self, now: TimestampMs) {
        self.since = now;
        self.groups.clear();
        self.all = None;
    }

    /// Replaces the alarms that are returned with the alerts of rules.
    pub(super) fn set_alarms(&mut self, alarms: Vec<Arc<PostedAlert>>) {
        self.alarms = alarms;
        self.all = None;
    }

    /// Returns all alerts that are firing or resolved: the same allocation as before when nothing has changed. Costs little
    /// when few groups have changed.
    pub(super) fn take_up(
        &mut self,
        state: &AlertingState,
        external_labels: BTreeMap<String, String>,
    ) -> Arc<[Arc<PostedAlert>]> {
        let mut known = std::mem::take(&mut self.groups);
        if self.external_labels != external_labels {
            self.external_labels = external_labels;
            known.clear();
        }
        let mut is_same = true;
        for (name, state) in state.groups() {
            let group = match known.remove(name) {
                Some(group) if Arc::ptr_eq(&group.state, state) => group,
                before => {
                    is_same = false;
                    self.group(state, before)
                }
            };
            self.groups.insert(name.to_owned(), group);
        }
        if !is_same || !known.is_empty() {
            self.all = None;
        }
        let of_rules =
            self.groups.values().flat_map(|group| &group.alerts).filter_map(|(_, alert)| alert.as_ref());
        Arc::clone(self.all.get_or_insert_with(|| of_rules.chain(&self.alarms).cloned().collect()))
    }

    /// Returns the labels of the alerts that were firing before a stop of hours, and whose rules have had no result since.
    pub(super) fn list_unknown(&self) -> impl Iterator<Item = &LabelSet> {
        self.groups.values().flat_map(|group| &group.unknown)
    }

    /// Makes the alerts of a group. Those whose stored form is unchanged keep their texts, so a storm is in memory once.
    fn group(&self, state: &Arc<GroupAlertState>, before: Option<RuledGroup>) -> RuledGroup {
        let known = before.iter().flat_map(|before| &before.alerts).map(|(address, alert)| (*address, alert));
        // The former state is still allocated, so an equal address means an equal alert.
        let known: HashMap<usize, &Option<Arc<PostedAlert>>> = known.collect();
        let touched_at = state.touched_ms();
        let ends_at_ms = touched_at.max(self.since).saturating_add(FIRING_MS);
        // After a stop of hours, nobody knows whether these alerts still fire. They neither page nor resolve until a ruler has looked.
        let is_group_outdated = touched_at.saturating_add(FIRING_MS) < self.started_at;
        let mut alerts = Vec::new();
        let mut outdated_rules = BTreeMap::new();
        let mut unknown = Vec::new();
        for (id, rule) in state.rules() {
            let outdated_result = before.as_ref().and_then(|before| before.outdated_rules.get(id));
            let is_outdated = is_group_outdated || outdated_result == Some(&rule.evaluated_ms);
            if is_outdated {
                outdated_rules.insert(*id, rule.evaluated_ms);
            }
            for (labels, stored) in &rule.alerts {
                if is_outdated && rule.end_of(stored, ends_at_ms) == ends_at_ms {
                    unknown.extend(rule.notice(labels, stored, ends_at_ms).map(|notice| {
                        PostedAlert::from_rule(notice, "", &self.external_labels, touched_at).labels
                    }));
                    continue;
                }
                let address = stored.as_ptr().addr();
                let alert = match known.get(&address) {
                    Some(known) => known
                        .as_ref()
                        .map(|known| renew(known, rule.end_of(stored, ends_at_ms), &rule.source, touched_at)),
                    None => rule.notice(labels, stored, ends_at_ms).map(|notice| {
                        let source = Arc::clone(&rule.source);
                        let mut alert =
                            PostedAlert::from_rule(notice, source, &self.external_labels, touched_at);
                        // Plans are made for a group's last step, at which this alert would still seem to fire.
                        if outdated_result.is_some() && alert.is_resolved(touched_at) {
                            alert.received_at = alert.ends_at;
                        }
                        Arc::new(alert)
                    }),
                };
                alerts.push((address, alert));
            }
        }
        RuledGroup { state: Arc::clone(state), alerts, outdated_rules, unknown }
    }
}

/// Returns an alert with what follows from its group's last command.
fn renew(
    alert: &Arc<PostedAlert>,
    ends_at: TimestampMs,
    source: &Arc<str>,
    updated_at: TimestampMs,
) -> Arc<PostedAlert> {
    // One evaluation may take many commands, which all have the same time.
    if (alert.ends_at, alert.updated_at) == (ends_at, updated_at) && alert.generator_url == *source {
        return Arc::clone(alert);
    }
    Arc::new(PostedAlert {
        ends_at,
        updated_at,
        generator_url: Arc::clone(source),
        ..PostedAlert::clone(alert)
    })
}

#[cfg(test)]
mod tests {
    use alerts::{
        AlertAnnotations, AlertCommand, AlertTimes, FoundAlert, GroupRight, RuleAlerts, RuleChange, RuleId,
        RuleOptions,
    };
    use model::Epoch;

    use super::*;

    const OPTIONS: RuleOptions = RuleOptions {
        for_ms: 0,
        keep_firing_for_ms: 0,
        limit: 0,
        interval_ms: 1000,
        ranges_ms: Vec::new(),
        lifetime_ms: None,
    };
    const TIMES: AlertTimes =
        AlertTimes { lookback_ms: 300_000, outage_tolerance_ms: 0, grace_ms: 0, resend_delay_ms: 1000 };

    /// Evaluates a rule that finds these jobs, and records the result in the alert state.
    fn evaluate(state: &mut AlertingState, loaded: &mut RuleAlerts, jobs: &[&str], eval_ms: i64) {
        evaluate_by(&OPTIONS, state, loaded, jobs, eval_ms);
    }

    fn evaluate_by(
        options: &RuleOptions,
        state: &mut AlertingState,
        loaded: &mut RuleAlerts,
        jobs: &[&str],
        eval_ms: i64,
    ) {
        let found = jobs.iter().map(|job| FoundAlert {
            labels: LabelSet::from_pairs([("alertname", "Down"), ("job", job)]),
            annotations: AlertAnnotations::default(),
            value: 0.0,
        });
        loaded.evaluate(found.collect(), TimestampMs(eval_ms), options, &TIMES).expect("they differ");
        let id = RuleId::new("Down", [], 0);
        let change = loaded.changes(id).expect("something changed");
        loaded.note_committed(&change);
        let rules = vec![RuleChange { source: "http://norn/graph".into(), ..change }];
        let right = GroupRight { group: "g".to_owned(), epoch: Epoch(1) };
        state
            .apply(AlertCommand::Take { right: right.clone(), at_ms: TimestampMs(eval_ms) })
            .expect("there is room");
        state.apply(AlertCommand::Change { right, rules }).expect("there is room");
    }

    #[test]
    fn an_outage_of_any_length_prolongs_alerts_but_no_heartbeat() {
        let day = TimestampMs(86_400_000);
        for (lifetime_ms, ends_at) in [(None, day + FIRING_MS), (Some(4000), TimestampMs(5000))] {
            let mut state = AlertingState::default();
            evaluate_by(
                &RuleOptions { lifetime_ms, ..OPTIONS },
                &mut state,
                &mut RuleAlerts::default(),
                &["a"],
                1000,
            );
            let mut ruled = RuledAlerts::new(TimestampMs(500));
            assert!(ruled.take_up(&state, BTreeMap::new())[0].is_resolved(day));
            ruled.prolong(day);
            assert_eq!(ruled.take_up(&state, BTreeMap::new())[0].ends_at, ends_at);
        }
    }

    #[test]
    fn alerts_have_the_labels_of_the_cluster_and_last_while_somebody_evaluates_them() {
        let mut state = AlertingState::default();
        let mut loaded = RuleAlerts::default();
        let mut ruled = RuledAlerts::new(TimestampMs(500));
        let external =
            BTreeMap::from([("job", "none"), ("zone", "z")].map(|(n, v)| (n.to_owned(), v.to_owned())));
        evaluate(&mut state, &mut loaded, &["a", "b"], 1000);
        let first = ruled.take_up(&state, external.clone());
        let seen: Vec<_> = first.iter().map(|alert| (alert.labels.to_string(), alert.ends_at.0)).collect();
        let labels = |job| format!("{{alertname=\"Down\", job=\"{job}\", zone=\"z\"}}");
        assert_eq!(seen, [(labels("a"), 1000 + FIRING_MS), (labels("b"), 1000 + FIRING_MS)]);
        assert_eq!((first[0].starts_at.0, &*first[0].generator_url), (1000, "http://norn/graph"));
        assert!(Arc::ptr_eq(&first, &ruled.take_up(&state, external.clone())), "nothing is made twice");
        evaluate(&mut state, &mut loaded, &["a"], 2000);
        let second = ruled.take_up(&state, external.clone());
        assert_eq!([second[0].ends_at.0, second[1].ends_at.0], [2000 + FIRING_MS, 2000]);
        assert!(Arc::ptr_eq(&first[0].annotations, &second[0].annotations), "a renewal copies no texts");
        let mut late = RuledAlerts::new(TimestampMs(FIRING_MS));
        let after_outage = late.take_up(&state, external);
        assert_eq!(after_outage[0].ends_at, late.since + FIRING_MS, "whoever has just begun ends nothing");
    }

    #[test]
    fn an_alert_from_before_a_long_stop_waits_for_its_rule() {
        let mut state = AlertingState::default();
        let mut loaded = RuleAlerts::default();
        evaluate(&mut state, &mut loaded, &["a", "b"], 1000);
        let mut ruled = RuledAlerts::new(TimestampMs(5 * FIRING_MS));
        assert!(ruled.take_up(&state, BTreeMap::new()).is_empty());
        let right = GroupRight { group: "g".to_owned(), epoch: Epoch(1) };
        state.apply(AlertCommand::Take { right, at_ms: TimestampMs(5 * FIRING_MS) }).expect("there is room");
        assert!(ruled.take_up(&state, BTreeMap::new()).is_empty(), "another rule may have renewed the group");
        assert_eq!(ruled.list_unknown().map(|labels| labels.get("job")).collect::<Vec<_>>(), ["a", "b"]);
        evaluate(&mut state, &mut loaded, &["a"], 5 * FIRING_MS);
        let alerts = ruled.take_up(&state, BTreeMap::new());
        assert_eq!([alerts[0].ends_at.0, alerts[1].ends_at.0], [6 * FIRING_MS, 5 * FIRING_MS]);
        assert_eq!([alerts[0].received_at.0, alerts[1].received_at.0], [1000, 5 * FIRING_MS]);
        assert_eq!(ruled.list_unknown().count(), 0);
    }
}
