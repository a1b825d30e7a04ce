//! One group at its last step: when that was, what hides its alerts, and what remains to be notified.

use std::cmp::Ordering;

use alertmanager_state::{AlertFingerprint, LogEntry, LogKey, MessageSortKey, compare_labels};
use model::TimestampMs;

use super::acknowledged::find_earlier_incident;
use super::members::GroupMembers;
use super::{AlertGroup, AlertStatus, GroupedAlert, PlannerInput};
use crate::calendar::muting_intervals;
use crate::inhibition::InhibitionIndex;
use crate::routing::CompiledRoute;

/// For each integration of a receiver: its key in the log, and its last notification.
type LoggedEntries<'a> = Vec<(LogKey, Option<&'a LogEntry>)>;

/// A group with the inputs of its notifications.
pub(super) struct GroupDraft<'a> {
    pub(super) group: AlertGroup,
    pub(super) logged: LoggedEntries<'a>,
    /// In the order of messages.
    pub(super) alerts: Vec<DraftAlert>,
    /// Whether an earlier plan found nothing left to do for the last step.
    pub(super) was_done: bool,
    /// See [`GroupMembers::is_continued_elsewhere`].
    pub(super) is_continued_elsewhere: bool,
}

/// An alert at the last step of its group.
#[derive(Clone, Copy)]
pub(super) struct DraftAlert {
    /// Its index among all alerts.
    pub(super) index: usize,
    pub(super) fingerprint: AlertFingerprint,
    pub(super) is_resolved: bool,
    /// Whether it must not be notified as firing.
    pub(super) is_hidden: bool,
}

impl<'a> GroupDraft<'a> {
    /// Returns `None` if the group is done with all of its alerts.
    pub(super) fn new(
        look: &PlannerInput<'a>,
        inhibitors: &InhibitionIndex<'_>,
        fingerprints: &[AlertFingerprint],
        members: GroupMembers,
    ) -> Option<Self> {
        let GroupMembers { route: route_index, labels, key, mut routed, moved, is_continued_elsewhere } =
            members;
        let route = look.routes.route(route_index);
        let logged = logged(look, route, &key);
        // An ended alert may be kept for another group. It must not keep this one alive, or a new alert would wait for
        // `group_interval` instead of `group_wait`.
        let settled_at = find_settled_time(look, route, &logged, &routed);
        routed.retain(|index| {
            Some(look.alerts[*index].known_end()) > settled_at || is_open(&logged, fingerprints[*index])
        });
        // Moved alerts must not make a new one wait for the next step.
        let pacing = if routed.is_empty() { &moved } else { &routed };
        let first = first_flush(look, route, pacing)?;
        let first = living(look, pacing, &logged).unwrap_or(first);
        let steps = (look.now - first).div_euclid(route.group_interval_ms);
        let flushed_at = (steps >= 0).then(|| first + steps * route.group_interval_ms);
        let next_flush = flushed_at.map_or(first, |at| at.saturating_add(route.group_interval_ms));
        let mut times = [Some(look.now), flushed_at].into_iter().flatten();
        let (muted_by, is_outside_active_times) =
            times.find_map(|at| find_muting(look, route, at)).unwrap_or_default();
        let group = AlertGroup {
            route: route_index,
            receiver: look.config.receivers[route.receiver].name.clone(),
            labels,
            key,
            alerts: Vec::new(),
            muted_by,
            is_outside_active_times,
            flushed_at,
            next_flush,
            is_done: false,
        };
        let was_done = look.steps.has(&group);
        let mut draft = Self { group, logged, alerts: Vec::new(), was_done, is_continued_elsewhere };
        routed.extend(&moved);
        routed.sort_by_cached_key(|index| MessageSortKey::from_labels(&look.alerts[*index].labels));
        for index in routed {
            if moved.binary_search(&index).is_ok() {
                draft.add_moved(look, index, fingerprints[index]);
            } else {
                draft.add(look, inhibitors, index, fingerprints[index]);
            }
        }
        Some(draft)
    }

    /// Adds an alert, with why it is hidden if it is.
    fn add(
        &mut self,
        look: &PlannerInput<'_>,
        inhibitors: &InhibitionIndex<'_>,
        index: usize,
        fingerprint: AlertFingerprint,
    ) {
        let alert = look.alerts[index];
        let hidden_at = |at| {
            if let Some(inhibitor) = inhibitors.inhibited_by(&alert.labels, at) {
                return Some(AlertStatus::Inhibited(inhibitor));
            }
            if !self.group.muted_by.is_empty() {
                return Some(AlertStatus::Muted);
            }
            let silences = look.silences.silenced_by(&alert.labels, at);
            (!silences.is_empty()).then_some(AlertStatus::Silenced(silences))
        };
        let step = self.group.flushed_at.filter(|at| alert.received_at <= *at);
        // What hides an alert now also stops the notification of the last step, which may still be queued.
        let hidden = hidden_at(look.now).or_else(|| hidden_at(step.filter(|_| !self.was_done)?));
        let is_resolved = step.is_some_and(|at| alert.known_end() <= at);
        // The alerts that inhibited this one at the step may be forgotten, and the step may have had another receiver.
        let is_outdated = !is_resolved && alert.known_end() <= look.steps.interrupted_at(look);
        // An acknowledgement ends with its alert, and so before the step.
        let has_ended_silenced =
            is_resolved && !look.silences.silenced_by(&alert.labels, alert.known_end()).is_empty();
        let is_hidden = hidden.is_some() || step.is_none() || is_outdated || has_ended_silenced;
        let alert = DraftAlert { index, fingerprint, is_resolved, is_hidden };
        self.alerts.push(alert);
        let status = hidden.unwrap_or_else(|| self.status(look, &alert));
        self.group.alerts.push(GroupedAlert { alert: index, status });
    }

