//! The settings of this process: the command line and the files it names, checked and merged.
//!
//! A flag overrides the file. Nothing is opened here but the configuration files; the error for a missing setting names its key.

pub(crate) mod dropped_series;
mod given;
mod in_force;
pub(crate) mod launcher_jobs;
mod node;
mod retention;
mod unused;
mod validation;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use api::DisplayedConfig;
use block::ObjectStoreConfig;
use cluster::MemberRole;
use cluster::command::FirstIngester;
use config::objstore::ObjstoreSource;
use config::{HttpClient, NornConfig, ValueSources};
use discovery::Config;
use ingester::bucket::BucketConfig;
use model::{Matcher, NodeId};
use parking_lot::RwLock;
use querier::QuerierMode;
use service::http::WebPaths;
use tracing::warn;

use crate::cli::{
    AccessFlags, AlertFlags, BucketUseFlags, LogLevel, ProcessFlags, QueryFlags, RetentionFlags, RoleFlags,
    StandaloneFlags, StorageFlags,
};
use crate::client::read_http_config;
use crate::fatal::FatalError;
use crate::features::FeatureFlags;
pub(crate) use given::{GivenSettings, has_ignored_window, wanted_window_ms};
pub(crate) use node::{GRPC_ADDRESS, HTTP_ADDRESS, NodeSettings, OTLP_PORT};
pub(crate) use retention::selector_rules;
pub(crate) use retention::{RetentionSettings, SCRUB_INTERVAL_MS};
pub use unused::read_for;
pub(crate) use validation::validate_own;
pub use validation::{validate_file, validate_named_files};

/// The length of a window by default.
pub(crate) const BLOCK_DURATION_MS: u64 = 2 * 3_600_000;
/// How many exemplars a cluster keeps, as with Prometheus.
const EXEMPLARS_MAX: u32 = 100_000;
/// How many shards a cluster is bootstrapped with by default. Shards split as the series grow, and never merge.
const SHARDS: u32 = 1;
/// The name of a cluster by default.
pub const CLUSTER_NAME: &str = "norn";
/// How many HTTP connections a process with a querier accepts by default, if it may open enough files.
pub(crate) const QUERIER_CONNECTIONS_MAX: usize = 4096;
/// The default data directory.
pub const DATA_DIR: &str = "data";
/// Where a standalone process keeps its objects by default, below its data directory.
pub const OBJECTS_DIR: &str = "objects";
/// The name of the one process of a standalone cluster, and its address in place of a socket's.
pub(crate) const STANDALONE: &str = cluster::STANDALONE;

/// Which roles run in this process.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ProcessMode {
    /// All roles in one process.
    Standalone,
    /// One role of a cluster.
    Role(MemberRole),
}

impl ProcessMode {
    pub(crate) fn has_querier(self) -> bool {
        matches!(self, Self::Standalone | Self::Role(MemberRole::Querier))
    }

    /// Returns the default of `--web.max-connections`.
    ///
    /// Each panel of each viewer holds a connection while it waits, so a querier needs more than the other roles. Its connections
    /// must still leave most open files to the others, since a standalone process also writes logs and blocks.
    fn default_connections_max(self) -> usize {
        let usual = service::http::CONNECTIONS_MAX;
        if self.has_querier() {
            (crate::open_files::limit() / 4).clamp(usual, QUERIER_CONNECTIONS_MAX)
        } else {
            usual
        }
    }

    /// Returns the name for metrics and logs.
    pub(crate) fn as_str(self) -> &'static str {
        match self {
            Self::Standalone => STANDALONE,
            Self::Role(role) => role.as_str(),
        }
    }
}

