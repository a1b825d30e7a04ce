//! Why a command was refused, or bytes were not read.

use std::borrow::Cow;

use model::varint::ReadError;

use crate::silence::SilenceId;

/// An error of this crate. After a refusal nothing has changed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum StateError {
    /// The bytes are not a valid command.
    #[error("malformed Alertmanager command: {0}")]
    Malformed(#[from] ReadError),
    /// A newer release wrote the command.
    #[error("unsupported Alertmanager command version {0}")]
    Version(u8),
    /// No silence has this id.
    #[error("silence {0} not found")]
    UnknownSilence(SilenceId),
    /// A limit was reached.
    #[error("{what} would exceed the limit of {limit}")]
    Full {
        /// The kind of item whose limit was reached.
        what: Cow<'static, str>,
        /// The maximum number of such items.
        limit: usize,
    },
}
