//! Long lists of alternatives that are nearly literal, as Grafana's variables make them: `(a.example|b.example):.*`.
//!
//! The engine compiles each `.` to a dozen states and follows all alternatives at once, so thousands of host names are too large for
//! it, or slow. Here the alternatives are sorted, and a text narrows them character by character, as in a trie.

use regex_syntax::hir::{Class, ClassUnicode, ClassUnicodeRange, Hir, HirKind, Literal};

use super::shape::{gap, is_any_char};

/// The engine is faster for fewer alternatives.
const ALTERNATIVES_MIN: usize = 256;
/// How many tokens may be written for each byte of a pattern. Lists that follow one another multiply.
const TOKENS_PER_BYTE_MAX: usize = 8;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Token {
    Char(char),
    /// An ASCII letter in any case, given in lower case.
    AnyCase(u8),
    /// `.`
    AnyChar,
    /// `.*`
    AnyText,
}

type Alternative = Vec<Token>;

/// The alternatives of a pattern, sorted.
#[derive(Debug)]
pub(super) struct WildcardList(Vec<Alternative>);

/// The alternatives `first..end`, whose first `depth` tokens are equal and match the text so far.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Candidates {
    first: usize,
    end: usize,
    depth: usize,
}

impl WildcardList {
    /// Returns the list for the parts of a pattern of some length, if it is a long one of this kind.
    pub(super) fn from_parts(parts: &[&Hir], pattern_bytes: usize) -> Option<Self> {
        if pattern_bytes < ALTERNATIVES_MIN {
            return None;
        }
        let mut tokens_left = pattern_bytes.saturating_mul(TOKENS_PER_BYTE_MAX);
        let mut alternatives = expand_sequence(parts.iter().copied(), &mut tokens_left)?;
        alternatives.sort_unstable();
        alternatives.iter_mut().for_each(Vec::shrink_to_fit);
        (alternatives.len() >= ALTERNATIVES_MIN).then_some(Self(alternatives))
    }

    pub(super) fn size_bytes(&self) -> usize {
        self.0.iter().map(|tokens| size_of::<Alternative>() + size_of_val(tokens.as_slice())).sum()
    }

    /// Returns whether an alternative matches the whole text.
    pub(super) fn matches(&self, text: &str) -> bool {
        let mut current = Vec::new();
        let mut next = Vec::new();
        self.enter(Some(Candidates { first: 0, end: self.0.len(), depth: 0 }), &mut current);
        for c in text.chars() {
            for candidates in current.drain(..) {
                if self.0[candidates.first][..candidates.depth].last() == Some(&Token::AnyText) {
                    next.push(candidates);
                }
                let tokens =
                    [Some(Token::Char(c)), ascii_letter(c).map(Token::AnyCase), Some(Token::AnyChar)];
                for token in tokens.into_iter().flatten() {
                    self.enter(self.narrow(candidates, token), &mut next);
                }
            }
            if next.is_empty() {
                return false;
            }
            next.sort_unstable();
            next.dedup();
            std::mem::swap(&mut current, &mut next);
        }
        // An alternative sorts before those that it is a prefix of.
        current.iter().any(|candidates| self.0[candidates.first].len() == candidates.depth)
    }

    /// Adds candidates, and those among them that go on with `.*`, which may be empty.
    fn enter(&self, mut candidates: Option<Candidates>, out: &mut Vec<Candidates>) {
        while let Some(entered) = candidates {
            out.push(entered);
            candidates = self.narrow(entered, Token::AnyText);
        }
    }

    /// Returns the candidates that go on with a token, if there are any.
    fn narrow(&self, Candidates { first, end, depth }: Candidates, token: Token) -> Option<Candidates> {
        let alternatives = &self.0[first..end];
        let before = alternatives.partition_point(|tokens| tokens.get(depth) < Some(&token));
        let count = alternatives[before..].partition_point(|tokens| tokens.get(depth) == Some(&token));
        (count > 0).then_some(Candidates {
            first: first + before,
            end: first + before + count,
            depth: depth + 1,
        })
    }
}

/// Returns the alternatives of parts that follow one another.
fn expand_sequence<'a>(
    parts: impl Iterator<Item = &'a Hir>,
    tokens_left: &mut usize,
) -> Option<Vec<Alternative>> {
    let mut heads = vec![Vec::new()];
    for part in parts {
        let tails = expand(part, tokens_left)?;
        if let [tail] = tails.as_slice() {
            *tokens_left = tokens_left.checked_sub(heads.len().saturating_mul(tail.len().max(1)))?;
            heads.iter_mut().for_each(|head| head.extend(tail));
            continue;
        }
        let mut joined = Vec::new();
        for head in &heads {
            for tail in &tails {
                *tokens_left = tokens_left.checked_sub(1 + head.len() + tail.len())?;
                joined.push([head.as_slice(), tail].concat());
            }
        }
        heads = joined;
    }
    Some(heads)
}

/// Returns the alternatives of a part, unless it needs the engine or they are too many.
fn expand(hir: &Hir, tokens_left: &mut usize) -> Option<Vec<Alternative>> {
    let tokens = match (hir.kind(), gap(hir)) {
        (_, Some(0)) => vec![Token::AnyText],
        (_, Some(_)) => vec![Token::AnyChar, Token::AnyText],
        (HirKind::Empty, _) => Vec::new(),
        (HirKind::Literal(Literal(bytes)), _) => {
            std::str::from_utf8(bytes).ok()?.chars().map(Token::Char).collect()
        }
        (HirKind::Class(Class::Unicode(class)), _) if is_any_char(class) => vec![Token::AnyChar],
        (HirKind::Class(Class::Unicode(class)), _) => vec![Token::AnyCase(folded_letter(class)?)],
        (HirKind::Capture(capture), _) => return expand(&capture.sub, tokens_left),
        (HirKind::Concat(parts), _) => return expand_sequence(parts.iter(), tokens_left),
        (HirKind::Alternation(parts), _) => {
            let mut alternatives = Vec::new();
            for part in parts {
                alternatives.extend(expand(part, tokens_left)?);
            }
            return Some(alternatives);
        }
        (HirKind::Repetition(repetition), _) if (repetition.min, repetition.max) == (0, Some(1)) => {
            let mut alternatives = expand(&repetition.sub, tokens_left)?;
            alternatives.push(Vec::new());
            return Some(alternatives);
        }
        _ => return None,
    };
    Some(vec![tokens])
}

/// Returns the ASCII letter that a character equals when case is ignored, in lower case.
fn ascii_letter(c: char) -> Option<u8> {
    match c {
        KELVIN_SIGN => Some(b'k'),
        LONG_S => Some(b's'),
        _ => c.is_ascii_alphabetic().then(|| c.to_ascii_lowercase() as u8),
    }
}

/// The only characters outside of ASCII that fold to one of its letters.
const KELVIN_SIGN: char = '\u{212a}';
const LONG_S: char = '\u{17f}';

/// Returns the ASCII letter of which a class has all cases and nothing else.
fn folded_letter(class: &ClassUnicode) -> Option<u8> {
    let letter = ascii_letter(class.ranges().first()?.start())?;
    let cases = [char::from(letter.to_ascii_uppercase()), char::from(letter), LONG_S, KELVIN_SIGN];
    let cases = cases.into_iter().filter(|c| ascii_letter(*c) == Some(letter));
    class.iter().copied().eq(cases.map(|c| ClassUnicodeRange::new(c, c))).then_some(letter)
}
