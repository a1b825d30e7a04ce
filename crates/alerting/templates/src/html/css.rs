//! CSS in `style` attributes and elements: tracks the context, and filters or escapes values as Go's `html/template` does.

use std::fmt::Write;

use super::context::{SPACES, UrlPart};

/// Replaces a value that could leave its declaration or run a script.
const UNSAFE_VALUE: &str = "ZgotmplZ";

/// A context in CSS. Strings count as URLs, since some properties read them so.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum CssContext {
    Value,
    /// In a string that this quote ends.
    String(char, UrlPart),
    /// In `url(`, until this quote or parenthesis.
    Url(char, UrlPart),
    BlockComment,
    LineComment,
}

impl CssContext {
    /// Returns the context after some text of a template.
    pub(super) fn after(self, text: &str) -> Self {
        let mut context = self;
        let mut rest = text;
        while let Some((next, length)) = context.step(rest) {
            context = next;
            rest = &rest[length..];
        }
        context.url_part().map_or(context, |part| context.with_url_part(part.after(&decode(rest))))
    }

    /// Returns the next context, and how many bytes come before it; `None` if the text stays in this one.
    fn step(self, text: &str) -> Option<(Self, usize)> {
        let end = match self {
            Self::Value => {
                return text.match_indices(['(', '"', '\'', '/']).find_map(|(at, _)| opened(text, at));
            }
            Self::BlockComment => text.find("*/")? + 2,
            Self::LineComment => text.find(['\n', '\u{c}', '\r'])? + 1,
            Self::String(end, _) | Self::Url(end, _) => {
                let mut is_escaped = false;
                1 + text.find(|c| {
                    let ends = !is_escaped && (c == end || (end == ')' && SPACES.contains(&c)));
                    is_escaped = !is_escaped && c == '\\';
                    ends
                })?
            }
        };
        Some((Self::Value, end))
    }

    pub(super) fn url_part(self) -> Option<UrlPart> {
        match self {
            Self::String(_, part) | Self::Url(_, part) => Some(part),
            Self::Value | Self::BlockComment | Self::LineComment => None,
        }
    }

    pub(super) fn with_url_part(self, part: UrlPart) -> Self {
        match self {
            Self::String(end, _) => Self::String(end, part),
            Self::Url(end, _) => Self::Url(end, part),
            Self::Value | Self::BlockComment | Self::LineComment => self,
        }
    }
}

/// Returns the string, URL or comment that begins at a position, and where its content begins.
fn opened(text: &str, at: usize) -> Option<(CssContext, usize)> {
    let (before, rest) = text.split_at(at);
    let quote = |text: &str| text.chars().next().filter(|c| ['"', '\''].contains(c));
    if let Some(quote) = quote(rest) {
        return Some((CssContext::String(quote, UrlPart::Start), at + 1));
    }
    match rest.get(..2) {
        Some("/*") => return Some((CssContext::BlockComment, at + 2)),
        Some("//") => return Some((CssContext::LineComment, at + 2)),
        _ => {}
    }
    let content = rest.strip_prefix('(')?.trim_start_matches(SPACES);
    let function = before.trim_end_matches(SPACES).rsplit(|c| !is_in_name(c)).next()?;
    let start = text.len() - content.len();
    function.eq_ignore_ascii_case("url").then(|| match quote(content) {
        Some(quote) => (CssContext::Url(quote, UrlPart::Start), start + 1),
        None => (CssContext::Url(')', UrlPart::Start), start),
    })
}

fn is_in_name(c: char) -> bool {
    c.is_ascii_alphanumeric() || c == '-' || c == '_' || !c.is_ascii()
}

/// Resolves the escapes that begin with a backslash.
fn decode(text: &str) -> String {
    let mut decoded = String::with_capacity(text.len());
    let mut rest = text;
    while let Some((before, escape)) = rest.split_once('\\') {
        decoded.push_str(before);
        let digits = escape.bytes().take(6).take_while(u8::is_ascii_hexdigit).count();
        rest = match u32::from_str_radix(&escape[..digits], 16) {
            Ok(code) => {
                decoded.push(char::from_u32(code).unwrap_or(char::REPLACEMENT_CHARACTER));
                let after = &escape[digits..];
                after.strip_prefix("\r\n").or_else(|| after.strip_prefix(SPACES)).unwrap_or(after)
            }
            Err(_) => {
                let mut after = escape.chars();
                decoded.extend(after.next());
                after.as_str()
            }
        };
    }
    decoded + rest
}

/// Lets colours, sizes and keywords pass, and replaces anything else.
pub(super) fn filter_value(text: &str) -> String {
    let value = decode(text);
    let letters: String = value.chars().filter(|c| c.is_ascii_alphanumeric() || *c == '_').collect();
    let letters = letters.to_ascii_lowercase();
    let is_unsafe = value.contains(|c| "\0\"'()/;@[\\]`{}<>".contains(c))
        || value.contains("--")
        || letters.contains("expression")
        || letters.contains("mozbinding");
    if is_unsafe { UNSAFE_VALUE.to_owned() } else { value }
}

/// Escapes a text for a CSS string.
pub(super) fn escape_string(text: &str) -> String {
    let mut escaped = String::with_capacity(text.len());
    let mut rest = text.chars().peekable();
    while let Some(c) = rest.next() {
        if c == '\\' {
            escaped.push_str(r"\\");
        } else if "\0\t\n\u{c}\r\"&'()+/:;<>{}".contains(c) {
            write!(escaped, "\\{:x}", u32::from(c)).expect("writing to a string does not fail");
            // A space ends the number where what follows could continue it.
            if rest.peek().is_none_or(|next| next.is_ascii_hexdigit() || SPACES.contains(next)) {
                escaped.push(' ');
            }
        } else {
            escaped.push(c);
        }
    }
    escaped
}
