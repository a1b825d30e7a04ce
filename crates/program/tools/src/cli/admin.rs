//! The flags of the commands that inspect and change a running cluster.

use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, Subcommand, ValueEnum};
use server::cli::duration;

use super::history::DeletesFlags;
use super::tools::OutputFormat;

/// Flags that name a running cluster.
#[derive(Args, Clone, Debug, Default)]
pub(crate) struct ClusterPlace {
    /// gRPC address of an ingester of the cluster; several may be given [default: norn.cluster.ingesters, then
    /// those of norn cluster in ./data, then 127.0.0.1:9095 or 127.0.0.1:19100]
    #[arg(long = "cluster.address", value_name = "ADDRESS", value_delimiter = ',', global = true)]
    pub(crate) addresses: Vec<String>,
    /// File with the cluster key [default: norn.cluster.key_file, then that of norn cluster in ./data]
    #[arg(long = "cluster.key-file", value_name = "FILE", global = true)]
    pub(crate) key_file: Option<PathBuf>,
    /// Configuration file of a process of the cluster, whose section norn says all this [default: NORN_CONFIG_FILE]
    #[arg(long = "config.file", value_name = "FILE", global = true)]
    pub(crate) config_file: Option<PathBuf>,
    /// How to print
    #[arg(long = "output", value_enum, default_value = "table", global = true)]
    pub(crate) output: OutputFormat,
}

/// Flags of `norn admin`.
#[derive(Args, Clone, Debug)]
pub struct AdminFlags {
    #[command(subcommand)]
    pub(crate) command: AdminCommand,
    #[command(flatten)]
    pub(crate) place: ClusterPlace,
}

/// What to do with a cluster.
#[derive(Clone, Debug, Subcommand)]
pub(crate) enum AdminCommand {
    /// List all processes: roles, zones, leases, how many replicas each ingester holds and leads
    Members,
    /// List the control group and the shards: who holds them, who leads, what they hold
    Shards,
    /// List who leads what, and whether that is who shall
    Leaders,
    /// List how far each replica is behind its leader
    Lag,
    /// List the HA pairs of senders: which replica is elected, since when, and when it was last seen
    HaPairs,
    /// Make an ingester the leader of a shard, and keep it preferred
    Transfer(LeadFlags),
    /// Have others take over all replicas of an ingester, so that it can go
    Drain(DrainNode),
    /// Make the replicas of a dead ingester anew on others, at once instead of after the grace time
    Replace(NodeFlags),
    /// Show the cluster level, which decides which releases can join; keep it, or raise it now
    Level(LevelFlags),
    /// Compare the replicas of shards: each must hold the same at the same place of the log
    Verify(VerifyReplicasFlags),
    /// Preview, list and cancel deletes of series
    Deletes(DeletesFlags),
}

/// `norn admin level`.
#[derive(Args, Clone, Debug)]
pub(crate) struct LevelFlags {
    /// What to do with it; without this it is shown
    #[arg(value_enum, value_name = "ACTION")]
    pub(crate) action: Option<LevelAction>,
}

/// What to do with the cluster level.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum LevelAction {
    /// Keep it as it is, so that the previous release can be started again
    Hold,
    /// Raise it as soon as all members can read a higher one; the previous release cannot join after that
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
    /// Take it back: the ingester gets replicas again
    #[arg(long = "undo")]
    pub(crate) undo: bool,
    /// How long to wait until all replicas are taken over
    #[arg(long = "timeout", value_name = "DURATION", default_value = "1h", value_parser = duration)]
    pub(crate) timeout: Duration,
}

/// Flags of `norn drain`.
#[derive(Args, Clone, Debug)]
pub struct DrainFlags {
    #[command(flatten)]
    pub(crate) drain: DrainNode,
    #[command(flatten)]
    pub(crate) place: ClusterPlace,
}

/// Flags of `norn key`.
#[derive(Args, Clone, Debug)]
pub struct KeyFlags {
    /// Keep it in this Secret of the pod's namespace, unless there is one, instead of printing it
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
