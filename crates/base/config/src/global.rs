//! `global`: defaults of all scrape configurations, and the cluster's identity.

use std::collections::BTreeMap;
use std::path::PathBuf;

use crate::ValueSources;
use crate::check::{ConfigErrors, KeyPath, SpannedText};
use crate::histograms::HistogramRules;
use crate::labels;
use crate::raw;
use crate::schema::Section;
use crate::scrape_config::ScrapeLimits;
use crate::scrape_types::{EscapingScheme, NameValidation, ScrapeProtocol};

/// How often targets are scraped and rules evaluated when nothing is configured.
const INTERVAL_MS: u64 = 60_000;
/// How long a scrape may take when nothing is configured.
const SCRAPE_TIMEOUT_MS: u64 = 10_000;

/// The section `global`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ScrapeDefaults {
    /// How often a target is scraped.
    pub scrape_interval_ms: u64,
    /// How long one scrape may take, at most the interval.
    pub scrape_timeout_ms: u64,
    /// The formats to request from targets, most preferred first, if configured.
    pub scrape_protocols: Option<Vec<ScrapeProtocol>>,
    /// How often rules are evaluated.
    pub evaluation_interval_ms: u64,
    /// How far in the past rules are evaluated.
    pub rule_query_offset_ms: u64,
    /// The cluster's identity, with variables replaced.
    pub external_labels: BTreeMap<String, String>,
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
    /// The log file for queries.
    pub query_log: Option<PathBuf>,
    /// What one query may cost.
    pub query_cost: QueryCost,
}

/// Limits on the cost of a query, if the feature `query-cost` is enabled; `None` means unlimited.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct QueryCost {
    /// How many series its selectors may select together.
    pub series_max: Option<u64>,
    /// How many samples it may read.
    pub samples_read_max: Option<u64>,
    /// How long it may take, in place of `--query.timeout`.
    pub duration_max_ms: Option<u64>,
}

impl Default for ScrapeDefaults {
    fn default() -> Self {
        Self {
            scrape_interval_ms: INTERVAL_MS,
            scrape_timeout_ms: SCRAPE_TIMEOUT_MS,
            scrape_protocols: None,
            evaluation_interval_ms: INTERVAL_MS,
            rule_query_offset_ms: 0,
            external_labels: BTreeMap::new(),
            limits: ScrapeLimits::default(),
            name_validation: NameValidation::Utf8,
            escaping: EscapingScheme::AllowUtf8,
            extra_scrape_metrics: false,
            histograms: HistogramRules::default(),
            failure_log: None,
            query_log: None,
            query_cost: QueryCost::default(),
        }
    }
}

impl raw::Global {
    pub(crate) fn build(
        self,
        path: &KeyPath,
        sources: ValueSources<'_>,
        errors: &mut ConfigErrors,
    ) -> ScrapeDefaults {
        self.report(path, errors);
        let default = ScrapeDefaults::default();
        let interval = positive_duration(errors, &path.key("scrape_interval"), self.scrape_interval.as_ref());
        let scrape_interval_ms = interval.unwrap_or(default.scrape_interval_ms);
        let timeout_path = path.key("scrape_timeout");
        let timeout = positive_duration(errors, &timeout_path, self.scrape_timeout.as_ref());
        if let (Some(ms), Some(text)) = (timeout, &self.scrape_timeout)
            && ms > scrape_interval_ms
        {
            errors.at(&timeout_path, text, "global scrape timeout greater than scrape interval");
        }
        let validation_path = path.key("metric_name_validation_scheme");
        let validation = self.limits.metric_name_validation_scheme.as_ref();
        let name_validation =
            errors.convert_given(&validation_path, validation, str::parse).unwrap_or_default();
        let escaping_path = path.key("metric_name_escaping_scheme");
        let escaping = errors.convert_given(
            &escaping_path,
            self.limits.metric_name_escaping_scheme.as_ref(),
            str::parse,
        );
        let evaluation_path = path.key("evaluation_interval");
        let evaluation = positive_duration(errors, &evaluation_path, self.evaluation_interval.as_ref());
        let offset = errors.duration(&path.key("rule_query_offset"), self.rule_query_offset.as_ref());
        let limits = self.limits(path, errors);
        let duration =
            positive_duration(errors, &path.key("query_max_duration"), self.query_max_duration.as_ref());
        ScrapeDefaults {
            scrape_interval_ms,
            scrape_timeout_ms: timeout.unwrap_or(default.scrape_timeout_ms).min(scrape_interval_ms),
            scrape_protocols: protocols(self.scrape_protocols, &path.key("scrape_protocols"), errors),
            evaluation_interval_ms: evaluation.unwrap_or(default.evaluation_interval_ms),
            rule_query_offset_ms: offset.unwrap_or(0),
            external_labels: external_labels(self.external_labels, path, name_validation, sources, errors),
            limits,
            name_validation,
            escaping: escaping.unwrap_or_else(|| default_escaping(name_validation)),
            extra_scrape_metrics: self.limits.extra_scrape_metrics.flatten().unwrap_or(false),
            histograms: HistogramRules {
                native: self.limits.scrape_native_histograms.flatten().unwrap_or(false),
                always_classic: self.limits.always_scrape_classic_histograms.flatten().unwrap_or(false),
                classic_to_custom: self.limits.convert_classic_histograms_to_nhcb.flatten().unwrap_or(false),
                ..HistogramRules::default()
            },
            failure_log: log_file(self.scrape_failure_log_file, sources),
            query_log: log_file(self.query_log_file, sources),
            query_cost: QueryCost {
                series_max: self.query_max_series.filter(|max| *max > 0),
                samples_read_max: self.query_max_samples_read.filter(|max| *max > 0),
                duration_max_ms: duration,
            },
        }
    }

