//! A monotonic clock that also counts the time in which the machine was suspended.
//!
//! The system's monotonic clock stands still during a suspend, and during some pauses of a virtual machine. The wall clock
//! then jumps ahead of it, and that jump is added here. A wall clock that is set forward looks the same, and only ends a
//! lease early. One that is set back changes nothing.

use std::time::Duration;

use model::TimestampMs;
use parking_lot::Mutex;
use tokio::time::Instant;

/// Smaller jumps are rounding, or the time between reading the two clocks. A read lease has a far larger margin.
const JUMP_MIN: Duration = Duration::from_millis(20);

/// Measures the time since its creation.
pub(crate) struct UptimeClock(Mutex<ClockReadings>);

/// The last readings of both clocks, and the uptime then.
struct ClockReadings {
    monotonic: Instant,
    wall_ms: TimestampMs,
    uptime: Duration,
}

impl Default for UptimeClock {
    fn default() -> Self {
        let readings =
            ClockReadings { monotonic: Instant::now(), wall_ms: TimestampMs::now(), uptime: Duration::ZERO };
        Self(Mutex::new(readings))
    }
}

impl UptimeClock {
    /// Returns the time since the clock was created.
    pub(crate) fn now(&self) -> Duration {
        self.0.lock().advance(Instant::now(), TimestampMs::now())
    }

    /// Returns the time since an earlier result of [`Self::now`].
    pub(crate) fn since(&self, time: Duration) -> Duration {
        self.now().saturating_sub(time)
    }
}

impl ClockReadings {
    fn advance(&mut self, monotonic: Instant, wall_ms: TimestampMs) -> Duration {
        let by_monotonic = monotonic - self.monotonic;
        let by_wall = Duration::from_millis(u64::try_from(wall_ms - self.wall_ms).unwrap_or(0));
        let passed = if by_wall >= by_monotonic + JUMP_MIN { by_wall } else { by_monotonic };
        *self = Self { monotonic, wall_ms, uptime: self.uptime + passed };
        self.uptime
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_suspend_counts_and_a_wall_clock_that_goes_back_does_not() {
        let began = Instant::now();
        let mut readings =
            ClockReadings { monotonic: began, wall_ms: TimestampMs(0), uptime: Duration::ZERO };
        for (monotonic_ms, wall_ms, uptime_ms, what) in [
            (100, 101, 100, "both clocks run"),
            (110, 3111, 3110, "suspended for three seconds"),
            (120, -60_000, 3120, "the wall clock is set back"),
            (130, -57_000, 6120, "suspended after that"),
        ] {
            let uptime = readings.advance(began + Duration::from_millis(monotonic_ms), TimestampMs(wall_ms));
            assert_eq!(uptime.as_millis(), uptime_ms, "{what}");
        }
    }
}
