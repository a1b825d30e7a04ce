//! The two states that the control group keeps beside the control state: the alert state, and the state of the
//! notifiers.
//!
//! Ingesters replicate them, notifiers follow them. The first byte of a command selects the state.

use std::sync::Arc;

use alertmanager_state::AlertmanagerState;
use alerts::{AlertCommand, AlertingState, GroupAlertState};

use crate::alert_reads::share_alerts;

/// Both states. Clones share everything.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct AlertStates {
    /// State of the alerting rules.
    pub rules: AlertingState,
    /// State of the notifiers: silences, posted alerts, sent notifications.
    pub alertmanager: Arc<AlertmanagerState>,
}

/// Why a command was not applied, with the error of the state that it is for.
#[derive(Debug, thiserror::Error)]
pub enum AlertCommandError {
    /// The bytes are no command that this release knows.
    #[error(transparent)]
    Malformed(Box<dyn std::error::Error + Send + Sync>),
    /// The command does not fit the state.
    #[error(transparent)]
    Refused(Box<dyn std::error::Error + Send + Sync>),
}

impl AlertStates {
    /// Returns whether both states are empty.
    pub fn is_empty(&self) -> bool {
        self.rules.is_empty() && self.alertmanager.is_empty()
    }

    /// Applies a command that was already applied to an equal state.
    ///
    /// # Errors
    /// If the bytes are malformed, or the command does not fit these states.
    pub fn apply(&mut self, command: &[u8]) -> Result<(), AlertCommandError> {
        self.apply_sharing(command, &AlertingState::default())
    }

    /// As [`AlertStates::apply`]. Alerts of rules that `known` has too share their memory with it.
    pub(crate) fn apply_sharing(
        &mut self,
        command: &[u8],
        known: &AlertingState,
    ) -> Result<(), AlertCommandError> {
        use AlertCommandError::{Malformed, Refused};
        if command.first() == Some(&alertmanager_state::VERSION) {
            let command = alertmanager_state::AlertmanagerCommand::decode(command)
                .map_err(|error| Malformed(error.into()))?;
            let applied = Arc::make_mut(&mut self.alertmanager).apply(command);
            return applied.map(drop).map_err(|error| Refused(error.into()));
        }
        let command = AlertCommand::decode(command).map_err(|error| Malformed(error.into()))?;
        self.rules.apply(share_alerts(command, known)).map_err(|error| Refused(error.into()))
    }

    /// Returns commands that build an equal state from an empty one, generated lazily.
    pub fn commands(self) -> impl Iterator<Item = Vec<u8>> + Send + use<> {
        let groups: Vec<_> =
            self.rules.groups().map(|(name, group)| (name.to_owned(), Arc::clone(group))).collect();
        let of_groups = groups.into_iter().flat_map(|(name, group)| group_commands(name, group));
        of_groups.map(|command| command.encode()).chain(self.alertmanager.snapshot())
    }
}

fn group_commands(name: String, group: Arc<GroupAlertState>) -> impl Iterator<Item = AlertCommand> {
    let first = group.command_after(&name, None);
    std::iter::successors(first, move |last| group.command_after(&name, Some(last)))
}
