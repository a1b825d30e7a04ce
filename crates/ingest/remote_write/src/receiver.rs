//! A receiver: its queue, and the worker that sends it.

use std::collections::HashMap;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::{Duration, Instant};

use config::{RemoteWrite, RemoteWriteMessage};
use model::{LabelSet, MetricMetadata, SampleValue, TimestampMs};
use parking_lot::Mutex;
use scrape::{RelabelResult as Relabeled, relabel};
use selection::ExternalLabels;
use service::Backoff;
use tokio::sync::Notify;
use tokio::task::JoinSet;
use tokio::time::MissedTickBehavior;
use tokio_util::sync::CancellationToken;
use tracing::{debug, warn};

use crate::RemoteWriteError;
use crate::encode::{self, MetadataByFamily};
use crate::lanes::{RemoteItem, RemoteValue, SendBatch, SendQueue, join_exemplars};
use crate::metrics::{ReceiverMetrics, RemoteLabel, RemoteMetrics};
use crate::send::{RemoteSender, SendResult};

/// How many series are remembered with the labels that they are sent with; beyond, all are forgotten.
const SERIES_MAX: usize = 1_000_000;
/// Maximum number of families whose metadata is remembered.
const FAMILIES_MAX: usize = 20_000;
/// How long the last requests may take when the process stops.
const FLUSH_DEADLINE: Duration = Duration::from_secs(3);

/// The labels with which series are sent.
#[derive(Default)]
struct SentSeries {
    /// The external labels that `labels` was made with.
    external: ExternalLabels,
    /// Labels as scraped, and as sent; `None` for series that relabeling drops.
    labels: HashMap<LabelSet, Option<LabelSet>>,
}

pub(super) struct RemoteReceiver {
    config: RemoteWrite,
    sender: RemoteSender,
    metrics: ReceiverMetrics,
    lanes: Mutex<SendQueue>,
    series: Mutex<SentSeries>,
    families: Mutex<MetadataByFamily>,
    /// Metadata to send separately, since 1.0 cannot attach it to samples.
    metadata: Mutex<Vec<MetricMetadata>>,
    /// The protocol version in use: the configured one, until the receiver turns out not to support it.
    message: Mutex<RemoteWriteMessage>,
    wake: Notify,
}

impl RemoteReceiver {
    pub(super) fn new(config: RemoteWrite, metrics: &RemoteMetrics) -> Result<Self, RemoteWriteError> {
        let queue = config.queue;
        let deadline = Duration::from_millis(queue.batch_deadline_ms);
        let lanes = SendQueue::new(queue.shards_max, queue.capacity, queue.samples_per_send_max, deadline);
        let label = RemoteLabel { remote_name: config.name.clone(), url: config.url.to_string() };
        Ok(Self {
            sender: RemoteSender::new(config.clone())?,
            metrics: metrics.of(&label),
            message: Mutex::new(config.message),
            config,
            lanes: Mutex::new(lanes),
            series: Mutex::default(),
            families: Mutex::default(),
            metadata: Mutex::default(),
            wake: Notify::new(),
        })
    }

    /// Returns whether a receiver made of this would be the same.
    pub(super) fn is_for(&self, config: &RemoteWrite) -> bool {
        self.config == *config
    }

    /// Queues samples; those that do not fit are dropped and counted.
    pub(super) fn push(
        &self,
        items: impl Iterator<Item = RemoteItem>,
        external: &ExternalLabels,
        metadata: &[MetricMetadata],
    ) {
        let now = Instant::now();
        let items = items.filter(|item| self.sends(&item.what));
        let mut series = self.series.lock();
        if series.external != *external {
            *series = SentSeries { external: external.clone(), labels: HashMap::new() };
        }
        drop(series);
        let items = items.filter_map(|RemoteItem { labels, what }| {
            Some(RemoteItem { labels: self.labels(labels, external)?, what })
        });
        let mut items: Vec<RemoteItem> = items.collect();
        join_exemplars(&mut items);
        let mut lanes = self.lanes.lock();
        let dropped = items.into_iter().map(|item| lanes.push(item, now)).filter(|taken| !taken).count();
        self.metrics.pending.set(lanes.len() as i64);
        drop(lanes);
        let before = self.metrics.dropped.inc_by(dropped as u64);
        let total = before + dropped as u64;
        // One line each time the count has doubled.
        if total.checked_ilog2() != before.checked_ilog2() {
            warn!(
                remote = self.config.name,
                total, "queue full, samples dropped: raise queue_config.capacity"
            );
        }
        if self.config.sends_metadata && !metadata.is_empty() {
            self.note_families(metadata);
        }
        self.wake.notify_one();
    }

