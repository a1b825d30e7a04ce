//! The flags, in groups that commands share.
//!
//! A default is written once. If a settings struct or a constant has it, the flag refers to that.
//!
//! A flag that the configuration file can also set is optional here: if given, it overrides the file. The flag's help names the
//! default for when neither is set, and formats it from the same constant.

use std::path::PathBuf;
use std::time::Duration;

use api::QueryLimits;
use clap::{Args, ValueEnum};
use cluster::ClusterRetention;
use compactor::plan::ConfiguredRetention;
use config::units::parse_size_bytes;
use ingester::bucket::BucketConfig;
use model::TimestampMs;
use model::time::{format_duration_ms, parse_duration_ms};
use promql::EngineConfig;
use querier::QuerierConfig;
use ruler::{AlertSettings, RulerConfig};

use super::given::GivenFlags;
use super::web::WebFlags;
use crate::fatal::FatalError;
use crate::features::FeatureFlags;
use crate::memory::{QUERIES_PERCENT, SUMMARIES_BYTES_MIN};
use crate::settings::{
    BLOCK_DURATION_MS, DATA_DIR, GRPC_ADDRESS, HTTP_ADDRESS, OTLP_PORT, SCRUB_INTERVAL_MS,
};

/// The default interval for checking the configuration file, if automatic reload is enabled.
const AUTO_RELOAD_INTERVAL: Duration = Duration::from_secs(30);

/// How the process logs.
#[derive(Args, Clone, Debug)]
pub(crate) struct LogFlags {
    /// Only log messages with the given severity or above
    #[arg(long = "log.level", value_name = "LEVEL", value_enum, default_value = "info")]
    pub(crate) level: LogLevel,
    /// Output format of log messages
    #[arg(long = "log.format", value_name = "FORMAT", value_enum, default_value = "logfmt")]
    pub(crate) format: LogFormat,
}

/// Least severity of log messages.
#[derive(Clone, Copy, Debug, ValueEnum)]
pub(crate) enum LogLevel {
    Debug,
    Info,
    Warn,
    Error,
}

impl LogLevel {
    /// Returns the name that the flag uses.
    pub(crate) fn as_str(self) -> &'static str {
        match self {
            Self::Debug => "debug",
            Self::Info => "info",
            Self::Warn => "warn",
            Self::Error => "error",
        }
    }
}

/// A format of log lines.
#[derive(Clone, Copy, Debug, ValueEnum)]
pub(crate) enum LogFormat {
    Logfmt,
    Json,
}

impl LogFormat {
    /// Returns the name that the flag uses.
    pub(crate) fn as_str(self) -> &'static str {
        match self {
            Self::Logfmt => "logfmt",
            Self::Json => "json",
        }
    }
}

/// Where samples are kept, and how long.
#[derive(Args, Clone, Debug)]
pub(crate) struct StorageFlags {
    #[arg(
        long = "storage.block-duration",
        value_name = "DURATION",
        value_parser = duration,
        help = format!(
            "Time range of one block; fixed when the cluster is bootstrapped [default: {}]",
            format_duration_ms(BLOCK_DURATION_MS)
        )
    )]
    pub(crate) block_duration: Option<Duration>,
    #[command(flatten)]
    pub(crate) bucket: BucketUseFlags,
    #[command(flatten)]
    pub(crate) retention: RetentionFlags,
    #[command(flatten)]
    pub(crate) downsampling: DownsamplingFlags,
    /// Object store configuration in Thanos's format (S3, GCS, AZURE or FILESYSTEM) [default: norn.objstore; for standalone and cluster, a
    /// directory under --data.dir]
    #[arg(long = "objstore.config-file", value_name = "FILE")]
    pub(crate) objstore_file: Option<PathBuf>,
}

/// What is written to the bucket besides blocks.
#[derive(Args, Clone, Copy, Debug, Default)]
pub(crate) struct BucketUseFlags {
    #[arg(
        long = "storage.log-shipping-interval",
        value_name = "DURATION",
        value_parser = duration_or_zero,
        help = format!(
            "Interval of log shipping to the bucket, which bounds the data lost if all disks fail; 0s disables it [default: {}]",
            duration_text(BucketConfig::SHIPPING_INTERVAL)
        )
    )]
    pub(crate) log_shipping_interval: Option<Duration>,
    /// Start from another cluster's bucket without writing to it, for recovery drills
    #[arg(long = "storage.read-only-bucket")]
    pub(crate) is_read_only: bool,
}

