//! `scrape_configs`: targets and how to scrape them.

use std::collections::{BTreeMap, HashSet};
use std::path::PathBuf;

use model::labels::quote;

use crate::ValueSources;
use crate::check::{ConfigErrors, KeyPath, SpannedText, texts};
use crate::discovery::{Discovery, NoDiscovery};
use crate::error::ValueError;
use crate::global::{ScrapeDefaults, default_escaping, log_file, positive_duration, protocols};
use crate::histograms::{HistogramRules, schema_of_factor};
use crate::http_client::{self, HttpClient};
use crate::http_url::{UrlScheme, unescape_pair};
use crate::labels;
use crate::raw;
use crate::relabel::{self, RelabelRule};
use crate::schema::Section;
use crate::scrape_types::{EscapingScheme, NameValidation, ScrapeProtocol};

/// Limits of one scrape; 0 means unlimited.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ScrapeLimits {
    /// Size of the response, uncompressed.
    pub body_size_bytes: u64,
    /// Samples after relabeling.
    pub samples: u64,
    /// Labels of a series.
    pub labels: u64,
    /// Bytes of a label's name.
    pub label_name_length: u64,
    /// Bytes of a label's value.
    pub label_value_length: u64,
    /// Targets of the job.
    pub targets: u64,
    /// How many targets that relabeling dropped are remembered to be shown.
    pub dropped_targets_kept: u64,
}

/// Targets listed in the configuration.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StaticConfig {
    /// Addresses of the targets, `host:port`.
    pub targets: Vec<String>,
    /// Labels of all of them.
    pub labels: BTreeMap<String, String>,
}

/// The tenant of a job that is made from its monitor.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct JobTenant {
    /// The name under which the job's samples count.
    pub name: String,
    /// The shortest interval that relabeling can give a target; 0 for any.
    pub interval_ms_min: u64,
}

/// A validated job, including the global defaults.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ScrapeConfig<D = NoDiscovery> {
    /// Unique name, the label `job`.
    pub job_name: String,
    /// How often each target is scraped.
    pub scrape_interval_ms: u64,
    /// How long one scrape may take, at most the interval.
    pub scrape_timeout_ms: u64,
    /// The formats to request, most preferred first; never empty.
    pub scrape_protocols: Vec<ScrapeProtocol>,
    /// How a response without a known content type is read.
    pub fallback_scrape_protocol: Option<ScrapeProtocol>,
    /// Path, starting with a slash.
    pub metrics_path: String,
    /// The URL scheme of targets.
    pub scheme: UrlScheme,
    /// URL parameters by name.
    pub params: BTreeMap<String, Vec<String>>,
    /// Whether labels of the exposition win over those of the target.
    pub honor_labels: bool,
    /// Whether timestamps of the exposition are used.
    pub honor_timestamps: bool,
    /// Whether series with timestamps of their own get staleness markers, too.
    pub track_timestamps_staleness: bool,
    /// Whether compressed responses are asked for.
    pub enable_compression: bool,
    /// Settings of the HTTP client.
    pub http: HttpClient,
    /// Limits of one scrape.
    pub limits: ScrapeLimits,
    /// Which names are accepted.
    pub name_validation: NameValidation,
    /// How targets are asked to escape names.
    pub escaping: EscapingScheme,
    /// Whether each scrape reports three extra series.
    pub extra_scrape_metrics: bool,
    /// Which histograms are stored.
    pub histograms: HistogramRules,
    /// The log file for failed scrapes.
    pub failure_log: Option<PathBuf>,
    /// Applied to targets.
    pub relabel: Vec<RelabelRule>,
    /// Applied to series.
    pub metric_relabel: Vec<RelabelRule>,
    /// Statically configured targets.
    pub static_configs: Vec<StaticConfig>,
    /// Service discoveries for further targets.
    pub discoveries: Vec<D>,
    /// `None` for the jobs of the platform, such as those of the file.
    pub tenant: Option<JobTenant>,
}

/// Turns all scrape configurations into typed ones.
pub(crate) fn build_all<D: Discovery>(
    raw: Option<Vec<Option<raw::Scrape<D::Keys>>>>,
    global: &ScrapeDefaults,
    sources: ValueSources<'_>,
    errors: &mut ConfigErrors,
) -> Vec<ScrapeConfig<D>> {
    let mut names = HashSet::new();
    let mut configs = Vec::new();
    for (path, raw) in errors.items(&KeyPath::root().key("scrape_configs"), raw, "scrape config section") {
        if let Some(name) = &raw.job_name
            && !name.value.is_empty()
            && !names.insert(name.value.clone())
        {
            let message = format!("found multiple scrape configs with job name {}", quote(&name.value));
            errors.at(&path.key("job_name"), name, message);
        }
        configs.push(build(raw, global, &path, sources, errors));
    }
    configs
}

