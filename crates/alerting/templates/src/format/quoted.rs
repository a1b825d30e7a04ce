//! Strings and characters as Go writes them in source code.

use std::fmt::Write;

use model::is_printable;

/// Returns a string in double quotes, with unprintable characters escaped.
pub(crate) fn quote(text: &str) -> String {
    quote_with(text, '"', false)
}

/// Returns a string in backquotes, or in double quotes when something in it must be escaped.
pub(crate) fn backquote(text: &str) -> String {
    let is_plain = text.chars().all(|c| (c >= ' ' || c == '\t') && c != '`' && c != '\u{7f}');
    if is_plain { format!("`{text}`") } else { quote(text) }
}

/// Returns a text between quotes of either kind; all but ASCII can be escaped too.
pub(super) fn quote_with(text: &str, mark: char, only_ascii: bool) -> String {
    let mut quoted = String::with_capacity(text.len() + 2);
    quoted.push(mark);
    for c in text.chars() {
        match c {
            '\u{7}' => quoted.push_str("\\a"),
            '\u{8}' => quoted.push_str("\\b"),
            '\u{b}' => quoted.push_str("\\v"),
            '\u{c}' => quoted.push_str("\\f"),
            '\n' => quoted.push_str("\\n"),
            '\r' => quoted.push_str("\\r"),
            '\t' => quoted.push_str("\\t"),
            '\\' => quoted.push_str("\\\\"),
            _ if c == mark => quoted.extend(['\\', mark]),
            _ if is_printable(c) && (c.is_ascii() || !only_ascii) => quoted.push(c),
            _ => push_escaped(&mut quoted, c),
        }
    }
    quoted.push(mark);
    quoted
}

fn push_escaped(quoted: &mut String, c: char) {
    let code = u32::from(c);
    let written = match code {
        0..0x80 => write!(quoted, "\\x{code:02x}"),
        0x80..0x1_0000 => write!(quoted, "\\u{code:04x}"),
        _ => write!(quoted, "\\U{code:08x}"),
    };
    written.expect("writing to a string does not fail");
}

/// Returns a character by its number, and itself if it is printable: `U+00E9 'é'`.
pub(crate) fn code_point(c: char) -> String {
    let code = format!("U+{:04X}", u32::from(c));
    if is_printable(c) { format!("{code} '{c}'") } else { code }
}
