//! The alerts of a rule that has left its group. It may have moved to another one, so they expire rather than end at once, and a rule
//! with the same name and labels continues them.

use model::{LabelSet, TimestampMs};

use super::RuleAlerts;
use crate::alert::{AlertStage, AlertState};
use crate::state::RuleAlertState;

impl RuleAlerts {
    /// Makes the alerts end at a time, unless they have an end already. The alert state still has to be updated.
    pub fn expire_at(&mut self, end_ms: TimestampMs) {
        let lifetime_ms = end_ms.ms_since(self.evaluated_ms.unwrap_or_default());
        for alert in self.alerts.values_mut().filter(|alert| alert.stage.state() != AlertState::Resolved) {
            alert.stage.lifetime_ms.get_or_insert(lifetime_ms);
        }
    }

    /// Returns whether no alert is pending or firing any more at a time, if the rule is not evaluated until then.
    pub fn has_expired(&self, at_ms: TimestampMs) -> bool {
        self.active().all(|(_, alert)| self.expiry_ms(&alert.stage) <= at_ms)
    }

    /// Returns when an alert ends unless its rule is evaluated again.
    pub(super) fn expiry_ms(&self, stage: &AlertStage) -> TimestampMs {
        let evaluated_ms = self.evaluated_ms.unwrap_or_default();
        stage.lifetime_ms.map_or(TimestampMs::MAX, |ms| evaluated_ms.saturating_add(ms))
    }

    /// Forgets each alert that `successor`, the same rule in another group, has committed. An alert stays if it has
    /// fired here and is only pending there.
    pub fn forget_continued(&mut self, successor: &Self) {
        self.alerts.retain(|labels, alert| {
            let own = successor.committed.get(labels);
            own.is_none_or(|own| own.stage.fired_at_ms.is_none() && alert.stage.fired_at_ms.is_some())
        });
    }

    /// Continues the chosen alerts that a rule of another group had at a time. To be called before the first evaluation.
    pub fn adopt(
        &mut self,
        former: &RuleAlertState,
        at_ms: TimestampMs,
        is_chosen: impl Fn(&LabelSet) -> bool,
    ) {
        let former = Self::from_state(former);
        let is_alive = |stage: &AlertStage| former.expiry_ms(stage) > at_ms;
        let adopted = former.active().filter(|(labels, alert)| is_alive(&alert.stage) && is_chosen(labels));
        let known = self.alerts.len();
        for (labels, alert) in adopted {
            self.alerts.entry(labels.clone()).or_insert_with(|| alert.clone());
        }
        if self.alerts.len() > known {
            self.evaluated_ms = self.evaluated_ms.max(former.evaluated_ms);
        }
    }
}
