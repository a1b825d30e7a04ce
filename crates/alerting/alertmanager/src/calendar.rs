//! Checks whether a time falls within calendar intervals, each in its own time zone.

use std::collections::BTreeMap;

use jiff::Timestamp;
use jiff::civil::{DateTime, Weekday};
use jiff::tz::TimeZone;
use model::TimestampMs;

use crate::file::{DayRange, NumberRange, TimeInterval};

/// Returns whether all conditions of an interval hold at a time.
pub fn is_within(interval: &TimeInterval, at: TimestampMs) -> bool {
    let Ok(time) = Timestamp::from_millisecond(at.0) else { return false };
    // The configuration was read with the same time zones.
    let zone =
        interval.location.as_deref().and_then(|name| TimeZone::get(name).ok()).unwrap_or(TimeZone::UTC);
    let local = zone.to_datetime(time);
    let minute = i32::from(local.hour()) * 60 + i32::from(local.minute());
    let minutes = &interval.minutes;
    (minutes.is_empty() || minutes.iter().any(|range| range.start <= minute && minute < range.end))
        && holds_if_given(&interval.weekdays, weekday(local))
        && holds_if_given(&interval.months, i32::from(local.month()))
        && holds_if_given(&interval.years, i32::from(local.year()))
        && (interval.days_of_month.is_empty()
            || interval.days_of_month.iter().any(|range| has_day(*range, local)))
}

/// Returns the names of the intervals that contain a time.
pub fn muting_intervals<'a>(
    names: &'a [String],
    intervals: &BTreeMap<String, Vec<TimeInterval>>,
    at: TimestampMs,
) -> Vec<&'a str> {
    let is_in =
        |name: &&String| intervals.get(*name).into_iter().flatten().any(|interval| is_within(interval, at));
    names.iter().filter(is_in).map(String::as_str).collect()
}

fn holds_if_given(ranges: &[NumberRange], value: i32) -> bool {
    ranges.is_empty() || ranges.iter().any(|range| range.start <= value && value <= range.end)
}

/// Returns the day of the week, 0 for Sunday.
fn weekday(local: DateTime) -> i32 {
    let weekday: Weekday = local.weekday();
    i32::from(weekday.to_sunday_zero_offset())
}

/// Returns whether the day is in a range, whose ends stop at those of the month.
fn has_day(range: DayRange, local: DateTime) -> bool {
    let days = i32::from(local.date().days_in_month());
    let from_start = |day: i32| if day < 0 { days + day + 1 } else { day };
    let first = from_start(range.first);
    let last = from_start(range.last).min(days);
    let day = i32::from(local.day());
    first <= days && first <= day && day <= last
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(time: &str) -> TimestampMs {
        TimestampMs(time.parse::<Timestamp>().expect(time).as_millisecond())
    }

    fn check(interval: &TimeInterval, within: &[&str], without: &[&str]) {
        for (times, expected) in [(within, true), (without, false)] {
            for time in times {
                assert_eq!(is_within(interval, at(time)), expected, "{time} in {interval:?}");
            }
        }
    }

    #[test]
    fn times_of_the_day_are_those_of_the_zone() {
        let minutes = vec![NumberRange { start: 9 * 60, end: 17 * 60 }];
        let utc = TimeInterval { minutes, ..TimeInterval::default() };
        check(
            &utc,
            &["2026-01-01T09:00:00Z", "2026-01-01T16:59:59Z"],
            &["2026-01-01T08:59:59Z", "2026-01-01T17:00:00Z"],
        );
        let berlin = TimeInterval { location: Some("Europe/Berlin".to_owned()), ..utc };
        // An hour ahead of UTC in winter, two in summer.
        check(
            &berlin,
            &["2026-01-01T08:00:00Z", "2026-07-01T07:00:00Z"],
            &["2026-01-01T07:00:00Z", "2026-07-01T15:00:00Z"],
        );
    }

    #[test]
    fn days_months_and_years() {
        let range = |start, end| vec![NumberRange { start, end }];
        let none = TimeInterval::default;
        check(&none(), &["2026-01-01T00:00:00Z"], &[]);
        check(
            &TimeInterval { weekdays: range(1, 5), ..none() },
            &["2026-08-03T00:00:00Z", "2026-08-07T23:59:00Z"],
            &["2026-08-02T12:00:00Z", "2026-08-08T00:00:00Z"],
        );
        check(
            &TimeInterval { months: range(2, 3), ..none() },
            &["2026-03-31T00:00:00Z"],
            &["2026-04-01T00:00:00Z"],
        );
        check(
            &TimeInterval { years: range(2020, 2026), ..none() },
            &["2026-12-31T00:00:00Z"],
            &["2027-01-01T00:00:00Z"],
        );
        let days = |first, last| TimeInterval { days_of_month: vec![DayRange { first, last }], ..none() };
        check(&days(-3, -1), &["2026-02-26T00:00:00Z", "2026-02-28T00:00:00Z"], &["2026-02-25T00:00:00Z"]);
        check(&days(30, 31), &["2026-04-30T00:00:00Z"], &["2026-02-28T00:00:00Z"]);
        check(&days(1, -1), &["2026-02-01T00:00:00Z", "2026-01-31T00:00:00Z"], &[]);
    }
}
