//! The effective configuration: the file's values without secrets, plus the defaults that tools look for.

use std::collections::BTreeMap;

use model::time::format_duration_ms;

use crate::schema::{Redact, RedactedValue};
use crate::{Config, ScrapeConfig};

/// A configuration for display.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RedactedConfig {
    /// The file, as YAML.
    pub yaml: String,
    /// Each scrape job by its name, as YAML; also those of further files.
    pub jobs: BTreeMap<String, String>,
}

/// The values that a configuration was read from.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct RedactedFile {
    pub(crate) file: RedactedValue,
    /// Each scrape job by its name; also those of further files.
    pub jobs: BTreeMap<String, RedactedValue>,
}

impl RedactedFile {
    /// `text` is what the values were read from.
    pub(crate) fn new(mut file: RedactedValue, text: &str) -> Self {
        let jobs_of =
            |file: &RedactedValue| file.at("scrape_configs").map_or(&[][..], RedactedValue::items).to_vec();
        let names: Vec<_> = jobs_of(&file).iter().map(|job| job_name(job).cloned()).collect();
        file.hide_aliased(text);
        let jobs = names.into_iter().zip(jobs_of(&file)).filter_map(|(name, job)| Some((name?, job)));
        Self { jobs: jobs.collect(), file }
    }
}

impl<D> Config<D> {
    /// Returns the configuration with its defaults, for display and for tools.
    pub fn in_force(&self) -> RedactedConfig {
        self.in_force_with(|_| {})
    }

    /// Like [`Config::in_force`], after a change of the file's values.
    pub(crate) fn in_force_with(&self, change: impl FnOnce(&mut RedactedValue)) -> RedactedConfig {
        let RedactedFile { mut file, mut jobs } = self.redacted.clone();
        change(&mut file);
        for (key, value) in [
            ("global.scrape_interval", self.global.scrape_interval_ms),
            ("global.scrape_timeout", self.global.scrape_timeout_ms),
            ("global.evaluation_interval", self.global.evaluation_interval_ms),
        ] {
            file.set_default(key, format_duration_ms(value).redacted());
        }
        for config in &self.scrape_configs {
            if let Some(job) = jobs.get_mut(&config.job_name) {
                add_defaults(job, config);
            }
        }
        if let RedactedValue::List(own) = file.entry("scrape_configs") {
            *own = own.iter().filter_map(|job| jobs.get(job_name(job)?).cloned()).collect();
        }
        RedactedConfig {
            yaml: file.to_yaml(),
            jobs: jobs.into_iter().map(|(name, job)| (name, job.to_yaml())).collect(),
        }
    }
}

fn job_name(job: &RedactedValue) -> Option<&String> {
    if let RedactedValue::Text(name) = job.at("job_name")? { Some(name) } else { None }
}

