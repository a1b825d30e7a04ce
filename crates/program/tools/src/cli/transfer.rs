//! The flags of `norn import`, `norn backfill` and `norn export`.

use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, ValueEnum};
use model::TimestampMs;
use server::cli::{HttpFlags, duration, time_ms};
use server::settings::{CLUSTER_NAME, DATA_DIR};

/// The cluster that takes imported samples, and its bucket.
#[derive(Args, Clone, Debug)]
pub(crate) struct ImportTargetFlags {
    /// Configuration file whose `norn` section names the ingesters and the object store [default: NORN_CONFIG_FILE, then that of norn cluster in ./data]
    #[arg(long = "config.file", value_name = "FILE")]
    pub(crate) config_file: Option<PathBuf>,
    /// gRPC address of an ingester, or of norn standalone with --grpc.listen-address; may be repeated
    #[arg(long = "cluster.address", value_name = "ADDRESS", value_delimiter = ',')]
    pub(crate) cluster_addresses: Vec<String>,
    /// File with the cluster key [default: norn.cluster.key_file, then that of norn cluster in ./data]
    #[arg(long = "cluster.key-file", value_name = "FILE")]
    pub(crate) key_file: Option<PathBuf>,
    #[arg(
        long = "cluster.name",
        value_name = "NAME",
        help = format!("The cluster's name [default: norn.cluster.name, then {CLUSTER_NAME}]")
    )]
    pub(crate) cluster_name: Option<String>,
    /// Object store configuration of the cluster, in Thanos's format [default: norn.objstore]
    #[arg(long = "objstore.config-file", value_name = "FILE")]
    pub(crate) objstore_file: Option<PathBuf>,
    #[arg(
        long = "data.dir",
        value_name = "DIR",
        help = format!(
            "Data directory of a norn standalone that uses its default object store [default: {DATA_DIR}]"
        )
    )]
    pub(crate) data_dir: Option<PathBuf>,
}

/// `norn import tsdb`.
#[derive(Args, Clone, Debug)]
pub struct ImportFlags {
    /// Directory of blocks, directory of one block, or Thanos object store configuration file
    #[arg(value_name = "SOURCE")]
    pub(crate) source: PathBuf,
    #[command(flatten)]
    pub(crate) target: ImportTargetFlags,
    /// Import only blocks with this Thanos external label; may be repeated
    #[arg(long = "block-label", value_name = "NAME=VALUE", value_parser = label)]
    pub(crate) block_labels: Vec<(String, String)>,
    /// Add this label to series that lack it; an empty value drops that external label; may be repeated
    #[arg(long = "label", value_name = "NAME=VALUE", value_parser = label)]
    pub(crate) labels: Vec<(String, String)>,
    /// Replica label of an HA pair, dropped to deduplicate its series; may be repeated
    #[arg(long = "replica-label", value_name = "NAME")]
    pub(crate) replica_labels: Vec<String>,
    /// Only samples from this time on, as RFC 3339, Unix seconds, a date in UTC, or an age such as 7d
    #[arg(long = "start", value_name = "TIME", value_parser = time_ms)]
    pub(crate) start_ms: Option<TimestampMs>,
    /// Only samples before this time, in the same forms
    #[arg(long = "end", value_name = "TIME", value_parser = time_ms)]
    pub(crate) end_ms: Option<TimestampMs>,
    /// Re-import data that was imported before, and samples that were deleted in the cluster
    #[arg(long = "again")]
    pub(crate) again: bool,
    /// Also import samples of times at which the cluster has their series; those of another server then distort rates and counts
    #[arg(long = "interleave")]
    pub(crate) interleave: bool,
    /// Skip data older than the retention instead of refusing the import
    #[arg(long = "skip-expired")]
    pub(crate) skip_expired: bool,
    /// Print what would be imported, with overlaps and gaps, without importing
    #[arg(long = "dry-run")]
    pub(crate) dry_run: bool,
}

