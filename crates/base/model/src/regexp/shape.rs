//! Patterns that need no engine: a set of literals, literals with `.*` or `.+` between them, and long lists of such.

use regex_syntax::hir::{Class, ClassUnicode, Hir, HirKind, Literal, Look};

use super::list::WildcardList;

/// How many texts a set may have.
const SET_MAX: usize = 1 << 16;
/// How many texts a set may have that does not write each of them out: `[ab][cd]`.
const PRODUCT_MAX: usize = 1024;
/// How many bytes the texts of a set may have together.
const SET_BYTES_MAX: usize = 4 << 20;
/// How many bytes may be written while a set is built: each part of a sequence copies all texts so far.
const WORK_BYTES_MAX: usize = 4 * SET_BYTES_MAX;
/// How many characters a class may have and still count as alternatives.
const CLASS_CHARS_MAX: usize = 16;

/// Simple form of a pattern, if it has one.
#[derive(Debug)]
pub(super) enum PatternShape {
    /// Matches exactly these texts, sorted.
    Set(Vec<String>),
    /// Matches literals with gaps between them.
    Gaps(GappedLiterals),
    /// Matches any of many alternatives.
    List(WildcardList),
    /// Matches this lower-case ASCII text, ignoring case; it may also match non-ASCII texts.
    AnyCase(String),
    /// Needs the regular expression engine.
    Other,
}

/// A gap, followed by a literal.
#[derive(Debug)]
struct GapPiece {
    /// Minimum length of the gap in bytes: 0 for `.*`, 1 for `.+`.
    least: usize,
    /// Literal after the gap; may be empty at the end.
    literal: String,
}

/// Literals with gaps: `head.*middle.+tail`.
#[derive(Debug)]
pub(super) struct GappedLiterals {
    head: String,
    middle: Vec<GapPiece>,
    tail: GapPiece,
}

impl PatternShape {
    pub(super) fn from_hir(hir: &Hir, pattern_bytes: usize) -> Self {
        let parts = parts(hir);
        let mut work_bytes = 0;
        if let Some(mut set) = product(&parts, &mut work_bytes) {
            set.sort_unstable();
            set.dedup();
            return Self::Set(set);
        }
        if let Some(gaps) = GappedLiterals::from_parts(&parts) {
            return Self::Gaps(gaps);
        }
        if let Some(list) = WildcardList::from_parts(&parts, pattern_bytes) {
            return Self::List(list);
        }
        any_case(&parts).map_or(Self::Other, Self::AnyCase)
    }

    /// Returns the size of what may be much larger than the pattern's text.
    pub(super) fn size_bytes(&self) -> usize {
        match self {
            Self::Set(set) => set.iter().map(|text| text.len() + size_of::<String>()).sum(),
            Self::List(list) => list.size_bytes(),
            _ => 0,
        }
    }

    /// Returns whether [`PatternShape::matches`] always has a result.
    pub(super) fn is_complete(&self) -> bool {
        matches!(self, Self::Set(_) | Self::Gaps(_) | Self::List(_))
    }

    /// Returns whether a text matches, when the shape knows.
    pub(super) fn matches(&self, text: &str) -> Option<bool> {
        match self {
            Self::Set(set) => Some(set.binary_search_by(|known| known.as_str().cmp(text)).is_ok()),
            Self::Gaps(gaps) => Some(gaps.matches(text)),
            Self::List(list) => Some(list.matches(text)),
            Self::AnyCase(small) => text.is_ascii().then(|| text.eq_ignore_ascii_case(small)),
            Self::Other => None,
        }
    }
}

impl GappedLiterals {
    fn from_parts(parts: &[&Hir]) -> Option<Self> {
        let mut head = String::new();
        let mut pieces: Vec<GapPiece> = Vec::new();
        for part in parts {
            match (gap(part), part.kind(), pieces.last_mut()) {
                (Some(least), _, Some(last)) if last.literal.is_empty() => last.least += least,
                (Some(least), _, _) => pieces.push(GapPiece { least, literal: String::new() }),
                (None, HirKind::Literal(Literal(bytes)), last) => {
                    let literal = std::str::from_utf8(bytes).ok()?;
                    last.map_or(&mut head, |piece| &mut piece.literal).push_str(literal);
                }
                _ => return None,
            }
        }
        // One gap of two or more characters would have to count characters.
        if pieces.iter().any(|piece| piece.least > 1) {
            return None;
        }
        let tail = pieces.pop()?;
        Some(Self { head, middle: pieces, tail })
    }

    /// Places each literal as early as possible, which leaves the most room for the others.
    fn matches(&self, text: &str) -> bool {
        let Some(mut rest) = text.strip_prefix(self.head.as_str()) else { return false };
        for piece in &self.middle {
            // A gap's least byte may be the first of a longer character, in which no literal begins.
            let from = (piece.least..=rest.len()).find(|at| rest.is_char_boundary(*at));
            let Some(found) = from.and_then(|from| Some(from + rest[from..].find(&piece.literal)?)) else {
                return false;
            };
            rest = &rest[found + piece.literal.len()..];
        }
        rest.strip_suffix(self.tail.literal.as_str()).is_some_and(|gap| gap.len() >= self.tail.least)
    }
}

/// Returns the least length of `.*` and `.+`, when that is what a part is.
pub(super) fn gap(hir: &Hir) -> Option<usize> {
    let HirKind::Repetition(repetition) = strip_groups(hir).kind() else { return None };
    let HirKind::Class(Class::Unicode(class)) = strip_groups(&repetition.sub).kind() else { return None };
    (is_any_char(class) && repetition.max.is_none() && repetition.min <= 1).then_some(repetition.min as usize)
}

