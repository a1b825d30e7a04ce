//! Norn's own section: the node, its cluster, its disks. Everything is optional; each role reports the keys that it needs.

mod blocked_queries;
mod cluster;
mod dropped_series;
mod global;
mod ha_pairs;
mod retention_rules;
mod skip_entries;
mod tls;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use model::labels::quote;
use serde_saphyr::Spanned;

use crate::ValueSources;
use crate::check::{ConfigErrors, KeyPath, SpannedText};
use crate::objstore::{self, ObjstoreSource};
use crate::operator::{self, OperatorConfig};
use crate::relabel::{self, RelabelRule};
use crate::rules::RuleReads;
use crate::schema::Section;
use crate::scrape_types::NameValidation;
use crate::section;
pub use blocked_queries::BlockedQuery;
pub use cluster::{ClusterConfig, ClusterTlsConfig, IngesterConfig};
pub use dropped_series::{DROPPED_SERIES_MAX, DroppedSeries};
pub use global::{ClusterAddress, GlobalConfig, RemoteCluster, ThanosDedup, ThanosSource, parse_clusters};
pub use ha_pairs::{HaPairLabels, PAIR_LABELS_MAX};
pub use retention_rules::RetentionRuleConfig;
pub use skip_entries::{InvalidEntryKey, LogEntryKey};
pub use tls::{ListenerTls, ServerTls};

/// The maximum number of shards; with more, the cost of small Raft groups outweighs the better spread.
pub const SHARDS_MAX: u32 = 256;

/// The maximum number of gateways that serve the same blocks.
pub const GATEWAY_REPLICAS_MAX: u32 = 16;
/// How many values may have a limit of their own.
pub const LIMIT_OVERRIDES_MAX: usize = 10_000;
/// The shortest block; a shorter one would hold hardly more than its own index.
const BLOCK_DURATION_MS_MIN: u64 = 1000;

section! {
    /// Keys of `norn`.
    NornKeys {
        cluster: cluster::ClusterKeys,
        node: NodeKeys,
        storage: StorageKeys,
        objstore: objstore::ObjstoreKeys,
        objstore_file: SpannedText,
        gateway: GatewayKeys,
        operator: operator::OperatorKeys,
        alertmanager: AlertmanagerKeys,
        global: global::GlobalKeys,
        limits: SeriesLimitsKeys,
        ha_pairs: ha_pairs::HaPairsKeys,
        rules: RulesKeys,
        access_file: SpannedText,
        usage: bool,
        blocked_queries: Vec<Option<blocked_queries::BlockedQueryKeys>>,
        dropped_series: Vec<Option<dropped_series::DroppedSeriesKeys>>,
        push_relabel_configs: Vec<Option<crate::raw::Relabel>>,
    }
}

section! {
    /// Keys of `norn.node`.
    NodeKeys {
        name: SpannedText,
        zone: SpannedText,
        zone_aware_scraping: bool,
        grpc_listen_address: SpannedText,
        http_listen_address: SpannedText,
        otlp_listen_address: SpannedText,
        advertise_address: SpannedText,
        drain_on_stop: SpannedText,
    }
}

section! {
    /// Keys of `norn.storage`.
    StorageKeys {
        path: SpannedText,
        block_duration: SpannedText,
        log_shipping_interval: SpannedText,
        read_only_bucket: bool,
        out_of_order_time_window: SpannedText,
        retention_time: SpannedText,
        retention_5m: SpannedText,
        retention_1h: SpannedText,
        downsample_5m_after: SpannedText,
        downsample_1h_after: SpannedText,
        retention_size: SpannedText,
        retention_rules: Vec<Option<retention_rules::RetentionRuleKeys>>,
        undo_window: SpannedText,
        scrub_interval: SpannedText,
        heads_memory: SpannedText,
        series_labels_size: SpannedText,
        skip_entries: Vec<SpannedText>,
    }
}

section! {
    /// Keys of `norn.gateway`.
    GatewayKeys {
        cache_path: SpannedText,
        cache_size: SpannedText,
        cache_memory: SpannedText,
        index_memory: SpannedText,
        replication_factor: Spanned<Option<u32>>,
    }
}

