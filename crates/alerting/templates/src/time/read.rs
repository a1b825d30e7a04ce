//! Reads times by a layout, as `toDate` does. Parts that the layout omits are zero, or the first of January.

use model::calendar::days_to;

use super::civil::{MONTHS, WEEKDAYS, seconds_to};
use super::error::TimeError;
use super::layout::{LayoutElement, OffsetStyle, next_element};
use super::zone::DisplayZone;
use super::{ZERO_SECONDS, ZonedTime};

/// The parts of a time that were read so far.
#[derive(Default)]
struct TimeReader<'t> {
    rest: &'t str,
    year: i64,
    month: Option<i64>,
    day: Option<i64>,
    year_day: Option<i64>,
    hour: i64,
    minute: i64,
    second: i64,
    nanos: u32,
    is_afternoon: Option<bool>,
    zone: Option<DisplayZone>,
}

/// Reads a time; one without a zone is in UTC.
pub(crate) fn read(layout: &str, text: &str) -> Result<ZonedTime, TimeError> {
    let mut reading = TimeReader { rest: text, ..TimeReader::default() };
    let mut layout_rest = layout;
    loop {
        let (before, element, rest) = next_element(layout_rest);
        let name = &layout_rest[before.len()..layout_rest.len() - rest.len()];
        let to_error = |name: &str, at: &str| TimeError::Mismatch {
            text: text.to_owned(),
            layout: layout.to_owned(),
            rest: at.to_owned(),
            element: name.to_owned(),
        };
        reading.skip(before).ok_or_else(|| to_error(before, reading.rest))?;
        let Some(element) = element else {
            if !reading.rest.is_empty() {
                return Err(TimeError::ExtraText { text: text.to_owned(), rest: reading.rest.to_owned() });
            }
            return reading.finish(text);
        };
        let at = reading.rest;
        reading.take(element, rest).ok_or_else(|| to_error(name, at))?;
        layout_rest = rest;
    }
}

impl<'t> TimeReader<'t> {
    /// Skips text of the layout; any number of spaces is like one.
    fn skip(&mut self, literal: &str) -> Option<()> {
        let mut literal = literal;
        while let Some(c) = literal.chars().next() {
            if c == ' ' {
                if !self.rest.is_empty() && !self.rest.starts_with(' ') {
                    return None;
                }
                literal = literal.trim_start_matches(' ');
                self.rest = self.rest.trim_start_matches(' ');
            } else {
                self.rest = self.rest.strip_prefix(c)?;
                literal = &literal[c.len_utf8()..];
            }
        }
        Some(())
    }

    /// Consumes a number of this many digits.
    fn number(&mut self, least: usize, most: usize) -> Option<i64> {
        let length = self.rest.bytes().take(most).take_while(u8::is_ascii_digit).count();
        if length < least {
            return None;
        }
        let (digits, rest) = self.rest.split_at(length);
        self.rest = rest;
        digits.parse().ok()
    }

    /// Consumes a name, or its first three letters, and returns its number.
    fn name(&mut self, names: &[&str], is_short: bool) -> Option<i64> {
        let found = names.iter().position(|name| {
            let name = if is_short { &name[..3] } else { name };
            self.rest.get(..name.len()).is_some_and(|text| text.eq_ignore_ascii_case(name))
        })?;
        let length = if is_short { 3 } else { names[found].len() };
        self.rest = &self.rest[length..];
        Some(found as i64)
    }

    fn take(&mut self, element: LayoutElement, layout_rest: &str) -> Option<()> {
        let within = |number: i64, least: i64, most: i64| (least..=most).contains(&number).then_some(number);
        match element {
            LayoutElement::LongMonth => self.month = Some(self.name(&MONTHS, false)?),
            LayoutElement::Month => self.month = Some(self.name(&MONTHS, true)?),
            LayoutElement::MonthNumber => self.month = Some(within(self.number(1, 2)?, 1, 12)?),
            LayoutElement::MonthDigits => self.month = Some(within(self.number(2, 2)?, 1, 12)?),
            LayoutElement::LongWeekday => drop(self.name(&WEEKDAYS, false)?),
            LayoutElement::Weekday => drop(self.name(&WEEKDAYS, true)?),
            LayoutElement::SpacedDay | LayoutElement::Day => {
                self.rest = self
                    .rest
                    .strip_prefix(' ')
                    .filter(|_| element != LayoutElement::Day)
                    .unwrap_or(self.rest);
                self.day = Some(self.number(1, 2)?);
            }
            LayoutElement::DayDigits => self.day = Some(self.number(2, 2)?),
            LayoutElement::SpacedYearDay => {
                self.rest = self.rest.trim_start_matches(' ');
                self.year_day = Some(self.number(1, 3)?);
            }
            LayoutElement::YearDayDigits => self.year_day = Some(self.number(3, 3)?),
            LayoutElement::Hour => self.hour = within(self.number(1, 2)?, 0, 23)?,
            LayoutElement::Hour12 => self.hour = within(self.number(1, 2)?, 0, 12)?,
            LayoutElement::Hour12Digits => self.hour = within(self.number(2, 2)?, 0, 12)?,
            LayoutElement::Minute => self.minute = within(self.number(1, 2)?, 0, 59)?,
            LayoutElement::MinuteDigits => self.minute = within(self.number(2, 2)?, 0, 59)?,
            LayoutElement::Second | LayoutElement::SecondDigits => {
                let least = if element == LayoutElement::Second { 1 } else { 2 };
                self.second = within(self.number(least, 2)?, 0, 59)?;
                let next = next_element(layout_rest).1;
                if !matches!(next, Some(LayoutElement::Fraction(..) | LayoutElement::ShortFraction(..))) {
                    self.fraction();
                }
            }
            LayoutElement::LongYear => self.year = self.number(4, 4)?,
            LayoutElement::Year => {
                let year = self.number(2, 2)?;
                self.year = year + if year >= 69 { 1900 } else { 2000 };
            }
            LayoutElement::UpperHalf => self.half(["AM", "PM"])?,
            LayoutElement::LowerHalf => self.half(["am", "pm"])?,
            LayoutElement::Abbreviation => self.abbreviation()?,
            LayoutElement::Offset(offset) => self.offset(offset)?,
            LayoutElement::Fraction(digits, _) => {
                let before = self.rest;
                self.fraction();
                let taken = before.len() - self.rest.len();
                if taken < digits + 1 {
                    return None;
                }
            }
            LayoutElement::ShortFraction(..) => self.fraction(),
        }
        Some(())
    }

