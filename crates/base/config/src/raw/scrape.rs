//! One entry of `scrape_configs`.

use super::{HttpKeys, LimitKeys, section};
use crate::check::SpannedText;
use crate::labels::RawLabels;
use crate::schema::Parameters;

section! {
    /// A scrape configuration.
    Scrape<D> {
        read {
            job_name: SpannedText,
            scrape_interval: SpannedText,
            scrape_timeout: SpannedText,
            scrape_protocols: Vec<SpannedText>,
            fallback_scrape_protocol: SpannedText,
            metrics_path: SpannedText,
            honor_labels: bool,
            honor_timestamps: bool,
            track_timestamps_staleness: bool,
            native_histogram_bucket_limit: u64,
            native_histogram_min_bucket_factor: f64,
            scheme: SpannedText,
            scrape_failure_log_file: SpannedText,
            params: Parameters<Vec<SpannedText>>,
            enable_compression: bool,
            relabel_configs: Vec<Option<Relabel>>,
            metric_relabel_configs: Vec<Option<Relabel>>,
            static_configs: Vec<Option<StaticGroup>>,
        }
        shared { discoveries: D, http: HttpKeys, limits: LimitKeys, }
    }
}

section! {
    /// One group of `static_configs`.
    StaticGroup {
        targets: Vec<SpannedText>,
        labels: RawLabels,
    }
}

section! {
    /// One relabeling rule.
    Relabel {
        source_labels: Vec<SpannedText>,
        separator: SpannedText,
        regex: SpannedText,
        modulus: u64,
        target_label: SpannedText,
        replacement: SpannedText,
        action: SpannedText,
    }
}
