//! Simple case folding of classes, with the same result as `regex-syntax`.
//!
//! That crate visits every code point of a range, up to a million; this visits the 3,000 that have a case.

use std::sync::LazyLock;

use regex_syntax::hir::{ClassUnicode, ClassUnicodeRange};

use super::class::look_up;

/// Each character that has a case, with each of its other cases; sorted.
static VARIANTS: LazyLock<Vec<(char, char)>> = LazyLock::new(|| {
    let cased = look_up(r"\p{Changes_When_Casemapped}").expect("the tables of properties are compiled in");
    let mut variants = Vec::new();
    for c in chars(&cased) {
        let mut class = ClassUnicode::new([ClassUnicodeRange::new(c, c)]);
        class.try_case_fold_simple().expect("the tables of case folding are compiled in");
        variants.extend(chars(&class).filter(|other| *other != c).map(|other| (c, other)));
    }
    variants
});

fn chars(class: &ClassUnicode) -> impl Iterator<Item = char> {
    class.iter().flat_map(|range| range.start()..=range.end())
}

/// Adds the case variants of its characters to a class.
pub(super) fn fold(class: &mut ClassUnicode) {
    let mut added = Vec::new();
    for range in class.iter() {
        let within = range.start()..=range.end();
        let from = VARIANTS.partition_point(|(c, _)| c < within.start());
        let to = VARIANTS.partition_point(|(c, _)| c <= within.end());
        let outside = VARIANTS[from..to].iter().filter(|(_, other)| !within.contains(other));
        added.extend(outside.map(|(_, other)| ClassUnicodeRange::new(*other, *other)));
    }
    class.union(&ClassUnicode::new(added));
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(ranges: &[(char, char)]) {
        let mut class =
            ClassUnicode::new(ranges.iter().map(|(low, high)| ClassUnicodeRange::new(*low, *high)));
        let mut expected = class.clone();
        expected.case_fold_simple();
        fold(&mut class);
        assert_eq!(class, expected, "{ranges:?}");
    }

    #[test]
    fn folds_as_the_engine_does() {
        // Only the first two planes have cases.
        ('\0'..='\u{1ffff}').for_each(|c| check(&[(c, c)]));
        check(&[]);
        check(&[('J', 'l'), ('µ', 'ſ'), ('\u{2000}', '\u{10410}')]);
        check(&[('\u{20000}', char::MAX)]);
    }
}
