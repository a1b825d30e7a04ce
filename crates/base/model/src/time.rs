//! Ranges of time with their ends named, and Prometheus's durations.

use serde::{Deserialize, Serialize};

use crate::TimestampMs;

/// A closed range: both ends belong to it. Empty when `start` is after `end`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct TimeRange {
    /// First millisecond, inclusive.
    pub start: TimestampMs,
    /// Last millisecond, inclusive.
    pub end: TimestampMs,
}

impl TimeRange {
    /// The range of all times.
    pub const ALL: Self = Self { start: TimestampMs::MIN, end: TimestampMs::MAX };

    /// Returns the range between two closed ends.
    pub fn new(start: TimestampMs, end: TimestampMs) -> Self {
        Self { start, end }
    }

    /// Like [`Self::new`], from plain milliseconds as messages and files store them.
    pub fn from_ms(start_ms: i64, end_ms: i64) -> Self {
        Self { start: TimestampMs(start_ms), end: TimestampMs(end_ms) }
    }

    /// Returns whether a time is in the range.
    pub fn contains(&self, time_ms: TimestampMs) -> bool {
        self.start <= time_ms && time_ms <= self.end
    }

    /// Returns the intersection of two ranges; may be empty.
    pub fn intersect(&self, other: &Self) -> Self {
        Self { start: self.start.max(other.start), end: self.end.min(other.end) }
    }

    /// Returns the intervals of `interval_ms`, aligned to the epoch, that are entirely in the range; may be empty.
    ///
    /// # Panics
    /// When `interval_ms` is not positive.
    pub fn whole_intervals(&self, interval_ms: i64) -> Self {
        assert!(interval_ms > 0, "a slot has a positive length, got {interval_ms} ms");
        let start = self.start.saturating_add(interval_ms - 1).align_down(interval_ms);
        Self::new(start, self.end.saturating_add(1).align_down(interval_ms).saturating_sub(1))
    }

    /// Returns whether the range is empty.
    pub fn is_empty(&self) -> bool {
        self.start > self.end
    }
}

/// A half-open range: `start` belongs to it, `end` does not. Windows and blocks have such ranges.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct BlockRange {
    /// First millisecond, inclusive.
    pub start: TimestampMs,
    /// First millisecond after it.
    pub end: TimestampMs,
}

impl BlockRange {
    /// Returns the range from a start (inclusive) to an end (exclusive).
    pub fn new(start: TimestampMs, end: TimestampMs) -> Self {
        Self { start, end }
    }

    /// Like [`Self::new`], from plain milliseconds as messages and files store them.
    pub fn from_ms(start_ms: i64, end_ms: i64) -> Self {
        Self { start: TimestampMs(start_ms), end: TimestampMs(end_ms) }
    }

    /// Returns the aligned window of `duration_ms` that holds `time_ms`; windows are aligned to the epoch.
    ///
    /// # Panics
    /// When `duration_ms` is not positive.
    pub fn window_of(time_ms: TimestampMs, duration_ms: i64) -> Self {
        assert!(duration_ms > 0, "a window has a positive duration, got {duration_ms} ms");
        let start = time_ms.align_down(duration_ms);
        Self::new(start, start.saturating_add(duration_ms))
    }

    /// Returns whether a time is in the range.
    pub fn contains(&self, time_ms: TimestampMs) -> bool {
        self.start <= time_ms && time_ms < self.end
    }

    /// Returns whether a closed range overlaps this one.
    pub fn overlaps(&self, range: &TimeRange) -> bool {
        self.start <= range.end && range.start < self.end && self.start < self.end && !range.is_empty()
    }

    /// Returns the same milliseconds as a closed range.
    pub fn closed(&self) -> TimeRange {
        TimeRange { start: self.start, end: self.end.saturating_sub(1) }
    }
}

const UNITS: [(&str, u64); 7] = [
    ("y", 365 * 86_400_000),
    ("w", 7 * 86_400_000),
    ("d", 86_400_000),
    ("h", 3_600_000),
    ("m", 60_000),
    ("s", 1000),
    ("ms", 1),
];

/// Why a text is not a duration, worded as in Prometheus.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ParseDurationError {
    /// The text is empty.
    #[error("empty duration string")]
    Empty,
    /// A number is missing, or a unit is unknown or out of order.
    #[error("not a valid duration string: {0:?}")]
    Malformed(String),
    /// Its nanoseconds do not fit into 63 bits.
    #[error("duration out of range")]
    OutOfRange,
}

