//! The queue of one Alertmanager: the newest state of each alert. Pure.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use model::{LabelSet, TimestampMs};

use super::message::AlertMessage;

/// One entry per label set, sent in the order in which the alerts were first queued.
#[derive(Clone, Debug, Default)]
pub(super) struct AlertQueue {
    by_labels: HashMap<LabelSet, QueueEntry>,
    order: BTreeMap<u64, LabelSet>,
    /// The positions of the alerts that had ended when they were queued.
    resolved: BTreeSet<u64>,
    last_version: u64,
}

#[derive(Clone, Debug)]
struct QueueEntry {
    /// The entry's position in the queue.
    position: u64,
    /// Grows whenever the message is replaced.
    version: u64,
    message: AlertMessage,
}

/// Messages in flight. They stay in the queue until the send has succeeded.
#[derive(Debug, Default)]
pub(super) struct SendingBatch {
    pub(super) messages: Vec<AlertMessage>,
    versions: Vec<u64>,
}

impl AlertQueue {
    /// Returns how many alerts wait.
    pub(super) fn len(&self) -> usize {
        self.order.len()
    }

    /// Puts a message in; returns how many it pushed out, so that at most `capacity` wait.
    ///
    /// The oldest resolved alert goes first, and then the oldest firing one: without its message, an alert expires by itself.
    pub(super) fn put(&mut self, message: AlertMessage, capacity: usize, now_ms: TimestampMs) -> usize {
        self.last_version += 1;
        let version = self.last_version;
        let position = self.by_labels.get(&message.labels).map_or(version, |entry| entry.position);
        if message.ends_at_ms <= now_ms {
            self.resolved.insert(position);
        } else {
            self.resolved.remove(&position);
        }
        self.order.insert(position, message.labels.clone());
        self.by_labels.insert(message.labels.clone(), QueueEntry { position, version, message });
        let mut pushed_out = 0;
        while self.order.len() > capacity.max(1)
            && let Some(&first) = self.resolved.first().or_else(|| self.order.keys().next())
        {
            self.remove(first);
            pushed_out += 1;
        }
        pushed_out
    }

    /// Returns the messages that are sent next. Removes those before them that are no longer due, and returns how many those were.
    /// Costs nothing for the messages behind them.
    pub(super) fn batch(
        &mut self,
        count_max: usize,
        is_due: impl Fn(&AlertMessage) -> bool,
    ) -> (SendingBatch, usize) {
        let mut batch = SendingBatch::default();
        let mut outdated = Vec::new();
        for (position, labels) in &self.order {
            if batch.messages.len() == count_max {
                break;
            }
            match self.by_labels.get(labels).filter(|entry| is_due(&entry.message)) {
                Some(entry) => {
                    batch.messages.push(entry.message.clone());
                    batch.versions.push(entry.version);
                }
                None => outdated.push(*position),
            }
        }
        for position in &outdated {
            self.remove(*position);
        }
        (batch, outdated.len())
    }

    /// Removes what was sent, unless it was replaced meanwhile.
    pub(super) fn remove_sent(&mut self, batch: &SendingBatch) {
        for (message, version) in batch.messages.iter().zip(&batch.versions) {
            if let Some(entry) = self.by_labels.get(&message.labels).filter(|entry| entry.version == *version)
            {
                self.remove(entry.position);
            }
        }
    }

    fn remove(&mut self, position: u64) {
        self.resolved.remove(&position);
        if let Some(labels) = self.order.remove(&position) {
            self.by_labels.remove(&labels);
        }
    }

    /// Returns all messages in their order.
    pub(super) fn into_messages(mut self) -> impl Iterator<Item = AlertMessage> {
        let order = std::mem::take(&mut self.order).into_values();
        order.filter_map(move |labels| self.by_labels.remove(&labels).map(|entry| entry.message))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn message(name: &str, ends_at_ms: i64) -> AlertMessage {
        AlertMessage { ends_at_ms: TimestampMs(ends_at_ms), ..AlertMessage::for_tests(name) }
    }

    fn waiting(queue: &mut AlertQueue) -> Vec<(String, i64)> {
        let all = queue.batch(usize::MAX, |_| true).0.messages.into_iter();
        all.map(|message| (message.labels.get("a").to_owned(), message.ends_at_ms.0)).collect()
    }

    #[test]
    fn the_newest_state_of_an_alert_keeps_its_place() {
        let mut queue = AlertQueue::default();
        for (name, ends_at_ms) in [("x", 1), ("y", 2), ("x", 3)] {
            assert_eq!(queue.put(message(name, ends_at_ms), 2, TimestampMs::ZERO), 0);
        }
        assert_eq!(waiting(&mut queue), [("x".to_owned(), 3), ("y".to_owned(), 2)]);
        assert_eq!(queue.put(message("z", 4), 2, TimestampMs::ZERO), 1, "the oldest goes");
        assert_eq!(waiting(&mut queue), [("y".to_owned(), 2), ("z".to_owned(), 4)]);
        let (batch, outdated) = queue.batch(1, |message| message.ends_at_ms > TimestampMs(2));
        assert_eq!((batch.messages[0].ends_at_ms.0, outdated), (4, 1));
        assert_eq!(waiting(&mut queue), [("z".to_owned(), 4)]);
    }

    #[test]
    fn resolved_alerts_do_not_push_out_firing_ones() {
        let mut queue = AlertQueue::default();
        for (name, ends_at_ms, pushed_out) in
            [("x", 1, 0), ("x", 9, 0), ("y", 1, 0), ("z", 9, 1), ("w", 1, 1)]
        {
            assert_eq!(queue.put(message(name, ends_at_ms), 2, TimestampMs(5)), pushed_out);
        }
        assert_eq!(waiting(&mut queue), [("x".to_owned(), 9), ("z".to_owned(), 9)]);
    }

    #[test]
    fn what_changed_while_it_was_sent_is_sent_again() {
        let mut queue = AlertQueue::default();
        for name in ["x", "y", "z"] {
            queue.put(message(name, 1), 9, TimestampMs::ZERO);
        }
        let (batch, _) = queue.batch(2, |_| true);
        assert_eq!((batch.messages.len(), queue.len()), (2, 3), "a failure loses nothing");
        queue.put(message("x", 2), 9, TimestampMs::ZERO);
        queue.remove_sent(&batch);
        assert_eq!(waiting(&mut queue), [("x".to_owned(), 2), ("z".to_owned(), 1)]);
        let left: Vec<_> = queue.into_messages().map(|message| message.ends_at_ms).collect();
        assert_eq!(left, [2, 1].map(TimestampMs));
    }
}
