//! The state that must outlive any notifier: posted alerts, silences, and the notification log.
//!
//! The state is a function of the commands applied to it: times and random ids come with them. A clone shares everything, so a
//! snapshot can be written while the state changes. Each limit has a name, and a command that would exceed it is refused with
//! that name.

mod snapshot;

use std::collections::BTreeMap;
use std::sync::Arc;

use model::{LabelSet, TimestampMs};

pub use self::snapshot::StateSnapshot;

use crate::alert::{AlertFingerprint, PostedAlert};
use crate::command::AlertmanagerCommand;
use crate::error::StateError;
use crate::log::{LogEntry, LogKey, sorted_fingerprints};
use crate::silence::{SilenceDraft, SilenceId, SilenceState, StoredSilence};

/// The maximum number of posted alerts, including resolved ones that are not notified yet.
pub const ALERTS_MAX: usize = 100_000;
/// The maximum bytes of labels, annotations and URLs of all posted alerts.
const ALERT_BYTES_MAX: usize = 128 << 20;
/// The maximum number of silences, including expired ones.
pub const SILENCES_MAX: usize = 10_000;
/// The maximum number of log entries.
const LOG_ENTRIES_MAX: usize = 200_000;
/// The maximum number of alerts in all log entries together.
const LOGGED_ALERTS_MAX: usize = 4_000_000;
/// How long a silence is shown after it ended, unless a new one needs its room.
const SILENCE_KEPT_MS: i64 = 120 * 3_600_000;
/// How long a resolved alert is kept if it cannot be notified.
pub const RESOLVED_KEPT_MS: i64 = 24 * 3_600_000;

/// The result of an applied command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CommandResult {
    /// The command took effect, now or earlier.
    Done,
    /// The silence that holds now: an edited one may have a new id.
    Silence(SilenceId),
}

/// The replicated state of the Alertmanager.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct AlertmanagerState {
    alerts: BTreeMap<LabelSet, Arc<PostedAlert>>,
    alert_bytes: usize,
    silences: BTreeMap<SilenceId, Arc<StoredSilence>>,
    log: BTreeMap<LogKey, Arc<LogEntry>>,
    logged_alerts: usize,
}

impl AlertmanagerState {
    /// Applies a command.
    ///
    /// # Errors
    /// [`StateError`] when it is refused; then nothing has changed.
    pub fn apply(&mut self, command: AlertmanagerCommand) -> Result<CommandResult, StateError> {
        match command {
            AlertmanagerCommand::PutAlerts(alerts) => self.put_alerts(alerts),
            AlertmanagerCommand::ForgetAlerts { labels, at } => {
                for labels in labels {
                    self.forget(&labels, at);
                }
                Ok(CommandResult::Done)
            }
            AlertmanagerCommand::PutSilence { edited, new_id, draft, at } => {
                self.put_silence(edited, new_id, draft, at)
            }
            AlertmanagerCommand::PutSilenceEvicting { edited, new_id, draft, at } => {
                self.put_silence_evicting(edited, new_id, draft, at)
            }
            AlertmanagerCommand::ExpireSilence { id, at } => {
                let silence = self.silences.get_mut(&id).ok_or(StateError::UnknownSilence(id))?;
                if silence.draft.state(at) != SilenceState::Expired {
                    *silence = Arc::new(StoredSilence { id, draft: silence.draft.ended(at), updated_at: at });
                }
                Ok(CommandResult::Silence(id))
            }
            AlertmanagerCommand::Log(entries) => self.log_all(entries),
            AlertmanagerCommand::LogMore { key, firing, resolved } => self.log_more(&key, firing, resolved),
            AlertmanagerCommand::Restore(silence) => {
                self.silences.insert(silence.id, Arc::new(silence));
                Ok(CommandResult::Done)
            }
            AlertmanagerCommand::Prune { at } => {
                self.prune(at);
                Ok(CommandResult::Done)
            }
        }
    }

    /// Returns the posted alerts by their labels.
    pub fn alerts(&self) -> impl Iterator<Item = &Arc<PostedAlert>> {
        self.alerts.values()
    }

    /// Returns the posted alert with these labels.
    pub fn alert(&self, labels: &LabelSet) -> Option<&Arc<PostedAlert>> {
        self.alerts.get(labels)
    }

