//! Decides when a leader lets small batches gather before it proposes them.
//!
//! A log entry costs as much as several hundred samples, and each request has a batch for every shard. So a busy shard proposes once
//! a tick, and all shards of a node at the same ticks, which lets them share syncs and packets. But a few senders that wait for their
//! answers gain nothing and would be held to one request a tick, so waiting stops for a while when it gathers little.

use std::time::Duration;

use tokio::time::Instant;

/// The interval between ticks. Shorter than the delay of a commit notice, so that the next entry replaces that message.
const TICK: Duration = Duration::from_millis(40);
/// Batches of this size together are worth an entry at once.
pub(super) const ENOUGH_BYTES: usize = 64 << 10;
/// A wait that ends with fewer batches was not worth its delay.
const WORTH_BATCHES: usize = 5;
/// After this many such waits in a row, there is none for [`REST`].
const FUTILE_WAITS_MAX: u32 = 3;
const REST: Duration = Duration::from_secs(2);

/// The pace of one shard. Copies have the same ticks.
#[derive(Clone, Copy, Debug)]
pub(crate) struct EntryPace {
    first_tick: Instant,
    /// Whether the last entry had several batches.
    is_busy: bool,
    futile_waits: u32,
    rests_until: Instant,
}

impl EntryPace {
    pub(crate) fn new(now: Instant) -> Self {
        Self { first_tick: now, is_busy: false, futile_waits: 0, rests_until: now }
    }

    /// Returns whether small batches wait for the next tick even when no entry is in flight.
    pub(super) fn waits(&self, now: Instant) -> bool {
        (self.is_busy || self.futile_waits > 0) && now >= self.rests_until
    }

    pub(super) fn next_tick(&self, now: Instant) -> Instant {
        let since_tick = (now - self.first_tick).as_micros() % TICK.as_micros();
        now + TICK - Duration::from_micros(since_tick as u64)
    }

    /// Notes an entry; `has_waited` says that it waited for its tick because of [`EntryPace::waits`].
    pub(super) fn note_entry(&mut self, batches: usize, has_waited: bool, now: Instant) {
        self.is_busy = batches > 1;
        self.futile_waits = if has_waited && batches < WORTH_BATCHES { self.futile_waits + 1 } else { 0 };
        if self.futile_waits == FUTILE_WAITS_MAX {
            self.futile_waits = 0;
            self.rests_until = now + REST;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the entries of 20 seconds, in which each has this many batches and takes 2 ms to commit.
    fn entries(batches: usize) -> u32 {
        let began = Instant::now();
        let mut pace = EntryPace::new(began);
        let mut now = began;
        let mut entries = 0;
        while now < began + Duration::from_secs(20) {
            let waits = pace.waits(now);
            now = if waits { pace.next_tick(now) } else { now };
            pace.note_entry(batches, waits, now);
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
