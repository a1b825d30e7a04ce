//! Errors of the configuration, with their positions, and of single values.

mod value;

use std::fmt;

use model::ErrorReason;
use model::labels::quote;

pub(crate) use value::ValueError;

/// Position in the text; both numbers count from 1, 0 means unknown.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct TextPosition {
    /// Line number, from 1.
    pub line: u64,
    /// Column, in characters.
    pub column: u64,
}

impl From<serde_saphyr::Location> for TextPosition {
    fn from(location: serde_saphyr::Location) -> Self {
        Self { line: location.line(), column: location.column() }
    }
}

impl TextPosition {
    /// Returns the position in a file that has this many lines before the text. An unknown position stays unknown.
    pub(crate) fn below(self, lines: u64) -> Self {
        Self { line: if self.line == 0 { 0 } else { self.line + lines }, ..self }
    }
}

impl fmt::Display for TextPosition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "line {}, column {}", self.line, self.column)
    }
}

/// An error in an otherwise readable configuration.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeyError {
    /// The key, like `scrape_configs[2].relabel_configs[0].regex`.
    pub path: String,
    /// The position of its value, if it has one.
    pub position: Option<TextPosition>,
    /// What is wrong, with the value.
    pub message: ErrorReason,
}

impl fmt::Display for KeyError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if !self.path.is_empty() {
            write!(f, "{}: ", self.path)?;
        }
        write!(f, "{}", self.message)?;
        self.position.map_or(Ok(()), |position| write!(f, " ({position})"))
    }
}

/// Why a configuration is invalid.
#[derive(Debug, thiserror::Error)]
pub enum ConfigError {
    /// The text cannot be read at all: not YAML, an unknown key, a value of another type.
    #[error("{position}: {message}")]
    Syntax {
        /// Where reading stopped.
        position: TextPosition,
        /// What was found there and what was expected.
        message: String,
    },
    /// The text parses but is invalid: all such errors, in the order of the checks.
    #[error("{}", list(.0))]
    Invalid(Vec<KeyError>),
}

impl ConfigError {
    /// Moves the position of a syntax error as [`TextPosition::below`] does. Other errors get their positions from a collector.
    pub(crate) fn below(mut self, lines: u64) -> Self {
        if let Self::Syntax { position, .. } = &mut self {
            *position = position.below(lines);
        }
        self
    }
}

fn list(errors: &[KeyError]) -> String {
    let lines: Vec<String> = errors.iter().map(KeyError::to_string).collect();
    if let [line] = lines.as_slice() {
        return line.clone();
    }
    format!("{} faults:\n  {}", lines.len(), lines.join("\n  "))
}

/// Why a text is not the URL of an HTTP server. It never quotes a password.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum UrlError {
    /// The scheme is missing, or another one.
    #[error("URL scheme must be 'http' or 'https'")]
    Scheme,
    /// Nothing follows the scheme and the user.
    #[error("host is missing in URL")]
    NoHost,
    /// A character of the password seems to have ended the address.
    #[error("URL has no valid address; in a password write /, ? and # as %2F, %3F and %23")]
    UnescapedPassword,
    /// This address is malformed.
    #[error("{} is not an address, expected host or host:port", quote(.0))]
    Address(String),
}

/// Why bytes are not text.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum EncodingError {
    /// With the line of the first bad byte.
    #[error("line {0} is not UTF-8: save the file as UTF-8")]
    NotUtf8(usize),
    /// It has half a character.
    #[error("is truncated UTF-16: save the file as UTF-8")]
    TornUtf16,
}

/// Why a text is not a size.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SizeError {
    /// The number or the unit is wrong.
    #[error("not a valid size: {0:?}, expected a number with a unit like 64MB")]
    Malformed(String),
    /// It does not fit into 64 bits.
    #[error("size {0:?} is too large")]
    TooLarge(String),
}

/// A word that is none of those that a setting allows.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum UnknownName {
    /// Of `runtime.log_level`.
    #[error("unknown log level {0:?}, expected one of debug, info, warn, error")]
    LogLevel(String),
    /// Of `otlp.translation_strategy`.
    #[error("unsupported OTLP translation strategy {}", quote(.0))]
    Translation(String),
    /// Of `scrape_protocols`, with the known ones.
    #[error("unknown scrape protocol {0}, supported: [{known}]", known = .1.join(" "))]
    Protocol(String, Vec<&'static str>),
    /// Of `metric_name_validation_scheme`.
    #[error(
        "unknown global name validation method specified, must be either '', 'legacy' or 'utf8', got {0}"
    )]
    Validation(String),
    /// Of `metric_name_escaping_scheme`.
    #[error("unknown escaping scheme {0}, expected one of allow-utf-8, underscores, dots, values")]
    Escaping(String),
    /// Of the operator's `serviceDiscoveryRole`.
    #[error("{} is not a role that finds endpoints, expected Endpoints or EndpointSlice", quote(.0))]
    EndpointsRole(String),
}
