//! Metrics of the right to the bucket, and of what a recovery would find there.

use model::TimestampMs;
use object_store::path::Path;
use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use tracing::error;

/// The log that a value belongs to: a shard's number, `alerts` or `manifest`.
#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
pub(crate) struct LogLabel {
    pub(crate) log: String,
}

service::metrics! {
    /// Metrics of the right to the bucket, and of log shipping.
    pub(crate) struct BucketMetrics in "norn_ingester" {
        /// 1 while the bucket belongs to another cluster, or is newer than the disks
        pub(crate) bucket_fenced: Gauge = "bucket_fenced",
        /// Heartbeats that could not be written to the bucket
        pub(crate) heartbeat_failures: Counter = "bucket_heartbeat_failures",
        /// Objects for a recovery that were damaged or missing in the bucket; each is written again
        pub(crate) damaged_objects: Counter = "bucket_damaged_objects",
        /// The time up to which a log that is led here could be recovered from the bucket
        pub(crate) recoverable_until: Family<LogLabel, Gauge> = "recoverable_until_timestamp_seconds",
        /// How long a log that is led here is overdue for shipping to the bucket
        pub(crate) shipping_delay: Family<LogLabel, Gauge> = "log_shipping_delay_seconds",
        /// Failed rounds of log shipping; each is tried again
        pub(crate) shipping_failures: Counter = "log_shipping_failures",
        /// Bytes of logs, snapshots and alert states shipped to the bucket
        pub(crate) shipped_bytes: Counter = "log_shipped_bytes",
    }
}

impl BucketMetrics {
    /// Counts and logs an object that a recovery would need and could not read.
    pub(crate) fn report_damage(&self, object: &Path, error: &str) {
        self.damaged_objects.inc();
        error!(
            %object,
            error = error,
            "an object that a recovery needs is damaged; writing it again: check the store and its lifecycle rules"
        );
    }

    /// Returns the series of one log.
    pub(crate) fn recoverable_time(&self, log: &str) -> RecoverableTime {
        RecoverableTime { family: self.recoverable_until.clone(), label: LogLabel { log: log.to_owned() } }
    }
}

/// The time up to which one log could be recovered. Only the log's leader has the series, so that the minimum over all ingesters
/// holds for the cluster: it appears when it is first set, and goes when this is dropped.
pub(crate) struct RecoverableTime {
    family: Family<LogLabel, Gauge>,
    label: LogLabel,
}

impl RecoverableTime {
    /// Sets the time; `None`, shown as 0, if nothing is known to be recoverable.
    pub(crate) fn set(&self, until_ms: Option<TimestampMs>) {
        self.family.get_or_create(&self.label).set(until_ms.map_or(0, TimestampMs::whole_seconds).max(0));
    }
}

impl Drop for RecoverableTime {
    fn drop(&mut self) {
        self.family.remove(&self.label);
    }
}
