//! Metrics of remote write, with Prometheus's names where it has them.

use config::RemoteWrite;
use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;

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

/// Metrics with a label for the receiver.
#[derive(Clone, Debug, Default)]
pub(super) struct RemoteMetrics {
    sent: Family<RemoteLabel, Counter>,
    failed: Family<RemoteLabel, Counter>,
    dropped: Family<RemoteLabel, Counter>,
    retried: Family<RemoteLabel, Counter>,
    pending: Family<RemoteLabel, Gauge>,
    shards: Family<RemoteLabel, Gauge>,
    bytes: Family<RemoteLabel, Gauge>,
    bytes_max: Family<RemoteLabel, Gauge>,
    remaining_seconds: Family<RemoteLabel, Gauge>,
}

/// Metrics of one receiver. Samples, histograms and exemplars are counted in the same way.
pub(super) struct ReceiverMetrics {
    /// Acknowledged as stored.
    pub(super) sent: Counter,
    /// Refused permanently by the receiver.
    pub(super) failed: Counter,
    /// Never sent; the log has the reason.
    pub(super) dropped: Counter,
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
}

impl RemoteMetrics {
    pub(super) fn register(registry: &mut Registry) -> Self {
        let metrics = Self::default();
        let own = registry.sub_registry_with_prefix("prometheus_remote_storage");
        own.register("samples", "Samples sent to remote storage", metrics.sent.clone());
        own.register(
            "samples_failed",
            "Samples that remote storage refused permanently",
            metrics.failed.clone(),
        );
        own.register(
            "samples_dropped",
            "Samples dropped without being sent, usually because the queue was full",
            metrics.dropped.clone(),
        );
        own.register("samples_retried", "Samples retried after a failure", metrics.retried.clone());
        own.register("samples_pending", "Samples waiting to be sent", metrics.pending.clone());
        own.register("shards", "Requests in flight", metrics.shards.clone());
        let own = registry.sub_registry_with_prefix("norn_remote_write");
        own.register("queue_bytes", "Memory of the samples waiting to be sent", metrics.bytes.clone());
        own.register("queue_limit_bytes", "Memory that waiting samples may take", metrics.bytes_max.clone());
        own.register(
            "queue_remaining_seconds",
            "Time until the queue is full if nothing is sent, at the rate of the last five minutes",
            metrics.remaining_seconds.clone(),
        );
        metrics
    }

    /// Removes the gauges of a receiver that is gone. Its counters stay, so that its last losses are seen.
    pub(super) fn remove_gauges(&self, label: &RemoteLabel) {
        for family in [&self.pending, &self.shards, &self.bytes, &self.bytes_max, &self.remaining_seconds] {
            family.remove(label);
        }
    }

    pub(super) fn of(&self, label: &RemoteLabel) -> ReceiverMetrics {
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
        }
    }
}
