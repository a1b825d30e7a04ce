//! The one error of the log engine.

use std::io;
use std::sync::Arc;

use model::ErrorReason;

/// An error of the log engine, with its location.
///
/// It can be cloned, since one failure of the disk fails many waiting commands.
#[derive(Clone, Debug, thiserror::Error)]
pub enum WalError {
    /// A disk operation failed.
    #[error("cannot {action} {name}")]
    Io {
        /// The operation that failed.
        action: &'static str,
        /// The name of the file.
        name: String,
        /// The disk's I/O error.
        #[source]
        source: Arc<io::Error>,
    },
    /// Stored bytes that were acknowledged as durable are damaged or missing. The replica must be replaced.
    #[error("segment {segment} is damaged at offset {offset}: {reason}")]
    Corrupt {
        /// The file name of the segment.
        segment: String,
        /// The byte offset in the segment.
        offset: u64,
        /// What was expected and what was found.
        #[source]
        reason: ErrorReason,
    },
    /// Another process has locked the directory.
    #[error("{directory} is used by another process")]
    Locked {
        /// The path of the directory.
        directory: String,
    },
    /// The disk is full: appends are refused until space is found; votes still work.
    #[error("WAL disk is full: cannot create a new segment")]
    DiskFull,
    /// Too much is waiting to be written: wait for room ([`crate::Wal::room`]), then try again.
    #[error("WAL queue is full")]
    QueueFull,
    /// An entry or append is larger than the log accepts.
    #[error("entry of {bytes} bytes exceeds the WAL's limit of {bytes_max} bytes")]
    TooLarge {
        /// The size asked for.
        bytes: u64,
        /// The largest size that is accepted.
        bytes_max: u64,
    },
    /// The entries do not continue the log.
    #[error("group {group}: expected entry {expected} next, got entry {index}")]
    NotConsecutive {
        /// The group whose log it is.
        group: u32,
        /// The index given.
        index: u64,
        /// The index that was expected.
        expected: u64,
    },
    /// A write or sync failed earlier; the log accepts no more commands and the process should end.
    #[error("WAL has failed and accepts no more writes: {reason}")]
    Failed {
        /// The failure that came first.
        reason: String,
    },
    /// The log was closed, or the group destroyed.
    #[error("WAL is closed")]
    Closed,
    /// The configuration contradicts itself.
    #[error("invalid WAL configuration: {reason}")]
    Config {
        /// A description of the problem.
        reason: &'static str,
    },
}

impl WalError {
    /// Returns a function that wraps an I/O error with the operation and the file name.
    pub fn io(action: &'static str, name: &str) -> impl FnOnce(io::Error) -> Self {
        let name = name.to_owned();
        move |source| Self::Io { action, name, source: Arc::new(source) }
    }
}
