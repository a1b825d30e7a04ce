//! Numbers of the exposition formats, read as Go does.

use model::TimestampMs;
use model::sample::NORMAL_NAN_BITS;

use crate::error::NumberError;
use crate::quote::quote;

/// Reads a value: decimal with exponent, `NaN`, `Inf` and `Infinity` in any case. A NaN gets the normal NaN bit
/// pattern.
pub(crate) fn parse(text: &[u8]) -> Result<f64, NumberError> {
    if text.iter().any(|b| matches!(b, b'p' | b'P' | b'_')) {
        return Err(NumberError::UnsupportedCharacter);
    }
    let invalid = || NumberError::Syntax { text: quote(text) };
    let value: f64 = fast_float2::parse(text).map_err(|_| invalid())?;
    if value.is_finite() {
        return Ok(value);
    }
    let letters = text.iter().any(u8::is_ascii_alphabetic) && text.iter().all(|b| !b.is_ascii_digit());
    if value.is_nan() {
        // Go refuses a signed NaN.
        return if text.len() == 3 { Ok(f64::from_bits(NORMAL_NAN_BITS)) } else { Err(invalid()) };
    }
    if letters { Ok(value) } else { Err(NumberError::FloatRange { text: quote(text) }) }
}

/// Reads a timestamp in whole milliseconds.
pub(crate) fn parse_millis(text: &[u8]) -> Result<TimestampMs, NumberError> {
    let number = std::str::from_utf8(text).ok().and_then(|text| text.parse().ok());
    number.map(TimestampMs).ok_or_else(|| NumberError::IntegerRange { text: quote(text) })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_what_go_reads() {
        let cases =
            [("1", 1.0), ("-0.5", -0.5), ("1e3", 1000.0), (".5", 0.5), ("5.", 5.0), ("+Inf", f64::INFINITY)];
        for (text, value) in cases {
            assert_eq!(parse(text.as_bytes()), Ok(value), "{text}");
        }
        assert_eq!(parse(b"-infinity"), Ok(f64::NEG_INFINITY));
        assert_eq!(parse(b"nan").map(f64::to_bits), Ok(NORMAL_NAN_BITS));
        assert_eq!(
            parse(b"1e999").map_err(|error| error.to_string()),
            Err("strconv.ParseFloat: parsing \"1e999\": value out of range".to_owned())
        );
        for text in ["", "true", "+NaN", "1x", "0x10", "--1", "1,5", " 1"] {
            assert!(
                parse(text.as_bytes()).is_err_and(|e| e.to_string().ends_with("invalid syntax")),
                "{text}"
            );
        }
    }
}
