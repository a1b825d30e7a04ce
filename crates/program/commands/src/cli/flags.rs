//! The flags, in groups that commands share.
//!
//! A flag that the configuration file can also set is optional here: if given, it overrides the file. The flag's help names the
//! default for when neither is set.

use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, ValueEnum};
use config::units::parse_size_bytes;
use model::TimestampMs;
use model::time::{format_duration_ms, parse_duration_ms};

use super::web::WebFlags;
use crate::features::FeatureFlags;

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
    /// Directory of everything this process keeps; --storage.tsdb.path is the same flag
    #[arg(long = "data.dir", alias = "storage.tsdb.path", value_name = "DIR", default_value = "data")]
    pub(crate) data_dir: PathBuf,
    /// Length of a window that becomes one block a shard; fixed when the cluster starts first [default: 2h]
    #[arg(long = "storage.block-duration", value_name = "DURATION", value_parser = duration)]
    pub(crate) block_duration: Option<Duration>,
    #[command(flatten)]
    pub(crate) bucket: BucketUseFlags,
    #[command(flatten)]
    pub(crate) retention: RetentionFlags,
    #[command(flatten)]
    pub(crate) downsampling: DownsamplingFlags,
    /// Object store as in Thanos (type: S3 or FILESYSTEM) [default: a directory under --data.dir]
    #[arg(long = "objstore.config-file", value_name = "FILE")]
    pub(crate) objstore_file: Option<PathBuf>,
}

/// What is written to the bucket besides blocks.
#[derive(Args, Clone, Copy, Debug, Default)]
pub(crate) struct BucketUseFlags {
    /// How often leaders ship their logs to the bucket, which is the most that is lost with all disks; 0s for never [default: 1m]
    #[arg(long = "storage.log-shipping-interval", value_name = "DURATION", value_parser = duration_or_zero)]
    pub(crate) log_shipping_interval: Option<Duration>,
    /// For a recovery drill: start from the bucket of another cluster, and write nothing to it
    #[arg(long = "storage.read-only-bucket")]
    pub(crate) is_read_only: bool,
}

/// How long samples are kept: for compactors.
#[derive(Args, Clone, Debug, Default)]
pub(crate) struct RetentionFlags {
    /// How long samples are kept, 0d for ever [default: the retention in force, at first 15d]
    #[arg(
        long = "storage.tsdb.retention.time",
        aliases = ["retention.resolution-raw", "storage.tsdb.retention"],
        value_name = "DURATION",
        value_parser = duration_or_zero
    )]
    pub(crate) time: Option<Duration>,
    /// How much room all blocks may take, replicas and heads not counted; the oldest go first [default: no limit]
    #[arg(long = "storage.tsdb.retention.size", value_name = "SIZE", value_parser = size_bytes)]
    pub(crate) size_bytes: Option<u64>,
    /// How long samples reduced to five minutes are kept, 0d for ever [default: as long as the samples themselves]
    #[arg(long = "retention.resolution-5m", value_name = "DURATION", value_parser = duration_or_zero)]
    pub(crate) five_minutes: Option<Duration>,
    /// How long samples reduced to an hour are kept, 0d for ever [default: as long as the samples themselves]
    #[arg(long = "retention.resolution-1h", value_name = "DURATION", value_parser = duration_or_zero)]
    pub(crate) hour: Option<Duration>,
    /// How long what retention or a delete removed can be restored; at least 1d [default: 48h]
    #[arg(long = "retention.undo-window", value_name = "DURATION", value_parser = duration)]
    pub(crate) undo_window: Option<Duration>,
    /// The time in which each block is read and verified once, 0d for never [default: 30d]
    #[arg(long = "storage.scrub-interval", value_name = "DURATION", value_parser = duration_or_zero)]
    pub(crate) scrub_interval: Option<Duration>,
}

