//! The strict grammar: names and values are words, or texts in double quotes with the escapes of Go.

use model::{MatchOp, go_literal};

use super::{AlertMatcher, is_reserved};
use crate::MatcherError;

/// Reads a list, in braces or not; one comma may end it.
pub(super) fn parse(text: &str) -> Result<Vec<AlertMatcher>, MatcherError> {
    let mut reader = MatcherReader { text, rest: text.trim_start() };
    let has_brace = reader.take("{");
    let mut matchers = Vec::new();
    while !reader.rest.is_empty() && !reader.rest.starts_with('}') {
        let name = reader.word("a label name")?;
        let op = reader.operator()?;
        let value = reader.word("a label value")?;
        matchers.push(AlertMatcher::compile(op, name, value)?);
        if !reader.take(",") {
            break;
        }
    }
    if has_brace && !reader.take("}") {
        return Err(reader.expected("a comma or close brace"));
    }
    if reader.rest.is_empty() { Ok(matchers) } else { Err(reader.expected("the end")) }
}

/// Parses from left to right; leading white space is already removed.
struct MatcherReader<'a> {
    text: &'a str,
    rest: &'a str,
}

impl<'a> MatcherReader<'a> {
    fn expected(&self, what: &'static str) -> MatcherError {
        let column = self.text[..self.text.len() - self.rest.len()].chars().count() + 1;
        MatcherError::Expected { text: self.text.to_owned(), what, column }
    }

    fn advance(&mut self, bytes: usize) -> &'a str {
        let (taken, rest) = self.rest.split_at(bytes);
        self.rest = rest.trim_start();
        taken
    }

    fn take(&mut self, sign: &str) -> bool {
        let is_next = self.rest.starts_with(sign);
        if is_next {
            self.advance(sign.len());
        }
        is_next
    }

    fn operator(&mut self) -> Result<MatchOp, MatcherError> {
        let operators = [
            ("=~", MatchOp::Regex),
            ("=", MatchOp::Equal),
            ("!=", MatchOp::NotEqual),
            ("!~", MatchOp::NotRegex),
        ];
        let found = operators.into_iter().find(|(sign, _)| self.take(sign));
        found.map(|(_, op)| op).ok_or_else(|| self.expected("an operator such as '=', '!=', '=~' or '!~'"))
    }

    fn word(&mut self, what: &'static str) -> Result<String, MatcherError> {
        if self.rest.starts_with('"') {
            let length =
                quoted_length(self.rest).ok_or_else(|| self.expected("a closing quote after this"))?;
            let unquoted = unquote(&self.rest[1..length - 1]);
            let unquoted = unquoted.ok_or_else(|| self.expected("a text with valid escapes"))?;
            self.advance(length);
            return Ok(unquoted);
        }
        let length = self.rest.find(is_reserved).unwrap_or(self.rest.len());
        if length == 0 { Err(self.expected(what)) } else { Ok(self.advance(length).to_owned()) }
    }
}

/// Returns how long a text is that begins with a quote, both quotes included.
fn quoted_length(text: &str) -> Option<usize> {
    let mut is_escaped = false;
    for (at, byte) in text.bytes().enumerate().skip(1) {
        match byte {
            _ if is_escaped => is_escaped = false,
            b'\\' => is_escaped = true,
            b'"' => return Some(at + 1),
            _ => {}
        }
    }
    None
}

/// Decodes what stands between the quotes. Returns `None` for a line break, an invalid escape, or a result that is not UTF-8.
fn unquote(body: &str) -> Option<String> {
    if body.contains('\n') {
        return None;
    }
    String::from_utf8(go_literal::unescape(body, '"').ok()?).ok()
}
