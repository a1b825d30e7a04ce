//! Cuts a template into tokens, and trims the text next to `{{- ` and ` -}}`.

use model::is_letter_or_digit;

use crate::format::{code_point, quote};

const OPEN: &str = "{{";
const CLOSE: &str = "}}";
/// The characters that trim markers remove and that separate arguments.
const SPACES: [char; 4] = [' ', '\t', '\r', '\n'];

/// The kind of a token.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum TokenKind {
    /// Text between actions.
    Text,
    Open,
    Close,
    /// `if`, `range`, `nil`, `.` and the like.
    Keyword,
    Identifier,
    /// A name after a dot, with the dot.
    Field,
    /// A name after a dollar sign, with the sign.
    Variable,
    Bool,
    Number,
    /// A character in single quotes.
    Character,
    String,
    RawString,
    /// `=` gives a variable another value.
    Assign,
    /// `:=` declares a variable.
    Declare,
    Pipe,
    OpenParen,
    CloseParen,
    /// Any other sign, such as a comma.
    Sign,
    End,
    /// A lexical error, with its reason.
    Error(String),
}

/// A piece of the template.
#[derive(Clone, Debug)]
pub(super) struct TemplateToken<'t> {
    pub(super) kind: TokenKind,
    pub(super) text: &'t str,
    pub(super) at: usize,
    pub(super) after_space: bool,
}

impl TemplateToken<'_> {
    pub(super) fn is_keyword(&self, word: &str) -> bool {
        self.kind == TokenKind::Keyword && self.text == word
    }

    /// Returns how messages name the token.
    pub(super) fn describe(&self) -> String {
        match &self.kind {
            TokenKind::End => "EOF".to_owned(),
            TokenKind::Error(cause) => cause.clone(),
            TokenKind::Keyword => format!("<{}>", self.text),
            _ if self.text.len() > 10 => {
                format!("{}...", quote(&self.text.chars().take(10).collect::<String>()))
            }
            _ => quote(self.text),
        }
    }
}

/// Reads tokens one by one.
pub(super) struct TemplateLexer<'t> {
    text: &'t str,
    at: usize,
    is_inside: bool,
    open_parens: usize,
}

impl<'t> TemplateLexer<'t> {
    pub(super) fn new(text: &'t str) -> Self {
        Self { text, at: 0, is_inside: false, open_parens: 0 }
    }

