//! Text to tokens, one at a time, since the reading depends on what is open.
//!
//! Three modes: statements; inside braces, where every word is a label; in brackets up to the first number,
//! where only durations are allowed. What follows that number is read like a statement again, with other
//! meanings for words and colons. The lexer keeps the count of open parentheses, so an unclosed one is reported
//! at the end of the text. Linear time: no token is read twice.

use model::ErrorReason;
use model::go_literal::{UnicodeEscapes, quote_char, read_escape};

use super::FeatureGate;
use super::token::{Keyword, QueryToken, TokenKind};
use crate::ast::{BinaryOp, PositionRange};
use crate::error::ParseError;

#[derive(Clone, Copy, PartialEq, Eq)]
enum LexerMode {
    Statement,
    Braces,
    Duration,
}

/// Reads the tokens of a query.
pub(crate) struct QueryLexer<'a> {
    query: &'a str,
    bytes: &'a [u8],
    offset: usize,
    mode: LexerMode,
    parens: usize,
    in_brackets: bool,
    /// In brackets: a number, a duration or a keyword has been read, so a colon may follow.
    has_duration: bool,
    has_colon: bool,
    unquoted_utf8_names: FeatureGate,
}

impl<'a> QueryLexer<'a> {
    /// `unquoted_utf8_names`: whether names may hold letters of all scripts and, after the first character, dots.
    pub(crate) fn new(query: &'a str, unquoted_utf8_names: FeatureGate) -> Self {
        let bytes = query.as_bytes();
        Self {
            query,
            bytes,
            offset: 0,
            mode: LexerMode::Statement,
            parens: 0,
            in_brackets: false,
            has_duration: false,
            has_colon: false,
            unquoted_utf8_names,
        }
    }

    /// Reads the next token; [`TokenKind::End`] forever after the last.
    pub(crate) fn next(&mut self) -> Result<QueryToken, ParseError> {
        self.skip_space();
        let start = self.offset;
        let kind = match self.mode {
            LexerMode::Statement => self.statement()?,
            LexerMode::Braces => self.braces()?,
            LexerMode::Duration => self.duration()?,
        };
        Ok(QueryToken { kind, span: PositionRange { start: start as u32, end: self.offset as u32 } })
    }

    fn peek(&self) -> Option<u8> {
        self.bytes.get(self.offset).copied()
    }

    fn accept(&mut self, byte: u8) -> bool {
        let found = self.peek() == Some(byte);
        self.offset += usize::from(found);
        found
    }

    fn accept_while(&mut self, keep: impl Fn(u8) -> bool) -> usize {
        let start = self.offset;
        while self.peek().is_some_and(&keep) {
            self.offset += 1;
        }
        self.offset - start
    }

    fn fail<T>(&self, offset: usize, message: impl Into<ErrorReason>) -> Result<T, ParseError> {
        Err(ParseError::at(self.query, offset as u32, message))
    }

    /// Quotes the character at an offset like Go's `%q` of a rune.
    fn char_at(&self, offset: usize) -> String {
        // Go prints the replacement character for the end of the input.
        let c = self.query[offset..].chars().next().unwrap_or(char::REPLACEMENT_CHARACTER);
        quote_char(c, UnicodeEscapes::Unprintable)
    }

    fn skip_space(&mut self) {
        loop {
            self.accept_while(|byte| matches!(byte, b' ' | b'\t' | b'\n' | b'\r'));
            if self.mode == LexerMode::Duration || self.peek() != Some(b'#') {
                return;
            }
            self.accept_while(|byte| byte != b'\n');
        }
    }

