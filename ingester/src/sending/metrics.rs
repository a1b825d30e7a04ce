//! Metrics of remote write from storage.

use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use service::{AlarmInputs, MetricsRegistry};

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
pub(super) struct ReceiverLabel {
    pub(super) remote_name: String,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
pub(super) struct PositionLabel {
    pub(super) remote_name: String,
    pub(super) shard: u32,
}

service::metrics! {
    /// The metrics of all senders of an ingester.
    pub(crate) struct SendingMetrics in "norn_remote_write" {
        /// Time since the oldest sample that a receiver may lack was stored, at the leader of its shard
        pub(super) behind_seconds: Family<PositionLabel, Gauge> = "behind_seconds",
        /// Samples sent from storage that the receiver took
        pub(super) sent: Family<ReceiverLabel, Counter> = "samples_sent",
        /// Samples sent from storage that the receiver may have refused permanently
        pub(super) refused: Family<ReceiverLabel, Counter> = "samples_refused",
        /// Spans of time in which samples were refused, too old to be sent, or no longer retained
        pub(super) skipped_spans: Family<ReceiverLabel, Counter> = "spans_skipped",
        alarm_inputs: AlarmInputs,
    }
}

impl SendingMetrics {
    /// Creates the metrics, registers them, and connects them to the process's alarms.
    pub(crate) fn new(registry: &MetricsRegistry) -> Self {
        let metrics = Self { alarm_inputs: registry.alarm_inputs(), ..Self::default() };
        registry.register(|registry| metrics.register(registry));
        metrics
    }

    /// Shows a receiver's counters at zero, so that `increase` sees the first loss.
    pub(super) fn add_receiver(&self, label: &ReceiverLabel) {
        for family in [&self.sent, &self.refused, &self.skipped_spans] {
            family.get_or_create(label).inc_by(0);
        }
    }

    /// Counts the samples of an answered request.
    pub(super) fn count_samples(&self, label: &ReceiverLabel, total: u64, refused: u64) {
        self.sent.get_or_create(label).inc_by(total - refused);
        self.refused.get_or_create(label).inc_by(refused);
        let labels = [("remote_name", label.remote_name.as_str())];
        self.alarm_inputs.count_loss("norn_remote_write_samples_refused_total", &labels, refused);
    }
}