/// When samples are reduced to slots: for compactors.
#[derive(Args, Clone, Copy, Debug, Default)]
pub(crate) struct DownsamplingFlags {
    /// How old samples are when they are reduced to five minutes, 0d for never [default: 40h]
    #[arg(long = "downsampling.5m-after", value_name = "DURATION", value_parser = duration_or_zero)]
    pub(crate) five_minutes_after: Option<Duration>,
    /// How old samples of five minutes are when they are reduced to an hour, 0d for never [default: 10d]
    #[arg(long = "downsampling.1h-after", value_name = "DURATION", value_parser = duration_or_zero)]
    pub(crate) hour_after: Option<Duration>,
}

/// What one query may cost.
#[derive(Args, Clone, Debug)]
pub(crate) struct QueryFlags {
    /// Maximum time a query may take before being aborted
    #[arg(long = "query.timeout", value_name = "DURATION", value_parser = duration, default_value = "2m")]
    pub(crate) timeout: Duration,
    /// Maximum number of samples a single query can load into memory
    #[arg(long = "query.max-samples", value_name = "COUNT", default_value_t = 50_000_000)]
    pub(crate) samples_max: u64,
    /// Maximum number of series a single selector can match
    #[arg(long = "query.max-series", value_name = "COUNT", default_value_t = 1_000_000)]
    pub(crate) series_max: usize,
    /// Maximum memory a single query can hold, as 500MB or in bytes [default: half of what all queries can hold]
    #[arg(long = "query.max-memory-bytes", value_name = "SIZE", value_parser = size_bytes)]
    pub(crate) memory_bytes_max: Option<u64>,
    /// Maximum memory all queries of this process can hold [default: 40 % of the memory this process may use]
    #[arg(long = "query.max-total-memory-bytes", value_name = "SIZE", value_parser = size_bytes)]
    pub(crate) memory_bytes_total_max: Option<u64>,
    /// Memory for results of range queries, whose steps are used again while no sample behind them has changed; 0 for none
    #[arg(long = "query.result-cache-size", value_name = "SIZE", value_parser = size_bytes, default_value = "64MB")]
    pub(crate) result_cache_bytes_max: u64,
    /// Maximum number of queries executed concurrently; as many again may read blocks or other clusters, and rules have their own
    #[arg(long = "query.max-concurrency", value_name = "COUNT", default_value_t = 20)]
    pub(crate) concurrency_max: usize,
    /// Maximum number of queries that wait for their turn, up to their timeout
    #[arg(long = "query.max-queued", value_name = "COUNT", default_value_t = 512)]
    pub(crate) queued_max: usize,
    /// How far back an instant looks for the latest sample
    #[arg(long = "query.lookback-delta", value_name = "DURATION", value_parser = duration, default_value = "5m")]
    pub(crate) lookback: Duration,
    /// How old data may be that is served, with a warning, while a shard has no leader; 0s for never
    #[arg(long = "query.max-staleness", value_name = "DURATION", value_parser = duration_or_zero, default_value = "5s")]
    pub(crate) staleness_max: Duration,
    /// Whether a query that does not set partial_response answers without a cluster, store or shard that is away, with a warning; not for rules
    #[arg(
        long = "query.partial-response",
        value_name = "BOOL",
        default_value_t = false,
        action = clap::ArgAction::Set,
        num_args = 0..=1,
        require_equals = true,
        default_missing_value = "true"
    )]
    pub(crate) partial_response: bool,
    /// How long a query with partial_response=true waits for another cluster
    #[arg(long = "query.cluster-patience", value_name = "DURATION", value_parser = duration, default_value = "10s")]
    pub(crate) cluster_patience: Duration,
    /// Whether parts of queries are evaluated where the samples are; a request may set pushdown=false for itself
    #[arg(long = "query.pushdown", value_name = "BOOL", default_value_t = true, action = clap::ArgAction::Set)]
    pub(crate) pushdown: bool,
}

