//! Character categories, as Go's `unicode` and `strconv` define them.

use std::sync::LazyLock;

use regex_syntax::hir::{Class, ClassUnicode, HirKind};

/// A set of characters, looked up by binary search.
struct CharTable(ClassUnicode);

impl CharTable {
    /// Creates the table of a character class, which is a constant.
    fn new(class: &str) -> Self {
        match regex_syntax::parse(class).map(regex_syntax::hir::Hir::into_kind) {
            Ok(HirKind::Class(Class::Unicode(class))) => Self(class),
            _ => unreachable!("{class} is a class of several characters"),
        }
    }

    fn has(&self, c: char) -> bool {
        let ranges = self.0.ranges();
        let after = ranges.partition_point(|range| range.start() <= c);
        after > 0 && ranges[after - 1].end() >= c
    }
}

/// Returns whether a character is a letter of any script.
pub fn is_letter(c: char) -> bool {
    static TABLE: LazyLock<CharTable> = LazyLock::new(|| CharTable::new(r"\p{L}"));
    if c.is_ascii() { c.is_ascii_alphabetic() } else { TABLE.has(c) }
}

/// Returns whether a character is a letter or a decimal digit.
pub fn is_letter_or_digit(c: char) -> bool {
    static TABLE: LazyLock<CharTable> = LazyLock::new(|| CharTable::new(r"[\p{L}\p{Nd}]"));
    if c.is_ascii() { c.is_ascii_alphanumeric() } else { TABLE.has(c) }
}

/// Returns whether a character is printable: letters, marks, numbers, punctuation, symbols and the ASCII space.
pub fn is_printable(c: char) -> bool {
    static TABLE: LazyLock<CharTable> = LazyLock::new(|| CharTable::new(r"[\p{L}\p{M}\p{N}\p{P}\p{S}]"));
    if c.is_ascii() { (' '..='~').contains(&c) } else { TABLE.has(c) }
}