section! {
    /// Keys of `norn.limits`.
    SeriesLimitsKeys {
        label: SpannedText,
        series: u64,
        series_total: u64,
        overrides: BTreeMap<String, u64>,
    }
}

section! {
    /// Keys of `norn.alertmanager`.
    AlertmanagerKeys { config_file: SpannedText, }
}

section! {
    /// Keys of `norn.rules`.
    RulesKeys { scope: SpannedText, partial_response_strategy: SpannedText, }
}

/// The validated section `norn`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NornConfig {
    /// Members and settings of the cluster.
    pub cluster: ClusterConfig,
    /// Settings of this process.
    pub node: NodeConfig,
    /// Disk of this process.
    pub storage: StorageConfig,
    /// The object store, given here or in a file of its own.
    pub objstore: Option<ObjstoreSource>,
    /// Cache and number of gateways.
    pub gateway: GatewayConfig,
    /// Which resources of prometheus-operator the scrapers read.
    pub operator: Option<OperatorConfig>,
    /// The `alertmanager.yml` of the built-in Alertmanager.
    pub alertmanager_file: Option<PathBuf>,
    /// Queries over many clusters.
    pub global: GlobalConfig,
    /// Limits on the number of series.
    pub limits: Option<SeriesLimits>,
    /// The labels that name HA pairs and their replicas.
    pub ha_pairs: Option<HaPairLabels>,
    /// What rule groups read unless they say it themselves.
    pub rules: RuleReads,
    /// The file with tenants and grants; without it everybody may do everything.
    pub access_file: Option<PathBuf>,
    /// See [`NornConfig::counts_usage`]; `None` if the key is not set.
    pub usage: Option<bool>,
    /// The series that scrapes and pushes leave out.
    pub dropped_series: Option<Vec<DroppedSeries>>,
    /// Queries that are refused.
    pub blocked_queries: Option<Vec<BlockedQuery>>,
    /// Applied to pushed series.
    pub push_relabel: Option<Vec<RelabelRule>>,
}

impl NornConfig {
    /// Returns whether queriers note which metrics are read.
    pub fn counts_usage(&self) -> bool {
        self.usage.unwrap_or(true)
    }
}

/// Limits on the number of series; 0 means unlimited.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SeriesLimits {
    /// The label whose values have limits; empty when none has.
    pub label: String,
    /// The limit of each value that `overrides` does not name.
    pub series: u64,
    /// The limit of all series together.
    pub series_total: u64,
    /// Limits by value, at most [`LIMIT_OVERRIDES_MAX`].
    pub overrides: BTreeMap<String, u64>,
}

/// Settings of this process.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NodeConfig {
    /// Unique among the live members of its role.
    pub name: Option<String>,
    /// The availability zone.
    pub zone: Option<String>,
    /// Whether scrapers share targets without regard to zones.
    pub ignores_target_zones: bool,
    /// Where gRPC is served, `host:port`; an empty host means all addresses.
    pub grpc_listen_address: Option<String>,
    /// Where HTTP is served, `host:port`; an empty host means all addresses.
    pub http_listen_address: Option<String>,
    /// Where an ingester accepts metrics over OpenTelemetry's gRPC, `host:port`; an empty host means all addresses.
    pub otlp_listen_address: Option<String>,
    /// The host under which others reach this node, with or without the gRPC port.
    pub advertise_address: Option<String>,
    /// How long an ingester that stops waits for others to take over its replicas.
    pub drain_on_stop_ms: Option<u64>,
}

