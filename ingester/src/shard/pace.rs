//! Decides when a leader lets small batches gather before it proposes them.
//!
//! A log entry costs as much as a thousand samples, and each request has a batch for every shard. So a busy shard proposes once
//! a tick, and all shards of a node at the same ticks, which lets them share syncs and packets. But a few senders that wait for their
//! answers would be held to one request a tick, so waiting stops for a while when it gathers little. Such senders come back
//! soon after their entry, and the leader then waits only for them, and only while they keep coming.
//!
//! Both waits grow with the time that a commit takes. They are short beside it, and an overloaded cluster makes fewer entries.

use std::time::Duration;

use consensus::NodeTicks;
use tokio::time::Instant;

/// The interval between ticks. Shorter than the delay of a commit notice, so that the next entry replaces that message.
const TICK: Duration = Duration::from_millis(40);
/// The most that slow commits add to a wait for the tick.
const SLOW_COMMIT_WAIT_MAX: Duration = Duration::from_millis(120);
/// Batches of this size together are worth an entry at once.
pub(super) const ENOUGH_BYTES: usize = 64 << 10;
/// A wait that ends with fewer batches was not worth its delay.
const WORTH_BATCHES: usize = 5;
/// After this many such waits in a row, there is none for [`REST`].
const FUTILE_WAITS_MAX: u32 = 3;
const REST: Duration = Duration::from_secs(2);

/// An entry whose writers were answered.
#[derive(Clone, Copy, Debug)]
pub(super) struct AnsweredEntry {
    pub(super) batches: usize,
    /// From its proposal to its answers.
    pub(super) commit_time: Duration,
}

/// The pace of one shard.
#[derive(Debug)]
pub(super) struct EntryPace {
    ticks: NodeTicks,
    /// Whether the last entry had several batches.
    is_busy: bool,
    futile_waits: u32,
    rests_until: Instant,
    /// The time of the last commit.
    commit_time: Duration,
    /// The batches of the last answered entry, and those that were waiting then.
    senders: usize,
}

impl EntryPace {
    pub(super) fn new(ticks: NodeTicks, now: Instant) -> Self {
        Self {
            ticks,
            is_busy: false,
            futile_waits: 0,
            rests_until: now,
            commit_time: Duration::ZERO,
            senders: 0,
        }
    }

    /// Returns whether small batches wait for their deadline even when no entry is in flight.
    pub(super) fn waits_for_tick(&self, now: Instant) -> bool {
        (self.is_busy || self.futile_waits > 0) && now >= self.rests_until
    }

    /// Returns the tick at which a batch that comes now is proposed at the latest.
    pub(super) fn deadline(&self, now: Instant) -> Instant {
        self.ticks.after(now + self.commit_time.min(SLOW_COMMIT_WAIT_MAX), TICK)
    }

    /// Returns how long these batches wait for another one; `None` if no other sender is expected.
    pub(super) fn wait_for_sender(&self, batches: usize) -> Option<Duration> {
        (batches < self.senders).then_some(self.commit_time)
    }

    /// Records an entry; `has_waited` says that it waited for its deadline because of [`EntryPace::waits_for_tick`].
    pub(super) fn record_entry(&mut self, batches: usize, has_waited: bool, now: Instant) {
        self.is_busy = batches > 1;
        self.futile_waits = if has_waited && batches < WORTH_BATCHES { self.futile_waits + 1 } else { 0 };
        if self.futile_waits == FUTILE_WAITS_MAX {
            self.futile_waits = 0;
            self.rests_until = now + REST;
        }
    }

    /// Records that an entry was answered while other batches were waiting.
    pub(super) fn record_answer(&mut self, entry: AnsweredEntry, waiting_batches: usize) {
        self.commit_time = entry.commit_time;
        self.senders = entry.batches + waiting_batches;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the entries of 20 seconds, in which each has this many batches and takes 2 ms to commit.
    fn entries(batches: usize) -> u32 {
        let began = Instant::now();
        let mut pace = EntryPace::new(NodeTicks::new(began), began);
        let mut now = began;
        let mut entries = 0;
        while now < began + Duration::from_secs(20) {
            let waits_for_tick = pace.waits_for_tick(now);
            now = if waits_for_tick { pace.deadline(now) } else { now };
            pace.record_entry(batches, waits_for_tick, now);
            now += Duration::from_millis(2);
            entries += 1;
        }
        entries
    }

    #[test]
    fn many_senders_share_an_entry_a_tick_and_few_are_hardly_held_up() {
        assert_eq!(entries(1), 10_000);
        assert!(entries(WORTH_BATCHES - 1) > 9_300);
        assert_eq!(entries(WORTH_BATCHES), 501);
    }
}
