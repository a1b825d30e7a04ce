//! Code that the lexers of both formats share: a cursor over the body, tokens, and the patterns of names and quoted
//! texts.
//!
//! Tokens and positions follow Prometheus's generated lexers, since its error messages print them: a token that
//! cannot be completed ends at the first byte that does not fit.

use std::borrow::Cow;

use model::{ErrorCause, ErrorReason};

use super::{ByteSpan, unescape};
use crate::error::{ParseError, ParsePosition};
use crate::quote::{DISPLAYED_BYTES_MAX, quote};

/// The kinds of token, with the names that error messages use.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum TextToken {
    Invalid,
    Eof,
    Linebreak,
    Help,
    Type,
    Unit,
    EofWord,
    Text,
    Comment,
    MetricName,
    QuotedString,
    BraceOpen,
    BraceClose,
    LabelName,
    LabelValue,
    Comma,
    Equal,
    Timestamp,
    Value,
}

impl TextToken {
    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Invalid => "INVALID",
            Self::Eof => "EOF",
            Self::Linebreak => "LINEBREAK",
            Self::Help => "HELP",
            Self::Type => "TYPE",
            Self::Unit => "UNIT",
            Self::EofWord => "EOFWORD",
            Self::Text => "TEXT",
            Self::Comment => "COMMENT",
            Self::MetricName => "MNAME",
            Self::QuotedString => "QSTRING",
            Self::BraceOpen => "BOPEN",
            Self::BraceClose => "BCLOSE",
            Self::LabelName => "LNAME",
            Self::LabelValue => "LVALUE",
            Self::Comma => "COMMA",
            Self::Equal => "EQUAL",
            Self::Timestamp => "TIMESTAMP",
            Self::Value => "VALUE",
        }
    }
}

/// Position within a line, which determines the possible tokens.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum LexerState {
    Init,
    MetaName,
    MetaText,
    Labels,
    LabelValue,
    Value,
    Timestamp,
    Exemplar,
    ExemplarValue,
    ExemplarTimestamp,
}

/// A cursor over the body, with an added line break at the end if the format needs one.
#[derive(Clone, Debug)]
pub(super) struct LexerCursor<'a> {
    pub(super) bytes: &'a [u8],
    /// How many bytes there are, the added line break included.
    end: usize,
    /// Where the entry begins that is being read.
    pub(super) entry: usize,
    /// Where the last token begins.
    pub(super) start: usize,
    /// Where the next token begins; the last token's end.
    pub(super) at: usize,
    pub(super) state: LexerState,
}

/// Which quoted texts are allowed at a position.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum QuotedText {
    AnyLines,
    OneLine,
}

impl<'a> LexerCursor<'a> {
    pub(super) fn new(bytes: &'a [u8], added_linebreak: usize) -> Self {
        Self { bytes, end: bytes.len() + added_linebreak, entry: 0, start: 0, at: 0, state: LexerState::Init }
    }

    /// Returns the byte at the cursor, `None` at the end.
    pub(super) fn peek(&self) -> Option<u8> {
        match self.bytes.get(self.at) {
            None if self.at < self.end => Some(b'\n'),
            byte => byte.copied(),
        }
    }

