//! Adjusts the resolved alerts of the alert state to what the planner needs. Pure.
//!
//! An alert may leave the alert state before all receivers are notified that it is resolved: then it is stored as if it had been
//! posted. A resolved alert may also stay in the alert state after all receivers are notified: then it is left out here, so that it
//! does not keep its group alive.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use alertmanager_state::PostedAlert;
use model::{LabelSet, TimestampMs};

use crate::store::StateView;

/// The active notifier's record of resolved rule alerts.
#[derive(Debug, Default)]
pub(crate) struct RuledEnds {
    /// Alerts that were firing when last seen, or resolved and not yet notified.
    open: HashMap<LabelSet, Arc<PostedAlert>>,
    /// Alerts that are resolved and notified, with their end times.
    notified: HashMap<LabelSet, TimestampMs>,
    /// The alert state's alerts at the last update, before and after filtering.
    last: Option<[Arc<[Arc<PostedAlert>]>; 2]>,
}

impl RuledEnds {
    /// Updates from the current state. Returns the alerts that have left it and whose resolution must still be sent.
    pub(crate) fn take_up(&mut self, view: &mut StateView, now: TimestampMs) -> Vec<PostedAlert> {
        if let Some([_, left]) = self.last.as_ref().filter(|[before, _]| Arc::ptr_eq(before, &view.ruled)) {
            view.ruled = Arc::clone(left);
            return Vec::new();
        }
        let known: HashSet<&LabelSet> = view.ruled.iter().map(|alert| &alert.labels).collect();
        self.notified.retain(|labels, _| known.contains(labels));
        let is_open = |alert: &&Arc<PostedAlert>| self.notified.get(&alert.labels) != Some(&alert.ends_at);
        let open: Vec<Arc<PostedAlert>> = view.ruled.iter().filter(is_open).cloned().collect();
        let now_open = open.iter().map(|alert| (alert.labels.clone(), Arc::clone(alert))).collect();
        let before = std::mem::replace(&mut self.open, now_open);
        let gone = before.into_values().filter(|alert| !known.contains(&alert.labels));
        let ended = |alert: Arc<PostedAlert>| {
            if !alert.is_resolved(now) {
                return alert.ended(now);
            }
            // Without a known end, it would count as a posted alert that has timed out, and be prolonged after a restart.
            PostedAlert { end_known_at: Some(alert.known_end()), ..Arc::unwrap_or_clone(alert) }
        };
        let gone = gone.map(ended).collect();
        let before = std::mem::replace(&mut view.ruled, open.into());
        self.last = Some([before, Arc::clone(&view.ruled)]);
        gone
    }

    /// Records that a resolved alert needs no further notification.
    pub(crate) fn note_notified(&mut self, alert: &PostedAlert) {
        self.notified.insert(alert.labels.clone(), alert.ends_at);
        self.last = None;
    }
}

#[cfg(test)]
mod tests {
    use alertmanager_state::AlertAnnotations;

    use super::*;

    fn alert(name: &str, starts_at: i64, ends_at: i64) -> Arc<PostedAlert> {
        Arc::new(PostedAlert {
            labels: LabelSet::from_pairs([("alertname", name)]),
            annotations: AlertAnnotations::default(),
            starts_at: TimestampMs(starts_at),
            ends_at: TimestampMs(ends_at),
            has_default_end: false,
            generator_url: "".into(),
            received_at: TimestampMs(starts_at),
            updated_at: TimestampMs(starts_at),
            end_known_at: None,
        })
    }

    #[test]
    fn what_is_gone_ends_unless_that_was_told() {
        let mut ends = RuledEnds::default();
        let mut look = |alerts: &[&Arc<PostedAlert>], now: i64, notified: Option<&Arc<PostedAlert>>| {
            let ruled = alerts.iter().map(|alert| Arc::clone(alert)).collect();
            let mut view = StateView { ruled, ..StateView::default() };
            let gone = ends.take_up(&mut view, TimestampMs(now));
            notified.into_iter().for_each(|alert| ends.note_notified(alert));
            (gone.iter().map(|alert| alert.known_end().0).collect::<Vec<_>>(), view.ruled.len())
        };
        let fires = alert("a", 1, 1000);
        let other = alert("b", 1, 1000);
        let over = alert("a", 1, 20);
        assert_eq!(look(&[&fires, &other], 10, None), (vec![], 2));
        assert_eq!(look(&[&over], 25, Some(&over)), (vec![25], 1), "the other one's rule is gone");
        assert_eq!(look(&[&over], 30, None), (vec![], 0), "nobody needs it any more");
        assert_eq!(look(&[&alert("a", 40, 1000)], 40, None), (vec![], 1), "it fires again");
        assert_eq!(look(&[&alert("a", 40, 50)], 60, None), (vec![], 1));
        assert_eq!(look(&[], 70, None), (vec![50], 0), "it was over, and its receiver did not take that yet");
    }

    #[test]
    fn an_alert_that_has_expired_with_its_rule_is_not_prolonged_after_a_restart() {
        let mut ends = RuledEnds::default();
        let mut view = StateView { ruled: [alert("a", 1000, 5000)].into(), ..StateView::default() };
        ends.take_up(&mut view, TimestampMs(5200));
        let gone = ends.take_up(&mut StateView::default(), TimestampMs(5400));
        assert_eq!(gone[0].known_end(), TimestampMs(5000));
        assert!(gone[0].prolonged(TimestampMs(2000)).is_none());
    }
}
