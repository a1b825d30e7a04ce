//! Says who has to be told what at a time, and why the others are not.
//!
//! A group is looked at in steps: first `group_wait` after its first alert, then each `group_interval` after its last notification.
//! What is due follows from how things stood at the last step, so the same plan comes out until the log says that it was done:
//! whoever asks, and however often. A notification that failed is therefore due until the next step makes another one of it.
//! Of an alert that ended and fires again it is not known how it stood before, so whoever notifies remembers in [`LastSteps`] what is
//! done. Without that memory, after a fail-over, such an alert may be told before the next step.
//!
//! The order is Alertmanager's: routes, groups, inhibition, time intervals, silences, and the log last.

mod group;
mod steps;
mod told;

use std::collections::{HashMap, HashSet};

use config::alertmanager::AlertmanagerConfig;
use model::{LabelSet, TimestampMs};

use self::group::GroupDraft;
pub use self::steps::LastSteps;
use crate::alert::{AlertFingerprint, PostedAlert};
use crate::inhibition::InhibitionIndex;
use crate::log::{LogEntry, LogKey};
use crate::routing::RoutingTree;
use crate::silence::SilenceId;
use crate::silence_index::SilenceIndex;
use crate::state::AlertmanagerState;

/// What a plan is made of.
#[derive(Clone, Copy, Debug)]
pub struct PlannerInput<'a> {
    /// Who can be told, and what hides alerts.
    pub config: &'a AlertmanagerConfig,
    /// The routes of that configuration.
    pub routes: &'a RoutingTree,
    /// The log of notifications.
    pub state: &'a AlertmanagerState,
    /// The silences of that state.
    pub silences: &'a SilenceIndex,
    /// All alerts, whoever sent them; their labels are unique.
    pub alerts: &'a [&'a PostedAlert],
    /// What was looked at before, as far as the caller knows.
    pub steps: &'a LastSteps,
    /// Time for which to plan.
    pub now: TimestampMs,
}

/// Notifications that are due, and when to plan next.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NotificationPlan {
    /// All groups, ordered by their labels and receivers.
    pub groups: Vec<AlertGroup>,
    /// Whom to tell what.
    pub notifications: Vec<DueNotification>,
    /// What the log has to say although nobody is told. To be committed before `finished`.
    pub log: Vec<(LogKey, LogEntry)>,
    /// Places of alerts that are over, and that nobody needs to be told of any more.
    pub finished: Vec<usize>,
    /// When something may be due next, unless the state changes; `None` without alerts.
    pub next_look: Option<TimestampMs>,
}

/// Alerts that are told together.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AlertGroup {
    /// The place of its route.
    pub route: usize,
    /// The labels that its alerts share and are grouped by.
    pub labels: LabelSet,
    /// Its key, equal to Alertmanager's.
    pub key: String,
    /// Its alerts, in the order of messages.
    pub alerts: Vec<GroupedAlert>,
    /// The time intervals because of which nobody is told.
    pub muted_by: Vec<String>,
    /// When it was looked at last.
    pub flushed_at: Option<TimestampMs>,
    /// When it is looked at next.
    pub next_flush: TimestampMs,
    /// Whether nothing is left to do until then.
    pub is_done: bool,
}

/// An alert in a group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GroupedAlert {
    /// Its place among all alerts.
    pub alert: usize,
    /// Whether somebody knows, or why not.
    pub fate: AlertStatus,
}

/// Whether somebody was told of an alert, or why not.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum AlertStatus {
    /// Its receiver knows.
    Notified,
    /// These silences hide it.
    Silenced(Vec<SilenceId>),
    /// This alert hides it.
    Inhibited(AlertFingerprint),
    /// The route is muted at this time.
    Muted,
    /// Its receiver is told when the group is looked at next, or as soon as it answers.
    Waiting,
    /// Its receiver has no integration.
    NobodyToTell,
}

/// Reason for a notification.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NotificationReason {
    /// Nobody was told of the group, or that was over.
    First,
    /// Further alerts fire.
    NewAlerts,
    /// Some alerts are over.
    SomeResolved,
    /// All alerts are over.
    AllResolved,
    /// Nothing has changed for long.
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

/// Something to tell one integration of a receiver.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DueNotification {
    /// The place of its group in the plan.
    pub group: usize,
    /// The place of the receiver in the configuration.
    pub receiver: usize,
    /// The place of the integration in the receiver.
    pub integration: usize,
    /// Reason for the notification.
    pub reason: NotificationReason,
    /// Places of the alerts that the message names, in its order. One is over when its end was known at `entry.flushed_at`.
    pub alerts: Vec<usize>,
    /// Where the log notes that it was told.
    pub key: LogKey,
    /// What the log then says.
    pub entry: LogEntry,
    /// The same for whoever sends this again because no answer came.
    pub idempotency_key: String,
}

/// Makes the plan for a time.
pub fn plan(look: &PlannerInput<'_>) -> NotificationPlan {
    let inhibitors = InhibitionIndex::new(&look.config.inhibit_rules, look.alerts);
    let mut members: HashMap<(usize, LabelSet), Vec<usize>> = HashMap::new();
    for (place, alert) in look.alerts.iter().enumerate() {
        for route in look.routes.of_alert(&alert.labels) {
            let labels = look.routes.route(route).group_labels(&alert.labels);
            members.entry((route, labels)).or_default().push(place);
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
        let told = told::find(look, &draft, plan.groups.len());
        draft.group.is_done =
            draft.group.flushed_at.is_some() && told.notifications.is_empty() && told.log.is_empty();
        let open = draft.open_alerts(look, !told.notifications.is_empty(), was_done);
        open.for_each(|place| is_open[place] = true);
        // Routes that are written alike have groups with equal keys: one of them speaks, as there is one entry in the log.
        plan.notifications.extend(told.notifications.into_iter().filter(|due| keys.insert(due.key.clone())));
        plan.log.extend(told.log.into_iter().filter(|(key, _)| keys.insert(key.clone())));
        let next = draft.group.next_flush;
        plan.next_look = Some(plan.next_look.map_or(next, |earlier| earlier.min(next)));
        plan.groups.push(draft.group);
    }
    plan.finished = (0..look.alerts.len()).filter(|place| !is_open[*place]).collect();
    plan
}

#[cfg(test)]
mod tests;
