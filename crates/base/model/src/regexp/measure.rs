//! Measures parts of a pattern against Go's limits, so that the same patterns are refused.

use regex_syntax::hir::{Class, Hir, HirKind};

/// The greatest count of a repetition, and the greatest product of nested repetitions.
pub(super) const REPEAT_MAX: u32 = 1000;
/// Maximum nesting depth of groups, repetitions, sequences and alternatives.
const HEIGHT_MAX: u32 = 1000;
/// Maximum number of instructions that Go's compiled form may have: 128 MiB at 40 bytes each.
const INSTRUCTIONS_MAX: u64 = (128 << 20) / 40;
/// Maximum number of ranges in all character classes together: a hundred KiB of `\pL` must not become gigabytes.
pub(super) const CLASS_RANGES_MAX: usize = 1 << 18;
/// How often, on average, each byte and class range of a pattern may be copied from a `(?:` group into the one around
/// it. Such groups add no height, and each level copies all that is inside. Go has no such limit.
pub(super) const COPIES_MAX: usize = 32;

/// Returns how many parts, bytes and ranges are copied when a part is merged with its neighbours.
pub(super) fn width(hir: &Hir) -> usize {
    let own = |hir: &Hir| match hir.kind() {
        HirKind::Literal(literal) => literal.0.len(),
        HirKind::Class(Class::Unicode(class)) => class.ranges().len(),
        _ => 1,
    };
    match hir.kind() {
        HirKind::Concat(parts) | HirKind::Alternation(parts) => parts.iter().map(own).sum(),
        _ => own(hir),
    }
}

/// Kind of a part, since a sequence within a sequence does not add a level.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum PartKind {
    Other,
    Sequence,
    Alternatives,
}

/// Size of a part of a pattern.
#[derive(Clone, Copy, Debug)]
pub(super) struct PatternSize {
    pub(super) level: PartKind,
    height: u32,
    instructions: u64,
    /// The greatest product of nested repetitions; at least 1.
    repeats: u64,
}

impl PatternSize {
    /// A single character, class or anchor.
    pub(super) const ATOM: Self = Self { level: PartKind::Other, height: 1, instructions: 1, repeats: 1 };

    /// Measures a run of this many characters.
    pub(super) fn literal(chars: usize) -> Self {
        Self { instructions: chars as u64, ..Self::ATOM }
    }

    /// Measures parts side by side.
    pub(super) fn from_parts(level: PartKind, parts: &[Self]) -> Self {
        let flat = |part: &Self| if part.level == level { part.height } else { part.height + 1 };
        let between = if level == PartKind::Alternatives { parts.len().saturating_sub(1) as u64 } else { 0 };
        let instructions = parts.iter().fold(between, |sum, part| sum.saturating_add(part.instructions));
        Self {
            level,
            height: parts.iter().map(flat).max().unwrap_or(1),
            instructions: instructions.max(1),
            repeats: parts.iter().map(|part| part.repeats).max().unwrap_or(1),
        }
    }

    /// Measures the whole between its anchors.
    pub(super) fn anchored(self) -> Self {
        Self::from_parts(PartKind::Sequence, &[Self::ATOM, self, Self::ATOM])
    }

    /// Measures a capturing group.
    pub(super) fn captured(self) -> Self {
        self.wrapped(2)
    }

    /// Measures `*` (0), `+` and `?` (otherwise).
    pub(super) fn starred(self, is_star: bool) -> Self {
        self.wrapped(if is_star { 2 } else { 1 })
    }

    /// Returns the size after the repetition `{least,most}`.
    pub(super) fn repeated(self, least: u32, most: Option<u32>) -> Self {
        let sub = self.instructions;
        let times = u64::from(most.unwrap_or(least));
        let instructions = match most {
            None if least == 0 => sub.saturating_add(2),
            None => sub.saturating_mul(times).saturating_add(1),
            Some(most) => sub.saturating_mul(times).saturating_add(u64::from(most - least)),
        };
        // Repetitions inside `{0}` do not count.
        let repeats = if most == Some(0) { 1 } else { self.repeats.saturating_mul(times.max(1)) };
        Self { level: PartKind::Other, height: self.height + 1, instructions: instructions.max(1), repeats }
    }

    fn wrapped(self, instructions: u64) -> Self {
        Self {
            level: PartKind::Other,
            height: self.height + 1,
            instructions: self.instructions.saturating_add(instructions),
            repeats: self.repeats,
        }
    }

    pub(super) fn is_too_deep(&self) -> bool {
        self.height > HEIGHT_MAX
    }

    pub(super) fn is_too_large(&self) -> bool {
        self.instructions > INSTRUCTIONS_MAX
    }

    pub(super) fn repeats_too_often(&self) -> bool {
        self.repeats > u64::from(REPEAT_MAX)
    }
}
