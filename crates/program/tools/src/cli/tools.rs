//! The flags of the commands that inspect blocks.

use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, Subcommand, ValueEnum};
use server::cli::HttpFlags;

use super::history::ForgetFlags;

/// Where blocks are.
#[derive(Args, Clone, Debug, Default)]
pub(crate) struct BlockSourceFlags {
    /// Directory of a filesystem object store; standalone uses `<data dir>/objects`
    #[arg(long = "objstore.dir", value_name = "DIR", conflicts_with = "objstore_file")]
    pub(crate) objstore_dir: Option<PathBuf>,
    /// Object store configuration in Thanos's format (S3, GCS, AZURE or FILESYSTEM)
    #[arg(long = "objstore.config-file", value_name = "FILE")]
    pub(crate) objstore_file: Option<PathBuf>,
    /// gRPC address of an ingester of a running cluster, to ask for its catalogue; may be repeated
    #[arg(long = "cluster.address", value_name = "ADDRESS", value_delimiter = ',')]
    pub(crate) addresses: Vec<String>,
    /// File with the key of that cluster [default: norn.cluster.key_file of NORN_CONFIG_FILE, then that of norn cluster in ./data]
    #[arg(long = "cluster.key-file", value_name = "FILE", requires = "addresses")]
    pub(crate) key_file: Option<PathBuf>,
}

/// How answers are printed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, ValueEnum)]
pub(crate) enum OutputFormat {
    /// Aligned columns.
    #[default]
    Table,
    /// JSON for programs.
    Json,
}

/// Flags of `norn bucket`.
#[derive(Args, Clone, Debug)]
pub struct BucketFlags {
    #[command(subcommand)]
    pub(crate) command: BucketCommand,
}

/// What to do with a bucket.
#[derive(Clone, Debug, Subcommand)]
pub(crate) enum BucketCommand {
    /// List blocks from the catalogue or the bucket
    Ls(LsFlags),
    /// Show a block's metadata, columns, pages, sections and labels
    Inspect(InspectFlags),
    /// Verify every byte of blocks; prints each fault and exits with 1
    Verify(VerifyFlags),
    /// Exclude lost blocks from queries, so that queries over their time range succeed
    Forget(ForgetFlags),
}

/// `norn bucket ls`.
#[derive(Args, Clone, Debug)]
pub(crate) struct LsFlags {
    #[command(flatten)]
    pub(crate) source: BlockSourceFlags,
    /// Output format
    #[arg(long = "output", value_enum, default_value = "table")]
    pub(crate) output: OutputFormat,
}

/// `norn bucket inspect`.
#[derive(Args, Clone, Debug)]
pub(crate) struct InspectFlags {
    /// The block's id
    #[arg(value_name = "ULID")]
    pub(crate) block: String,
    #[command(flatten)]
    pub(crate) source: BlockSourceFlags,
    /// Output format
    #[arg(long = "output", value_enum, default_value = "table")]
    pub(crate) output: OutputFormat,
}

/// `norn bucket verify`.
#[derive(Args, Clone, Debug)]
pub(crate) struct VerifyFlags {
    /// Ids of blocks
    #[arg(value_name = "ULID", required_unless_present = "all")]
    pub(crate) blocks: Vec<String>,
    /// Verify all blocks, and that none of the manifest is missing
    #[arg(long = "all", conflicts_with = "blocks")]
    pub(crate) all: bool,
    /// Compare only names and sizes of objects, and read none
    #[arg(long = "quick", requires = "all")]
    pub(crate) quick: bool,
    #[command(flatten)]
    pub(crate) source: BlockSourceFlags,
    /// Output format
    #[arg(long = "output", value_enum, default_value = "table")]
    pub(crate) output: OutputFormat,
}

/// Flags of `norn block`.
#[derive(Args, Clone, Debug)]
pub struct BlockFlags {
    #[command(subcommand)]
    pub(crate) command: BlockCommand,
}

/// What to do with a block.
#[derive(Clone, Debug, Subcommand)]
pub(crate) enum BlockCommand {
    /// Print series and samples of a block
    Dump(DumpFlags),
}

/// `norn block dump`.
#[derive(Args, Clone, Debug)]
pub(crate) struct DumpFlags {
    /// The block's id, or one of its two files on this machine, or the directory of both
    #[arg(value_name = "FILE|ULID")]
    pub(crate) block: String,
    /// Only series that match, as up{job="node"}
    #[arg(long = "match", value_name = "SELECTOR")]
    pub(crate) selector: Option<String>,
    /// Maximum number of series; 0 for all
    #[arg(long = "limit", value_name = "COUNT", default_value_t = 20)]
    pub(crate) limit: usize,
    #[command(flatten)]
    pub(crate) source: BlockSourceFlags,
    /// Output format; JSON has one line per series
    #[arg(long = "output", value_enum, default_value = "table")]
    pub(crate) output: OutputFormat,
}

/// Subcommands of `norn check`.
#[derive(Clone, Debug, Subcommand)]
pub enum CheckCommand {
    /// Check configuration files, and the rule files that they name
    Config(CheckConfigFlags),
    /// Check rule files
    Rules(CheckRulesFlags),
    /// Check web configuration files and their certificates
    WebConfig(CheckWebConfigFlags),
    /// Check Alertmanager configuration files and their templates
    AlertmanagerConfig(CheckAlertmanagerConfigFlags),
    /// Show the receivers and messages of an alert and what would mute it, and optionally send a test
    Route(super::CheckRouteFlags),
    /// Show what norn.dropped_series would save and who reads those series; exit with 1 if anybody does, and with 2 if that is not known
    DroppedSeries(CheckDroppedFlags),
    /// Validate and lint metrics from standard input
    Metrics(CheckMetricsFlags),
    /// Run service discovery for a job and print its targets before and after relabeling
    #[command(alias = "service-discovery")]
    Sd(CheckSdFlags),
    /// Check whether a server is healthy
    Healthy(CheckServerFlags),
    /// Check whether a server is ready, and print why not
    Ready(CheckServerFlags),
    /// Write one sample to a server, and read it back
    RoundTrip(super::RoundTripFlags),
}

