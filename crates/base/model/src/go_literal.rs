//! Strings, characters and durations as Go writes and reads them.
//!
//! PromQL, templates and Alertmanager's matchers all use Go's escapes, and Prometheus's messages quote with `%q`. Each of those
//! grammars finds the end of a literal by itself, since they differ in their quotes and in whether a literal may span lines.

use std::fmt::Write;

use crate::unicode::is_printable;

/// The escapes of one letter, and the characters for which they stand.
const LETTER_ESCAPES: [(char, char); 7] =
    [('a', '\x07'), ('b', '\x08'), ('f', '\x0c'), ('n', '\n'), ('r', '\r'), ('t', '\t'), ('v', '\x0b')];

/// The units of a duration, and their lengths in milliseconds.
const DURATION_UNITS: [(&str, f64); 7] =
    [("ns", 1e-6), ("us", 1e-3), ("µs", 1e-3), ("ms", 1.0), ("s", 1e3), ("m", 6e4), ("h", 3.6e6)];

/// Which characters outside of ASCII are escaped. ASCII's control characters always are.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum UnicodeEscapes {
    /// None of them.
    Never,
    /// Those that are not printable, as with `%q`.
    Unprintable,
    /// All of them, as with `%+q`.
    Always,
}

/// What an escape stands for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EscapedValue {
    /// One byte, as in `\xff` and `\377`. A string with such bytes need not be UTF-8.
    Byte(u8),
    /// One character, as in `\n` and `\u00e9`.
    Char(char),
}

/// Why an escape is invalid, in the words of Prometheus's parser.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum EscapeError {
    /// The text ends within the escape.
    #[error("escape sequence not terminated")]
    Unterminated,
    /// No escape begins with this character.
    #[error("unknown escape sequence {}", describe_char(*.0))]
    Unknown(char),
    /// This character stands where a digit must.
    #[error("illegal character {} in escape sequence", describe_char(*.0))]
    NotDigit(char),
    /// The number is too large, or is a surrogate.
    #[error("escape sequence is an invalid Unicode code point")]
    OutOfRange,
}

fn describe_char(c: char) -> String {
    format!("U+{:04X} '{c}'", u32::from(c))
}

/// Quotes a text like `strconv.Quote`.
pub fn quote(text: &str) -> String {
    quote_bytes(text.as_bytes())
}

/// Quotes bytes like `%q`. Those that are not UTF-8 become `\x..`.
pub fn quote_bytes(bytes: &[u8]) -> String {
    quote_with(bytes, '"', UnicodeEscapes::Unprintable)
}

/// Puts a character into single quotes, like `strconv.QuoteRune`.
pub fn quote_char(c: char, escapes: UnicodeEscapes) -> String {
    quote_with(c.encode_utf8(&mut [0; 4]).as_bytes(), '\'', escapes)
}

/// Puts a text into backquotes, or into double quotes if something in it must be escaped, like `%#q`.
pub fn backquote(text: &str) -> String {
    let needs_escapes = text.chars().any(|c| c == '`' || (c.is_ascii_control() && c != '\t'));
    if needs_escapes { quote(text) } else { format!("`{text}`") }
}

/// Puts bytes between two of `mark`, and escapes what cannot stand there.
pub fn quote_with(bytes: &[u8], mark: char, escapes: UnicodeEscapes) -> String {
    let mut quoted = String::with_capacity(bytes.len() + 2);
    quoted.push(mark);
    for chunk in bytes.utf8_chunks() {
        for c in chunk.valid().chars() {
            if c == mark || c == '\\' {
                quoted.extend(['\\', c]);
            } else if needs_escape(c, escapes) {
                push_escape(&mut quoted, c);
            } else {
                quoted.push(c);
            }
        }
        for byte in chunk.invalid() {
            write!(quoted, "\\x{byte:02x}").expect("writing to a string cannot fail");
        }
    }
    quoted.push(mark);
    quoted
}

fn needs_escape(c: char, escapes: UnicodeEscapes) -> bool {
    match escapes {
        _ if c.is_ascii() => c.is_ascii_control(),
        UnicodeEscapes::Never => false,
        UnicodeEscapes::Unprintable => !is_printable(c),
        UnicodeEscapes::Always => true,
    }
}

fn push_escape(quoted: &mut String, c: char) {
    if let Some((letter, _)) = LETTER_ESCAPES.into_iter().find(|(_, value)| *value == c) {
        quoted.extend(['\\', letter]);
        return;
    }
    let written = match u32::from(c) {
        code @ 0..0x80 => write!(quoted, "\\x{code:02x}"),
        code @ 0x80..0x1_0000 => write!(quoted, "\\u{code:04x}"),
        code => write!(quoted, "\\U{code:08x}"),
    };
    written.expect("writing to a string cannot fail");
}

/// Decodes what stands between two of `mark`.
///
/// # Errors
/// The first invalid escape.
pub fn unescape(body: &str, mark: char) -> Result<Vec<u8>, EscapeError> {
    let mut bytes = Vec::with_capacity(body.len());
    let mut rest = body;
    while let Some((plain, escape)) = rest.split_once('\\') {
        bytes.extend_from_slice(plain.as_bytes());
        let (value, after) = read_escape(escape, mark)?;
        match value {
            EscapedValue::Byte(byte) => bytes.push(byte),
            EscapedValue::Char(c) => bytes.extend_from_slice(c.encode_utf8(&mut [0; 4]).as_bytes()),
        }
        rest = after;
    }
    bytes.extend_from_slice(rest.as_bytes());
    Ok(bytes)
}

