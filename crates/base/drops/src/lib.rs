//! The list `norn.dropped_series`. Pure.
//!
//! Scrapers and ingesters ask the [`DropList`] about each series. Queriers ask it about each selector, which `overlap` compares
//! with an entry without looking at any series.

mod list;
mod overlap;

pub use list::{DropEntry, DropList, InvalidEntry};
pub use overlap::{Overlap, find_overlap, may_share_series, names_metrics};

/// The key of the list. Rulers recognize the warnings about it by this text.
pub const SETTING: &str = "norn.dropped_series";

/// The metrics outside `norn_*` that say whether scrapes and alerts work, or that the chart's own rules read.
const PROTECTED_METRICS: [&str; 10] = [
    "ALERTS",
    "ALERTS_FOR_STATE",
    "prometheus_config_last_reload_successful",
    "prometheus_remote_storage_samples_dropped_total",
    "prometheus_remote_storage_shards",
    "scrape_duration_seconds",
    "scrape_samples_post_metric_relabeling",
    "scrape_samples_scraped",
    "scrape_series_added",
    "up",
];

/// Returns whether no entry drops a metric.
pub fn is_protected(metric: &str) -> bool {
    metric.starts_with("norn_") || PROTECTED_METRICS.contains(&metric)
}
