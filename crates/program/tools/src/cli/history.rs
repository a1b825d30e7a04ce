//! The flags of the commands that protect history: backups, deletes, lost blocks.

use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, Subcommand};
use model::TimestampMs;
use server::cli::{HttpFlags, duration_or_zero, time_ms};

use super::admin::ClusterPlace;
use super::tools::PlaceFlags;

/// Flags of `norn backup`.
#[derive(Args, Clone, Debug)]
pub struct BackupFlags {
    #[command(flatten)]
    pub(crate) place: PlaceFlags,
    /// Directory of the backup; it is created if missing
    #[arg(long = "to.dir", value_name = "DIR", conflicts_with = "to_file")]
    pub(crate) to_dir: Option<PathBuf>,
    /// Object store of the backup, as in Thanos (type: S3 or FILESYSTEM)
    #[arg(long = "to.config-file", value_name = "FILE", required_unless_present = "to_dir")]
    pub(crate) to_file: Option<PathBuf>,
    /// How long an earlier backup stays after the next one was made
    #[arg(long = "keep", value_name = "DURATION", value_parser = duration_or_zero, default_value = "7d")]
    pub(crate) keep: Duration,
    /// Copy this manifest of the source, not the newest: to restore an earlier backup
    #[arg(long = "manifest", value_name = "VERSION", conflicts_with = "addresses")]
    pub(crate) manifest: Option<u64>,
}

/// `norn bucket forget`.
#[derive(Args, Clone, Debug)]
pub(crate) struct ForgetFlags {
    /// Ids of blocks
    #[arg(value_name = "ULID", required = true)]
    pub(crate) blocks: Vec<String>,
    /// Take it back: queries read the blocks again
    #[arg(long = "undo")]
    pub(crate) undo: bool,
    #[command(flatten)]
    pub(crate) place: ClusterPlace,
}

/// `norn admin deletes`.
#[derive(Args, Clone, Debug)]
pub(crate) struct DeletesFlags {
    #[command(subcommand)]
    pub(crate) command: DeletesCommand,
    /// Querier to ask; it needs --web.enable-admin-api
    #[arg(long = "url", value_name = "URL", default_value = "http://127.0.0.1:9090", global = true)]
    pub(crate) url: String,
    #[command(flatten)]
    pub(crate) http: HttpFlags,
}

/// What to do with deletes.
#[derive(Clone, Debug, Subcommand)]
pub(crate) enum DeletesCommand {
    /// List the deletes whose samples are still stored, and until when each can be cancelled
    Ls,
    /// Show which series a delete would touch; deletes nothing
    Preview(PreviewFlags),
    /// Bring back what a delete removed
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
    /// First time to delete, as RFC 3339 or in seconds since 1970 [default: the beginning]
    #[arg(long = "start", value_name = "TIME", value_parser = time_ms)]
    pub(crate) start_ms: Option<TimestampMs>,
    /// Last time to delete [default: the end]
    #[arg(long = "end", value_name = "TIME", value_parser = time_ms)]
    pub(crate) end_ms: Option<TimestampMs>,
}
