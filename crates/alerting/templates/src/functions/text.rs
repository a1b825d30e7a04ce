//! Functions on strings that alerts and notifications share.

use super::{CallResult, FunctionArguments};

/// Characters that join two letters into one word, unless two of them are adjacent.
const JOINERS: [char; 12] = [
    '\'', '.', ':', '\u{b7}', '\u{387}', '\u{2018}', '\u{2019}', '\u{2024}', '\u{2027}', '\u{fe52}',
    '\u{ff07}', '\u{ff0e}',
];

/// What happens to the letters of a word after the first.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum OtherLetters {
    Stay,
    Lower,
}

/// Returns a text whose words begin with capitals.
pub(super) fn title(text: &str, others: OtherLetters) -> String {
    let mut titled = String::with_capacity(text.len());
    let mut is_within_word = false;
    let mut was_joiner = false;
    for c in text.chars() {
        let is_joiner = JOINERS.contains(&c);
        is_within_word &= !(was_joiner && is_joiner);
        was_joiner = is_joiner;
        if c.is_lowercase() || c.is_uppercase() {
            match (is_within_word, others) {
                (false, _) => {
                    let mut upper = c.to_uppercase();
                    titled.extend(upper.next());
                    titled.extend(upper.flat_map(char::to_lowercase));
                }
                (true, OtherLetters::Lower) => titled.extend(c.to_lowercase()),
                (true, OtherLetters::Stay) => titled.push(c),
            }
            is_within_word = true;
        } else {
            titled.push(c);
            is_within_word &= is_joiner || c == '_' || c.is_alphanumeric();
        }
    }
    titled
}

/// Returns a text in capitals; a letter whose capital is more than one letter stays.
pub(super) fn upper(args: &FunctionArguments<'_>) -> CallResult {
    let upper = |c: char| Some(c.to_uppercase()).filter(|upper| upper.len() == 1).and_then(|mut c| c.next());
    Ok(args.text(0).chars().map(|c| upper(c).unwrap_or(c)).collect::<String>().into())
}

pub(super) fn lower(args: &FunctionArguments<'_>) -> CallResult {
    let lower = |c: char| Some(c.to_lowercase()).filter(|lower| lower.len() == 1).and_then(|mut c| c.next());
    Ok(args.text(0).chars().map(|c| lower(c).unwrap_or(c)).collect::<String>().into())
}