/// How long samples are kept: for compactors.
#[derive(Args, Clone, Debug, Default)]
pub(crate) struct RetentionFlags {
    #[arg(
        long = "storage.tsdb.retention.time",
        aliases = ["retention.resolution-raw", "storage.tsdb.retention"],
        value_name = "DURATION",
        value_parser = duration_or_zero,
        help = format!(
            "Retention of raw samples; 0d keeps them forever [default: the cluster's current retention, initially {}]",
            ms_text(ConfiguredRetention::DEFAULT_MS)
        )
    )]
    pub(crate) time: Option<Duration>,
    /// Maximum total size of blocks, excluding replicas and heads; the oldest are deleted first [default: no limit]
    #[arg(long = "storage.tsdb.retention.size", value_name = "SIZE", value_parser = size_bytes)]
    pub(crate) size_bytes: Option<u64>,
    /// The chart's limit for its own store. It applies to a new cluster, and to one that has a lower limit
    #[arg(long = "storage.tsdb.retention.initial-size", env = "NORN_INITIAL_RETENTION_SIZE", hide = true, value_parser = size_bytes)]
    pub(crate) initial_size_bytes: Option<u64>,
    /// Retention of data downsampled to 5m; 0d keeps it forever [default: the raw retention]
    #[arg(long = "retention.resolution-5m", value_name = "DURATION", value_parser = duration_or_zero)]
    pub(crate) five_minutes: Option<Duration>,
    /// Retention of data downsampled to 1h; 0d keeps it forever [default: the raw retention]
    #[arg(long = "retention.resolution-1h", value_name = "DURATION", value_parser = duration_or_zero)]
    pub(crate) hour: Option<Duration>,
    #[arg(
        long = "retention.undo-window",
        value_name = "DURATION",
        value_parser = duration,
        help = format!(
            "How long expired or deleted data can be restored; at least 1d [default: {}h]",
            ClusterRetention::UNDO_MS / 3_600_000
        )
    )]
    pub(crate) undo_window: Option<Duration>,
    #[arg(
        long = "storage.scrub-interval",
        value_name = "DURATION",
        value_parser = duration_or_zero,
        help = format!(
            "Interval at which each block is read and verified; 0d disables scrubbing [default: {}]",
            format_duration_ms(SCRUB_INTERVAL_MS)
        )
    )]
    pub(crate) scrub_interval: Option<Duration>,
    /// How long the objects of a discarded block stay; tests make it short
    #[arg(long = "storage.deletion-delay", value_parser = duration, hide = true)]
    pub(crate) deletion_delay: Option<Duration>,
}

/// When samples are downsampled: for compactors.
#[derive(Args, Clone, Copy, Debug, Default)]
pub(crate) struct DownsamplingFlags {
    /// Age at which raw samples are downsampled to 5m; 0d disables it [default: shortly before they expire, if downsampled data is kept longer]
    #[arg(long = "downsampling.5m-after", value_name = "DURATION", value_parser = duration_or_zero)]
    pub(crate) five_minutes_after: Option<Duration>,
    /// Age at which 5m data is downsampled to 1h; 0d disables it [default: shortly before it expires, if 1h data is kept longer]
    #[arg(long = "downsampling.1h-after", value_name = "DURATION", value_parser = duration_or_zero)]
    pub(crate) hour_after: Option<Duration>,
}

