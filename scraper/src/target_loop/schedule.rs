//! Times of a target's scrapes: fixed points of wall time, spread over the interval by the target's identity.

use std::time::Duration;

use model::TimestampMs;

/// Maximum delay of a scrape that still gets the planned timestamp, which compresses better.
const TOLERANCE_MS_MAX: u64 = 2;
/// How long before its planned time a scrape may have begun.
const EARLY_MS_MAX: u64 = 50;

/// The schedule of one target.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ScrapeSchedule {
    interval_ms: u64,
    offset_ms: u64,
}

impl ScrapeSchedule {
    pub(crate) fn new(interval_ms: u64, identity: u64) -> Self {
        let interval_ms = interval_ms.max(1);
        Self { interval_ms, offset_ms: identity % interval_ms }
    }

    /// Returns the first planned time after `now_ms`.
    pub(crate) fn next_after(&self, now_ms: TimestampMs) -> TimestampMs {
        let interval = i64::try_from(self.interval_ms).unwrap_or(i64::MAX);
        let passed = now_ms.saturating_sub(self.offset_ms as i64).phase_ms(interval);
        now_ms.saturating_add(interval - passed)
    }

    /// Returns the last planned time up to `time_ms`.
    pub(crate) fn planned_before(&self, time_ms: TimestampMs) -> TimestampMs {
        self.next_after(time_ms).saturating_sub(i64::try_from(self.interval_ms).unwrap_or(i64::MAX))
    }

    /// Returns how many planned times have come since the scrape with this timestamp.
    pub(crate) fn count_since(&self, scrape_ms: TimestampMs, now_ms: TimestampMs) -> u64 {
        // A timer may run ahead of the wall clock, and begin a scrape just before its planned time.
        let early_ms = EARLY_MS_MAX.min(self.interval_ms / 10) as i64;
        let scraped_ms = self.planned_before(scrape_ms.saturating_add(early_ms));
        u64::try_from(now_ms.ms_since(scraped_ms)).unwrap_or(0) / self.interval_ms
    }

    /// Returns the planned time after the given one; starts again if the clock was set back.
    pub(crate) fn following(&self, planned_ms: TimestampMs, now_ms: TimestampMs) -> TimestampMs {
        let set_back = planned_ms.ms_since(now_ms) > self.interval_ms as i64;
        self.next_after(if set_back { now_ms } else { now_ms.max(planned_ms) })
    }

    /// As [`Self::following`], after a scrape with this timestamp. The result may have passed already.
    ///
    /// A scrape that began late, as after a hand-over, may last beyond the next planned time. That time is kept if the
    /// target answers within an interval, since its scrapes then catch up with the plan.
    pub(crate) fn following_scrape(
        &self,
        planned_ms: TimestampMs,
        scrape_ms: TimestampMs,
        now_ms: TimestampMs,
    ) -> TimestampMs {
        let catches_up =
            u64::try_from(now_ms.ms_since(scrape_ms)).is_ok_and(|took_ms| took_ms < self.interval_ms);
        self.following(planned_ms, if catches_up { scrape_ms } else { now_ms })
    }

    /// Returns how long to wait for a planned time; never longer than the interval, whatever the clock does.
    pub(crate) fn wait(&self, planned_ms: TimestampMs, now_ms: TimestampMs) -> Duration {
        let wait_ms = u64::try_from(planned_ms.ms_since(now_ms)).unwrap_or(0);
        Duration::from_millis(wait_ms.min(self.interval_ms))
    }

    /// Returns the timestamp of a scrape that starts now.
    pub(crate) fn timestamp(&self, planned_ms: TimestampMs, now_ms: TimestampMs) -> TimestampMs {
        let tolerance = TOLERANCE_MS_MAX.min(self.interval_ms / 100);
        if now_ms.ms_since(planned_ms).unsigned_abs() <= tolerance { planned_ms } else { now_ms }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn planned_times_are_pinned_to_wall_time() {
        let schedule = ScrapeSchedule::new(15_000, 4_000);
        assert_eq!(schedule.next_after(TimestampMs(0)), TimestampMs(4_000));
        assert_eq!(schedule.next_after(TimestampMs(3_999)), TimestampMs(4_000));
        assert_eq!(schedule.next_after(TimestampMs(4_000)), TimestampMs(19_000));
        assert_eq!(schedule.next_after(TimestampMs(33_000)), TimestampMs(34_000));
        assert_eq!(schedule.next_after(TimestampMs(-1)), TimestampMs(4_000));
        assert_eq!(schedule.wait(TimestampMs(4_000), TimestampMs(1_000)), Duration::from_secs(3));
        assert_eq!(schedule.wait(TimestampMs(4_000), TimestampMs(5_000)), Duration::ZERO);
        assert_eq!(schedule.wait(TimestampMs(1_000_000), TimestampMs(0)), Duration::from_secs(15));
    }

    #[test]
    fn no_planned_time_is_used_twice() {
        let schedule = ScrapeSchedule::new(15_000, 0);
        assert_eq!(
            schedule.following(TimestampMs(15_000), TimestampMs(14_999)),
            TimestampMs(30_000),
            "the timer was early"
        );
        assert_eq!(schedule.following(TimestampMs(15_000), TimestampMs(15_001)), TimestampMs(30_000));
        assert_eq!(
            schedule.following(TimestampMs(15_000), TimestampMs(61_000)),
            TimestampMs(75_000),
            "missed times are left out"
        );
        assert_eq!(
            schedule.following(TimestampMs(150_000), TimestampMs(1_000)),
            TimestampMs(15_000),
            "the clock was set back"
        );
    }

    #[test]
    fn a_late_scrape_of_a_slow_target_does_not_cost_the_next_one() {
        let schedule = ScrapeSchedule::new(3_000, 0);
        for (case, scrape, now, next) in [
            ("in time", 3_000, 5_000, 6_000),
            ("late", 4_500, 6_500, 6_000),
            ("slower than the interval", 3_000, 6_000, 9_000),
            ("begun after a pause", 31_000, 31_100, 33_000),
            ("the clock was set back", 3_000, -5_000, -3_000),
        ] {
            let following =
                schedule.following_scrape(TimestampMs(3_000), TimestampMs(scrape), TimestampMs(now));
            assert_eq!(following, TimestampMs(next), "{case}");
        }
    }

    #[test]
    fn the_planned_times_since_a_scrape_are_counted() {
        let schedule = ScrapeSchedule::new(15_000, 0);
        for (scrape, now, count) in [
            (15_000, 29_999, 0),
            (14_990, 29_999, 0),
            (17_000, 30_000, 1),
            (15_000, 46_000, 2),
            (30_000, 29_000, 0),
        ] {
            assert_eq!(schedule.count_since(TimestampMs(scrape), TimestampMs(now)), count, "{scrape} {now}");
        }
    }

    #[test]
    fn small_delays_are_rounded_away() {
        let schedule = ScrapeSchedule::new(15_000, 0);
        assert_eq!(schedule.timestamp(TimestampMs(15_000), TimestampMs(15_002)), TimestampMs(15_000));
        assert_eq!(schedule.timestamp(TimestampMs(15_000), TimestampMs(15_003)), TimestampMs(15_003));
        assert_eq!(
            ScrapeSchedule::new(100, 0).timestamp(TimestampMs(100), TimestampMs(102)),
            TimestampMs(102)
        );
    }
}