impl QueryFlags {
    /// Returns the flags that pass these settings to another process.
    pub(crate) fn arguments(&self) -> Vec<String> {
        let ms = |duration: Duration| format_duration_ms(duration.as_millis() as u64);
        let mut arguments = vec![
            format!("--query.timeout={}", ms(self.timeout)),
            format!("--query.max-samples={}", self.samples_max),
            format!("--query.max-series={}", self.series_max),
            format!("--query.result-cache-size={}", self.result_cache_bytes_max),
            format!("--query.max-concurrency={}", self.concurrency_max),
            format!("--query.max-queued={}", self.queued_max),
            format!("--query.lookback-delta={}", ms(self.lookback)),
            format!("--query.max-staleness={}", ms(self.staleness_max)),
            format!("--query.partial-response={}", self.partial_response),
            format!("--query.cluster-patience={}", ms(self.cluster_patience)),
            format!("--query.pushdown={}", self.pushdown),
        ];
        let sizes = [
            ("query.max-memory-bytes", self.memory_bytes_max),
            ("query.max-total-memory-bytes", self.memory_bytes_total_max),
        ];
        arguments.extend(sizes.iter().filter_map(|(name, size)| Some(format!("--{name}={}", (*size)?))));
        arguments
    }
}

/// How alerts are remembered and told: for rulers, and for the built-in Alertmanager.
#[derive(Args, Clone, Debug)]
pub(crate) struct AlertFlags {
    /// Tell people of alerts as this alertmanager.yml says, without another Alertmanager [default:
    /// norn.alertmanager.config_file]
    #[arg(long = "alertmanager.config-file", value_name = "FILE")]
    pub(crate) alertmanager_file: Option<PathBuf>,
    /// How many alerts may wait for one Alertmanager
    #[arg(long = "alertmanager.notification-queue-capacity", value_name = "COUNT", default_value_t = 10_000)]
    pub(crate) queue_capacity: usize,
    /// How often Alertmanagers hear of an alert again
    #[arg(long = "rules.alert.resend-delay", value_name = "DURATION", value_parser = duration, default_value = "1m")]
    pub(crate) resend_delay: Duration,
    /// How long an outage of the cluster may be until pending alerts are forgotten
    #[arg(
        long = "rules.alert.for-outage-tolerance",
        value_name = "DURATION",
        value_parser = duration_or_zero,
        default_value = "1h"
    )]
    pub(crate) outage_tolerance: Duration,
    /// How long an alert stays pending at least after an outage, if its rule's `for` is as long
    #[arg(
        long = "rules.alert.for-grace-period",
        value_name = "DURATION",
        value_parser = duration_or_zero,
        default_value = "10m"
    )]
    pub(crate) grace_period: Duration,
}

impl AlertFlags {
    /// Returns the flags that pass these settings to a ruler.
    pub(crate) fn arguments(&self) -> Vec<String> {
        let ms = |duration: Duration| format_duration_ms(duration.as_millis() as u64);
        vec![
            format!("--alertmanager.notification-queue-capacity={}", self.queue_capacity),
            format!("--rules.alert.resend-delay={}", ms(self.resend_delay)),
            format!("--rules.alert.for-outage-tolerance={}", ms(self.outage_tolerance)),
            format!("--rules.alert.for-grace-period={}", ms(self.grace_period)),
        ]
    }
}

/// When a process reads its configuration again.
#[derive(Args, Clone, Debug)]
pub(crate) struct ReloadFlags {
    /// Look for changes of the configuration file this often, and apply them [default: never; 30s with
    /// --enable-feature=auto-reload-config]
    #[arg(long = "config.auto-reload-interval", value_name = "DURATION", value_parser = duration)]
    pub(crate) auto_reload_interval: Option<Duration>,
    /// Enable reload via HTTP request
    #[arg(long = "web.enable-lifecycle")]
    pub(crate) lifecycle_api: bool,
}

impl ReloadFlags {
    /// Returns how often the file is checked for changes.
    pub(crate) fn interval(&self, features: &[String]) -> Option<Duration> {
        let by_feature = FeatureFlags::new(features).auto_reload().then_some(AUTO_RELOAD_INTERVAL);
        self.auto_reload_interval.or(by_feature)
    }

