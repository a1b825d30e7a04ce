//! Decides which notifications a group's receiver needs, from its entries in the log.

use alertmanager_state::{AlertFingerprint, LogEntry, LogKey, sorted_fingerprints};
use model::TimestampMs;
use sha2::{Digest, Sha256};

use super::group::GroupDraft;
use super::{DueNotification, NotificationReason, PlannerInput};

/// The notifications and log entries that are due for one group.
#[derive(Default)]
pub(super) struct DueAlerts {
    pub(super) notifications: Vec<DueNotification>,
    /// Log entries to write without sending a notification.
    pub(super) log: Vec<(LogKey, LogEntry)>,
}

pub(super) fn find(look: &PlannerInput<'_>, draft: &GroupDraft<'_>, group: usize) -> DueAlerts {
    let mut due = DueAlerts::default();
    let Some(flushed_at) = draft.group.flushed_at.filter(|_| !look.steps.has(&draft.group)) else {
        return due;
    };
    let route = look.routes.route(draft.group.route);
    let receiver = &look.config.receivers[route.receiver];
    let expires_after = route.repeat_interval_ms.max(route.group_interval_ms).saturating_mul(2);
    let expires_at = flushed_at.saturating_add(expires_after);
    let (resolved, firing): (Vec<usize>, Vec<usize>) =
        draft.visible.iter().partition(|index| draft.is_resolved(look.alerts[**index]));
    let fingerprints = |indexes: &[usize]| {
        sorted_fingerprints(
            indexes.iter().map(|index| AlertFingerprint::from_labels(&look.alerts[*index].labels)),
        )
    };
    let entry =
        LogEntry { firing: fingerprints(&firing), resolved: fingerprints(&resolved), flushed_at, expires_at };
    for (index, (integration, (key, before))) in receiver.integrations.iter().zip(&draft.logged).enumerate() {
        let reason = reason(*before, &entry, integration.sends_resolved, route.repeat_interval_ms);
        let Some(reason) = reason else {
            let corrected = without_hidden(look, draft, *before, flushed_at);
            due.log.extend(corrected.map(|entry| (key.clone(), entry)));
            continue;
        };
        let alerts = if integration.sends_resolved { draft.visible.clone() } else { firing.clone() };
        if alerts.is_empty() {
            due.log.push((key.clone(), entry.clone()));
            continue;
        }
        let states = alerts.iter().map(|index| {
            let alert = look.alerts[*index];
            (AlertFingerprint::from_labels(&alert.labels), draft.is_resolved(alert))
        });
        due.notifications.push(DueNotification {
            group,
            receiver: route.receiver,
            integration: index,
            reason,
            idempotency_key: idempotency_key(key, *before, states),
            alerts,
            key: key.clone(),
            entry: entry.clone(),
        });
    }
    due.log.extend(keep_step(look, draft, &due, flushed_at, expires_at));
    due
}

/// Returns the reason for notifying an integration about a group, if there is one.
fn reason(
    before: Option<&LogEntry>,
    now: &LogEntry,
    sends_resolved: bool,
    repeat_ms: i64,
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
        return (!before.firing.is_empty() && !now.resolved.is_empty())
            .then_some(NotificationReason::AllResolved);
    }
    if sends_resolved && !before.has_all_resolved(&now.resolved) {
        return Some(NotificationReason::SomeResolved);
    }
    (now.flushed_at.ms_since(before.flushed_at) >= repeat_ms).then_some(NotificationReason::Repeated)
}

/// Removes from the log the alerts that ended while they were hidden: their end is never notified, and if they fire again they
/// count as new.
fn without_hidden(
    look: &PlannerInput<'_>,
    draft: &GroupDraft<'_>,
    before: Option<&LogEntry>,
    flushed_at: TimestampMs,
) -> Option<LogEntry> {
    let ended = draft.hidden.iter().map(|index| look.alerts[*index]).filter(|alert| draft.is_resolved(alert));
    let ended = sorted_fingerprints(ended.map(|alert| AlertFingerprint::from_labels(&alert.labels)));
    let mut entry = before?.clone();
    let known = entry.firing.len();
    entry.firing.retain(|alert| ended.binary_search(alert).is_err());
    if entry.firing.is_empty() {
        // Nothing is left to be repeated, and the group's steps continue from here.
        entry.flushed_at = flushed_at;
    }
    (entry.firing.len() < known).then_some(entry)
}

/// Records the step of a group that was never notified, when its oldest alert goes and others stay: otherwise the steps would
/// be derived from those.
fn keep_step(
    look: &PlannerInput<'_>,
    draft: &GroupDraft<'_>,
    due: &DueAlerts,
    flushed_at: TimestampMs,
    expires_at: TimestampMs,
) -> Option<(LogKey, LogEntry)> {
    let known = draft.visible.iter().chain(&draft.hidden);
    let over = known.filter(|index| draft.is_resolved(look.alerts[**index])).count();
    let is_needed = !draft.is_logged
        && due.notifications.is_empty()
        && due.log.is_empty()
        && over > 0
        && over < draft.group.alerts.len();
    let (key, _) = draft.logged.first().filter(|_| is_needed)?;
    Some((key.clone(), LogEntry { firing: Vec::new(), resolved: Vec::new(), flushed_at, expires_at }))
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
