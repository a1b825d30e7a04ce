//! The errors of times, in the words of Go's `time` package.

use crate::format::quote;

/// Why a time cannot be read, written or moved to a zone.
#[derive(Debug, thiserror::Error)]
pub(crate) enum TimeError {
    #[error("unknown time zone {0}")]
    UnknownZone(String),
    #[error("year outside of range [0,9999]")]
    Year,
    #[error("parsing time {} as {}: cannot parse {} as {}", quote(.text), quote(.layout), quote(.rest), quote(.element))]
    Mismatch { text: String, layout: String, rest: String, element: String },
    #[error("parsing time {}: extra text: {}", quote(.text), quote(.rest))]
    ExtraText { text: String, rest: String },
    #[error("parsing time {}: {part} out of range", quote(.text))]
    OutOfRange { text: String, part: &'static str },
}