/// What one query may cost.
#[derive(Args, Clone, Debug)]
pub(crate) struct QueryFlags {
    /// Maximum time a query may take before being aborted
    #[arg(
        long = "query.timeout",
        value_name = "DURATION",
        value_parser = duration,
        default_value = duration_text(EngineConfig::default().timeout)
    )]
    pub(crate) timeout: Duration,
    /// Maximum number of samples a single query can load into memory
    #[arg(
        long = "query.max-samples",
        value_name = "COUNT",
        default_value_t = EngineConfig::default().samples_max
    )]
    pub(crate) samples_max: u64,
    /// Maximum number of series a single selector can match
    #[arg(long = "query.max-series", value_name = "COUNT", default_value_t = QuerierConfig::SERIES_MAX)]
    pub(crate) series_max: usize,
    /// Maximum memory a single query can hold, as 500MB or in bytes [default: half of what all queries can hold]
    #[arg(long = "query.max-memory-bytes", value_name = "SIZE", value_parser = size_bytes)]
    pub(crate) memory_bytes_max: Option<u64>,
    #[arg(
        long = "query.max-total-memory-bytes",
        value_name = "SIZE",
        value_parser = size_bytes,
        help = format!(
            "Maximum memory all queries of this process can hold [default: {QUERIES_PERCENT} % of the memory this process may use]"
        )
    )]
    pub(crate) memory_bytes_total_max: Option<u64>,
    /// Size of the result cache for range queries; 0 disables it
    #[arg(long = "query.result-cache-size", value_name = "SIZE", value_parser = size_bytes, default_value = "64MB")]
    pub(crate) result_cache_bytes_max: u64,
    #[arg(
        long = "query.summary-cache-size",
        value_name = "SIZE",
        value_parser = size_bytes,
        help = format!(
            "Size of the cache that spares repeated queries most samples of windows of four hours or more; 0 disables it [default: a quarter of what all queries can hold, and at least {}MB]",
            SUMMARIES_BYTES_MIN >> 20
        )
    )]
    pub(crate) summary_cache_bytes_max: Option<u64>,
    /// Maximum number of concurrent queries; rules, large queries, and queries that read blocks or remote clusters, are counted separately
    #[arg(
        long = "query.max-concurrency",
        value_name = "COUNT",
        default_value_t = QueryLimits::default().concurrency_max
    )]
    pub(crate) concurrency_max: usize,
    /// How many large queries of people run at once [default: the value of --query.max-concurrency]
    #[arg(long = "query.max-large-concurrency", value_name = "COUNT", value_parser = clap::value_parser!(u64).range(1..))]
    pub(crate) large_concurrency_max: Option<u64>,
    /// Maximum number of queued queries; each waits up to its timeout
    #[arg(
        long = "query.max-queued",
        value_name = "COUNT",
        default_value_t = QueryLimits::default().queued_max
    )]
    pub(crate) queued_max: usize,
    /// How far back an instant selector looks for the latest sample
    #[arg(
        long = "query.lookback-delta",
        value_name = "DURATION",
        value_parser = duration,
        default_value = ms_text(EngineConfig::default().lookback_ms)
    )]
    pub(crate) lookback: Duration,
    /// Maximum staleness of data served, with a warning, while a shard has no leader; 0s disables stale reads
    #[arg(
        long = "query.max-staleness",
        value_name = "DURATION",
        value_parser = duration_or_zero,
        default_value = duration_text(QuerierConfig::STALENESS_MAX)
    )]
    pub(crate) staleness_max: Duration,
    /// Default of partial_response: skip unavailable clusters, stores and shards with a warning; does not apply to rules
    #[arg(
        long = "query.partial-response",
        value_name = "BOOL",
        default_value_t = QueryLimits::default().allows_partial,
        action = clap::ArgAction::Set,
        num_args = 0..=1,
        require_equals = true,
        default_missing_value = "true"
    )]
    pub(crate) partial_response: bool,
    /// Timeout for a remote cluster in queries with partial_response=true [default: 8s of silence, or just before the query's timeout; 10s for rules and Thanos]
    #[arg(long = "query.cluster-timeout", alias = "query.cluster-patience", value_name = "DURATION", value_parser = duration)]
    pub(crate) cluster_timeout: Option<Duration>,
    /// Push parts of queries down to where the samples are stored; a request can opt out with pushdown=false
    #[arg(
        long = "query.pushdown",
        value_name = "BOOL",
        default_value_t = EngineConfig::default().pushdown,
        action = clap::ArgAction::Set
    )]
    pub(crate) pushdown: bool,
    /// Use max_source_resolution=auto for requests without that parameter: long graphs read downsampled data where it exists
    #[arg(
        long = "query.auto-downsampling",
        value_name = "BOOL",
        default_value_t = EngineConfig::default().auto_downsampling,
        action = clap::ArgAction::Set,
        num_args = 0..=1,
        require_equals = true,
        default_missing_value = "true"
    )]
    pub(crate) auto_downsampling: bool,
    /// Length of the first slice of a long range; tests make it tiny
    #[arg(long = "query.slice-duration", value_parser = duration, hide = true)]
    pub(crate) slice_duration: Option<Duration>,
    /// Memory that a slice of a long range should take; tests make it tiny
    #[arg(long = "query.slice-size", value_parser = size_bytes, hide = true)]
    pub(crate) slice_bytes: Option<u64>,
    /// Samples for each leader below which a graph bypasses the result cache; tests make it 0
    #[arg(long = "query.result-cache-min-samples", hide = true)]
    pub(crate) result_cache_samples_min: Option<u64>,
}