    fn rest(&self) -> &'t str {
        &self.text[self.at..]
    }

    /// Consumes this many bytes as a token.
    fn take(&mut self, kind: TokenKind, length: usize) -> TemplateToken<'t> {
        let at = self.at;
        self.at += length;
        TemplateToken { kind, text: &self.text[at..self.at], at, after_space: false }
    }

    fn error(&self, cause: impl Into<String>) -> TemplateToken<'t> {
        TemplateToken { kind: TokenKind::Error(cause.into()), text: "", at: self.at, after_space: false }
    }

    pub(super) fn next(&mut self) -> TemplateToken<'t> {
        if self.is_inside {
            let start = self.at;
            self.skip_spaces();
            let after_space = self.at > start;
            TemplateToken { after_space, ..self.inside(after_space) }
        } else {
            self.outside()
        }
    }

    fn skip_spaces(&mut self) {
        self.at = self.text.len() - self.rest().trim_start_matches(SPACES).len();
    }

    fn outside(&mut self) -> TemplateToken<'t> {
        loop {
            let Some(length) = self.rest().find(OPEN) else {
                let kind = TokenKind::Text;
                let length = self.rest().len();
                return self.take(if length == 0 { TokenKind::End } else { kind }, length);
            };
            let after = &self.rest()[length + OPEN.len()..];
            let trims = after.strip_prefix('-').is_some_and(|after| after.starts_with(SPACES));
            if length > 0 {
                let text = &self.rest()[..length];
                let kept = if trims { text.trim_end_matches(SPACES).len() } else { length };
                let token = self.take(TokenKind::Text, kept);
                self.at += length - kept;
                if kept > 0 {
                    return token;
                }
            }
            let marker = if trims { 2 } else { 0 };
            if !after[marker..].starts_with("/*") {
                self.is_inside = true;
                self.open_parens = 0;
                let token = self.take(TokenKind::Open, OPEN.len());
                self.at += marker;
                return token;
            }
            if let Err(cause) = self.skip_comment(OPEN.len() + marker) {
                return self.error(cause);
            }
        }
    }

    /// Skips a comment, whose `/*` is this many bytes ahead, and the end of its action.
    fn skip_comment(&mut self, ahead: usize) -> Result<(), &'static str> {
        let body = &self.rest()[ahead + 2..];
        let length = body.find("*/").ok_or("unclosed comment")?;
        let after = &body[length + 2..];
        let trimmed = after.strip_prefix(SPACES).and_then(|after| after.strip_prefix('-'));
        let rest = match trimmed.and_then(|after| after.strip_prefix(CLOSE)) {
            Some(rest) => rest.trim_start_matches(SPACES),
            None => after.strip_prefix(CLOSE).ok_or("comment ends before closing delimiter")?,
        };
        self.at = self.text.len() - rest.len();
        Ok(())
    }

    fn inside(&mut self, after_space: bool) -> TemplateToken<'t> {
        let rest = self.rest();
        let trims = after_space && rest.strip_prefix('-').is_some_and(|rest| rest.starts_with(CLOSE));
        if trims || rest.starts_with(CLOSE) {
            return self.close(trims);
        }
        let mut chars = rest.chars();
        let Some(first) = chars.next() else { return self.error("unclosed action") };
        match first {
            '=' => self.take(TokenKind::Assign, 1),
            ':' if rest.starts_with(":=") => self.take(TokenKind::Declare, 2),
            ':' => self.error("expected :="),
            '|' => self.take(TokenKind::Pipe, 1),
            '"' => self.quoted('"', TokenKind::String, "unterminated quoted string"),
            '\'' => self.quoted('\'', TokenKind::Character, "unterminated character constant"),
            '`' => match rest[1..].find('`') {
                Some(length) => self.take(TokenKind::RawString, length + 2),
                None => self.error("unterminated raw quoted string"),
            },
            '$' => self.name(TokenKind::Variable, 1),
            '.' if !chars.next().is_some_and(|next| next.is_ascii_digit()) => self.name(TokenKind::Field, 1),
            '.' | '+' | '-' | '0'..='9' => self.number(),
            '(' => {
                self.open_parens += 1;
                self.take(TokenKind::OpenParen, 1)
            }
            ')' if self.open_parens == 0 => self.error("unexpected right paren"),
            ')' => {
                self.open_parens -= 1;
                self.take(TokenKind::CloseParen, 1)
            }
            _ if is_alphanumeric(first) => self.name(TokenKind::Identifier, 0),
            ' '..='~' => self.take(TokenKind::Sign, 1),
            _ => self.error(format!("unrecognized character in action: {}", code_point(first))),
        }
    }

    fn close(&mut self, trims: bool) -> TemplateToken<'t> {
        if self.open_parens > 0 {
            return self.error("unclosed left paren");
        }
        self.is_inside = false;
        if trims {
            self.at += 1;
        }
        let token = self.take(TokenKind::Close, CLOSE.len());
        if trims {
            self.skip_spaces();
        }
        token
    }

    /// Consumes a name after a sign of this many bytes; a dot or dollar sign may stand alone.
    fn name(&mut self, kind: TokenKind, sign: usize) -> TemplateToken<'t> {
        let rest = self.rest();
        let length = rest[sign..].find(|c| !is_alphanumeric(c)).map_or(rest.len(), |length| sign + length);
        let after = &rest[length..];
        let ends = after.is_empty()
            || after.starts_with(SPACES)
            || after.starts_with(['.', ',', '|', ':', ')', '('])
            || after.starts_with(CLOSE);
        if !ends {
            let next = after.chars().next().expect("the rest is not empty");
            self.at += length;
            return self.error(format!("bad character {}", code_point(next)));
        }
        let kind = match (&kind, &rest[..length]) {
            (TokenKind::Field, ".") => TokenKind::Keyword,
            (
                TokenKind::Identifier,
                "block" | "break" | "continue" | "define" | "else" | "end" | "if" | "nil" | "range"
                | "template" | "with",
            ) => TokenKind::Keyword,
            (TokenKind::Identifier, "true" | "false") => TokenKind::Bool,
            _ => kind,
        };
        self.take(kind, length)
    }

    fn quoted(&mut self, quote: char, kind: TokenKind, unterminated: &str) -> TemplateToken<'t> {
        let mut is_escaped = false;
        for (length, c) in self.rest().char_indices().skip(1) {
            if c == '\n' {
                break;
            }
            if c == quote && !is_escaped {
                return self.take(kind, length + 1);
            }
            is_escaped = c == '\\' && !is_escaped;
        }
        self.error(unterminated)
    }

    fn number(&mut self) -> TemplateToken<'t> {
        let rest = self.rest();
        let length = number_length(rest);
        let after = rest[length..].chars().next();
        if after.is_some_and(|c| is_alphanumeric(c) || c == '+' || c == '-') {
            let end = rest.find(|c| !is_alphanumeric(c) && !['+', '-', '.'].contains(&c));
            return self.error(format!("bad number syntax: {}", quote(&rest[..end.unwrap_or(rest.len())])));
        }
        self.take(TokenKind::Number, length)
    }
}

/// Returns how far a text looks like a number; whether it is one is seen when its value is read.
fn number_length(text: &str) -> usize {
    let mut rest = text.strip_prefix(['+', '-']).unwrap_or(text);
    let (digits, exponent): (&str, &[char]) = match rest.get(..2).map(str::to_ascii_lowercase).as_deref() {
        Some("0x") => ("0123456789abcdefABCDEF_", &['p', 'P']),
        Some("0o") => ("01234567_", &[]),
        Some("0b") => ("01_", &[]),
        _ => ("0123456789_", &['e', 'E']),
    };
    if digits.len() != 11 {
        rest = &rest[2..];
    }
    let skip = |text: &str, digits: &str| text.len() - text.trim_start_matches(|c| digits.contains(c)).len();
    rest = &rest[skip(rest, digits)..];
    if let Some(fraction) = rest.strip_prefix('.') {
        rest = &fraction[skip(fraction, digits)..];
    }
    if let Some(after) = rest.strip_prefix(exponent) {
        let after = after.strip_prefix(['+', '-']).unwrap_or(after);
        rest = &after[skip(after, "0123456789_")..];
    }
    text.len() - rest.len()
}

fn is_alphanumeric(c: char) -> bool {
    c == '_' || is_letter_or_digit(c)
}
