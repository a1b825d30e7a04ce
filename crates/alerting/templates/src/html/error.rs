//! The errors of contextual escaping.

use crate::format::{TextTooLong, quote};

/// Why a piece of an HTML template cannot be written safely.
#[derive(Debug, thiserror::Error)]
pub(crate) enum HtmlError {
    #[error("expected space, attr name, or end of tag, but got {}", quote(.excerpt))]
    MalformedTag { excerpt: String },
    #[error("{} in attribute name: {}", quote(.character), quote(.excerpt))]
    AttributeName { character: String, excerpt: String },
    #[error("a value may not appear {0}")]
    UnsafeContext(&'static str),
    #[error(transparent)]
    TooLong(#[from] TextTooLong),
}
