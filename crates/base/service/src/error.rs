//! Errors of this crate, such as invalid options; and the text form of all errors.

use std::error::Error;

use model::ErrorReason;

/// Why a process cannot be set up.
#[derive(Debug, thiserror::Error)]
pub enum ServiceError {
    /// The log level is unknown.
    #[error("unknown log level {level:?}: one of debug, info, warn, error")]
    LogLevel {
        /// Value of the option.
        level: String,
    },
    /// The log format is unknown.
    #[error("unknown log format {format:?}: one of logfmt, json")]
    LogFormat {
        /// Value of the option.
        format: String,
    },
    /// Logging is already initialised in this process.
    #[error("logging is already initialized")]
    LogsTwice,
    /// A user's password is not hashed.
    #[error("not a password hashed by bcrypt, which begins with $2 and has 60 characters")]
    PasswordHash,
}

/// Joins an error and its sources into one line, outermost first, for logs and messages.
///
/// Errors of some libraries end with the text of their source, which is then not repeated. An [`ErrorReason`] ends
/// the line, because the error that holds it has printed it.
pub fn chain(error: &dyn Error) -> String {
    let mut text = error.to_string();
    let mut cause = error.source();
    while let Some(error) = cause.filter(|error| !error.is::<ErrorReason>()) {
        let message = error.to_string();
        if !text.ends_with(&message) {
            text.push_str(": ");
            text.push_str(&message);
        }
        cause = error.source();
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[derive(Debug, thiserror::Error)]
    #[error("{0} (line 7)")]
    struct LineError(#[source] ErrorReason);

    #[derive(Debug, thiserror::Error)]
    #[error("cannot start")]
    struct StartError(#[source] LineError);

    #[test]
    fn a_reason_keeps_its_cause_and_is_printed_once() {
        let error = StartError(LineError(ErrorReason::with_context("logs", ServiceError::LogsTwice)));
        assert_eq!(chain(&error), "cannot start: logs: logging is already initialized (line 7)");
        let reason = error.0.source().expect("a reason");
        assert!(reason.source().expect("a cause").is::<ServiceError>());
    }
}