/// Disk of this process.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StorageConfig {
    /// The data directory.
    pub path: Option<PathBuf>,
    /// The length of a block's window.
    pub block_duration_ms: Option<u64>,
    /// How often leaders ship their logs to the bucket; 0 for never.
    pub log_shipping_interval_ms: Option<u64>,
    /// Whether the process must not change the bucket.
    pub is_bucket_read_only: bool,
    /// How much older than the newest sample a sample may be.
    pub out_of_order_window_ms: Option<u64>,
    /// How long samples are kept.
    pub retention_ms: Option<u64>,
    /// How long samples downsampled to five minutes are kept; 0 for ever.
    pub retention_5m_ms: Option<u64>,
    /// How long samples downsampled to an hour are kept; 0 for ever.
    pub retention_1h_ms: Option<u64>,
    /// How old samples are when they are downsampled to five minutes, 0 for never.
    pub downsample_5m_after_ms: Option<u64>,
    /// How old samples of five minutes are when they are downsampled to an hour, 0 for never.
    pub downsample_1h_after_ms: Option<u64>,
    /// The maximum size of all blocks together.
    pub retention_size_bytes: Option<u64>,
    /// Rules that keep some series for less time; the first one that matches counts.
    pub retention_rules: Vec<RetentionRuleConfig>,
    /// How long what retention or a delete removed can be restored.
    pub undo_window_ms: Option<u64>,
    /// The time in which each block is verified once; 0 for never.
    pub scrub_interval_ms: Option<u64>,
    /// How much memory the heads of this node may take.
    pub heads_memory_bytes: Option<u64>,
    /// How large the labels of a new series may be together; 0 for no limit.
    pub series_labels_bytes: Option<u64>,
    /// The log entries that replicas leave out.
    pub skip_entries: Vec<LogEntryKey>,
}

/// Gateways: the cache of one, and how many serve the same blocks.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GatewayConfig {
    /// The directory of the cache.
    pub cache_path: Option<PathBuf>,
    /// How large the directory may grow.
    pub cache_size_bytes: Option<u64>,
    /// How much memory pages of blocks may take.
    pub cache_memory_bytes: Option<u64>,
    /// How much memory the indexes of opened blocks may take.
    pub index_memory_bytes: Option<u64>,
    /// How many gateways serve the blocks of a shard, from 1 to [`GATEWAY_REPLICAS_MAX`]. Gateways, queriers and rulers should
    /// use the same value.
    pub replication_factor: u32,
}

impl Default for GatewayConfig {
    fn default() -> Self {
        Self {
            cache_path: None,
            cache_size_bytes: None,
            cache_memory_bytes: None,
            index_memory_bytes: None,
            replication_factor: 2,
        }
    }
}

pub(crate) fn build(
    raw: NornKeys,
    key_path: &KeyPath,
    sources: ValueSources<'_>,
    errors: &mut ConfigErrors,
) -> NornConfig {
    raw.report(key_path, errors);
    let base_dir = sources.base_dir;
    let operator = |raw| operator::build(raw, &key_path.key("operator"), sources, errors);
    let operator = raw.operator.map(operator);
    let alertmanager = raw.alertmanager.unwrap_or_default();
    alertmanager.report(&key_path.key("alertmanager"), errors);
    let rules = raw.rules.unwrap_or_default();
    rules.report(&key_path.key("rules"), errors);
    NornConfig {
        rules: RuleReads::read(rules.scope, rules.partial_response_strategy, &key_path.key("rules"), errors),
        ha_pairs: raw.ha_pairs.map(|raw| ha_pairs::build(raw, &key_path.key("ha_pairs"), errors)),
        operator,
        blocked_queries: raw
            .blocked_queries
            .map(|raw| blocked_queries::build(raw, &key_path.key("blocked_queries"), errors)),
        push_relabel: raw.push_relabel_configs.map(|raw| {
            relabel::build_all(Some(raw), NameValidation::Utf8, &key_path.key("push_relabel_configs"), errors)
        }),
        usage: raw.usage,
        dropped_series: raw
            .dropped_series
            .map(|raw| dropped_series::build(raw, &key_path.key("dropped_series"), errors)),
        access_file: protecting_file(raw.access_file, &key_path.key("access_file"), base_dir, errors),
        alertmanager_file: text(alertmanager.config_file).map(|path| base_dir.join(path)),
        cluster: cluster::build(raw.cluster.unwrap_or_default(), &key_path.key("cluster"), base_dir, errors),
        node: node(raw.node.unwrap_or_default(), &key_path.key("node"), errors),
        storage: storage(raw.storage.unwrap_or_default(), &key_path.key("storage"), base_dir, errors),
        objstore: objstore::build(raw.objstore, raw.objstore_file, key_path, base_dir, errors),
        gateway: gateway(raw.gateway.unwrap_or_default(), &key_path.key("gateway"), base_dir, errors),
        global: global::build(raw.global.unwrap_or_default(), &key_path.key("global"), base_dir, errors),
        limits: raw.limits.map(|raw| series_limits(raw, &key_path.key("limits"), errors)),
    }
}

