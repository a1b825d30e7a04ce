//! The commands of the tools; their flags are in the submodules.

mod admin;
mod compare;
mod doctor;
mod history;
mod query;
mod recover;
mod route;
mod rules;
mod span_time;
mod test_rules;
mod tools;
mod transfer;

use clap::Subcommand;

pub(crate) use admin::{
    AdminCommand, AdminFlags, ClusterAddressFlags, DrainFlags, DrainNode, KeyFlags, LeadFlags, LevelAction,
    NodeFlags, ResendFlags, SpanFlags, VerifyReplicasFlags,
};
pub(crate) use compare::{CompareCheck, CompareFlags};
pub(crate) use doctor::{DoctorCheck, DoctorFlags, RoundTripFlags};
pub(crate) use history::{
    BackupFlags, DeletesCommand, DeletesFlags, ForgetFlags, PreviewFlags, RetentionRulesFlags,
};
pub(crate) use query::{EvaluateFlags, QueryOutput, TopFlags};
pub(crate) use recover::{RecoverBucketFlags, RecoverCommand, RecoverDiskFlags, RecoverFlags};
pub(crate) use route::CheckRouteFlags;
pub(crate) use rules::{
    BlindRulesFlags, IgnorePreset, ListRulesFlags, RulerApiFlags, RulesCommand, SyncRulesFlags,
};
pub(crate) use test_rules::{TestCommand, TestFlags, TestRulesFlags};
pub(crate) use tools::{
    BlockCommand, BlockFlags, BlockSourceFlags, BucketCommand, BucketFlags, CheckAlertmanagerConfigFlags,
    CheckCommand, CheckConfigFlags, CheckDroppedFlags, CheckMetricsFlags, CheckRulesFlags, CheckSdFlags,
    CheckServerFlags, CheckWebConfigFlags, DumpFlags, InspectFlags, LintScope, LsFlags, OutputFormat,
    VerifyFlags,
};
pub(crate) use transfer::{
    BackfillFlags, ExportBlocksFlags, ExportFlags, ExportTableFlags, ExportTextFlags, ImportFlags,
    ImportTargetFlags, LabelsLayout,
};

/// A command that does one job and exits.
#[derive(Debug, Subcommand)]
pub enum ToolCommand {
    /// List, inspect and verify the blocks in an object store, and forget lost ones
    Bucket(BucketFlags),
    /// Back up a cluster's blocks and manifest incrementally to a directory or bucket
    Backup(BackupFlags),
    /// Read a single block
    Block(BlockFlags),
    /// Inspect and manage the members, shards and leaders of a running cluster
    Admin(AdminFlags),
    /// Show a live view of a cluster
    Top(TopFlags),
    /// Evaluate a PromQL expression and print or plot the result
    Query(EvaluateFlags),
    /// Compare targets, rules, series, alerts, history and answers of two Prometheus-compatible servers
    Compare(CompareFlags),
    /// Move all replicas off an ingester before removing it
    Drain(DrainFlags),
    /// Recover from a permanent loss of quorum, using a surviving disk or the bucket
    Recover(RecoverFlags),
    /// Generate the key that authenticates a cluster's processes
    Key(KeyFlags),
    /// Check files and servers, like promtool check
    #[command(subcommand)]
    Check(CheckCommand),
    /// Check an installation before it starts: configuration, bucket, Kubernetes, remote clusters
    Doctor(DoctorFlags),
    /// List, diff and sync rule groups through the ruler API, like mimirtool rules, and find blind rules
    #[command(subcommand)]
    Rules(RulesCommand),
    /// Run unit tests for rules, like promtool test
    Test(TestFlags),
    /// Import blocks from another database into a running cluster
    #[command(subcommand)]
    Import(ImportCommand),
    /// Give recording rules their history in a running cluster
    Backfill(BackfillFlags),
    /// Export samples from a querier, any remote-read server or a bucket
    #[command(subcommand)]
    Export(ExportCommand),
}

#[derive(Debug, Subcommand)]
pub enum ExportCommand {
    /// Export OpenMetrics text, as read by promtool tsdb create-blocks-from
    Openmetrics(ExportTextFlags),
    /// Export Prometheus blocks
    Tsdb(ExportBlocksFlags),
    /// Export a Parquet file with one row per sample, directly from the bucket
    Parquet(ExportTableFlags),
}

#[derive(Debug, Subcommand)]
pub enum ImportCommand {
    /// Import Prometheus or Thanos blocks from a directory or a bucket
    Tsdb(ImportFlags),
}
