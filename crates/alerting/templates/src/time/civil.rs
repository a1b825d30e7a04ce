//! Calendar and clock: from seconds to years, months and days, and back.

use super::ZonedTime;

/// By their number; there is no month 0.
pub(crate) static MONTHS: [&str; 13] = [
    "%!Month(0)",
    "January",
    "February",
    "March",
    "April",
    "May",
    "June",
    "July",
    "August",
    "September",
    "October",
    "November",
    "December",
];
/// By their number.
pub(crate) static WEEKDAYS: [&str; 7] =
    ["Sunday", "Monday", "Tuesday", "Wednesday", "Thursday", "Friday", "Saturday"];

const DAY_SECONDS: i64 = 86_400;
/// Days in 400 years, after which the calendar repeats.
const ERA_DAYS: i64 = 146_097;
/// Days from 0000-03-01 to the Unix epoch.
const EPOCH_DAY: i64 = 719_468;

/// Date and time of day, as a calendar and a clock show them.
#[derive(Debug)]
pub(super) struct CivilTime {
    pub(super) year: i64,
    /// 1 to 12.
    pub(super) month: i64,
    /// 1 to 31.
    pub(super) day: i64,
    pub(super) hour: i64,
    pub(super) minute: i64,
    pub(super) second: i64,
    /// 0 is Sunday.
    pub(super) weekday: i64,
    /// 1 to 366.
    pub(super) year_day: i64,
    /// Seconds east of UTC.
    pub(super) offset: i32,
    /// The zone's abbreviation; may be empty.
    pub(super) zone: String,
}

impl ZonedTime {
    pub(super) fn civil(&self) -> CivilTime {
        let (offset, zone) = self.zone.at(self.seconds);
        let local = self.seconds + i64::from(offset);
        let days = local.div_euclid(DAY_SECONDS);
        let clock = local.rem_euclid(DAY_SECONDS);
        let (year, month, day) = date_of(days);
        CivilTime {
            year,
            month,
            day,
            hour: clock / 3600,
            minute: clock / 60 % 60,
            second: clock % 60,
            // The epoch was a Thursday.
            weekday: (days + 4).rem_euclid(7),
            year_day: days - days_to(year, 1, 1) + 1,
            offset,
            zone,
        }
    }
}

/// Returns year, month and day of a day since the epoch. Years are counted from March, so that a leap day is the last one.
fn date_of(days: i64) -> (i64, i64, i64) {
    let days = days + EPOCH_DAY;
    let day_of_era = days.rem_euclid(ERA_DAYS);
    let year_of_era =
        (day_of_era - day_of_era / 1_460 + day_of_era / 36_524 - day_of_era / (ERA_DAYS - 1)) / 365;
    let day_of_year = day_of_era - (365 * year_of_era + year_of_era / 4 - year_of_era / 100);
    let months_since_march = (5 * day_of_year + 2) / 153;
    let day = day_of_year - (153 * months_since_march + 2) / 5 + 1;
    let month = (months_since_march + 2) % 12 + 1;
    (days.div_euclid(ERA_DAYS) * 400 + year_of_era + i64::from(month <= 2), month, day)
}

/// Returns the day since the epoch. Months and days beyond their range run over into the next years and months.
pub(super) fn days_to(year: i64, month: i64, day: i64) -> i64 {
    let months = year * 12 + month - 1 - 2;
    let year = months.div_euclid(12);
    let months_since_march = months.rem_euclid(12);
    let year_of_era = year.rem_euclid(400);
    let day_of_year = (153 * months_since_march + 2) / 5;
    let days = year_of_era * 365 + year_of_era / 4 - year_of_era / 100 + day_of_year;
    year.div_euclid(400) * ERA_DAYS + days - EPOCH_DAY + day - 1
}

/// Returns the seconds since the epoch of a date and time in UTC.
pub(super) fn seconds_to(date: (i64, i64, i64), clock: (i64, i64, i64)) -> i64 {
    let (hour, minute, second) = clock;
    days_to(date.0, date.1, date.2) * DAY_SECONDS + hour * 3600 + minute * 60 + second
}
