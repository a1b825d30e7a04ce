//! Reads one rule group's alert state from the leader, without holding more of a storm than the reader needs.

use std::sync::Arc;

use alerts::{AlertCommand, AlertingState, GroupAlertState, RuleChange};

use crate::{ClusterSession, SessionError};

impl ClusterSession {
    /// Reads the alert state of a rule group. Alerts that `known` has too share their memory with it.
    ///
    /// # Errors
    /// As [`crate::ControlClient::read_alerts`].
    pub async fn read_alerts(
        &self,
        group: &str,
        known: &AlertingState,
    ) -> Result<GroupAlertState, SessionError> {
        let known = known.group(group).unwrap_or_default();
        let share = |mut command: AlertCommand| {
            if let AlertCommand::Change { rules, .. } = &mut command {
                rules.iter_mut().for_each(|change| share_alerts(change, &known));
            }
            Some(command)
        };
        self.client.read_alerts(&self.state(), group, share).await
    }

    /// Reads only a rule group's progress and when it was last heard of. Both are sent before its alerts.
    ///
    /// # Errors
    /// As [`crate::ControlClient::read_alerts`].
    pub async fn read_group_times(&self, group: &str) -> Result<GroupAlertState, SessionError> {
        let until_alerts = |command| (!matches!(command, AlertCommand::Change { .. })).then_some(command);
        self.client.read_alerts(&self.state(), group, until_alerts).await
    }
}

fn share_alerts(change: &mut RuleChange, known: &GroupAlertState) {
    let Some(rule) = known.rules().get(&change.rule) else { return };
    for (labels, stored) in &mut change.put {
        if let Some((known_labels, known_stored)) = rule.alerts.get_key_value(labels)
            && known_stored == stored
        {
            *labels = known_labels.clone();
            *stored = Arc::clone(known_stored);
        }
    }
}
