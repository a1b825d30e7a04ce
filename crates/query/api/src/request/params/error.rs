//! The errors of parameter values. The handler adds the parameter's name.

use model::labels::quote;
use promql::{ParseError, QUERY_BYTES_MAX};

/// Why a text is not a valid time, duration or selector.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum ParameterError {
    #[error("cannot parse {} to a valid timestamp", quote(.0))]
    Timestamp(String),
    #[error("cannot parse {} to a valid duration", quote(.0))]
    Duration(String),
    #[error("cannot parse {} to a valid duration. It overflows int64", quote(.0))]
    DurationOverflow(String),
    #[error(transparent)]
    Selector(#[from] ParseError),
    #[error("match[] must contain at least one non-empty matcher")]
    EmptySelector,
    #[error("match[] has {bytes} bytes, more than the {QUERY_BYTES_MAX} allowed")]
    SelectorsTooLong { bytes: usize },
    #[error(
        "the regular expressions of match[] take more than the {bytes_max} bytes allowed: use fewer or simpler ones"
    )]
    PatternsTooLarge { bytes_max: usize },
}
