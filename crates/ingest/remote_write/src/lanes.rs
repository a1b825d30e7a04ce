//! The send queue of a receiver: series are divided into lanes, each of which is in at most one request at a time.
//!
//! So the samples of a series arrive in order, even with several concurrent requests. A request takes complete lanes:
//! few large requests under load, many small ones otherwise. Pure: times are arguments.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use model::{Exemplar, LabelSet, SampleValue, TimestampMs};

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

/// Moves exemplars after the samples of their series, as remote write 2.0 requires. Samples of a series keep their
/// order.
pub(super) fn join_exemplars(items: &mut [RemoteItem]) {
    if items.iter().any(|item| matches!(item.what, RemoteValue::Exemplar(_))) {
        items.sort_by(|one, other| one.labels.cmp(&other.labels));
    }
}

#[derive(Default)]
struct SendLane {
    waiting: VecDeque<RemoteItem>,
    /// When the oldest waiting item arrived.
    since: Option<Instant>,
    /// Whether a request with its items is in flight.
    is_busy: bool,
}

/// The send queue of one receiver.
pub(super) struct SendQueue {
    lanes: Vec<SendLane>,
    capacity: usize,
    batch_max: usize,
    batch_deadline: Duration,
    /// Where the search for a batch begins, so that no lane starves.
    next: usize,
}

/// The items for one request.
#[derive(Debug, Default, PartialEq)]
pub(super) struct SendBatch {
    pub(super) items: Vec<RemoteItem>,
    /// To be given back to [`SendQueue::done`].
    pub(super) lanes: Vec<usize>,
}

impl SendQueue {
    /// Creates `count` lanes that hold `capacity` items each.
    pub(super) fn new(count: usize, capacity: usize, batch_max: usize, batch_deadline: Duration) -> Self {
        let lanes = std::iter::repeat_with(SendLane::default).take(count.max(1)).collect();
        Self { lanes, capacity, batch_max, batch_deadline, next: 0 }
    }

    /// Adds an item; returns whether there was room.
    pub(super) fn push(&mut self, item: RemoteItem, now: Instant) -> bool {
        let count = self.lanes.len() as u64;
        let lane = &mut self.lanes[(item.labels.stable_hash() % count) as usize];
        if lane.waiting.len() >= self.capacity {
            return false;
        }
        lane.since.get_or_insert(now);
        lane.waiting.push_back(item);
        true
    }

    /// Returns how many items wait.
    pub(super) fn len(&self) -> usize {
        self.lanes.iter().map(|lane| lane.waiting.len()).sum()
    }

    fn idle(&self) -> impl Iterator<Item = &SendLane> {
        self.lanes.iter().filter(|lane| !lane.is_busy)
    }

    /// Returns when there will be something to send: at once, when a request would be full; `None` while nothing waits that
    /// could be sent.
    pub(super) fn due(&self, now: Instant) -> Option<Instant> {
        let waiting: usize = self.idle().map(|lane| lane.waiting.len()).sum();
        let first = self.idle().filter_map(|lane| lane.since).min()?;
        Some(if waiting >= self.batch_max { now } else { first + self.batch_deadline })
    }

    /// Takes the items of one request, if there is something to send.
    pub(super) fn take(&mut self, now: Instant) -> Option<SendBatch> {
        self.due(now).filter(|due| *due <= now)?;
        let mut batch = SendBatch::default();
        let count = self.lanes.len();
        for at in (0..count).map(|offset| (self.next + offset) % count) {
            let room = self.batch_max.saturating_sub(batch.items.len());
            let lane = &mut self.lanes[at];
            if room == 0 {
                self.next = at;
                break;
            }
            if lane.is_busy || lane.waiting.is_empty() {
                continue;
            }
            let mut taken = lane.waiting.len().min(room);
            // Remote write 2.0 accepts exemplars only together with a sample of their series.
            while lane.waiting.get(taken).is_some_and(|item| matches!(item.what, RemoteValue::Exemplar(_))) {
                taken += 1;
            }
            batch.items.extend(lane.waiting.drain(..taken));
            lane.since = (!lane.waiting.is_empty()).then_some(now);
            lane.is_busy = true;
            batch.lanes.push(at);
        }
        Some(batch)
    }

