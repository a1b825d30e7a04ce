//! A built-in alert that fires when the cluster can no longer store alerts.
//!
//! Rules are not evaluated then, and no other alert would say so.

use std::collections::BTreeMap;
use std::sync::Arc;

use alertmanager::PostedAlert;
use model::{LabelSet, TimestampMs};

/// How long the book must be unwritable before the alert fires.
pub(crate) const PATIENCE_MS: i64 = 120_000;
/// How far ahead the end of the alert is while it fires.
const FIRING_MS: i64 = 3_600_000;

/// The alert, while it fires and until its end is in the book.
#[derive(Debug, Default)]
pub(crate) struct OutageAlarm(Option<Arc<PostedAlert>>);

impl OutageAlarm {
    /// Returns the alert, if any, given the time since which the book has been unwritable.
    pub(crate) fn look(&mut self, since: Option<TimestampMs>, now: TimestampMs) -> Option<Arc<PostedAlert>> {
        let began = since.map(|since| since + PATIENCE_MS).filter(|began| *began <= now);
        match (&mut self.0, began) {
            (None, None) => {}
            (None, Some(began)) => self.0 = Some(Arc::new(alert(began, now))),
            (Some(alert), Some(_)) => {
                let alert = Arc::make_mut(alert);
                alert.ends_at = now + FIRING_MS;
                alert.end_known_at = None;
            }
            (Some(alert), None) if alert.end_known_at.is_none() => {
                let alert = Arc::make_mut(alert);
                alert.ends_at = now;
                alert.end_known_at = Some(now);
            }
            (Some(_), None) => {}
        }
        self.0.clone()
    }

    /// Forgets the alert: its end is in the book.
    pub(crate) fn forget(&mut self) {
        self.0 = None;
    }
}

fn alert(began: TimestampMs, now: TimestampMs) -> PostedAlert {
    let summary =
        "The control group has no majority: rules are not evaluated, and silences cannot be changed.";
    PostedAlert {
        labels: LabelSet::from_pairs([
            ("alertname", "NornControlGroupUnavailable"),
            ("severity", "critical"),
        ]),
        annotations: Arc::new(BTreeMap::from([("summary".to_owned(), summary.to_owned())])),
        starts_at: began,
        ends_at: now + FIRING_MS,
        has_default_end: false,
        generator_url: String::new(),
        received_at: began,
        updated_at: now,
        end_known_at: None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn it_fires_after_two_minutes_and_ends_with_the_outage() {
        let mut alarm = OutageAlarm::default();
        let since = Some(TimestampMs(1000));
        let at = TimestampMs;
        assert_eq!(alarm.look(None, at(0)), None);
        assert_eq!(alarm.look(since, at(120_999)), None);
        let fires = alarm.look(since, at(121_000)).expect("it fires");
        assert_eq!((fires.starts_at.0, fires.is_resolved(at(121_000))), (121_000, false));
        let over = alarm.look(None, at(200_000)).expect("its end is to be told");
        assert_eq!(over.known_end(), at(200_000));
        assert_eq!(alarm.look(None, at(300_000)), Some(over.clone()));
        alarm.forget();
        assert_eq!(alarm.look(None, at(300_001)), None);
    }
}