/// The flags of `norn backfill`, which evaluates recording rules for past times and imports their results.
#[derive(Args, Clone, Debug)]
pub struct BackfillFlags {
    /// Rule files; their alerting rules are ignored
    #[arg(value_name = "RULE-FILE", required = true)]
    pub(crate) rule_files: Vec<PathBuf>,
    #[command(flatten)]
    pub(crate) target: ImportTargetFlags,
    /// Evaluate from this time on, as RFC 3339, Unix seconds, a date in UTC, or an age such as 7d
    #[arg(long = "start", value_name = "TIME", value_parser = time_ms)]
    pub(crate) start_ms: TimestampMs,
    /// Evaluate before this time, in the same forms [default: a minute ago]
    #[arg(long = "end", value_name = "TIME", value_parser = time_ms)]
    pub(crate) end_ms: Option<TimestampMs>,
    /// Only the rules of this group; may be repeated
    #[arg(long = "group", value_name = "NAME")]
    pub(crate) groups: Vec<String>,
    /// Interval of groups that have none [default: that of the rulers]
    #[arg(long = "evaluation-interval", value_name = "DURATION", value_parser = duration)]
    pub(crate) interval: Option<Duration>,
    /// Replace the stored values between --start and --end; norn admin deletes cancel undoes it
    #[arg(long = "replace", requires = "end_ms")]
    pub(crate) replace: bool,
    /// Time range whose results are stored together, at most 14d; a shorter one needs less room and makes more blocks
    #[arg(long = "part-duration", value_name = "DURATION", value_parser = duration, default_value = "14d")]
    pub(crate) part_duration: Duration,
    /// How many queries run at once
    #[arg(long = "concurrency", value_name = "NUMBER", value_parser = clap::value_parser!(u8).range(1..=64), default_value = "2")]
    pub(crate) concurrency: u8,
    /// Check the rules and print the plan, without changing anything
    #[arg(long = "dry-run")]
    pub(crate) dry_run: bool,
}

/// What to export, and from where.
#[derive(Args, Clone, Debug)]
pub(crate) struct ExportFlags {
    /// Server to read from
    #[arg(long = "url", value_name = "URL", default_value = "http://127.0.0.1:9090")]
    pub(crate) url: String,
    #[command(flatten)]
    pub(crate) http: HttpFlags,
    /// Series to export; may be repeated
    #[arg(long = "match", value_name = "SELECTOR", default_value = "{__name__=~\".+\"}")]
    pub(crate) selectors: Vec<String>,
    /// First sample, as RFC 3339, Unix seconds, a date in UTC, or an age such as 7d
    #[arg(long = "start", value_name = "TIME", value_parser = time_ms)]
    pub(crate) start_ms: TimestampMs,
    /// Last sample, in the same forms
    #[arg(long = "end", value_name = "TIME", value_parser = time_ms, default_value = "now")]
    pub(crate) end_ms: TimestampMs,
}

/// `norn export openmetrics`.
#[derive(Args, Clone, Debug)]
pub struct ExportTextFlags {
    #[command(flatten)]
    pub(crate) from: ExportFlags,
    /// File to write [default: standard output]
    #[arg(long = "output", value_name = "FILE")]
    pub(crate) output: Option<PathBuf>,
}

/// `norn export tsdb`.
#[derive(Args, Clone, Debug)]
pub struct ExportBlocksFlags {
    #[command(flatten)]
    pub(crate) from: ExportFlags,
    /// Directory to write blocks to
    #[arg(long = "output", value_name = "DIR")]
    pub(crate) output: PathBuf,
    /// Time range of one block
    #[arg(long = "block-duration", value_name = "DURATION", value_parser = duration, default_value = "2h")]
    pub(crate) block_duration: Duration,
}

/// How an exported table holds labels.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum LabelsLayout {
    /// The metric name, and the other labels as one JSON object.
    Json,
    /// One column per label, as in the results of queries.
    Columns,
}

/// `norn export parquet`.
#[derive(Args, Clone, Debug)]
pub struct ExportTableFlags {
    /// Directory of a filesystem object store; standalone uses `<data dir>/objects`
    #[arg(long = "objstore.dir", value_name = "DIR", conflicts_with = "objstore_file")]
    pub(crate) objstore_dir: Option<PathBuf>,
    /// Object store configuration in Thanos's format (S3, GCS, AZURE or FILESYSTEM)
    #[arg(long = "objstore.config-file", value_name = "FILE")]
    pub(crate) objstore_file: Option<PathBuf>,
    /// Series to export [default: all]; may be repeated
    #[arg(long = "match", value_name = "SELECTOR")]
    pub(crate) selectors: Vec<String>,
    /// First sample, as RFC 3339, Unix seconds, a date in UTC, or an age such as 7d [default: the oldest]
    #[arg(long = "start", value_name = "TIME", value_parser = time_ms)]
    pub(crate) start_ms: Option<TimestampMs>,
    /// Last sample, in the same forms [default: the newest]
    #[arg(long = "end", value_name = "TIME", value_parser = time_ms)]
    pub(crate) end_ms: Option<TimestampMs>,
    /// File to write
    #[arg(long = "output", value_name = "FILE")]
    pub(crate) output: PathBuf,
    /// Labels as one JSON column, or as one column each
    #[arg(long = "layout", value_enum, default_value = "json")]
    pub(crate) layout: LabelsLayout,
}

/// Reads a label: a name, `=`, a value.
fn label(text: &str) -> Result<(String, String), &'static str> {
    match text.split_once('=') {
        Some((name, value)) if !name.is_empty() => Ok((name.to_owned(), value.to_owned())),
        _ => Err("a label has the form name=value"),
    }
}
