//! Tracks the context in an HTML text.

use super::css::CssContext;
use super::error::HtmlError;

/// A context in an HTML text, which decides how values are escaped.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Default)]
pub(crate) enum HtmlContext {
    /// Text between tags.
    #[default]
    Text,
    /// In an element that holds text alone.
    Only(HtmlElement),
    /// In a `style` element.
    StyleSheet(CssContext),
    Comment,
    /// In a tag, between its attributes.
    Tag(HtmlElement),
    AttributeName(HtmlElement, AttributeKind),
    AfterName(HtmlElement, AttributeKind),
    /// After the equals sign.
    BeforeValue(HtmlElement, AttributeKind),
    Value(HtmlElement, AttributeKind, QuoteStyle),
}

/// The element that a tag opens, as far as it matters.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum HtmlElement {
    Other,
    Title,
    Textarea,
    Script,
    Style,
    Meta,
}

/// The kind of an attribute's value.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum AttributeKind {
    Plain,
    /// A URL, of which this part is reached.
    Url(UrlPart),
    Style(CssContext),
    /// A script or anything else with a language of its own.
    Code,
}

/// The part of a URL.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum UrlPart {
    Start,
    Path,
    /// After `?` or `#`.
    Query,
    /// Different parts, depending on a condition.
    Unclear,
}

/// The delimiter that ends an attribute's value.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum QuoteStyle {
    Double,
    Single,
    /// A space, or the end of the tag.
    None,
}

pub(super) const SPACES: [char; 5] = [' ', '\t', '\n', '\u{c}', '\r'];
/// How an attribute writes the quotes that begin and end strings of CSS.
const QUOTE_ENTITIES: [(&str, &str); 6] =
    [("&quot;", "\""), ("&#34;", "\""), ("&#x22;", "\""), ("&apos;", "'"), ("&#39;", "'"), ("&#x27;", "'")];
const URL_ATTRIBUTES: [&str; 17] = [
    "action",
    "archive",
    "background",
    "cite",
    "classid",
    "codebase",
    "data",
    "formaction",
    "href",
    "icon",
    "longdesc",
    "manifest",
    "poster",
    "profile",
    "src",
    "usemap",
    "xmlns",
];

impl HtmlElement {
    fn named(name: &str) -> Self {
        match name.to_ascii_lowercase().as_str() {
            "title" => Self::Title,
            "textarea" => Self::Textarea,
            "script" => Self::Script,
            "style" => Self::Style,
            "meta" => Self::Meta,
            _ => Self::Other,
        }
    }

    /// Returns the tag that ends an element in which no other tag counts.
    fn end(self) -> &'static str {
        match self {
            Self::Title => "</title",
            Self::Textarea => "</textarea",
            Self::Script => "</script",
            Self::Style => "</style",
            Self::Other | Self::Meta => unreachable!("the element may hold tags"),
        }
    }
}

impl AttributeKind {
    fn named(element: HtmlElement, name: &str) -> Self {
        let name = name.to_ascii_lowercase();
        if element == HtmlElement::Meta && name == "content"
            || element == HtmlElement::Script && name == "type"
        {
            return Self::Code;
        }
        if name.starts_with("xmlns:") {
            return Self::Url(UrlPart::Start);
        }
        // `data-href` and `xlink:href` are used as `href` is.
        let short = name.strip_prefix("data-").or(name.split_once(':').map(|(_, short)| short));
        let short = short.unwrap_or(&name);
        if short == "style" {
            Self::Style(CssContext::Value)
        } else if short.starts_with("on") || matches!(short, "srcset" | "srcdoc") {
            Self::Code
        } else if URL_ATTRIBUTES.contains(&short)
            || ["src", "uri", "url"].iter().any(|part| short.contains(part))
        {
            Self::Url(UrlPart::Start)
        } else {
            Self::Plain
        }
    }

