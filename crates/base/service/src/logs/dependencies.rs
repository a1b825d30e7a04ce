//! Limits what dependencies write through the `log` crate: rustls, for one, may warn at each failed handshake.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use tracing::Level;

/// Each call site in a dependency's code is logged at most this often.
const PAUSE: Duration = Duration::from_secs(60);

/// A call site in a dependency's code.
#[derive(Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct LogOrigin {
    pub(super) target: String,
    pub(super) line: String,
}

/// When each call site may be logged again, and how many of its records were suppressed. Bounded by the number of call sites.
#[derive(Default)]
pub(super) struct DependencyWarnings(Mutex<BTreeMap<LogOrigin, (Instant, u64)>>);

impl DependencyWarnings {
    /// Returns `None` if a record is not logged, else how many were suppressed before it.
    pub(super) fn admit(&self, origin: &LogOrigin, level: Level, now: Instant) -> Option<u64> {
        if !matches!(level, Level::WARN | Level::ERROR) {
            return None;
        }
        let mut callsites = self.0.lock();
        let (due, suppressed) = callsites.entry(origin.clone()).or_insert((now, 0));
        if now < *due {
            *suppressed += 1;
            return None;
        }
        *due = now + PAUSE;
        Some(std::mem::take(suppressed))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_next_line_counts_the_suppressed_ones() {
        let warnings = DependencyWarnings::default();
        let start = Instant::now();
        let admit =
            |second| warnings.admit(&LogOrigin::default(), Level::WARN, start + Duration::from_secs(second));
        assert_eq!([0, 1, 59, 60, 200].map(admit), [Some(0), None, None, Some(2), Some(0)]);
    }
}