fn build<D: Discovery>(
    mut raw: raw::Scrape<D::Keys>,
    global: &ScrapeDefaults,
    path: &KeyPath,
    sources: ValueSources<'_>,
    errors: &mut ConfigErrors,
) -> ScrapeConfig<D> {
    raw.report(path, errors);
    let job_name = raw.job_name.take().map(|name| name.value).unwrap_or_default();
    if job_name.is_empty() {
        errors.add(&path.key("job_name"), "job_name is empty");
    }
    let http = http_client::build(std::mem::take(&mut raw.http), path, sources, errors);
    check_addresses(&raw, path, errors);
    let discoveries = D::build_all(std::mem::take(&mut raw.discoveries), path, sources, errors);
    let (scrape_interval_ms, scrape_timeout_ms) = timing(&raw, &job_name, global, path, errors);
    let (name_validation, escaping) = naming(&raw, global, path, errors);
    let limits = limits(&raw, global, path, errors);
    let histograms = histograms(&raw, global);
    let fallback_path = path.key("fallback_scrape_protocol");
    let fallback =
        errors.convert_given(&fallback_path, raw.fallback_scrape_protocol.as_ref(), fallback_protocol);
    let (metrics_path, more_params) = metrics_path(raw.metrics_path, &path.key("metrics_path"), errors);
    let requested = protocols(raw.scrape_protocols, &path.key("scrape_protocols"), errors);
    let requested = requested.or_else(|| global.scrape_protocols.clone());
    let given = raw.params.into_iter().flatten();
    let given = given.map(|(name, values)| (name, texts(Some(values))));
    let scheme = errors.convert_given(&path.key("scheme"), raw.scheme.as_ref(), parse_scheme);
    let mut rules = |key, raw| relabel::build_all(raw, name_validation, &path.key(key), errors);
    ScrapeConfig {
        job_name,
        scrape_interval_ms,
        scrape_timeout_ms,
        scrape_protocols: requested.unwrap_or_else(|| ScrapeProtocol::usual(histograms.native).to_vec()),
        fallback_scrape_protocol: fallback,
        metrics_path,
        scheme: scheme.unwrap_or_default(),
        params: params(given.collect(), more_params),
        honor_labels: raw.honor_labels.unwrap_or(false),
        honor_timestamps: raw.honor_timestamps.unwrap_or(true),
        track_timestamps_staleness: raw.track_timestamps_staleness.unwrap_or(false),
        enable_compression: raw.enable_compression.unwrap_or(true),
        http,
        limits,
        name_validation,
        escaping,
        extra_scrape_metrics: raw
            .limits
            .extra_scrape_metrics
            .flatten()
            .unwrap_or(global.extra_scrape_metrics),
        histograms,
        failure_log: log_file(raw.scrape_failure_log_file, sources).or_else(|| global.failure_log.clone()),
        relabel: rules("relabel_configs", raw.relabel_configs),
        metric_relabel: rules("metric_relabel_configs", raw.metric_relabel_configs),
        static_configs: static_configs(
            raw.static_configs,
            name_validation,
            &path.key("static_configs"),
            errors,
        ),
        discoveries,
        tenant: None,
    }
}

/// Adds the parameters that follow the path.
fn params(
    mut given: BTreeMap<String, Vec<String>>,
    more: impl IntoIterator<Item = (String, String)>,
) -> BTreeMap<String, Vec<String>> {
    for (name, value) in more {
        given.entry(name).or_default().push(value);
    }
    given
}

/// Returns interval and timeout; a timeout that is not given is the global one, or the interval if that is shorter.
fn timing(
    raw: &raw::Scrape<impl Section>,
    job: &str,
    global: &ScrapeDefaults,
    path: &KeyPath,
    errors: &mut ConfigErrors,
) -> (u64, u64) {
    let interval = positive_duration(errors, &path.key("scrape_interval"), raw.scrape_interval.as_ref());
    let interval = interval.unwrap_or(global.scrape_interval_ms);
    let timeout_path = path.key("scrape_timeout");
    let timeout = positive_duration(errors, &timeout_path, raw.scrape_timeout.as_ref());
    if let (Some(ms), Some(text)) = (timeout, &raw.scrape_timeout)
        && ms > interval
    {
        let job = quote(job);
        let message = format!(
            "scrape timeout greater than scrape interval for scrape config with job name {job} ({} > {})",
            text.value,
            model::time::format_duration_ms(interval)
        );
        errors.at(&timeout_path, text, message);
    }
    (interval, timeout.unwrap_or(global.scrape_timeout_ms).min(interval))
}

fn naming(
    raw: &raw::Scrape<impl Section>,
    global: &ScrapeDefaults,
    path: &KeyPath,
    errors: &mut ConfigErrors,
) -> (NameValidation, EscapingScheme) {
    let validation_path = path.key("metric_name_validation_scheme");
    let validation = errors.convert_given(
        &validation_path,
        raw.limits.metric_name_validation_scheme.as_ref(),
        str::parse::<NameValidation>,
    );
    let escaping_path = path.key("metric_name_escaping_scheme");
    let escaping =
        errors.convert_given(&escaping_path, raw.limits.metric_name_escaping_scheme.as_ref(), str::parse);
    match (validation, escaping) {
        (None, None) => (global.name_validation, global.escaping),
        (None, Some(escaping)) => (global.name_validation, escaping),
        (Some(validation), escaping) => {
            (validation, escaping.unwrap_or_else(|| default_escaping(validation)))
        }
    }
}

