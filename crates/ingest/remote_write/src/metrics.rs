//! Metrics of remote write, with Prometheus's names.

use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;

/// Label for the receiver; bounded by the configuration.
#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
pub(super) struct RemoteLabel {
    pub(super) remote_name: String,
    pub(super) url: String,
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
}

/// Metrics of one receiver. Samples, histograms and exemplars are counted in the same way.
pub(super) struct ReceiverMetrics {
    /// Acknowledged as stored.
    pub(super) sent: Counter,
    /// Refused permanently by the receiver.
    pub(super) failed: Counter,
    /// Never sent, since the queue was full or they became too old.
    pub(super) dropped: Counter,
    /// To be sent again.
    pub(super) retried: Counter,
    /// Items in the queue.
    pub(super) pending: Gauge,
    /// Requests in flight.
    pub(super) shards: Gauge,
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
            "Samples dropped because the queue was full or they became too old",
            metrics.dropped.clone(),
        );
        own.register("samples_retried", "Samples retried after a failure", metrics.retried.clone());
        own.register("samples_pending", "Samples waiting to be sent", metrics.pending.clone());
        own.register("shards", "Requests in flight", metrics.shards.clone());
        metrics
    }

    pub(super) fn of(&self, label: &RemoteLabel) -> ReceiverMetrics {
        ReceiverMetrics {
            sent: self.sent.get_or_create_owned(label),
            failed: self.failed.get_or_create_owned(label),
            dropped: self.dropped.get_or_create_owned(label),
            retried: self.retried.get_or_create_owned(label),
            pending: self.pending.get_or_create_owned(label),
            shards: self.shards.get_or_create_owned(label),
        }
    }
}