/// `norn check dropped-series`.
#[derive(Args, Clone, Debug)]
pub struct CheckDroppedFlags {
    /// Configuration file, or values of the chart, with the list
    #[arg(value_name = "FILE")]
    pub(crate) file: PathBuf,
    /// URL of a querier
    #[arg(long = "url", value_name = "URL", default_value = "http://127.0.0.1:9090")]
    pub(crate) url: String,
    /// Tenant to send as X-Scope-OrgID [default: that of the credentials]
    #[arg(long = "tenant", value_name = "NAME")]
    pub(crate) tenant: Option<String>,
    /// Cluster that the list is for [default: that of the querier]
    #[arg(long = "cluster", value_name = "NAME")]
    pub(crate) cluster: Option<String>,
    /// Ignore those who have not read for this long, such as 30d, and exit with 2 if reads were counted for less [default: none is ignored]
    #[arg(long = "within", value_name = "DURATION")]
    pub(crate) within: Option<String>,
    #[command(flatten)]
    pub(crate) http: HttpFlags,
}

/// `norn check healthy` and `norn check ready`.
#[derive(Args, Clone, Debug)]
pub struct CheckServerFlags {
    /// URL of the server
    #[arg(long = "url", value_name = "URL", default_value = "http://localhost:9090")]
    pub(crate) url: String,
    #[command(flatten)]
    pub(crate) http: HttpFlags,
}

/// `norn check web-config`.
#[derive(Args, Clone, Debug)]
pub struct CheckWebConfigFlags {
    /// Files for --web.config.file
    #[arg(value_name = "WEB-CONFIG-FILE", required = true)]
    pub(crate) files: Vec<PathBuf>,
}

/// `norn check alertmanager-config`.
#[derive(Args, Clone, Debug)]
pub struct CheckAlertmanagerConfigFlags {
    /// Files for --alertmanager.config-file
    #[arg(value_name = "ALERTMANAGER-CONFIG-FILE", required = true)]
    pub(crate) files: Vec<PathBuf>,
}

/// What is looked at beyond whether files are valid.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, ValueEnum)]
pub(crate) enum LintScope {
    /// Duplicate rules and too long scrape intervals, as in promtool.
    All,
    /// Rules that write the same series.
    #[default]
    DuplicateRules,
    /// Scrape intervals long enough to leave gaps in queries.
    TooLongScrapeInterval,
    /// Likely mistakes in valid alerting rules.
    Alerts,
    /// No lint checks.
    None,
}

impl LintScope {
    /// Returns whether the values of a flag enable this check.
    pub(crate) fn is_among(self, named: &[Self]) -> bool {
        // Checks that call `all` fatal must not fail after an upgrade.
        let is_in_all = named.contains(&Self::All) && self != Self::Alerts;
        !named.contains(&Self::None) && (is_in_all || named.contains(&self))
    }
}

/// `norn check config`.
#[derive(Args, Clone, Debug)]
pub struct CheckConfigFlags {
    /// Configuration files to check
    #[arg(value_name = "CONFIG-FILE", required = true)]
    pub(crate) config_files: Vec<PathBuf>,
    /// Check only the syntax, not referenced files
    #[arg(long = "syntax-only")]
    pub(crate) syntax_only: bool,
    /// Lint checks to run
    #[arg(long = "lint", value_enum, value_delimiter = ',', default_value = "duplicate-rules")]
    pub(crate) lint: Vec<LintScope>,
    /// Exit with code 3 on lint findings
    #[arg(long = "lint-fatal")]
    pub(crate) lint_fatal: bool,
    /// Ignore unknown fields in rule files
    #[arg(long = "ignore-unknown-fields")]
    pub(crate) ignore_unknown_fields: bool,
}

/// `norn check rules`.
#[derive(Args, Clone, Debug)]
pub struct CheckRulesFlags {
    /// Rule files or PrometheusRule manifests; standard input when none is given
    #[arg(value_name = "RULE-FILE")]
    pub(crate) rule_files: Vec<PathBuf>,
    /// Lint checks to run
    #[arg(long = "lint", value_enum, value_delimiter = ',', default_value = "duplicate-rules")]
    pub(crate) lint: Vec<LintScope>,
    /// Exit with code 3 on lint findings
    #[arg(long = "lint-fatal")]
    pub(crate) lint_fatal: bool,
    /// Ignore unknown fields in rule files
    #[arg(long = "ignore-unknown-fields")]
    pub(crate) ignore_unknown_fields: bool,
}

/// `norn check sd`.
#[derive(Args, Clone, Debug)]
pub struct CheckSdFlags {
    /// Prometheus configuration file
    #[arg(value_name = "CONFIG-FILE")]
    pub(crate) config_file: PathBuf,
    /// Name of the job
    #[arg(value_name = "JOB")]
    pub(crate) job: String,
    /// How long to wait for discovery results
    #[arg(long = "timeout", value_name = "DURATION", value_parser = server::cli::duration, default_value = "30s")]
    pub(crate) timeout: Duration,
}

/// `norn check metrics`.
#[derive(Args, Clone, Debug)]
pub struct CheckMetricsFlags {
    /// Print the cardinality of each metric
    #[arg(long = "extended")]
    pub(crate) extended: bool,
}
