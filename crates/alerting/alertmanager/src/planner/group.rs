//! One group at its last step: when that was, what hides its alerts, and what remains to be notified.

use std::cmp::Ordering;
use std::collections::HashSet;

use alertmanager_state::{AlertFingerprint, LogEntry, LogKey, MessageSortKey, PostedAlert, compare_labels};
use model::{LabelSet, TimestampMs};

use super::{AlertGroup, AlertStatus, GroupedAlert, PlannerInput};
use crate::calendar::muting_intervals;
use crate::inhibition::InhibitionIndex;
use crate::routing::CompiledRoute;

/// A group with the inputs of its notifications.
pub(super) struct GroupDraft<'a> {
    pub(super) group: AlertGroup,
    /// For each integration of the receiver: its key in the log, and its last notification.
    pub(super) logged: Vec<(LogKey, Option<&'a LogEntry>)>,
    /// Indexes of alerts that were known at the last step and are not hidden, in the order of messages.
    pub(super) visible: Vec<usize>,
    /// Indexes of alerts that were known at the last step and are hidden.
    pub(super) hidden: Vec<usize>,
    /// Whether the last step follows from an entry of the log.
    pub(super) is_logged: bool,
}

impl<'a> GroupDraft<'a> {
    pub(super) fn new(
        look: &PlannerInput<'a>,
        inhibitors: &InhibitionIndex<'_>,
        index: usize,
        labels: LabelSet,
        mut alerts: Vec<usize>,
    ) -> Self {
        let route = look.routes.route(index);
        alerts.sort_by_cached_key(|index| MessageSortKey::from_labels(&look.alerts[*index].labels));
        let key = route.group_key(&labels);
        let logged = logged(look, route, &key);
        let living = living(look, &alerts, &logged);
        let first = living.unwrap_or_else(|| first_flush(look, route, &alerts));
        let steps = (look.now - first).div_euclid(route.group_interval_ms);
        let flushed_at = (steps >= 0).then(|| first + steps * route.group_interval_ms);
        let next_flush = flushed_at.map_or(first, |at| at.saturating_add(route.group_interval_ms));
        let muted_by = muted_by(look, route, flushed_at.unwrap_or(look.now));
        let mut draft = Self {
            group: AlertGroup {
                route: index,
                labels,
                key,
                alerts: Vec::new(),
                muted_by,
                flushed_at,
                next_flush,
                is_done: false,
            },
            logged,
            visible: Vec::new(),
            hidden: Vec::new(),
            is_logged: living.is_some(),
        };
        for index in alerts {
            draft.add(look, inhibitors, index);
        }
        draft
    }

    /// Adds an alert, with why it is hidden if it is.
    fn add(&mut self, look: &PlannerInput<'_>, inhibitors: &InhibitionIndex<'_>, index: usize) {
        let alert = look.alerts[index];
        let flushed_at = self.group.flushed_at.filter(|at| alert.received_at <= *at);
        // A new group has not been flushed yet, so report what hides the alert now.
        let at = flushed_at.unwrap_or(look.now);
        let silences = look.silences.silenced_by(&alert.labels, at);
        let status = if let Some(inhibitor) = inhibitors.inhibited_by(&alert.labels, at) {
            Some(AlertStatus::Inhibited(inhibitor))
        } else if !self.group.muted_by.is_empty() {
            Some(AlertStatus::Muted)
        } else {
            (!silences.is_empty()).then_some(AlertStatus::Silenced(silences))
        };
        if flushed_at.is_some() {
            if status.is_some() { &mut self.hidden } else { &mut self.visible }.push(index);
        }
        let status = status.unwrap_or_else(|| self.status(alert));
        self.group.alerts.push(GroupedAlert { alert: index, status });
    }

    /// Returns the status of an alert that nothing hides.
    fn status(&self, alert: &PostedAlert) -> AlertStatus {
        let fingerprint = AlertFingerprint::from_labels(&alert.labels);
        let knows =
            |entry: &Option<&LogEntry>| entry.is_some_and(|entry| entry.has_all_firing(&[fingerprint]));
        if self.logged.is_empty() {
            AlertStatus::NoIntegration
        } else if self.logged.iter().all(|(_, entry)| knows(entry)) {
            AlertStatus::Notified
        } else {
            AlertStatus::Waiting
        }
    }