    fn limits(&self, path: &KeyPath, errors: &mut ConfigErrors) -> ScrapeLimits {
        let path = path.key("body_size_limit");
        let body = errors.size(&path, self.limits.body_size_limit.as_ref());
        ScrapeLimits {
            body_size_bytes: body.unwrap_or(0),
            samples: self.limits.sample_limit.unwrap_or(0),
            labels: self.limits.label_limit.unwrap_or(0),
            label_name_length: self.limits.label_name_length_limit.unwrap_or(0),
            label_value_length: self.limits.label_value_length_limit.unwrap_or(0),
            targets: self.limits.target_limit.unwrap_or(0),
            dropped_targets_kept: self.limits.keep_dropped_targets.unwrap_or(0),
        }
    }
}

/// Returns the path of a log file; an empty name means no file.
pub(crate) fn log_file(given: Option<SpannedText>, sources: ValueSources<'_>) -> Option<PathBuf> {
    let file = given.map(|file| file.value).filter(|file| !file.is_empty())?;
    Some(sources.base_dir.join(file))
}

/// Returns how names are escaped when only the validation is configured.
pub(crate) fn default_escaping(validation: NameValidation) -> EscapingScheme {
    match validation {
        NameValidation::Utf8 => EscapingScheme::AllowUtf8,
        NameValidation::Legacy => EscapingScheme::Underscores,
    }
}

/// Reads a duration that means "not given" when it is zero.
pub(crate) fn positive_duration(
    errors: &mut ConfigErrors,
    path: &KeyPath,
    value: Option<&SpannedText>,
) -> Option<u64> {
    errors.duration(path, value).filter(|ms| *ms > 0)
}

/// Reads a list of protocols; `None` when it is not given or empty.
pub(crate) fn protocols(
    raw: Option<Vec<SpannedText>>,
    path: &KeyPath,
    errors: &mut ConfigErrors,
) -> Option<Vec<ScrapeProtocol>> {
    let mut protocols = Vec::new();
    for (index, text) in raw.into_iter().flatten().enumerate() {
        let path = path.index(index);
        let Some(protocol) = errors.convert(&path, Some(&text), str::parse::<ScrapeProtocol>) else {
            continue;
        };
        if protocols.contains(&protocol) {
            errors.at(&path, &text, format!("duplicated protocol {}", protocol.as_str()));
        } else {
            protocols.push(protocol);
        }
    }
    (!protocols.is_empty()).then_some(protocols)
}

fn external_labels(
    raw: Option<labels::RawLabels>,
    path: &KeyPath,
    validation: NameValidation,
    sources: ValueSources<'_>,
    errors: &mut ConfigErrors,
) -> BTreeMap<String, String> {
    let path = path.key("external_labels");
    let mut external = labels::check(raw, validation, &path, errors);
    for (name, value) in &mut external {
        let (expanded, unset) = labels::expand(value, sources.variable);
        for variable in unset {
            errors.warn(format!("global.external_labels.{name}: empty environment variable {variable}"));
        }
        *value = expanded;
    }
    external.retain(|_, value| !value.is_empty());
    external
}
