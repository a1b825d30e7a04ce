//! Judges what retention would do to imported samples at once. Pure.

use model::{BlockRange, TimestampMs};
use storage::DownsampledSpan;

/// How long raw samples, intervals of five minutes and intervals of an hour are kept, ms; `None` for ever.
pub(super) type KeptFor = [Option<i64>; 3];

/// What happens to imported samples.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum RetentionVerdict {
    Kept,
    /// They are downsampled, and only the intervals are kept.
    Reduced,
    /// Nothing is kept of them.
    Expired,
}

/// Judges a block that would be imported now.
pub(super) fn judge(
    kept_for: KeptFor,
    range: BlockRange,
    resolution_ms: i64,
    now_ms: TimestampMs,
) -> RetentionVerdict {
    let resolutions_ms = [0, DownsampledSpan::FINE_MS, DownsampledSpan::COARSE_MS];
    let is_kept =
        |kept_ms: Option<i64>| kept_ms.is_none_or(|kept_ms| range.end > now_ms.saturating_sub(kept_ms));
    let mut forms =
        resolutions_ms.into_iter().zip(kept_for).filter(|(interval_ms, _)| *interval_ms >= resolution_ms);
    match forms.find(|(_, kept_ms)| is_kept(*kept_ms)) {
        Some((interval_ms, _)) if interval_ms == resolution_ms => RetentionVerdict::Kept,
        Some(_) => RetentionVerdict::Reduced,
        None => RetentionVerdict::Expired,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn samples_live_on_in_any_coarser_form_that_is_kept() {
        use RetentionVerdict::{Expired, Kept, Reduced};
        for (kept_for, expected) in [
            ([None; 3], [Kept, Kept, Kept]),
            ([Some(901), Some(900), Some(900)], [Kept, Expired, Expired]),
            ([Some(900), Some(900), None], [Reduced, Reduced, Kept]),
            ([Some(1), None, Some(1)], [Reduced, Kept, Expired]),
        ] {
            let verdict =
                |interval_ms| judge(kept_for, BlockRange::from_ms(0, 100), interval_ms, TimestampMs(1000));
            assert_eq!([0, 300_000, 3_600_000].map(verdict), expected, "{kept_for:?}");
        }
    }
}
