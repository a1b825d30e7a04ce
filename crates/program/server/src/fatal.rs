//! How the process ends when something is wrong: one line on standard error that says what to do, and an exit code.

use std::error::Error;
use std::fmt::Display;
use std::process::ExitCode;

/// Exit code for invalid user input: flags, files, addresses, directories.
const USAGE: u8 = 2;
/// Exit code for failures at run time.
const FAILED: u8 = 1;

/// An error that ends the process.
#[derive(Debug)]
pub struct FatalError {
    line: String,
    code: u8,
}

impl FatalError {
    /// Creates an error for invalid user input.
    pub fn usage(line: impl Display) -> Self {
        Self { line: line.to_string(), code: USAGE }
    }

    /// Creates an error for a failure at run time.
    pub fn failed(line: impl Display) -> Self {
        Self { line: line.to_string(), code: FAILED }
    }

    /// Creates a one-line message from an error and all its causes.
    pub fn from_error(what: &str, error: &dyn Error) -> Self {
        Self::failed(format!("{what}: {}", service::chain(error)))
    }

    /// Creates an error whose details have been printed already.
    pub fn reported(code: u8) -> Self {
        Self { line: String::new(), code }
    }

    /// Prints the line and returns the exit code.
    pub fn print(&self) -> ExitCode {
        if !self.line.is_empty() {
            eprintln!("norn: {}", self.line);
        }
        ExitCode::from(self.code)
    }
}

impl Error for FatalError {}

impl Display for FatalError {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.line)
    }
}