    /// Returns the flags that pass these settings to another process.
    pub(crate) fn arguments(&self, features: &[String]) -> Vec<String> {
        let interval = self.interval(features).map(|interval| interval.as_millis() as u64);
        let interval = interval.map(|ms| format!("--config.auto-reload-interval={}", format_duration_ms(ms)));
        interval.into_iter().chain(self.lifecycle_api.then(|| "--web.enable-lifecycle".to_owned())).collect()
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
    /// Comma separated names; those that Prometheus knows are accepted
    #[arg(long = "enable-feature", value_name = "NAME")]
    pub(crate) features: Vec<String>,
    /// Enable API endpoints for admin control actions
    #[arg(long = "web.enable-admin-api")]
    pub(crate) admin_api: bool,
    /// Always on; accepted as Prometheus has it
    #[arg(long = "web.enable-remote-write-receiver", hide = true)]
    pub(crate) _remote_write_receiver: bool,
    /// Always on; accepted as Prometheus has it
    #[arg(long = "web.enable-otlp-receiver", hide = true)]
    pub(crate) _otlp_receiver: bool,
}

/// Flags of `norn standalone`.
#[derive(Args, Clone, Debug)]
pub(crate) struct StandaloneFlags {
    /// Prometheus configuration file; without it Norn scrapes itself
    #[arg(long = "config.file", value_name = "FILE")]
    pub(crate) config_file: Option<PathBuf>,
    /// Only scrape and send to remote_write, as Prometheus's agent mode: no stored samples, queries or rules
    #[arg(
        long = "agent",
        requires = "config_file",
        conflicts_with_all = ["objstore_file", "alertmanager_file", "grpc_listen_address", "otlp_listen_address"]
    )]
    pub(crate) is_agent: bool,
    /// Address of the HTTP API, remote write included
    #[arg(long = "web.listen-address", value_name = "ADDRESS", default_value = "0.0.0.0:9090")]
    pub(crate) listen_address: String,
    /// Address of a gRPC server, by which norn import reaches this process [default: none]
    #[arg(long = "grpc.listen-address", value_name = "ADDRESS")]
    pub(crate) grpc_listen_address: Option<String>,
    /// Address for metrics by OpenTelemetry's gRPC, usually :4317 [default: none]
    #[arg(long = "otlp.listen-address", value_name = "ADDRESS")]
    pub(crate) otlp_listen_address: Option<String>,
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
pub(crate) struct ClusterFlags {
    /// Prometheus configuration file; without it Norn scrapes itself
    #[arg(long = "config.file", value_name = "FILE")]
    pub(crate) config_file: Option<PathBuf>,
    /// Address of the querier's HTTP API
    #[arg(long = "web.listen-address", value_name = "ADDRESS", default_value = "127.0.0.1:9090")]
    pub(crate) listen_address: String,
    /// The other processes listen on 127.0.0.1 from this port on, two each, and ingesters on one more
    #[arg(long = "cluster.base-port", value_name = "PORT", default_value_t = 19100)]
    pub(crate) base_port: u16,
    /// Start so many small clusters of one process each instead, and a querier over all of them
    #[arg(long = "clusters", value_name = "COUNT", value_parser = clap::value_parser!(u16).range(1..=9))]
    pub(crate) clusters: Option<u16>,
    /// `norn.cluster.key_file` of the configuration file, as an absolute path.
    #[arg(skip)]
    pub(crate) key_file: Option<PathBuf>,
    #[command(flatten)]
    pub(crate) storage: StorageFlags,
    #[command(flatten)]
    pub(crate) process: ProcessFlags,
}

