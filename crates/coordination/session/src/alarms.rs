//! Turns the causes that members report into alerts that begin and end. Pure.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use alerts::{Alarm, AlertNotice};
use model::{LabelSet, TimestampMs};
use proto::control::AlarmCause;
use proto::timers::{ALARM_DELAY_MAX, LEASE, fits};

/// How long an alarm outlasts its last cause: a new leader, or the next ruler of a group, needs time to find the cause again.
const HOLD_MS: i64 = 120_000;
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
    /// By alarm and entry. Most alarms have only the empty one.
    alarms: BTreeMap<(Alarm, String), AlarmState>,
    renewed_ms: TimestampMs,
}

#[derive(Debug)]
struct AlarmState {
    description: String,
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
        let mut keys: BTreeSet<(Alarm, String)> = self.alarms.keys().cloned().collect();
        for cause in causes {
            let alarm = Alarm::ALL.into_iter().find(|alarm| alarm.name() == cause.alarm);
            keys.extend(alarm.map(|alarm| (alarm, cause.entry.clone())));
        }
        for (alarm, entry) in keys {
            // An undecided cause has no text, and may be about any entry.
            let own = causes.iter().filter(|cause| {
                cause.alarm == alarm.name() && (cause.entry == entry || cause.text.is_empty())
            });
            let texts = own.map(|cause| cause.text.as_str()).collect();
            is_due |= self.advance((alarm, entry), texts, now_ms);
        }
        if !is_due {
            return None;
        }
        self.renewed_ms = now_ms;
        self.alarms
            .retain(|_, state| state.ended_ms.is_none_or(|ended_ms| now_ms - ended_ms < RESOLVED_KEPT_MS));
        let notice = |((alarm, entry), state): (&(Alarm, String), &AlarmState)| {
            let note = if state.is_undecided { UNCONFIRMED } else { "" };
            let valid_ms = if *alarm == Alarm::RedundancyLost { REDUNDANCY_VALID_MS } else { VALID_MS };
            let notice = alarm.notice(
                &format!("{}{note}", state.description),
                base_url,
                state.starts_at_ms,
                state.ended_ms.unwrap_or(now_ms + valid_ms),
            );
            AlertNotice {
                labels: notice.labels.with_defaults(&LabelSet::from_pairs([("entry", entry)])),
                ..notice
            }
        };
        Some(self.alarms.iter().map(notice).collect())
    }

    /// Returns whether the alarm begins or ends.
    fn advance(&mut self, key: (Alarm, String), mut texts: Vec<&str>, now_ms: TimestampMs) -> bool {
        let is_undecided = texts.contains(&"");
        texts.retain(|text| !text.is_empty());
        let description = texts.join("\n");
        // Each process sees an outage for itself, so there is no other to wait for.
        let hold_ms = if key.0 == Alarm::ControlGroupUnavailable { 0 } else { HOLD_MS };
        match self.alarms.get_mut(&key).filter(|state| state.ended_ms.is_none()) {
            None if description.is_empty() => false,
            None => {
                self.alarms.insert(
                    key,
                    AlarmState {
                        description,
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
    fn an_alarm_fires_at_once_and_outlasts_a_change_of_leader() {
        let mut alarms = ClusterAlarms::default();
        let cause = |text: &str| AlarmCause {
            alarm: "NornRulesFailing".to_owned(),
            text: text.to_owned(),
            entry: String::new(),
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
