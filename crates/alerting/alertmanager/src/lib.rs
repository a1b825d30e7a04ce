//! The built-in Alertmanager as pure functions: what it stores, which receiver it notifies when, and with which text.
//!
//! 1. [`AlertmanagerState`] holds the alerts that others posted, the silences, and the log of notifications. It is a function of the
//!    [`AlertmanagerCommand`]s applied to it, so it can be replicated; its bytes are specified in `docs/formats/alertmanager-state.md`.
//! 2. [`RoutingTree`] says which groups an alert belongs to, [`SilenceIndex`] and [`InhibitionIndex`] what hides it.
//! 3. [`plan`] takes all of that and a time, and returns the notifications that are due, the reason for each alert, and when to
//!    plan again. The same state and time give the same plan on every replica.
//! 4. [`receivers`] builds requests and mails from a notification.
//!
//! No I/O, no clock, no async: times come with the calls. `alertmanager.yml` is read by [`mod@file`].

mod alert;
pub mod answer;
mod calendar;
mod command;
mod encoding;
mod error;
pub mod file;
mod inhibition;
mod log;
pub mod message;
mod planner;
pub mod receivers;
mod routing;
mod silence;
mod silence_index;
mod state;

pub use alert::{AlertAnnotations, AlertFingerprint, PostedAlert};
pub use calendar::{is_within, muting_intervals};
pub use command::{AlertmanagerCommand, COMMAND_BYTES_MAX, VERSION};
pub use error::{InputError, MessageError, StateError};
pub use inhibition::{AlertOwners, InhibitionIndex};
pub use log::{LogEntry, LogKey};
pub use planner::{
    AlertGroup, AlertStatus, DueNotification, GroupedAlert, LastSteps, NotificationPlan, NotificationReason,
    PlannerInput, plan,
};
pub use routing::{CompiledRoute, RoutingTree};
pub use silence::{SilenceDraft, SilenceId, SilenceMatcher, SilenceState, StoredSilence};
pub use silence_index::SilenceIndex;
pub use state::{ALERTS_MAX, AlertmanagerState, CommandResult, SILENCES_MAX, StateSnapshot};
