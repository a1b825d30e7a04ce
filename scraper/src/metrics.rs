//! Metrics of the scraper, with Prometheus's names where it has one.

use model::time::format_duration_ms;
use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::metrics::histogram::Histogram;
use prometheus_client::registry::Registry;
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

/// All metrics of a scraper.
#[derive(Clone)]
pub(crate) struct ScraperMetrics {
    interval_length: Family<IntervalLabels, Histogram, fn() -> Histogram>,
    pool_targets: Family<JobLabels, Gauge>,
    discovered: Family<DiscoveryLabels, Gauge>,
    body_limit: Counter,
    sample_limit: Counter,
    bucket_limit: Counter,
    label_limit: Counter,
    target_limit: Counter,
    duplicate: Counter,
    out_of_order: Counter,
    out_of_bounds: Counter,
    over_limit: Counter,
    dropped: Family<DropLabels, Counter>,
    response_bytes: Family<TrafficLabels, Counter>,
    pub(crate) zone_aware: Gauge,
    pub(crate) waiting_samples: Gauge,
    pub(crate) fenced: Counter,
    pub(crate) failed_endings: Counter,
}

impl ScraperMetrics {
    pub(crate) fn register(registry: &mut Registry) -> Self {
        let new_histogram: fn() -> Histogram = || Histogram::new(INTERVAL_BUCKETS);
        let metrics = Self {
            interval_length: Family::new_with_constructor(new_histogram),
            pool_targets: Family::default(),
            discovered: Family::default(),
            body_limit: Counter::default(),
            sample_limit: Counter::default(),
            bucket_limit: Counter::default(),
            label_limit: Counter::default(),
            target_limit: Counter::default(),
            duplicate: Counter::default(),
            out_of_order: Counter::default(),
            out_of_bounds: Counter::default(),
            over_limit: Counter::default(),
            dropped: Family::default(),
            response_bytes: Family::default(),
            zone_aware: Gauge::default(),
            waiting_samples: Gauge::default(),
            fenced: Counter::default(),
            failed_endings: Counter::default(),
        };
        metrics.register_prometheus(registry);
        metrics.register_own(registry);
        metrics
    }

    fn register_prometheus(&self, registry: &mut Registry) {
        registry.register(
            "prometheus_target_interval_length_seconds",
            "Actual intervals between scrapes",
            self.interval_length.clone(),
        );
        registry.register(
            "prometheus_target_scrape_pool_targets",
            "Current number of targets of a job that this scraper owns",
            self.pool_targets.clone(),
        );
        registry.register(
            "prometheus_sd_discovered_targets",
            "Current number of discovered targets",
            self.discovered.clone(),
        );
        let counters = [
            ("exceeded_body_size_limit", "Scrapes that hit the body size limit", &self.body_limit),
            ("exceeded_sample_limit", "Scrapes that hit the sample limit", &self.sample_limit),
            (
                "exceeded_native_histogram_bucket_limit",
                "Scrapes that hit the limit on buckets of native histograms",
                &self.bucket_limit,
            ),
            (
                "sample_duplicate_timestamp",
                "Samples refused for a duplicate timestamp with a different value",
                &self.duplicate,
            ),
            ("sample_out_of_order", "Samples refused because they were out of order", &self.out_of_order),
            (
                "sample_out_of_bounds",
                "Samples refused because they were too old or too new",
                &self.out_of_bounds,
            ),
        ];
        for (name, help, counter) in counters {
            registry.register(format!("prometheus_target_scrapes_{name}"), help, counter.clone());
        }
        registry.register(
            "prometheus_target_scrape_pool_exceeded_label_limits",
            "Scrapes that hit the label limits",
            self.label_limit.clone(),
        );
        registry.register(
            "prometheus_target_scrape_pool_exceeded_target_limit",
            "Scrapes of jobs with more targets than allowed",
            self.target_limit.clone(),
        );
    }

    fn register_own(&self, registry: &mut Registry) {
        registry.register(
            "norn_scraper_series_endings_failed",
            "Targets whose series got their staleness markers too early, or not at all, after a removal or a takeover",
            self.failed_endings.clone(),
        );
        let registry = registry.sub_registry_with_prefix("norn_scraper");
        registry.register(
            "samples_dropped",
            "Scraped samples that were never appended",
            self.dropped.clone(),
        );
        registry.register(
            "samples_over_limit",
            "Samples refused by a limit on series",
            self.over_limit.clone(),
        );
        registry.register(
            "response_bytes",
            "Bytes of scrape responses as they were sent, by whether the target is in this scraper's zone",
            self.response_bytes.clone(),
        );
        registry.register(
            "zone_aware",
            "Whether targets are scraped from their own zones",
            self.zone_aware.clone(),
        );
        registry.register("waiting_samples", "Samples waiting to be appended", self.waiting_samples.clone());
        registry.register(
            "fenced_scrapes",
            "Scrapes skipped because the membership may have expired",
            self.fenced.clone(),
        );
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
        self.dropped.get_or_create(&DropLabels { reason: reason.as_str() }).inc_by(samples as u64);
    }
}