    /// Returns the bytes from the cursor on, without an added line break.
    pub(super) fn rest(&self) -> &'a [u8] {
        self.bytes.get(self.at..).unwrap_or_default()
    }

    /// Returns the bytes of the last token.
    pub(super) fn token(&self) -> &'a [u8] {
        self.slice(self.start, self.at)
    }

    /// Returns the bytes of a range, without an added line break.
    pub(super) fn slice(&self, start: usize, end: usize) -> &'a [u8] {
        let end = end.min(self.bytes.len());
        &self.bytes[start.min(end)..end]
    }

    /// Returns a name or a value, its escapes undone.
    pub(super) fn unescaped(&self, span: ByteSpan) -> Cow<'a, str> {
        let text = std::str::from_utf8(self.slice(span.start, span.end));
        unescape(text.expect("names and values are checked when they are read"), "\\n\"")
    }

    /// Ends a token of one byte.
    pub(super) fn one(&mut self, token: TextToken, state: LexerState) -> TextToken {
        self.at += 1;
        self.state = state;
        token
    }

    /// Consumes bytes while they belong to a class; returns how many.
    pub(super) fn take_while(&mut self, class: impl Fn(u8) -> bool) -> usize {
        let length = self.rest().iter().position(|b| !class(*b)).unwrap_or(self.rest().len());
        self.at += length;
        length
    }

    /// Moves to the next line break or the end.
    pub(super) fn skip_line(&mut self) {
        self.at += memchr::memchr(b'\n', self.rest()).unwrap_or(self.rest().len());
    }

    /// Consumes a metric's or, without the colon, a label's name.
    pub(super) fn name(&mut self, token: TextToken, state: LexerState) -> TextToken {
        let colon = token == TextToken::MetricName;
        let letter = |b: u8| b.is_ascii_alphabetic() || b == b'_' || (colon && b == b':');
        if !self.peek().is_some_and(letter) {
            return TextToken::Invalid;
        }
        self.take_while(|b| letter(b) || b.is_ascii_digit());
        self.state = state;
        token
    }

    /// Consumes a text in double quotes with backslash escapes; the cursor is on the opening quote or it is invalid.
    pub(super) fn quoted(&mut self, quoted: QuotedText, token: TextToken, state: LexerState) -> TextToken {
        if self.peek() != Some(b'"') {
            return TextToken::Invalid;
        }
        self.at += 1;
        loop {
            let rest = self.rest();
            let found = match quoted {
                QuotedText::AnyLines => memchr::memchr2(b'"', b'\\', rest),
                QuotedText::OneLine => memchr::memchr3(b'"', b'\\', b'\n', rest),
            };
            let Some(found) = found else {
                self.at = if quoted == QuotedText::AnyLines { self.end } else { self.bytes.len() };
                return TextToken::Invalid;
            };
            self.at += found;
            match rest[found] {
                b'"' => return self.one(token, state),
                b'\\' => self.at += 1,
                _ => return TextToken::Invalid,
            }
            match self.peek() {
                None | Some(b'\n') => return TextToken::Invalid,
                Some(_) => self.at += 1,
            }
        }
    }

    /// Creates the error for a token that was not expected.
    pub(super) fn unexpected(&self, expected: &str, got: TextToken) -> ParseError {
        let end = self.end.min(self.at + 1);
        let token = self.printed(self.start, end);
        let entry = self.printed(self.entry, end);
        self.error(format!(
            "{expected}, got {token} ({}) while parsing: {entry}",
            quote(got.name().as_bytes())
        ))
    }

    /// Creates an error that shows what was read of the entry.
    pub(super) fn while_parsing(&self, cause: impl Into<ErrorCause>) -> ParseError {
        let cause: ErrorCause = cause.into();
        let text = format!("{cause} while parsing: {}", self.printed(self.entry, self.at));
        self.error(ErrorReason::new(text, cause))
    }

    /// Creates an error at the line of the entry.
    pub(super) fn error(&self, message: impl Into<ErrorReason>) -> ParseError {
        let before = &self.bytes[..self.entry.min(self.bytes.len())];
        ParseError {
            position: ParsePosition::Line(memchr::memchr_iter(b'\n', before).count() as u64 + 1),
            message: message.into(),
        }
    }

    fn printed(&self, start: usize, end: usize) -> String {
        let displayed = self.slice(start, end);
        if displayed.len() > DISPLAYED_BYTES_MAX {
            return quote(displayed);
        }
        let mut displayed = displayed.to_vec();
        if end > self.bytes.len() {
            displayed.push(b'\n');
        }
        quote(&displayed)
    }
}

/// Returns the first name that repeats an earlier one.
pub(super) fn first_repeated<'a>(names: impl Iterator<Item = Cow<'a, str>>) -> Option<String> {
    let names: Vec<_> = names.collect();
    let repeated = (1..names.len()).find(|i| names[..*i].contains(&names[*i]))?;
    Some(names[repeated].to_string())
}
