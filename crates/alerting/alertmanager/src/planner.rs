//! Plans which notifications are due at a time, and explains why other alerts are not notified.
//!
//! A group is flushed in steps: first `group_wait` after its first alert, then each `group_interval` after its last
//! notification. What is due follows from the state at the last step, so every replica gets the same plan, however often it
//! plans, until the log records the notification. A failed notification therefore stays due until the next step replaces it.
//! The earlier state of an alert that ended and fires again is not known, so the active notifier remembers finished steps in
//! [`LastSteps`]. Without that memory, after a fail-over, such an alert may be notified before the next step.
//!
//! The order is Alertmanager's: routes, groups, inhibition, time intervals, silences, and the log last.

mod dedup;
mod group;
mod steps;

use std::collections::{HashMap, HashSet};

use alertmanager_state::{AlertFingerprint, AlertmanagerState, LogEntry, LogKey, PostedAlert, SilenceId};
use model::{LabelSet, TimestampMs};

use self::group::GroupDraft;
pub use self::steps::LastSteps;
use crate::file::AlertmanagerConfig;
use crate::inhibition::{AlertOwners, InhibitionIndex};
use crate::routing::RoutingTree;
use crate::silence_index::SilenceIndex;

/// The inputs of a plan.
#[derive(Clone, Copy, Debug)]
pub struct PlannerInput<'a> {
    /// The receivers, and the rules that hide alerts.
    pub config: &'a AlertmanagerConfig,
    /// The routes of that configuration.
    pub routes: &'a RoutingTree,
    /// The log of notifications.
    pub state: &'a AlertmanagerState,
    /// The silences of that state.
    pub silences: &'a SilenceIndex,
    /// All alerts, from any sender; their labels are unique.
    pub alerts: &'a [&'a PostedAlert],
    /// Which tenants they belong to; `None` without tenants.
    pub owners: Option<&'a dyn AlertOwners>,
    /// The steps that are already done, as far as the caller knows.
    pub steps: &'a LastSteps,
    /// Time for which to plan.
    pub now: TimestampMs,
}

/// Notifications that are due, and when to plan next.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NotificationPlan {
    /// All groups, ordered by their labels and receivers.
    pub groups: Vec<AlertGroup>,
    /// The notifications that are due.
    pub notifications: Vec<DueNotification>,
    /// Log entries to write without sending a notification. To be committed before `finished`.
    pub log: Vec<(LogKey, LogEntry)>,
    /// Indexes of resolved alerts that need no further notification.
    pub finished: Vec<usize>,
    /// When something may be due next, unless the state changes; `None` without alerts.
    pub next_look: Option<TimestampMs>,
}

/// Alerts that are notified together.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AlertGroup {
    /// The index of its route.
    pub route: usize,
    /// The labels that its alerts share and are grouped by.
    pub labels: LabelSet,
    /// Its key, equal to Alertmanager's.
    pub key: String,
    /// Its alerts, in the order of messages.
    pub alerts: Vec<GroupedAlert>,
    /// The time intervals that mute the group.
    pub muted_by: Vec<String>,
    /// When the group was last flushed.
    pub flushed_at: Option<TimestampMs>,
    /// When the group is flushed next.
    pub next_flush: TimestampMs,
    /// Whether nothing is left to do until then.
    pub is_done: bool,
}

/// An alert in a group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GroupedAlert {
    /// Its index among all alerts.
    pub alert: usize,
    /// Whether the alert was notified, or why not.
    pub status: AlertStatus,
}

/// Whether an alert was notified, or why not.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum AlertStatus {
    /// Its receiver was notified.
    Notified,
    /// These silences hide it.
    Silenced(Vec<SilenceId>),
    /// This alert hides it.
    Inhibited(AlertFingerprint),
    /// The route is muted at this time.
    Muted,
    /// Its receiver is notified at the group's next flush, or as soon as it answers.
    Waiting,
    /// Its receiver has no integration.
    NoIntegration,
}

/// Reason for a notification.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NotificationReason {
    /// The group was never notified, or everything notified before is resolved.
    First,
    /// Further alerts fire.
    NewAlerts,
    /// Some alerts are resolved.
    SomeResolved,
    /// All alerts are resolved.
    AllResolved,
    /// Nothing has changed for the repeat interval.
    Repeated,
}

impl NotificationReason {
    /// Returns Alertmanager's words, which templates compare with.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::First => "first notification",
            Self::NewAlerts => "new alerts added",
            Self::SomeResolved => "some alerts resolved",
            Self::AllResolved => "all alerts resolved",
            Self::Repeated => "repeat interval elapsed",
        }
    }
}

/// A notification for one integration of a receiver.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DueNotification {
    /// The index of its group in the plan.
    pub group: usize,
    /// The index of the receiver in the configuration.
    pub receiver: usize,
    /// The index of the integration in the receiver.
    pub integration: usize,
    /// Reason for the notification.
    pub reason: NotificationReason,
    /// Indexes of the alerts in the message, in its order. An alert is resolved if its end was known at `entry.flushed_at`.
    pub alerts: Vec<usize>,
    /// The key under which the log records the notification.
    pub key: LogKey,
    /// The log entry to write once it is sent.
    pub entry: LogEntry,
    /// Stays the same if any notifier sends this again because no response came.
    pub idempotency_key: String,
}

/// Makes the plan for a time.
pub fn plan(look: &PlannerInput<'_>) -> NotificationPlan {
    let inhibitors = InhibitionIndex::new(&look.config.inhibit_rules, look.alerts, look.owners);
    let mut members: HashMap<(usize, LabelSet), Vec<usize>> = HashMap::new();
    for (index, alert) in look.alerts.iter().enumerate() {
        for route in look.routes.for_alert(&alert.labels) {
            let labels = look.routes.route(route).group_labels(&alert.labels);
            members.entry((route, labels)).or_default().push(index);
        }
    }
    let mut drafts: Vec<GroupDraft> = members
        .into_iter()
        .map(|((route, labels), alerts)| GroupDraft::new(look, &inhibitors, route, labels, alerts))
        .collect();
    drafts.sort_by(|left, right| left.compare(right, look));
    let mut plan = NotificationPlan::default();
    let mut keys = HashSet::new();
    let mut is_open = vec![false; look.alerts.len()];
    for mut draft in drafts {
        let was_done = look.steps.has(&draft.group);
        let due_alerts = dedup::find(look, &draft, plan.groups.len());
        draft.group.is_done = draft.group.flushed_at.is_some()
            && due_alerts.notifications.is_empty()
            && due_alerts.log.is_empty();
        let open = draft.open_alerts(look, !due_alerts.notifications.is_empty(), was_done);
        open.for_each(|index| is_open[index] = true);
        // Identical routes have groups with equal keys: only one of them notifies, since they share one log entry.
        plan.notifications
            .extend(due_alerts.notifications.into_iter().filter(|due| keys.insert(due.key.clone())));
        plan.log.extend(due_alerts.log.into_iter().filter(|(key, _)| keys.insert(key.clone())));
        let next = draft.group.next_flush;
        plan.next_look = Some(plan.next_look.map_or(next, |earlier| earlier.min(next)));
        plan.groups.push(draft.group);
    }
    plan.finished = (0..look.alerts.len()).filter(|index| !is_open[*index]).collect();
    plan
}

#[cfg(test)]
mod tests;
