//! The times of a span, as for `norn admin resend` and `skip`. A misread one gives up a backlog or sends the whole retention, so mistakes are refused.

use model::TimestampMs;
use server::cli::time_ms;
use server::fatal::FatalError;

/// Unix seconds of September 2001. A smaller number is a date without dashes, an hour, or an age without its unit.
const SECONDS_MIN: f64 = 1e9;
/// Unix milliseconds of that time. As seconds they would be thousands of years ahead.
const MILLISECONDS_MIN: f64 = 1e12;

/// One end of a span.
#[derive(Clone, Copy, Debug)]
pub(crate) struct SpanTime {
    pub(crate) ms: TimestampMs,
    /// Whether it was typed without a time of day, and so means midnight.
    pub(crate) is_date: bool,
}

impl SpanTime {
    /// Reads a time as other commands do. Of the numbers before 2001 it takes only 0, which means the beginning.
    pub(super) fn parse(text: &str) -> Result<Self, FatalError> {
        match text.parse::<f64>() {
            Ok(number) if number >= MILLISECONDS_MIN => Err(FatalError::usage(
                "this looks like milliseconds; write Unix seconds, or a time such as 2026-03-01T08:00:00Z",
            )),
            Ok(number) if number < SECONDS_MIN && number != 0.0 => Err(FatalError::usage(
                "as Unix seconds this is before 2002; write a date such as 2026-03-01, or an age such as 7d",
            )),
            _ => Ok(Self { ms: time_ms(text)?, is_date: text.contains('-') && !text.contains(':') }),
        }
    }
}