/// Flags of a command that runs one role.
#[derive(Args, Clone, Debug)]
pub(crate) struct RoleFlags {
    /// Configuration file; its section `norn` says which cluster and which node this is
    #[arg(long = "config.file", value_name = "FILE", required = true)]
    pub(crate) config_file: PathBuf,
    /// Take everything but the section `norn` from this Prometheus configuration file
    #[arg(long = "config.prometheus-file", value_name = "FILE")]
    pub(crate) prometheus_file: Option<PathBuf>,
    /// Name of this process among those of its role [default: norn.node.name]
    #[arg(long = "node.name", value_name = "NAME")]
    pub(crate) node_name: Option<String>,
    /// Availability zone that it runs in; replicas of a shard stand in different ones [default: norn.node.zone]
    #[arg(long = "node.zone", value_name = "ZONE")]
    pub(crate) node_zone: Option<String>,
    /// Host under which the others reach this process [default: norn.node.advertise_address]
    #[arg(long = "node.advertise-address", value_name = "HOST")]
    pub(crate) advertise_address: Option<String>,
    /// Ingester: StatefulSet that this pod belongs to; its replicas are moved before it goes for good, and Services are told
    /// of pods that nobody reaches
    #[arg(long = "kubernetes.stateful-set", value_name = "NAME")]
    pub(crate) stateful_set: Option<String>,
    /// Address of the HTTP server [default: norn.node.http_listen_address, then 0.0.0.0:9090]
    #[arg(long = "web.listen-address", value_name = "ADDRESS")]
    pub(crate) listen_address: Option<String>,
    /// Address of the gRPC server [default: norn.node.grpc_listen_address, then 0.0.0.0:9095]
    #[arg(long = "grpc.listen-address", value_name = "ADDRESS")]
    pub(crate) grpc_listen_address: Option<String>,
    /// Ingester: address for metrics by OpenTelemetry's gRPC [default: norn.node.otlp_listen_address, then port 4317 of the
    /// gRPC server's host, if it is free]
    #[arg(long = "otlp.listen-address", value_name = "ADDRESS")]
    pub(crate) otlp_listen_address: Option<String>,
    /// Directory of everything this process keeps [default: norn.storage.path, then data]
    #[arg(long = "data.dir", alias = "storage.tsdb.path", value_name = "DIR")]
    pub(crate) data_dir: Option<PathBuf>,
    /// Ingester: length of a window that becomes one block a shard; fixed when the cluster starts first [default: 2h]
    #[arg(long = "storage.block-duration", value_name = "DURATION", value_parser = duration)]
    pub(crate) block_duration: Option<Duration>,
    #[command(flatten)]
    pub(crate) bucket: BucketUseFlags,
    #[command(flatten)]
    pub(crate) retention: RetentionFlags,
    #[command(flatten)]
    pub(crate) downsampling: DownsamplingFlags,
    /// Object store as in Thanos (type: S3 or FILESYSTEM) [default: norn.objstore]
    #[arg(long = "objstore.config-file", value_name = "FILE")]
    pub(crate) objstore_file: Option<PathBuf>,
    #[command(flatten)]
    pub(crate) process: ProcessFlags,
    /// Querier: how ingesters are asked to take what is pushed, in the format of promtool's file; with tls_config by HTTPS.
    /// Writes keep the sender's password
    #[arg(long = "http.config.file", value_name = "FILE")]
    pub(crate) http_config_file: Option<PathBuf>,
    /// Set by `norn cluster`: a file with the job that scrapes the cluster itself
    #[arg(long = "launcher.jobs", hide = true)]
    pub(crate) launcher_jobs: Option<PathBuf>,
    /// Set by `norn cluster`: die with the process of this id
    #[arg(long = "launcher.pid", hide = true)]
    pub(crate) launcher_pid: Option<u32>,
}

/// Reads a time: `now`, seconds since 1970, or RFC 3339.
pub(super) fn time_ms(text: &str) -> Result<TimestampMs, String> {
    if text == "now" {
        return Ok(TimestampMs::now());
    }
    if let Ok(seconds) = text.parse::<f64>() {
        let ms = (seconds * 1000.0).round();
        let in_range = ms.abs() < 9e15;
        return if in_range { Ok(TimestampMs(ms as i64)) } else { Err("a time out of range".to_owned()) };
    }
    let time: Result<jiff::Timestamp, _> = text.parse();
    time.map(|time| TimestampMs(time.as_millisecond()))
        .map_err(|_| "a time is RFC 3339 or seconds since 1970".to_owned())
}

/// Reads a size: a number of bytes, or a number with a unit.
pub(super) fn size_bytes(text: &str) -> Result<u64, String> {
    text.parse().or_else(|_| parse_size_bytes(text))
}

pub(super) fn duration_or_zero(text: &str) -> Result<Duration, String> {
    Ok(Duration::from_millis(parse_duration_ms(text)?))
}

pub(super) fn duration(text: &str) -> Result<Duration, String> {
    match parse_duration_ms(text)? {
        0 => Err("a duration above zero is needed".to_owned()),
        ms => Ok(Duration::from_millis(ms)),
    }
}
