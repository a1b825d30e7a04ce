//! The one error of this crate: what is wrong with a block, and where.

use std::io;
use std::path::{Path, PathBuf};

use model::ErrorReason;

/// Why a block cannot be read or written.
#[derive(Debug, thiserror::Error)]
pub enum TsdbError {
    /// A file operation failed.
    #[error("{operation} {}: {source}", path.display())]
    Io {
        /// The operation that failed.
        operation: &'static str,
        /// The path of the file.
        path: PathBuf,
        /// The I/O error.
        #[source]
        source: io::Error,
    },
    /// The file is damaged.
    #[error("{} is damaged at offset {offset}: {what}", path.display())]
    Corrupt {
        /// The damaged file.
        path: PathBuf,
        /// The offset from the start of the file.
        offset: u64,
        /// Description of the damage.
        #[source]
        what: ErrorReason,
    },
    /// Something this program does not read.
    #[error("{}: {what}", path.display())]
    Unsupported {
        /// The file that has it.
        path: PathBuf,
        /// The unsupported feature.
        what: String,
    },
    /// The data exceeds a limit of the format.
    #[error("{}: {what}", path.display())]
    TooLarge {
        /// The file that would be too large.
        path: PathBuf,
        /// The part that exceeds a limit.
        what: &'static str,
    },
}

impl TsdbError {
    pub(crate) fn io(operation: &'static str, path: &Path) -> impl FnOnce(io::Error) -> Self {
        let path = path.to_owned();
        move |source| Self::Io { operation, path, source }
    }

    pub(crate) fn corrupt(path: &Path, offset: u64, what: impl Into<ErrorReason>) -> Self {
        Self::Corrupt { path: path.to_owned(), offset, what: what.into() }
    }
}

/// Why the data of a chunk cannot be decoded.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ChunkDecodeError {
    /// The data end in the middle of a sample.
    #[error("the chunk ends early")]
    Truncated,
    /// The data contradict the encoding.
    #[error("{0}")]
    Malformed(&'static str),
    /// An encoding this program does not read.
    #[error("chunk encoding {code} ({name}) is not supported")]
    Encoding {
        /// The byte that names the encoding.
        code: u8,
        /// Its name in Prometheus, if that is known.
        name: &'static str,
    },
}
