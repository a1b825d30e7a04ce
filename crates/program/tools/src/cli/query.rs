//! The flags of `norn query` and `norn top`.

use std::time::Duration;

use clap::{Args, ValueEnum};
use model::TimestampMs;
use server::cli::{HttpFlags, duration, time_ms};

use super::admin::ClusterPlace;

/// How a result is printed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum QueryOutput {
    /// A line a series; of a range a line a sample.
    Table,
    /// What the server answered.
    Json,
    /// A line a sample, with a column for each label.
    Csv,
    /// A range as lines.
    Plot,
}

/// Flags of `norn query`.
#[derive(Args, Clone, Debug)]
pub struct EvaluateFlags {
    /// A PromQL expression
    #[arg(value_name = "EXPRESSION", allow_hyphen_values = true)]
    pub(crate) query: String,
    /// Server to ask: a querier, or any other with Prometheus's API
    #[arg(long = "url", value_name = "URL", default_value = "http://127.0.0.1:9090")]
    pub(crate) url: String,
    #[command(flatten)]
    pub(crate) http: HttpFlags,
    /// When to evaluate, as RFC 3339 or in seconds since 1970; of a range the end
    #[arg(long = "time", value_name = "TIME", value_parser = time_ms, default_value = "now")]
    pub(crate) time_ms: TimestampMs,
    /// Evaluate over the time before, such as 1h, and not at one moment
    #[arg(long = "range", value_name = "DURATION", value_parser = duration)]
    pub(crate) range: Option<Duration>,
    /// Time between two evaluations of a range [default: a 240th of it]
    #[arg(long = "step", value_name = "DURATION", value_parser = duration, requires = "range")]
    pub(crate) step: Option<Duration>,
    /// Whether to answer without a cluster that is away, with a warning [default: as the server is set]
    #[arg(long = "partial-response", value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    pub(crate) partial_response: Option<bool>,
    /// How to print [default: plot for a range in a terminal, else table]
    #[arg(long = "output", value_enum)]
    pub(crate) output: Option<QueryOutput>,
    /// How many series are drawn, the largest first
    #[arg(long = "lines", value_name = "COUNT", value_parser = clap::value_parser!(u8).range(1..=12), default_value = "6")]
    pub(crate) lines: u8,
    /// Ask again and again, and draw in place until Ctrl-C [default when given: every 5s]
    #[arg(
        long = "watch",
        value_name = "DURATION",
        value_parser = duration,
        num_args = 0..=1,
        require_equals = true,
        default_missing_value = "5s",
        conflicts_with = "time_ms"
    )]
    pub(crate) watch: Option<Duration>,
}

/// Flags of `norn top`.
#[derive(Args, Clone, Debug)]
pub struct TopFlags {
    #[command(flatten)]
    pub(crate) place: ClusterPlace,
    /// Time between two looks
    #[arg(long = "interval", value_name = "DURATION", value_parser = duration, default_value = "2s")]
    pub(crate) interval: Duration,
}
