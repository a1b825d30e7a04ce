//! Decides which notifications a group's receiver needs, from its entries in the log.
//!
//! A message has the firing alerts that nothing hides, and the ended alerts that its integration was told of, hidden or not.

use alertmanager_state::{AlertFingerprint, LogEntry, LogKey, sorted_fingerprints};
use model::TimestampMs;
use sha2::{Digest, Sha256};

use super::group::{DraftAlert, GroupDraft};
use super::{DueNotification, NotificationReason, PlannerInput};
use crate::receivers::IntegrationConfig;
use crate::routing::CompiledRoute;

/// The notifications and log entries that are due for one group.
#[derive(Default)]
pub(super) struct DueAlerts {
    pub(super) notifications: Vec<DueNotification>,
    /// Log entries to write without sending a notification.
    pub(super) log: Vec<(LogKey, LogEntry)>,
}

pub(super) fn find(look: &PlannerInput<'_>, draft: &GroupDraft<'_>, group: usize) -> DueAlerts {
    let mut due = DueAlerts::default();
    let Some(flushed_at) = draft.group.flushed_at else { return due };
    let route = look.routes.route(draft.group.route);
    let receiver = &look.config.receivers[route.receiver];
    let expires_at = flushed_at.saturating_add(lifetime_ms(route));
    for (index, (integration, (key, before))) in receiver.integrations.iter().zip(&draft.logged).enumerate() {
        let (mut alerts, left_out) = select(draft, integration, *before);
        let has_ends = alerts.iter().any(|alert| alert.is_resolved);
        let fingerprints = |is_resolved: bool| {
            let chosen = alerts.iter().filter(|alert| alert.is_resolved == is_resolved);
            sorted_fingerprints(chosen.map(|alert| alert.fingerprint))
        };
        let entry =
            LogEntry { firing: fingerprints(false), resolved: fingerprints(true), flushed_at, expires_at };
        let entry = entry.with_left_out(left_out.iter().map(|alert| alert.fingerprint));
        let Some(reason) = reason(*before, &entry, has_ends, integration, route) else {
            let corrected = before.filter(|_| !integration.sends_resolved);
            let corrected = corrected.and_then(|before| without_hidden_ends(draft, before, flushed_at));
            due.log.extend(corrected.map(|entry| (key.clone(), entry)));
            continue;
        };
        alerts.retain(|alert| integration.sends_resolved || !alert.is_resolved);
        if alerts.is_empty() {
            due.log.push((key.clone(), entry));
            continue;
        }
        let states = alerts.iter().map(|alert| (alert.fingerprint, alert.is_resolved));
        due.notifications.push(DueNotification {
            group,
            receiver: route.receiver,
            integration: index,
            reason,
            idempotency_key: idempotency_key(key, *before, states),
            alerts: alerts.iter().map(|alert| alert.index).collect(),
            key: key.clone(),
            entry,
        });
    }
    if due.notifications.is_empty() && due.log.is_empty() {
        due.log.extend(keep_step(draft, flushed_at, expires_at));
    }
    due
}

/// Returns the entries that must last longer, because they are about to expire while an integration is owed an alert's end.
pub(super) fn renew(look: &PlannerInput<'_>, draft: &GroupDraft<'_>) -> Vec<(LogKey, LogEntry)> {
    let route = look.routes.route(draft.group.route);
    let lifetime_ms = lifetime_ms(route);
    let mut renewed = Vec::new();
    for (integration, (key, entry)) in
        look.config.receivers[route.receiver].integrations.iter().zip(&draft.logged)
    {
        if let Some(entry) = *entry
            && integration.sends_resolved
            && entry.expires_at <= look.now.saturating_add(lifetime_ms / 4)
            && draft.alerts.iter().any(|alert| entry.is_open(alert.fingerprint))
        {
            let expires_at = look.now.saturating_add(lifetime_ms);
            renewed.push((key.clone(), LogEntry { expires_at, ..entry.clone() }));
        }
    }
    renewed
}

/// Returns how long an entry of the log lasts.
fn lifetime_ms(route: &CompiledRoute) -> i64 {
    route.repeat_interval_ms.max(route.group_interval_ms).saturating_mul(2)
}

