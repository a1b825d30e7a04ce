//! Plans which notifications are due at a time, and explains why other alerts are not notified.
//!
//! A group is flushed in steps: first `group_wait` after its first alert, then each `group_interval` after its last
//! notification. What is due follows from the state at the last step, so every replica gets the same plan, however often it
//! plans, until the log records the notification. A failed notification therefore stays due until the next step replaces it.
//! Only silences, inhibition and time intervals are also read at the present time, so that they stop what has not been sent.
//! The earlier state of an alert that ended and fires again is not known, so the active notifier remembers finished steps in
//! [`LastSteps`]. Without that memory, after a fail-over, such an alert may be notified before the next step.
//!
//! The order is Alertmanager's: routes, groups, inhibition, time intervals, silences, and the log last.

mod acknowledged;
mod dedup;
mod group;
mod members;
mod steps;

use std::collections::{BTreeMap, HashSet};
use std::ops::Range;

use alertmanager_state::{
    AlertFingerprint, AlertmanagerState, LogEntry, LogKey, PostedAlert, RESOLVED_KEPT_MS, SilenceId,
};
use model::{LabelSet, TimestampMs};

use self::dedup::DueAlerts;
use self::group::GroupDraft;
pub use self::steps::LastSteps;
use crate::file::AlertmanagerConfig;
use crate::inhibition::{AlertOwners, InhibitionIndex};
use crate::routing::RoutingTree;
use crate::silence_index::SilenceIndex;

/// How long the end of an alert waits for a muted time interval to be over, or for the muted rest of its group.
const MUTED_END_KEPT_MS: i64 = 7 * 24 * 3_600_000;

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
    /// The alerts that may or may not fire, whether or not they are among `alerts`. They neither page nor resolve.
    pub unknown: &'a HashSet<AlertFingerprint>,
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
    /// The time for which it was made.
    pub planned_at: TimestampMs,
    /// All groups, ordered by their labels and receivers.
    pub groups: Vec<AlertGroup>,
    /// The notifications that are due.
    pub notifications: Vec<DueNotification>,
    /// Log entries to write without sending a notification. To be committed before `finished`.
    pub log: Vec<(LogKey, LogEntry)>,
    /// Indexes of resolved alerts that need no further notification.
    pub finished: Vec<usize>,
    /// The time for which expired data may be removed, after `log` is committed. It lags behind while ends wait for a muted
    /// time interval or a muted alert, which may be longer than the state keeps them.
    pub prune_at: TimestampMs,
    /// When something may be due next, unless the state changes; `None` without alerts.
    pub next_look: Option<TimestampMs>,
}

/// Alerts that are notified together.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AlertGroup {
    /// The index of its route.
    pub route: usize,
    /// The name of its receiver.
    pub receiver: String,
    /// The labels that its alerts share and are grouped by.
    pub labels: LabelSet,
    /// Its key, equal to Alertmanager's.
    pub key: String,
    /// Its alerts, in the order of messages.
    pub alerts: Vec<GroupedAlert>,
    /// The time intervals that mute the group.
    pub muted_by: Vec<String>,
    /// Whether those are the route's `active_time_intervals`, and the time is outside them.
    pub is_outside_active_times: bool,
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
    /// Indexes of the alerts in the message, in its order. Those that are not in `entry.firing` are resolved.
    pub alerts: Vec<usize>,
    /// The alerts that the message has as resolved although they fire again, with the known part of their earlier incident.
    pub earlier_incidents: BTreeMap<usize, Range<TimestampMs>>,
    /// Whether the message closes an acknowledged incident, and the page for the next one waits for it.
    pub precedes_page: bool,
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
    let fingerprints: Vec<AlertFingerprint> =
        look.alerts.iter().map(|alert| AlertFingerprint::from_labels(&alert.labels)).collect();
    let groups = members::find(look, &fingerprints).into_iter();
    let mut drafts: Vec<GroupDraft> =
        groups.filter_map(|members| GroupDraft::new(look, &inhibitors, &fingerprints, members)).collect();
    drafts.sort_by(GroupDraft::compare);
    let mut plan =
        NotificationPlan { planned_at: look.now, prune_at: look.now, ..NotificationPlan::default() };
    let mut notified_keys = HashSet::new();
    let mut logged_keys = HashSet::new();
    let mut is_needed = vec![false; look.alerts.len()];
    for mut draft in drafts {
        let due =
            if draft.was_done { DueAlerts::default() } else { dedup::find(look, &draft, plan.groups.len()) };
        let is_due = !due.notifications.is_empty();
        draft.group.is_done = draft.group.flushed_at.is_some() && !is_due && due.log.is_empty();
        for alert in &draft.alerts {
            is_needed[alert.index] |= draft.needs(look, alert, is_due);
        }
        plan.prune_at = plan.prune_at.min(find_prune_time(look, &draft));
        // Identical routes have groups with equal keys: only one of them notifies, since they share one log entry.
        plan.notifications
            .extend(due.notifications.into_iter().filter(|due| notified_keys.insert(due.key.clone())));
        let log = due.log.into_iter().chain(dedup::renew(look, &draft));
        plan.log.extend(log.filter(|(key, _)| logged_keys.insert(key.clone())));
        let next = draft.group.next_flush;
        plan.next_look = Some(plan.next_look.map_or(next, |earlier| earlier.min(next)));
        plan.groups.push(draft.group);
    }
    plan.finished = (0..look.alerts.len()).filter(|index| !is_needed[*index]).collect();
    plan
}

/// Returns the latest time for which pruning keeps the ends that a group owes its receiver.
fn find_prune_time(look: &PlannerInput<'_>, draft: &GroupDraft<'_>) -> TimestampMs {
    let route = look.routes.route(draft.group.route);
    // The route need not be muted now: the ends still have to be delivered afterwards.
    let has_intervals = !route.mute_time_intervals.is_empty() || !route.active_time_intervals.is_empty();
    if !has_intervals && !draft.alerts.iter().any(|alert| alert.is_hidden) {
        return look.now;
    }
    let owed = draft.alerts.iter().filter(|alert| alert.is_resolved && draft.owes_end(look, alert));
    let ends = owed.map(|alert| look.alerts[alert.index].known_end());
    let oldest = ends.filter(|end| look.now.ms_since(*end) < MUTED_END_KEPT_MS).min();
    oldest.map_or(look.now, |end| end.saturating_add(RESOLVED_KEPT_MS - 1))
}

#[cfg(test)]
mod tests;
