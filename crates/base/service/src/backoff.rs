//! Exponential back-off for loops that never give up. A single operation is retried with `backon::Retryable`.
//!
//! There is no jitter, so that a simulation repeats exactly.

use std::time::Duration;

use backon::{BackoffBuilder as _, ExponentialBuilder};

/// After this many doublings even a nanosecond has reached any limit.
const DOUBLINGS_MAX: usize = 64;

/// Pauses that double with each failure, up to a limit.
#[derive(Clone, Copy, Debug)]
pub struct Backoff {
    first: Duration,
    max: Duration,
    failures: usize,
}

impl Backoff {
    /// Creates a back-off that has seen no failure.
    pub const fn new(first: Duration, max: Duration) -> Self {
        Self { first, max, failures: 0 }
    }

    /// Counts a failure, and returns the pause before the next attempt.
    pub fn next_pause(&mut self) -> Duration {
        let pauses = ExponentialBuilder::new().with_min_delay(self.first).with_max_delay(self.max);
        let pause = pauses.with_max_times(DOUBLINGS_MAX).build().nth(self.failures);
        self.failures += 1;
        pause.unwrap_or(self.max)
    }

    /// Starts again with the first pause.
    pub fn reset(&mut self) {
        self.failures = 0;
    }

    /// Returns whether there was a failure since the last reset.
    pub fn has_failed(&self) -> bool {
        self.failures > 0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pauses_double_up_to_the_limit_until_a_reset() {
        let mut backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(5));
        let pauses = [(); 100].map(|()| backoff.next_pause());
        assert_eq!(pauses[..3], [1, 2, 4].map(Duration::from_secs));
        assert_eq!(pauses[3..], [Duration::from_secs(5); 97]);
        assert!(backoff.has_failed());
        backoff.reset();
        assert!(!backoff.has_failed());
        assert_eq!(backoff.next_pause(), pauses[0]);
    }
}
