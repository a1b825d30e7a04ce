//! Metrics of remote write, with Prometheus's names where it has them.

use std::collections::BTreeMap;
use std::sync::Arc;

use config::RemoteWrite;
use model::{ShardId, TimestampMs};
use parking_lot::Mutex;
use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use service::{AlarmInputs, MetricsRegistry};

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct NameLabel {
    remote_name: String,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, EncodeLabelSet)]
struct UrlLabel {
    remote_name: String,
    url: String,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct PositionLabel {
    remote_name: String,
    shard: u32,
}

/// What one shard has yet to send to one receiver.
#[derive(Debug)]
pub(super) struct ShardBacklog {
    pub(super) name: String,
    /// `None` if this ingester's configuration lacks the receiver.
    pub(super) url: Option<String>,
    pub(super) behind_ms: u64,
    pub(super) samples: u64,
}

service::metrics! {
    /// The metrics of all senders of an ingester.
    pub(crate) struct SendingMetrics {
        /// Time since the oldest sample that a receiver may lack was stored, at the leader of its shard
        behind_seconds: Family<PositionLabel, Gauge> = "norn_remote_write_behind_seconds",
        /// Samples that the receiver took
        taken: Family<NameLabel, Counter> = "norn_remote_write_samples_sent",
        /// Samples that the receiver may have refused permanently
        refused: Family<NameLabel, Counter> = "norn_remote_write_samples_refused",
        /// Spans of time in which samples were refused, too old to be sent, or no longer retained
        skipped_spans: Family<NameLabel, Counter> = "norn_remote_write_spans_skipped",
        /// Samples sent to remote storage
        sent: Family<UrlLabel, Counter> = "prometheus_remote_storage_samples",
        /// Samples that remote storage refused permanently
        failed: Family<UrlLabel, Counter> = "prometheus_remote_storage_samples_failed",
        /// Samples dropped without being sent; a skipped span counts one for each of its series
        dropped: Family<UrlLabel, Counter> = "prometheus_remote_storage_samples_dropped",
        /// Samples retried after a failure
        retried: Family<UrlLabel, Counter> = "prometheus_remote_storage_samples_retried",
        /// Samples waiting to be sent, including those of rounds that are under way
        pending: Family<UrlLabel, Gauge> = "prometheus_remote_storage_samples_pending",
        /// Shards that this ingester leads and sends
        shards: Family<UrlLabel, Gauge> = "prometheus_remote_storage_shards",
        /// Time at which this ingester last looked at what waits
        highest_in: Gauge = "prometheus_remote_storage_highest_timestamp_in_seconds",
        /// The same for each receiver
        highest: Family<UrlLabel, Gauge> = "prometheus_remote_storage_queue_highest_timestamp_seconds",
        /// Time before which all that was stored is sent
        highest_sent: Family<UrlLabel, Gauge> = "prometheus_remote_storage_queue_highest_sent_timestamp_seconds",
        /// What the gauges show.
        backlogs: Arc<Mutex<BTreeMap<ShardId, Vec<ShardBacklog>>>>,
        alarm_inputs: AlarmInputs,
    }
}

/// The counters of one receiver.
pub(super) struct ReceiverMetrics {
    label: UrlLabel,
    taken: Counter,
    sent: Counter,
    refused: Counter,
    failed: Counter,
    dropped: Counter,
    pub(super) retried: Counter,
    pub(super) skipped_spans: Counter,
    alarm_inputs: AlarmInputs,
}

impl SendingMetrics {
    /// Creates the metrics, registers them, and connects them to the process's alarms.
    pub(crate) fn new(registry: &MetricsRegistry) -> Self {
        let metrics = Self { alarm_inputs: registry.alarm_inputs(), ..Self::default() };
        registry.register(|registry| metrics.register(registry));
        metrics
    }