/// The settings of one process.
pub(crate) struct ProcessSettings {
    pub(crate) mode: ProcessMode,
    /// The Prometheus part of the configuration.
    pub(crate) config: Config,
    /// An error of the configuration at the start, in a part that this process does not use.
    pub(crate) ignored_error: Option<String>,
    /// Whether a standalone process only scrapes and sends.
    pub(crate) is_agent: bool,
    /// The configuration that the API shows.
    pub(crate) redacted: Arc<RwLock<DisplayedConfig>>,
    /// Whether there is no configuration file, and the process scrapes itself.
    pub(crate) scrapes_itself: bool,
    pub(crate) cluster: ClusterSettings,
    /// Whether this process belongs to a cluster, or only reads others.
    pub(crate) querier_mode: QuerierMode,
    pub(crate) node: NodeSettings,
    pub(crate) web: WebPaths,
    pub(crate) access: AccessFlags,
    /// The client by which a querier calls ingesters over HTTP.
    pub(crate) http_client: HttpClient,
    /// The URL under which clients reach this process, without a slash at the end; empty if not configured.
    pub(crate) external_url: String,
    /// A matcher of origins whose web pages may send requests; `None` for all.
    pub(crate) cors_origin: Option<Arc<Matcher>>,
    pub(crate) request_memory_bytes_max: u64,
    pub(crate) connections_max: usize,
    pub(crate) data_dir: PathBuf,
    pub(crate) retention: RetentionSettings,
    /// The flags that override the retention of the file; `None` if this process runs no compactor.
    pub(crate) compactor_flags: Option<RetentionFlags>,
    pub(crate) downsampling: compactor::plan::DownsampleRules,
    /// `None` for roles that touch no objects.
    pub(crate) objects: Option<ObjectStoreConfig>,
    pub(crate) bucket: BucketConfig,
    pub(crate) cache_dir: PathBuf,
    pub(crate) query: QueryFlags,
    pub(crate) alerts: AlertFlags,
    pub(crate) features: FeatureFlags,
    /// The log level if the configuration sets none.
    pub(crate) log_level: LogLevel,
    /// Whether series may be deleted over HTTP.
    pub(crate) admin_api: bool,
    /// Whether rule groups may be uploaded over HTTP.
    pub(crate) ruler_api: bool,
    /// Whether a reload may be requested over HTTP.
    pub(crate) lifecycle_api: bool,
    /// The file with the jobs.
    pub(crate) scrape_file: Option<PathBuf>,
    /// The file with the section `norn`, if that is a separate file.
    pub(crate) node_file: Option<PathBuf>,
    /// File in which `norn cluster` notes its jobs; see [`launcher_jobs`].
    pub(crate) launcher_jobs: Option<PathBuf>,
    /// How often that file is checked for changes; `None` for never.
    pub(crate) reload_interval: Option<Duration>,
    /// The command line, to be shown.
    pub(crate) flags: BTreeMap<String, String>,
}

impl ProcessSettings {
    /// Returns the listen address for the queriers of other clusters, if this process has a querier that serves them.
    pub(crate) fn cluster_listen_address(&self) -> Option<&str> {
        self.config.norn.global.listen_address.as_deref().filter(|_| self.mode.has_querier())
    }

    /// Returns the configuration file of the built-in Alertmanager, if it is enabled.
    pub(crate) fn alertmanager_file(&self) -> Option<&Path> {
        self.alerts.alertmanager_file.as_deref().or(self.config.norn.alertmanager_file.as_deref())
    }
}

/// The settings for bootstrapping the cluster.
pub(crate) struct ClusterSettings {
    pub(crate) name: String,
    pub(crate) shards: u32,
    pub(crate) replicas: u32,
    pub(crate) block_duration_ms: u64,
    /// `--storage.block-duration`, if it is given.
    pub(crate) block_duration_flag_ms: Option<u64>,
    pub(crate) out_of_order_window_ms: u64,
    pub(crate) exemplars_max: u32,
    pub(crate) first_ingesters: Vec<FirstIngester>,
    /// How long a stop of this ingester waits for others to take over its replicas.
    pub(crate) drain_on_stop: Duration,
    /// The StatefulSet of this ingester's pod.
    pub(crate) stateful_set: Option<String>,
}

/// Reads a configuration file, and those with further jobs that it names.
///
/// # Errors
/// The file's name, the position and the error.
pub fn read(file: &Path) -> Result<Config, FatalError> {
    read_with(file, &Config::parse)
}