    /// Returns whether an alert was resolved at the last step.
    pub(super) fn is_resolved(&self, alert: &PostedAlert) -> bool {
        self.group.flushed_at.is_some_and(|at| alert.known_end() <= at)
    }

    /// Returns the alerts that must be kept: those that fire, and those whose end is still to be notified.
    ///
    /// An end may become known only after the step at whose time it happened is done: the next step notifies it.
    pub(super) fn open_alerts<'d>(
        &'d self,
        look: &'d PlannerInput<'_>,
        is_due: bool,
        was_done: bool,
    ) -> impl Iterator<Item = usize> + 'd {
        let notified_now: HashSet<usize> = self.visible.iter().copied().filter(|_| is_due).collect();
        let indexes = self.group.alerts.iter().map(|grouped| grouped.alert);
        indexes.filter(move |index| {
            let alert = look.alerts[*index];
            !self.is_resolved(alert)
                || notified_now.contains(index)
                || (was_done && self.is_known_to_fire(alert))
        })
    }

    /// Returns whether an alert was notified as firing, and not yet as resolved.
    fn is_known_to_fire(&self, alert: &PostedAlert) -> bool {
        let fingerprint = AlertFingerprint::from_labels(&alert.labels);
        let mut entries = self.logged.iter().filter_map(|(_, entry)| *entry);
        entries.any(|entry| entry.has_all_firing(&[fingerprint]))
    }

    pub(super) fn compare(&self, other: &Self, look: &PlannerInput<'_>) -> Ordering {
        let receiver =
            |draft: &Self| &look.config.receivers[look.routes.route(draft.group.route).receiver].name;
        compare_labels(&self.group.labels, &other.group.labels)
            .then_with(|| receiver(self).cmp(receiver(other)))
            .then_with(|| self.group.route.cmp(&other.group.route))
    }
}

fn logged<'a>(
    look: &PlannerInput<'a>,
    route: &CompiledRoute,
    group: &str,
) -> Vec<(LogKey, Option<&'a LogEntry>)> {
    let receiver = &look.config.receivers[route.receiver];
    let integrations = receiver.integrations.iter().map(|integration| {
        let key = LogKey {
            group: group.to_owned(),
            receiver: receiver.name.clone(),
            integration: integration.kind.to_owned(),
            index: integration.index,
        };
        let entry = look.state.logged(&key).map(|entry| &**entry);
        (key, entry)
    });
    integrations.collect()
}

/// Returns when the group was last notified, unless all alerts of that notification are resolved and only newer alerts remain.
fn living(
    look: &PlannerInput<'_>,
    alerts: &[usize],
    logged: &[(LogKey, Option<&LogEntry>)],
) -> Option<TimestampMs> {
    let entries = || logged.iter().filter_map(|(_, entry)| *entry);
    let last = entries().map(|entry| entry.flushed_at).max()?;
    let is_old = |index: &usize| look.alerts[*index].received_at <= last;
    (entries().any(|entry| !entry.firing.is_empty()) || alerts.iter().any(is_old)).then_some(last)
}

/// Returns when a new group is first flushed. An alert that has been firing for long does not wait for others.
fn first_flush(look: &PlannerInput<'_>, route: &CompiledRoute, alerts: &[usize]) -> TimestampMs {
    let flush = |index: &usize| {
        let alert = look.alerts[*index];
        let wait = route.group_wait_ms;
        let is_old = alert.starts_at.saturating_add(wait) < alert.received_at;
        (alert.received_at, alert.received_at.0.saturating_add(if is_old { 0 } else { wait }))
    };
    let (_, first) = alerts.iter().map(flush).min().expect("a group has an alert");
    TimestampMs(first)
}

fn muted_by(look: &PlannerInput<'_>, route: &CompiledRoute, at: TimestampMs) -> Vec<String> {
    let intervals = &look.config.time_intervals;
    let active = &route.active_time_intervals;
    if !active.is_empty() && muting_intervals(active, intervals, at).is_empty() {
        return active.clone();
    }
    muting_intervals(&route.mute_time_intervals, intervals, at).into_iter().map(str::to_owned).collect()
}
