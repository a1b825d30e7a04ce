//! The variants of percent-encoding and base64 that Go's programs read and write.

use base64::Engine as _;
use base64::engine::general_purpose::{GeneralPurpose, NO_PAD};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_decode_str, utf8_percent_encode};

/// All but the unreserved characters of RFC 3986.
pub const URL_ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'.').remove(b'~');

/// A percent sign that is not followed by two hexadecimal digits.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("invalid URL escape {0:?}")]
pub struct InvalidUrlEscape(String);

/// Escapes a name or a value of a query or form, as Go's `url.QueryEscape`.
pub fn escape_query(text: &str) -> String {
    utf8_percent_encode(text, URL_ESCAPED).map(|part| if part == "%20" { "+" } else { part }).collect()
}

/// Reverses [`escape_query`].
///
/// # Errors
/// At the first malformed escape.
pub fn unescape_query(text: &str) -> Result<Vec<u8>, InvalidUrlEscape> {
    for (at, _) in text.match_indices('%') {
        let escape = &text.as_bytes()[at..text.len().min(at + 3)];
        if escape.len() < 3 || !escape[1..].iter().all(u8::is_ascii_hexdigit) {
            return Err(InvalidUrlEscape(String::from_utf8_lossy(escape).into_owned()));
        }
    }
    Ok(percent_decode_str(&text.replace('+', " ")).collect())
}

/// Decodes base64 in the standard or the URL alphabet, with or without padding.
pub fn decode_base64(text: &str) -> Option<Vec<u8>> {
    const LENIENT: GeneralPurpose =
        GeneralPurpose::new(&base64::alphabet::STANDARD, NO_PAD.with_decode_allow_trailing_bits(true));
    LENIENT.decode(text.trim_end_matches('=').replace('-', "+").replace('_', "/")).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn queries_are_escaped_as_in_go() {
        assert_eq!(escape_query("a b+%20~*ü"), "a+b%2B%2520~%2A%C3%BC");
        assert_eq!(unescape_query("a+b%2B%2520~%2a%C3%BC"), Ok("a b+%20~*ü".into()));
        for (text, escape) in [("a%", "%"), ("%4", "%4"), ("%41%+1b", "%+1"), ("%ü", "%ü")] {
            assert_eq!(unescape_query(text), Err(InvalidUrlEscape(escape.to_owned())));
        }
    }

    #[test]
    fn base64_may_have_either_alphabet_and_any_padding() {
        for text in ["/+8=", "_-8", "_-9=="] {
            assert_eq!(decode_base64(text), Some(vec![0xff, 0xef]), "{text}");
        }
        assert_eq!(decode_base64("="), Some(Vec::new()));
        assert_eq!(["a", "ab*c", "a=bc"].map(decode_base64), [None, None, None]);
    }
}
