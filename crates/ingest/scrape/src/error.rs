//! Errors of parsing expositions.

mod causes;

use std::fmt;

use model::ErrorReason;

pub(crate) use causes::{FamilyError, NumberError, ValueError};

/// A parse error with its position. The message is Prometheus's where it has one.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{message} ({position})")]
pub struct ParseError {
    /// Position of the error.
    pub position: ParsePosition,
    /// What was expected and what was found.
    #[source]
    pub message: ErrorReason,
}

/// Position in a body.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ParsePosition {
    /// A line of a text, counted from 1.
    Line(u64),
    /// A byte, counted from 0.
    Byte(usize),
}

impl fmt::Display for ParsePosition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Line(line) => write!(f, "line {line}"),
            Self::Byte(offset) => write!(f, "byte {offset}"),
        }
    }
}
