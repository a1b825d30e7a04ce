//! Numbers, characters and strings as Go writes them.

use model::go_literal::{self, EscapedValue};

/// A number in a template: an integer, a float, or either, whichever is asked for.
#[derive(Debug)]
pub(crate) struct NumberLiteral {
    /// The number as written in the template.
    pub(crate) text: String,
    pub(crate) int: Option<i64>,
    pub(crate) float: Option<f64>,
    /// Whether it is a float where both would do: it has a point or an exponent.
    pub(crate) looks_like_float: bool,
}

/// Why a token is not a number or a character.
#[derive(Debug, thiserror::Error)]
pub(super) enum NumberError {
    #[error("illegal number syntax: {}", crate::format::quote(.0))]
    Syntax(String),
    #[error("integer overflow: {}", crate::format::quote(.0))]
    Overflow(String),
    #[error("invalid syntax")]
    Escape,
    #[error("malformed character constant: {0}")]
    Character(String),
}

impl NumberLiteral {
    pub(super) fn parse(text: &str) -> Result<Self, NumberError> {
        let (int, unsigned) = integer(text);
        let is_hex =
            text.len() > 2 && text.to_ascii_lowercase().starts_with("0x") && !text.contains(['p', 'P']);
        let looks_like_float = !is_hex && text.contains(['.', 'e', 'E', 'p', 'P']);
        let whole = int.map(|int| int as f64).or(unsigned.map(|unsigned| unsigned as f64));
        let float = whole.or_else(|| read_float(text).ok());
        match float {
            None => Err(NumberError::Syntax(text.to_owned())),
            Some(_) if whole.is_none() && !text.contains(['.', 'e', 'E', 'p', 'P']) => {
                Err(NumberError::Overflow(text.to_owned()))
            }
            Some(float) => {
                // The limit itself, 2^63, is a float and no integer any more.
                let is_whole = float.trunc() == float && (-(2f64.powi(63))..2f64.powi(63)).contains(&float);
                let int = int.or((whole.is_none() && is_whole).then_some(float as i64));
                Ok(Self { text: text.to_owned(), int, float: Some(float), looks_like_float })
            }
        }
    }

    /// Reads a character in single quotes, which is a number.
    pub(super) fn parse_character(text: &str) -> Result<Self, NumberError> {
        let mut chars = text[1..].chars();
        let (value, rest) = match chars.next() {
            None | Some('\'') => return Err(NumberError::Escape),
            Some('\\') => go_literal::read_escape(chars.as_str(), '\'').or(Err(NumberError::Escape))?,
            Some(c) => (EscapedValue::Char(c), chars.as_str()),
        };
        if rest != "'" {
            return Err(NumberError::Character(text.to_owned()));
        }
        let code = match value {
            EscapedValue::Char(c) => i64::from(u32::from(c)),
            EscapedValue::Byte(byte) => i64::from(byte),
        };
        let float = Some(code as f64);
        Ok(Self { text: text.to_owned(), int: Some(code), float, looks_like_float: false })
    }
}

/// Reads an integer in any of Go's notations, as signed and as unsigned.
fn integer(text: &str) -> (Option<i64>, Option<u64>) {
    let (is_negative, digits) = match text.strip_prefix('-') {
        Some(digits) => (true, digits),
        None => (false, text.strip_prefix('+').unwrap_or(text)),
    };
    let lower = digits.to_ascii_lowercase();
    let (radix, body) = match lower.get(..2) {
        Some("0x") => (16, &lower[2..]),
        Some("0o") => (8, &lower[2..]),
        Some("0b") => (2, &lower[2..]),
        _ if lower.len() > 1 && lower.starts_with('0') => (8, &lower[1..]),
        _ => (10, lower.as_str()),
    };
    if !underscores_separate_digits(&lower) || body.starts_with(['+', '-']) {
        return (None, None);
    }
    let Ok(size) = u64::from_str_radix(&body.replace('_', ""), radix) else { return (None, None) };
    let signed = if is_negative { 0i64.checked_sub_unsigned(size) } else { i64::try_from(size).ok() };
    (signed, (text == digits).then_some(size))
}

/// Reads a float as Go's `ParseFloat` does.
pub(crate) fn read_float(text: &str) -> Result<f64, &'static str> {
    match float(text) {
        None => Err("invalid syntax"),
        // A literal infinity has no digits, so this is an overflow.
        Some(float) if float.is_infinite() && text.contains(|c: char| c.is_ascii_digit()) => {
            Err("value out of range")
        }
        Some(float) => Ok(float),
    }
}

fn float(text: &str) -> Option<f64> {
    let (sign, body) = match text.strip_prefix('-') {
        Some(body) => (-1.0, body),
        None => (1.0, text.strip_prefix('+').unwrap_or(text)),
    };
    let lower = body.to_ascii_lowercase();
    if !underscores_separate_digits(&lower) {
        return None;
    }
    let plain = lower.replace('_', "");
    let size = match plain.strip_prefix("0x") {
        Some(hex) => hex_float(hex)?,
        None => plain.parse().ok()?,
    };
    Some(sign * size)
}

/// Reads `1.8p3`: hexadecimal digits, and an exponent of two that must be there.
fn hex_float(text: &str) -> Option<f64> {
    let (digits, exponent) = text.split_once('p')?;
    let (whole, fraction) = digits.split_once('.').unwrap_or((digits, ""));
    let digits = format!("{whole}{fraction}");
    let mantissa = u64::from_str_radix(&digits, 16).ok().filter(|_| digits.len() <= 13)?;
    let exponent: i32 = exponent.parse().ok().filter(|exponent| (-1000..=1000).contains(exponent))?;
    Some(mantissa as f64 * 2f64.powi(exponent - 4 * fraction.len() as i32))
}

/// Returns whether each underscore is between two digits, or after `0x` and the like.
fn underscores_separate_digits(text: &str) -> bool {
    let is_digit = |c: Option<char>| c.is_some_and(|c| c.is_ascii_hexdigit());
    let has_prefix = text.len() > 2 && ["0x", "0o", "0b"].iter().any(|prefix| text.starts_with(prefix));
    text.match_indices('_').all(|(at, _)| {
        let before = text[..at].chars().next_back();
        (is_digit(before) || (has_prefix && at == 2)) && is_digit(text[at + 1..].chars().next())
    })
}

/// Returns the value of a string in double quotes or backquotes. Bytes that are not UTF-8 become U+FFFD.
pub(super) fn unquote(text: &str) -> Option<String> {
    let body = &text[1..text.len() - 1];
    if text.starts_with('`') {
        return Some(body.replace('\r', ""));
    }
    let bytes = go_literal::unescape(body, '"').ok()?;
    Some(String::from_utf8_lossy(&bytes).into_owned())
}
