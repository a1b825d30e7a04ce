//! The part of an error's message that says why, with the error that it came from.

use std::error::Error;
use std::fmt;
use std::ops::Deref;
use std::sync::Arc;

/// An error of any type. A sentence converts into it too.
pub type ErrorCause = Box<dyn Error + Send + Sync>;

/// Why something failed: the words that users see, and the underlying error, if there is one, as its source.
///
/// It is for errors whose message must be complete by itself, because it is sent, stored, or worded as in Prometheus.
/// Such an error prints the reason in its own message and marks it `#[source]`; `service::chain` stops at a reason.
/// It has the size of one pointer, so results stay small. Reasons are equal when their texts are.
#[derive(Clone, Debug)]
pub struct ErrorReason(Arc<ReasonParts>);

#[derive(Debug)]
struct ReasonParts {
    text: String,
    cause: Option<ErrorCause>,
}

impl ErrorReason {
    /// Creates a reason from a text that already says all that users should see of the cause.
    pub fn new(text: String, cause: impl Into<ErrorCause>) -> Self {
        Self(Arc::new(ReasonParts { text, cause: Some(cause.into()) }))
    }

    /// Creates a reason with the message of its cause.
    pub fn from_cause(cause: impl Into<ErrorCause>) -> Self {
        let cause: ErrorCause = cause.into();
        Self::new(cause.to_string(), cause)
    }

    /// Creates a reason that reads `context: cause`.
    pub fn with_context(context: impl fmt::Display, cause: impl Into<ErrorCause>) -> Self {
        let cause: ErrorCause = cause.into();
        Self::new(format!("{context}: {cause}"), cause)
    }

    /// Returns the words that users see.
    pub fn as_str(&self) -> &str {
        &self.0.text
    }
}

impl From<String> for ErrorReason {
    fn from(text: String) -> Self {
        Self(Arc::new(ReasonParts { text, cause: None }))
    }
}

impl From<&str> for ErrorReason {
    fn from(text: &str) -> Self {
        Self::from(text.to_owned())
    }
}

impl Deref for ErrorReason {
    type Target = str;

    fn deref(&self) -> &str {
        self.as_str()
    }
}

impl PartialEq for ErrorReason {
    fn eq(&self, other: &Self) -> bool {
        self.as_str() == other.as_str()
    }
}

impl Eq for ErrorReason {}

impl fmt::Display for ErrorReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.as_str())
    }
}

impl Error for ErrorReason {
    fn source(&self) -> Option<&(dyn Error + 'static)> {
        let cause: &(dyn Error + Send + Sync + 'static) = self.0.cause.as_deref()?;
        Some(cause)
    }
}