    /// Consumes a fraction of a second, if one comes.
    fn fraction(&mut self) {
        let Some(digits) = self.rest.strip_prefix(['.', ',']) else { return };
        let length = digits.bytes().take_while(u8::is_ascii_digit).count();
        if length > 0 {
            let nine: String = digits[..length].chars().chain("000000000".chars()).take(9).collect();
            self.nanos = nine.parse().expect("nine digits are a number");
            self.rest = &digits[length..];
        }
    }

    fn half(&mut self, names: [&str; 2]) -> Option<()> {
        let half = names.iter().position(|name| self.rest.starts_with(name))?;
        self.is_afternoon = Some(half == 1);
        self.rest = &self.rest[2..];
        Some(())
    }

    /// Consumes an abbreviation of a zone: its letters say nothing of its offset, so it counts as UTC.
    fn abbreviation(&mut self) -> Option<()> {
        let length = self.rest.bytes().take_while(u8::is_ascii_uppercase).count();
        let (name, rest) = self.rest.split_at(length);
        self.rest = rest;
        self.zone = Some(if name == "UTC" { DisplayZone::Utc } else { DisplayZone::Fixed(0, name.into()) });
        (3..=5).contains(&length).then_some(())
    }

    fn offset(&mut self, offset: OffsetStyle) -> Option<()> {
        if let Some(rest) = self.rest.strip_prefix('Z').filter(|_| offset.has_z) {
            self.rest = rest;
            self.zone = Some(DisplayZone::Utc);
            return Some(());
        }
        let sign = if self.rest.starts_with('-') { -1 } else { 1 };
        self.rest = self.rest.strip_prefix(['+', '-'])?;
        let mut seconds = 0;
        for (part, size) in [3600, 60, 1].into_iter().take(offset.parts).enumerate() {
            if part > 0 && offset.has_colons {
                self.rest = self.rest.strip_prefix(':')?;
            }
            let number = self.number(2, 2).filter(|number| *number <= if part == 0 { 24 } else { 60 })?;
            seconds += size * number as i32;
        }
        self.zone =
            Some(if seconds == 0 { DisplayZone::Utc } else { DisplayZone::Fixed(sign * seconds, "".into()) });
        Some(())
    }

    fn finish(self, text: &str) -> Result<ZonedTime, TimeError> {
        let to_error = |part: &'static str| TimeError::OutOfRange { text: text.to_owned(), part };
        let first = days_to(self.year, 1, 1);
        let (month, day) = match self.year_day {
            None => (self.month.unwrap_or(1), self.day.unwrap_or(1)),
            Some(year_day) if year_day >= 1 && first + year_day <= days_to(self.year + 1, 1, 1) => {
                (1, year_day)
            }
            Some(_) => return Err(to_error("day-of-year")),
        };
        let days_of_month = days_to(self.year, month + 1, 1) - days_to(self.year, month, 1);
        if self.year_day.is_none() && !(1..=days_of_month).contains(&day) {
            return Err(to_error("day"));
        }
        let hour = match self.is_afternoon {
            Some(true) if self.hour < 12 => self.hour + 12,
            Some(false) if self.hour == 12 => 0,
            _ => self.hour,
        };
        let zone = self.zone.unwrap_or(DisplayZone::Utc);
        let (offset, _) = zone.at(ZERO_SECONDS);
        let seconds = seconds_to((self.year, month, day), (hour, self.minute, self.second));
        Ok(ZonedTime { seconds: seconds - i64::from(offset), nanos: self.nanos, zone })
    }
}