    /// Lets lanes be sent again.
    pub(super) fn done(&mut self, lanes: &[usize]) {
        lanes.iter().for_each(|at| self.lanes[*at].is_busy = false);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const DEADLINE: Duration = Duration::from_secs(5);

    fn item(series: usize, time_ms: i64) -> RemoteItem {
        let labels = LabelSet::from_pairs([("series", series.to_string())]);
        RemoteItem {
            labels,
            what: RemoteValue::Sample {
                time_ms: TimestampMs(time_ms),
                start_ms: TimestampMs(0),
                value: SampleValue::Float(0.0),
            },
        }
    }

    #[test]
    fn a_request_waits_until_it_is_full_or_late() {
        let now = Instant::now();
        let mut lanes = SendQueue::new(4, 10, 3, DEADLINE);
        assert_eq!((lanes.due(now), lanes.take(now)), (None, None));
        assert!(lanes.push(item(1, 1), now));
        assert_eq!((lanes.due(now), lanes.take(now)), (Some(now + DEADLINE), None));
        let late = lanes.take(now + DEADLINE).expect("it waited long enough");
        assert_eq!(late.items, [item(1, 1)]);
        lanes.done(&late.lanes);
        (2..6).for_each(|series| assert!(lanes.push(item(series, 1), now)));
        assert_eq!(lanes.take(now).map_or(0, |batch| batch.items.len()), 3);
    }

    #[test]
    fn a_series_is_in_one_request_at_a_time() {
        let now = Instant::now();
        let mut lanes = SendQueue::new(4, 10, 2, DEADLINE);
        (0..5).for_each(|time_ms| assert!(lanes.push(item(1, time_ms), now)));
        let first = lanes.take(now).expect("it is full");
        assert_eq!(first.items, [item(1, 0), item(1, 1)]);
        assert_eq!(lanes.take(now + DEADLINE), None, "its lane is busy");
        lanes.done(&first.lanes);
        assert_eq!(lanes.take(now).map(|batch| batch.items), Some(vec![item(1, 2), item(1, 3)]));
        assert_eq!(lanes.len(), 1);
    }

    #[test]
    fn exemplars_stay_with_their_samples() {
        let now = Instant::now();
        let mut lanes = SendQueue::new(1, 10, 2, DEADLINE);
        let exemplar = Exemplar { labels: LabelSet::empty(), value: 1.0, time_ms: TimestampMs(1) };
        let exemplar = RemoteItem { what: RemoteValue::Exemplar(exemplar), ..item(1, 1) };
        let all = [item(1, 0), item(1, 1), exemplar.clone(), exemplar, item(1, 2)];
        all.iter().for_each(|item| assert!(lanes.push(item.clone(), now)));
        assert_eq!(lanes.take(now).map(|batch| batch.items), Some(all[..4].to_vec()));
    }

    #[test]
    fn exemplars_that_come_last_join_their_samples() {
        let exemplar = |series| {
            let exemplar = Exemplar { labels: LabelSet::empty(), value: 1.0, time_ms: TimestampMs(1) };
            RemoteItem { what: RemoteValue::Exemplar(exemplar), ..item(series, 1) }
        };
        let mut items = [item(2, 1), item(1, 2), item(1, 1), exemplar(1), exemplar(2)];
        join_exemplars(&mut items);
        assert_eq!(items, [item(1, 2), item(1, 1), exemplar(1), item(2, 1), exemplar(2)]);
    }

    #[test]
    fn what_finds_no_room_is_refused() {
        let now = Instant::now();
        let mut lanes = SendQueue::new(1, 2, 5, DEADLINE);
        let taken: Vec<bool> = (0..3).map(|time_ms| lanes.push(item(1, time_ms), now)).collect();
        assert_eq!(taken, [true, true, false]);
    }
}
