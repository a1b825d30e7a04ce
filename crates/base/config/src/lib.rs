//! The configuration file: Prometheus's schema, read strictly, and Norn's own section `norn:`.
//!
//! 1. The YAML text is read into raw structs (`raw`) that know every key of Prometheus 3.16. A key given twice and a value of
//!    the wrong type stop here, with line and column.
//! 2. The raw structs are checked and turned into the typed structs of this crate. All errors are collected and reported
//!    together, each with its key path and position: unknown keys, and keys that Prometheus knows and Norn does not support
//!    yet, unless their value changes nothing (empty, `false`).
//!
//! Not here: which files there are, the environment (a look-up is passed in), the providers of service discovery (they plug
//! in as a [`Discovery`]), `alertmanager.yml`, PromQL (`expr` stays text).

pub mod alerting;
mod check;
pub mod discovery;
mod effects;
mod error;
mod global;
mod headers;
mod histograms;
pub mod http_client;
pub mod http_url;
mod in_force;
mod labels;
mod log_level;
mod nearest;
pub mod norn;
pub mod objstore;
pub mod operator;
pub mod otlp;
mod raw;
mod redacted;
pub mod relabel;
pub mod remote_read;
pub mod remote_write;
pub mod rule_tests;
pub mod rules;
pub mod schema;
mod scrape_config;
pub mod scrape_types;
pub mod secrets;
mod text;
pub mod tracing;
pub mod units;
mod unused;
pub mod web;
mod yaml;

use std::path::{Path, PathBuf};

pub use alerting::{AlertingConfig, AlertmanagersConfig};
pub use discovery::{Discovery, NoDiscovery};
pub use effects::{SETTING_EFFECTS, SettingEffect};
pub use error::{ConfigError, EncodingError, KeyError, SizeError, TextPosition, UnknownName, UrlError};
pub use global::{QueryCost, ScrapeDefaults};
pub use histograms::HistogramRules;
pub use http_client::{HttpAuthentication, HttpClient, Secret, SecretSource, TlsVersion};
pub use http_url::{HttpUrl, UrlScheme, UrlUser};
pub use in_force::{RedactedConfig, RedactedFile};
pub use log_level::LogLevel;
pub use norn::NornConfig;
pub use otlp::OtlpConfig;
pub use relabel::{RelabelAction, RelabelRule};
pub use remote_read::RemoteRead;
pub use remote_write::{RemoteWrite, RemoteWriteMessage, RemoteWriteQueue};
pub use scrape_config::{JobTenant, ScrapeConfig, ScrapeLimits, StaticConfig};
pub use scrape_types::{EscapingScheme, NameValidation, ScrapeProtocol};
pub use text::{decode, read_text};
pub use tracing::{TracingConfig, TracingProtocol};
pub use unused::parse_without;
pub use web::WebConfig;
pub use yaml::{YamlTree, read_yaml, read_yaml_documents};

use crate::check::{ConfigErrors, KeyPath};
use crate::schema::{Redact, Section};
use crate::yaml::{FileKind, YamlDocument};

/// Sources of values outside of the file.
#[derive(Clone, Copy)]
pub struct ValueSources<'a> {
    /// Relative file names in the configuration are relative to this directory.
    pub base_dir: &'a Path,
    /// Looks up a variable that `external_labels` names as `${name}`; `None` when it is not set.
    pub variable: &'a dyn Fn(&str) -> Option<String>,
}

/// The validated configuration.
#[derive(Clone, Debug)]
pub struct Config<D = NoDiscovery> {
    /// Defaults and identity.
    pub global: ScrapeDefaults,
    /// What to scrape, in the order of the file; job names are unique.
    pub scrape_configs: Vec<ScrapeConfig<D>>,
    /// Patterns of files with further scrape configurations, made absolute; read by [`Config::add_scrape_file`].
    pub scrape_config_files: Vec<PathBuf>,
    /// Patterns of rule files, made absolute.
    pub rule_files: Vec<PathBuf>,
    /// The Alertmanagers that receive alerts.
    pub alerting: AlertingConfig<D>,
    /// Settings of `storage.tsdb`.
    pub tsdb: TsdbConfig,
    /// `storage.exemplars.max_exemplars`: how many exemplars are kept, 0 for none.
    pub exemplars_max: Option<u32>,
    /// Other systems that get what is scraped.
    pub remote_write: Vec<RemoteWrite>,
    /// Other systems whose samples are read together with the local ones.
    pub remote_read: Vec<RemoteRead>,
    /// Where spans are sent.
    pub tracing: Option<TracingConfig>,
    /// How metrics of OpenTelemetry get their names and labels.
    pub otlp: OtlpConfig,
    /// `runtime.log_level`, which wins over `--log.level`.
    pub log_level: Option<LogLevel>,
    /// Norn's own section.
    pub norn: NornConfig,
    /// Warnings to log about settings that are accepted but have no effect.
    pub warnings: Vec<String>,
    /// The file itself, for display.
    pub redacted: RedactedFile,
    /// The file that `norn` was taken from, if that is another one. See [`Config::take_norn_from`].
    pub redacted_node: Option<RedactedFile>,
}

