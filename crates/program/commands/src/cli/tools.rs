//! The flags of the commands that inspect blocks.

use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, Subcommand, ValueEnum};

use super::history::ForgetFlags;
use super::web::HttpFlags;

/// Where blocks are.
#[derive(Args, Clone, Debug, Default)]
pub(crate) struct PlaceFlags {
    /// Directory that is the object store; that of a standalone process is `<data dir>/objects`
    #[arg(long = "objstore.dir", value_name = "DIR", conflicts_with = "objstore_file")]
    pub(crate) objstore_dir: Option<PathBuf>,
    /// Object store as in Thanos (type: S3 or FILESYSTEM)
    #[arg(long = "objstore.config-file", value_name = "FILE")]
    pub(crate) objstore_file: Option<PathBuf>,
    /// gRPC address of an ingester of a running cluster, to ask for its catalogue; several may be given
    #[arg(long = "cluster.address", value_name = "ADDRESS", value_delimiter = ',')]
    pub(crate) addresses: Vec<String>,
    /// File with the key of that cluster [default: norn.cluster.key_file of NORN_CONFIG_FILE, then that of norn cluster in ./data]
    #[arg(long = "cluster.key-file", value_name = "FILE", requires = "addresses")]
    pub(crate) key_file: Option<PathBuf>,
}

/// How answers are printed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, ValueEnum)]
pub(crate) enum OutputFormat {
    /// Columns for people.
    #[default]
    Table,
    /// JSON for programs.
    Json,
}

/// Flags of `norn bucket`.
#[derive(Args, Clone, Debug)]
pub(crate) struct BucketFlags {
    #[command(subcommand)]
    pub(crate) command: BucketCommand,
}

/// What to do with a bucket.
#[derive(Clone, Debug, Subcommand)]
pub(crate) enum BucketCommand {
    /// List blocks: of the catalogue, or by listing the bucket
    Ls(LsFlags),
    /// Show what a block is made of: metadata, columns, pages, sections, labels
    Inspect(InspectFlags),
    /// Read every byte of blocks and check it; exit code 1 and a line for each fault
    Verify(VerifyFlags),
    /// Give up lost blocks of a running cluster, so that queries over their time succeed without them
    Forget(ForgetFlags),
}

/// `norn bucket ls`.
#[derive(Args, Clone, Debug)]
pub(crate) struct LsFlags {
    #[command(flatten)]
    pub(crate) place: PlaceFlags,
    /// How to print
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
    pub(crate) place: PlaceFlags,
    /// How to print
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
    pub(crate) place: PlaceFlags,
    /// How to print
    #[arg(long = "output", value_enum, default_value = "table")]
    pub(crate) output: OutputFormat,
}

/// Flags of `norn block`.
#[derive(Args, Clone, Debug)]
pub(crate) struct BlockFlags {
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
    /// At most so many series; 0 for all
    #[arg(long = "limit", value_name = "COUNT", default_value_t = 20)]
    pub(crate) limit: usize,
    #[command(flatten)]
    pub(crate) place: PlaceFlags,
    /// How to print; JSON is one object a series and line
    #[arg(long = "output", value_enum, default_value = "table")]
    pub(crate) output: OutputFormat,
}

/// Subcommands of `norn check`.
#[derive(Clone, Debug, Subcommand)]
pub(crate) enum CheckCommand {
    /// Check configuration files, and the rule files that they name
    Config(CheckConfigFlags),
    /// Check rule files
    Rules(CheckRulesFlags),
    /// Check files with TLS and users, and the certificates that they name
    WebConfig(CheckWebConfigFlags),
    /// Check files that say whom to notify, and the templates that they name
    AlertmanagerConfig(CheckAlertmanagerConfigFlags),
    /// Read metrics from standard input: what is malformed, and what is no good practice
    Metrics(CheckMetricsFlags),
    /// Look for the targets of a job, and print them as relabeling finds and leaves them
    #[command(alias = "service-discovery")]
    Sd(CheckSdFlags),
    /// Ask a server whether it is healthy
    Healthy(CheckServerFlags),
    /// Ask a server whether it is ready, and if not, what it waits for
    Ready(CheckServerFlags),
    /// Write one sample to a server, and read it back
    RoundTrip(super::RoundTripFlags),
}

