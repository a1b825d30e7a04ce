//! Turns the causes that members report into alerts that begin and end. Pure.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use alerts::{Alarm, AlertNotice};
use model::{LabelSet, TimestampMs};
use proto::control::AlarmCause;
use proto::timers::{ALARM_CAUSE_FOUND_WITHIN_MS, ALARM_DELAY_MAX, LEASE, fits};

/// How long an alarm outlasts its last cause, so that it does not end while another member looks for that again.
const HOLD_MS: i64 = ALARM_CAUSE_FOUND_WITHIN_MS;
/// How long it outlasts an undecided cause. That is shorter, since routine work such as an upload is undecided for a moment too.
const UNDECIDED_HOLD_MS: i64 = 30_000;
/// Follows the description of an alarm whose cause nobody reports at present.
const UNCONFIRMED: &str = "\nThis was the last report. The alarm ends once its cause is known to be gone.";
/// How often the notices are renewed while nothing changes.
const RENEW_EACH_MS: i64 = 30_000;
/// How long a notice of a firing alarm is valid.
const VALID_MS: i64 = 240_000;
/// The same for lost redundancy. Ingesters that have all restarted take five minutes to find it again.
const REDUNDANCY_VALID_MS: i64 = 600_000;
/// How long a resolved alarm is still returned, so that every receiver learns of the end.
const RESOLVED_KEPT_MS: i64 = 300_000;
const _: () = assert!(2 * RENEW_EACH_MS < VALID_MS, "an alarm outlasts a lost renewal");
const _: () =
    assert!(fits(&[LEASE, Duration::from_millis(Alarm::OUTAGE_ALARM_DELAY_MS as u64)], ALARM_DELAY_MAX));

/// The alarms as one ruler or notifier knows them.
#[derive(Debug, Default)]
pub struct ClusterAlarms {
    alarms: BTreeMap<AlarmKey, AlarmState>,
    renewed_ms: TimestampMs,
}

/// What tells the alerts of alarms apart.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct AlarmKey {
    alarm: Alarm,
    /// Empty for most alarms.
    entry: String,
    /// Whether this is the warning that comes before a critical alert.
    is_warning: bool,
}

#[derive(Debug)]
struct AlarmState {
    description: String,
    /// Those of its first cause. Other labels would make it another alert.
    labels: LabelSet,
    starts_at_ms: TimestampMs,
    held_until_ms: TimestampMs,
    is_undecided: bool,
    ended_ms: Option<TimestampMs>,
}

impl ClusterAlarms {
    /// Takes in the present causes. Returns all alarms if one has begun or ended, or if the last notices are getting old.
    /// `base_url` is for links to runbooks.
    pub fn update(
        &mut self,
        causes: &[AlarmCause],
        base_url: &str,
        now_ms: TimestampMs,
    ) -> Option<Vec<AlertNotice>> {
        let mut is_due = !self.alarms.is_empty() && (now_ms - self.renewed_ms).abs() >= RENEW_EACH_MS;
        let firing = self.alarms.iter().filter(|(_, state)| state.ended_ms.is_none());
        let mut keys: BTreeSet<AlarmKey> = firing.map(|(key, _)| key.clone()).collect();
        for cause in causes.iter().filter(|cause| !cause.text.is_empty()) {
            if let Some(alarm) = Alarm::ALL.into_iter().find(|alarm| alarm.name() == cause.alarm) {
                keys.insert(AlarmKey { alarm, entry: cause.entry.clone(), is_warning: cause.is_warning });
            }
        }
        for key in keys {
            // An undecided cause has no text, and may be about any entry. A cause of either severity keeps both alerts
            // firing, since nobody should read "resolved" while the problem lasts.
            let own = causes.iter().filter(|cause| {
                cause.alarm == key.alarm.name() && (cause.entry == key.entry || cause.text.is_empty())
            });
            let own: Vec<&AlarmCause> = own.collect();
            is_due |= self.advance(key, &own, now_ms);
        }
        if !is_due {
            return None;
        }
        self.renewed_ms = now_ms;
        self.alarms
            .retain(|_, state| state.ended_ms.is_none_or(|ended_ms| now_ms - ended_ms < RESOLVED_KEPT_MS));
        let notice = |(key, state): (&AlarmKey, &AlarmState)| {
            let AlarmKey { alarm, entry, is_warning } = key;
            let note = if state.is_undecided { UNCONFIRMED } else { "" };
            let valid_ms = if *alarm == Alarm::RedundancyLost { REDUNDANCY_VALID_MS } else { VALID_MS };
            let notice = alarm.notice(
                &format!("{}{note}", state.description),
                base_url,
                state.starts_at_ms,
                state.ended_ms.unwrap_or(now_ms + valid_ms),
            );
            let severity = if *is_warning { "warning" } else { notice.labels.get("severity") };
            let labels = LabelSet::from_pairs([("entry", entry.as_str()), ("severity", severity)]);
            AlertNotice {
                labels: labels.with_defaults(&notice.labels).with_defaults(&state.labels),
                ..notice
            }
        };
        Some(self.alarms.iter().map(notice).collect())
    }