    /// Returns the attribute after some text of its value.
    fn after(self, text: &str) -> Self {
        match self {
            Self::Url(part) => Self::Url(part.after(text)),
            Self::Style(css) => {
                let decode = |text: String, (entity, quote): &(&str, &str)| text.replace(entity, quote);
                Self::Style(css.after(&QUOTE_ENTITIES.iter().fold(text.to_owned(), decode)))
            }
            Self::Plain | Self::Code => self,
        }
    }
}

impl UrlPart {
    /// Returns the part after some text of the URL.
    pub(super) fn after(self, text: &str) -> Self {
        match self {
            _ if text.contains(['#', '?']) => Self::Query,
            Self::Start if !text.trim_matches(SPACES).is_empty() => Self::Path,
            _ => self,
        }
    }
}

impl HtmlContext {
    /// Returns the same context, but in an unknown part of its URL if it is in one.
    pub(super) fn with_unclear_url_part(self) -> Self {
        match self {
            Self::Value(element, AttributeKind::Url(_), quote) => {
                Self::Value(element, AttributeKind::Url(UrlPart::Unclear), quote)
            }
            Self::Value(element, AttributeKind::Style(css), quote) => {
                Self::Value(element, AttributeKind::Style(css.with_url_part(UrlPart::Unclear)), quote)
            }
            Self::StyleSheet(css) => Self::StyleSheet(css.with_url_part(UrlPart::Unclear)),
            _ => self,
        }
    }

    /// Returns the context after some text of a template, and writes its visible part.
    pub(crate) fn after(self, text: &str, write: &mut dyn FnMut(&str)) -> Result<Self, HtmlError> {
        let mut context = self;
        let mut rest = text;
        while !rest.is_empty() {
            let (next, length) = context.step(rest, write)?;
            context = next;
            rest = &rest[length..];
        }
        Ok(context)
    }

    /// Reads up to the next change of context; returns it and how many bytes were read.
    fn step(self, text: &str, write: &mut dyn FnMut(&str)) -> Result<(Self, usize), HtmlError> {
        let all = text.len();
        let spaces = all - text.trim_start_matches(SPACES).len();
        let first = text[spaces..].chars().next();
        let mut take = |context: Self, length: usize| {
            write(&text[..length]);
            Ok((context, length))
        };
        match self {
            Self::Text => Ok(text_step(text, write)),
            Self::Only(element) => Ok(only_step(element, text, write)),
            Self::StyleSheet(css) => Ok(match only_step(HtmlElement::Style, text, write) {
                (Self::Only(_), length) => (Self::StyleSheet(css.after(text)), length),
                ended => ended,
            }),
            Self::Comment => Ok(match text.find("-->") {
                Some(end) => (Self::Text, end + 3),
                None => (self, all),
            }),
            Self::Tag(element) => match first {
                None => take(self, all),
                Some('>') => take(after_tag(element), spaces + 1),
                Some(_) => {
                    let length = name_length(&text[spaces..])?;
                    if length == 0 {
                        let excerpt = text[spaces..].chars().take(32).collect();
                        return Err(HtmlError::MalformedTag { excerpt });
                    }
                    let attribute = AttributeKind::named(element, &text[spaces..spaces + length]);
                    let is_over = spaces + length < all;
                    let context = if is_over { Self::AfterName } else { Self::AttributeName };
                    take(context(element, attribute), spaces + length)
                }
            },
            Self::AttributeName(element, attribute) => {
                let length = name_length(text)?;
                take(if length < all { Self::AfterName(element, attribute) } else { self }, length)
            }
            Self::AfterName(element, attribute) => match first {
                None => take(self, all),
                Some('=') => take(Self::BeforeValue(element, attribute), spaces + 1),
                Some(_) => take(Self::Tag(element), spaces),
            },
            Self::BeforeValue(element, attribute) => match first {
                None => take(self, all),
                Some('"') => take(Self::Value(element, attribute, QuoteStyle::Double), spaces + 1),
                Some('\'') => take(Self::Value(element, attribute, QuoteStyle::Single), spaces + 1),
                Some(_) => take(Self::Value(element, attribute, QuoteStyle::None), spaces),
            },
            Self::Value(element, attribute, quote) => {
                let end = match quote {
                    QuoteStyle::Double => text.find('"').map(|end| end + 1),
                    QuoteStyle::Single => text.find('\'').map(|end| end + 1),
                    QuoteStyle::None => text.find(|c| SPACES.contains(&c) || c == '>'),
                };
                match end {
                    Some(end) => take(Self::Tag(element), end),
                    None => take(Self::Value(element, attribute.after(text), quote), all),
                }
            }
        }
    }
}