    fn statement(&mut self) -> Result<TokenKind, ParseError> {
        let start = self.offset;
        let Some(byte) = self.peek() else {
            return match (self.parens, self.in_brackets) {
                (0, false) => Ok(TokenKind::End),
                (0, true) => self.fail(start, "unclosed left bracket"),
                _ => self.fail(start, "unclosed left parenthesis"),
            };
        };
        if let Some(kind) = self.open_or_close(byte)? {
            return Ok(kind);
        }
        if byte.is_ascii_digit()
            || (byte == b'.' && self.bytes.get(start + 1).is_some_and(u8::is_ascii_digit))
        {
            return self.number();
        }
        if byte == b':' || self.begins_name(byte) {
            return if self.in_brackets { self.bracket_word(byte) } else { Ok(self.word()) };
        }
        self.offset += 1;
        Ok(match byte {
            b',' => TokenKind::Comma,
            b'@' => TokenKind::At,
            b'"' | b'\'' => return self.string(byte),
            b'`' => return self.raw_string(),
            b'=' if self.accept(b'=') => TokenKind::Operator(BinaryOp::Equal),
            b'=' if self.peek() == Some(b'~') => {
                return self.fail(start, "unexpected character after '=': '~'");
            }
            b'=' => TokenKind::Assign,
            b'!' if self.accept(b'=') => TokenKind::Operator(BinaryOp::NotEqual),
            b'!' => {
                let after = self.char_at(self.offset);
                return self.fail(start, format!("unexpected character after '!': {after}"));
            }
            _ => match self.symbol(byte) {
                Some(op) => TokenKind::Operator(op),
                None => {
                    return self.fail(start, format!("unexpected character: {}", self.char_at(start)));
                }
            },
        })
    }

    fn open_or_close(&mut self, byte: u8) -> Result<Option<TokenKind>, ParseError> {
        let kind = match byte {
            b'(' => {
                self.parens += 1;
                TokenKind::LeftParen
            }
            // Report the position after the character, as Prometheus does.
            b')' if self.parens == 0 => {
                return self.fail(self.offset + 1, "unexpected right parenthesis ')'");
            }
            b')' => {
                self.parens -= 1;
                TokenKind::RightParen
            }
            b'{' => {
                self.mode = LexerMode::Braces;
                TokenKind::LeftBrace
            }
            b'[' if self.in_brackets => return self.fail(self.offset, "unexpected left bracket '['"),
            b'[' => {
                (self.mode, self.in_brackets) = (LexerMode::Duration, true);
                (self.has_duration, self.has_colon) = (false, false);
                TokenKind::LeftBracket
            }
            b']' if !self.in_brackets => {
                return self.fail(self.offset, "unexpected right bracket ']'");
            }
            b']' => {
                (self.mode, self.in_brackets) = (LexerMode::Statement, false);
                TokenKind::RightBracket
            }
            _ => return Ok(None),
        };
        self.offset += 1;
        Ok(Some(kind))
    }

    fn symbol(&mut self, byte: u8) -> Option<BinaryOp> {
        Some(match byte {
            b'+' => BinaryOp::Add,
            b'-' => BinaryOp::Sub,
            b'*' => BinaryOp::Mul,
            b'/' => BinaryOp::Div,
            b'%' => BinaryOp::Mod,
            b'^' => BinaryOp::Pow,
            b'<' if self.accept(b'=') => BinaryOp::LessEqual,
            b'<' if self.accept(b'/') => BinaryOp::TrimUpper,
            b'<' => BinaryOp::Less,
            b'>' if self.accept(b'=') => BinaryOp::GreaterEqual,
            b'>' if self.accept(b'/') => BinaryOp::TrimLower,
            b'>' => BinaryOp::Greater,
            _ => return None,
        })
    }

    fn word(&mut self) -> TokenKind {
        let start = self.offset;
        self.accept_name();
        while self.accept(b':') {
            self.accept_name();
        }
        let word = &self.query[start..self.offset];
        if word.contains(':') {
            return TokenKind::MetricIdentifier;
        }
        match Keyword::from_word(word) {
            Some(Keyword::Fill | Keyword::FillLeft | Keyword::FillRight)
                if !self.query[self.offset..]
                    .trim_start_matches([' ', '\t', '\n', '\r'])
                    .starts_with('(') =>
            {
                TokenKind::Identifier
            }
            Some(Keyword::Inf | Keyword::Nan) => TokenKind::Number,
            Some(keyword) => TokenKind::Keyword(keyword),
            None => TokenKind::Identifier,
        }
    }

    /// Reads a number, or a number with units. Only the syntax is checked here; values are checked later.
    fn number(&mut self) -> Result<TokenKind, ParseError> {
        let start = self.offset;
        if self.numeral() {
            return Ok(TokenKind::Number);
        }
        if self.units() {
            return Ok(TokenKind::Duration);
        }
        let text = model::labels::quote(&self.query[start..self.offset]);
        self.fail(start, format!("bad number or duration syntax: {text}"))
    }