    /// Returns whether the alarm begins or ends.
    fn advance(&mut self, key: AlarmKey, causes: &[&AlarmCause], now_ms: TimestampMs) -> bool {
        let mut texts: Vec<&str> = causes.iter().map(|cause| cause.text.as_str()).collect();
        let is_undecided = texts.contains(&"");
        texts.retain(|text| !text.is_empty());
        let description = texts.join("\n");
        // Each process sees an outage for itself, so there is no other to wait for.
        let hold_ms = if key.alarm == Alarm::ControlGroupUnavailable { 0 } else { HOLD_MS };
        match self.alarms.get_mut(&key).filter(|state| state.ended_ms.is_none()) {
            None if description.is_empty() => false,
            None => {
                self.alarms.insert(
                    key,
                    AlarmState {
                        description,
                        labels: LabelSet::from_pairs(causes.iter().flat_map(|cause| &cause.labels)),
                        starts_at_ms: now_ms,
                        held_until_ms: now_ms + hold_ms,
                        is_undecided: false,
                        ended_ms: None,
                    },
                );
                true
            }
            Some(state) if description.is_empty() => {
                if is_undecided {
                    state.held_until_ms = state.held_until_ms.max(now_ms + UNDECIDED_HOLD_MS);
                }
                state.is_undecided = is_undecided;
                state.ended_ms = (now_ms >= state.held_until_ms).then_some(now_ms);
                state.ended_ms.is_some()
            }
            Some(state) => {
                state.description = description;
                state.held_until_ms = now_ms + hold_ms;
                state.is_undecided = false;
                false
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_lost_cluster_has_an_alert_that_begins_and_ends_by_itself() {
        let own = std::sync::Arc::<crate::causes::OwnCauses>::default();
        let mut alarms = ClusterAlarms::default();
        let mut firing = |second: i64| {
            let now_ms = TimestampMs(second * 1000);
            let notices =
                alarms.update(&own.to_wire(cluster::MemberRole::Querier, "q"), "", now_ms).expect("a change");
            notices
                .iter()
                .filter(|one| one.ends_at_ms > now_ms)
                .map(|one| one.labels.get("entry"))
                .collect::<String>()
        };
        let mut checks = Vec::new();
        for (second, entry) in (0..).zip(["a", "b", "c", "d", "e", "f"]) {
            let mut check = own.check(Alarm::ClusterUnreachable, std::time::Duration::ZERO).for_entry(entry);
            check.report_undecided();
            check.report(Some("no answer".to_owned()));
            checks.push(check);
            assert!(firing(second).ends_with(entry));
        }
        checks[0].report(None);
        assert!(own.list_undecided().is_empty());
        assert_eq!(firing(200), "bcdef");
    }

    #[test]
    fn the_alert_of_an_entry_has_the_labels_of_its_owner_and_keeps_its_own() {
        let own = std::sync::Arc::<crate::causes::OwnCauses>::default();
        let labels = [("namespace", "shop"), ("severity", "none")];
        let mut check = own
            .check(Alarm::ConfigurationRejected, std::time::Duration::ZERO)
            .for_entry("Probe shop/web")
            .with_labels(labels.map(|(name, value)| (name.to_owned(), value.to_owned())).into());
        check.report(Some("it is invalid".to_owned()));
        let causes = own.to_wire(cluster::MemberRole::Scraper, "s");
        let notices = ClusterAlarms::default().update(&causes, "", TimestampMs(0)).expect("a change");
        let expected = [
            ("alertname", "NornConfigurationRejected"),
            ("entry", "Probe shop/web"),
            ("namespace", "shop"),
            ("severity", "warning"),
        ];
        assert_eq!(notices[0].labels, LabelSet::from_pairs(expected));
    }

    #[test]
    fn a_warning_pages_nobody_and_lasts_as_long_as_the_critical_alert_that_follows_it() {
        let own = std::sync::Arc::<crate::causes::OwnCauses>::default();
        let mut alarms = ClusterAlarms::default();
        let mut severities = |second: i64| {
            let now_ms = TimestampMs(second * 1000);
            let mut causes = own.to_wire(cluster::MemberRole::Ingester, "i");
            // The followers of the control group are undecided meanwhile.
            causes.extend(
                causes
                    .first()
                    .map(|cause| AlarmCause { alarm: cause.alarm.clone(), ..AlarmCause::default() }),
            );
            let notices = alarms.update(&causes, "", now_ms).expect("a renewal");
            let firing = notices.iter().filter(|notice| notice.ends_at_ms > now_ms);
            firing.map(|notice| notice.labels.get("severity")).collect::<Vec<_>>().join(" ")
        };
        let mut check = own.check(Alarm::RedundancyLost, std::time::Duration::ZERO);
        check.report_warning("down".to_owned());
        assert_eq!(severities(300), "warning");
        check.report(Some("down".to_owned()));
        assert_eq!(severities(900), "critical warning");
        check.report_warning("down, says an ingester that has restarted".to_owned());
        assert_eq!(severities(1500), "critical warning");
        check.report(None);
        assert_eq!(severities(1700), "");
        check.report(Some("a hung disk".to_owned()));
        assert_eq!(severities(1800), "critical");
    }

    #[test]
    fn an_alarm_fires_at_once_and_outlasts_a_change_of_leader() {
        let mut alarms = ClusterAlarms::default();
        let cause = |text: &str| AlarmCause {
            alarm: "NornRulesFailing".to_owned(),
            text: text.to_owned(),
            ..AlarmCause::default()
        };
        let mut ends = |causes: &[AlarmCause], second: i64| {
            let notices = alarms.update(causes, "http://norn", TimestampMs(second * 1000))?;
            Some(
                notices
                    .iter()
                    .map(|notice| (notice.starts_at_ms.0 / 1000, notice.ends_at_ms.0 / 1000))
                    .collect::<Vec<_>>(),
            )
        };
        assert_eq!(ends(&[], 100), None);
        assert_eq!(ends(&[cause("a")], 101), Some(vec![(101, 341)]));
        assert_eq!(ends(&[], 102), None, "a new leader knows no cause yet");
        assert_eq!(ends(&[cause("a"), cause("b")], 131), Some(vec![(101, 371)]));
        assert_eq!(ends(&[], 250), Some(vec![(101, 490)]));
        assert_eq!(ends(&[], 251), Some(vec![(101, 251)]));
        assert_eq!(ends(&[], 551), Some(vec![]));
        assert_eq!(ends(&[cause("")], 1000), None, "an undecided cause raises nothing");
        assert_eq!(ends(&[cause("a")], 1001), Some(vec![(1001, 1241)]));
        assert_eq!(ends(&[cause("")], 2000), Some(vec![(1001, 2240)]), "but it keeps the alarm");
        assert_eq!(ends(&[], 2029), None);
        assert_eq!(ends(&[], 2030), Some(vec![(1001, 2030)]));
    }
}
