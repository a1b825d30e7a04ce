//! The flags of `norn rules`.

use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, Subcommand, ValueEnum};
use server::cli::{HttpFlags, duration_or_zero};

/// What to do with the rule groups of a server.
#[derive(Debug, Subcommand)]
pub enum RulesCommand {
    /// List the uploaded rule groups
    List(ListRulesFlags),
    /// Print the uploaded rule groups as a file that sync reads
    Print(ListRulesFlags),
    /// Show what sync would change, and exit with 1 if there is anything
    Diff(SyncRulesFlags),
    /// Upload and delete groups until the namespaces of some rule files equal those files
    Sync(SyncRulesFlags),
    /// List the running rules that lack a metric or had a warning; exit with 1 if there are any, and with 2 if that is not known
    Blind(BlindRulesFlags),
}

/// Flags of `norn rules blind`.
#[derive(Args, Debug)]
pub struct BlindRulesFlags {
    /// URL of a querier
    #[arg(long = "url", value_name = "URL", default_value = "http://127.0.0.1:9090")]
    pub(crate) url: String,
    /// Tenant to send as X-Scope-OrgID [default: that of the credentials]
    #[arg(long = "tenant", value_name = "NAME")]
    pub(crate) tenant: Option<String>,
    /// Only the rules of this cluster; may be repeated
    #[arg(long = "cluster", value_name = "NAME")]
    pub(crate) clusters: Vec<String>,
    /// Only the groups of this name, which must exist; may be repeated
    #[arg(long = "group", value_name = "NAME")]
    pub(crate) groups: Vec<String>,
    /// Metric that may be missing, or the beginning of such names and a star; may be repeated
    #[arg(long = "ignore-metric", value_name = "NAME")]
    pub(crate) ignored_metrics: Vec<String>,
    /// Ignore the metrics that a known set of rules reads, and that a healthy cluster may lack; may be repeated
    #[arg(long = "ignore-preset", value_enum, value_name = "NAME")]
    pub(crate) ignored_presets: Vec<IgnorePreset>,
    /// How long to wait until all rules are checked
    #[arg(long = "wait", value_name = "DURATION", value_parser = duration_or_zero, default_value = "2m")]
    pub(crate) wait: Duration,
    #[command(flatten)]
    pub(crate) http: HttpFlags,
}

/// A set of rules for `--ignore-preset`.
#[derive(Clone, Copy, Debug, ValueEnum)]
pub(crate) enum IgnorePreset {
    KubePrometheus,
}

/// Where the ruler API is, and whose groups are meant.
#[derive(Args, Debug)]
pub(crate) struct RulerApiFlags {
    /// URL of a querier that runs with --web.enable-ruler-api, or of Mimir, without /prometheus
    #[arg(long = "url", value_name = "URL", default_value = "http://127.0.0.1:9090")]
    pub(crate) url: String,
    /// Tenant to send as X-Scope-OrgID [default: that of the credentials]
    #[arg(long = "tenant", value_name = "NAME")]
    pub(crate) tenant: Option<String>,
    #[command(flatten)]
    pub(crate) http: HttpFlags,
}

/// Flags of `norn rules list` and `print`.
#[derive(Args, Debug)]
pub struct ListRulesFlags {
    /// Only this namespace
    #[arg(value_name = "NAMESPACE")]
    pub(crate) namespace: Option<String>,
    #[command(flatten)]
    pub(crate) api: RulerApiFlags,
}

/// Flags of `norn rules diff` and `sync`.
#[derive(Args, Debug)]
pub struct SyncRulesFlags {
    /// Rule files, or folders with files named *.yml and *.yaml
    #[arg(value_name = "PATH", required = true)]
    pub(crate) paths: Vec<PathBuf>,
    /// Also delete the namespaces that no file names, including those of other clients
    #[arg(long = "prune")]
    pub(crate) prunes: bool,
    #[command(flatten)]
    pub(crate) api: RulerApiFlags,
}