    /// Reads digits, underscores, one dot and one exponent, in the orders that Prometheus accepts; returns
    /// whether they are a number as a whole.
    fn numeral(&mut self) -> bool {
        let hex = self.accept(b'0') && (self.accept(b'x') || self.accept(b'X'));
        let is_digit = |byte: u8| if hex { byte.is_ascii_hexdigit() } else { byte.is_ascii_digit() };
        if hex {
            self.accept(b'_');
        }
        self.accept(b'.');
        if self.peek().is_some_and(is_digit) {
            self.offset += 1;
        }
        let mut has_dot = false;
        let mut has_exponent = false;
        while let Some(byte) = self.peek() {
            let is_exponent = matches!(byte, b'e' | b'E');
            if !is_exponent && is_digit(byte) {
                self.accept_while(is_digit);
                continue;
            }
            if !is_exponent && !matches!(byte, b'.' | b'_') {
                break;
            }
            self.offset += 1;
            if byte == b'.' && has_dot || is_exponent && has_exponent {
                return false;
            }
            has_dot |= byte == b'.';
            has_exponent |= is_exponent;
            if is_exponent && !self.accept(b'+') {
                self.accept(b'-');
            }
            if !self.may_follow(byte) || byte == b'.' && hex {
                return false;
            }
        }
        !self.peek().is_some_and(is_word)
    }

    /// Returns whether the current character may follow a dot, an underscore or an exponent's letter; skips one
    /// that may not.
    fn may_follow(&mut self, byte: u8) -> bool {
        let wrong = match self.peek() {
            None => return byte == b'.',
            Some(next) if byte == b'.' => matches!(next, b'.' | b'_'),
            Some(next) => matches!(next, b'.' | b'_' | b'e' | b'E'),
        };
        self.offset += usize::from(wrong);
        !wrong
    }

    /// Reads the rest of a duration, from its first unit on; returns whether it is one.
    fn units(&mut self) -> bool {
        let mut first = true;
        loop {
            let unit = self.peek();
            let known = matches!(unit, Some(b's' | b'm' | b'h' | b'd' | b'w')) || first && unit == Some(b'y');
            if !known {
                return false;
            }
            self.offset += 1;
            // Bad units such as `hs` are refused when the duration is computed.
            self.accept(b's');
            first = false;
            if self.accept_while(|byte| byte.is_ascii_digit()) == 0 {
                break;
            }
        }
        let ends = !self.peek().is_some_and(is_word);
        self.offset += usize::from(!ends);
        ends
    }

    fn string(&mut self, quote: u8) -> Result<TokenKind, ParseError> {
        let start = self.offset - 1;
        loop {
            match self.peek() {
                Some(b'\\') => {
                    let escape = &self.query[self.offset + 1..];
                    let (_, rest) = read_escape(escape, char::from(quote)).map_err(|error| {
                        ParseError::at(self.query, start as u32, ErrorReason::from_cause(error))
                    })?;
                    self.offset = self.query.len() - rest.len();
                }
                None | Some(b'\n') => return self.fail(start, "unterminated quoted string"),
                Some(byte) => {
                    self.offset += 1;
                    if byte == quote {
                        return Ok(TokenKind::String);
                    }
                }
            }
        }
    }

    fn raw_string(&mut self) -> Result<TokenKind, ParseError> {
        let start = self.offset - 1;
        self.accept_while(|byte| byte != b'`');
        if self.accept(b'`') { Ok(TokenKind::String) } else { self.fail(start, "unterminated raw string") }
    }

    fn braces(&mut self) -> Result<TokenKind, ParseError> {
        let start = self.offset;
        let Some(byte) = self.peek() else {
            return self.fail(start, "unexpected end of input inside braces");
        };
        if self.begins_name(byte) {
            self.accept_name();
            return Ok(TokenKind::Identifier);
        }
        self.offset += 1;
        Ok(match byte {
            b',' => TokenKind::Comma,
            b'"' | b'\'' => return self.string(byte),
            b'`' => return self.raw_string(),
            b'=' if self.accept(b'~') => TokenKind::MatchRegex,
            b'=' => TokenKind::Assign,
            b'!' if self.accept(b'~') => TokenKind::MatchNotRegex,
            b'!' if self.accept(b'=') => TokenKind::Operator(BinaryOp::NotEqual),
            b'!' => {
                let after = self.char_at(self.offset);
                return self.fail(start, format!("unexpected character after '!' inside braces: {after}"));
            }
            b'{' => return self.fail(start, "unexpected left brace '{'"),
            b'}' => {
                self.mode = LexerMode::Statement;
                TokenKind::RightBrace
            }
            _ => {
                let found = self.char_at(start);
                return self.fail(start, format!("unexpected character inside braces: {found}"));
            }
        })
    }