/// The section `storage.tsdb` of Prometheus's schema.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct TsdbConfig {
    /// How much older than the newest sample a sample may be.
    pub out_of_order_window_ms: Option<u64>,
    /// How long samples are kept.
    pub retention_ms: Option<u64>,
    /// The maximum size of all blocks together.
    pub retention_size_bytes: Option<u64>,
    /// The same limit as a percentage of the disk, above 0 and up to 100.
    pub retention_percentage: Option<f64>,
}

/// Reads a configuration without `*_sd_configs`. [`Config::parse`] reads one with them.
///
/// # Errors
/// [`ConfigError::Syntax`] for text that is not YAML, unknown keys and wrong types; [`ConfigError::Invalid`] with every
/// other error of the file.
pub fn parse(text: &str, sources: ValueSources<'_>) -> Result<Config, ConfigError> {
    Config::parse(text, sources)
}

/// A validated file with only `scrape_configs`.
#[derive(Clone, Debug)]
pub struct ScrapeFile<D = NoDiscovery> {
    /// In the order of the file; names are unique.
    pub jobs: Vec<ScrapeConfig<D>>,
    /// Warnings to log about settings that are accepted but have no effect.
    pub warnings: Vec<String>,
    redacted: RedactedFile,
}

/// Reads the text of a file that holds nothing but `scrape_configs`.
///
/// # Errors
/// As for [`parse`].
pub fn parse_scrape_file<D: Discovery>(
    text: &str,
    global: &ScrapeDefaults,
    sources: ValueSources<'_>,
) -> Result<ScrapeFile<D>, ConfigError> {
    let document = YamlDocument::first(text);
    let raw: raw::ScrapeFile<D::Keys> = yaml::read(&document.text)?;
    let mut errors = ConfigErrors::default();
    raw.report(&KeyPath::root(), &mut errors);
    document.warning().into_iter().for_each(|warning| errors.warn(warning));
    let redacted = RedactedFile::new(raw.redacted(), text);
    let jobs = scrape_config::build_all(raw.scrape_configs, global, sources, &mut errors);
    let warnings = errors.take_warnings();
    errors.into_result(ScrapeFile { jobs, warnings, redacted })
}

/// Reads a list of target groups, as the files of `file_sd_configs` hold it.
///
/// # Errors
/// As for [`parse`].
pub fn parse_target_groups(text: &str) -> Result<Vec<StaticConfig>, ConfigError> {
    let raw: Vec<Option<raw::StaticGroup>> = yaml::read(&YamlDocument::first(text).text)?;
    let mut errors = ConfigErrors::default();
    let groups =
        scrape_config::static_configs(Some(raw), NameValidation::Utf8, &KeyPath::root(), &mut errors);
    errors.into_result(groups)
}

/// Reads the text of a file that holds nothing but HTTP client settings, as promtool's `--http.config.file` does.
///
/// # Errors
/// As for [`parse`].
pub fn parse_http_client(text: &str, sources: ValueSources<'_>) -> Result<HttpClient, ConfigError> {
    let raw: raw::HttpKeys = yaml::read(&YamlDocument::first(text).text)?;
    let mut errors = ConfigErrors::default();
    raw.report(&KeyPath::root(), &mut errors);
    let client = http_client::build(raw, &KeyPath::root(), sources, &mut errors);
    errors.into_result(client)
}

/// The configuration of an empty file.
impl<D: Discovery> Default for Config<D> {
    fn default() -> Self {
        let sources = ValueSources { base_dir: Path::new(""), variable: &|_| None };
        build(raw::File::default(), "", sources, &mut ConfigErrors::default())
    }
}

