//! The log of samples that a writer does not store: one warning a minute for each origin and reason, with an example.

use std::collections::HashMap;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;
use tracing::warn;

const INTERVAL: Duration = Duration::from_secs(60);
/// An example quotes labels, which a sender can make megabytes long.
const EXAMPLE_CHARS_MAX: usize = 1_000;

/// Logs lost samples at a limited rate. The caller counts all of them in a metric.
#[derive(Debug, Default)]
pub struct LossLog {
    /// When each origin and reason was logged last.
    logged: Mutex<HashMap<(&'static str, &'static str), Instant>>,
}

impl LossLog {
    /// Logs that samples from an origin, such as a protocol, are not stored, unless that was logged within a minute.
    pub fn warn(
        &self,
        origin: &'static str,
        reason: &'static str,
        samples: u64,
        example: impl FnOnce() -> String,
    ) {
        if self.try_log(origin, reason, INTERVAL) {
            let example = Self::shorten(&example());
            warn!(origin, reason, samples, example, "samples not stored; this is logged once a minute");
        }
    }

    /// Returns whether an origin and reason may be logged now, and then not again within `interval`.
    pub fn try_log(&self, origin: &'static str, reason: &'static str, interval: Duration) -> bool {
        let now = Instant::now();
        let mut logged = self.logged.lock();
        let is_due = logged.get(&(origin, reason)).is_none_or(|last| now >= *last + interval);
        if is_due {
            logged.insert((origin, reason), now);
        }
        is_due
    }

    /// Returns as much of an example as a log line takes.
    pub fn shorten(example: &str) -> String {
        example.chars().take(EXAMPLE_CHARS_MAX).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn each_origin_and_reason_is_logged_once_per_interval() {
        let log = LossLog::default();
        for (later_seconds, origin, reason, expected) in [
            (0, "otlp", "too_old", true),
            (0, "otlp", "invalid", true),
            (59, "otlp", "too_old", false),
            (0, "scrape", "too_old", true),
            (1, "otlp", "too_old", true),
            (0, "scrape", "too_old", false),
        ] {
            tokio::time::advance(Duration::from_secs(later_seconds)).await;
            assert_eq!(log.try_log(origin, reason, INTERVAL), expected, "{origin} {reason}");
        }
    }
}
