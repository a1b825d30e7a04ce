//! A time as Go's `Marshal` methods and `GoString` write it.

use super::civil::MONTHS;
use super::error::TimeError;
use super::zone::DisplayZone;
use super::{ZERO_SECONDS, ZonedTime};
use crate::format::quote;

impl ZonedTime {
    /// Returns the time as in RFC 3339, which has years of four digits only.
    pub(super) fn rfc3339(&self) -> Result<String, TimeError> {
        if !(0..=9999).contains(&self.civil().year) {
            return Err(TimeError::Year);
        }
        Ok(self.format("2006-01-02T15:04:05.999999999Z07:00"))
    }

    /// Returns a version, seconds since year 1, nanoseconds, and the offset in minutes; version 2 adds the offset's seconds.
    pub(super) fn binary(&self) -> Vec<u8> {
        let offset = self.civil().offset;
        let minutes = if matches!(self.zone, DisplayZone::Utc) { -1 } else { (offset / 60) as i16 };
        let seconds = (offset % 60 != 0).then_some((offset % 60) as u8);
        let mut bytes = vec![if seconds.is_some() { 2 } else { 1 }];
        bytes.extend((self.seconds - ZERO_SECONDS).to_be_bytes());
        bytes.extend(self.nanos.to_be_bytes());
        bytes.extend(minutes.to_be_bytes());
        bytes.extend(seconds);
        bytes
    }

    /// Returns the Go expression that makes this time.
    pub(crate) fn go_source(&self) -> String {
        let civil = self.civil();
        let location = match self.zone.name() {
            name @ ("UTC" | "Local") => format!("time.{name}"),
            name => format!("time.Location({})", quote(name)),
        };
        let date = format!("{}, time.{}, {}", civil.year, MONTHS[civil.month as usize], civil.day);
        let clock = format!("{}, {}, {}, {}", civil.hour, civil.minute, civil.second, self.nanos);
        format!("time.Date({date}, {clock}, {location})")
    }
}