    fn sends(&self, what: &RemoteValue) -> bool {
        match what {
            RemoteValue::Sample { value: SampleValue::Float(_), .. } => true,
            RemoteValue::Sample { value: SampleValue::Histogram(_), .. } => self.config.sends_histograms,
            RemoteValue::Exemplar(_) => self.config.sends_exemplars,
        }
    }

    /// Returns the labels that a series is sent with; `None` when relabeling drops it.
    fn labels(&self, labels: LabelSet, external: &ExternalLabels) -> Option<LabelSet> {
        if let Some(known) = self.series.lock().labels.get(&labels) {
            return known.clone();
        }
        let mut builder = external.attach(&labels).to_builder();
        let verdict = relabel(&mut builder, &self.config.relabel);
        let sent = (verdict == Relabeled::Keep).then(|| builder.build()).filter(|labels| !labels.is_empty());
        let mut series = self.series.lock();
        if series.labels.len() >= SERIES_MAX {
            series.labels.clear();
        }
        // A push with other external labels may have come in between.
        if series.external == *external {
            series.labels.insert(labels, sent.clone());
        }
        sent
    }

    fn note_families(&self, changed: &[MetricMetadata]) {
        let mut families = self.families.lock();
        if families.len() + changed.len() > FAMILIES_MAX {
            families.clear();
        }
        families.extend(changed.iter().map(|entry| (entry.family.clone(), entry.clone())));
        let mut waiting = self.metadata.lock();
        if self.message() == RemoteWriteMessage::V1 && waiting.len() < FAMILIES_MAX {
            waiting.extend_from_slice(changed);
        }
    }

    fn message(&self) -> RemoteWriteMessage {
        *self.message.lock()
    }

    /// Queues all known metadata for sending, if the protocol version does not attach it to samples.
    fn repeat_metadata(&self) {
        if self.message() == RemoteWriteMessage::V1 {
            *self.metadata.lock() = self.families.lock().values().cloned().collect();
        }
    }

    /// Falls back to remote write 1.0.
    fn fall_back(&self, reason: &str) {
        let before = std::mem::replace(&mut *self.message.lock(), RemoteWriteMessage::V1);
        if before != RemoteWriteMessage::V1 {
            let remote = &self.config.name;
            warn!(remote, reason, "receiver does not support remote write 2.0; using 1.0");
            self.repeat_metadata();
        }
    }

