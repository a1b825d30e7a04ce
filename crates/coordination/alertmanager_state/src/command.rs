//! The changes of the state.

use model::{LabelSet, TimestampMs};

use crate::alert::{AlertFingerprint, PostedAlert};
use crate::encoding;
use crate::error::StateError;
use crate::log::{LogEntry, LogKey};
use crate::silence::{SilenceDraft, SilenceId, StoredSilence};

/// The version of the encoding, the first byte of each command. Its high bit distinguishes them from other commands in the same
/// log.
pub const VERSION: u8 = 0x81;
/// The maximum size of a command: a longer one would delay other commits.
pub const COMMAND_BYTES_MAX: usize = 256 << 10;
/// A snapshot and split commands have parts of about this size.
pub(crate) const PART_BYTES: usize = COMMAND_BYTES_MAX / 4;
/// How many alerts one command notes of one entry, of either kind: 8 bytes each.
const LOGGED_ALERTS_MAX: usize = PART_BYTES / 8;

/// A change of the state. Applied again, it changes nothing.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum AlertmanagerCommand {
    /// Merges posted alerts with the stored ones.
    PutAlerts(Vec<PostedAlert>),
    /// Forgets alerts whose resolution all receivers were notified of.
    ForgetAlerts {
        /// Labels of the alerts.
        labels: Vec<LabelSet>,
        /// The time of the plan that decided this; alerts that have fired again since then stay.
        at: TimestampMs,
    },
    /// Creates a silence, or changes one.
    PutSilence {
        /// Silence to replace; `None` for a new one.
        edited: Option<SilenceId>,
        /// The id of a new silence, also when it replaces an edited one.
        new_id: SilenceId,
        /// Matchers, times and comment of the silence.
        draft: SilenceDraft,
        /// The proposer's clock.
        at: TimestampMs,
    },
    /// As [`Self::PutSilence`], but at the limit it evicts the silence that ended first. Needs cluster level 10.
    PutSilenceEvicting {
        /// Silence to replace; `None` for a new one.
        edited: Option<SilenceId>,
        /// The id of a new silence, also when it replaces an edited one.
        new_id: SilenceId,
        /// Matchers, times and comment of the silence.
        draft: SilenceDraft,
        /// The proposer's clock.
        at: TimestampMs,
    },
    /// Ends a silence.
    ExpireSilence {
        /// Id of the silence.
        id: SilenceId,
        /// The proposer's clock.
        at: TimestampMs,
    },
    /// Records sent notifications.
    Log(Vec<(LogKey, LogEntry)>),
    /// Adds alerts to an entry that is too long for one command. Until this is applied, they count as not notified.
    LogMore {
        /// Key of the entry.
        key: LogKey,
        /// More alerts that were notified as firing.
        firing: Vec<AlertFingerprint>,
        /// More alerts that were notified as resolved.
        resolved: Vec<AlertFingerprint>,
    },
    /// Stores a silence unchanged; for snapshots.
    Restore(StoredSilence),
    /// Removes expired data.
    Prune {
        /// The proposer's clock.
        at: TimestampMs,
    },
}

impl AlertmanagerCommand {
    /// Returns the encoding.
    pub fn encode(&self) -> Vec<u8> {
        encoding::encode(self)
    }

    /// Reads a command.
    ///
    /// # Errors
    /// [`StateError`] when the bytes are malformed, or of a newer version.
    pub fn decode(bytes: &[u8]) -> Result<Self, StateError> {
        match bytes {
            [VERSION, body @ ..] => Ok(encoding::decode(body)?),
            [version, ..] => Err(StateError::Version(*version)),
            [] => Err(StateError::Version(0)),
        }
    }

    /// Returns commands that each hold some of the alerts, all of them far below [`COMMAND_BYTES_MAX`] unless one alert is large.
    pub fn put_alerts(alerts: Vec<PostedAlert>) -> Vec<Self> {
        parts(alerts, encoding::alert_bytes).map(Self::PutAlerts).collect()
    }

    /// Returns commands that each forget some of the alerts.
    pub fn forget_alerts(labels: Vec<LabelSet>, at: TimestampMs) -> Vec<Self> {
        let size = |labels: &LabelSet| labels.as_bytes().len();
        parts(labels, size).map(|labels| Self::ForgetAlerts { labels, at }).collect()
    }

    /// Returns commands that each hold some of the log entries; a long entry is split.
    pub fn log(entries: Vec<(LogKey, LogEntry)>) -> Vec<Self> {
        let mut begun = Vec::new();
        let mut more = Vec::new();
        for (key, mut entry) in entries {
            let firing = entry.firing.split_off(entry.firing.len().min(LOGGED_ALERTS_MAX));
            let resolved = entry.resolved.split_off(entry.resolved.len().min(LOGGED_ALERTS_MAX));
            for alerts in firing.chunks(LOGGED_ALERTS_MAX) {
                more.push(Self::LogMore { key: key.clone(), firing: alerts.to_vec(), resolved: Vec::new() });
            }
            for alerts in resolved.chunks(LOGGED_ALERTS_MAX) {
                more.push(Self::LogMore { key: key.clone(), firing: Vec::new(), resolved: alerts.to_vec() });
            }
            begun.push((key, entry));
        }
        let begun = parts(begun, |(key, entry)| encoding::log_bytes(key, entry)).map(Self::Log);
        begun.chain(more).collect()
    }
}

/// Splits a list into parts of about [`PART_BYTES`].
fn parts<T>(items: Vec<T>, size: impl Fn(&T) -> usize) -> impl Iterator<Item = Vec<T>> {
    let mut parts = Vec::new();
    let mut bytes = PART_BYTES;
    for item in items {
        let more = size(&item);
        if bytes + more > PART_BYTES {
            parts.push(Vec::new());
            bytes = 0;
        }
        bytes += more;
        parts.last_mut().expect("the first item begins a part").push(item);
    }
    parts.into_iter()
}

#[cfg(test)]
mod tests;
