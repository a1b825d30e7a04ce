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
        self.client.read_alerts(&self.state(), group, |command| Some(share_alerts(command, known))).await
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

/// Lets the alerts of a command share their memory with equal ones in `known`.
pub(crate) fn share_alerts(mut command: AlertCommand, known: &AlertingState) -> AlertCommand {
    if let AlertCommand::Change { right, rules } = &mut command
        && let Some(group) = known.group(&right.group)
    {
        rules.iter_mut().for_each(|change| share_within_rule(change, &group));
    }
    command
}

fn share_within_rule(change: &mut RuleChange, known: &GroupAlertState) {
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
