//! The senders' metrics, with Prometheus's names (`notifier/metric.go`).

use config::HttpUrl;
use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::metrics::histogram::Histogram;

/// Seconds; Prometheus has a summary of the same name.
const LATENCY_BUCKETS: [f64; 7] = [0.005, 0.025, 0.1, 0.5, 2.0, 10.0, 60.0];

/// One Alertmanager by its URL; bounded by the configuration and discovery.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, EncodeLabelSet)]
struct AlertmanagerLabel {
    alertmanager: String,
}

service::metrics! {
    /// The metrics of all senders.
    pub(crate) struct SendersMetrics in "prometheus_notifications" {
        /// Total number of alerts sent.
        sent: Family<AlertmanagerLabel, Counter> = "sent",
        /// Total number of sent alerts affected by errors.
        errors: Family<AlertmanagerLabel, Counter> = "errors",
        /// Total number of alerts dropped due to errors when sending to Alertmanager.
        dropped: Family<AlertmanagerLabel, Counter> = "dropped",
        /// Latency quantiles for sending alert notifications.
        latency: Family<AlertmanagerLabel, Histogram> = "latency_seconds"
            => Family::new_with_constructor(|| Histogram::new(LATENCY_BUCKETS)),
        /// The number of alert notifications in the queue.
        waiting: Family<AlertmanagerLabel, Gauge> = "queue_length",
        /// The capacity of the alert notifications queue.
        capacity: Family<AlertmanagerLabel, Gauge> = "queue_capacity",
        /// The number of alertmanagers discovered and active.
        pub(super) alertmanagers: Gauge = "alertmanagers_discovered",
    }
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