    /// Returns whether there is nothing to remember.
    pub fn is_empty(&self) -> bool {
        self.alerts.is_empty() && self.silences.is_empty() && self.log.is_empty()
    }

    /// Returns all silences by id.
    pub fn silences(&self) -> impl Iterator<Item = &Arc<StoredSilence>> {
        self.silences.values()
    }

    /// Returns a silence.
    pub fn silence(&self, id: SilenceId) -> Option<&Arc<StoredSilence>> {
        self.silences.get(&id)
    }

    /// Returns the last notification of a group to one integration.
    pub fn logged(&self, key: &LogKey) -> Option<&Arc<LogEntry>> {
        self.log.get(key)
    }

    /// Returns the whole log.
    pub fn log(&self) -> impl Iterator<Item = (&LogKey, &Arc<LogEntry>)> {
        self.log.iter()
    }

    /// Returns the posted alerts that change the state: only they have to be committed.
    pub fn news(&self, posted: Vec<PostedAlert>) -> Vec<PostedAlert> {
        let is_new = |alert: &PostedAlert| match self.alerts.get(&alert.labels) {
            Some(known) => known.is_changed_by(alert),
            // An alert that was never known to fire need not be stored as resolved.
            None => !alert.is_resolved(alert.updated_at),
        };
        posted.into_iter().filter(is_new).collect()
    }

    /// Returns whether [`AlertmanagerCommand::Prune`] would remove anything.
    pub fn has_expired(&self, at: TimestampMs) -> bool {
        self.log.values().any(|entry| entry.expires_at <= at)
            || self.silences.values().any(|silence| is_old(silence, at))
            || self.alerts.values().any(|alert| is_abandoned(alert, at))
    }

    /// Returns how many resolved alerts [`AlertmanagerCommand::Prune`] would remove.
    pub fn count_abandoned(&self, at: TimestampMs) -> usize {
        self.alerts.values().filter(|alert| is_abandoned(alert, at)).count()
    }

    fn put_alerts(&mut self, alerts: Vec<PostedAlert>) -> Result<CommandResult, StateError> {
        let new: Vec<&PostedAlert> =
            alerts.iter().filter(|alert| !self.alerts.contains_key(&alert.labels)).collect();
        if self.alerts.len() + new.len() > ALERTS_MAX {
            return Err(StateError::Full { what: "the number of posted alerts".into(), limit: ALERTS_MAX });
        }
        // Replaced alerts free their room only afterwards, so this may overestimate by one command.
        if self.alert_bytes + alerts.iter().map(PostedAlert::size_bytes).sum::<usize>() > ALERT_BYTES_MAX {
            return Err(StateError::Full {
                what: "the bytes of posted alerts".into(),
                limit: ALERT_BYTES_MAX,
            });
        }
        for alert in alerts {
            let known = self.alerts.get(&alert.labels);
            let joined = known.map_or_else(|| alert.clone(), |known| known.joined_with(&alert));
            self.alert_bytes += joined.size_bytes();
            let old = self.alerts.insert(alert.labels, Arc::new(joined));
            self.alert_bytes -= old.as_deref().map_or(0, PostedAlert::size_bytes);
        }
        Ok(CommandResult::Done)
    }

    fn forget(&mut self, labels: &LabelSet, at: TimestampMs) {
        // The alert may have fired again since the proposer's plan.
        if self.alerts.get(labels).is_some_and(|alert| alert.known_end() <= at)
            && let Some(alert) = self.alerts.remove(labels)
        {
            self.alert_bytes -= alert.size_bytes();
        }
    }

    fn put_silence(
        &mut self,
        edited: Option<SilenceId>,
        new_id: SilenceId,
        mut draft: SilenceDraft,
        at: TimestampMs,
    ) -> Result<CommandResult, StateError> {
        let old = match edited {
            Some(id) => Some(self.silences.get(&id).ok_or(StateError::UnknownSilence(id))?),
            None => None,
        };
        if let Some(old) = old.filter(|old| old.draft.can_become(&draft, at)) {
            let id = old.id;
            self.silences.insert(id, Arc::new(StoredSilence { id, draft, updated_at: at }));
            return Ok(CommandResult::Silence(id));
        }
        // A repeated command: its silence already exists.
        if self.silences.contains_key(&new_id) {
            return Ok(CommandResult::Silence(new_id));
        }
        if self.silences.len() >= SILENCES_MAX {
            return Err(StateError::Full { what: "the number of silences".into(), limit: SILENCES_MAX });
        }
        if let Some(old) = old.filter(|old| old.draft.state(at) != SilenceState::Expired) {
            let ended = StoredSilence { id: old.id, draft: old.draft.ended(at), updated_at: at };
            self.silences.insert(ended.id, Arc::new(ended));
        }
        draft.starts_at = draft.starts_at.max(at);
        self.silences.insert(new_id, Arc::new(StoredSilence { id: new_id, draft, updated_at: at }));
        Ok(CommandResult::Silence(new_id))
    }