fn read_with(
    file: &Path,
    parse: &dyn Fn(&str, ValueSources<'_>) -> Result<Config, config::ConfigError>,
) -> Result<Config, FatalError> {
    let text = config::read_text(file).map_err(|error| {
        FatalError::usage(format!(
            "cannot read the configuration file {}: {error}: correct --config.file",
            file.display()
        ))
    })?;
    let base_dir = file.parent().unwrap_or(Path::new("."));
    let variable = |name: &str| std::env::var(name).ok();
    let sources = ValueSources { base_dir, variable: &variable };
    let to_error = |file: &Path, error: &dyn std::fmt::Display| {
        FatalError::usage(format!("configuration file {}: {error}", file.display()))
    };
    let mut config = parse(&text, sources).map_err(|error| to_error(file, &error))?;
    for pattern in std::mem::take(&mut config.scrape_config_files) {
        let files = service::files::expand(&pattern);
        for more in files.map_err(|error| to_error(file, &format!("scrape_config_files: {error}")))? {
            let text = config::read_text(&more).map_err(|error| to_error(&more, &error))?;
            let base_dir = more.parent().unwrap_or(Path::new("."));
            let added = config.add_scrape_file(&text, ValueSources { base_dir, ..sources });
            added.map_err(|error| to_error(&more, &error))?;
        }
    }
    Ok(config)
}

/// Logs the settings of a configuration that have no effect.
pub(crate) fn report(config: &Config) {
    for warning in &config.warnings {
        warn!(warning, "configuration");
    }
}

/// Sets the log level from the configuration, or else from the command line.
pub(crate) fn set_log_level(configured: Option<config::LogLevel>, usual: LogLevel) {
    let level = configured.map_or(usual.as_str(), config::LogLevel::as_str);
    service::logs::set_level(level).expect("both name levels that there are");
}

fn config_of_standalone(flags: &StandaloneFlags) -> Result<Config, FatalError> {
    let mut config = flags.config_file.as_deref().map(read).transpose()?.unwrap_or_default();
    if !config.norn.cluster.ingesters.is_empty() {
        return Err(FatalError::usage(
            "norn.cluster.ingesters: norn standalone is its own ingester: remove the key, or run norn ingester",
        ));
    }
    if flags.is_agent {
        crate::agent::check(&config).map_err(FatalError::usage)?;
    }
    let node = &config.norn.node;
    for (is_set, key, flag) in [
        (node.http_listen_address.is_some(), "node.http_listen_address", "web.listen-address"),
        (node.grpc_listen_address.is_some(), "node.grpc_listen_address", "grpc.listen-address"),
        (node.otlp_listen_address.is_some(), "node.otlp_listen_address", "otlp.listen-address"),
        (config.norn.storage.path.is_some(), "storage.path", "data.dir"),
    ] {
        if is_set {
            config.warnings.push(format!("norn.{key}: has no effect in norn standalone: use --{flag}"));
        }
    }
    Ok(config)
}

/// Makes the settings of `norn standalone`.
pub(crate) fn standalone(
    flags: &StandaloneFlags,
    flag_values: BTreeMap<String, String>,
) -> Result<ProcessSettings, FatalError> {
    let config = config_of_standalone(flags)?;
    let norn = &config.norn;
    let data_dir =
        if flags.is_agent { flags.data_dir.join(crate::agent::DIRECTORY) } else { flags.data_dir.clone() };
    let objects = objstore(flags.storage.objstore_file.as_deref(), norn)?
        .unwrap_or_else(|| ObjectStoreConfig::Local { dir: data_dir.join(OBJECTS_DIR) });
    let node = NodeSettings::standalone(
        &flags.listen_address,
        flags.grpc_listen_address.as_deref(),
        flags.otlp_listen_address.as_deref(),
    );
    let defaults = ProcessDefaults {
        mode: ProcessMode::Standalone,
        node,
        data_dir,
        objects: Some(objects),
        scrape_file: flags.config_file.clone(),
    };
    let mut settings = merge(defaults, config, &flags.storage, &flags.process, flag_values);
    settings.is_agent = flags.is_agent;
    if flags.is_agent {
        settings.retention.limit_backlog(settings.objects.as_ref());
    }
    Ok(settings)
}

/// Reads the section `norn` of a role's own file, and the rest, which may be in a Prometheus file.
/// Also returns an error in a part that the role does not use.
fn config_of_role(role: MemberRole, flags: &RoleFlags) -> Result<(Config, Option<String>), FatalError> {
    let (mut config, mut ignored) = read_for(Some(role), &flags.config_file)?;
    let is_hub = querier_mode_of(role, &config.norn) == QuerierMode::Tier;
    if is_hub && flags.prometheus_file.is_none() {
        (config, ignored) = unused::read_for_hub(&flags.config_file)?;
    }
    if let Some(file) = &flags.prometheus_file {
        let (main, error) = if is_hub { unused::read_for_hub(file)? } else { read_for(Some(role), file)? };
        let node = std::mem::replace(&mut config, main);
        config.take_norn_from(node);
        ignored = error.or(ignored);
    }
    launcher_jobs::add(&mut config, flags.launcher_jobs.as_deref())?;
    Ok((config, ignored))
}

fn uses_bucket(role: MemberRole) -> bool {
    matches!(role, MemberRole::Ingester | MemberRole::Gateway | MemberRole::Compactor)
}

fn missing_key(flags: &RoleFlags, key: &str, advice: &str) -> FatalError {
    FatalError::usage(format!("{}: {key} is missing: {advice}", flags.config_file.display()))
}

/// Reads the object store's settings. Roles without a bucket only show the retention by them, and need not have their file.
fn objstore_of_role(
    role: MemberRole,
    flags: &RoleFlags,
    norn: &NornConfig,
) -> Result<Option<ObjectStoreConfig>, FatalError> {
    let objects = objstore(flags.storage.objstore_file.as_deref(), norn);
    if !uses_bucket(role) {
        return Ok(objects.unwrap_or_default());
    }
    let advice = "configure the object store, or give --objstore.config-file";
    objects?.map(Some).ok_or_else(|| missing_key(flags, "norn.objstore", advice))
}

/// Returns whether a process belongs to a cluster. A querier without one may read others.
fn querier_mode_of(role: MemberRole, norn: &NornConfig) -> QuerierMode {
    let reads_others =
        norn.global.lists_clusters || !norn.global.cluster_files.is_empty() || !norn.global.thanos.is_empty();
    let is_tier = role == MemberRole::Querier && norn.cluster.ingesters.is_empty() && reads_others;
    if is_tier { QuerierMode::Tier } else { QuerierMode::Member }
}

/// Makes the settings of `norn <role>`.
pub(crate) fn role(
    role: MemberRole,
    flags: &RoleFlags,
    flag_values: BTreeMap<String, String>,
) -> Result<ProcessSettings, FatalError> {
    let (config, ignored_error) = config_of_role(role, flags)?;
    let norn = &config.norn;
    let missing = |key: &str, advice: &str| missing_key(flags, key, advice);
    let querier_mode = querier_mode_of(role, norn);
    if norn.cluster.ingesters.is_empty() && querier_mode == QuerierMode::Member {
        return Err(missing(
            "norn.cluster.ingesters",
            "list the bootstrap ingesters of the cluster, each as {name, address}",
        ));
    }
    let objects = objstore_of_role(role, flags, norn)?;
    let data_dir = flags
        .data_dir
        .clone()
        .or_else(|| norn.storage.path.clone())
        .unwrap_or_else(|| PathBuf::from(DATA_DIR));
    let node = NodeSettings::for_role(role, querier_mode, flags, &norn.node)
        .map_err(|(key, advice)| missing(key, advice))?;
    let scrape_file = Some(flags.prometheus_file.as_ref().unwrap_or(&flags.config_file).clone());
    let defaults = ProcessDefaults { mode: ProcessMode::Role(role), node, data_dir, objects, scrape_file };
    let mut settings = merge(defaults, config, &flags.storage, &flags.process, flag_values);
    settings.querier_mode = querier_mode;
    settings.ignored_error = ignored_error;
    settings.objects = settings.objects.filter(|_| uses_bucket(role));
    settings.cluster.stateful_set = flags.stateful_set.clone();
    settings.http_client = read_http_config(flags.http_config_file.as_deref())?;
    settings.node_file = flags.prometheus_file.as_ref().map(|_| flags.config_file.clone());
    settings.launcher_jobs = flags.launcher_jobs.clone();
    Ok(settings)
}

/// What a standalone process and a single role each determine in their own way.
struct ProcessDefaults {
    mode: ProcessMode,
    node: NodeSettings,
    data_dir: PathBuf,
    objects: Option<ObjectStoreConfig>,
    scrape_file: Option<PathBuf>,
}

/// Merges the file with the flags that all servers have.
fn merge(
    defaults: ProcessDefaults,
    mut config: Config,
    storage: &StorageFlags,
    process: &ProcessFlags,
    flag_values: BTreeMap<String, String>,
) -> ProcessSettings {
    let ProcessDefaults { mode, node, data_dir, objects, scrape_file } = defaults;
    let features = FeatureFlags::new(&process.features);
    features.apply_to(&mut config);
    let norn = &config.norn;
    ProcessSettings {
        mode,
        redacted: Arc::default(),
        scrapes_itself: scrape_file.is_none(),
        ignored_error: None,
        is_agent: false,
        connections_max: process
            .web
            .connections_max
            .map_or_else(|| mode.default_connections_max(), |count| count as usize),
        cluster: cluster_settings(mode, &config, storage.block_duration),
        querier_mode: QuerierMode::Member,
        node,
        web: process.web.paths(),
        access: process.web.access.clone(),
        http_client: HttpClient::default(),
        external_url: process.web.external_url(),
        cors_origin: process.web.cors_origin.clone(),
        request_memory_bytes_max: process.web.request_memory_bytes_max(),
        cache_dir: norn.gateway.cache_path.clone().unwrap_or_else(|| data_dir.join("cache")),
        data_dir,
        retention: RetentionSettings::new(&storage.retention, &config, objects.as_ref()),
        compactor_flags: matches!(mode, ProcessMode::Standalone | ProcessMode::Role(MemberRole::Compactor))
            .then(|| storage.retention.clone()),
        downsampling: retention::downsampling(storage.downsampling, &config),
        objects,
        bucket: bucket_use(storage.bucket, norn),
        query: process.query.clone(),
        alerts: process.alerts.clone(),
        features,
        log_level: process.logs.level,
        admin_api: process.admin_api,
        ruler_api: process.ruler_api,
        lifecycle_api: process.reload.lifecycle_api,
        scrape_file,
        node_file: None,
        launcher_jobs: None,
        reload_interval: process.reload.interval(&process.features),
        flags: flag_values,
        config,
    }
}

fn cluster_settings(mode: ProcessMode, config: &Config, block_duration: Option<Duration>) -> ClusterSettings {
    let norn = &config.norn;
    let (first_ingesters, drain_on_stop_ms) = match mode {
        ProcessMode::Standalone => {
            let name = STANDALONE.to_owned();
            (vec![FirstIngester { node: NodeId(1), grpc_address: name.clone(), name }], None)
        }
        ProcessMode::Role(_) => (first_ingesters(norn), norn.node.drain_on_stop_ms),
    };
    let block_duration_ms = block_duration_ms(block_duration, norn);
    ClusterSettings {
        name: norn.cluster.name.clone().unwrap_or_else(|| CLUSTER_NAME.to_owned()),
        shards: norn.cluster.shards.unwrap_or(SHARDS),
        replicas: norn.cluster.replicas.unwrap_or(cluster::settings::REPLICAS),
        block_duration_flag_ms: ms(block_duration),
        block_duration_ms,
        out_of_order_window_ms: out_of_order_window_ms(config, block_duration_ms),
        exemplars_max: config.exemplars_max.unwrap_or(EXEMPLARS_MAX),
        first_ingesters,
        drain_on_stop: Duration::from_millis(drain_on_stop_ms.unwrap_or_default()),
        stateful_set: None,
    }
}

fn first_ingesters(norn: &NornConfig) -> Vec<FirstIngester> {
    let numbered = (1u64..).zip(&norn.cluster.ingesters);
    let first = |(node, ingester): (u64, &config::norn::IngesterConfig)| FirstIngester {
        node: NodeId(node),
        name: ingester.name.clone(),
        grpc_address: ingester.address.clone(),
    };
    numbered.map(first).collect()
}

fn block_duration_ms(flag: Option<Duration>, norn: &NornConfig) -> u64 {
    ms(flag).or(norn.storage.block_duration_ms).unwrap_or(BLOCK_DURATION_MS)
}

fn bucket_use(flags: BucketUseFlags, norn: &NornConfig) -> BucketConfig {
    let given =
        flags.log_shipping_interval.or(norn.storage.log_shipping_interval_ms.map(Duration::from_millis));
    let interval = given.unwrap_or(BucketConfig::SHIPPING_INTERVAL);
    BucketConfig {
        is_read_only: flags.is_read_only || norn.storage.is_bucket_read_only,
        shipping_interval: (!interval.is_zero()).then_some(interval),
    }
}

/// Reads the object store's settings: from the flag's file, else from the configuration or the file that it names.
pub fn objstore(flag: Option<&Path>, norn: &NornConfig) -> Result<Option<ObjectStoreConfig>, FatalError> {
    let given = match &norn.objstore {
        Some(ObjstoreSource::File(file)) => Some(file.as_path()),
        _ => None,
    };
    let (location, text) = match (flag.or(given), &norn.objstore) {
        (Some(file), _) => {
            let text = config::read_text(file);
            let cannot = |error| {
                FatalError::usage(format!("cannot read the object store's file {}: {error}", file.display()))
            };
            (file.display().to_string(), text.map_err(cannot)?)
        }
        (None, Some(ObjstoreSource::Inline(objstore))) => {
            ("norn.objstore".to_owned(), objstore.thanos_yaml())
        }
        (None, _) => return Ok(None),
    };
    let objects = ObjectStoreConfig::from_thanos_yaml(&text);
    let objects = objects.map_err(|error| FatalError::usage(format!("{location}: {error}")))?;
    Ok(Some(match flag.or(given) {
        Some(file) => objects.with_source_file(file),
        None => objects,
    }))
}

fn out_of_order_window_ms(config: &Config, block_duration_ms: u64) -> u64 {
    wanted_window_ms(config).unwrap_or(block_duration_ms / cluster::settings::OUT_OF_ORDER_PART as u64)
}

/// Returns the milliseconds of a flag.
fn ms(duration: Option<Duration>) -> Option<u64> {
    duration.map(|duration| duration.as_millis() as u64)
}

#[cfg(test)]
mod tests;
