//! The send queue of a receiver: series are divided into lanes, each of which is in at most one request at a time.
//!
//! So the samples of a series arrive in order, even with several concurrent requests. A request takes complete lanes:
//! few large requests under load, many small ones otherwise. Pure: times are arguments.
//!
//! One limit on memory holds for all lanes together. Items in flight do not count: the size and number of requests bound them.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use config::RemoteWriteQueue;
use model::{Exemplar, LabelSet, SampleValue, TimestampMs};

/// The memory of a waiting float sample whose labels are shared.
const ITEM_BYTES: usize = size_of::<QueuedItem>();
/// A lane grows and shrinks by this many items, so that a long one is never copied and returns its memory.
const CHUNK_ITEMS: usize = 1024;

/// A sample or exemplar to send.
#[derive(Clone, Debug, PartialEq)]
pub struct RemoteItem {
    /// Labels of the series.
    pub labels: LabelSet,
    /// The sample or exemplar.
    pub what: RemoteValue,
}

/// Content of an item.
#[derive(Clone, Debug, PartialEq)]
pub enum RemoteValue {
    /// A float or histogram sample.
    Sample {
        /// Timestamp in milliseconds.
        time_ms: TimestampMs,
        /// The start timestamp; 0 if unknown.
        start_ms: TimestampMs,
        /// Float or histogram.
        value: SampleValue,
    },
    /// An exemplar with its own timestamp.
    Exemplar(Exemplar),
}

/// An item with the memory that it takes while it waits.
#[derive(Debug)]
pub(super) struct QueuedItem {
    item: RemoteItem,
    bytes: usize,
}

impl QueuedItem {
    /// Measures an item. Items of a series share their labels, so only the first one has `label_bytes`.
    pub(super) fn new(item: RemoteItem, label_bytes: usize) -> Self {
        let value_bytes = match &item.what {
            RemoteValue::Sample { value: SampleValue::Float(_), .. } => 0,
            RemoteValue::Sample { value: SampleValue::Histogram(histogram), .. } => histogram.size_bytes(),
            RemoteValue::Exemplar(exemplar) => exemplar.labels.as_bytes().len(),
        };
        Self { item, bytes: ITEM_BYTES + label_bytes + value_bytes }
    }

    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    fn is_exemplar(&self) -> bool {
        matches!(self.item.what, RemoteValue::Exemplar(_))
    }
}

/// Moves exemplars after the samples of their series, as remote write 2.0 requires. Samples of a series keep their
/// order.
pub(super) fn join_exemplars(items: &mut [QueuedItem]) {
    if items.iter().any(QueuedItem::is_exemplar) {
        items.sort_by(|one, other| one.item.labels.cmp(&other.item.labels));
    }
}

#[derive(Default)]
struct SendLane {
    /// The waiting items, the oldest first. No chunk is empty.
    chunks: VecDeque<VecDeque<QueuedItem>>,
    waiting: usize,
    /// When the lane stopped being empty.
    since: Option<Instant>,
    /// How many of its items are in a request.
    in_flight: usize,
}

impl SendLane {
    fn push_back(&mut self, item: QueuedItem, now: Instant) {
        match self.chunks.back_mut().filter(|chunk| chunk.len() < CHUNK_ITEMS) {
            Some(chunk) => chunk.push_back(item),
            None => self.chunks.push_back([item].into()),
        }
        self.waiting += 1;
        self.since.get_or_insert(now);
    }

    fn push_front(&mut self, item: QueuedItem, now: Instant) {
        match self.chunks.front_mut().filter(|chunk| chunk.len() < CHUNK_ITEMS) {
            Some(chunk) => chunk.push_front(item),
            None => self.chunks.push_front([item].into()),
        }
        self.waiting += 1;
        self.since.get_or_insert(now);
    }

    /// Removes the oldest item if a request has room for it.
    fn pop_front(&mut self, room: usize) -> Option<QueuedItem> {
        let chunk = self.chunks.front_mut()?;
        // Remote write 2.0 accepts exemplars only together with a sample of their series.
        if room == 0 && !chunk.front()?.is_exemplar() {
            return None;
        }
        let item = chunk.pop_front();
        if chunk.is_empty() {
            self.chunks.pop_front();
        }
        self.waiting -= 1;
        if self.waiting == 0 {
            self.since = None;
        }
        item
    }
}

/// The send queue of one receiver.
pub(super) struct SendQueue {
    lanes: Vec<SendLane>,
    config: RemoteWriteQueue,
    /// The memory of the waiting items.
    bytes: usize,
    bytes_max: usize,
    /// Where the search for a batch begins, so that no lane starves.
    next: usize,
}

/// The items for one request.
#[derive(Debug, Default, PartialEq)]
pub(super) struct SendBatch {
    pub(super) items: Vec<RemoteItem>,
    lanes: Vec<usize>,
}