fn add_defaults<D>(job: &mut RedactedValue, config: &ScrapeConfig<D>) {
    let protocols = config.scrape_protocols.iter().map(|protocol| protocol.as_str().redacted());
    for (key, value) in [
        ("honor_timestamps", config.honor_timestamps.redacted()),
        ("track_timestamps_staleness", config.track_timestamps_staleness.redacted()),
        ("scrape_interval", format_duration_ms(config.scrape_interval_ms).redacted()),
        ("scrape_timeout", format_duration_ms(config.scrape_timeout_ms).redacted()),
        ("scrape_protocols", RedactedValue::List(protocols.collect())),
        ("metrics_path", config.metrics_path.redacted()),
        ("scheme", config.scheme.as_str().redacted()),
        ("enable_compression", config.enable_compression.redacted()),
        ("metric_name_escaping_scheme", config.escaping.as_str().redacted()),
    ] {
        job.set_default(key, value);
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::*;
    use crate::{ValueSources, YamlTree};

    fn in_force(text: &str) -> RedactedConfig {
        let sources = ValueSources { base_dir: Path::new("/"), variable: &|_| None };
        crate::parse(text, sources).expect(text).in_force()
    }

    #[test]
    fn defaults_are_shown() {
        let global = "global:\n  scrape_interval: 1m\n  scrape_timeout: 10s\n  evaluation_interval: 1m\n";
        for text in ["", "{}", "global:\n", "global: {scrape_interval: }\n"] {
            assert_eq!(in_force(text).yaml, global, "{text:?}");
        }
        let text = "rule_files: []\n\"global\": {scrape_interval: 15s, external_labels: {version: 1.10, a: \"x: #y\"}}\n\
                    scrape_configs:\n- job_name: 'app'\n  basic_auth: {username: u, password: p}\n  static_configs:\n    \
                    - targets: [\"a:1\", b]\n      labels: {l: x}\n";
        let expected = "global:\n  scrape_interval: 15s\n  external_labels:\n    version: '1.10'\n    a: \"x: #y\"\n  scrape_timeout: 10s\n  \
                        evaluation_interval: 1m\nrule_files: []\nscrape_configs:\n- job_name: 'app'\n  basic_auth:\n    username: u\n    \
                        password: <secret>\n  static_configs:\n  - targets:\n    - \"a:1\"\n    - b\n    labels:\n      l: x\n  \
                        honor_timestamps: true\n  track_timestamps_staleness: false\n  scrape_interval: 15s\n  scrape_timeout: 10s\n  \
                        scrape_protocols: [OpenMetricsText1.0.0, OpenMetricsText0.0.1, PrometheusText1.0.0, PrometheusText0.0.4]\n  \
                        metrics_path: /metrics\n  scheme: http\n  enable_compression: true\n  \
                        metric_name_escaping_scheme: allow-utf-8\n  follow_redirects: true\n  enable_http2: true\n";
        let redacted = in_force(text);
        assert_eq!(
            YamlTree::from_yaml(&redacted.yaml).expect("YAML"),
            YamlTree::from_yaml(expected).expect("YAML")
        );
        assert!(redacted.jobs["app"].contains("metrics_path: /metrics"), "{}", redacted.jobs["app"]);
    }

    #[test]
    fn protobuf_is_preferred_and_shown_where_no_formats_are_named() {
        let first_formats = |text: &str| {
            let sources = ValueSources { base_dir: Path::new("/"), variable: &|_| None };
            let mut config = crate::parse(text, sources).expect(text);
            config.prefer_protobuf();
            let shown = crate::parse(&config.in_force().yaml, sources).expect(text).scrape_configs;
            assert_eq!(shown, config.scrape_configs);
            shown.iter().map(|job| job.scrape_protocols[0].as_str()).collect::<Vec<_>>()
        };
        let jobs =
            "scrape_configs: [{job_name: a}, {job_name: b, scrape_protocols: [PrometheusText0.0.4]}]\n";
        assert_eq!(first_formats(jobs), ["PrometheusProto", "PrometheusText0.0.4"]);
        let with_global = format!("global: {{scrape_protocols: [OpenMetricsText1.0.0]}}\n{jobs}");
        assert_eq!(first_formats(&with_global), ["OpenMetricsText1.0.0", "PrometheusText0.0.4"]);
    }

    #[test]
    fn what_is_shown_means_the_same() {
        let text = "global: {scrape_interval: 30s}\nscrape_configs:\n  - &job\n    job_name: a\n    relabel_configs:\n      - source_labels: [x]\n        \
                    regex: \"a,b\"\n        target_label: y\n  - job_name: b\n    static_configs: [{targets: [c]}]\n    params:\n      match[]:\n        \
                    - |\n          {a=\"b\"}\n";
        let sources = ValueSources { base_dir: Path::new("/"), variable: &|_| None };
        let parse =
            |text: &str| crate::parse(text, sources).unwrap_or_else(|error| panic!("{error}\n{text}"));
        let written = parse(text);
        assert_eq!(parse(&written.in_force().yaml).scrape_configs, written.scrape_configs);
    }
}