/// How alerts are remembered and told: for rulers, and for the built-in Alertmanager.
#[derive(Args, Clone, Debug)]
pub(crate) struct AlertFlags {
    /// Configuration file (alertmanager.yml) of the built-in Alertmanager [default: norn.alertmanager.config_file]
    #[arg(long = "alertmanager.config-file", value_name = "FILE")]
    pub(crate) alertmanager_file: Option<PathBuf>,
    /// Maximum number of queued alerts per Alertmanager
    #[arg(
        long = "alertmanager.notification-queue-capacity",
        value_name = "COUNT",
        default_value_t = AlertSettings::default().queue_capacity
    )]
    pub(crate) queue_capacity: usize,
    /// Minimum interval before an alert is resent to Alertmanagers
    #[arg(
        long = "rules.alert.resend-delay",
        value_name = "DURATION",
        value_parser = duration,
        default_value = ms_text(AlertSettings::default().times.resend_delay_ms)
    )]
    pub(crate) resend_delay: Duration,
    /// Longest outage after which the state of pending alerts is restored; held alerts also end after this time
    #[arg(
        long = "rules.alert.for-outage-tolerance",
        value_name = "DURATION",
        value_parser = duration_or_zero,
        default_value = ms_text(AlertSettings::default().times.outage_tolerance_ms)
    )]
    pub(crate) outage_tolerance: Duration,
    /// Minimum time an alert stays pending after an outage, for rules whose `for` is at least this long
    #[arg(
        long = "rules.alert.for-grace-period",
        value_name = "DURATION",
        value_parser = duration_or_zero,
        default_value = ms_text(AlertSettings::default().times.grace_ms)
    )]
    pub(crate) grace_period: Duration,
    #[arg(
        long = "rules.catch-up-max-age",
        value_name = "DURATION",
        value_parser = duration_or_zero,
        help = format!(
            "Maximum age of a missed evaluation that recording rules make up for; 0s disables it [default: {}]",
            duration_text(RulerConfig::default().catch_up_max_age)
        )
    )]
    pub(crate) catch_up_max_age: Option<Duration>,
}

/// When a process reads its configuration again.
#[derive(Args, Clone, Debug)]
pub(crate) struct ReloadFlags {
    /// Reload the configuration file when it changes
    #[arg(long = "config.auto-reload")]
    auto_reload: bool,
    #[arg(
        long = "config.auto-reload-interval",
        value_name = "DURATION",
        value_parser = duration,
        help = format!(
            "Interval at which a changed configuration file is reloaded [default: never; {} with --config.auto-reload]",
            duration_text(AUTO_RELOAD_INTERVAL)
        )
    )]
    pub(crate) auto_reload_interval: Option<Duration>,
    /// Enable reload via HTTP request
    #[arg(long = "web.enable-lifecycle")]
    pub(crate) lifecycle_api: bool,
}

impl ReloadFlags {
    /// Returns how often the file is checked for changes.
    pub(crate) fn interval(&self, features: &[String]) -> Option<Duration> {
        let is_on = self.auto_reload || FeatureFlags::new(features).auto_reload();
        self.auto_reload_interval.or(is_on.then_some(AUTO_RELOAD_INTERVAL))
    }
}

/// What every command that runs a process takes.
#[derive(Args, Clone, Debug)]
pub(crate) struct ProcessFlags {
    #[command(flatten)]
    pub(crate) query: QueryFlags,
    #[command(flatten)]
    pub(crate) logs: LogFlags,
    #[command(flatten)]
    pub(crate) reload: ReloadFlags,
    #[command(flatten)]
    pub(crate) alerts: AlertFlags,
    #[command(flatten)]
    pub(crate) web: WebFlags,
    /// Comma-separated feature flags; Prometheus's names are accepted
    #[arg(long = "enable-feature", value_name = "NAME")]
    pub(crate) features: Vec<String>,
    /// Enable API endpoints for admin control actions
    #[arg(long = "web.enable-admin-api")]
    pub(crate) admin_api: bool,
    /// Enable Mimir's ruler API, through which clients upload rule groups
    #[arg(long = "web.enable-ruler-api")]
    pub(crate) ruler_api: bool,
    /// Always on; accepted as Prometheus has it
    #[arg(long = "web.enable-remote-write-receiver", hide = true)]
    pub(crate) _remote_write_receiver: bool,
    /// Always on; accepted as Prometheus has it
    #[arg(long = "web.enable-otlp-receiver", hide = true)]
    pub(crate) _otlp_receiver: bool,
}

