//! Decides whether heads that are short of memory or disk space cut a window before its end. Pure.
//!
//! The reasons are in `docs/design/shards.md#early-cuts`.

use model::{BlockRange, TimestampMs};

use crate::limits::room::HeadsPressure;

/// A series without a sample for this long has ended. It is PromQL's lookback, so instant queries still need only the head.
const IDLE_MS: i64 = 300_000;
/// Early cuts of a window are at least one in this many parts of it apart, which bounds its blocks.
const SPACING_PART: i64 = 8;
/// An early cut must free this share of the head.
pub(super) const FREED_PERCENT_MIN: u64 = 10;

/// What an early cut depends on.
#[derive(Clone, Copy, Debug)]
pub(super) struct EarlyCut {
    pub(super) pressure: HeadsPressure,
    /// Whether full disks refuse all samples, including those that would end the window.
    pub(super) is_stalled_by_disk: bool,
    /// Whether there is room for new series, apart from those of an explosion that goes on.
    pub(super) is_contained: bool,
    /// Whether the late head would take every sample that the window accepts until its regular cut.
    pub(super) takes_late_samples: bool,
    pub(super) duration_ms: i64,
    /// The last cut.
    pub(super) sealed_ms: TimestampMs,
    /// The oldest unpublished sample.
    pub(super) first_ms: TimestampMs,
    pub(super) last_ms: TimestampMs,
    /// The time that the senders have reached: the shard's clock, or less in a backfill.
    pub(super) reached_ms: TimestampMs,
}

impl EarlyCut {
    /// Returns the time before which series count as ended, and where to cut first; `None` if no cut is allowed.
    pub(super) fn plan(&self) -> Option<(TimestampMs, TimestampMs)> {
        // Every sample is refused until something is freed, so waiting protects nothing.
        let is_urgent = self.pressure == HeadsPressure::SampleCeiling || self.is_stalled_by_disk;
        // The explosion would only fill the freed room again, and pass more of its series on to the blocks.
        let is_useful = self.pressure >= HeadsPressure::Near && !self.is_contained;
        if !(is_urgent || is_useful && self.takes_late_samples) {
            return None;
        }
        let idle_ms = if is_urgent { 0 } else { IDLE_MS };
        let ended_ms = self.reached_ms.saturating_sub(idle_ms).min(self.last_ms.saturating_add(1));
        let window = BlockRange::window_of(self.first_ms, self.duration_ms);
        let end_ms = ended_ms.min(window.end);
        let is_spaced = self.sealed_ms <= window.start
            || end_ms == window.end
            || end_ms >= self.sealed_ms.saturating_add(self.duration_ms / SPACING_PART);
        (end_ms > self.first_ms && (is_urgent || is_spaced)).then_some((ended_ms, end_ms))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn minute(minutes: i64) -> TimestampMs {
        TimestampMs(minutes * 60_000)
    }

    #[test]
    fn early_cuts_are_few_and_refuse_nothing() {
        let usual = EarlyCut {
            pressure: HeadsPressure::Near,
            is_stalled_by_disk: false,
            is_contained: false,
            takes_late_samples: true,
            duration_ms: minute(120).0,
            sealed_ms: minute(0),
            first_ms: minute(0),
            last_ms: minute(50),
            reached_ms: minute(50),
        };
        let again = EarlyCut { sealed_ms: minute(31), first_ms: minute(31), ..usual };
        let urgent = EarlyCut { pressure: HeadsPressure::SampleCeiling, takes_late_samples: false, ..again };
        for (cut, expected) in [
            (usual, Some(minute(45))),
            (EarlyCut { pressure: HeadsPressure::None, ..usual }, None),
            (EarlyCut { is_contained: true, ..usual }, None),
            (EarlyCut { takes_late_samples: false, ..usual }, None),
            (EarlyCut { first_ms: minute(45), ..usual }, None),
            (EarlyCut { reached_ms: minute(60), ..usual }, Some(minute(50).saturating_add(1))),
            (EarlyCut { last_ms: minute(130), reached_ms: minute(130), ..usual }, Some(minute(120))),
            (again, None),
            (EarlyCut { last_ms: minute(51), reached_ms: minute(51), ..again }, Some(minute(46))),
            (urgent, Some(minute(50))),
            (
                EarlyCut { pressure: HeadsPressure::None, is_stalled_by_disk: true, ..urgent },
                Some(minute(50)),
            ),
        ] {
            assert_eq!(cut.plan().map(|(_, end_ms)| end_ms), expected, "{cut:?}");
        }
    }
}
