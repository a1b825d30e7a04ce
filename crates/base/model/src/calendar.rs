//! The proleptic Gregorian calendar over days since the Unix epoch.
//!
//! PromQL and templates accept any 64-bit number of seconds, and `jiff` ends with the year 9999.
//! Source: Hinnant, "chrono-compatible low-level date algorithms".

/// Days in 400 years, after which the calendar repeats.
const ERA_DAYS: i64 = 146_097;
/// Days from 0000-03-01 to the Unix epoch.
const EPOCH_DAY: i64 = 719_468;

/// A day of the calendar.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CivilDate {
    /// The year before 1 is 0.
    pub year: i64,
    /// 1 to 12.
    pub month: i64,
    /// 1 to 31.
    pub day: i64,
}

/// Returns year, month and day of a day since the epoch. Years are counted from March, so that a leap day is the last one.
pub fn date_of(days: i64) -> CivilDate {
    let days = days + EPOCH_DAY;
    let day_of_era = days.rem_euclid(ERA_DAYS);
    let year_of_era =
        (day_of_era - day_of_era / 1_460 + day_of_era / 36_524 - day_of_era / (ERA_DAYS - 1)) / 365;
    let day_of_year = day_of_era - (365 * year_of_era + year_of_era / 4 - year_of_era / 100);
    let months_since_march = (5 * day_of_year + 2) / 153;
    let day = day_of_year - (153 * months_since_march + 2) / 5 + 1;
    let month = (months_since_march + 2) % 12 + 1;
    CivilDate { year: days.div_euclid(ERA_DAYS) * 400 + year_of_era + i64::from(month <= 2), month, day }
}

/// Returns the day since the epoch. Months and days beyond their range run over into the next years and months.
pub fn days_to(year: i64, month: i64, day: i64) -> i64 {
    let months = year * 12 + month - 1 - 2;
    let year = months.div_euclid(12);
    let months_since_march = months.rem_euclid(12);
    let year_of_era = year.rem_euclid(400);
    let day_of_year = (153 * months_since_march + 2) / 5;
    let days = year_of_era * 365 + year_of_era / 4 - year_of_era / 100 + day_of_year;
    year.div_euclid(400) * ERA_DAYS + days - EPOCH_DAY + day - 1
}

/// Returns the day of the week; Sunday is 0.
pub fn weekday(days: i64) -> i64 {
    // The epoch was a Thursday.
    (days + 4).rem_euclid(7)
}

/// Returns the day of the year, 1 to 366.
pub fn day_of_year(days: i64) -> i64 {
    days - days_to(date_of(days).year, 1, 1) + 1
}

/// Returns the length of a day's month.
pub fn days_in_month(days: i64) -> i64 {
    let CivilDate { year, month, .. } = date_of(days);
    days_to(year, month + 1, 1) - days_to(year, month, 1)
}

#[cfg(test)]
mod tests {
    use jiff::ToSpan as _;

    use super::*;

    #[test]
    fn agrees_with_jiff_where_that_reaches() {
        for days in (-800_000..800_000_i64).step_by(13) {
            let date = jiff::civil::date(1970, 1, 1) + days.days();
            let CivilDate { year, month, day } = date_of(days);
            assert_eq!([year, day_of_year(days)], [date.year(), date.day_of_year()].map(i64::from));
            let expected =
                [date.month(), date.day(), date.weekday().to_sunday_zero_offset(), date.days_in_month()];
            assert_eq!([month, day, weekday(days), days_in_month(days)], expected.map(i64::from));
            assert_eq!(days_to(year, month, day), days);
        }
    }
}