impl<D: Discovery> Config<D> {
    /// Reads a configuration file's text.
    ///
    /// # Errors
    /// As for [`parse`].
    pub fn parse(text: &str, sources: ValueSources<'_>) -> Result<Self, ConfigError> {
        let (raw, mut errors) = yaml::read_file(text, FileKind::Configuration)?;
        let config = build(raw, text, sources, &mut errors);
        errors.into_result(config)
    }

    /// Adds the jobs of a file that `scrape_config_files` names.
    ///
    /// # Errors
    /// As for [`parse`]; also when a job has the name of an existing one.
    pub fn add_scrape_file(&mut self, text: &str, sources: ValueSources<'_>) -> Result<(), ConfigError> {
        let more = parse_scrape_file(text, &self.global, sources)?;
        let mut errors = ConfigErrors::default();
        for (index, job) in more.jobs.iter().enumerate() {
            if self.scrape_configs.iter().any(|known| known.job_name == job.job_name) {
                let path = KeyPath::root().key("scrape_configs").index(index).key("job_name");
                let name = model::labels::quote(&job.job_name);
                errors.add(&path, format!("found multiple scrape configs with job name {name}"));
            }
        }
        errors.into_result(())?;
        self.scrape_configs.extend(more.jobs);
        self.warnings.extend(more.warnings);
        self.redacted.jobs.extend(more.redacted.jobs);
        Ok(())
    }

    /// Makes protobuf the first format of each job for which the files name no `scrape_protocols`.
    pub fn prefer_protobuf(&mut self) {
        if self.global.scrape_protocols.is_some() {
            return;
        }
        // Jobs of Kubernetes's resources are built later, from these defaults.
        self.global.scrape_protocols = Some(ScrapeProtocol::DEFAULT_NATIVE.to_vec());
        for job in &mut self.scrape_configs {
            let named = self.redacted.jobs.get(&job.job_name).and_then(|job| job.at("scrape_protocols"));
            if named.is_none_or(|formats| formats.items().is_empty()) {
                job.scrape_protocols = ScrapeProtocol::DEFAULT_NATIVE.to_vec();
            }
        }
    }
}

fn build<D: Discovery>(
    raw: raw::File<D::Keys>,
    text: &str,
    sources: ValueSources<'_>,
    errors: &mut ConfigErrors,
) -> Config<D> {
    let redacted = RedactedFile::new(raw.redacted(), text);
    let root = KeyPath::root();
    raw.report(&root, errors);
    let path = root.key("global");
    let global = raw.global.unwrap_or_default().build(&path, sources, errors);
    let scrape_configs = scrape_config::build_all(raw.scrape_configs, &global, sources, errors);
    let scrape_config_files = rules::patterns(raw.scrape_config_files, sources.base_dir);
    let rule_files = rules::patterns(raw.rule_files, sources.base_dir);
    let alerting = raw.alerting.map(|alerting| alerting::build(alerting, &global, sources, errors));
    let storage = raw.storage.map(|storage| storage.build(&root.key("storage"), errors));
    let (tsdb, exemplars_max) = storage.unwrap_or_default();
    let remote_write = remote_write::build_all(raw.remote_write, &global, sources, errors);
    let remote_read = remote_read::build_all(raw.remote_read, sources, errors);
    let tracing = raw.tracing.and_then(|tracing| tracing.build(&root.key("tracing"), sources, errors));
    let otlp = raw.otlp.map(|otlp| {
        let path = root.key("otlp");
        otlp.report(&path, errors);
        otlp.build(&path, global.name_validation, errors)
    });
    let log_level = raw.runtime.and_then(|runtime| {
        let path = root.key("runtime");
        runtime.report(&path, errors);
        errors.convert_given(&path.key("log_level"), runtime.log_level.as_ref(), str::parse)
    });
    let norn = norn::build(raw.norn.unwrap_or_default(), &root.key("norn"), sources, errors);
    Config {
        global,
        scrape_configs,
        scrape_config_files,
        rule_files,
        alerting: alerting.unwrap_or_default(),
        tsdb,
        exemplars_max,
        remote_write,
        remote_read,
        tracing,
        otlp: otlp.unwrap_or_default(),
        log_level,
        norn,
        warnings: errors.take_warnings(),
        redacted,
        redacted_node: None,
    }
}
