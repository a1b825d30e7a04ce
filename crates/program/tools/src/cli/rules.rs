//! The flags of `norn rules`.

use std::path::PathBuf;

use clap::{Args, Subcommand};
use server::cli::HttpFlags;

/// What to do with the uploaded rule groups.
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
