//! The lexer of the classic text format, versions 0.0.4 and 1.0.0 (Prometheus `model/textparse/promlex.l`).
//!
//! Spaces and tabs are allowed between all tokens; a line break is added after the last line.

use super::lexer::{LexerCursor, LexerState, QuotedText, TextToken};

/// Reads the next token.
pub(crate) fn lex(cursor: &mut LexerCursor<'_>) -> TextToken {
    // A metadata text keeps the space before it.
    if cursor.state != LexerState::MetaText {
        cursor.take_while(is_blank);
    }
    cursor.start = cursor.at;
    let Some(byte) = cursor.peek() else { return TextToken::Eof };
    match (cursor.state, byte) {
        (LexerState::Init | LexerState::Timestamp, b'\n') => {
            cursor.one(TextToken::Linebreak, LexerState::Init)
        }
        (LexerState::Init, b'#') => comment(cursor),
        (LexerState::Init, 0) => cursor.one(TextToken::Eof, LexerState::Init),
        (LexerState::Init | LexerState::Value, b'{') => cursor.one(TextToken::BraceOpen, LexerState::Labels),
        (LexerState::Init, _) => cursor.name(TextToken::MetricName, LexerState::Value),
        (LexerState::MetaName, b'"') => {
            cursor.quoted(QuotedText::AnyLines, TextToken::MetricName, LexerState::MetaText)
        }
        (LexerState::MetaName, _) => cursor.name(TextToken::MetricName, LexerState::MetaText),
        (LexerState::MetaText, _) => {
            // A zero byte ends a name, and is a part of the text after it.
            if byte != 0 {
                cursor.skip_line();
            }
            cursor.state = LexerState::Init;
            TextToken::Text
        }
        (LexerState::Labels, b'"') => {
            cursor.quoted(QuotedText::AnyLines, TextToken::QuotedString, LexerState::Labels)
        }
        (LexerState::Labels, b'}') => cursor.one(TextToken::BraceClose, LexerState::Value),
        (LexerState::Labels, b'=') => cursor.one(TextToken::Equal, LexerState::LabelValue),
        (LexerState::Labels, b',') => cursor.one(TextToken::Comma, LexerState::Labels),
        (LexerState::Labels, _) => cursor.name(TextToken::LabelName, LexerState::Labels),
        (LexerState::LabelValue, _) => {
            cursor.quoted(QuotedText::AnyLines, TextToken::LabelValue, LexerState::Labels)
        }
        (LexerState::Value, _) => value(cursor),
        (LexerState::Timestamp, _) => timestamp(cursor),
        (LexerState::Exemplar | LexerState::ExemplarValue | LexerState::ExemplarTimestamp, _) => {
            TextToken::Invalid
        }
    }
}

fn is_blank(byte: u8) -> bool {
    byte == b' ' || byte == b'\t'
}

/// Reads a number sign and what follows: metadata only with a blank between, everything else is a comment.
fn comment(cursor: &mut LexerCursor<'_>) -> TextToken {
    cursor.at += 1;
    let blanks = cursor.take_while(is_blank);
    for (word, token) in [(&b"HELP"[..], TextToken::Help), (b"TYPE", TextToken::Type)] {
        let after = cursor.rest().strip_prefix(word).and_then(<[u8]>::first);
        if blanks > 0 && after.copied().is_some_and(is_blank) {
            cursor.at += word.len();
            cursor.take_while(is_blank);
            cursor.state = LexerState::MetaName;
            return token;
        }
    }
    cursor.skip_line();
    TextToken::Comment
}

fn value(cursor: &mut LexerCursor<'_>) -> TextToken {
    match cursor.take_while(|b| !matches!(b, b'{' | b' ' | b'\t' | b'\n' | 0)) {
        0 => TextToken::Invalid,
        _ => {
            cursor.state = LexerState::Timestamp;
            TextToken::Value
        }
    }
}

fn timestamp(cursor: &mut LexerCursor<'_>) -> TextToken {
    if cursor.peek() == Some(b'-') {
        cursor.at += 1;
    }
    match cursor.take_while(|b| b.is_ascii_digit()) {
        0 => TextToken::Invalid,
        _ => TextToken::Timestamp,
    }
}