fn series_limits(raw: SeriesLimitsKeys, path: &KeyPath, errors: &mut ConfigErrors) -> SeriesLimits {
    raw.report(path, errors);
    let series = raw.series.unwrap_or(0);
    let overrides = raw.overrides.unwrap_or_default();
    let label = text(raw.label).unwrap_or_default();
    if label.is_empty() && (series > 0 || !overrides.is_empty()) {
        errors.add(&path.key("label"), "missing: name the label whose values have limits, such as namespace");
    }
    if overrides.len() > LIMIT_OVERRIDES_MAX {
        let text = format!("{} values, expected at most {LIMIT_OVERRIDES_MAX}", overrides.len());
        errors.add(&path.key("overrides"), text);
    }
    SeriesLimits { label, series, series_total: raw.series_total.unwrap_or(0), overrides }
}

fn node(raw: NodeKeys, path: &KeyPath, errors: &mut ConfigErrors) -> NodeConfig {
    raw.report(path, errors);
    let mut listen =
        |key: &str, value| check_address(given(value), &path.key(key), HostPart::Optional, errors);
    let grpc_listen_address = listen("grpc_listen_address", raw.grpc_listen_address);
    let http_listen_address = listen("http_listen_address", raw.http_listen_address);
    let otlp_listen_address = listen("otlp_listen_address", raw.otlp_listen_address);
    NodeConfig {
        name: text(raw.name),
        zone: text(raw.zone),
        ignores_target_zones: raw.zone_aware_scraping == Some(false),
        grpc_listen_address,
        http_listen_address,
        otlp_listen_address,
        advertise_address: text(raw.advertise_address),
        drain_on_stop_ms: errors.duration(&path.key("drain_on_stop"), raw.drain_on_stop.as_ref()),
    }
}

fn storage(
    raw: StorageKeys,
    key_path: &KeyPath,
    base_dir: &Path,
    errors: &mut ConfigErrors,
) -> StorageConfig {
    raw.report(key_path, errors);
    let block_location = key_path.key("block_duration");
    let block_duration_ms = errors.duration(&block_location, raw.block_duration.as_ref());
    if let (Some(ms), Some(text)) = (block_duration_ms, &raw.block_duration)
        && ms < BLOCK_DURATION_MS_MIN
    {
        errors.at(&block_location, text, format!("{} is too short, expected at least 1s", text.value));
    }
    let window_path = key_path.key("out_of_order_time_window");
    StorageConfig {
        path: text(raw.path).map(|path| base_dir.join(path)),
        block_duration_ms,
        log_shipping_interval_ms: errors
            .duration(&key_path.key("log_shipping_interval"), raw.log_shipping_interval.as_ref()),
        is_bucket_read_only: raw.read_only_bucket.unwrap_or(false),
        out_of_order_window_ms: errors.duration(&window_path, raw.out_of_order_time_window.as_ref()),
        retention_ms: errors.duration(&key_path.key("retention_time"), raw.retention_time.as_ref()),
        retention_5m_ms: errors.duration(&key_path.key("retention_5m"), raw.retention_5m.as_ref()),
        retention_1h_ms: errors.duration(&key_path.key("retention_1h"), raw.retention_1h.as_ref()),
        downsample_5m_after_ms: errors
            .duration(&key_path.key("downsample_5m_after"), raw.downsample_5m_after.as_ref()),
        downsample_1h_after_ms: errors
            .duration(&key_path.key("downsample_1h_after"), raw.downsample_1h_after.as_ref()),
        retention_size_bytes: errors.size(&key_path.key("retention_size"), raw.retention_size.as_ref()),
        retention_rules: retention_rules::build(
            raw.retention_rules,
            &key_path.key("retention_rules"),
            errors,
        ),
        undo_window_ms: errors.duration(&key_path.key("undo_window"), raw.undo_window.as_ref()),
        scrub_interval_ms: errors.duration(&key_path.key("scrub_interval"), raw.scrub_interval.as_ref()),
        heads_memory_bytes: errors.size(&key_path.key("heads_memory"), raw.heads_memory.as_ref()),
        series_labels_bytes: errors
            .size(&key_path.key("series_labels_size"), raw.series_labels_size.as_ref()),
        skip_entries: skip_entries::build(raw.skip_entries, &key_path.key("skip_entries"), errors),
    }
}

