//! Go's time layouts, which show the format by a reference time: `Mon Jan 2 15:04:05 2006`.

use super::ZonedTime;
use super::civil::{CivilTime, MONTHS, WEEKDAYS};

/// A part of a layout that stands for a part of a time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum LayoutElement {
    LongMonth,
    Month,
    MonthNumber,
    MonthDigits,
    LongWeekday,
    Weekday,
    Day,
    SpacedDay,
    DayDigits,
    SpacedYearDay,
    YearDayDigits,
    Hour,
    Hour12,
    Hour12Digits,
    Minute,
    MinuteDigits,
    Second,
    SecondDigits,
    LongYear,
    Year,
    UpperHalf,
    LowerHalf,
    Abbreviation,
    Offset(OffsetStyle),
    /// This many digits of a second, after this sign.
    Fraction(usize, char),
    /// Like `Fraction`, without trailing zeros.
    ShortFraction(usize, char),
}

/// How an offset from UTC reads.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct OffsetStyle {
    /// Whether UTC itself is `Z`.
    pub(super) has_z: bool,
    pub(super) has_colons: bool,
    /// Hours; then minutes; then seconds.
    pub(super) parts: usize,
}

/// In order: a name that begins with another comes before it.
const FIXED: [(&str, LayoutElement); 23] = [
    ("January", LayoutElement::LongMonth),
    ("Jan", LayoutElement::Month),
    ("Monday", LayoutElement::LongWeekday),
    ("Mon", LayoutElement::Weekday),
    ("MST", LayoutElement::Abbreviation),
    ("01", LayoutElement::MonthDigits),
    ("02", LayoutElement::DayDigits),
    ("03", LayoutElement::Hour12Digits),
    ("04", LayoutElement::MinuteDigits),
    ("05", LayoutElement::SecondDigits),
    ("06", LayoutElement::Year),
    ("002", LayoutElement::YearDayDigits),
    ("15", LayoutElement::Hour),
    ("1", LayoutElement::MonthNumber),
    ("2006", LayoutElement::LongYear),
    ("2", LayoutElement::Day),
    ("_2", LayoutElement::SpacedDay),
    ("__2", LayoutElement::SpacedYearDay),
    ("3", LayoutElement::Hour12),
    ("4", LayoutElement::Minute),
    ("5", LayoutElement::Second),
    ("PM", LayoutElement::UpperHalf),
    ("pm", LayoutElement::LowerHalf),
];

/// By what follows the sign or the `Z`, the longest first.
const OFFSETS: [(&str, bool, usize); 5] =
    [("070000", false, 3), ("07:00:00", true, 3), ("0700", false, 2), ("07:00", true, 2), ("07", false, 1)];

/// Returns the text before the first element, the element, and the rest of the layout.
pub(super) fn next_element(layout: &str) -> (&str, Option<LayoutElement>, &str) {
    for (at, _) in layout.char_indices() {
        if let Some((element, length)) = element(&layout[at..]) {
            return (&layout[..at], Some(element), &layout[at + length..]);
        }
    }
    (layout, None, "")
}

fn element(text: &str) -> Option<(LayoutElement, usize)> {
    if let Some(has_z) = text.strip_prefix('Z').map(|_| true).or(text.strip_prefix('-').map(|_| false)) {
        let (name, has_colons, parts) = OFFSETS.into_iter().find(|(name, ..)| text[1..].starts_with(name))?;
        return Some((LayoutElement::Offset(OffsetStyle { has_z, has_colons, parts }), 1 + name.len()));
    }
    if text.starts_with(['.', ',']) {
        return fraction(text);
    }
    let (name, element) = FIXED.into_iter().find(|(name, _)| text.starts_with(name))?;
    let after = &text[name.len()..];
    let is_longer_word = matches!(element, LayoutElement::Month | LayoutElement::Weekday)
        && after.starts_with(|c: char| c.is_ascii_lowercase());
    let is_year = element == LayoutElement::SpacedDay && after.starts_with("006");
    (!is_longer_word && !is_year).then_some((element, name.len()))
}

