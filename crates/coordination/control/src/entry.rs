//! The entries of the control group's log. The first byte tells the kind: see `docs/formats/control-state.md`.

use alertmanager_state::AlertmanagerCommand;
use alerts::AlertCommand;
use bytes::{Buf, BufMut};
use cluster::{ClusterLevel, ControlCommand};
use consensus::ApplyError;
use usage::UsageNotes;
use xxhash_rust::xxh3::xxh3_64;

const USAGE: u8 = 0x1d;
const RESTORE_PART: u8 = 0x1e;
const RESTORED_ALERTS: u8 = 0x1f;
/// The size of the parts in which a control state is logged or sent: heartbeats wait behind each.
pub(crate) const PART_BYTES: usize = 1 << 20;

/// One entry.
#[derive(Debug, PartialEq)]
pub(crate) enum ControlEntry<'a> {
    State(Box<ControlCommand>),
    Alerts(AlertCommand),
    Alertmanager(AlertmanagerCommand),
    /// Before the bootstrap: a shipped command of the state or the Alertmanager, or nothing to clear both.
    RestoredAlerts(&'a [u8]),
    RestorePart(RestorePart<'a>),
    Usage(UsageNotes),
}

/// A piece of an encoded [`ControlCommand::Restore`], which is applied with its last piece.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct RestorePart<'a> {
    pub(crate) offset: u64,
    /// Length of the whole command.
    pub(crate) length: u64,
    /// Hash of the whole command: two leaders may each have written some parts of their own.
    pub(crate) hash: u64,
    pub(crate) bytes: &'a [u8],
}

impl<'a> ControlEntry<'a> {
    pub(crate) fn encode(&self) -> Vec<u8> {
        match self {
            Self::State(command) => command.encode(),
            Self::Alerts(command) => command.encode(),
            Self::Alertmanager(command) => command.encode(),
            Self::RestoredAlerts(command) => [&[RESTORED_ALERTS], *command].concat(),
            Self::Usage(notes) => [vec![USAGE], notes.encode()].concat(),
            Self::RestorePart(part) => {
                let mut out = vec![RESTORE_PART];
                out.put_u64_le(part.offset);
                out.put_u64_le(part.length);
                out.put_u64_le(part.hash);
                out.put_slice(part.bytes);
                out
            }
        }
    }

    /// Decodes an entry like a member that reads up to `level`.
    pub(crate) fn decode(bytes: &'a [u8], level: ClusterLevel) -> Result<Self, ApplyError> {
        let entry = match bytes {
            // A command without fields is a JSON string.
            [b'{' | b'"', ..] => Self::State(Box::new(ControlCommand::decode(bytes).map_err(unreadable)?)),
            [alerts::VERSION, ..] => Self::Alerts(AlertCommand::decode(bytes).map_err(unreadable)?),
            [alertmanager_state::VERSION, ..] => {
                Self::Alertmanager(AlertmanagerCommand::decode(bytes).map_err(unreadable)?)
            }
            [RESTORED_ALERTS, command @ ..] => Self::RestoredAlerts(command),
            [RESTORE_PART, part @ ..] => Self::RestorePart(RestorePart::decode(part).map_err(unreadable)?),
            [USAGE, notes @ ..] => Self::Usage(UsageNotes::decode(notes).map_err(unreadable)?),
            _ => {
                let start = &bytes[..bytes.len().min(2)];
                return Err(ApplyError(format!(
                    "a control command that this release does not know (it begins with {start:?}): start the release that wrote it"
                )));
            }
        };
        let (needed, release) = entry.needs();
        level.check_reads(needed, release, "a control command").map_err(unreadable)?;
        Ok(entry)
    }

