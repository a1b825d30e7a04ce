//! Escaping for contexts with special characters: HTML and scripts.

use std::fmt::Write;

use model::is_printable;

pub(crate) fn html_escape(text: &str) -> String {
    let mut escaped = String::with_capacity(text.len());
    for c in text.chars() {
        match c {
            '\0' => escaped.push('\u{fffd}'),
            '"' => escaped.push_str("&#34;"),
            '\'' => escaped.push_str("&#39;"),
            '&' => escaped.push_str("&amp;"),
            '<' => escaped.push_str("&lt;"),
            '>' => escaped.push_str("&gt;"),
            _ => escaped.push(c),
        }
    }
    escaped
}

pub(super) fn js_escape(text: &str) -> String {
    let mut escaped = String::with_capacity(text.len());
    for c in text.chars() {
        match c {
            '\\' | '\'' | '"' => escaped.extend(['\\', c]),
            '<' | '>' | '&' | '=' | '\0'..' ' => push_unicode(&mut escaped, c),
            _ if c.is_ascii() || is_printable(c) => escaped.push(c),
            _ => push_unicode(&mut escaped, c),
        }
    }
    escaped
}

fn push_unicode(escaped: &mut String, c: char) {
    write!(escaped, "\\u{:04X}", u32::from(c)).expect("writing to a string does not fail");
}
