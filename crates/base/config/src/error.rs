//! Errors of the configuration, always with a position.

use std::fmt;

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

impl fmt::Display for TextPosition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "line {}, column {}", self.line, self.column)
    }
}

/// An error in an otherwise readable configuration.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConfigFault {
    /// The key, like `scrape_configs[2].relabel_configs[0].regex`.
    pub path: String,
    /// The position of its value, if it has one.
    pub position: Option<TextPosition>,
    /// What is wrong, with the value.
    pub message: String,
}

impl fmt::Display for ConfigFault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.path, self.message)?;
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
    /// The text parses but is invalid: all such faults, in the order of the checks.
    #[error("{}", list(.0))]
    Invalid(Vec<ConfigFault>),
}

fn list(faults: &[ConfigFault]) -> String {
    let lines: Vec<String> = faults.iter().map(ConfigFault::to_string).collect();
    if let [line] = lines.as_slice() {
        return line.clone();
    }
    format!("{} faults:\n  {}", lines.len(), lines.join("\n  "))
}
