//! Metrics of remote write, with Prometheus's names where it has them.

use config::RemoteWrite;
use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;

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
    }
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
        }
    }
}
