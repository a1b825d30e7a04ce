//! Tracks the earliest time at which a shard's samples have changed since a caller's last request, so that queriers know which
//! cached results still hold.
//!
//! Late samples are tracked by their metric, so that one lagging sender does not invalidate everything. Current samples count for all
//! metrics: they touch only the end of a result, and looking up their names would slow every write.
//!
//! In memory only. A replica that restarted or installed a snapshot starts a new count. It understands the marks of other
//! counts by their `entries`. Cuts and drops change nothing that a query sees.

mod entries;
mod oldest;

use std::collections::HashMap;
use std::collections::hash_map::RandomState;
use std::hash::BuildHasher;

use batch::{AppendBatch, BatchOutcome};
use cluster::DeleteOrder;
use head::Head;
use model::{ShardId, TimestampMs};
use parking_lot::Mutex;
use proto::store::{ChangeMark, ChangesRequest, ShardChanges};
use xxhash_rust::xxh3::xxh3_64;

use self::entries::RecentEntries;
pub(super) use self::entries::watch_catching_up;
use self::oldest::OldestTimes;

/// A sample is late if it is this much older than the newest one of its head.
const LATE_MS: i64 = 60_000;
/// How many metrics with late samples are tracked. Each takes at most 2 KiB.
const METRICS_MAX: usize = 2048;

/// The changes that the log of one shard has made so far.
pub(crate) struct ChangeLog(Mutex<CountedChanges>);

struct CountedChanges {
    /// A unique id of this count.
    memory: u64,
    /// How many changes there were.
    count: u64,
    all: OldestTimes<32>,
    /// The changes that count for every metric.
    common: OldestTimes<32>,
    /// The other changes, by the hash of their metric's name. Metrics with equal hashes only invalidate each other's results.
    by_metric: HashMap<u64, OldestTimes<1>>,
    /// `by_metric` lacks changes up to this number.
    forgotten_count: u64,
    entries: RecentEntries,
}

impl CountedChanges {
    fn new() -> Self {
        Self {
            memory: RandomState::new().hash_one(0),
            count: 0,
            all: OldestTimes::default(),
            common: OldestTimes::default(),
            by_metric: HashMap::new(),
            forgotten_count: 0,
            entries: RecentEntries::default(),
        }
    }

    /// Counts a change of any metric from `common_ms` on, and of some metrics from earlier times on.
    fn add(&mut self, common_ms: TimestampMs, late: &[(String, TimestampMs)]) {
        self.count += 1;
        self.common.add(self.count, common_ms);
        self.all.add(self.count, late.iter().map(|(_, time_ms)| *time_ms).fold(common_ms, TimestampMs::min));
        for (metric, time_ms) in late {
            self.by_metric.entry(xxh3_64(metric.as_bytes())).or_default().add(self.count, *time_ms);
        }
        // Starting again makes room for the metrics that lag now, as after a backlog of all metrics.
        if self.by_metric.len() > METRICS_MAX {
            self.by_metric = HashMap::new();
            self.forgotten_count = self.count;
        }
    }

    /// Returns the time before which some metrics have not changed since a count. No names stand for all metrics.
    fn unchanged_until_ms(&self, count: u64, metrics: &[String]) -> TimestampMs {
        let of_all_ms = self.all.since(count);
        if metrics.is_empty() || count < self.forgotten_count {
            return of_all_ms;
        }
        let late = metrics.iter().filter_map(|metric| self.by_metric.get(&xxh3_64(metric.as_bytes())));
        let of_metrics_ms =
            late.map(|times| times.since(count)).fold(self.common.since(count), TimestampMs::min);
        // Both are safe, and the one of all metrics may be more precise.
        of_metrics_ms.max(of_all_ms)
    }
}

impl Default for ChangeLog {
    fn default() -> Self {
        Self(Mutex::new(CountedChanges::new()))
    }
}

impl ChangeLog {
    /// Counts a batch that was just applied to a head, if it changed anything. `stamp_ms` is the leader's clock.
    pub(crate) fn appended(
        &self,
        head: &Head,
        stamp_ms: TimestampMs,
        batch: &AppendBatch,
        outcome: &BatchOutcome,
    ) {
        let times = || batch.changed_times(outcome).map(|(_, time_ms)| time_ms);
        let has_changed = outcome.accepted > 0 || !outcome.added_zeros.is_empty();
        let Some(first_ms) = times().min().filter(|_| has_changed) else { return };
        // A sender whose clock is ahead must not make all others late.
        let newest_ms = head.stats().max_ms.map_or(stamp_ms, |newest_ms| newest_ms.min(stamp_ms));
        let current_ms = newest_ms.saturating_sub(LATE_MS);
        if first_ms >= current_ms {
            return self.0.lock().add(first_ms, &[]);
        }
        let late = head.metrics_changed_before(batch, outcome, current_ms);
        let common_ms = times().filter(|time_ms| *time_ms >= current_ms).min().unwrap_or(TimestampMs::MAX);
        self.0.lock().add(common_ms, &late);
    }

    /// Counts a delete that was applied. Deletes are rare, so they count for all metrics.
    pub(crate) fn deleted(&self, order: &[u8]) {
        if let Ok(order) = DeleteOrder::decode(order) {
            self.0.lock().add(order.start_ms, &[]);
        }
    }

    /// Notes the end of a log entry.
    pub(crate) fn applied(&self, index: u64, entry: &[u8]) {
        let CountedChanges { entries, count, .. } = &mut *self.0.lock();
        entries.add(index, entry, *count);
    }

    /// Notes that the replica has applied all that was committed before it started.
    fn caught_up(&self) {
        self.0.lock().entries.has_caught_up = true;
    }

    /// Starts a new count after the head was replaced.
    pub(crate) fn replaced(&self) {
        let mut changes = self.0.lock();
        let before = std::mem::replace(&mut *changes, CountedChanges::new());
        changes.entries.has_caught_up = before.entries.has_caught_up;
    }

    /// Returns what has changed in the metrics of a request since the mark that it has of the shard.
    pub(crate) fn since(&self, shard: ShardId, request: &ChangesRequest) -> ShardChanges {
        let changes = self.0.lock();
        let known = request.since.iter().find(|mark| mark.shard == shard.0).and_then(|mark| {
            if mark.memory == changes.memory {
                Some(mark.count)
            } else {
                changes.entries.find_count(mark.entry_hash)
            }
        });
        ShardChanges {
            now: Some(ChangeMark {
                shard: shard.0,
                memory: changes.memory,
                count: changes.count,
                entry_hash: changes.entries.last_hash,
            }),
            unchanged_until_ms: known
                .map_or(i64::MIN, |count| changes.unchanged_until_ms(count, &request.metrics).0),
            ..ShardChanges::default()
        }
    }
}

#[cfg(test)]
mod tests;
