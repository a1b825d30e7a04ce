//! Why a command, an alert or a silence was refused.

use std::borrow::Cow;

use model::RegexpError;
use model::labels::quote;
use model::varint::ReadError;

use crate::silence::SilenceId;

/// An error of the state. After a refusal nothing has changed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum StateError {
    /// The bytes are not a valid command.
    #[error("malformed Alertmanager command: {0}")]
    Malformed(#[from] ReadError),
    /// A newer release wrote the command.
    #[error("unsupported Alertmanager command version {0}")]
    Version(u8),
    /// No silence has this id.
    #[error("silence {0} not found")]
    UnknownSilence(SilenceId),
    /// A limit was reached.
    #[error("{what} would exceed the limit of {limit}")]
    Full {
        /// The kind of item whose limit was reached.
        what: Cow<'static, str>,
        /// The maximum number of such items.
        limit: usize,
    },
}

/// Why a matcher, a posted alert or a silence is not valid; in Alertmanager's words where it has some.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum InputError {
    /// A matcher cannot be read, or a set of them would match every alert.
    #[error(transparent)]
    Matcher(MatcherError),
    /// This text is not the id of a silence.
    #[error("{} is not a UUID", quote(.0))]
    Id(String),
    /// The named part is missing.
    #[error("at least one {0} required")]
    Missing(&'static str),
    /// An alert ends before it starts.
    #[error("start time must be before end time")]
    AlertTimes,
    /// A silence ends before it starts.
    #[error("end time must not be before start time")]
    SilenceTimes,
    /// The size of an alert, and the limit.
    #[error("an alert has {0} bytes of labels and annotations, more than the {1} allowed")]
    AlertSize(usize, usize),
    /// The size of a silence, and the limit.
    #[error("silence exceeded maximum size: {0} bytes (limit: {1} bytes)")]
    SilenceSize(usize, usize),
    /// How many matchers one alert would be tested with, and the limit.
    #[error(
        "an alert would be tested with up to {0} matchers of silences (limit: {1}): \
         expire silences, or add a matcher with a value that few other silences have"
    )]
    TooManyMatchers(usize, usize),
}

/// Why a matcher, or a set of them, is refused.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum MatcherError {
    /// The pattern does not compile.
    #[error(transparent)]
    Pattern(#[from] RegexpError),
    /// This text has braces, although a single matcher is expected.
    #[error("unexpected open or close brace: {0}")]
    Braces(String),
    /// The text has this many matchers instead of one.
    #[error("expected 1 matcher, found {0}")]
    Count(usize),
    /// The classic grammar finds no name or operator in this text.
    #[error("bad matcher format: {0}")]
    Format(String),
    /// The quotes of this value do not pair up.
    #[error("matcher value contains unescaped double quote: {0}")]
    UnescapedQuote(String),
    /// The strict grammar cannot continue.
    #[error("{}: expected {what} at character {column}", quote(.text))]
    Expected {
        /// The whole text.
        text: String,
        /// What could have followed.
        what: &'static str,
        /// Counted in characters, from 1.
        column: usize,
    },
    /// One matcher of a silence is refused.
    #[error("invalid label matcher {position} in set {set}: {cause}")]
    InSet {
        /// The position of its set in the silence, from 0.
        set: usize,
        /// Its position in the set, from 0.
        position: usize,
        /// Why it is refused.
        cause: Box<MatcherError>,
    },
    /// A matcher of a silence names no label.
    #[error("invalid label name \"\"")]
    EmptyName,
    /// A pattern of a silence does not compile.
    #[error("invalid regular expression {}: {cause}", quote(.pattern))]
    SilencePattern {
        /// The pattern as it was written.
        pattern: String,
        /// Why it does not compile.
        cause: RegexpError,
    },
    /// The compiled patterns of a set exceed this limit.
    #[error("the patterns take more than the {0} bytes allowed")]
    PatternsSize(usize),
    /// The set at this position would match an alert without labels.
    #[error("matcher set {0}: at least one matcher must not match the empty string")]
    MatchesEmpty(usize),
}
