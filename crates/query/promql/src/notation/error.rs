//! The errors of the notation, as sentences for the author of a test.

use std::string::FromUtf8Error;

use model::histogram::HistogramError;

use super::REPEATED_MAX;
use crate::ParseError;

/// A syntax error in the notation, with the text that has it.
#[derive(Debug, PartialEq, thiserror::Error)]
#[allow(missing_docs, reason = "the messages describe the variants")]
pub enum NotationError {
    #[error("{text}: {cause}")]
    Quoted { text: String, cause: ParseError },
    #[error(transparent)]
    NotUtf8(FromUtf8Error),
    #[error("unexpected {character:?} in the metric {text:?}")]
    MetricCharacter { character: char, text: String },
    #[error("the value of {label} is not in quotes in {text:?}")]
    UnquotedValue { label: String, text: String },
    #[error("a label is missing")]
    MissingLabel,
    #[error("no label begins with {0:?}")]
    LabelStart(char),
    #[error("no end of the metric in {0:?}")]
    UnclosedMetric(String),
    #[error("{0} is not a string")]
    NotString(String),
    #[error("no closing brace in {0:?}")]
    UnclosedBrace(String),
    #[error("no closing quote in {0:?}")]
    UnclosedQuote(String),
    #[error("no end of the histogram in {0:?}")]
    UnclosedHistogram(String),
    #[error("not a value: {0:?}")]
    Value(String),
    #[error("not a number of repetitions up to {REPEATED_MAX}: {0:?}")]
    Repetitions(String),
    #[error("not a histogram: {0:?}")]
    Histogram(String),
    #[error("no colon in {0:?}")]
    MissingColon(String),
    #[error("{0} is there twice")]
    DuplicateKey(String),
    #[error("a histogram has no {0:?}")]
    UnknownKey(String),
    #[error("not a whole number: {0:?}")]
    Integer(String),
    #[error("not a number: {0:?}")]
    Number(String),
    #[error("not a list: {0:?}")]
    List(String),
    #[error("not a reset hint: {0:?}")]
    ResetHint(String),
    #[error("{0:?}: the step is coarser than the first histogram")]
    CoarserStep(String),
    #[error(transparent)]
    IncompatibleStep(#[from] HistogramError),
}