/// Flags of `norn standalone`.
#[derive(Args, Clone, Debug)]
pub struct StandaloneFlags {
    /// Prometheus configuration file; without it Norn scrapes itself
    #[arg(long = "config.file", value_name = "FILE")]
    pub(crate) config_file: Option<PathBuf>,
    /// Only scrape and send to remote_write, as Prometheus's agent mode: no history, queries or rules
    #[arg(
        long = "agent",
        requires = "config_file",
        conflicts_with_all = ["objstore_file", "alertmanager_file", "otlp_listen_address"]
    )]
    pub(crate) is_agent: bool,
    /// Address of the HTTP API, remote write included
    #[arg(long = "web.listen-address", value_name = "ADDRESS", default_value = HTTP_ADDRESS)]
    pub(crate) listen_address: String,
    /// Listen address for gRPC, used by norn import, admin and backup [default: none]
    #[arg(long = "grpc.listen-address", value_name = "ADDRESS")]
    pub(crate) grpc_listen_address: Option<String>,
    /// Listen address for OTLP over gRPC, usually :4317 [default: none]
    #[arg(long = "otlp.listen-address", value_name = "ADDRESS")]
    pub(crate) otlp_listen_address: Option<String>,
    /// Data directory
    #[arg(long = "data.dir", alias = "storage.tsdb.path", value_name = "DIR", default_value = DATA_DIR)]
    pub(crate) data_dir: PathBuf,
    #[command(flatten)]
    pub(crate) storage: StorageFlags,
    #[command(flatten)]
    pub(crate) process: ProcessFlags,
    /// Set by `norn cluster`: die with the process of this id
    #[arg(long = "launcher.pid", hide = true)]
    pub(crate) launcher_pid: Option<u32>,
}

/// Flags of `norn cluster`.
#[derive(Args, Clone, Debug)]
pub struct ClusterFlags {
    // This comes first, because each later field takes its values out of the parser's result.
    #[command(flatten)]
    pub(crate) given: GivenFlags,
    /// Prometheus configuration file; without it Norn scrapes itself
    #[arg(long = "config.file", value_name = "FILE")]
    pub(crate) config_file: Option<PathBuf>,
    /// Address of the querier's HTTP API
    #[arg(long = "web.listen-address", value_name = "ADDRESS", default_value = "127.0.0.1:9090")]
    pub(crate) listen_address: String,
    /// First port of the other processes on 127.0.0.1; each uses two ports, an ingester three
    #[arg(long = "cluster.base-port", value_name = "PORT", default_value_t = 19100)]
    pub(crate) base_port: u16,
    /// Start this many single-process clusters and a global querier instead
    #[arg(long = "clusters", value_name = "COUNT", value_parser = clap::value_parser!(u16).range(1..=9))]
    pub(crate) clusters: Option<u16>,
    /// `norn.cluster.key_file` of the configuration file, as an absolute path.
    #[arg(skip)]
    pub(crate) key_file: Option<PathBuf>,
    /// Data directory
    #[arg(long = "data.dir", alias = "storage.tsdb.path", value_name = "DIR", default_value = DATA_DIR)]
    pub(crate) data_dir: PathBuf,
    #[command(flatten)]
    pub(crate) storage: StorageFlags,
    #[command(flatten)]
    pub(crate) process: ProcessFlags,
}

