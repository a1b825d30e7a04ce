//! Parts of a date: of the proleptic Gregorian calendar, in UTC, from seconds since the epoch.

use model::TimestampMs;
use model::calendar::{CivilDate, date_of, day_of_year, days_in_month, weekday};

use crate::function::FunctionKind as K;

const SECONDS_PER_DAY: i128 = 86_400;

/// Returns whole seconds. NaN and values beyond 64 bits become 2^63: on amd64 Go converts them to the smallest
/// integer, which Prometheus's calendar treats as one more than the greatest.
fn whole(seconds: f64) -> i128 {
    const BOUND: f64 = 9_223_372_036_854_775_808.0;
    if seconds.abs() < BOUND { seconds as i128 } else { 1 << 63 }
}

fn days_of(seconds: f64) -> i64 {
    whole(seconds).div_euclid(SECONDS_PER_DAY) as i64
}

/// Prints a time in RFC 3339, `2006-01-02T15:04:05Z`; milliseconds are cut off.
pub(in crate::exec) fn text(time_ms: TimestampMs) -> String {
    let seconds = i128::from(time_ms.0 / 1000);
    let CivilDate { year, month, day } = date_of(seconds.div_euclid(SECONDS_PER_DAY) as i64);
    let second_of_day = seconds.rem_euclid(SECONDS_PER_DAY);
    let hour = second_of_day / 3600;
    let minute = second_of_day / 60 % 60;
    let second = second_of_day % 60;
    format!("{year:04}-{month:02}-{day:02}T{hour:02}:{minute:02}:{second:02}Z")
}

/// Returns the function of a kind, if it is one of these.
pub(super) fn function(kind: K) -> Option<fn(f64) -> f64> {
    Some(match kind {
        K::Minute => |s| (whole(s).rem_euclid(3600) / 60) as f64,
        K::Hour => |s| (whole(s).rem_euclid(SECONDS_PER_DAY) / 3600) as f64,
        K::DayOfWeek => |s| weekday(days_of(s)) as f64,
        K::DayOfMonth => |s| date_of(days_of(s)).day as f64,
        K::DayOfYear => |s| day_of_year(days_of(s)) as f64,
        K::DaysInMonth => |s| days_in_month(days_of(s)) as f64,
        K::Month => |s| date_of(days_of(s)).month as f64,
        K::Year => |s| date_of(days_of(s)).year as f64,
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dates_around_leap_days_and_the_epoch() {
        let part = |kind, s: f64| function(kind).expect("a date function")(s);
        // 2024-02-29 23:59:59
        let leap = 1_709_251_199.0;
        assert_eq!(part(K::Year, leap), 2024.0);
        assert_eq!(part(K::Month, leap), 2.0);
        assert_eq!(part(K::DayOfMonth, leap), 29.0);
        assert_eq!(part(K::DayOfYear, leap), 60.0);
        assert_eq!(part(K::DaysInMonth, leap), 29.0);
        assert_eq!(part(K::DayOfWeek, leap), 4.0);
        assert_eq!(part(K::Hour, leap), 23.0);
        assert_eq!(part(K::Minute, leap), 59.0);
        // An invalid time counts as one second after the greatest one.
        for nothing in [f64::NAN, f64::INFINITY, 1e300, i64::MIN as f64] {
            assert_eq!(part(K::Year, nothing), 292_277_026_596.0);
            assert_eq!(part(K::DayOfYear, nothing), 339.0);
            assert_eq!(part(K::Hour, nothing), 15.0);
            assert_eq!(part(K::Minute, nothing), 30.0);
        }
        // 1969-12-31 23:59:59
        assert_eq!(part(K::Year, -1.0), 1969.0);
        assert_eq!(part(K::DayOfYear, -1.0), 365.0);
        assert_eq!(part(K::DayOfWeek, -1.0), 3.0);
    }
}
