//! When a writer that leaves ends its series.
//!
//! Its staleness markers are dated within an interval of when it leaves, and written about two intervals after it left. By then a successor has
//! written a later sample of each series that it continues, and the shard skips that series' marker.
//!
//! Reasons: `docs/design/ingestion.md#ending-series`.

use std::time::Duration;

use cluster::{ClusterLevel, ControlState};
use model::TimestampMs;

/// Time for a successor in another process to learn of the change, and for its samples to reach the shards.
const SUCCESSOR_LAG_MS: i64 = 2_000;
/// The longest wait. After the default lookback a series has ended for queries anyway.
const DELAY_MS_MAX: i64 = 300_000;

/// Returns how long to wait before writing markers, if a successor has its first sample by `successor_ms` and may be an interval late.
/// Returns `None` if the shards would not skip the markers, so that they must be written at once.
pub fn marker_delay(
    state: &ControlState,
    successor_ms: TimestampMs,
    interval_ms: i64,
    now_ms: TimestampMs,
) -> Option<Duration> {
    if state.level < ClusterLevel::STRICT_APPENDS {
        return None;
    }
    let due_ms = successor_ms.saturating_add(interval_ms).saturating_add(interval_ms / 10 + SUCCESSOR_LAG_MS);
    Some(Duration::from_millis(due_ms.ms_since(now_ms).clamp(0, DELAY_MS_MAX) as u64))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn markers_wait_for_a_successor_where_shards_skip_them() {
        let mut state = ControlState::default();
        let delay_ms = |state: &ControlState, interval_ms, now_ms| {
            marker_delay(state, TimestampMs(100_000), interval_ms, TimestampMs(now_ms))
                .map(|delay| delay.as_millis())
        };
        assert_eq!(delay_ms(&state, 10_000, 95_000), None);
        state.level = ClusterLevel::STRICT_APPENDS;
        assert_eq!(delay_ms(&state, 10_000, 95_000), Some(18_000));
        assert_eq!(delay_ms(&state, 10_000, 200_000), Some(0));
        assert_eq!(delay_ms(&state, 3_600_000, 95_000), Some(300_000));
    }
}
