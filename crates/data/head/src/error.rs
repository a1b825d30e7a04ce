//! The one error of this crate.

use std::io;

use chunk::ChunkError;
use memory::MemoryError;
use model::{ErrorKind, LabelSet, TimestampMs};

/// Why a head cannot answer, or cannot be read back.
#[derive(Debug, thiserror::Error)]
pub enum HeadError {
    /// The caller expects samples here that have since been published in a block and dropped.
    #[error(
        "samples before {dropped_until_ms} ms are no longer in the head, but the request starts at {from_ms} ms"
    )]
    Stale {
        /// The time from which the caller wants samples.
        from_ms: TimestampMs,
        /// The time from which the head has samples.
        dropped_until_ms: TimestampMs,
    },
    /// More results than allowed.
    #[error("more than {limit} results in one head")]
    LimitExceeded {
        /// Maximum number of results of one request.
        limit: usize,
    },
    /// A selection matches more series than allowed.
    #[error("the query matches more than {limit} series in one head")]
    TooManySeries {
        /// Maximum number of series of one selection.
        limit: usize,
    },
    /// A read needs more memory than its query or the process has.
    #[error(transparent)]
    Memory(#[from] MemoryError),
    /// More deleted ranges than allowed.
    #[error("more than {limit} deleted ranges in one head: try again when its window is published")]
    TooManyDeletes {
        /// Maximum number of deleted ranges that a head keeps.
        limit: usize,
    },
    /// A chunk that must be decoded is damaged.
    #[error("damaged chunk of series {labels} in the head")]
    DamagedChunk {
        /// The series that the chunk belongs to.
        labels: LabelSet,
        /// Description of the damage.
        #[source]
        source: ChunkError,
    },
    /// The snapshot's bytes could not be read.
    #[error("cannot read head snapshot at offset {offset}")]
    ReadSnapshot {
        /// Bytes read before.
        offset: u64,
        /// The error of the stream.
        #[source]
        source: io::Error,
    },
    /// The snapshot is not one, or is damaged.
    #[error("head snapshot is damaged in the frame at offset {offset}: {what}")]
    DamagedSnapshot {
        /// Where the frame begins.
        offset: u64,
        /// Description of the damage.
        what: &'static str,
    },
    /// A file that the snapshot refers to is not there, or is damaged.
    #[error("cannot read file {hash:032x} of the head snapshot")]
    SnapshotFile {
        /// The hash of its bytes.
        hash: u128,
        /// The error of the file system.
        #[source]
        source: io::Error,
    },
    /// The snapshot was written by a newer version.
    #[error("head snapshot has version {version}, this program reads version {known}")]
    UnknownSnapshotVersion {
        /// The version that the snapshot was written with.
        version: u32,
        /// The newest version that this program reads.
        known: u32,
    },
}

impl HeadError {
    /// Returns the kind of the error, which says what the caller can do about it.
    pub fn kind(&self) -> ErrorKind {
        match self {
            Self::Stale { .. } => ErrorKind::Conflict,
            Self::Memory(error) => error.kind(),
            Self::LimitExceeded { .. } => ErrorKind::LimitExceeded,
            Self::TooManySeries { .. } => ErrorKind::TooManySeries,
            Self::ReadSnapshot { .. } | Self::TooManyDeletes { .. } => ErrorKind::Unavailable,
            Self::DamagedSnapshot { .. }
            | Self::SnapshotFile { .. }
            | Self::UnknownSnapshotVersion { .. }
            | Self::DamagedChunk { .. } => ErrorKind::Corrupt,
        }
    }
}
