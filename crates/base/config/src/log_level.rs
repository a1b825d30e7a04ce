//! `runtime.log_level`: the level of the log.

use std::str::FromStr;

use crate::UnknownName;

/// Minimum severity of log messages.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LogLevel {
    /// Details for debugging, and all below.
    Debug,
    /// Changes of state, and all below.
    Info,
    /// Unexpected events that the process survives.
    Warn,
    /// Errors that need an operator's attention.
    Error,
}

impl LogLevel {
    const ALL: [Self; 4] = [Self::Debug, Self::Info, Self::Warn, Self::Error];

    /// Returns the level's name.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Debug => "debug",
            Self::Info => "info",
            Self::Warn => "warn",
            Self::Error => "error",
        }
    }
}

impl FromStr for LogLevel {
    type Err = UnknownName;

    /// Reads a name in any case, as Prometheus does.
    fn from_str(text: &str) -> Result<Self, UnknownName> {
        let found = Self::ALL.into_iter().find(|level| level.as_str().eq_ignore_ascii_case(text));
        found.ok_or_else(|| UnknownName::LogLevel(text.to_owned()))
    }
}