/// `norn check healthy` and `norn check ready`.
#[derive(Args, Clone, Debug)]
pub(crate) struct CheckServerFlags {
    /// Server to ask
    #[arg(long = "url", value_name = "URL", default_value = "http://localhost:9090")]
    pub(crate) url: String,
    #[command(flatten)]
    pub(crate) http: HttpFlags,
}

/// `norn check web-config`.
#[derive(Args, Clone, Debug)]
pub(crate) struct CheckWebConfigFlags {
    /// Files for --web.config.file
    #[arg(value_name = "WEB-CONFIG-FILE", required = true)]
    pub(crate) files: Vec<PathBuf>,
}

/// `norn check alertmanager-config`.
#[derive(Args, Clone, Debug)]
pub(crate) struct CheckAlertmanagerConfigFlags {
    /// Files for --alertmanager.config-file
    #[arg(value_name = "ALERTMANAGER-CONFIG-FILE", required = true)]
    pub(crate) files: Vec<PathBuf>,
}

/// What is looked at beyond whether files are valid.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, ValueEnum)]
pub(crate) enum LintScope {
    /// Duplicate rules and rare scrapes, as promtool has it.
    All,
    /// Rules that write the same series.
    #[default]
    DuplicateRules,
    /// Jobs that are scraped so rarely that queries find gaps.
    TooLongScrapeInterval,
    /// Alerting rules that are valid and probably not meant so.
    Alerts,
    /// Looks for faults only.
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
pub(crate) struct CheckConfigFlags {
    /// Configuration files to check
    #[arg(value_name = "CONFIG-FILE", required = true)]
    pub(crate) config_files: Vec<PathBuf>,
    /// Look at nothing but these files themselves
    #[arg(long = "syntax-only")]
    pub(crate) syntax_only: bool,
    /// What to complain of beyond faults
    #[arg(long = "lint", value_enum, value_delimiter = ',', default_value = "duplicate-rules")]
    pub(crate) lint: Vec<LintScope>,
    /// End with exit code 3 after such complaints
    #[arg(long = "lint-fatal")]
    pub(crate) lint_fatal: bool,
    /// Accept keys in rule files that are meant for other programs
    #[arg(long = "ignore-unknown-fields")]
    pub(crate) ignore_unknown_fields: bool,
}

/// `norn check rules`.
#[derive(Args, Clone, Debug)]
pub(crate) struct CheckRulesFlags {
    /// Rule files; standard input when none is given
    #[arg(value_name = "RULE-FILE")]
    pub(crate) rule_files: Vec<PathBuf>,
    /// What to complain of beyond faults
    #[arg(long = "lint", value_enum, value_delimiter = ',', default_value = "duplicate-rules")]
    pub(crate) lint: Vec<LintScope>,
    /// End with exit code 3 after such complaints
    #[arg(long = "lint-fatal")]
    pub(crate) lint_fatal: bool,
    /// Accept keys in rule files that are meant for other programs
    #[arg(long = "ignore-unknown-fields")]
    pub(crate) ignore_unknown_fields: bool,
}

/// `norn check sd`.
#[derive(Args, Clone, Debug)]
pub(crate) struct CheckSdFlags {
    /// Prometheus configuration file
    #[arg(value_name = "CONFIG-FILE")]
    pub(crate) config_file: PathBuf,
    /// Name of the job
    #[arg(value_name = "JOB")]
    pub(crate) job: String,
    /// How long to wait for whoever does not answer
    #[arg(long = "timeout", value_name = "DURATION", value_parser = super::flags::duration, default_value = "30s")]
    pub(crate) timeout: Duration,
}

/// `norn check metrics`.
#[derive(Args, Clone, Debug)]
pub(crate) struct CheckMetricsFlags {
    /// Print how many series each metric has
    #[arg(long = "extended")]
    pub(crate) extended: bool,
}