    /// Adds an alert that the routes no longer lead here. Only its end concerns the group.
    fn add_moved(&mut self, look: &PlannerInput<'_>, index: usize, fingerprint: AlertFingerprint) {
        let is_resolved = self.group.flushed_at.is_some_and(|at| look.alerts[index].known_end() <= at);
        self.alerts.push(DraftAlert { index, fingerprint, is_resolved, is_hidden: true });
        if is_resolved {
            self.group.alerts.push(GroupedAlert { alert: index, status: AlertStatus::Waiting });
        }
    }

    /// Returns the status of an alert that nothing hides.
    fn status(&self, look: &PlannerInput<'_>, alert: &DraftAlert) -> AlertStatus {
        let knows = |entry: &LogEntry| {
            entry.has_all_firing(&[alert.fingerprint]) && find_earlier_incident(look, alert, entry).is_none()
        };
        if self.logged.is_empty() {
            AlertStatus::NoIntegration
        } else if self.logged.iter().all(|(_, entry)| entry.is_some_and(knows)) {
            AlertStatus::Notified
        } else {
            AlertStatus::Waiting
        }
    }

    /// Returns whether an integration with `send_resolved` was told of an alert, and not of its end.
    pub(super) fn owes_end(&self, look: &PlannerInput<'_>, alert: &DraftAlert) -> bool {
        let integrations = &look.config.receivers[look.routes.route(self.group.route).receiver].integrations;
        integrations.iter().zip(&self.logged).any(|(integration, (_, entry))| {
            integration.sends_resolved && entry.is_some_and(|entry| entry.is_open(alert.fingerprint))
        })
    }

    /// Returns whether an alert must be kept: it fires, or its end is still to be notified or logged.
    ///
    /// An end may become known only after the step at whose time it happened is done: the next step handles it.
    pub(super) fn needs(&self, look: &PlannerInput<'_>, alert: &DraftAlert, is_due: bool) -> bool {
        !alert.is_resolved
            || is_due
            || self.owes_end(look, alert)
            || (self.was_done && is_open(&self.logged, alert.fingerprint))
    }

    pub(super) fn compare(&self, other: &Self) -> Ordering {
        compare_labels(&self.group.labels, &other.group.labels)
            .then_with(|| self.group.receiver.cmp(&other.group.receiver))
            .then_with(|| self.group.route.cmp(&other.group.route))
            .then_with(|| self.group.key.cmp(&other.group.key))
    }
}

fn logged<'a>(look: &PlannerInput<'a>, route: &CompiledRoute, group: &str) -> LoggedEntries<'a> {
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

fn is_open(logged: &LoggedEntries<'_>, alert: AlertFingerprint) -> bool {
    logged.iter().any(|(_, entry)| entry.is_some_and(|entry| entry.is_open(alert)))
}

/// Returns the time up to which a group has dealt with the ends of its alerts: that of its last logged step, or of the last
/// end after which it took a step without any firing alert.
fn find_settled_time(
    look: &PlannerInput<'_>,
    route: &CompiledRoute,
    logged: &LoggedEntries<'_>,
    alerts: &[usize],
) -> Option<TimestampMs> {
    let mut settled = logged.iter().filter_map(|(_, entry)| Some((*entry)?.flushed_at)).max();
    let mut lives: Vec<_> = alerts
        .iter()
        .map(|index| (look.alerts[*index].received_at, look.alerts[*index].known_end()))
        .collect();
    lives.sort_unstable();
    let longest_wait_ms = route.group_wait_ms.max(route.group_interval_ms);
    let mut last_end: Option<TimestampMs> = None;
    for (start, end) in lives.into_iter().chain([(look.now, look.now)]) {
        settled =
            settled.max(last_end.filter(|last| last.saturating_add(longest_wait_ms) < start.min(look.now)));
        last_end = last_end.max(Some(end));
    }
    settled
}

/// Returns when the group was last notified, unless all alerts of that notification are resolved and only newer alerts remain.
fn living(look: &PlannerInput<'_>, alerts: &[usize], logged: &LoggedEntries<'_>) -> Option<TimestampMs> {
    let entries = || logged.iter().filter_map(|(_, entry)| *entry);
    let last = entries().map(|entry| entry.flushed_at).max()?;
    let is_old = |index: &usize| look.alerts[*index].received_at <= last;
    (entries().any(|entry| !entry.firing.is_empty()) || alerts.iter().any(is_old)).then_some(last)
}

/// Returns when a new group is first flushed, if it has alerts. An alert that has been firing for long does not wait for others.
fn first_flush(look: &PlannerInput<'_>, route: &CompiledRoute, alerts: &[usize]) -> Option<TimestampMs> {
    let flush = |index: &usize| {
        let alert = look.alerts[*index];
        let wait = route.group_wait_ms;
        let is_old = alert.starts_at.saturating_add(wait) < alert.received_at;
        (alert.received_at, alert.received_at.0.saturating_add(if is_old { 0 } else { wait }))
    };
    alerts.iter().map(flush).min().map(|(_, first)| TimestampMs(first))
}

/// Returns the time intervals that mute a route, and whether they are its active ones, which do so by not including the time.
fn find_muting(
    look: &PlannerInput<'_>,
    route: &CompiledRoute,
    at: TimestampMs,
) -> Option<(Vec<String>, bool)> {
    let intervals = &look.config.time_intervals;
    let active = &route.active_time_intervals;
    if !active.is_empty() && muting_intervals(active, intervals, at).is_empty() {
        return Some((active.clone(), true));
    }
    let muting = muting_intervals(&route.mute_time_intervals, intervals, at);
    (!muting.is_empty()).then(|| (muting.into_iter().map(str::to_owned).collect(), false))
}
