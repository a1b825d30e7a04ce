//! The flags of `norn recover`.

use std::path::PathBuf;

use clap::{Args, Subcommand};

/// Flags of `norn recover`.
#[derive(Args, Clone, Debug)]
pub struct RecoverFlags {
    #[command(subcommand)]
    pub(crate) command: RecoverCommand,
}

/// What to rebuild from.
#[derive(Clone, Debug, Subcommand)]
pub(crate) enum RecoverCommand {
    /// All ingesters' disks are lost: let new ones found the cluster on the blocks and shipped logs in the bucket
    Bucket(RecoverBucketFlags),
    /// Most replicas of a group are lost: look at what a surviving ingester's disk holds, and let the group go on from there
    Disk(RecoverDiskFlags),
}

/// `norn recover bucket`.
#[derive(Args, Clone, Debug)]
pub(crate) struct RecoverBucketFlags {
    /// Directory that is the object store; that of a standalone process is `<data dir>/objects`
    #[arg(long = "objstore.dir", value_name = "DIR", conflicts_with = "objstore_file")]
    pub(crate) objstore_dir: Option<PathBuf>,
    /// Object store as in Thanos (type: S3 or FILESYSTEM)
    #[arg(long = "objstore.config-file", value_name = "FILE", required_unless_present = "objstore_dir")]
    pub(crate) objstore_file: Option<PathBuf>,
    /// Ignore the manifests, and rebuild the catalogue from the blocks themselves
    #[arg(long = "from-blocks")]
    pub(crate) from_blocks: bool,
    /// Go on although objects of the manifest are missing
    #[arg(long = "accept-missing", conflicts_with = "from_blocks")]
    pub(crate) accept_missing: bool,
    /// The other way round: the ingesters keep their disks, and the bucket's manifests and shipped logs are given up
    #[arg(long = "keep-disks", conflicts_with_all = ["from_blocks", "accept_missing"])]
    pub(crate) keep_disks: bool,
    /// Do it; without this, only say what would be kept and what is lost
    #[arg(long = "yes")]
    pub(crate) yes: bool,
}

/// `norn recover disk`.
#[derive(Args, Clone, Debug)]
pub(crate) struct RecoverDiskFlags {
    /// Data directory of an ingester that is stopped
    #[arg(long = "data.dir", value_name = "DIR")]
    pub(crate) data_dir: PathBuf,
    /// Let this group go on from this disk alone: a shard's number, or control; may be repeated
    #[arg(long = "group", value_name = "GROUP", value_parser = group)]
    pub(crate) groups: Vec<u32>,
    /// Do it; without this, only say what would be lost
    #[arg(long = "yes", requires = "groups")]
    pub(crate) yes: bool,
}

/// Reads a group: the control group is number 0.
fn group(text: &str) -> Result<u32, String> {
    match text {
        "control" => Ok(0),
        number => number
            .parse()
            .ok()
            .filter(|number| *number > 0)
            .ok_or_else(|| "not control, nor a shard's number".to_owned()),
    }
}
