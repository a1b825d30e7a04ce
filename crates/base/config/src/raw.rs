//! The file as serde reads it: every key of Prometheus 3.16, nothing checked beyond its type.
//!
//! `D` stands for the keys `*_sd_configs`. The sections of `norn` are beside their checks.

mod alerting;
mod http_client;
mod otlp;
mod remote_read;
mod remote_write;
mod rule_tests;
mod rules;
mod scrape;
mod storage;
#[cfg(test)]
mod tests;
mod tracing;
mod web;

pub(crate) use alerting::{Alerting, Alertmanagers};
pub(crate) use http_client::{Authorization, BasicAuth, HttpHeader, Oauth2, RawProxy};
pub use http_client::{HttpKeys, Sigv4, TlsConfig};
pub(crate) use otlp::Otlp;
pub(crate) use remote_read::RemoteRead;
pub(crate) use remote_write::{Queue, RemoteWrite};
pub(crate) use rule_tests::{AlertCase, QueryCase, RuleTest, RuleTestFile};
pub(crate) use rules::{Group, NamespaceFile, Rule, RuleFile};
pub(crate) use scrape::{Relabel, Scrape, StaticGroup};
pub(crate) use storage::Storage;
pub(crate) use tracing::Tracing;
pub(crate) use web::{RateLimit, TlsServer, WebFile};

use crate::check::SpannedText;
use crate::labels::RawLabels;
use crate::norn::NornKeys;
use crate::section;

section! {
    /// The whole file.
    File<D> {
        read {
            global: Global,
            rule_files: Vec<SpannedText>,
            scrape_configs: Vec<Option<Scrape<D>>>,
            scrape_config_files: Vec<SpannedText>,
            alerting: Alerting<D>,
            storage: Storage,
            remote_write: Vec<Option<RemoteWrite>>,
            remote_read: Vec<Option<RemoteRead>>,
            tracing: Tracing,
            otlp: Otlp,
            runtime: Runtime,
            norn: NornKeys,
        }
    }
}

section! {
    /// Keys of `runtime`.
    Runtime {
        read { log_level: SpannedText, }
        ignored { gogc, }
    }
}

section! {
    /// Keys of `global`.
    Global {
        read {
            scrape_interval: SpannedText,
            scrape_timeout: SpannedText,
            scrape_protocols: Vec<SpannedText>,
            evaluation_interval: SpannedText,
            rule_query_offset: SpannedText,
            scrape_failure_log_file: SpannedText,
            query_log_file: SpannedText,
            external_labels: RawLabels,
            query_max_series: u64,
            query_max_samples_read: u64,
            query_max_duration: SpannedText,
        }
        shared { limits: LimitKeys, }
    }
}

section! {
    /// A file that `scrape_config_files` names.
    ScrapeFile<D> { scrape_configs: Vec<Option<Scrape<D>>>, }
}

section! {
    /// The keys that a scrape job inherits from `global`.
    LimitKeys {
        body_size_limit: SpannedText,
        sample_limit: u64,
        label_limit: u64,
        label_name_length_limit: u64,
        label_value_length_limit: u64,
        target_limit: u64,
        keep_dropped_targets: u64,
        metric_name_validation_scheme: SpannedText,
        metric_name_escaping_scheme: SpannedText,
        extra_scrape_metrics: Option<bool>,
        scrape_native_histograms: Option<bool>,
        always_scrape_classic_histograms: Option<bool>,
        convert_classic_histograms_to_nhcb: Option<bool>,
    }
}
