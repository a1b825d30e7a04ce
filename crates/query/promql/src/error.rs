//! Errors of parsing and evaluating a query.

use std::time::Duration;

use model::{ErrorKind, ErrorReason};
use storage::{MemoryError, StorageError};

/// A syntax or type error, with its position.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{}: parse error: {message}", location(*.line, *.column))]
pub struct ParseError {
    /// What was found and what was expected.
    #[source]
    pub message: ErrorReason,
    /// Line of the position, counted from 1; 0 for an empty text.
    pub line: usize,
    /// Byte in the line, counted from 1.
    pub column: usize,
}

impl ParseError {
    /// Creates an error for a byte offset of a query's text.
    pub(crate) fn at(query: &str, offset: u32, message: impl Into<ErrorReason>) -> Self {
        let (line, column) = if query.is_empty() { (0, 0) } else { position(query, offset) };
        Self { message: message.into(), line, column }
    }
}

fn location(line: usize, column: usize) -> String {
    if line == 0 { "unknown position".to_owned() } else { format!("{line}:{column}") }
}

/// Returns line and column of a byte offset, both counted from 1.
pub(crate) fn position(query: &str, offset: u32) -> (usize, usize) {
    let before = &query.as_bytes()[..(offset as usize).min(query.len())];
    let line = before.iter().filter(|byte| **byte == b'\n').count() + 1;
    let column = before.iter().rev().take_while(|byte| **byte != b'\n').count() + 1;
    (line, column)
}

/// Why a query has no result.
#[derive(Debug, thiserror::Error)]
pub enum QueryError {
    /// The text is not a query.
    #[error("{0}")]
    Parse(#[from] ParseError),
    /// The request does not make sense: times, steps or the type of the result.
    #[error("{0}")]
    Invalid(String),
    /// The data does not fit the query.
    #[error("{0}")]
    Execution(String),
    /// More samples at a time than allowed.
    #[error(
        "query processing would load too many samples into memory in query execution: more than the {samples_max} that \
         --query.max-samples allows"
    )]
    TooManySamples {
        /// Maximum number of samples that one query may hold.
        samples_max: u64,
    },
    /// More series than the query may cost.
    #[error("query would load too many series into memory in query execution")]
    TooManySeries,
    /// More samples decoded than the query may cost.
    #[error("query would read too many samples in query execution")]
    TooManySamplesRead,
    /// More bytes at a time than allowed.
    #[error(transparent)]
    Memory(#[from] MemoryError),
    /// The deadline passed.
    #[error(
        "query timed out in query execution: it took longer than the {} that --query.timeout or the parameter timeout allows",
        model::time::format_duration_ms(limit.as_millis() as u64)
    )]
    Timeout {
        /// How long the query was allowed to run.
        limit: Duration,
    },
    /// The caller went away.
    #[error("query was canceled in query execution")]
    Cancelled,
    /// The data could not be read.
    #[error("{0}")]
    Storage(StorageError),
    /// A bug in Norn: the evaluation broke off.
    #[error("query evaluation failed unexpectedly: {0}")]
    Internal(String),
}

impl QueryError {
    /// Returns the kind of the error, which says what the caller can do about it.
    pub fn kind(&self) -> ErrorKind {
        match self {
            Self::Parse(_) | Self::Invalid(_) => ErrorKind::Invalid,
            Self::Execution(_) => ErrorKind::Evaluation,
            Self::TooManySamples { .. } | Self::TooManySeries | Self::TooManySamplesRead => {
                ErrorKind::LimitExceeded
            }
            Self::Memory(error) => error.kind(),
            Self::Timeout { .. } => ErrorKind::Timeout,
            Self::Cancelled => ErrorKind::Cancelled,
            Self::Storage(error) => error.kind,
            Self::Internal(_) => ErrorKind::Internal,
        }
    }

    /// Returns the memory limit that caused the error, if one did.
    pub fn find_memory_error(&self) -> Option<&MemoryError> {
        match self {
            Self::Memory(error) => Some(error),
            Self::Storage(error) => MemoryError::find_in(error),
            _ => None,
        }
    }

    /// Converts the error of a fragment for the query that it is a part of. A lack of memory stays recognizable.
    pub fn into_storage_error(self) -> StorageError {
        match self.find_memory_error() {
            Some(cause) => StorageError::with_source(self.kind(), self.to_string(), cause.clone()),
            None => StorageError::from_reason(self.kind(), ErrorReason::from_cause(self)),
        }
    }

    pub(crate) fn same_labelset() -> Self {
        Self::Execution("vector cannot contain metrics with the same labelset".to_owned())
    }
}

impl From<StorageError> for QueryError {
    fn from(error: StorageError) -> Self {
        Self::Storage(error)
    }
}
