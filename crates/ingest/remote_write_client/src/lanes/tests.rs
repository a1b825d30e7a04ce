//! What the send queue holds, and in which order it gives it out.

use super::*;

const DEADLINE: Duration = Duration::from_secs(5);
const MEMORY_BYTES: usize = 16 << 20;

fn config(shards_max: usize, samples_per_send_max: usize) -> RemoteWriteQueue {
    RemoteWriteQueue { capacity: 1, shards_max, samples_per_send_max, ..RemoteWriteQueue::default() }
}

fn item(series: usize, time_ms: i64) -> RemoteItem {
    let labels = LabelSet::from_pairs([("series", series.to_string())]);
    let value = SampleValue::Float(0.0);
    RemoteItem {
        labels,
        what: RemoteValue::Sample { time_ms: TimestampMs(time_ms), start_ms: TimestampMs(0), value },
    }
}

fn exemplar(series: usize) -> RemoteItem {
    let exemplar = Exemplar { labels: LabelSet::empty(), value: 1.0, time_ms: TimestampMs(1) };
    RemoteItem { what: RemoteValue::Exemplar(exemplar), ..item(series, 1) }
}

fn fill(queue: &mut SendQueue, items: impl IntoIterator<Item = RemoteItem>, now: Instant) {
    for item in items {
        assert!(queue.push(QueuedItem::new(item, 0), now));
    }
}

/// Takes batches until nothing is due.
fn drain(queue: &mut SendQueue, now: Instant) -> Vec<RemoteItem> {
    let mut sent = Vec::new();
    while let Some(batch) = queue.take(now) {
        queue.done(&batch);
        sent.extend(batch.items);
    }
    sent
}

#[test]
fn a_request_waits_until_it_is_full_or_late() {
    let now = Instant::now();
    let mut queue = SendQueue::new(config(4, 3), MEMORY_BYTES);
    assert_eq!((queue.due(now), queue.take(now)), (None, None));
    fill(&mut queue, [item(1, 1)], now);
    assert_eq!((queue.due(now), queue.take(now)), (Some(now + DEADLINE), None));
    assert_eq!(drain(&mut queue, now + DEADLINE), [item(1, 1)]);
    fill(&mut queue, (2..6).map(|series| item(series, 1)), now);
    assert_eq!(queue.take(now).map_or(0, |batch| batch.items.len()), 3);
}

#[test]
fn a_series_is_in_one_request_at_a_time() {
    let now = Instant::now();
    let mut queue = SendQueue::new(config(4, 2), MEMORY_BYTES);
    fill(&mut queue, (0..5).map(|time_ms| item(1, time_ms)), now);
    let first = queue.take(now).expect("it is full");
    assert_eq!(first.items, [item(1, 0), item(1, 1)]);
    assert_eq!(queue.take(now + DEADLINE), None, "its lane is busy");
    queue.done(&first);
    assert_eq!(queue.take(now).map(|batch| batch.items), Some(vec![item(1, 2), item(1, 3)]));
    assert_eq!((queue.len(), queue.in_flight()), (1, 2));
}

#[test]
fn exemplars_stay_with_their_samples() {
    let now = Instant::now();
    let mut queue = SendQueue::new(config(1, 2), MEMORY_BYTES);
    let all = [item(1, 0), item(1, 1), exemplar(1), exemplar(1), item(1, 2)];
    fill(&mut queue, all.clone(), now);
    assert_eq!(queue.take(now).map(|batch| batch.items), Some(all[..4].to_vec()));
}

#[test]
fn exemplars_that_come_last_join_their_samples() {
    let items = [item(2, 1), item(1, 2), item(1, 1), exemplar(1), exemplar(2)];
    let mut items = items.map(|item| QueuedItem::new(item, 0));
    join_exemplars(&mut items);
    assert_eq!(
        items.map(|queued| queued.item),
        [item(1, 2), item(1, 1), exemplar(1), item(2, 1), exemplar(2)]
    );
}

#[test]
fn a_burst_beyond_the_capacity_is_sent_whole_by_one_deadline() {
    let now = Instant::now();
    let mut queue = SendQueue::new(config(1, 2000), MEMORY_BYTES);
    let page: Vec<RemoteItem> = (0..15_000).map(|series| item(series, 1)).collect();
    fill(&mut queue, page.clone(), now);
    assert!(drain(&mut queue, now + DEADLINE) == page);
    assert_eq!((queue.len(), queue.bytes()), (0, 0));
}

#[test]
fn a_sample_takes_the_memory_that_the_manual_says() {
    assert_eq!(QueuedItem::new(item(1, 1), 0).bytes(), 72);
}

#[test]
fn memory_limits_the_queue_unless_the_capacity_asks_for_more() {
    let now = Instant::now();
    for (capacity, label_bytes, expected) in [(1, 0, 10), (1, ITEM_BYTES, 5), (7, 0, 14)] {
        let mut queue = SendQueue::new(RemoteWriteQueue { capacity, ..config(2, 5) }, 10 * ITEM_BYTES);
        let taken =
            (0..20).filter(|time_ms| queue.push(QueuedItem::new(item(1, *time_ms), label_bytes), now));
        assert_eq!(taken.count(), expected, "{capacity} {label_bytes}");
    }
}

#[test]
fn new_settings_keep_every_sample_and_the_order_of_each_series() {
    let now = Instant::now();
    for (before, after) in [(1, 7), (7, 1), (3, 3)] {
        let mut queue = SendQueue::new(config(before, 10), MEMORY_BYTES);
        let mut all: Vec<RemoteItem> = (0..3000).map(|number| item(number % 20, number as i64)).collect();
        fill(&mut queue, all.clone(), now);
        let failing = queue.take(now).expect("it is full");
        queue.configure(config(after, 4), 0);
        assert_eq!(queue.due(now).is_some(), before == after, "lanes change only between requests");
        queue.put_back(failing, now);
        let mut sent = drain(&mut queue, now + DEADLINE);
        for items in [&mut all, &mut sent] {
            items.sort_by(|one, other| one.labels.cmp(&other.labels));
        }
        assert!(sent == all, "from {before} to {after} lanes");
        assert_eq!(queue.bytes(), 0);
    }
}
