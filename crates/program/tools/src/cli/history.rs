//! The flags of the commands that protect history: backups, deletes, retention rules, lost blocks.

use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, Subcommand};
use model::TimestampMs;
use server::cli::{HttpFlags, duration_or_zero, time_ms};

use super::admin::ClusterAddressFlags;
use super::tools::BlockSourceFlags;

/// Flags of `norn backup`.
#[derive(Args, Clone, Debug)]
pub struct BackupFlags {
    #[command(flatten)]
    pub(crate) source: BlockSourceFlags,
    /// Directory of the backup; it is created if missing
    #[arg(long = "to.dir", value_name = "DIR", conflicts_with = "to_file")]
    pub(crate) to_dir: Option<PathBuf>,
    /// Object store configuration of the backup, in Thanos's format
    #[arg(long = "to.config-file", value_name = "FILE", required_unless_present = "to_dir")]
    pub(crate) to_file: Option<PathBuf>,
    /// Retention of superseded backups
    #[arg(long = "keep", value_name = "DURATION", value_parser = duration_or_zero, default_value = "7d")]
    pub(crate) keep: Duration,
    /// Copy this manifest version instead of the newest, to restore an earlier backup
    #[arg(long = "manifest", value_name = "VERSION", conflicts_with = "addresses")]
    pub(crate) manifest: Option<u64>,
}

/// `norn bucket forget`.
#[derive(Args, Clone, Debug)]
pub(crate) struct ForgetFlags {
    /// Ids of blocks
    #[arg(value_name = "ULID", required = true)]
    pub(crate) blocks: Vec<String>,
    /// Restore forgotten blocks to queries
    #[arg(long = "undo")]
    pub(crate) undo: bool,
    #[command(flatten)]
    pub(crate) cluster: ClusterAddressFlags,
}

/// `norn admin retention`.
#[derive(Args, Clone, Debug)]
pub(crate) struct RetentionRulesFlags {
    /// Apply changed rules now instead of after a day
    #[arg(long = "start-now")]
    pub(crate) start_now: bool,
}

/// `norn admin deletes`.
#[derive(Args, Clone, Debug)]
pub(crate) struct DeletesFlags {
    #[command(subcommand)]
    pub(crate) command: DeletesCommand,
    /// URL of a querier that runs with --web.enable-admin-api
    #[arg(long = "url", value_name = "URL", default_value = "http://127.0.0.1:9090", global = true)]
    pub(crate) url: String,
    #[command(flatten)]
    pub(crate) http: HttpFlags,
}

/// What to do with deletes.
#[derive(Clone, Debug, Subcommand)]
pub(crate) enum DeletesCommand {
    /// List pending deletes and their undo deadlines
    Ls,
    /// Show which series a delete would touch; deletes nothing
    Preview(PreviewFlags),
    /// Undo a delete
    Cancel {
        /// Id of the delete, as ls shows it
        #[arg(value_name = "ID")]
        id: String,
    },
}

/// `norn admin deletes preview`.
#[derive(Args, Clone, Debug)]
pub(crate) struct PreviewFlags {
    /// Series to delete, as up{job="node"}
    #[arg(value_name = "SELECTOR", required = true)]
    pub(crate) selectors: Vec<String>,
    /// First time to delete, as RFC 3339, Unix seconds, a date in UTC, or an age such as 7d [default: the beginning]
    #[arg(long = "start", value_name = "TIME", value_parser = time_ms)]
    pub(crate) start_ms: Option<TimestampMs>,
    /// Last time to delete [default: the end]
    #[arg(long = "end", value_name = "TIME", value_parser = time_ms)]
    pub(crate) end_ms: Option<TimestampMs>,
}
