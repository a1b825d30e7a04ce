//! Metrics of remote write, with Prometheus's names where it has them.

use config::RemoteWrite;
use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use service::{AlarmInputs, MetricsRegistry};

/// Label for the receiver; bounded by the configuration.
#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
pub(super) struct RemoteLabel {
    remote_name: String,
    url: String,
}

impl RemoteLabel {
    pub(super) fn from_config(config: &RemoteWrite) -> Self {
        Self { remote_name: config.name.clone(), url: config.url.to_string() }
    }
}

service::metrics! {
    /// Metrics with a label for the receiver.
    pub(super) struct RemoteMetrics {
        /// Samples sent to remote storage
        sent: Family<RemoteLabel, Counter> = "prometheus_remote_storage_samples",
        /// Samples that remote storage refused permanently
        failed: Family<RemoteLabel, Counter> = "prometheus_remote_storage_samples_failed",
        /// Samples dropped without being sent, usually because the queue was full
        dropped: Family<RemoteLabel, Counter> = "prometheus_remote_storage_samples_dropped",
        /// Samples retried after a failure
        retried: Family<RemoteLabel, Counter> = "prometheus_remote_storage_samples_retried",
        /// Samples waiting to be sent
        pending: Family<RemoteLabel, Gauge> = "prometheus_remote_storage_samples_pending",
        /// Requests in flight
        shards: Family<RemoteLabel, Gauge> = "prometheus_remote_storage_shards",
        /// Memory of the samples waiting to be sent
        bytes: Family<RemoteLabel, Gauge> = "norn_remote_write_queue_bytes",
        /// Memory that waiting samples may take
        bytes_max: Family<RemoteLabel, Gauge> = "norn_remote_write_queue_limit_bytes",
        /// Time until the queue is full if nothing is sent, at the rate of the last five minutes
        remaining_seconds: Family<RemoteLabel, Gauge> = "norn_remote_write_queue_remaining_seconds",
        alarm_inputs: AlarmInputs,
    }
}

/// Metrics of one receiver. Samples, histograms and exemplars are counted in the same way.
pub(super) struct ReceiverMetrics {
    /// Acknowledged as stored.
    pub(super) sent: Counter,
    /// Refused permanently by the receiver.
    failed: Counter,
    /// Never sent; the log has the reason.
    dropped: Counter,
    /// To be sent again.
    pub(super) retried: Counter,
    /// Items in the queue.
    pub(super) pending: Gauge,
    /// Requests in flight.
    pub(super) shards: Gauge,
    /// Memory of the items in the queue.
    pub(super) bytes: Gauge,
    pub(super) bytes_max: Gauge,
    /// Time until the queue is full if nothing is sent.
    pub(super) remaining_seconds: Gauge,
    label: RemoteLabel,
    alarm_inputs: AlarmInputs,
}

impl ReceiverMetrics {
    /// Counts samples that the receiver refused permanently.
    pub(super) fn count_failed(&self, samples: u64) {
        self.count_loss("prometheus_remote_storage_samples_failed_total", samples);
        self.failed.inc_by(samples);
    }

    /// Counts samples that are never sent, and returns how many were dropped before them.
    pub(super) fn count_dropped(&self, samples: u64) -> u64 {
        self.count_loss("prometheus_remote_storage_samples_dropped_total", samples);
        self.dropped.inc_by(samples)
    }

    fn count_loss(&self, metric: &'static str, samples: u64) {
        let RemoteLabel { remote_name, url } = &self.label;
        self.alarm_inputs.count_loss(metric, &[("remote_name", remote_name), ("url", url)], samples);
    }
}

impl RemoteMetrics {
    /// Creates the metrics, registers them, and connects them to the process's alarms.
    pub(super) fn new(registry: &MetricsRegistry) -> Self {
        let metrics = Self { alarm_inputs: registry.alarm_inputs(), ..Self::default() };
        registry.register(|registry| metrics.register(registry));
        metrics
    }

    /// Removes the gauges of a receiver that is gone. Its counters stay, so that its last losses are seen.
    pub(super) fn remove_gauges(&self, label: &RemoteLabel) {
        for family in [&self.pending, &self.shards, &self.bytes, &self.bytes_max, &self.remaining_seconds] {
            family.remove(label);
        }
    }

    pub(super) fn for_receiver(&self, label: &RemoteLabel) -> ReceiverMetrics {
        ReceiverMetrics {
            sent: self.sent.get_or_create_owned(label),
            failed: self.failed.get_or_create_owned(label),
            dropped: self.dropped.get_or_create_owned(label),
            retried: self.retried.get_or_create_owned(label),
            pending: self.pending.get_or_create_owned(label),
            shards: self.shards.get_or_create_owned(label),
            bytes: self.bytes.get_or_create_owned(label),
            bytes_max: self.bytes_max.get_or_create_owned(label),
            remaining_seconds: self.remaining_seconds.get_or_create_owned(label),
            label: label.clone(),
            alarm_inputs: self.alarm_inputs.clone(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn losses_reach_the_alarms_under_the_names_of_their_series() {
        let registry = MetricsRegistry::default();
        let label = RemoteLabel { remote_name: "0".to_owned(), url: "http://receiver.test/write".to_owned() };
        let metrics = RemoteMetrics::new(&registry).for_receiver(&label);
        metrics.sent.inc_by(100);
        metrics.count_dropped(5);
        metrics.count_failed(7);
        let losses = registry.alarm_inputs().take_losses();
        assert_eq!(losses.values().copied().collect::<Vec<_>>(), [5, 7]);
        for (series, samples) in losses {
            assert!(registry.encode().contains(&format!("\n{series} {samples}\n")), "{series}");
        }
    }
}