    /// Sends until shutdown, and then flushes the queue for a short time.
    pub(super) async fn run(self: Arc<Self>, shutdown: CancellationToken) -> Result<(), Infallible> {
        let mut requests = JoinSet::new();
        let interval = Duration::from_millis(self.config.metadata_interval_ms);
        let mut metadata = tokio::time::interval_at(tokio::time::Instant::now() + interval, interval);
        metadata.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            self.begin(&mut requests, Instant::now());
            let due = self.lanes.lock().due(Instant::now());
            let is_full = requests.len() >= self.config.queue.shards_max;
            let due = due.filter(|_| !is_full).map(tokio::time::Instant::from_std);
            let late = async {
                match due {
                    Some(due) => tokio::time::sleep_until(due).await,
                    None => std::future::pending().await,
                }
            };
            tokio::select! {
                () = shutdown.cancelled() => break,
                () = self.wake.notified() => {}
                () = late => {}
                Some(_) = requests.join_next() => {}
                _ = metadata.tick() => self.repeat_metadata(),
            }
        }
        let flush = async {
            // Use a time past the batch deadline, so that every waiting item is due.
            let late = Instant::now() + Duration::from_millis(self.config.queue.batch_deadline_ms);
            self.begin(&mut requests, late);
            while requests.join_next().await.is_some() {
                self.begin(&mut requests, late);
            }
        };
        if tokio::time::timeout(FLUSH_DEADLINE, flush).await.is_err() {
            let waiting = self.lanes.lock().len();
            warn!(remote = self.config.name, waiting, "samples not sent before shutdown");
        }
        Ok(())
    }

    /// Starts a request for each batch that is ready.
    fn begin(self: &Arc<Self>, requests: &mut JoinSet<()>, now: Instant) {
        let metadata = std::mem::take(&mut *self.metadata.lock());
        if !metadata.is_empty() {
            requests.spawn(Arc::clone(self).send_metadata(metadata));
        }
        while requests.len() < self.config.queue.shards_max {
            let mut lanes = self.lanes.lock();
            let Some(batch) = lanes.take(now) else { break };
            self.metrics.pending.set(lanes.len() as i64);
            requests.spawn(Arc::clone(self).deliver(batch));
        }
        self.metrics.shards.set(requests.len() as i64);
    }

    /// Sends metadata once: it will be sent again anyway.
    async fn send_metadata(self: Arc<Self>, metadata: Vec<MetricMetadata>) {
        for part in metadata.chunks(self.config.queue.samples_per_send_max) {
            let bytes = encode::metadata(part);
            match self.sender.send(RemoteWriteMessage::V1, &bytes).await {
                SendResult::Stored(_) => {}
                SendResult::Refused(reason, _)
                | SendResult::Later(reason, _)
                | SendResult::UnknownMessage(reason) => {
                    debug!(remote = self.config.name, reason, "metadata not sent");
                    return;
                }
            }
        }
    }

    /// Sends one batch until it gets a final answer.
    async fn deliver(self: Arc<Self>, mut batch: SendBatch) {
        let queue = self.config.queue;
        let mut backoff = Backoff::new(
            Duration::from_millis(queue.backoff_min_ms),
            Duration::from_millis(queue.backoff_max_ms),
        );
        loop {
            let message = self.message();
            self.drop_old(&mut batch);
            self.metrics.dropped.inc_by(encode::retain_sendable(message, &mut batch.items) as u64);
            let count = batch.items.len() as u64;
            if count == 0 {
                break;
            }
            let bytes = encode::request(message, &batch.items, &self.families.lock());
            match self.sender.send(message, &bytes).await {
                SendResult::Stored(written) => {
                    let stored = self.count_stored(written.unwrap_or(count), count);
                    if stored < count {
                        let lost = count - stored;
                        warn!(
                            remote = self.config.name,
                            lost, "receiver reported success but did not store all samples"
                        );
                    }
                    break;
                }
                SendResult::Refused(reason, written) => {
                    let count = count - self.count_stored(written, count);
                    let remote = &self.config.name;
                    warn!(remote, reason, count, "non-recoverable error, samples were not stored");
                    break;
                }
                SendResult::UnknownMessage(reason) => {
                    self.metrics.retried.inc_by(count);
                    self.fall_back(&reason);
                }
                SendResult::Later(reason, after) => {
                    self.metrics.retried.inc_by(count);
                    warn!(remote = self.config.name, reason, count, "failed to send batch, retrying");
                    let pause = backoff.next_pause();
                    tokio::time::sleep(after.unwrap_or(pause)).await;
                }
            }
        }
        self.lanes.lock().done(&batch.lanes);
        self.wake.notify_one();
    }

    /// Counts how many of the `sent` samples are stored, and the rest as failed; returns how many are stored.
    fn count_stored(&self, written: u64, sent: u64) -> u64 {
        let stored = written.min(sent);
        self.metrics.sent.inc_by(stored);
        self.metrics.failed.inc_by(sent - stored);
        stored
    }

    /// Drops items that became too old while they waited.
    fn drop_old(&self, batch: &mut SendBatch) {
        let age_max_ms = self.config.queue.age_max_ms as i64;
        if age_max_ms == 0 {
            return;
        }
        let now = TimestampMs::now();
        let before = batch.items.len();
        batch.items.retain(|item| {
            let time_ms = match &item.what {
                RemoteValue::Sample { time_ms, .. } => *time_ms,
                RemoteValue::Exemplar(exemplar) => exemplar.time_ms,
            };
            now - time_ms <= age_max_ms
        });
        self.metrics.dropped.inc_by((before - batch.items.len()) as u64);
    }
}
