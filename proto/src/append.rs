//! Why a shard did not take a batch, and the form of that on the append stream.

use model::{ErrorKind, ShardId};

use crate::error::{kind_of_name, row_of};
use crate::ingest::Failure;

/// A batch has no outcome: it was refused as a whole, or it is unknown whether it was committed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum AppendError {
    /// A split has moved some of its samples. The writer divides them again once it knows this shard.
    #[error("samples now belong to shard {0}")]
    Misplaced(ShardId),
    /// The shard has no memory for these samples now. Their sender retries, not the writer.
    #[error("{0}")]
    NoRoom(String),
    /// The writer must ask another replica.
    #[error("{message}")]
    NotLeader {
        /// What the replica knows of the shard.
        message: String,
        /// The leader's gRPC address, if the replica knows it.
        leader_address: Option<String>,
    },
    /// Any other failure.
    #[error("{message}")]
    Failed {
        /// Decides whether the writer retries.
        kind: ErrorKind,
        /// The cause, for the sender of the samples.
        message: String,
    },
}

impl AppendError {
    /// Creates an [`AppendError::Failed`].
    pub fn failed(kind: ErrorKind, message: impl Into<String>) -> Self {
        Self::Failed { kind, message: message.into() }
    }

    /// Returns the kind, which says what the caller can do.
    pub fn kind(&self) -> ErrorKind {
        match self {
            Self::Misplaced(_) | Self::NoRoom(_) => ErrorKind::Unavailable,
            Self::NotLeader { .. } => ErrorKind::NotLeader,
            Self::Failed { kind, .. } => *kind,
        }
    }
}

impl From<AppendError> for Failure {
    fn from(error: AppendError) -> Self {
        let plain = Self {
            kind: row_of(error.kind()).name.to_owned(),
            message: error.to_string(),
            ..Self::default()
        };
        match error {
            AppendError::Misplaced(newest) => Self { newest_shard: newest.0, ..plain },
            AppendError::NoRoom(_) => Self { is_late_full: true, ..plain },
            AppendError::NotLeader { leader_address, .. } => {
                Self { leader_address: leader_address.unwrap_or_default(), ..plain }
            }
            AppendError::Failed { .. } => plain,
        }
    }
}

impl From<Failure> for AppendError {
    fn from(failure: Failure) -> Self {
        let Failure { kind, message, leader_address, newest_shard, is_late_full } = failure;
        match kind_of_name(&kind) {
            _ if newest_shard != 0 => Self::Misplaced(ShardId(newest_shard)),
            _ if is_late_full => Self::NoRoom(message),
            ErrorKind::NotLeader => Self::NotLeader {
                message,
                leader_address: (!leader_address.is_empty()).then_some(leader_address),
            },
            kind => Self::Failed { kind, message },
        }
    }
}

#[cfg(test)]
mod tests {
    use prost::Message as _;

    use super::*;

    #[test]
    fn errors_keep_the_fields_that_the_last_release_reads() {
        let not_leader = |leader_address| AppendError::NotLeader { message: "x".to_owned(), leader_address };
        let cases: [(_, &[u8]); 5] = [
            (
                AppendError::Misplaced(ShardId(7)),
                b"\n\x0bunavailable\x12\x1dsamples now belong to shard 7\x20\x07",
            ),
            (AppendError::NoRoom("x".to_owned()), b"\n\x0bunavailable\x12\x01x\x28\x01"),
            (not_leader(None), b"\n\x0anot_leader\x12\x01x"),
            (not_leader(Some("a:1".to_owned())), b"\n\x0anot_leader\x12\x01x\x1a\x03a:1"),
            (AppendError::failed(ErrorKind::Invalid, "x"), b"\n\x07invalid\x12\x01x"),
        ];
        for (error, bytes) in cases {
            assert_eq!(AppendError::from(Failure::decode(bytes).unwrap()), error);
            assert_eq!(Failure::from(error).encode_to_vec(), bytes);
        }
    }
}
