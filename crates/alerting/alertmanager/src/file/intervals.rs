//! `time_intervals`: times of the day, week, month and year, in a time zone.

use std::collections::BTreeMap;

use config::schema::{
    ConfigErrors, KeyPath, Redact, RedactedValue, Section, SpannedText, ValueReader, YamlValue,
};
use config::section;
use model::labels::quote;

const WEEKDAYS: [&str; 7] = ["sunday", "monday", "tuesday", "wednesday", "thursday", "friday", "saturday"];
const MONTHS: [&str; 12] = [
    "january",
    "february",
    "march",
    "april",
    "may",
    "june",
    "july",
    "august",
    "september",
    "october",
    "november",
    "december",
];
/// The shortest month; a range of days must not be empty in it.
const DAYS_OF_MONTH_MIN: i32 = 28;

section! {
    /// One of `time_intervals`.
    NamedIntervalsKeys { name: SpannedText, time_intervals: Vec<Option<IntervalKeys>>, }
}

section! {
    /// Conditions on a time that hold together.
    IntervalKeys {
        times: Vec<Option<TimesKeys>>,
        weekdays: Vec<SpannedText>,
        days_of_month: Vec<SpannedText>,
        months: MonthTexts,
        years: Vec<SpannedText>,
        location: SpannedText,
    }
}

section! {
    /// One of `times`.
    TimesKeys { start_time: SpannedText, end_time: SpannedText, }
}

/// Ranges of months, which are shown by their numbers.
#[derive(Clone, Debug)]
pub(crate) struct MonthTexts(Vec<SpannedText>);

impl YamlValue for MonthTexts {
    fn read(value: &mut dyn ValueReader) -> Option<Self> {
        Vec::read(value).map(Self)
    }
}

impl Redact for MonthTexts {
    fn redacted(&self) -> RedactedValue {
        let numbers =
            self.0.iter().filter_map(|text| months(&text.value).ok()).map(|NumberRange { start, end }| {
                if start == end { start.to_string() } else { format!("{start}:{end}") }
            });
        numbers.collect::<Vec<_>>().redacted()
    }
}

/// Conditions on a time that must all hold. An empty list always holds; any other list holds if one of its items does.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TimeInterval {
    /// Minutes of the day, the end not included.
    pub minutes: Vec<NumberRange>,
    /// Days of the week, both ends included; 0 is Sunday.
    pub weekdays: Vec<NumberRange>,
    /// Days of the month.
    pub days_of_month: Vec<DayRange>,
    /// Months, both ends included; 1 is January.
    pub months: Vec<NumberRange>,
    /// Years, both ends included.
    pub years: Vec<NumberRange>,
    /// The time zone's name in the IANA database; UTC when there is none.
    pub location: Option<String>,
}

/// A range of numbers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct NumberRange {
    /// First number, inclusive.
    pub start: i32,
    /// The last number, inclusive; for minutes, exclusive.
    pub end: i32,
}

/// Days of a month, both ends included. Negative ones count from its end: -1 is the last day.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DayRange {
    /// The first day, from 1 or -31 on.
    pub first: i32,
    /// The last day, up to 31 or -1.
    pub last: i32,
}

/// Why a value of a time interval is invalid.
#[derive(Debug, thiserror::Error)]
enum IntervalError {
    #[error("{} is not a time zone, expected a name like Europe/Berlin", quote(.0))]
    Zone(String),
    #[error(
        "Local is not supported, since it may differ between replicas: name the zone, like Europe/Berlin or UTC"
    )]
    LocalZone,
    #[error("{} is not a time, expected HH:MM from 00:00 to 24:00", quote(.0))]
    Time(String),
    #[error("{} is not a number", quote(.0))]
    Number(String),
    #[error("{} is none of {expected}", quote(.text))]
    Name { text: String, expected: String },
    #[error("{} ends before it starts: write two ranges", quote(.0))]
    Reversed(String),
    #[error("{} is not a day of the month, expected 1 to 31 or -31 to -1", quote(.0))]
    Day(String),
    #[error("the last day must be negative if the first is")]
    PositiveLastDay,
    #[error("day {last} is always before day {first}")]
    ReversedDays { first: i32, last: i32 },
}

pub(super) fn build_all(
    raw: Option<Vec<Option<NamedIntervalsKeys>>>,
    old: Option<Vec<Option<NamedIntervalsKeys>>>,
    errors: &mut ConfigErrors,
) -> BTreeMap<String, Vec<TimeInterval>> {
    let mut built = BTreeMap::new();
    for (key, raw) in [("mute_time_intervals", old), ("time_intervals", raw)] {
        let section = KeyPath::root().key(key);
        for (path, raw) in errors.items(&section, raw, "time interval") {
            raw.report(&path, errors);
            let Some(name) = raw.name.filter(|name| !name.value.is_empty()) else {
                errors.add(&path.key("name"), "missing: routes name the interval by it");
                continue;
            };
            let items = errors.items(&path.key("time_intervals"), raw.time_intervals, "time interval");
            let intervals = items.into_iter().map(|(path, raw)| build(raw, &path, errors)).collect();
            if built.insert(name.value.clone(), intervals).is_some() {
                let message = format!("time interval {} is not unique", quote(&name.value));
                errors.at(&path.key("name"), &name, message);
            }
        }
    }
    built
}

