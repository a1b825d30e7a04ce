//! Metrics of the scraper, with Prometheus's names where it has one.

use model::time::format_duration_ms;
use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::metrics::histogram::Histogram;
use service::{AlarmInputs, MetricsRegistry};
use storage::AppendOutcome;

use crate::ScraperError;

/// Bounds of the measured intervals, in seconds.
const INTERVAL_BUCKETS: [f64; 12] = [0.1, 0.5, 1.0, 2.0, 5.0, 10.0, 15.0, 30.0, 60.0, 120.0, 300.0, 600.0];

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct IntervalLabels {
    interval: String,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct JobLabels {
    scrape_job: String,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct DiscoveryLabels {
    name: &'static str,
    config: String,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct DropLabels {
    reason: &'static str,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct TrafficLabels {
    target_zone: &'static str,
}

/// Why scraped samples were dropped.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum DropReason {
    /// The queue was full.
    BufferFull,
    /// The samples waited too long in the queue.
    TooOld,
    /// The append failed permanently.
    Refused,
    /// The scraper stopped before they were appended.
    Ended,
    /// Their series are new, and there is no memory for more.
    NoRoom,
}

impl DropReason {
    pub(crate) fn as_str(self) -> &'static str {
        match self {
            Self::BufferFull => "buffer_full",
            Self::TooOld => "too_old",
            Self::Refused => "refused",
            Self::Ended => "ended",
            Self::NoRoom => "series_memory",
        }
    }
}

service::metrics! {
    /// All metrics of a scraper.
    pub(crate) struct ScraperMetrics {
        /// Scraped samples that norn.dropped_series has left out
        pub(crate) dropped_by_list: Counter = "norn_scrape_dropped_series_samples",
        /// Actual intervals between scrapes
        interval_length: Family<IntervalLabels, Histogram> = "prometheus_target_interval_length_seconds"
            => Family::new_with_constructor(|| Histogram::new(INTERVAL_BUCKETS)),
        /// Current number of targets of a job that this scraper owns
        pool_targets: Family<JobLabels, Gauge> = "prometheus_target_scrape_pool_targets",
        /// Current number of discovered targets
        discovered: Family<DiscoveryLabels, Gauge> = "prometheus_sd_discovered_targets",
        /// Scrapes that hit the body size limit
        body_limit: Counter = "prometheus_target_scrapes_exceeded_body_size_limit",
        /// Scrapes that hit the sample limit
        sample_limit: Counter = "prometheus_target_scrapes_exceeded_sample_limit",
        /// Scrapes that hit the limit on buckets of native histograms
        bucket_limit: Counter = "prometheus_target_scrapes_exceeded_native_histogram_bucket_limit",
        /// Scrapes that hit the label limits
        label_limit: Counter = "prometheus_target_scrape_pool_exceeded_label_limits",
        /// Scrapes of jobs with more targets than allowed
        target_limit: Counter = "prometheus_target_scrape_pool_exceeded_target_limit",
        /// Samples refused for a duplicate timestamp with a different value
        duplicate: Counter = "prometheus_target_scrapes_sample_duplicate_timestamp",
        /// Samples refused because they were out of order
        out_of_order: Counter = "prometheus_target_scrapes_sample_out_of_order",
        /// Samples refused because they were too old or too new
        out_of_bounds: Counter = "prometheus_target_scrapes_sample_out_of_bounds",
        /// Samples refused by a limit on series
        over_limit: Counter = "norn_scraper_samples_over_limit",
        /// Scraped samples that were never appended
        dropped: Family<DropLabels, Counter> = "norn_scraper_samples_dropped",
        /// Bytes of scrape responses as they were sent, by whether the target is in this scraper's zone
        response_bytes: Family<TrafficLabels, Counter> = "norn_scraper_response_bytes",
        /// Whether targets are scraped from their own zones
        pub(crate) zone_aware: Gauge = "norn_scraper_zone_aware",
        /// Targets that this scraper knows and that no scraper has scraped for a while
        pub(crate) unscraped: Gauge = "norn_scraper_unscraped_targets",
        /// Samples waiting to be appended
        pub(crate) waiting_samples: Gauge = "norn_scraper_waiting_samples",
        /// Scrapes skipped or discarded because another scraper may have had their targets
        pub(crate) fenced: Counter = "norn_scraper_fenced_scrapes",
        /// Targets whose series got their staleness markers too early, or not at all, after a removal or a takeover
        pub(crate) failed_endings: Counter = "norn_scraper_series_endings_failed",
        alarm_inputs: AlarmInputs,
    }
}

impl ScraperMetrics {
    /// Creates the metrics, registers them, and connects them to the process's alarms.
    pub(crate) fn new(registry: &MetricsRegistry) -> Self {
        let metrics = Self { alarm_inputs: registry.alarm_inputs(), ..Self::default() };
        registry.register(|registry| metrics.register(registry));
        metrics
    }

    /// Records the time between the starts of two scrapes.
    pub(crate) fn observe_interval(&self, interval_ms: u64, actual_seconds: f64) {
        let labels = IntervalLabels { interval: format_duration_ms(interval_ms) };
        self.interval_length.get_or_create(&labels).observe(actual_seconds);
    }

    /// Sets the numbers of discovered and owned targets of a job.
    pub(crate) fn set_targets(&self, job: &str, discovered: usize, owned: usize) {
        let labels = DiscoveryLabels { name: "scrape", config: job.to_owned() };
        self.discovered.get_or_create(&labels).set(discovered as i64);
        self.pool_targets.get_or_create(&JobLabels { scrape_job: job.to_owned() }).set(owned as i64);
    }

    /// Removes the metrics of jobs that are no longer configured.
    pub(crate) fn forget_jobs(&self) {
        self.discovered.clear();
        self.pool_targets.clear();
    }

    pub(crate) fn count_failure(&self, error: &ScraperError) {
        let counter = match error {
            ScraperError::BodyTooLarge | ScraperError::BodyExceedsMemory(_) => &self.body_limit,
            ScraperError::SampleLimit => &self.sample_limit,
            ScraperError::BucketLimit => &self.bucket_limit,
            ScraperError::LabelLimit(_) => &self.label_limit,
            ScraperError::TargetLimit { .. } => &self.target_limit,
            _ => return,
        };
        counter.inc();
    }

    /// Counts the body of a response, given the zones of this scraper and of the target.
    pub(crate) fn count_bytes(&self, own_zone: &str, zone: &str, bytes: usize) {
        let target_zone = match (own_zone, zone) {
            ("", _) | (_, "") => "unknown",
            _ if own_zone == zone => "same",
            _ => "other",
        };
        self.response_bytes.get_or_create(&TrafficLabels { target_zone }).inc_by(bytes as u64);
    }

    /// Counts duplicate samples in a response.
    pub(crate) fn count_repeated(&self, samples: u64) {
        self.duplicate.inc_by(samples);
    }

    pub(crate) fn count_outcome(&self, outcome: &AppendOutcome) {
        self.duplicate.inc_by(outcome.conflicting);
        self.out_of_order.inc_by(outcome.out_of_order);
        self.out_of_bounds.inc_by(outcome.too_old + outcome.too_new);
        self.over_limit.inc_by(outcome.over_limit);
    }

    pub(crate) fn count_dropped(&self, reason: DropReason, samples: usize) {
        let reason = reason.as_str();
        self.dropped.get_or_create(&DropLabels { reason }).inc_by(samples as u64);
        self.alarm_inputs.count_loss(
            "norn_scraper_samples_dropped_total",
            &[("reason", reason)],
            samples as u64,
        );
    }
}
