//! The senders' metrics, with Prometheus's names (`notifier/metric.go`).

use config::HttpUrl;
use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::metrics::histogram::Histogram;
use prometheus_client::registry::Registry;

/// Seconds; Prometheus has a summary of the same name.
const LATENCY_BUCKETS: [f64; 7] = [0.005, 0.025, 0.1, 0.5, 2.0, 10.0, 60.0];

/// One Alertmanager by its URL; bounded by the configuration and discovery.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, EncodeLabelSet)]
struct AlertmanagerLabel {
    alertmanager: String,
}

/// The metrics of all senders.
#[derive(Clone)]
pub(crate) struct SendersMetrics {
    sent: Family<AlertmanagerLabel, Counter>,
    errors: Family<AlertmanagerLabel, Counter>,
    dropped: Family<AlertmanagerLabel, Counter>,
    latency: Family<AlertmanagerLabel, Histogram, fn() -> Histogram>,
    waiting: Family<AlertmanagerLabel, Gauge>,
    capacity: Family<AlertmanagerLabel, Gauge>,
    pub(super) alertmanagers: Gauge,
}

/// One sender's handles.
pub(super) struct SenderMetrics {
    pub(super) sent: Counter,
    pub(super) errors: Counter,
    pub(super) dropped: Counter,
    pub(super) latency: Histogram,
    pub(super) waiting: Gauge,
    pub(super) capacity: Gauge,
}

impl SendersMetrics {
    pub(crate) fn register(registry: &mut Registry) -> Self {
        let metrics = Self {
            sent: Family::default(),
            errors: Family::default(),
            dropped: Family::default(),
            latency: Family::new_with_constructor(|| Histogram::new(LATENCY_BUCKETS)),
            waiting: Family::default(),
            capacity: Family::default(),
            alertmanagers: Gauge::default(),
        };
        let registry = registry.sub_registry_with_prefix("prometheus_notifications");
        registry.register("sent", "Total number of alerts sent.", metrics.sent.clone());
        registry.register(
            "errors",
            "Total number of sent alerts affected by errors.",
            metrics.errors.clone(),
        );
        registry.register(
            "dropped",
            "Total number of alerts dropped due to errors when sending to Alertmanager.",
            metrics.dropped.clone(),
        );
        registry.register(
            "latency_seconds",
            "Latency quantiles for sending alert notifications.",
            metrics.latency.clone(),
        );
        registry.register(
            "queue_length",
            "The number of alert notifications in the queue.",
            metrics.waiting.clone(),
        );
        registry.register(
            "queue_capacity",
            "The capacity of the alert notifications queue.",
            metrics.capacity.clone(),
        );
        registry.register(
            "alertmanagers_discovered",
            "The number of alertmanagers discovered and active.",
            metrics.alertmanagers.clone(),
        );
        metrics
    }

    /// Counts alerts that were dropped before any Alertmanager was known.
    pub(super) fn count_dropped_early(&self, alerts: u64) {
        if alerts > 0 {
            self.dropped.get_or_create(&AlertmanagerLabel::default()).inc_by(alerts);
        }
    }

    /// Resolves the handles of one sender.
    pub(super) fn sender(&self, url: &HttpUrl) -> SenderMetrics {
        let label = AlertmanagerLabel { alertmanager: url.to_string() };
        SenderMetrics {
            sent: self.sent.get_or_create(&label).clone(),
            errors: self.errors.get_or_create(&label).clone(),
            dropped: self.dropped.get_or_create(&label).clone(),
            latency: self.latency.get_or_create(&label).clone(),
            waiting: self.waiting.get_or_create(&label).clone(),
            capacity: self.capacity.get_or_create(&label).clone(),
        }
    }

    /// Removes the metrics of an Alertmanager that is gone.
    pub(super) fn forget(&self, url: &HttpUrl) {
        let label = AlertmanagerLabel { alertmanager: url.to_string() };
        for counts in [&self.sent, &self.errors, &self.dropped] {
            counts.remove(&label);
        }
        self.latency.remove(&label);
        for sizes in [&self.waiting, &self.capacity] {
            sizes.remove(&label);
        }
    }
}