fn fraction(text: &str) -> Option<(LayoutElement, usize)> {
    let sign = text.chars().next()?;
    let digit = text[1..].chars().next().filter(|digit| matches!(digit, '0' | '9'))?;
    let digits = text[1..].chars().take_while(|c| *c == digit).count();
    if text[1 + digits..].starts_with(|c: char| c.is_ascii_digit()) {
        return None;
    }
    let element = if digit == '0' {
        LayoutElement::Fraction(digits, sign)
    } else {
        LayoutElement::ShortFraction(digits, sign)
    };
    Some((element, 1 + digits))
}

impl ZonedTime {
    /// Formats the time by a layout.
    pub(crate) fn format(&self, layout: &str) -> String {
        let civil = self.civil();
        let mut text = String::new();
        let mut layout = layout;
        loop {
            let (before, element, rest) = next_element(layout);
            text.push_str(before);
            let Some(element) = element else { return text };
            text.push_str(&self.part(&civil, element));
            layout = rest;
        }
    }

    fn part(&self, civil: &CivilTime, element: LayoutElement) -> String {
        let month = MONTHS[civil.month as usize];
        let weekday = WEEKDAYS[civil.weekday as usize];
        let hour = if civil.hour % 12 == 0 { 12 } else { civil.hour % 12 };
        let is_morning = civil.hour < 12;
        match element {
            LayoutElement::LongMonth => month.to_owned(),
            LayoutElement::Month => month[..3].to_owned(),
            LayoutElement::MonthNumber => civil.month.to_string(),
            LayoutElement::MonthDigits => format!("{:02}", civil.month),
            LayoutElement::LongWeekday => weekday.to_owned(),
            LayoutElement::Weekday => weekday[..3].to_owned(),
            LayoutElement::Day => civil.day.to_string(),
            LayoutElement::SpacedDay => format!("{:2}", civil.day),
            LayoutElement::DayDigits => format!("{:02}", civil.day),
            LayoutElement::SpacedYearDay => format!("{:3}", civil.year_day),
            LayoutElement::YearDayDigits => format!("{:03}", civil.year_day),
            LayoutElement::Hour => format!("{:02}", civil.hour),
            LayoutElement::Hour12 => hour.to_string(),
            LayoutElement::Hour12Digits => format!("{hour:02}"),
            LayoutElement::Minute => civil.minute.to_string(),
            LayoutElement::MinuteDigits => format!("{:02}", civil.minute),
            LayoutElement::Second => civil.second.to_string(),
            LayoutElement::SecondDigits => format!("{:02}", civil.second),
            LayoutElement::LongYear if civil.year < 0 => format!("-{:04}", -civil.year),
            LayoutElement::LongYear => format!("{:04}", civil.year),
            LayoutElement::Year => format!("{:02}", civil.year.abs() % 100),
            LayoutElement::UpperHalf => if is_morning { "AM" } else { "PM" }.to_owned(),
            LayoutElement::LowerHalf => if is_morning { "am" } else { "pm" }.to_owned(),
            LayoutElement::Abbreviation if civil.zone.is_empty() => {
                offset_text(civil.offset, OffsetStyle { has_z: false, has_colons: false, parts: 2 })
            }
            LayoutElement::Abbreviation => civil.zone.clone(),
            LayoutElement::Offset(offset) => offset_text(civil.offset, offset),
            LayoutElement::Fraction(digits, sign) => format!("{sign}{}", self.fraction(digits)),
            LayoutElement::ShortFraction(digits, sign) => {
                let digits = self.fraction(digits);
                let displayed = digits.trim_end_matches('0');
                if displayed.is_empty() { String::new() } else { format!("{sign}{displayed}") }
            }
        }
    }

    fn fraction(&self, digits: usize) -> String {
        format!("{:09}", self.nanos)[..digits.min(9)].to_owned()
    }
}

fn offset_text(seconds: i32, offset: OffsetStyle) -> String {
    if seconds == 0 && offset.has_z {
        return "Z".to_owned();
    }
    let size = seconds.abs();
    let parts = [size / 3600, size / 60 % 60, size % 60];
    let parts: Vec<_> = parts[..offset.parts].iter().map(|part| format!("{part:02}")).collect();
    // An offset less than a minute west of UTC has no sign of its own.
    let sign = if seconds <= -60 { '-' } else { '+' };
    format!("{sign}{}", parts.join(if offset.has_colons { ":" } else { "" }))
}
