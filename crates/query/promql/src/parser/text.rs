//! Literals: the values of strings, numbers and durations, and which names need quotes.

use super::FeatureGate;

/// The longest duration: 2^63 ns.
const DURATION_MS_MAX: f64 = i64::MAX as f64 / 1e6;

/// Why a string, number or duration is invalid. The parser adds the position.
#[derive(Debug, thiserror::Error)]
pub(super) enum LiteralError {
    #[error("escape sequence not terminated")]
    UnterminatedEscape,
    #[error("unknown escape sequence {}", rune(*.0))]
    UnknownEscape(char),
    #[error("illegal character {} in escape sequence", rune(*.0))]
    EscapeDigit(char),
    #[error("escape sequence is an invalid Unicode code point")]
    CodePoint,
    #[error("error parsing number: strconv.ParseFloat: parsing {}: {reason}", model::labels::quote(.text))]
    Number { text: String, reason: &'static str },
    #[error("unknown unit {} in duration {}", model::labels::quote(.unit), model::labels::quote(.text))]
    UnknownUnit { unit: String, text: String },
    #[error("not a valid duration string: {}", model::labels::quote(.0))]
    Duration(String),
    #[error("duration out of range")]
    DurationOutOfRange,
}

/// Checks the escape whose backslash has just been read and moves the offset after it.
pub(super) fn check_escape(query: &str, offset: &mut usize, quote: u8) -> Result<(), LiteralError> {
    let bytes = query.as_bytes();
    let Some(c) = query[*offset..].chars().next() else {
        return Err(LiteralError::UnterminatedEscape);
    };
    let (digits, base) = match c {
        'a' | 'b' | 'f' | 'n' | 'r' | 't' | 'v' | '\\' => (0, 10),
        c if c as u32 == u32::from(quote) => (0, 10),
        '0'..='7' => (3, 8),
        'x' => (2, 16),
        'u' => (4, 16),
        'U' => (8, 16),
        c => return Err(LiteralError::UnknownEscape(c)),
    };
    *offset += if base == 8 { 0 } else { c.len_utf8() };
    let mut value = 0u32;
    for _ in 0..digits {
        let Some(digit) = query[*offset..].chars().next() else {
            return Err(LiteralError::UnterminatedEscape);
        };
        let Some(d) = digit.to_digit(base) else {
            return Err(LiteralError::EscapeDigit(digit));
        };
        value = value.wrapping_mul(base).wrapping_add(d);
        *offset += 1;
    }
    debug_assert!(*offset <= bytes.len(), "digits are single bytes");
    let valid = match (digits, base) {
        (0, _) | (2, _) => true,
        (3, _) => value <= 255,
        _ => char::from_u32(value).is_some(),
    };
    if valid { Ok(()) } else { Err(LiteralError::CodePoint) }
}

fn rune(c: char) -> String {
    format!("U+{:04X} '{c}'", c as u32)
}

/// Decodes a string token that the lexer accepted, its quotes included.
pub(super) fn unquote(token: &str) -> Vec<u8> {
    let inner = &token[1..token.len() - 1];
    if token.starts_with('`') || !inner.contains('\\') {
        return inner.as_bytes().to_vec();
    }
    let mut out = Vec::with_capacity(inner.len());
    let mut rest = inner;
    while let Some(at) = rest.find('\\') {
        out.extend_from_slice(&rest.as_bytes()[..at]);
        let escape = rest.as_bytes()[at + 1];
        let (skip, digits, base) = match escape {
            b'0'..=b'7' => (1, 3, 8),
            b'x' => (2, 2, 16),
            b'u' => (2, 4, 16),
            b'U' => (2, 8, 16),
            _ => (2, 0, 10),
        };
        if digits == 0 {
            out.push(simple_escape(escape));
        } else {
            let text = &rest[at + skip..at + skip + digits];
            let value = u32::from_str_radix(text, base).expect("the lexer checked the digits");
            if digits <= 3 {
                out.push(value as u8);
            } else {
                let c = char::from_u32(value).expect("the lexer checked the code point");
                out.extend_from_slice(c.encode_utf8(&mut [0; 4]).as_bytes());
            }
        }
        rest = &rest[at + skip + digits..];
    }
    out.extend_from_slice(rest.as_bytes());
    out
}

fn simple_escape(escape: u8) -> u8 {
    match escape {
        b'a' => 0x07,
        b'b' => 0x08,
        b'f' => 0x0c,
        b'n' => b'\n',
        b'r' => b'\r',
        b't' => b'\t',
        b'v' => 0x0b,
        other => other,
    }
}

/// Quotes bytes like Go's `%q`: invalid UTF-8 becomes `\x..`.
pub(crate) fn quote_bytes(bytes: &[u8]) -> String {
    let mut quoted = String::from("\"");
    for chunk in bytes.utf8_chunks() {
        let valid = model::labels::quote(chunk.valid());
        quoted.push_str(&valid[1..valid.len() - 1]);
        for byte in chunk.invalid() {
            quoted.push_str(&format!("\\x{byte:02x}"));
        }
    }
    quoted.push('"');
    quoted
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