/// Returns whether a class is that of `.`.
pub(super) fn is_any_char(class: &ClassUnicode) -> bool {
    class.ranges().len() == 1 && class.ranges()[0].len() == ALL_CHARS
}

/// How many characters there are, with the hole of the surrogates counted as Unicode's ranges do.
const ALL_CHARS: usize = char::MAX as usize + 1;

fn strip_groups(mut hir: &Hir) -> &Hir {
    while let HirKind::Capture(capture) = hir.kind() {
        hir = &capture.sub;
    }
    hir
}

/// Returns the parts of a sequence, without anchors at its ends: the whole text is matched anyway.
fn parts(hir: &Hir) -> Vec<&Hir> {
    let hir = strip_groups(hir);
    let all = match hir.kind() {
        HirKind::Concat(parts) => parts.iter().collect(),
        _ => vec![hir],
    };
    let is = |look: Look| move |part: &&&Hir| *part.kind() == HirKind::Look(look);
    let from = all.iter().take_while(is(Look::Start)).count();
    let after = all[from..].iter().rev().take_while(is(Look::End)).count();
    all[from..all.len() - after].to_vec()
}

/// Returns all texts that a sequence matches, unless they are too many or too much work.
fn product(parts: &[&Hir], work_bytes: &mut usize) -> Option<Vec<String>> {
    let mut heads = vec![String::new()];
    for part in parts {
        let tails = literals(part, work_bytes)?;
        let count = heads.len() * tails.len();
        let allowed = if heads.len() > 1 && tails.len() > 1 { PRODUCT_MAX } else { SET_MAX };
        let bytes = |texts: &[String]| texts.iter().map(String::len).sum::<usize>();
        let size = bytes(&heads) * tails.len() + bytes(&tails) * heads.len();
        *work_bytes += size + count * size_of::<String>();
        if count > allowed || size > SET_BYTES_MAX || *work_bytes > WORK_BYTES_MAX {
            return None;
        }
        let joined = heads.iter().flat_map(|head| tails.iter().map(move |tail| format!("{head}{tail}")));
        heads = joined.collect();
    }
    Some(heads)
}

/// Returns all texts that a part matches, unless they are too many or too much work.
fn literals(hir: &Hir, work_bytes: &mut usize) -> Option<Vec<String>> {
    match hir.kind() {
        HirKind::Empty => Some(vec![String::new()]),
        HirKind::Literal(Literal(bytes)) => Some(vec![std::str::from_utf8(bytes).ok()?.to_owned()]),
        HirKind::Capture(capture) => literals(&capture.sub, work_bytes),
        HirKind::Concat(parts) => product(&parts.iter().collect::<Vec<_>>(), work_bytes),
        HirKind::Alternation(parts) => {
            let mut all = Vec::new();
            let mut bytes = 0;
            for part in parts {
                let texts = literals(part, work_bytes)?;
                *work_bytes += texts.len() * size_of::<String>();
                bytes += texts.iter().map(String::len).sum::<usize>();
                all.extend(texts);
                if all.len() > SET_MAX || bytes > SET_BYTES_MAX || *work_bytes > WORK_BYTES_MAX {
                    return None;
                }
            }
            Some(all)
        }
        HirKind::Class(Class::Unicode(class)) => {
            let chars = || class.iter().flat_map(|range| range.start()..=range.end());
            let count: usize = class.iter().map(|range| range.len()).sum();
            (count <= CLASS_CHARS_MAX).then(|| chars().map(String::from).collect())
        }
        HirKind::Repetition(repetition) if (repetition.min, repetition.max) == (0, Some(1)) => {
            let mut texts = literals(&repetition.sub, work_bytes)?;
            texts.push(String::new());
            Some(texts)
        }
        HirKind::Class(Class::Bytes(_)) | HirKind::Look(_) | HirKind::Repetition(_) => None,
    }
}

/// Returns the prefix of every match.
pub(super) fn prefix(hir: &Hir) -> String {
    let mut prefix = String::new();
    for part in parts(hir) {
        match strip_groups(part).kind() {
            HirKind::Literal(Literal(bytes)) => prefix.push_str(std::str::from_utf8(bytes).unwrap_or("")),
            HirKind::Concat(_) => {
                prefix.push_str(&self::prefix(part));
                break;
            }
            _ => break,
        }
    }
    prefix
}

/// Returns a text that is matched in any case, in small letters.
fn any_case(parts: &[&Hir]) -> Option<String> {
    let mut text = String::new();
    for part in parts {
        match strip_groups(part).kind() {
            HirKind::Literal(Literal(bytes)) => {
                let literal = std::str::from_utf8(bytes).ok()?;
                let is_caseless = literal.bytes().all(|b| b.is_ascii() && !b.is_ascii_alphabetic());
                text.push_str(is_caseless.then_some(literal)?);
            }
            HirKind::Class(Class::Unicode(class)) => text.push(cased_letter(class)?),
            _ => return None,
        }
    }
    Some(text)
}

/// Returns the small letter when the ASCII part of a class is one letter in both cases.
fn cased_letter(class: &ClassUnicode) -> Option<char> {
    let in_ascii = class.iter().filter(|range| range.start().is_ascii());
    let chars: Vec<char> = in_ascii.flat_map(|range| range.start()..=range.end()).take(3).collect();
    match chars.as_slice() {
        [upper, lower] if upper.is_ascii_uppercase() && upper.to_ascii_lowercase() == *lower => Some(*lower),
        _ => None,
    }
}
