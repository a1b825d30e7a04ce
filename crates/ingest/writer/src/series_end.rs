//! When a writer that leaves ends its series.
//!
//! Its staleness markers are dated within an interval of when it leaves, and written about two intervals after it left. By then a successor has
//! written a later sample of each series that it continues, and the shard skips that series' marker.
//!
//! Reasons: `docs/design/ingestion.md#ending-series`.

use std::time::Duration;

use model::TimestampMs;

/// Time for a successor in another process to learn of the change, and for its samples to reach the shards.
const SUCCESSOR_LAG_MS: i64 = 2_000;
/// The longest wait. After the default lookback a series has ended for queries anyway.
const DELAY_MS_MAX: i64 = 300_000;

/// Returns how long to wait before writing markers, if a successor has its first sample by `successor_ms` and may be an interval late.
pub fn marker_delay(successor_ms: TimestampMs, interval_ms: i64, now_ms: TimestampMs) -> Duration {
    let due_ms = successor_ms.saturating_add(interval_ms).saturating_add(interval_ms / 10 + SUCCESSOR_LAG_MS);
    Duration::from_millis(due_ms.ms_since(now_ms).clamp(0, DELAY_MS_MAX) as u64)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn markers_wait_for_a_successor_within_a_limit() {
        let delay_ms = |interval_ms, now_ms| {
            marker_delay(TimestampMs(100_000), interval_ms, TimestampMs(now_ms)).as_millis()
        };
        assert_eq!(delay_ms(10_000, 95_000), 18_000);
        assert_eq!(delay_ms(10_000, 200_000), 0);
        assert_eq!(delay_ms(3_600_000, 95_000), 300_000);
    }
}
