//! Literals: the values of strings, numbers and durations, and which names need quotes.

use super::FeatureGate;

/// The longest duration: 2^63 ns.
const DURATION_MS_MAX: f64 = i64::MAX as f64 / 1e6;

/// Why a number or duration is invalid. The parser adds the position.
#[derive(Debug, thiserror::Error)]
pub(super) enum LiteralError {
    #[error("error parsing number: strconv.ParseFloat: parsing {}: {reason}", model::labels::quote(.text))]
    Number { text: String, reason: &'static str },
    #[error("unknown unit {} in duration {}", model::labels::quote(.unit), model::labels::quote(.text))]
    UnknownUnit { unit: String, text: String },
    #[error("not a valid duration string: {}", model::labels::quote(.0))]
    Duration(String),
    #[error("duration out of range")]
    DurationOutOfRange,
}

/// Decodes a string token that the lexer accepted, its quotes included.
pub(super) fn unquote(token: &str) -> Vec<u8> {
    let body = &token[1..token.len() - 1];
    match char::from(token.as_bytes()[0]) {
        '`' => body.as_bytes().to_vec(),
        mark => model::go_literal::unescape(body, mark).expect("the lexer checked the escapes"),
    }
}

/// Returns whether a label's name may be written without quotes.
pub(crate) fn is_bare_name(name: &str, unquoted_utf8_names: FeatureGate) -> bool {
    if unquoted_utf8_names == FeatureGate::Closed {
        return model::labels::is_legacy_label_name(name);
    }
    let begins = |c: char| c == '_' || model::is_letter(c);
    let mut chars = name.chars();
    chars.next().is_some_and(begins) && chars.all(|c| begins(c) || c.is_ascii_digit() || c == '.')
}

/// Reads a number token as Go does: integers of base 0 first, then floats.
pub(super) fn parse_number(text: &str) -> Result<f64, LiteralError> {
    let fail = |reason: &'static str| Err(LiteralError::Number { text: text.to_owned(), reason });
    let is_hex = text.starts_with("0x") || text.starts_with("0X");
    if !separates_digits(text, is_hex) {
        return fail("invalid syntax");
    }
    let digits = text.replace('_', "");
    if let Some(value) = parse_integer(&digits) {
        return Ok(value as f64);
    }
    match model::float::parse(&digits) {
        // Hexadecimal is for integers only.
        _ if is_hex => fail("invalid syntax"),
        Some(value) if value.is_infinite() && !text.eq_ignore_ascii_case("inf") => fail("value out of range"),
        Some(value) => Ok(value),
        None => fail("invalid syntax"),
    }
}

/// Returns whether each underscore is between digits, or between the prefix and the first one.
fn separates_digits(text: &str, is_hex: bool) -> bool {
    let bytes = text.as_bytes();
    let is_digit = |at: usize| {
        bytes.get(at).is_some_and(|b| if is_hex { b.is_ascii_hexdigit() } else { b.is_ascii_digit() })
    };
    let mut positions = (0..bytes.len()).filter(|at| bytes[*at] == b'_');
    positions.all(|at| (at > 0 && is_digit(at - 1) || is_hex && at == 2) && is_digit(at + 1))
}

/// Reads an integer like Go's `strconv.ParseInt(text, 0, 64)`, for text without signs and underscores.
fn parse_integer(text: &str) -> Option<i64> {
    let (digits, radix) = match text.as_bytes() {
        [b'0', b'x' | b'X', ..] => (&text[2..], 16),
        [b'0', _, ..] => (&text[1..], 8),
        _ => (text, 10),
    };
    i64::from_str_radix(digits, radix).ok()
}

/// Reads a duration token, in seconds.
pub(super) fn parse_duration(text: &str) -> Result<f64, LiteralError> {
    const UNITS: [&str; 7] = ["ms", "s", "m", "h", "d", "w", "y"];
    let mut rest = text;
    while !rest.is_empty() {
        let digits = rest.bytes().take_while(u8::is_ascii_digit).count();
        let letters = rest[digits..].bytes().take_while(|byte| !byte.is_ascii_digit()).count();
        let unit = &rest[digits..digits + letters];
        if digits > 0 && letters > 0 && !UNITS.contains(&unit) {
            return Err(LiteralError::UnknownUnit { unit: unit.to_owned(), text: text.to_owned() });
        }
        if letters == 0 {
            break;
        }
        rest = &rest[digits + letters..];
    }
    let ms = model::time::parse_duration_ms(text).map_err(|error| {
        if error == model::time::ParseDurationError::OutOfRange {
            LiteralError::DurationOutOfRange
        } else {
            LiteralError::Duration(text.to_owned())
        }
    })?;
    if ms as f64 > DURATION_MS_MAX {
        return Err(LiteralError::DurationOutOfRange);
    }
    Ok(ms as f64 / 1000.0)
}