fn limits(
    raw: &raw::Scrape<impl Section>,
    global: &ScrapeDefaults,
    path: &KeyPath,
    errors: &mut ConfigErrors,
) -> ScrapeLimits {
    let body_path = path.key("body_size_limit");
    let body = errors.size(&body_path, raw.limits.body_size_limit.as_ref());
    let or_global = |own: Option<u64>, global: u64| own.filter(|limit| *limit > 0).unwrap_or(global);
    let all = &global.limits;
    ScrapeLimits {
        body_size_bytes: or_global(body, all.body_size_bytes),
        samples: or_global(raw.limits.sample_limit, all.samples),
        labels: or_global(raw.limits.label_limit, all.labels),
        label_name_length: or_global(raw.limits.label_name_length_limit, all.label_name_length),
        label_value_length: or_global(raw.limits.label_value_length_limit, all.label_value_length),
        targets: or_global(raw.limits.target_limit, all.targets),
        dropped_targets_kept: or_global(raw.limits.keep_dropped_targets, all.dropped_targets_kept),
    }
}

fn histograms(raw: &raw::Scrape<impl Section>, global: &ScrapeDefaults) -> HistogramRules {
    let all = &global.histograms;
    HistogramRules {
        native: raw.limits.scrape_native_histograms.flatten().unwrap_or(all.native),
        always_classic: raw.limits.always_scrape_classic_histograms.flatten().unwrap_or(all.always_classic),
        classic_to_custom: raw
            .limits
            .convert_classic_histograms_to_nhcb
            .flatten()
            .unwrap_or(all.classic_to_custom),
        buckets_max: raw.native_histogram_bucket_limit.unwrap_or(0),
        schema_max: schema_of_factor(raw.native_histogram_min_bucket_factor.unwrap_or(0.0)),
    }
}

fn fallback_protocol(text: &str) -> Result<ScrapeProtocol, ValueError> {
    text.parse().map_err(|source| ValueError::FallbackProtocol { source })
}

/// Returns the path, and the parameters written after it. A blank path is the server's root.
fn metrics_path(
    raw: Option<SpannedText>,
    key_path: &KeyPath,
    errors: &mut ConfigErrors,
) -> (String, Vec<(String, String)>) {
    let Some(text) = raw.map(|path| path.value) else { return ("/metrics".to_owned(), Vec::new()) };
    let (path, query) = text.split_once('?').unwrap_or((&text, ""));
    let params: Vec<_> = query.split('&').filter(|pair| !pair.is_empty()).map(unescape_pair).collect();
    if !params.is_empty() {
        errors.warn(format!("{key_path}: its query is sent as parameters, write it under params"));
    }
    let slash = if path.is_empty() || path.starts_with('/') { "" } else { "/" };
    (format!("{slash}{path}"), params)
}

fn parse_scheme(text: &str) -> Result<UrlScheme, ValueError> {
    UrlScheme::parse(text).ok_or_else(|| ValueError::Scheme { text: text.to_owned() })
}

/// Refuses URLs where addresses are expected. Only without relabeling: with it, a URL may become a parameter.
fn check_addresses(raw: &raw::Scrape<impl Section>, path: &KeyPath, errors: &mut ConfigErrors) {
    if raw.relabel_configs.iter().flatten().next().is_some() {
        return;
    }
    let groups = raw.static_configs.iter().flatten().enumerate();
    for (index, group) in groups.filter_map(|(index, group)| Some((index, group.as_ref()?))) {
        let path = path.key("static_configs").index(index).key("targets");
        for (index, target) in group.targets.iter().flatten().enumerate() {
            if target.value.contains('/') {
                let message = format!(
                    "{} is not a valid hostname: write host:port, and the rest under scheme and metrics_path",
                    quote(&target.value)
                );
                errors.at(&path.index(index), target, message);
            }
        }
    }
}

pub(crate) fn static_configs(
    raw: Option<Vec<Option<raw::StaticGroup>>>,
    validation: NameValidation,
    path: &KeyPath,
    errors: &mut ConfigErrors,
) -> Vec<StaticConfig> {
    let mut configs = Vec::new();
    for (path, group) in errors.items(path, raw, "group of targets") {
        group.report(&path, errors);
        // A blank item of a list names no target.
        let targets = group.targets.into_iter().flatten().map(|target| target.value);
        let targets = targets.filter(|target| !target.is_empty()).collect();
        let labels = labels::check(group.labels, validation, &path.key("labels"), errors);
        configs.push(StaticConfig { targets, labels });
    }
    configs
}