/// Returns the alerts that an integration's message would have, and the others whose end it is owed.
fn select(
    draft: &GroupDraft<'_>,
    integration: &IntegrationConfig,
    before: Option<&LogEntry>,
) -> (Vec<DraftAlert>, Vec<DraftAlert>) {
    let mut alerts = Vec::new();
    let mut left_out = Vec::new();
    let sends_hidden_ends = integration.sends_resolved && draft.group.muted_by.is_empty();
    for alert in &draft.alerts {
        let is_open = before.is_some_and(|before| before.is_open(alert.fingerprint));
        let is_listed = if alert.is_resolved {
            is_open && (!alert.is_hidden || sends_hidden_ends)
        } else {
            !alert.is_hidden
        };
        if is_listed {
            alerts.push(*alert);
        } else if is_open && integration.sends_resolved {
            left_out.push(*alert);
        }
    }
    // A message without firing alerts closes the group's whole incident. Hidden ends wait until that is right.
    if integration.target.has_incidents()
        && (!left_out.is_empty() || draft.is_continued_elsewhere)
        && alerts.iter().all(|alert| alert.is_hidden)
    {
        left_out.append(&mut alerts);
    }
    (alerts, left_out)
}

/// Returns the reason for notifying an integration about a group, if there is one.
fn reason(
    before: Option<&LogEntry>,
    now: &LogEntry,
    has_ends: bool,
    integration: &IntegrationConfig,
    route: &CompiledRoute,
) -> Option<NotificationReason> {
    let Some(before) = before else { return (!now.firing.is_empty()).then_some(NotificationReason::First) };
    if !before.has_all_firing(&now.firing) {
        return Some(if before.firing.is_empty() {
            NotificationReason::First
        } else {
            NotificationReason::NewAlerts
        });
    }
    if now.firing.is_empty() {
        // This includes integrations that send no resolutions: the log must record them.
        return has_ends.then_some(NotificationReason::AllResolved);
    }
    if integration.sends_resolved && has_ends {
        return Some(NotificationReason::SomeResolved);
    }
    (now.flushed_at.ms_since(before.flushed_at) >= route.repeat_interval_ms)
        .then_some(NotificationReason::Repeated)
}

/// Removes the alerts that ended while they were hidden from the entry of an integration that sends no resolutions. If they
/// fire again, they count as new.
fn without_hidden_ends(
    draft: &GroupDraft<'_>,
    before: &LogEntry,
    flushed_at: TimestampMs,
) -> Option<LogEntry> {
    let ended = draft.alerts.iter().filter(|alert| alert.is_hidden && alert.is_resolved);
    let ended = sorted_fingerprints(ended.map(|alert| alert.fingerprint));
    let mut entry = before.clone();
    entry.firing.retain(|alert| ended.binary_search(alert).is_err());
    if entry.firing.is_empty() {
        // Nothing is left to be repeated, and the group's steps continue from here.
        entry.flushed_at = flushed_at;
    }
    (entry.firing.len() < before.firing.len()).then_some(entry)
}

/// Records the step of a group whose log has no firing alert, when some of its alerts go and others stay: otherwise the steps
/// would be derived from those.
fn keep_step(
    draft: &GroupDraft<'_>,
    flushed_at: TimestampMs,
    expires_at: TimestampMs,
) -> Option<(LogKey, LogEntry)> {
    let ended = draft.alerts.iter().filter(|alert| alert.is_resolved).count();
    let mut entries = draft.logged.iter().filter_map(|(_, entry)| *entry);
    let is_needed = (1..draft.alerts.len()).contains(&ended)
        && entries.all(|entry| entry.firing.is_empty() && entry.flushed_at < flushed_at);
    let (key, before) = draft.logged.first().filter(|_| is_needed)?;
    let resolved = before.map(|before| before.resolved.clone()).unwrap_or_default();
    Some((key.clone(), LogEntry { firing: Vec::new(), resolved, flushed_at, expires_at }))
}

/// Hashes what identifies a message: its receiver, its group, the previous notification, and the current one.
fn idempotency_key(
    key: &LogKey,
    before: Option<&LogEntry>,
    alerts: impl Iterator<Item = (AlertFingerprint, bool)>,
) -> String {
    let mut hash = Sha256::new();
    for text in [&key.receiver, &key.integration, &key.group] {
        hash.update((text.len() as u64).to_le_bytes());
        hash.update(text);
    }
    hash.update(key.index.to_le_bytes());
    if let Some(before) = before {
        hash.update(before.flushed_at.0.to_le_bytes());
        hash.update((before.firing.len() as u64).to_le_bytes());
        for alert in before.firing.iter().chain(&before.resolved) {
            hash.update(alert.0.to_le_bytes());
        }
    }
    hash.update([0xff]);
    for (alert, is_resolved) in alerts {
        hash.update(alert.0.to_le_bytes());
        hash.update([u8::from(is_resolved)]);
    }
    // Not `format!` for each byte: every plan does this for everything that is due.
    let digits = hash.finalize().into_iter().flat_map(|byte| [byte >> 4, byte & 0xf]);
    digits.filter_map(|digit| char::from_digit(digit.into(), 16)).collect()
}
