//! Escapes names outside the classic character set for clients that cannot read them: in URL paths, and for older
//! scrapers.
//!
//! With the scheme `values` a name begins with `U__`; `__` stands for `_`, and `_HEX_` for a character by its code point.
//!
//! Source: `EscapeName` and `UnescapeName` in Prometheus's `common/model/metric.go`.

use std::borrow::Cow;
use std::fmt::Write as _;

use config::EscapingScheme;
use model::labels::is_legacy_metric_name;

/// Maximum number of digits of a code point.
const DIGITS_MAX: usize = 6;

/// Writes a name with classic characters only; as it is with [`EscapingScheme::AllowUtf8`].
pub(crate) fn escape(name: &str, scheme: EscapingScheme) -> Cow<'_, str> {
    // Dots are escaped by underscores, so these are escaped everywhere.
    let is_classic = is_legacy_metric_name(name) && scheme != EscapingScheme::Dots;
    if is_classic || scheme == EscapingScheme::AllowUtf8 {
        return name.into();
    }
    let mut escaped = String::with_capacity(name.len() + 8);
    if scheme == EscapingScheme::Values {
        escaped.push_str("U__");
    }
    for (at, char) in name.char_indices() {
        let is_classic =
            char.is_ascii_alphabetic() || matches!(char, '_' | ':') || at > 0 && char.is_ascii_digit();
        match (scheme, char) {
            (EscapingScheme::Dots | EscapingScheme::Values, '_') => escaped.push_str("__"),
            _ if is_classic => escaped.push(char),
            (EscapingScheme::Dots, '.') => escaped.push_str("_dot_"),
            (EscapingScheme::Dots, _) => escaped.push_str("__"),
            (EscapingScheme::Values, _) => {
                write!(escaped, "_{:x}_", u32::from(char)).expect("a string takes everything");
            }
            _ => escaped.push('_'),
        }
    }
    escaped.into()
}

/// Returns the name that an escaped one stands for; a name that is not escaped, or wrongly, stands for itself.
pub(crate) fn unescape(name: &str) -> String {
    name.strip_prefix("U__").and_then(decode).unwrap_or_else(|| name.to_owned())
}

fn decode(escaped: &str) -> Option<String> {
    let mut name = String::with_capacity(escaped.len());
    let mut rest = escaped;
    while let Some(at) = rest.find('_') {
        name.push_str(&rest[..at]);
        rest = &rest[at + 1..];
        let end = rest.find('_')?;
        if end == 0 {
            name.push('_');
        } else if end <= DIGITS_MAX {
            name.push(char::from_u32(u32::from_str_radix(&rest[..end], 16).ok()?)?);
        } else {
            return None;
        }
        rest = &rest[end + 1..];
    }
    name.push_str(rest);
    Some(name)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn writes_classic_names() {
        use EscapingScheme::{AllowUtf8, Dots, Underscores, Values};
        for (name, scheme, expected) in [
            ("a.b", AllowUtf8, "a.b"),
            ("a.b_c:d", Underscores, "a_b_c:d"),
            ("1é9", Underscores, "__9"),
            ("a_b", Underscores, "a_b"),
            ("a_b", Values, "a_b"),
            ("a_b", Dots, "a__b"),
            ("a.b_é", Dots, "a_dot_b____"),
            ("a.b_\u{1F600}", Values, "U__a_2e_b___1f600_"),
        ] {
            assert_eq!(escape(name, scheme), expected, "{name} as {scheme:?}");
        }
    }

    #[test]
    fn reads_escaped_names() {
        for (escaped, name) in [
            ("job", "job"),
            ("U__http_2e_status", "http.status"),
            ("U__a__b", "a_b"),
            ("U___1F600_x", "\u{1F600}x"),
            ("U__a_zz_", "U__a_zz_"),
            ("U__a_2e", "U__a_2e"),
            ("U__a_", "U__a_"),
            ("U__a_1234567_", "U__a_1234567_"),
            ("U__a_d800_", "U__a_d800_"),
        ] {
            assert_eq!(unescape(escaped), name, "{escaped}");
        }
    }
}
