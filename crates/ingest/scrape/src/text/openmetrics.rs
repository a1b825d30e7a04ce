//! The lexer of OpenMetrics 0.0.1 and 1.0.0 (Prometheus `model/textparse/openmetricslex.l`).
//!
//! One space comes before values and nowhere else, and belongs to the token after it.

use super::lexer::{LexerCursor, LexerState, QuotedText, TextToken};

/// Reads the next token.
pub(crate) fn lex(cursor: &mut LexerCursor<'_>) -> TextToken {
    // At the end the last token stays the one that messages show.
    let Some(byte) = cursor.peek() else { return TextToken::Eof };
    cursor.start = cursor.at;
    match (cursor.state, byte) {
        (LexerState::Init, b'#') => comment(cursor),
        (LexerState::Init | LexerState::Value, b'{') => cursor.one(TextToken::BraceOpen, LexerState::Labels),
        (LexerState::Init, _) => cursor.name(TextToken::MetricName, LexerState::Value),
        (LexerState::MetaName, b'"') => {
            cursor.quoted(QuotedText::AnyLines, TextToken::MetricName, LexerState::MetaText)
        }
        (LexerState::MetaName, _) => cursor.name(TextToken::MetricName, LexerState::MetaText),
        (LexerState::MetaText, _) => meta_text(cursor),
        (LexerState::Labels, b'"') => {
            cursor.quoted(QuotedText::AnyLines, TextToken::QuotedString, LexerState::Labels)
        }
        (LexerState::Exemplar, b'"') => {
            cursor.quoted(QuotedText::OneLine, TextToken::QuotedString, LexerState::Exemplar)
        }
        (LexerState::Labels, b'}') => cursor.one(TextToken::BraceClose, LexerState::Value),
        (LexerState::Labels, b'=') => cursor.one(TextToken::Equal, LexerState::LabelValue),
        (LexerState::Exemplar, b'}') => cursor.one(TextToken::BraceClose, LexerState::ExemplarValue),
        (LexerState::Exemplar, b'=') => cursor.one(TextToken::Equal, LexerState::ExemplarValue),
        (LexerState::Labels | LexerState::Exemplar, b',') => cursor.one(TextToken::Comma, cursor.state),
        (LexerState::Labels | LexerState::Exemplar, _) => cursor.name(TextToken::LabelName, cursor.state),
        (LexerState::LabelValue, _) => {
            cursor.quoted(QuotedText::OneLine, TextToken::LabelValue, LexerState::Labels)
        }
        (LexerState::Value, _) => spaced(cursor, TextToken::Value, LexerState::Timestamp),
        (LexerState::ExemplarValue, b'"') => {
            cursor.quoted(QuotedText::OneLine, TextToken::LabelValue, LexerState::Exemplar)
        }
        (LexerState::ExemplarValue, _) => spaced(cursor, TextToken::Value, LexerState::ExemplarTimestamp),
        (LexerState::Timestamp | LexerState::ExemplarTimestamp, b'\n') => {
            cursor.one(TextToken::Linebreak, LexerState::Init)
        }
        (LexerState::Timestamp, _) if cursor.rest().starts_with(b" # {") => {
            cursor.at += 4;
            cursor.state = LexerState::Exemplar;
            TextToken::Comment
        }
        (LexerState::Timestamp | LexerState::ExemplarTimestamp, _) => {
            spaced(cursor, TextToken::Timestamp, cursor.state)
        }
    }
}

/// Reads a number sign, one space and a word; the format has no free-form comments.
fn comment(cursor: &mut LexerCursor<'_>) -> TextToken {
    const WORDS: [(&[u8], TextToken, LexerState); 4] = [
        (b"# HELP ", TextToken::Help, LexerState::MetaName),
        (b"# TYPE ", TextToken::Type, LexerState::MetaName),
        (b"# UNIT ", TextToken::Unit, LexerState::MetaName),
        (b"# EOF", TextToken::EofWord, LexerState::Init),
    ];
    let rest = cursor.rest();
    for (word, token, state) in WORDS {
        if rest.starts_with(word) {
            cursor.at += word.len();
            cursor.at += usize::from(token == TextToken::EofWord && cursor.peek() == Some(b'\n'));
            cursor.state = state;
            return token;
        }
    }
    // The token ends where no keyword matches any more.
    let fits = |word: &[u8]| word.iter().zip(rest).take_while(|(a, b)| a == b).count();
    cursor.at += WORDS.iter().map(|(word, _, _)| fits(word)).max().unwrap_or(0);
    TextToken::Invalid
}

fn meta_text(cursor: &mut LexerCursor<'_>) -> TextToken {
    if cursor.peek() != Some(b' ') {
        return TextToken::Invalid;
    }
    cursor.skip_line();
    if cursor.peek().is_none() {
        return TextToken::Invalid;
    }
    cursor.one(TextToken::Text, LexerState::Init)
}

/// Reads one space and everything up to the next blank.
fn spaced(cursor: &mut LexerCursor<'_>, token: TextToken, state: LexerState) -> TextToken {
    if cursor.peek() != Some(b' ') {
        return TextToken::Invalid;
    }
    cursor.at += 1;
    if cursor.take_while(|b| !matches!(b, b' ' | b'\n' | 0)) == 0 {
        return TextToken::Invalid;
    }
    cursor.state = state;
    token
}
