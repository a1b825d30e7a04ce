//! The retention in force. It is part of the state, so that a process without the setting cannot shorten it.
//!
//! Not here: which blocks it removes (the compactor's planner).

use model::TimestampMs;
use serde::{Deserialize, Serialize};

const FIVE_MINUTES_MS: i64 = 300_000;

/// Limits on the age and size of blocks. `None` means no limit.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RetentionRules {
    /// Retention of raw samples, ms.
    pub raw_ms: Option<i64>,
    /// Retention of samples downsampled to five minutes, ms.
    pub five_minutes_ms: Option<i64>,
    /// Retention of samples downsampled to an hour, ms.
    pub hour_ms: Option<i64>,
    /// Maximum size of all blocks' objects in bytes; the oldest blocks are deleted first.
    pub size_bytes: Option<u64>,
}

/// How long samples are kept, and how long their removal can be undone.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClusterRetention {
    /// The limits in force.
    pub rules: RetentionRules,
    /// How long retired blocks, deleted samples and forgotten blocks can be restored, ms.
    pub undo_ms: i64,
    /// The last change of `rules`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub change: Option<RetentionChange>,
}

/// A change of the rules. Changes that follow one another within the undo window count as one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RetentionChange {
    /// Wall clock of the proposer, ms.
    pub at_ms: TimestampMs,
    /// The widest limits that were in force before.
    pub before: RetentionRules,
}

impl RetentionRules {
    /// Returns rules with the same retention for all resolutions.
    pub const fn from_time(retention_ms: Option<i64>) -> Self {
        let ms = retention_ms;
        Self { raw_ms: ms, five_minutes_ms: ms, hour_ms: ms, size_bytes: None }
    }

    /// Returns the retention of a resolution (ms, 0 for raw samples).
    pub fn for_resolution(&self, resolution_ms: i64) -> Option<i64> {
        match resolution_ms {
            ..=0 => self.raw_ms,
            1..=FIVE_MINUTES_MS => self.five_minutes_ms,
            _ => self.hour_ms,
        }
    }

    /// Returns rules that keep whatever either of two keeps.
    #[must_use]
    pub fn widest(self, other: Self) -> Self {
        fn wider<T: Ord>(a: Option<T>, b: Option<T>) -> Option<T> {
            Some(a?.max(b?))
        }
        Self {
            raw_ms: wider(self.raw_ms, other.raw_ms),
            five_minutes_ms: wider(self.five_minutes_ms, other.five_minutes_ms),
            hour_ms: wider(self.hour_ms, other.hour_ms),
            size_bytes: wider(self.size_bytes, other.size_bytes),
        }
    }
}

impl ClusterRetention {
    /// Two days, so that a mistake on one day can be corrected on the next.
    pub const UNDO_MS: i64 = 48 * 3_600_000;

    /// Returns the rules before a change that can still be undone.
    pub fn before_change(&self, now_ms: TimestampMs) -> Option<RetentionRules> {
        let recent = self.change.filter(|change| now_ms < change.at_ms.saturating_add(self.undo_ms));
        recent.map(|change| change.before)
    }

    /// Returns the rules that keep whatever those in force keep, or those before a change that can still be undone.
    pub fn widest_recent(&self, now_ms: TimestampMs) -> RetentionRules {
        self.before_change(now_ms).map_or(self.rules, |earlier| earlier.widest(self.rules))
    }

    /// Returns the retention after new rules were set.
    pub(crate) fn changed(self, rules: RetentionRules, undo_ms: i64, at_ms: TimestampMs) -> Self {
        if rules == self.rules {
            return Self { undo_ms, ..self };
        }
        let before = self.widest_recent(at_ms);
        Self { rules, undo_ms, change: Some(RetentionChange { at_ms, before }) }
    }
}
