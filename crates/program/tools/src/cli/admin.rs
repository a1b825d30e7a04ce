//! The flags of the commands that inspect and change a running cluster.

use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, Subcommand, ValueEnum};
use server::cli::duration;

use super::history::{DeletesFlags, RetentionRulesFlags};
use super::span_time::SpanTime;
use super::tools::OutputFormat;

/// Flags that name a running cluster.
#[derive(Args, Clone, Debug, Default)]
pub(crate) struct ClusterAddressFlags {
    /// gRPC address of an ingester of the cluster; may be repeated [default: norn.cluster.ingesters, then
    /// those of norn cluster in ./data, then 127.0.0.1:9095 or 127.0.0.1:19100]
    #[arg(long = "cluster.address", value_name = "ADDRESS", value_delimiter = ',', global = true)]
    pub(crate) addresses: Vec<String>,
    /// File with the cluster key [default: norn.cluster.key_file, then that of norn cluster in ./data]
    #[arg(long = "cluster.key-file", value_name = "FILE", global = true)]
    pub(crate) key_file: Option<PathBuf>,
    /// Configuration file of any cluster member, to read addresses and credentials from [default: NORN_CONFIG_FILE]
    #[arg(long = "config.file", value_name = "FILE", global = true)]
    pub(crate) config_file: Option<PathBuf>,
    /// Output format
    #[arg(long = "output", value_enum, default_value = "table", global = true)]
    pub(crate) output: OutputFormat,
}

/// Flags of `norn admin`.
#[derive(Args, Clone, Debug)]
pub struct AdminFlags {
    #[command(subcommand)]
    pub(crate) command: AdminCommand,
    #[command(flatten)]
    pub(crate) cluster: ClusterAddressFlags,
}

/// What to do with a cluster.
#[derive(Clone, Debug, Subcommand)]
pub(crate) enum AdminCommand {
    /// List members with their roles, zones, leases, and replica and leader counts
    Members,
    /// List the control group and the shards with their replicas, leaders and sizes
    Shards,
    /// List current and preferred leaders
    Leaders,
    /// List the replication lag of each replica
    Lag,
    /// List how far each shard has sent to each receiver of remote write
    Receivers,
    /// Send the stored samples of a span of time to a receiver again, beside the current ones
    Resend(ResendFlags),
    /// Give up the samples of a span of time that wait for a receiver, or that are being sent again
    Skip(SpanFlags),
    /// Accept the loss of the samples of a span of time that were skipped, so that it is no longer reported
    Acknowledge(SpanFlags),
    /// List HA pairs with their elected replica, election time and last contact
    HaPairs,
    /// Transfer a shard's leadership to an ingester and make it the preferred leader
    Transfer(LeadFlags),
    /// Move all replicas off an ingester before removing it
    Drain(DrainNode),
    /// Rebuild the replicas of a dead ingester now, skipping the grace period
    Replace(NodeFlags),
    /// Show, hold or raise the cluster level, which decides which releases can join
    Level(LevelFlags),
    /// Verify that the replicas of each shard are identical at the same log index
    Verify(VerifyReplicasFlags),
    /// Preview, list and cancel deletes of series
    Deletes(DeletesFlags),
    /// Show what the retention rules will remove, and what can be brought back
    Retention(RetentionRulesFlags),
}

/// Flags that name a receiver and a span of sample time.
#[derive(Args, Clone, Debug)]
pub(crate) struct SpanFlags {
    /// Name of a receiver of remote write
    #[arg(value_name = "RECEIVER")]
    pub(crate) receiver: String,
    /// First sample, as RFC 3339, Unix seconds, a date in UTC, or an age such as 7d
    #[arg(long = "start", value_name = "TIME", value_parser = SpanTime::parse)]
    pub(crate) start: SpanTime,
    /// Last sample, in the same forms
    #[arg(long = "end", value_name = "TIME", value_parser = SpanTime::parse, default_value = "now")]
    pub(crate) end: SpanTime,
}

/// `norn admin resend`.
#[derive(Args, Clone, Debug)]
pub(crate) struct ResendFlags {
    #[command(flatten)]
    pub(crate) span: SpanFlags,
    /// Return at once instead of showing the progress
    #[arg(long = "no-wait")]
    pub(crate) no_wait: bool,
}

/// `norn admin level`.
#[derive(Args, Clone, Debug)]
pub(crate) struct LevelFlags {
    /// Action; without one, the level is shown
    #[arg(value_enum, value_name = "ACTION")]
    pub(crate) action: Option<LevelAction>,
}

/// What to do with the cluster level.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum LevelAction {
    /// Hold the current level, so that a rollback stays possible
    Hold,
    /// Raise the level once all members support it; this rules out a rollback
    Raise,
}

/// Flags that name an ingester.
#[derive(Args, Clone, Debug)]
pub(crate) struct NodeFlags {
    /// Name or number of the ingester
    #[arg(value_name = "NODE")]
    pub(crate) node: String,
}

/// `norn admin transfer`.
#[derive(Args, Clone, Debug)]
pub(crate) struct LeadFlags {
    /// Number of the shard
    #[arg(value_name = "SHARD")]
    pub(crate) shard: u32,
    /// Name or number of the ingester
    #[arg(value_name = "NODE")]
    pub(crate) node: String,
}

/// `norn admin drain`, and what `norn drain` has in common with it.
#[derive(Args, Clone, Debug)]
pub(crate) struct DrainNode {
    #[command(flatten)]
    pub(crate) node: NodeFlags,
    /// Cancel the drain, so that the ingester receives replicas again
    #[arg(long = "undo")]
    pub(crate) undo: bool,
    /// How long to wait for all replicas to move
    #[arg(long = "timeout", value_name = "DURATION", default_value = "1h", value_parser = duration)]
    pub(crate) timeout: Duration,
}

/// Flags of `norn drain`.
#[derive(Args, Clone, Debug)]
pub struct DrainFlags {
    #[command(flatten)]
    pub(crate) drain: DrainNode,
    #[command(flatten)]
    pub(crate) cluster: ClusterAddressFlags,
}

/// Flags of `norn key`.
#[derive(Args, Clone, Debug)]
pub struct KeyFlags {
    /// Store the key in this Secret in the pod's namespace instead of printing it; an existing Secret is kept
    #[arg(long = "kubernetes.secret", value_name = "NAME")]
    pub(crate) secret: Option<String>,
}

/// `norn admin verify`.
#[derive(Args, Clone, Debug)]
pub(crate) struct VerifyReplicasFlags {
    /// Numbers of shards; all when none is given
    #[arg(value_name = "SHARD")]
    pub(crate) shards: Vec<u32>,
}
