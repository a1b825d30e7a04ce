//! Errors between a process and its cluster.

use cluster::StateError;
use model::labels::LabelError;
use model::{ErrorKind, ErrorReason};
use proto::connect::AddressError;
use storage::StorageError;

/// Error of joining, proposing or following.
#[derive(Debug, thiserror::Error)]
pub enum SessionError {
    /// No ingester that leads the control group answered in time.
    #[error("no leader of the control group answered within {waited_ms} ms (last: {last})")]
    NoLeader {
        /// Time spent on all attempts.
        waited_ms: u128,
        /// Result of the last attempt.
        last: String,
    },
    /// The leader responded with an error that a retry does not fix.
    #[error("{message}")]
    Answered {
        /// Kind from the leader's response.
        kind: ErrorKind,
        /// Message of the leader.
        message: String,
    },
    /// The command was committed and refused by the state.
    #[error("refused: {0}")]
    Refused(#[source] StateError),
    /// This process has no live membership.
    #[error("the membership's lease expired")]
    NoMembership,
    /// This process's copy of the control state did not reach the leader's version in time.
    #[error("the copy of the control state is behind the leader's")]
    Behind,
    /// The control group uses a format that this binary cannot read; it stops following.
    #[error("cannot follow the control group: {0}")]
    Unreadable(String),
    /// A response is malformed.
    #[error("{0}")]
    Malformed(#[source] ErrorReason),
}

impl SessionError {
    /// Returns the kind, which says what the caller can do.
    pub fn kind(&self) -> ErrorKind {
        match self {
            Self::NoLeader { .. }
            | Self::NoMembership
            | Self::Behind
            | Self::Refused(StateError::NotBootstrapped) => ErrorKind::Unavailable,
            Self::Answered { kind, .. } => *kind,
            Self::Refused(StateError::Limit(_)) => ErrorKind::LimitExceeded,
            Self::Refused(_) => ErrorKind::Conflict,
            Self::Malformed(_) | Self::Unreadable(_) => ErrorKind::Internal,
        }
    }
}

impl From<SessionError> for StorageError {
    fn from(error: SessionError) -> Self {
        Self::with_source(error.kind(), error.to_string(), error)
    }
}

/// Why one replica of a shard gave no usable response.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ReplicaError {
    #[error("{}", service::chain(.0))]
    Address(#[from] AddressError),
    #[error("{}", .0.message())]
    Status(tonic::Status),
    #[error("no answer in time")]
    Timeout,
    #[error("the response names no shard")]
    MissingShard,
    #[error("the response has no mark")]
    MissingMark,
}

/// Why a shard gave no usable response. Of several replicas, it names the last that was asked.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ShardReadError {
    #[error("it has no replica")]
    NoReplica,
    #[error("{address}: {cause}")]
    Replica { address: String, cause: ReplicaError },
    #[error(transparent)]
    Labels(#[from] LabelError),
}