/// Parses a Prometheus duration (`1h30m`, `500ms`, `0`): each unit at most once, largest first, integers only.
///
/// Returns milliseconds.
///
/// # Errors
/// For empty text, unknown units, wrong order or overflow.
pub fn parse_duration_ms(text: &str) -> Result<u64, ParseDurationError> {
    let error = || ParseDurationError::Malformed(text.to_owned());
    if text == "0" {
        return Ok(0);
    }
    if text.is_empty() {
        return Err(ParseDurationError::Empty);
    }
    let mut rest = text;
    let mut next_unit = 0;
    let mut total = 0u64;
    while !rest.is_empty() {
        let digits = rest.bytes().take_while(u8::is_ascii_digit).count();
        let unit_len = rest[digits..].bytes().take_while(u8::is_ascii_alphabetic).count();
        let count: u64 = rest[..digits].parse().map_err(|_| error())?;
        let unit = &rest[digits..digits + unit_len];
        let position =
            UNITS[next_unit..].iter().position(|(name, _)| *name == unit).ok_or_else(error)? + next_unit;
        let part = count.checked_mul(UNITS[position].1).ok_or(ParseDurationError::OutOfRange)?;
        total = total
            .checked_add(part)
            .filter(|t| *t <= i64::MAX as u64 / 1_000_000)
            .ok_or(ParseDurationError::OutOfRange)?;
        next_unit = position + 1;
        rest = &rest[digits + unit_len..];
    }
    Ok(total)
}

/// Prints milliseconds as a Prometheus duration: the largest units that divide, `0s` for nothing.
pub fn format_duration_ms(duration_ms: u64) -> String {
    if duration_ms == 0 {
        return "0s".to_owned();
    }
    let mut rest = duration_ms;
    let mut text = String::new();
    for (name, size) in UNITS {
        // Years and weeks are printed only when nothing remains below them, as Prometheus does.
        if (name == "y" || name == "w") && !rest.is_multiple_of(size) {
            continue;
        }
        if rest >= size {
            text.push_str(&format!("{}{name}", rest / size));
            rest %= size;
        }
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_parse_and_print() {
        for (text, ms) in [
            ("0", 0),
            ("15s", 15_000),
            ("1h30m", 5_400_000),
            ("1y", 31_536_000_000),
            ("2w3d", 1_468_800_000),
            ("5ms", 5),
        ] {
            assert_eq!(parse_duration_ms(text), Ok(ms), "{text}");
        }
        for text in ["", "1", "s", "1m1h", "1s1s", "1.5h", "-1s", "1x", "400000y"] {
            assert!(parse_duration_ms(text).is_err(), "{text}");
        }
        for (ms, text) in [
            (0, "0s"),
            (15_000, "15s"),
            (7_200_000, "2h"),
            (604_800_000, "1w"),
            (691_200_000, "8d"),
            (90_061_001, "1d1h1m1s1ms"),
        ] {
            assert_eq!(format_duration_ms(ms), text);
        }
    }

    #[test]
    fn windows_are_aligned_also_before_the_epoch() {
        assert_eq!(
            BlockRange::window_of(TimestampMs(7_199_999), 7_200_000),
            BlockRange::from_ms(0, 7_200_000)
        );
        assert_eq!(
            BlockRange::window_of(TimestampMs(7_200_000), 7_200_000),
            BlockRange::from_ms(7_200_000, 14_400_000)
        );
        assert_eq!(BlockRange::window_of(TimestampMs(-1), 1000), BlockRange::from_ms(-1000, 0));
    }

    #[test]
    fn intervals_lie_wholly_within_a_range() {
        for (range, expected) in [
            ((0, 599), Some((0, 599))),
            ((1, 599), Some((300, 599))),
            ((0, 598), Some((0, 299))),
            ((1, 598), None),
            ((-300, -1), Some((-300, -1))),
            ((-301, 5), Some((-300, -1))),
        ] {
            let intervals = TimeRange::from_ms(range.0, range.1).whole_intervals(300);
            let expected = expected.map(|(start, end)| TimeRange::from_ms(start, end));
            assert_eq!(Some(intervals).filter(|intervals| !intervals.is_empty()), expected, "{range:?}");
        }
        let all = TimeRange::ALL.whole_intervals(300);
        assert!(all.start.0 < -1_000_000_000_000_000 && all.end.0 > 1_000_000_000_000_000);
    }

    #[test]
    fn overlap_respects_open_and_closed_ends() {
        let window = BlockRange::from_ms(1000, 2000);
        assert!(window.overlaps(&TimeRange::from_ms(0, 1000)));
        assert!(!window.overlaps(&TimeRange::from_ms(0, 999)));
        assert!(window.overlaps(&TimeRange::from_ms(1999, 5000)));
        assert!(!window.overlaps(&TimeRange::from_ms(2000, 5000)));
        assert!(!window.overlaps(&TimeRange::from_ms(1500, 1400)));
    }
}
