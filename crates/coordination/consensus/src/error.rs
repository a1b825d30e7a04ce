//! Errors of consensus groups and their host.

use std::io;
use std::time::Duration;

use model::{ErrorKind, ErrorReason, NodeId};
use wal::{GroupId, WalError};

use crate::api::TransportError;

/// Error of a group or of the host.
#[derive(Debug, thiserror::Error)]
pub enum ConsensusError {
    /// Another node leads, or none does at the moment. Nothing was proposed.
    #[error("group {group}: this node is not the leader{}", match leader { Some(node) => format!(", node {node} is"), None => String::new() })]
    NotLeader {
        /// Group that was asked.
        group: GroupId,
        /// Current leader, if known; never this node.
        leader: Option<NodeId>,
    },
    /// No outcome within the timeout: the command may or may not be applied, now or later.
    #[error("group {group}: timed out after {timeout:?}, outcome unknown")]
    Timeout {
        /// Group that received the command.
        group: GroupId,
        /// Timeout that expired.
        timeout: Duration,
    },
    /// The leader changed while the command was in the log: it may or may not be applied.
    #[error("group {group}: the leader changed before the command was committed")]
    OutcomeUnknown {
        /// Group that received the command.
        group: GroupId,
    },
    /// Too many bytes of proposals are waiting. Nothing was proposed.
    #[error("group {group}: too many proposals are waiting")]
    Overloaded {
        /// Group with the full queue.
        group: GroupId,
    },
    /// The command exceeds the maximum size of a log entry.
    #[error("group {group}: a command of {bytes} bytes is larger than {bytes_max}")]
    TooLarge {
        /// Group that received the command.
        group: GroupId,
        /// Size of the command.
        bytes: usize,
        /// Maximum size of a command.
        bytes_max: usize,
    },
    /// The disk of the log is full, here or at too many followers. Nothing was proposed.
    #[error("the WAL disk is full; space is freed when blocks reach the bucket")]
    DiskFull,
    /// A majority of the voters cannot be reached.
    #[error("group {group}: a majority of the voters cannot be reached")]
    NoQuorum {
        /// Group without a quorum.
        group: GroupId,
    },
    /// The replica was recreated and cannot vote until it has what the deleted one had.
    #[error("group {group}: replica was recreated or copied and cannot vote until it has caught up")]
    CatchingUp {
        /// Group of the replica.
        group: GroupId,
    },
    /// The leader cannot be reached.
    #[error("group {group}: leader unreachable")]
    Unreachable {
        /// Group of the leader.
        group: GroupId,
        /// Transport error of the call.
        #[source]
        source: TransportError,
    },
    /// The group does not run on this node.
    #[error("group {group} does not run on this node")]
    UnknownGroup {
        /// Group that was asked for.
        group: GroupId,
    },
    /// The group already runs on this node.
    #[error("group {group} already runs on this node")]
    AlreadyStarted {
        /// Group that runs.
        group: GroupId,
    },
    /// The group has stopped on this node.
    #[error("group {group} has stopped on this node: {reason}")]
    Stopped {
        /// Group that stopped.
        group: GroupId,
        /// Cause, for logs.
        #[source]
        reason: ErrorReason,
    },
    /// The log or a snapshot of the group was written by a newer binary.
    #[error("group {group}: {reason}")]
    Unreadable {
        /// Group that stopped.
        group: GroupId,
        /// What could not be read, and what to do.
        reason: String,
    },
    /// A message is malformed.
    #[error("group {group}: malformed message of kind {kind}: {reason}")]
    Malformed {
        /// Group to which the message was sent.
        group: GroupId,
        /// Kind of the message, see `wire.rs`.
        kind: u32,
        /// Cause, for logs.
        reason: String,
    },
    /// A membership change was refused.
    #[error("group {group}: membership change refused: {reason}")]
    Membership {
        /// Group to be changed.
        group: GroupId,
        /// Cause, for logs.
        reason: String,
    },
    /// A snapshot could not be written or read.
    #[error("group {group}: cannot {action} a snapshot")]
    Snapshot {
        /// Group of the snapshot.
        group: GroupId,
        /// Operation that failed, as a verb.
        action: &'static str,
        /// Error of the disk.
        #[source]
        source: io::Error,
    },
    /// The log engine failed.
    #[error(transparent)]
    Log(WalError),
    /// The configuration contradicts itself.
    #[error("invalid consensus configuration: {reason}")]
    Config {
        /// Contradiction in the configuration.
        #[source]
        reason: ErrorReason,
    },
}

impl ConsensusError {
    /// Returns the kind, which says what the caller can do.
    pub fn kind(&self) -> ErrorKind {
        match self {
            Self::NotLeader { .. } => ErrorKind::NotLeader,
            Self::Timeout { .. } | Self::OutcomeUnknown { .. } => ErrorKind::Timeout,
            Self::Overloaded { .. } => ErrorKind::LimitExceeded,
            Self::TooLarge { .. } | Self::Malformed { .. } | Self::Config { .. } => ErrorKind::Invalid,
            Self::UnknownGroup { .. } => ErrorKind::NotFound,
            Self::DiskFull
            | Self::CatchingUp { .. }
            | Self::NoQuorum { .. }
            | Self::Unreachable { .. }
            | Self::Stopped { .. }
            | Self::Unreadable { .. }
            | Self::Snapshot { .. } => ErrorKind::Unavailable,
            Self::AlreadyStarted { .. } | Self::Membership { .. } => ErrorKind::Conflict,
            Self::Log(WalError::Corrupt { .. }) => ErrorKind::Corrupt,
            Self::Log(_) => ErrorKind::Unavailable,
        }
    }
}