fn gateway(
    raw: GatewayKeys,
    key_path: &KeyPath,
    base_dir: &Path,
    errors: &mut ConfigErrors,
) -> GatewayConfig {
    raw.report(key_path, errors);
    let mut bytes = |key: &str, text: Option<&SpannedText>| errors.size(&key_path.key(key), text);
    let cache_size_bytes = bytes("cache_size", raw.cache_size.as_ref());
    let cache_memory_bytes = bytes("cache_memory", raw.cache_memory.as_ref());
    let index_memory_bytes = bytes("index_memory", raw.index_memory.as_ref());
    let factor_path = key_path.key("replication_factor");
    GatewayConfig {
        cache_path: text(raw.cache_path).map(|path| base_dir.join(path)),
        cache_size_bytes,
        cache_memory_bytes,
        index_memory_bytes,
        replication_factor: count(
            raw.replication_factor,
            GATEWAY_REPLICAS_MAX,
            "gateways",
            &factor_path,
            errors,
        )
        .unwrap_or(GatewayConfig::default().replication_factor),
    }
}

/// Returns a value unless it is blank, which means here that it is left out.
fn given(value: Option<SpannedText>) -> Option<SpannedText> {
    value.filter(|value| !value.value.is_empty())
}

pub(crate) fn text(value: Option<SpannedText>) -> Option<String> {
    given(value).map(|value| value.value)
}

/// Reads the name of a file without which something is open to all. An empty name is an error, since it usually comes from a
/// template's unset variable.
fn protecting_file(
    value: Option<SpannedText>,
    path: &KeyPath,
    base_dir: &Path,
    errors: &mut ConfigErrors,
) -> Option<PathBuf> {
    let name = value?;
    if name.value.trim().is_empty() {
        errors.at(path, &name, "is empty: name a file, or remove the key to run without this protection");
        return None;
    }
    Some(base_dir.join(name.value))
}

/// Checks a count, which must be at least one.
fn count(
    value: Option<Spanned<Option<u32>>>,
    max: u32,
    what: &str,
    path: &KeyPath,
    errors: &mut ConfigErrors,
) -> Option<u32> {
    let value = value?;
    let number = value.value?;
    if !(1..=max).contains(&number) {
        errors.at(path, &value, format!("{number} {what}, expected 1 to {max}"));
    }
    Some(number)
}

/// Whether an address needs a host.
#[derive(Clone, Copy, PartialEq, Eq)]
enum HostPart {
    Required,
    Optional,
}

fn check_address(
    value: Option<SpannedText>,
    path: &KeyPath,
    host: HostPart,
    errors: &mut ConfigErrors,
) -> Option<String> {
    let value = value?;
    let parts = value.value.rsplit_once(':');
    let valid = parts.is_some_and(|(name, port)| {
        let bracketed = name.starts_with('[') && name.ends_with(']');
        port.parse::<u16>().is_ok()
            && (host == HostPart::Optional || !name.is_empty())
            && (bracketed || !name.contains([':', '/', '[', ']']))
    });
    if !valid {
        errors.at(path, &value, format!("{} is not an address, expected host:port", quote(&value.value)));
    }
    Some(value.value)
}
