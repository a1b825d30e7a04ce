//! The strict rules of appends, which an entry in the shard's log switches on. Earlier entries must replay without them.
//!
//! - A staleness marker is skipped if the series continues: another writer has taken it over.
//! - A deleted sample that comes again is refused. Readers would not see it, so it is no duplicate.
//! - Deltas that end in the same millisecond are told apart (`recent_deltas`).
//!
//! Reasons: `docs/design/ingestion.md#ending-series`.

use std::sync::Arc;

use model::{SeriesRef, TimeRange, TimestampMs};

use crate::state::HeadState;
use crate::{Head, RecentDeltas};

/// How long after a marker a sample still continues the series: the default lookback of queries. It is not a setting, because all
/// replicas must use the same value.
const CONTINUATION_MS_MAX: i64 = 300_000;

impl Head {
    /// Applies the strict rules from now on. Deterministic and idempotent.
    pub fn enable_strict_rules(&self) {
        let mut state = self.state.write();
        if !state.is_strict {
            state.is_strict = true;
            state.recent_deltas = Arc::new(RecentDeltas::new(state.newest_ms));
        }
    }

    /// Returns the state of the strict rules; `None` while they are off. It is not part of the head's snapshot.
    pub fn strict_state(&self) -> Option<Arc<RecentDeltas>> {
        let state = self.state.read();
        state.is_strict.then(|| Arc::clone(&state.recent_deltas))
    }

    /// Returns whether the strict rules apply.
    pub fn is_strict(&self) -> bool {
        self.state.read().is_strict
    }

    /// Continues with what [`Head::strict_state`] returned when the snapshot was taken.
    pub fn restore_strict_state(&self, recent_deltas: RecentDeltas) {
        let mut state = self.state.write();
        state.is_strict = true;
        state.recent_deltas = Arc::new(recent_deltas);
    }
}

impl HeadState {
    /// Returns whether readers skip a time of a series.
    pub(crate) fn is_deleted(&self, series: SeriesRef, time_ms: TimestampMs) -> bool {
        self.tombstones.for_series(series).is_some_and(|ranges| ranges.contains(time_ms))
    }

    /// Returns whether a staleness marker would interrupt a series: the next readable sample, from its time on, is soon and is no marker.
    pub(crate) fn continues_at(&self, series: SeriesRef, time_ms: TimestampMs) -> bool {
        let newest_ms = self.slots.by_ref(series).and_then(|series| series.newest_ms());
        if newest_ms < Some(time_ms) {
            return false;
        }
        let range = TimeRange::new(time_ms, time_ms.saturating_add(CONTINUATION_MS_MAX));
        let Some(later) = self.read_series(series, range) else { return false };
        let next = later.timestamps.iter().position(|later_ms| !self.is_deleted(series, *later_ms));
        next.is_some_and(|next| !later.value(next).is_stale())
    }
}
