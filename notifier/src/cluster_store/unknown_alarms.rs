//! The alarms that may have been firing when this process started. Pure.
//!
//! Alarms are not stored, so a process learns of one only when its cause is reported again. Until then, it is unknown for as long
//! as it would have kept firing in a process that had known it.

use std::collections::BTreeMap;

use alertmanager_state::PostedAlert;
use alerts::Alarm;
use model::{LabelSet, TimestampMs};
use session::timers::ALARM_CAUSE_FOUND_WITHIN_MS;

/// The alarms that this process has not ruled out since it started.
pub(super) struct UnknownAlarms {
    started_at: TimestampMs,
    alarms: Vec<Alarm>,
}

impl UnknownAlarms {
    pub(super) fn new(started_at: TimestampMs) -> Self {
        Self { started_at, alarms: Alarm::ALL.to_vec() }
    }

    /// Drops the alarms about which all checks have decided. Returns whether there were any.
    pub(super) fn update(&mut self, is_undecided: impl Fn(Alarm) -> bool, now: TimestampMs) -> bool {
        let before = self.alarms.len();
        if now - self.started_at >= ALARM_CAUSE_FOUND_WITHIN_MS {
            self.alarms.retain(|alarm| is_undecided(*alarm));
        }
        self.alarms.len() < before
    }

    /// Returns the labels that the alarms would have, apart from `entry`.
    pub(super) fn list_labels(&self, external_labels: &BTreeMap<String, String>) -> Vec<LabelSet> {
        let at = self.started_at;
        let notices = self.alarms.iter().map(|alarm| alarm.notice("", "", at, at));
        notices.map(|notice| PostedAlert::from_rule(notice, "", external_labels, at).labels).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_alarm_is_unknown_after_a_start_until_its_checks_have_decided() {
        let external_labels = BTreeMap::from([("cluster".to_owned(), "eu".to_owned())]);
        let mut unknown = UnknownAlarms::new(TimestampMs(0));
        assert!(!unknown.update(|_| false, TimestampMs(ALARM_CAUSE_FOUND_WITHIN_MS - 1)));
        assert!(
            unknown.update(|alarm| alarm == Alarm::RedundancyLost, TimestampMs(ALARM_CAUSE_FOUND_WITHIN_MS))
        );
        let labels: Vec<String> =
            unknown.list_labels(&external_labels).iter().map(ToString::to_string).collect();
        assert_eq!(labels, [r#"{alertname="NornRedundancyLost", cluster="eu", severity="critical"}"#]);
        assert!(unknown.update(|_| false, TimestampMs(ALARM_CAUSE_FOUND_WITHIN_MS + 1)));
        assert!(!unknown.update(|_| true, TimestampMs(ALARM_CAUSE_FOUND_WITHIN_MS + 2)));
        assert_eq!(unknown.list_labels(&external_labels), []);
    }
}
