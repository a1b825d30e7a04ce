//! Measures how fast a queue is filled, to estimate how long an outage of its receiver may last. Pure: times are arguments.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

/// The rate is an average over this time, which has several scrapes of usual targets.
const WINDOW: Duration = Duration::from_secs(300);
const CHECKPOINT_INTERVAL: Duration = Duration::from_secs(5);
/// The longest estimate; also that of a queue to which nothing comes.
const ESTIMATE_SECONDS_MAX: f64 = 30.0 * 86_400.0;

/// The bytes that were offered to a queue recently.
pub(super) struct QueueInflow {
    total_bytes: u64,
    /// Earlier totals, the oldest first; never empty.
    checkpoints: VecDeque<(Instant, u64)>,
}

impl QueueInflow {
    pub(super) fn new(now: Instant) -> Self {
        Self { total_bytes: 0, checkpoints: [(now, 0)].into() }
    }

    pub(super) fn add(&mut self, bytes: usize, now: Instant) {
        self.total_bytes += bytes as u64;
        if self.checkpoints.back().is_none_or(|(at, _)| now - *at >= CHECKPOINT_INTERVAL) {
            self.checkpoints.push_back((now, self.total_bytes));
        }
        while self.checkpoints.get(1).is_some_and(|(at, _)| now - *at >= WINDOW) {
            self.checkpoints.pop_front();
        }
    }

    /// Returns how long it takes to fill this much memory at the recent rate.
    pub(super) fn seconds_to_fill(&self, free_bytes: usize, now: Instant) -> u64 {
        let (since, total_before) = self.checkpoints[0];
        let seconds = (now - since).max(CHECKPOINT_INTERVAL).as_secs_f64();
        let bytes = (self.total_bytes - total_before) as f64;
        (free_bytes as f64 * seconds / bytes).min(ESTIMATE_SECONDS_MAX) as u64
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_estimate_follows_the_recent_rate() {
        let mut now = Instant::now();
        let mut inflow = QueueInflow::new(now);
        assert_eq!(inflow.seconds_to_fill(60_000, now), ESTIMATE_SECONDS_MAX as u64);
        for (bytes_per_scrape, expected) in [(3000, 600), (300, 6000)] {
            for _ in 0..12 {
                now += Duration::from_secs(30);
                inflow.add(bytes_per_scrape, now);
            }
            assert_eq!(inflow.seconds_to_fill(60_000, now), expected);
        }
        assert_eq!((inflow.seconds_to_fill(0, now), inflow.checkpoints.len()), (0, 11));
    }
}
