//! The flags of `norn test`.

use std::path::PathBuf;

use clap::{Args, Subcommand};

/// Flags of `norn test`.
#[derive(Args, Clone, Debug)]
pub struct TestFlags {
    #[command(subcommand)]
    pub(crate) command: TestCommand,
    /// Write the results to a JUnit XML file
    #[arg(long = "junit", value_name = "FILE", global = true)]
    pub(crate) junit: Option<PathBuf>,
}

/// What to test.
#[derive(Clone, Debug, Subcommand)]
pub(crate) enum TestCommand {
    /// Run unit tests of rules
    Rules(TestRulesFlags),
}

/// `norn test rules`.
#[derive(Args, Clone, Debug)]
pub(crate) struct TestRulesFlags {
    /// Files with tests
    #[arg(value_name = "TEST-FILE", required = true)]
    pub(crate) files: Vec<PathBuf>,
    /// Only tests whose names match the regular expression; may be given several times
    #[arg(long = "run", value_name = "REGEX")]
    pub(crate) run: Vec<String>,
    /// Show a coloured diff of expected and actual alerts
    #[arg(long = "diff")]
    pub(crate) diff: bool,
    /// Print all samples after each test
    #[arg(long = "debug")]
    pub(crate) debug: bool,
    /// Ignore unknown fields in rule files
    #[arg(long = "ignore-unknown-fields")]
    pub(crate) ignore_unknown_fields: bool,
    /// Feature flags, such as promql-experimental-functions
    #[arg(long = "enable-feature", value_name = "NAMES")]
    pub(crate) features: Vec<String>,
}