/// Returns the context after a tag.
fn after_tag(element: HtmlElement) -> HtmlContext {
    match element {
        HtmlElement::Other | HtmlElement::Meta => HtmlContext::Text,
        HtmlElement::Style => HtmlContext::StyleSheet(CssContext::Value),
        only => HtmlContext::Only(only),
    }
}

/// Reads up to the next tag or comment. A `<` that begins neither is escaped.
fn text_step(text: &str, write: &mut dyn FnMut(&str)) -> (HtmlContext, usize) {
    let Some(start) = text.find('<') else {
        write(text);
        return (HtmlContext::Text, text.len());
    };
    write(&text[..start]);
    let tag = &text[start..];
    if tag.starts_with("<!--") {
        return (HtmlContext::Comment, start + 4);
    }
    let name = tag[1..].strip_prefix('/').unwrap_or(&tag[1..]);
    if name.starts_with(|c: char| c.is_ascii_alphabetic()) {
        let length = name.find(|c: char| !c.is_ascii_alphanumeric() && c != '-' && c != ':');
        let length = length.unwrap_or(name.len());
        let is_end = tag.starts_with("</");
        let element = if is_end { HtmlElement::Other } else { HtmlElement::named(&name[..length]) };
        let end = tag.len() - name.len() + length;
        write(&tag[..end]);
        return (HtmlContext::Tag(element), start + end);
    }
    let is_doctype = tag.get(..9).is_some_and(|tag| tag.eq_ignore_ascii_case("<!doctype"));
    write(if is_doctype { "<" } else { "&lt;" });
    (HtmlContext::Text, start + 1)
}

/// Reads up to the end of an element in which no tag but its own end counts.
fn only_step(element: HtmlElement, text: &str, write: &mut dyn FnMut(&str)) -> (HtmlContext, usize) {
    let is_end = |(at, _): &(usize, &str)| {
        let tag = &text[*at..];
        let end = element.end();
        let name = tag.get(..end.len()).is_some_and(|name| name.eq_ignore_ascii_case(end));
        name && tag[end.len()..].starts_with(['>', ' ', '\t', '\n', '\u{c}', '/'])
    };
    let end = text.match_indices('<').find(is_end).map_or(text.len(), |(at, _)| at);
    if matches!(element, HtmlElement::Title | HtmlElement::Textarea) {
        write(&text[..end].replace('<', "&lt;"));
    } else {
        write(&text[..end]);
    }
    if end == text.len() {
        return (HtmlContext::Only(element), end);
    }
    let length = element.end().len();
    write(&text[end..end + length]);
    (HtmlContext::Tag(HtmlElement::Other), end + length)
}

/// Returns the length of an attribute's name.
fn name_length(text: &str) -> Result<usize, HtmlError> {
    let end = text.find(|c| SPACES.contains(&c) || ['=', '>', '\'', '"', '<'].contains(&c));
    match end.map(|end| (end, &text[end..])) {
        Some((_, rest)) if rest.starts_with(['\'', '"', '<']) => {
            let excerpt = text.chars().take(32).collect();
            Err(HtmlError::AttributeName { character: rest[..1].to_owned(), excerpt })
        }
        Some((end, _)) => Ok(end),
        None => Ok(text.len()),
    }
}