    /// See [`ControlCommand::needs`]. Every kind is named, so that a new one does not compile without a level.
    pub(crate) fn needs(&self) -> (ClusterLevel, &str) {
        let level = match self {
            Self::State(command) => return command.needs(),
            Self::Alertmanager(AlertmanagerCommand::PutSilenceEvicting { .. }) => {
                ClusterLevel::SILENCE_EVICTION
            }
            Self::Usage(notes) if notes.keeps_readers => ClusterLevel::SEVERAL_READERS,
            Self::Alerts(command) if command.has_origins_or_failures() => ClusterLevel::ALERT_ORIGINS,
            Self::Alerts(
                AlertCommand::Take { .. }
                | AlertCommand::Change { .. }
                | AlertCommand::Drop { .. }
                | AlertCommand::Progress { .. },
            )
            | Self::Alertmanager(
                AlertmanagerCommand::PutAlerts(..)
                | AlertmanagerCommand::ForgetAlerts { .. }
                | AlertmanagerCommand::PutSilence { .. }
                | AlertmanagerCommand::ExpireSilence { .. }
                | AlertmanagerCommand::Log(..)
                | AlertmanagerCommand::LogMore { .. }
                | AlertmanagerCommand::Restore(..)
                | AlertmanagerCommand::Prune { .. },
            )
            | Self::RestoredAlerts(_)
            | Self::RestorePart(_)
            | Self::Usage(_) => ClusterLevel::FIRST,
        };
        (level, "")
    }
}

impl<'a> RestorePart<'a> {
    pub(crate) fn split(command: &'a [u8], part_bytes: usize) -> Vec<Self> {
        let length = command.len() as u64;
        let hash = xxh3_64(command);
        let pieces = (0..).step_by(part_bytes).zip(command.chunks(part_bytes));
        pieces.map(|(offset, bytes)| Self { offset, length, hash, bytes }).collect()
    }

    fn decode(mut bytes: &'a [u8]) -> Result<Self, bytes::TryGetError> {
        let offset = bytes.try_get_u64_le()?;
        let length = bytes.try_get_u64_le()?;
        let hash = bytes.try_get_u64_le()?;
        Ok(Self { offset, length, hash, bytes })
    }
}

pub(crate) fn unreadable(error: impl std::error::Error) -> ApplyError {
    ApplyError(error.to_string())
}

#[cfg(test)]
mod tests {
    use alerts::GroupRight;
    use model::{Epoch, TimestampMs};

    use super::*;

    #[test]
    fn entries_have_their_golden_bytes_and_levels() {
        let clean = ControlCommand::CleanDeletes { at_ms: TimestampMs(1) };
        let right = GroupRight { group: "g".to_owned(), epoch: Epoch(2) };
        let part = RestorePart { offset: 1, length: 3, hash: 7, bytes: b"ab" };
        let notes =
            UsageNotes { at_ms: TimestampMs(1), reads: Vec::new(), has_lost: false, keeps_readers: false };
        let silence = b"\x81\x09\x02\x000123456789abcdef\x01\x01\x02\x01a\x01b\x02\x04\x01x\x01y\0";
        let evicting = AlertmanagerCommand::decode(silence).expect("a command");
        for (entry, level, golden) in [
            (ControlEntry::State(Box::new(clean)), 0, &br#"{"clean_deletes":{"at_ms":1}}"#[..]),
            (ControlEntry::Alerts(AlertCommand::Drop { right }), 0, b"\x01\x03\x01g\x02"),
            (ControlEntry::State(Box::new(ControlCommand::NoteBucket)), 0, br#""note_bucket""#),
            (ControlEntry::Alertmanager(evicting), 10, silence),
            (ControlEntry::RestoredAlerts(b""), 0, b"\x1f"),
            (ControlEntry::Usage(notes), 0, b"\x1d{\"at_ms\":1,\"reads\":[],\"has_lost\":false}"),
            (
                ControlEntry::RestorePart(part),
                0,
                b"\x1e\x01\0\0\0\0\0\0\0\x03\0\0\0\0\0\0\0\x07\0\0\0\0\0\0\0ab",
            ),
        ] {
            assert_eq!(entry.encode(), golden);
            assert_eq!(ControlEntry::decode(golden, ClusterLevel(level)), Ok(entry));
            assert!((0..level).all(|lower| ControlEntry::decode(golden, ClusterLevel(lower)).is_err()));
        }
        for unknown in [&b""[..], b"\x02", b"\x1e\x01"] {
            assert!(ControlEntry::decode(unknown, ClusterLevel::NEWEST).is_err());
        }
    }
}
