//! Remembers the oldest time that was touched since each of a sequence of numbered changes, in a bounded number of entries.

use std::collections::VecDeque;

use model::TimestampMs;

/// How many entries are kept separate before neighbours are joined, for each unit of precision. That is enough for any number of changes.
const ENTRIES_PER_PRECISION: usize = 128;

/// The times that some changes have touched. Joined entries span at most one in `PRECISION` of the changes made since.
#[derive(Default)]
pub(super) struct OldestTimes<const PRECISION: usize> {
    /// The number of a change, and the oldest time (ms) that it or a later one touched. Both ascend.
    entries: VecDeque<(u64, TimestampMs)>,
}

impl<const PRECISION: usize> OldestTimes<PRECISION> {
    const ENTRIES_MAX: usize = ENTRIES_PER_PRECISION * PRECISION;

    /// Adds a change, whose number must be higher than those before it.
    pub(super) fn add(&mut self, number: u64, time_ms: TimestampMs) {
        while self.entries.pop_back_if(|(_, known_ms)| *known_ms >= time_ms).is_some() {}
        self.entries.push_back((number, time_ms));
        if self.entries.len() >= Self::ENTRIES_MAX {
            self.join_older(number);
        }
    }

    /// Joins neighbours, the more of them the older they are. The later number with the earlier time errs on the safe side: more
    /// seems to have changed.
    fn join_older(&mut self, newest: u64) {
        let mut joined: VecDeque<(u64, TimestampMs)> = VecDeque::new();
        // The last change before those of the last entry.
        let mut before = 0;
        for (number, time_ms) in self.entries.drain(..) {
            if let Some(last) = joined.back_mut() {
                if number - before <= (newest - number) / PRECISION as u64 {
                    last.0 = number;
                    continue;
                }
                before = last.0;
            }
            joined.push_back((number, time_ms));
        }
        self.entries = joined;
    }

    /// Returns a time before which the changes after a number have touched nothing; `TimestampMs::MAX` if there were none.
    pub(super) fn since(&self, number: u64) -> TimestampMs {
        let next = self.entries.partition_point(|(known, _)| *known <= number);
        self.entries.get(next).map_or(TimestampMs::MAX, |(_, time_ms)| *time_ms)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_moment_is_known_to_a_small_part_of_its_age() {
        let mut fine = OldestTimes::<32>::default();
        let mut coarse = OldestTimes::<1>::default();
        let last = 300_000;
        for time_ms in 0..last {
            fine.add(time_ms as u64 + 1, TimestampMs(time_ms));
            coarse.add(time_ms as u64 + 1, TimestampMs(time_ms));
        }
        assert!(fine.entries.len() < 4096 && coarse.entries.len() < 128);
        for time_ms in 0..last {
            let age = last - time_ms;
            for (found, error_max) in
                [(fine.since(time_ms as u64), age / 30), (coarse.since(time_ms as u64), age)]
            {
                assert!((time_ms - error_max..=time_ms).contains(&found.0), "{found:?}, not {time_ms}");
            }
        }
    }
}
