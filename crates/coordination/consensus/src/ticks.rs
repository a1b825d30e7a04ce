//! Lets the periodic work of a node happen at the same moments.
//!
//! Each group has heartbeats and several checks. With timers of their own they would end one after the other, and each time wake
//! a thread, and perhaps a connection and another node, which costs more than the work. Here every period counts from the start of
//! the node: equal periods end together, and so do their multiples.

use std::time::Duration;

use tokio::time::{Instant, Sleep, sleep_until};

/// The clock of a node's periodic work. Copies have the same ticks.
#[derive(Clone, Copy, Debug)]
pub struct NodeTicks {
    first: Instant,
}

impl NodeTicks {
    /// Starts a clock whose first tick is at this time.
    pub fn new(first: Instant) -> Self {
        Self { first }
    }

    /// Returns the first tick of a period after `time`.
    ///
    /// # Panics
    /// If the period is zero.
    pub fn after(self, time: Instant, period: Duration) -> Instant {
        let since_tick = (time - self.first).as_nanos() % period.as_nanos();
        time + period - Duration::from_nanos(since_tick as u64)
    }

    /// Sleeps until the next tick of a period, which is at most that long.
    ///
    /// # Panics
    /// If the period is zero.
    pub fn next(self, period: Duration) -> Sleep {
        sleep_until(self.after(Instant::now(), period))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_next_tick_is_later_by_at_most_its_period() {
        let first = Instant::now();
        let ms = Duration::from_millis;
        for (time_ms, period_ms, tick_ms) in
            [(0, 500, 500), (499, 500, 500), (500, 500, 1000), (730, 1000, 1000)]
        {
            assert_eq!(NodeTicks::new(first).after(first + ms(time_ms), ms(period_ms)), first + ms(tick_ms));
        }
    }
}
