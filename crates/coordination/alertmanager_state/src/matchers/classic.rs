//! The lenient grammar: a classic label name, an operator, and whatever follows, in quotes or not.

use model::MatchOp;

use super::AlertMatcher;
use crate::MatcherError;

/// Reads a list. Commas within quotes do not end a matcher.
pub(super) fn parse_all(text: &str) -> Result<Vec<AlertMatcher>, MatcherError> {
    let text = text.strip_prefix('{').unwrap_or(text);
    let text = text.strip_suffix('}').unwrap_or(text);
    let mut parts = Vec::new();
    let mut start = 0;
    let mut is_quoted = false;
    let mut is_escaped = false;
    for (at, c) in text.char_indices() {
        match c {
            ',' if !is_quoted => {
                parts.push(&text[start..at]);
                start = at + 1;
            }
            '"' if !is_escaped => is_quoted = !is_quoted,
            '\\' => {
                is_escaped = !is_escaped;
                continue;
            }
            _ => {}
        }
        is_escaped = false;
    }
    if !text[start..].trim().is_empty() {
        parts.push(text[start..].trim());
    }
    parts.into_iter().map(parse).collect()
}

/// Reads one matcher.
pub(super) fn parse(text: &str) -> Result<AlertMatcher, MatcherError> {
    let make_error = || MatcherError::Format(text.to_owned());
    let rest = text.trim_start();
    let is_of_name = |(at, c): (usize, char)| {
        c.is_ascii_alphabetic() || c == '_' || c == ':' || (at > 0 && c.is_ascii_digit())
    };
    let end = rest.char_indices().find(|item| !is_of_name(*item)).map_or(rest.len(), |(at, _)| at);
    let (name, rest) = rest.split_at(end);
    let operators =
        [("=~", MatchOp::Regex), ("=", MatchOp::Equal), ("!=", MatchOp::NotEqual), ("!~", MatchOp::NotRegex)];
    let after = |(sign, op): (&str, MatchOp)| Some((rest.trim_start().strip_prefix(sign)?, op));
    let (value, op) =
        operators.into_iter().find_map(after).filter(|_| !name.is_empty()).ok_or_else(make_error)?;
    Ok(AlertMatcher::compile(op, name.to_owned(), unescape(value.trim())?)?)
}

/// Takes off the quotes. `\"`, `\n` and `\\` are escapes, any other backslash stands for itself.
fn unescape(raw: &str) -> Result<String, MatcherError> {
    let error = || MatcherError::UnescapedQuote(raw.to_owned());
    let (quoted, is_quoted) = raw.strip_prefix('"').map_or((raw, false), |rest| (rest, true));
    let mut value = String::new();
    let mut is_closed = !is_quoted;
    let mut rest = quoted.chars();
    while let Some(c) = rest.next() {
        match c {
            '\\' => match rest.next() {
                Some('n') => value.push('\n'),
                Some(c @ ('"' | '\\')) => value.push(c),
                other => value.extend(std::iter::once('\\').chain(other)),
            },
            '"' if is_quoted && rest.as_str().is_empty() => is_closed = true,
            '"' => return Err(error()),
            c => value.push(c),
        }
    }
    if is_closed { Ok(value) } else { Err(error()) }
}