/// Reads one escape from the text after a backslash, and returns the rest of the text with it.
///
/// # Errors
/// When the escape is invalid. Of the two kinds of quotes, only the literal's own `mark` may be escaped.
pub fn read_escape(text: &str, mark: char) -> Result<(EscapedValue, &str), EscapeError> {
    let first = text.chars().next().ok_or(EscapeError::Unterminated)?;
    let after_first = &text[first.len_utf8()..];
    if first == mark || first == '\\' {
        return Ok((EscapedValue::Char(first), after_first));
    }
    if let Some((_, value)) = LETTER_ESCAPES.into_iter().find(|(letter, _)| *letter == first) {
        return Ok((EscapedValue::Char(value), after_first));
    }
    let (code, rest) = match first {
        '0'..='7' => read_digits(text, 3, 8)?,
        'x' => read_digits(after_first, 2, 16)?,
        'u' => read_digits(after_first, 4, 16)?,
        'U' => read_digits(after_first, 8, 16)?,
        _ => return Err(EscapeError::Unknown(first)),
    };
    let value = match first {
        'u' | 'U' => char::from_u32(code).map(EscapedValue::Char),
        _ => u8::try_from(code).ok().map(EscapedValue::Byte),
    };
    Ok((value.ok_or(EscapeError::OutOfRange)?, rest))
}

fn read_digits(text: &str, count: usize, radix: u32) -> Result<(u32, &str), EscapeError> {
    let mut chars = text.chars();
    let mut number = 0;
    for _ in 0..count {
        let c = chars.next().ok_or(EscapeError::Unterminated)?;
        number = number * radix + c.to_digit(radix).ok_or(EscapeError::NotDigit(c))?;
    }
    Ok((number, chars.as_str()))
}

/// Reads a duration without a sign, such as `1m30s` or `1.5h`. An empty text is zero.
///
/// Unlike [Prometheus's durations](crate::time::parse_duration_ms), Go's have fractions, and no unit above an hour.
pub fn parse_duration_ms(text: &str) -> Option<f64> {
    if text == "0" {
        return Some(0.0);
    }
    let mut total_ms = 0.0;
    let mut rest = text;
    while !rest.is_empty() {
        let (number, after) = rest.split_at(rest.find(|c| !is_part_of_number(c))?);
        let (unit, after) = after.split_at(after.find(is_part_of_number).unwrap_or(after.len()));
        let (_, unit_ms) = DURATION_UNITS.into_iter().find(|(name, _)| *name == unit)?;
        total_ms += number.parse::<f64>().ok()? * unit_ms;
        rest = after;
    }
    Some(total_ms)
}

fn is_part_of_number(c: char) -> bool {
    c.is_ascii_digit() || c == '.'
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn quotes_like_go() {
        let text = "a\x07\x08\x0c\n\r\t\x0b\\\"\x00\x7f é☺\u{a0}\u{feff}\u{e0001}";
        assert_eq!(quote(text), r#""a\a\b\f\n\r\t\v\\\"\x00\x7f é☺\u00a0\ufeff\U000e0001""#);
        assert_eq!(quote_bytes(b"'\xff"), r#""'\xff""#);
        assert_eq!(quote_char('"', UnicodeEscapes::Unprintable), r#"'"'"#);
        assert_eq!(quote_char('\'', UnicodeEscapes::Unprintable), r"'\''");
        assert_eq!(quote_char('é', UnicodeEscapes::Always), r"'\u00e9'");
        assert_eq!(quote_char('\u{a0}', UnicodeEscapes::Never), "'\u{a0}'");
        assert_eq!([backquote("\\\t"), backquote("`\n")], ["`\\\t`", r#""`\n""#]);
    }

    #[test]
    fn invalid_escapes_give_different_errors() {
        assert_eq!(unescape(r"\101\377", '"'), Ok(b"A\xff".to_vec()));
        for (body, error) in [
            (r"a\", EscapeError::Unterminated),
            (r"\u00e", EscapeError::Unterminated),
            (r"\'", EscapeError::Unknown('\'')),
            (r"\é", EscapeError::Unknown('é')),
            (r"\x+1", EscapeError::NotDigit('+')),
            (r"\018", EscapeError::NotDigit('8')),
            (r"\400", EscapeError::OutOfRange),
            (r"\ud800", EscapeError::OutOfRange),
            (r"\Uffffffff", EscapeError::OutOfRange),
        ] {
            assert_eq!(unescape(body, '"'), Err(error), "{body}");
        }
    }

    #[test]
    fn durations_have_fractions_and_need_units() {
        for (text, expected_ms) in [("0", 0.0), ("1m30s", 90e3), ("1.5h", 5.4e6), ("500µs", 0.5)] {
            assert_eq!(parse_duration_ms(text), Some(expected_ms), "{text}");
        }
        for text in ["1", "s", "1d", "-1s", "1..5s"] {
            assert_eq!(parse_duration_ms(text), None, "{text}");
        }
    }

    proptest! {
        #[test]
        fn what_was_quoted_is_read_back(text in any::<String>(), mut bytes in any::<Vec<u8>>()) {
            bytes.extend_from_slice(text.as_bytes());
            for escapes in [UnicodeEscapes::Never, UnicodeEscapes::Unprintable, UnicodeEscapes::Always] {
                for mark in ['"', '\''] {
                    let quoted = quote_with(&bytes, mark, escapes);
                    prop_assert_eq!(unescape(&quoted[1..quoted.len() - 1], mark), Ok(bytes.clone()));
                }
            }
        }
    }
}
