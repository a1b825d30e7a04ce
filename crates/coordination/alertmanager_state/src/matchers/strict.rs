//! The strict grammar: names and values are words, or texts in double quotes with the escapes of Go.

use model::MatchOp;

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

/// Undoes the escapes of Go's `strconv.Quote`; `None` for others, and for a result that is not UTF-8.
fn unquote(text: &str) -> Option<String> {
    let mut bytes = Vec::with_capacity(text.len());
    let mut rest = text;
    while let Some(c) = rest.chars().next() {
        rest = &rest[c.len_utf8()..];
        if c == '\n' {
            return None;
        }
        if c != '\\' {
            bytes.extend_from_slice(c.encode_utf8(&mut [0; 4]).as_bytes());
            continue;
        }
        let escape = rest.chars().next()?;
        let (digits, radix) = match escape {
            'x' => (2, 16),
            'u' => (4, 16),
            'U' => (8, 16),
            '0'..='7' => (3, 8),
            _ => (0, 0),
        };
        let start = usize::from(radix == 16);
        if radix != 0 {
            let code = rest.get(start..start + digits).filter(|code| !code.starts_with('+'))?;
            let code = u32::from_str_radix(code, radix).ok()?;
            rest = &rest[start + digits..];
            match escape {
                'u' | 'U' => {
                    bytes.extend_from_slice(char::from_u32(code)?.encode_utf8(&mut [0; 4]).as_bytes())
                }
                _ => bytes.push(u8::try_from(code).ok()?),
            }
            continue;
        }
        bytes.push(match escape {
            'a' => 7,
            'b' => 8,
            'f' => 12,
            'n' => b'\n',
            'r' => b'\r',
            't' => b'\t',
            'v' => 11,
            '\\' | '"' => escape as u8,
            _ => return None,
        });
        rest = &rest[1..];
    }
    String::from_utf8(bytes).ok()
}
