//! A point in time, and the one clock.
//!
//! A span of time is a plain `i64` whose name ends in `_ms`. A timestamp moves by a span, and two timestamps differ by one;
//! adding timestamps, or passing a span for one, does not compile. Only codecs and wire messages need the bare number.

use std::fmt;
use std::ops::{Add, AddAssign, Sub, SubAssign};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use serde::{Deserialize, Serialize};

/// Milliseconds since the Unix epoch, negative before it.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
#[repr(transparent)]
pub struct TimestampMs(pub i64);

impl TimestampMs {
    /// The earliest time there is.
    pub const MIN: Self = Self(i64::MIN);
    /// The latest time there is.
    pub const MAX: Self = Self(i64::MAX);
    /// The Unix epoch. Prometheus's formats use it for "not set", as in the start timestamp of a sample.
    pub const ZERO: Self = Self(0);

    /// Returns the wall clock of this machine. All code reads the wall clock here.
    #[expect(clippy::disallowed_methods, reason = "this is the one place")]
    pub fn now() -> Self {
        let signed = |duration: Duration| i64::try_from(duration.as_millis()).unwrap_or(i64::MAX);
        let since = SystemTime::now().duration_since(UNIX_EPOCH);
        Self(since.map_or_else(|before| -signed(before.duration()), signed))
    }

    /// Returns the seconds since the epoch, as PromQL and the HTTP API count time.
    #[inline]
    pub fn seconds(self) -> f64 {
        self.0 as f64 / 1000.0
    }

    /// Returns the whole seconds since the epoch, rounded down.
    #[inline]
    pub const fn whole_seconds(self) -> i64 {
        self.0.div_euclid(1000)
    }

    /// Returns the time `span_ms` later, or the nearest time there is.
    #[inline]
    pub const fn saturating_add(self, span_ms: i64) -> Self {
        Self(self.0.saturating_add(span_ms))
    }

    /// Returns the time `span_ms` earlier, or the nearest time there is.
    #[inline]
    pub const fn saturating_sub(self, span_ms: i64) -> Self {
        Self(self.0.saturating_sub(span_ms))
    }

    /// Returns the time `span_ms` later; `None` if there is no such time.
    #[inline]
    pub fn checked_add(self, span_ms: i64) -> Option<Self> {
        self.0.checked_add(span_ms).map(Self)
    }

    /// Returns the milliseconds from `earlier` to this time; negative if it is not earlier. Saturates.
    #[inline]
    pub const fn ms_since(self, earlier: Self) -> i64 {
        self.0.saturating_sub(earlier.0)
    }

    /// Returns the difference that a codec stores for this time after `previous`. Exact for any two times, since it wraps.
    #[inline]
    pub const fn wrapping_delta(self, previous: Self) -> i64 {
        self.0.wrapping_sub(previous.0)
    }

    /// Applies a difference from [`Self::wrapping_delta`].
    #[inline]
    pub const fn wrapping_add(self, delta_ms: i64) -> Self {
        Self(self.0.wrapping_add(delta_ms))
    }

    /// Returns the start of the period that holds this time; periods are aligned to the epoch. Saturates.
    ///
    /// # Panics
    /// When `period_ms` is zero.
    #[inline]
    pub const fn align_down(self, period_ms: i64) -> Self {
        Self(self.0.div_euclid(period_ms).saturating_mul(period_ms))
    }

    /// Returns the offset of this time in its period, in ms; periods are aligned to the epoch.
    ///
    /// # Panics
    /// When `period_ms` is zero.
    #[inline]
    pub const fn phase_ms(self, period_ms: i64) -> i64 {
        self.0.rem_euclid(period_ms)
    }
}

impl Add<i64> for TimestampMs {
    type Output = Self;

    #[inline]
    fn add(self, span_ms: i64) -> Self {
        Self(self.0 + span_ms)
    }
}

impl AddAssign<i64> for TimestampMs {
    #[inline]
    fn add_assign(&mut self, span_ms: i64) {
        self.0 += span_ms;
    }
}

impl Sub<i64> for TimestampMs {
    type Output = Self;

    #[inline]
    fn sub(self, span_ms: i64) -> Self {
        Self(self.0 - span_ms)
    }
}

impl SubAssign<i64> for TimestampMs {
    #[inline]
    fn sub_assign(&mut self, span_ms: i64) {
        self.0 -= span_ms;
    }
}

impl Sub for TimestampMs {
    type Output = i64;

    #[inline]
    fn sub(self, earlier: Self) -> i64 {
        self.0 - earlier.0
    }
}

/// Times beyond the calendar become its first or last instant.
impl From<TimestampMs> for jiff::Timestamp {
    fn from(time: TimestampMs) -> Self {
        Self::from_millisecond(time.0).unwrap_or(if time.0 < 0 { Self::MIN } else { Self::MAX })
    }
}

impl fmt::Display for TimestampMs {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// Prints the number alone, which keeps lists of samples readable.
impl fmt::Debug for TimestampMs {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn periods_are_aligned_on_both_sides_of_the_epoch() {
        for (time, start, phase_ms) in [(0, 0, 0), (299, 0, 299), (300, 300, 0), (-1, -300, 299)] {
            assert_eq!(TimestampMs(time).align_down(300), TimestampMs(start));
            assert_eq!(TimestampMs(time).phase_ms(300), phase_ms);
        }
    }

    #[test]
    fn spans_saturate_and_deltas_wrap_at_the_ends_of_time() {
        assert_eq!(TimestampMs::MAX.ms_since(TimestampMs::MIN), i64::MAX);
        assert_eq!(TimestampMs::MIN.align_down(300), TimestampMs::MIN);
        assert_eq!(TimestampMs::MAX.checked_add(1), None);
        let delta_ms = TimestampMs::MAX.wrapping_delta(TimestampMs::MIN);
        assert_eq!(TimestampMs::MIN.wrapping_add(delta_ms), TimestampMs::MAX);
    }
}