    fn put_silence_evicting(
        &mut self,
        edited: Option<SilenceId>,
        new_id: SilenceId,
        draft: SilenceDraft,
        at: TimestampMs,
    ) -> Result<CommandResult, StateError> {
        let result = self.put_silence(edited, new_id, draft.clone(), at);
        if !matches!(result, Err(StateError::Full { .. })) {
            return result;
        }
        let ended = self.silences().filter(|silence| silence.draft.state(at) == SilenceState::Expired);
        // The edited one goes last, since a repeated command looks for it.
        let oldest = ended.min_by_key(|silence| (Some(silence.id) == edited, silence.draft.ends_at));
        let Some(evicted) = oldest.map(|silence| silence.id) else { return result };
        self.silences.remove(&evicted);
        self.put_silence(edited.filter(|id| *id != evicted), new_id, draft, at)
    }

    fn log_all(&mut self, entries: Vec<(LogKey, LogEntry)>) -> Result<CommandResult, StateError> {
        let new = entries.iter().filter(|(key, _)| !self.log.contains_key(key)).count();
        if self.log.len() + new > LOG_ENTRIES_MAX {
            return Err(StateError::Full {
                what: "the entries of the notification log".into(),
                limit: LOG_ENTRIES_MAX,
            });
        }
        if self.logged_alerts + entries.iter().map(|(_, entry)| alerts_of(entry)).sum::<usize>()
            > LOGGED_ALERTS_MAX
        {
            return Err(StateError::Full {
                what: "the alerts in the notification log".into(),
                limit: LOGGED_ALERTS_MAX,
            });
        }
        for (key, entry) in entries {
            self.logged_alerts += alerts_of(&entry);
            let old = self.log.insert(key, Arc::new(entry));
            self.logged_alerts -= old.as_deref().map_or(0, alerts_of);
        }
        Ok(CommandResult::Done)
    }

    fn log_more(
        &mut self,
        key: &LogKey,
        firing: Vec<AlertFingerprint>,
        resolved: Vec<AlertFingerprint>,
    ) -> Result<CommandResult, StateError> {
        if self.logged_alerts + firing.len() + resolved.len() > LOGGED_ALERTS_MAX {
            return Err(StateError::Full {
                what: "the alerts in the notification log".into(),
                limit: LOGGED_ALERTS_MAX,
            });
        }
        // An entry that is gone needs no more alerts.
        if let Some(entry) = self.log.get_mut(key) {
            let before = alerts_of(entry);
            let entry = Arc::make_mut(entry);
            entry.firing = sorted_fingerprints(entry.firing.iter().copied().chain(firing));
            entry.resolved = sorted_fingerprints(entry.resolved.iter().copied().chain(resolved));
            self.logged_alerts += alerts_of(entry) - before;
        }
        Ok(CommandResult::Done)
    }

    fn prune(&mut self, at: TimestampMs) {
        self.silences.retain(|_, silence| !is_old(silence, at));
        self.log.retain(|_, entry| entry.expires_at > at);
        self.logged_alerts = self.log.values().map(|entry| alerts_of(entry)).sum();
        self.alerts.retain(|_, alert| !is_abandoned(alert, at));
        self.alert_bytes = self.alerts.values().map(|alert| alert.size_bytes()).sum();
    }
}

fn is_old(silence: &StoredSilence, at: TimestampMs) -> bool {
    silence.draft.ends_at.saturating_add(SILENCE_KEPT_MS) <= at
}

fn is_abandoned(alert: &PostedAlert, at: TimestampMs) -> bool {
    alert.known_end().saturating_add(RESOLVED_KEPT_MS) <= at
}

fn alerts_of(entry: &LogEntry) -> usize {
    entry.firing.len() + entry.resolved.len()
}

#[cfg(test)]
mod tests;
