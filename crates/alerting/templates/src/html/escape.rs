//! Escapes values for their context in an HTML text.

use std::fmt::Write;

use super::context::{AttributeKind, HtmlContext, HtmlElement, QuoteStyle, UrlPart};
use super::css::{self, CssContext};
use super::error::HtmlError;
use crate::format;
use crate::value::{SafeKind, TemplateValue};

/// Replaces a URL that could run a script.
const UNSAFE_URL: &str = "#ZgotmplZ";

/// Returns a value escaped for this context.
///
/// # Errors
/// Why no action is allowed in this context.
pub(crate) fn escape(context: HtmlContext, value: &TemplateValue) -> Result<String, HtmlError> {
    refuse(context)?;
    let (text, safe) = match value {
        TemplateValue::Nil => (String::new(), None),
        TemplateValue::Safe(safe, text) => (text.to_string(), Some(*safe)),
        _ => (format::print(std::slice::from_ref(value))?, None),
    };
    Ok(match context {
        HtmlContext::Text if safe == Some(SafeKind::Html) => text,
        HtmlContext::Comment => String::new(),
        HtmlContext::Value(_, AttributeKind::Url(part), _) => {
            escape_html(&escape_url(&text, part, safe), None)
        }
        HtmlContext::Value(_, AttributeKind::Style(css), _) => {
            escape_html(&escape_css(&text, css, safe), None)
        }
        HtmlContext::StyleSheet(css) => escape_css(&text, css, safe),
        _ => escape_html(&text, safe),
    })
}

fn escape_css(text: &str, context: CssContext, safe: Option<SafeKind>) -> String {
    match context {
        CssContext::Value => css::filter_value(text),
        CssContext::String(_, part @ UrlPart::Query) | CssContext::Url(_, part) => {
            escape_url(text, part, safe)
        }
        CssContext::String(_, part) => css::escape_string(filter_url(text, part, safe)),
        CssContext::BlockComment | CssContext::LineComment => String::new(),
    }
}

/// Refuses contexts where a value cannot be made safe.
pub(super) fn refuse(context: HtmlContext) -> Result<(), HtmlError> {
    let reason = match context {
        HtmlContext::Text
        | HtmlContext::Comment
        | HtmlContext::Only(HtmlElement::Title | HtmlElement::Textarea) => return Ok(()),
        HtmlContext::Only(_) => "in a script",
        HtmlContext::StyleSheet(css) | HtmlContext::Value(_, AttributeKind::Style(css), _)
            if css.url_part() == Some(UrlPart::Unclear) =>
        {
            "in a URL whose part depends on a condition"
        }
        HtmlContext::StyleSheet(_) => return Ok(()),
        HtmlContext::Value(_, AttributeKind::Code, _) => "in an attribute that holds a script or a page",
        HtmlContext::Value(_, AttributeKind::Url(UrlPart::Unclear), _) => {
            "in a URL whose part depends on a condition"
        }
        HtmlContext::Value(_, _, QuoteStyle::Double | QuoteStyle::Single) => return Ok(()),
        HtmlContext::BeforeValue(..) | HtmlContext::Value(..) => "in an attribute without quotes",
        HtmlContext::Tag(_) | HtmlContext::AttributeName(..) | HtmlContext::AfterName(..) => {
            "in a tag, outside of attributes' values"
        }
    };
    Err(HtmlError::UnsafeContext(reason))
}

/// Escapes text; text that is already HTML keeps its entities.
fn escape_html(text: &str, safe: Option<SafeKind>) -> String {
    let mut escaped = String::with_capacity(text.len());
    for c in text.chars() {
        match c {
            '\0' => escaped.push('\u{fffd}'),
            '"' => escaped.push_str("&#34;"),
            '&' if safe != Some(SafeKind::Html) => escaped.push_str("&amp;"),
            '\'' => escaped.push_str("&#39;"),
            '+' => escaped.push_str("&#43;"),
            '<' => escaped.push_str("&lt;"),
            '>' => escaped.push_str("&gt;"),
            _ => escaped.push(c),
        }
    }
    escaped
}

/// Replaces a URL whose scheme could run a script, unless it is known to be safe.
fn filter_url(text: &str, part: UrlPart, safe: Option<SafeKind>) -> &str {
    let is_unsafe = part == UrlPart::Start && safe != Some(SafeKind::Url) && !has_harmless_scheme(text);
    if is_unsafe { UNSAFE_URL } else { text }
}

/// Filters and escapes a part of a URL. As in Go, and unlike `percent_encoding`, digits are lower case and valid escapes stay.
fn escape_url(text: &str, part: UrlPart, safe: Option<SafeKind>) -> String {
    let is_known = safe == Some(SafeKind::Url);
    let text = filter_url(text, part, safe);
    let keeps_structure = is_known || part != UrlPart::Query;
    let mut escaped = String::with_capacity(text.len());
    for (at, byte) in text.bytes().enumerate() {
        let is_escape = || {
            let digits = text.as_bytes().get(at + 1..at + 3);
            digits.is_some_and(|digits| digits.iter().all(u8::is_ascii_hexdigit))
        };
        let stays = match byte {
            b'a'..=b'z' | b'A'..=b'Z' | b'0'..=b'9' | b'-' | b'.' | b'_' | b'~' => true,
            b'!' | b'#' | b'$' | b'&' | b'*' | b'+' | b',' | b'/' | b':' | b';' | b'=' | b'?' | b'@'
            | b'[' | b']' => keeps_structure,
            b'%' => keeps_structure && is_escape(),
            _ => false,
        };
        if stays {
            escaped.push(byte.into());
        } else {
            write!(escaped, "%{byte:02x}").expect("writing to a string does not fail");
        }
    }
    escaped
}

fn has_harmless_scheme(url: &str) -> bool {
    match url.split_once(':') {
        Some((scheme, _)) if !scheme.contains('/') => {
            ["http", "https", "mailto"].iter().any(|known| scheme.eq_ignore_ascii_case(known))
        }
        _ => true,
    }
}