    /// Returns a receiver's counters, and shows them at zero, so that `increase` sees the first loss. They outlast the receiver.
    pub(super) fn for_receiver(&self, config: &RemoteWrite) -> ReceiverMetrics {
        let name = NameLabel { remote_name: config.name.clone() };
        let label = UrlLabel { remote_name: config.name.clone(), url: config.url.to_string() };
        ReceiverMetrics {
            taken: self.taken.get_or_create_owned(&name),
            sent: self.sent.get_or_create_owned(&label),
            refused: self.refused.get_or_create_owned(&name),
            failed: self.failed.get_or_create_owned(&label),
            dropped: self.dropped.get_or_create_owned(&label),
            retried: self.retried.get_or_create_owned(&label),
            skipped_spans: self.skipped_spans.get_or_create_owned(&name),
            alarm_inputs: self.alarm_inputs.clone(),
            label,
        }
    }

    /// Counts the backlog of a removed receiver as a skipped span, and so many samples of it as a loss.
    pub(super) fn count_discarded(&self, name: &str, lost_samples: u64) {
        self.skipped_spans.get_or_create(&NameLabel { remote_name: name.to_owned() }).inc();
        let labels = [("remote_name", name)];
        self.alarm_inputs.count_loss("norn_remote_write_spans_skipped_total", &labels, lost_samples);
    }

    /// Replaces what the gauges show of one shard. It has no backlogs where this ingester does not lead it.
    pub(super) fn show_backlogs(&self, shard: ShardId, shown: Vec<ShardBacklog>) {
        let mut all = self.backlogs.lock();
        let position_label =
            |one: &ShardBacklog| PositionLabel { remote_name: one.name.clone(), shard: shard.0 };
        for one in &shown {
            self.behind_seconds.get_or_create(&position_label(one)).set((one.behind_ms / 1000) as i64);
        }
        let before = all.insert(shard, shown).unwrap_or_default();
        for gone in before.iter().filter(|one| all[&shard].iter().all(|other| other.name != one.name)) {
            self.behind_seconds.remove(&position_label(gone));
        }
        let mut by_receiver: BTreeMap<UrlLabel, Vec<&ShardBacklog>> = BTreeMap::new();
        for one in all.values().flatten() {
            if let Some(label) = one.url_label() {
                by_receiver.entry(label).or_default().push(one);
            }
        }
        for gone in before.iter().filter_map(ShardBacklog::url_label) {
            if !by_receiver.contains_key(&gone) {
                for family in [&self.pending, &self.shards, &self.highest, &self.highest_sent] {
                    family.remove(&gone);
                }
            }
        }
        let now_seconds = TimestampMs::now().whole_seconds();
        self.highest_in.set(now_seconds);
        for (label, backlogs) in by_receiver {
            let behind_seconds = backlogs.iter().map(|one| one.behind_ms / 1000).max().unwrap_or(0);
            self.pending.get_or_create(&label).set(backlogs.iter().map(|one| one.samples as i64).sum());
            self.shards.get_or_create(&label).set(backlogs.len() as i64);
            self.highest.get_or_create(&label).set(now_seconds);
            self.highest_sent.get_or_create(&label).set(now_seconds - behind_seconds as i64);
        }
    }
}

impl ShardBacklog {
    fn url_label(&self) -> Option<UrlLabel> {
        Some(UrlLabel { remote_name: self.name.clone(), url: self.url.clone()? })
    }
}

impl ReceiverMetrics {
    /// Counts the samples of an answered request.
    pub(super) fn count_answered(&self, total: u64, refused: u64) {
        self.taken.inc_by(total - refused);
        self.sent.inc_by(total - refused);
        self.refused.inc_by(refused);
        self.failed.inc_by(refused);
        self.count_loss("prometheus_remote_storage_samples_failed_total", refused);
    }

    /// Counts samples that were lost before they could be sent.
    pub(super) fn count_dropped(&self, samples: u64) {
        self.dropped.inc_by(samples);
        self.count_loss("prometheus_remote_storage_samples_dropped_total", samples);
    }

    fn count_loss(&self, metric: &'static str, samples: u64) {
        let UrlLabel { remote_name, url } = &self.label;
        self.alarm_inputs.count_loss(metric, &[("remote_name", remote_name), ("url", url)], samples);
    }
}