/// Flags of a command that runs one role.
#[derive(Args, Clone, Debug)]
pub struct RoleFlags {
    /// Configuration file; its `norn` section identifies the cluster and this node
    #[arg(long = "config.file", value_name = "FILE", required = true)]
    pub(crate) config_file: PathBuf,
    /// Prometheus configuration file, used for everything except the `norn` section
    #[arg(long = "config.prometheus-file", value_name = "FILE")]
    pub(crate) prometheus_file: Option<PathBuf>,
    /// Name of this process, unique within its role [default: norn.node.name]
    #[arg(long = "node.name", value_name = "NAME")]
    pub(crate) node_name: Option<String>,
    /// Availability zone; the replicas of a shard are spread across zones, and scrapers prefer targets in their own [default: norn.node.zone]
    #[arg(long = "node.zone", value_name = "ZONE")]
    pub(crate) node_zone: Option<String>,
    /// Host that this process advertises to the cluster [default: norn.node.advertise_address]
    #[arg(long = "node.advertise-address", value_name = "HOST")]
    pub(crate) advertise_address: Option<String>,
    /// StatefulSet of this pod, for draining on scale-down and taking unreachable pods out of Services
    #[arg(long = "kubernetes.stateful-set", value_name = "NAME")]
    pub(crate) stateful_set: Option<String>,
    #[arg(
        long = "web.listen-address",
        value_name = "ADDRESS",
        help = format!(
            "Address of the HTTP server [default: norn.node.http_listen_address, then {HTTP_ADDRESS}]"
        )
    )]
    pub(crate) listen_address: Option<String>,
    #[arg(
        long = "grpc.listen-address",
        value_name = "ADDRESS",
        help = format!(
            "Address of the gRPC server [default: norn.node.grpc_listen_address, then {GRPC_ADDRESS}]"
        )
    )]
    pub(crate) grpc_listen_address: Option<String>,
    #[arg(
        long = "otlp.listen-address",
        value_name = "ADDRESS",
        help = format!(
            "Listen address for OTLP over gRPC [default: norn.node.otlp_listen_address, then port {OTLP_PORT} of the gRPC server's host, if it is free]"
        )
    )]
    pub(crate) otlp_listen_address: Option<String>,
    #[arg(
        long = "data.dir",
        alias = "storage.tsdb.path",
        value_name = "DIR",
        help = format!("Data directory [default: norn.storage.path, then {DATA_DIR}]")
    )]
    pub(crate) data_dir: Option<PathBuf>,
    #[command(flatten)]
    pub(crate) storage: StorageFlags,
    #[command(flatten)]
    pub(crate) process: ProcessFlags,
    /// HTTP client configuration, in promtool's format, for forwarding to ingesters; tls_config enables HTTPS. Writes keep the
    /// sender's credentials
    #[arg(long = "http.config.file", value_name = "FILE")]
    pub(crate) http_config_file: Option<PathBuf>,
    /// Set by `norn cluster`: a file with the job that scrapes the cluster itself
    #[arg(long = "launcher.jobs", hide = true)]
    pub(crate) launcher_jobs: Option<PathBuf>,
    /// Set by `norn cluster`: die with the process of this id
    #[arg(long = "launcher.pid", hide = true)]
    pub(crate) launcher_pid: Option<u32>,
}

/// Writes a default as a user would type it. Clap takes only static texts, and a process builds its parser just a few times.
fn duration_text(duration: Duration) -> &'static str {
    format_duration_ms(duration.as_millis() as u64).leak()
}

/// As [`duration_text`], for a default in milliseconds.
fn ms_text(duration_ms: i64) -> &'static str {
    duration_text(Duration::from_millis(duration_ms.unsigned_abs()))
}

/// Reads a time: `now`, seconds since 1970, RFC 3339, a date in UTC, or a duration before now.
pub fn time_ms(text: &str) -> Result<TimestampMs, FatalError> {
    if text == "now" {
        return Ok(TimestampMs::now());
    }
    if let Ok(seconds) = text.parse::<f64>() {
        let ms = (seconds * 1000.0).round();
        let in_range = ms.abs() < 9e15;
        return if in_range {
            Ok(TimestampMs(ms as i64))
        } else {
            Err(FatalError::usage("time out of range"))
        };
    }
    if let Some(age_ms) = parse_duration_ms(text).ok().and_then(|ms| i64::try_from(ms).ok()) {
        return Ok(TimestampMs::now().saturating_sub(age_ms));
    }
    let time: Result<jiff::Timestamp, _> = text.parse().or_else(|_| format!("{text}T00:00:00Z").parse());
    time.map(|time| TimestampMs(time.as_millisecond()))
        .map_err(|_| FatalError::usage("expected RFC 3339, Unix seconds, a date, or an age such as 7d"))
}

/// Reads a size: a number of bytes, or a number with a unit.
pub(super) fn size_bytes(text: &str) -> Result<u64, config::SizeError> {
    text.parse().or_else(|_| parse_size_bytes(text))
}

/// Reads a duration such as `1h30m`.
pub fn duration_or_zero(text: &str) -> Result<Duration, FatalError> {
    Ok(Duration::from_millis(parse_duration_ms(text).map_err(FatalError::usage)?))
}

/// Reads a duration above zero.
pub fn duration(text: &str) -> Result<Duration, FatalError> {
    match parse_duration_ms(text).map_err(FatalError::usage)? {
        0 => Err(FatalError::usage("the duration must be above zero")),
        ms => Ok(Duration::from_millis(ms)),
    }
}
