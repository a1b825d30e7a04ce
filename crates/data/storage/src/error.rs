//! The one error of the ports.

use memory::{MemoryError, RequestMemoryError};
use model::{ErrorKind, ErrorReason};

/// An error from a port: a kind that says what the caller can do, and a message that names the location.
#[derive(Debug, thiserror::Error)]
#[error("{message}")]
pub struct StorageError {
    /// What the caller can do about it.
    pub kind: ErrorKind,
    /// What happened, where, and what was expected.
    pub message: String,
    /// The underlying error, if there is one.
    #[source]
    pub source: Option<Box<dyn std::error::Error + Send + Sync>>,
}

/// The source of [`StorageError::indivisible`].
#[derive(Debug, thiserror::Error)]
#[error("a selected series may have samples in another partition")]
struct Indivisible;

impl StorageError {
    /// Creates an error without a source.
    pub fn new(kind: ErrorKind, message: impl Into<String>) -> Self {
        Self { kind, message: message.into(), source: None }
    }

    /// Creates the error of a selector that matches more series than allowed, wherever that was noticed.
    pub fn too_many_series(series_max: usize) -> Self {
        let message =
            format!("a selector matches more series than the {series_max} that --query.max-series allows");
        Self::new(ErrorKind::TooManySeries, message)
    }

    /// Creates the error of a select from one [`crate::SeriesPartition`] that found a series which another one may have too.
    /// The engine then evaluates the query over all series.
    pub fn indivisible() -> Self {
        Self::with_source(ErrorKind::Internal, Indivisible.to_string(), Indivisible)
    }

    /// Returns whether [`StorageError::indivisible`] made this error.
    pub fn is_indivisible(&self) -> bool {
        self.source.as_ref().is_some_and(|source| source.is::<Indivisible>())
    }

    /// Creates an error whose message is the reason's text, and which keeps the reason's cause.
    pub fn from_reason(kind: ErrorKind, reason: ErrorReason) -> Self {
        Self::with_source(kind, reason.to_string(), reason)
    }

    /// Creates an error that keeps its source.
    pub fn with_source(
        kind: ErrorKind,
        message: impl Into<String>,
        source: impl Into<Box<dyn std::error::Error + Send + Sync>>,
    ) -> Self {
        Self { kind, message: message.into(), source: Some(source.into()) }
    }
}

impl From<MemoryError> for StorageError {
    fn from(error: MemoryError) -> Self {
        Self::with_source(error.kind(), error.to_string(), error)
    }
}

impl From<RequestMemoryError> for StorageError {
    fn from(error: RequestMemoryError) -> Self {
        Self::from_reason(ErrorKind::Unavailable, ErrorReason::from_cause(error))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn refusals_name_their_flag_and_are_told_apart() {
        let error = StorageError::from(MemoryError::Query { bytes_max: 7 });
        assert!(error.message.contains("7 bytes of memory that --query.max-memory-bytes allows"), "{error}");
        assert!(MemoryError::caused(&error));
        assert!(!MemoryError::caused(&StorageError::new(ErrorKind::LimitExceeded, "x")));
    }

    #[test]
    fn a_reason_gives_its_text_and_keeps_its_cause() {
        let reason = ErrorReason::with_context("cannot read", std::io::Error::other("no disk"));
        let error = StorageError::from_reason(ErrorKind::Internal, reason);
        assert_eq!(error.message, "cannot read: no disk");
        let cause = error.source.as_ref().and_then(|reason| reason.source());
        assert!(cause.is_some_and(|cause| cause.is::<std::io::Error>()));
    }
}