impl SendQueue {
    /// Creates an empty queue; the arguments are those of [`SendQueue::configure`].
    pub(super) fn new(config: RemoteWriteQueue, memory_bytes: usize) -> Self {
        let mut queue = Self { lanes: Vec::new(), config, bytes: 0, bytes_max: 0, next: 0 };
        queue.configure(config, memory_bytes);
        queue
    }

    /// Changes the settings and keeps all items, even beyond a lower limit. The limit is `memory_bytes`, or room for
    /// `capacity` times `max_shards` samples if that is more.
    pub(super) fn configure(&mut self, config: RemoteWriteQueue, memory_bytes: usize) {
        self.config = config;
        self.bytes_max = memory_bytes.max((config.capacity * config.shards_max).saturating_mul(ITEM_BYTES));
        self.redivide();
    }

    /// Changes the number of lanes to the configured one. Does nothing while a request is in flight, since later samples of
    /// its series could overtake it in their new lane.
    fn redivide(&mut self) {
        if self.lanes.len() == self.config.shards_max || self.in_flight() > 0 {
            return;
        }
        let empty = std::iter::repeat_with(SendLane::default).take(self.config.shards_max).collect();
        for lane in std::mem::replace(&mut self.lanes, empty) {
            let Some(since) = lane.since else { continue };
            for queued in lane.chunks.into_iter().flatten() {
                self.lane_of(&queued).push_back(queued, since);
            }
        }
    }

    fn lane_of(&mut self, queued: &QueuedItem) -> &mut SendLane {
        let index = queued.item.labels.stable_hash() % self.lanes.len() as u64;
        &mut self.lanes[index as usize]
    }

    /// Adds an item; returns whether there was room.
    pub(super) fn push(&mut self, queued: QueuedItem, now: Instant) -> bool {
        if self.bytes + queued.bytes > self.bytes_max {
            return false;
        }
        self.bytes += queued.bytes;
        self.lane_of(&queued).push_back(queued, now);
        true
    }

    /// Returns how many items wait.
    pub(super) fn len(&self) -> usize {
        self.lanes.iter().map(|lane| lane.waiting).sum()
    }

    /// Returns how many items are in requests.
    pub(super) fn in_flight(&self) -> usize {
        self.lanes.iter().map(|lane| lane.in_flight).sum()
    }

    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    pub(super) fn bytes_max(&self) -> usize {
        self.bytes_max
    }

    fn idle(&self) -> impl Iterator<Item = &SendLane> {
        self.lanes.iter().filter(|lane| lane.in_flight == 0)
    }

    /// Returns when there will be something to send: at once, when a request would be full; `None` while nothing waits that
    /// could be sent.
    pub(super) fn due(&self, now: Instant) -> Option<Instant> {
        if self.lanes.len() != self.config.shards_max {
            return None;
        }
        let waiting: usize = self.idle().map(|lane| lane.waiting).sum();
        let first = self.idle().filter_map(|lane| lane.since).min()?;
        let is_full = waiting >= self.config.samples_per_send_max;
        Some(if is_full { now } else { first + Duration::from_millis(self.config.batch_deadline_ms) })
    }

    /// Takes the items of one request, if there is something to send. The batch goes back to [`SendQueue::done`] or
    /// [`SendQueue::put_back`].
    pub(super) fn take(&mut self, now: Instant) -> Option<SendBatch> {
        self.due(now).filter(|due| *due <= now)?;
        let mut batch = SendBatch::default();
        let batch_max = self.config.samples_per_send_max;
        let count = self.lanes.len();
        let start = self.next;
        for at in (0..count).map(|offset| (start + offset) % count) {
            if batch.items.len() >= batch_max {
                self.next = at;
                break;
            }
            let lane = &mut self.lanes[at];
            if lane.in_flight > 0 || lane.waiting == 0 {
                continue;
            }
            while let Some(queued) = lane.pop_front(batch_max.saturating_sub(batch.items.len())) {
                lane.in_flight += 1;
                self.bytes -= queued.bytes;
                batch.items.push(queued.item);
            }
            batch.lanes.push(at);
        }
        Some(batch)
    }

    /// Lets the lanes of a batch be sent again.
    pub(super) fn done(&mut self, batch: &SendBatch) {
        batch.lanes.iter().for_each(|at| self.lanes[*at].in_flight = 0);
        self.redivide();
    }

    /// Returns the items of a batch to the front of their lanes, even beyond the limit.
    pub(super) fn put_back(&mut self, mut batch: SendBatch, now: Instant) {
        while let Some(item) = batch.items.pop() {
            let queued = QueuedItem::new(item, 0);
            self.bytes += queued.bytes;
            self.lane_of(&queued).push_front(queued, now);
        }
        self.done(&batch);
    }
}

#[cfg(test)]
mod tests;