    /// Reads the text in brackets up to the first number.
    fn duration(&mut self) -> Result<TokenKind, ParseError> {
        let start = self.offset;
        let Some(byte) = self.peek() else {
            return self.fail(start, "unexpected end of input in duration expression");
        };
        if byte.is_ascii_digit()
            || (byte == b'.' && self.bytes.get(start + 1).is_some_and(u8::is_ascii_digit))
        {
            (self.has_duration, self.mode) = (true, LexerMode::Statement);
            return self.number();
        }
        if let Some(word) = self.duration_keyword() {
            self.has_duration = true;
            return Ok(TokenKind::Keyword(word));
        }
        Ok(match byte {
            // Report the position after the character, as Prometheus does.
            b':' if !self.has_duration => {
                return self.fail(start + 1, "unexpected colon before duration in duration expression");
            }
            b':' if self.has_colon => {
                return self.fail(start + 1, "unexpected repeated colon in duration expression");
            }
            b':' => {
                self.has_colon = true;
                self.offset += 1;
                TokenKind::Colon
            }
            b',' => {
                self.offset += 1;
                TokenKind::Comma
            }
            b'+' | b'-' | b'*' | b'/' | b'%' | b'^' => {
                self.offset += 1;
                TokenKind::Operator(self.symbol(byte).expect("these are operators"))
            }
            b'(' | b')' | b']' => self.open_or_close(byte)?.expect("these open or close"),
            _ => {
                let found = self.char_at(start);
                return self.fail(start, format!("unexpected character in duration expression: {found}"));
            }
        })
    }

    /// Reads a colon or a word in brackets, after the first number.
    fn bracket_word(&mut self, byte: u8) -> Result<TokenKind, ParseError> {
        let start = self.offset;
        if byte == b':' {
            if self.has_colon {
                return self.fail(start, "unexpected colon ':'");
            }
            self.has_colon = true;
            self.offset += 1;
            return Ok(TokenKind::Colon);
        }
        match self.duration_keyword() {
            Some(word) => Ok(TokenKind::Keyword(word)),
            None => self.fail(start, format!("unexpected character: {}, expected ':'", self.char_at(start))),
        }
    }

    /// Reads a word that stands for a duration, if there is one.
    fn duration_keyword(&mut self) -> Option<Keyword> {
        let rest = &self.query[self.offset..];
        let end = rest.find(|c: char| !(c.is_ascii_alphabetic() || c == '_')).unwrap_or(rest.len());
        let word = Keyword::from_word(&rest[..end]).filter(|word| {
            matches!(word, Keyword::Step | Keyword::Range | Keyword::MinOf | Keyword::MaxOf)
        })?;
        self.offset += end;
        Some(word)
    }

    /// Returns whether a name begins at the current character, given its first byte.
    fn begins_name(&self, byte: u8) -> bool {
        byte.is_ascii_alphabetic() || byte == b'_' || self.letter().is_some()
    }

    /// Returns the length of the current character when it is a letter beyond ASCII that is allowed in a name.
    fn letter(&self) -> Option<usize> {
        if self.unquoted_utf8_names == FeatureGate::Closed || self.peek()?.is_ascii() {
            return None;
        }
        self.query[self.offset..].chars().next().filter(|c| model::is_letter(*c)).map(char::len_utf8)
    }

    /// Reads the rest of a name, up to a colon.
    fn accept_name(&mut self) {
        let dots = self.unquoted_utf8_names == FeatureGate::Open;
        loop {
            self.accept_while(|byte| is_word(byte) || dots && byte == b'.');
            match self.letter() {
                Some(length) => self.offset += length,
                None => return,
            }
        }
    }
}

fn is_word(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || byte == b'_'
}
