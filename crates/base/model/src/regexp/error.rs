//! Pattern errors, worded as in Go's `regexp/syntax`.

use std::fmt;

/// Rule that a pattern breaks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PatternErrorKind {
    /// `[b-a]`, `[[:nope:]]`, `\p{Nope}`.
    CharClassRange,
    /// `\q`, `\C`, `\1`.
    Escape,
    /// Invalid name of a group: `(?P<a b>x)`.
    NamedCapture,
    /// `(?=x)` and other groups that Perl has and Go lacks.
    PerlOperator,
    /// A repetition of a repetition: `x**`.
    NestedRepetition,
    /// `x{1001}`, `x{2,1}`, or nested repetitions whose product exceeds 1,000.
    RepeatCount,
    /// The pattern's bytes are not UTF-8.
    Utf8,
    /// No closing bracket: `[a`.
    MissingBracket,
    /// No closing parenthesis: `(a`.
    MissingParen,
    /// Nothing to repeat: `*a`.
    MissingRepeatArgument,
    /// A lone backslash at the end.
    TrailingBackslash,
    /// Closing parenthesis without an opening one: `a)`.
    UnexpectedParen,
    /// Groups and repetitions nested more than 1,000 deep, or `(?:` groups that are merged too often.
    NestingDepth,
    /// The pattern would take too much memory.
    TooLarge,
}

impl PatternErrorKind {
    fn as_str(self) -> &'static str {
        match self {
            Self::CharClassRange => "invalid character class range",
            Self::Escape => "invalid escape sequence",
            Self::NamedCapture => "invalid named capture",
            Self::PerlOperator => "invalid or unsupported Perl syntax",
            Self::NestedRepetition => "invalid nested repetition operator",
            Self::RepeatCount => "invalid repeat count",
            Self::Utf8 => "invalid UTF-8",
            Self::MissingBracket => "missing closing ]",
            Self::MissingParen => "missing closing )",
            Self::MissingRepeatArgument => "missing argument to repetition operator",
            Self::TrailingBackslash => "trailing backslash at end of expression",
            Self::UnexpectedParen => "unexpected )",
            Self::NestingDepth => "expression nests too deeply",
            Self::TooLarge => "expression too large",
        }
    }
}

/// Why a text is not a pattern. Prints as Go does.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub struct RegexpError {
    /// Rule that the pattern breaks.
    pub kind: PatternErrorKind,
    /// Offending part of the pattern.
    pub part: String,
}

impl RegexpError {
    /// Creates the error of a pattern that is not UTF-8; the part shows from the first byte that is not.
    pub fn not_utf8(pattern: &[u8]) -> Self {
        let valid = std::str::from_utf8(pattern).map_or_else(|error| error.valid_up_to(), |_| pattern.len());
        Self { kind: PatternErrorKind::Utf8, part: String::from_utf8_lossy(&pattern[valid..]).into_owned() }
    }
}

impl fmt::Display for RegexpError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "error parsing regexp: {}: `{}`", self.kind.as_str(), self.part)
    }
}
