//! Tracks the earliest time at which a shard's samples have changed since a caller's last request, so that queriers know which
//! cached results still hold.
//!
//! In memory only. A replica that restarted or installed a snapshot starts a new count, and marks from other counts mean
//! nothing to it. Cuts and drops change nothing that a query sees.

use std::collections::VecDeque;
use std::collections::hash_map::RandomState;
use std::hash::BuildHasher;

use batch::{AppendBatch, BatchOutcome};
use cluster::DeleteOrder;
use model::{ShardId, TimestampMs};
use parking_lot::Mutex;
use proto::store::{ChangeMark, ShardChanges};

/// How many changes are kept separate before neighbours are joined. Enough for any number of changes at this precision.
const CHANGES_MAX: usize = 4096;
/// A joined entry spans at most one in this many of the changes made since.
const PRECISION: u64 = 32;

/// The changes that the log of one shard has made so far.
pub(crate) struct ChangeLog(Mutex<CountedChanges>);

struct CountedChanges {
    /// A unique id of this count.
    memory: u64,
    /// How many changes there were.
    count: u64,
    /// The number of a change, and the oldest time (ms) that it or a later one touched. Both ascend.
    oldest: VecDeque<(u64, TimestampMs)>,
}

impl CountedChanges {
    fn new() -> Self {
        Self { memory: RandomState::new().hash_one(0), count: 0, oldest: VecDeque::new() }
    }

    fn add(&mut self, time_ms: TimestampMs) {
        self.count += 1;
        while self.oldest.pop_back_if(|(_, known_ms)| *known_ms >= time_ms).is_some() {}
        self.oldest.push_back((self.count, time_ms));
        if self.oldest.len() > CHANGES_MAX {
            self.join_older();
        }
    }

    /// Joins neighbours, the more of them the older they are. The later number with the earlier time errs on the safe side: more
    /// seems to have changed.
    fn join_older(&mut self) {
        let mut joined: VecDeque<(u64, TimestampMs)> = VecDeque::new();
        // The last change before those of the last entry.
        let mut before = 0;
        for (number, time_ms) in self.oldest.drain(..) {
            if let Some(last) = joined.back_mut() {
                if number - before <= (self.count - number) / PRECISION {
                    last.0 = number;
                    continue;
                }
                before = last.0;
            }
            joined.push_back((number, time_ms));
        }
        self.oldest = joined;
    }

    fn oldest_since(&self, count: u64) -> Option<TimestampMs> {
        let next = self.oldest.partition_point(|(number, _)| *number <= count);
        self.oldest.get(next).map(|(_, time_ms)| *time_ms)
    }
}

impl Default for ChangeLog {
    fn default() -> Self {
        Self(Mutex::new(CountedChanges::new()))
    }
}

impl ChangeLog {
    /// Counts a batch that was applied, if it changed anything.
    pub(crate) fn appended(&self, batch: &AppendBatch, outcome: &BatchOutcome) {
        if let Some(first_ms) = batch.earliest_ms().filter(|_| outcome.accepted > 0) {
            self.0.lock().add(first_ms);
        }
    }

    /// Counts a delete that was applied.
    pub(crate) fn deleted(&self, order: &[u8]) {
        if let Ok(order) = DeleteOrder::decode(order) {
            self.0.lock().add(order.start_ms);
        }
    }

    /// Starts a new count after the head was replaced.
    pub(crate) fn replaced(&self) {
        *self.0.lock() = CountedChanges::new();
    }

    /// Returns what has changed since the mark that a caller has of the shard.
    pub(crate) fn since(&self, shard: ShardId, marks: &[ChangeMark]) -> ShardChanges {
        let changes = self.0.lock();
        let known = marks.iter().find(|mark| mark.shard == shard.0 && mark.memory == changes.memory);
        ShardChanges {
            now: Some(ChangeMark { shard: shard.0, memory: changes.memory, count: changes.count }),
            unchanged_until_ms: known
                .map_or(i64::MIN, |mark| changes.oldest_since(mark.count).unwrap_or(TimestampMs::MAX).0),
            late: Vec::new(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn since(log: &ChangeLog, mark: ChangeMark) -> i64 {
        log.since(ShardId(1), &[mark]).unchanged_until_ms
    }

    fn now(log: &ChangeLog) -> ChangeMark {
        log.since(ShardId(1), &[]).now.expect("it is always told")
    }

    #[test]
    fn another_memory_knows_nothing() {
        let log = ChangeLog::default();
        log.0.lock().add(TimestampMs(5));
        let mark = now(&log);
        assert_eq!(since(&log, mark), i64::MAX);
        assert_eq!(log.since(ShardId(2), &[mark]).unchanged_until_ms, i64::MIN);
        log.replaced();
        assert_eq!(since(&log, mark), i64::MIN);
        assert_eq!(since(&log, now(&log)), i64::MAX);
    }

    #[test]
    fn a_moment_is_known_to_a_small_part_of_its_age() {
        let log = ChangeLog::default();
        let mut marks = Vec::new();
        let last = 300_000;
        for time_ms in 0..last {
            marks.push((time_ms, now(&log)));
            log.0.lock().add(TimestampMs(time_ms));
        }
        assert!(log.0.lock().oldest.len() <= CHANGES_MAX);
        for (time_ms, mark) in marks {
            let found = since(&log, mark);
            assert!(found <= time_ms && found >= time_ms - (last - time_ms) / 30, "{found}, not {time_ms}");
        }
    }

    #[test]
    fn nothing_older_than_what_is_told_has_changed() {
        let log = ChangeLog::default();
        // Mostly current samples, and some late ones.
        let late = |at: i64| {
            let random = at.wrapping_mul(0x5851_f42d_4c95_7f2d) >> 33 & 0xffff;
            if random % 10 == 0 { random % 3000 } else { random % 3 }
        };
        let times: Vec<i64> = (0..20_000).map(|at| at - late(at)).collect();
        let mut marks = vec![now(&log)];
        for time_ms in &times {
            log.0.lock().add(TimestampMs(*time_ms));
            marks.push(now(&log));
        }
        let mut expected = i64::MAX;
        for (at, mark) in marks.into_iter().enumerate().rev() {
            expected = times.get(at).map_or(expected, |time_ms| expected.min(*time_ms));
            let found = since(&log, mark);
            assert!(found <= expected, "{found} at {at}, not {expected}");
        }
    }
}
