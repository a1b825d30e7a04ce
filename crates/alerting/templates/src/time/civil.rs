//! Calendar and clock: from seconds to years, months and days, and back.

use model::calendar::{CivilDate, date_of, day_of_year, days_to, weekday};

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
        let CivilDate { year, month, day } = date_of(days);
        CivilTime {
            year,
            month,
            day,
            hour: clock / 3600,
            minute: clock / 60 % 60,
            second: clock % 60,
            weekday: weekday(days),
            year_day: day_of_year(days),
            offset,
            zone,
        }
    }
}

/// Returns the seconds since the epoch of a date and time in UTC.
pub(super) fn seconds_to(date: (i64, i64, i64), clock: (i64, i64, i64)) -> i64 {
    let (hour, minute, second) = clock;
    days_to(date.0, date.1, date.2) * DAY_SECONDS + hour * 3600 + minute * 60 + second
}