fn build(raw: IntervalKeys, path: &KeyPath, errors: &mut ConfigErrors) -> TimeInterval {
    raw.report(path, errors);
    let times = errors.items(&path.key("times"), raw.times, "range of times");
    let minutes = times.into_iter().filter_map(|(path, raw)| minutes(raw, &path, errors)).collect();
    let mut ranges =
        |key: &str, raw: Option<Vec<SpannedText>>, parse: fn(&str) -> Result<NumberRange, IntervalError>| {
            let mut ranges = Vec::new();
            for (index, text) in raw.iter().flatten().enumerate() {
                ranges.extend(errors.convert(&path.key(key).index(index), Some(text), parse));
            }
            ranges
        };
    let weekdays = ranges("weekdays", raw.weekdays, |text| named_range(text, &WEEKDAYS, 0, None));
    let months = ranges("months", raw.months.map(|texts| texts.0), months);
    let years = ranges("years", raw.years, |text| named_range(text, &[], 0, Some((0, i32::MAX))));
    let days = ranges("days_of_month", raw.days_of_month, days);
    TimeInterval {
        minutes,
        weekdays,
        days_of_month: days.into_iter().map(|day| DayRange { first: day.start, last: day.end }).collect(),
        months,
        years,
        location: errors.convert_given(&path.key("location"), raw.location.as_ref(), time_zone),
    }
}

fn time_zone(name: &str) -> Result<String, IntervalError> {
    if name == "Local" {
        return Err(IntervalError::LocalZone);
    }
    let known = jiff::tz::TimeZone::get(name);
    known.map(|_| name.to_owned()).map_err(|_| IntervalError::Zone(name.to_owned()))
}

fn minutes(raw: TimesKeys, path: &KeyPath, errors: &mut ConfigErrors) -> Option<NumberRange> {
    raw.report(path, errors);
    if raw.start_time.is_none() || raw.end_time.is_none() {
        errors.add(path, "both start_time and end_time must be provided, like 09:00");
    }
    let start = errors.convert(&path.key("start_time"), raw.start_time.as_ref(), minute_of_day)?;
    let end = errors.convert(&path.key("end_time"), raw.end_time.as_ref(), minute_of_day)?;
    if start >= end {
        errors.add(path, "start_time must be before end_time: write two ranges for a time across midnight");
    }
    Some(NumberRange { start, end })
}

/// Reads `HH:MM`, up to `24:00`.
fn minute_of_day(text: &str) -> Result<i32, IntervalError> {
    let error = || IntervalError::Time(text.to_owned());
    let (hour, minute) = text.split_once(':').ok_or_else(error)?;
    let number = |digits: &str| {
        let is_number = digits.len() == 2 && digits.bytes().all(|b| b.is_ascii_digit());
        digits.parse::<i32>().ok().filter(|_| is_number).ok_or_else(error)
    };
    let hour = number(hour)?;
    let minute = number(minute)?;
    let time = hour * 60 + minute;
    if minute < 60 && time <= 24 * 60 { Ok(time) } else { Err(error()) }
}

/// Reads months, by name or number.
fn months(text: &str) -> Result<NumberRange, IntervalError> {
    named_range(text, &MONTHS, 1, Some((1, 12)))
}

/// Reads `first:last` or a single one, by names or, where `allowed` says which, by numbers.
fn named_range(
    text: &str,
    names: &[&str],
    first: i32,
    allowed: Option<(i32, i32)>,
) -> Result<NumberRange, IntervalError> {
    let lowercase = text.to_lowercase();
    let member = |member: &str| {
        let named = names.iter().position(|name| *name == member).map(|index| index as i32 + first);
        let number = || {
            let (min, max) = allowed?;
            member.parse().ok().filter(|number| (min..=max).contains(number))
        };
        named.or_else(number).ok_or_else(|| match names {
            [] => IntervalError::Number(member.to_owned()),
            names => IntervalError::Name { text: member.to_owned(), expected: names.join(", ") },
        })
    };
    let (start, end) = lowercase.split_once(':').unwrap_or((&lowercase, &lowercase));
    let range = NumberRange { start: member(start)?, end: member(end)? };
    if range.start > range.end {
        return Err(IntervalError::Reversed(text.to_owned()));
    }
    Ok(range)
}

/// Reads days of a month, where negative ones count from its end.
fn days(text: &str) -> Result<NumberRange, IntervalError> {
    let day = |day: &str| {
        let number = day.parse::<i32>().ok().filter(|day| *day != 0 && (-31..=31).contains(day));
        number.ok_or_else(|| IntervalError::Day(day.to_owned()))
    };
    let (first, last) = text.split_once(':').unwrap_or((text, text));
    let first = day(first)?;
    let last = day(last)?;
    if first < 0 && last > 0 {
        return Err(IntervalError::PositiveLastDay);
    }
    let in_shortest = |day: i32| if day < 0 { DAYS_OF_MONTH_MIN + day } else { day };
    if in_shortest(first) > in_shortest(last) {
        return Err(IntervalError::ReversedDays { first, last });
    }
    Ok(NumberRange { start: first, end: last })
}
