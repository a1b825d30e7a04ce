//! Why bytes or text are no value of this crate. A refused command is a [`crate::StateError`].

use model::{ErrorReason, RegexpError};
use serde::de::DeserializeOwned;

use crate::delete::DELETE_SELECTORS_BYTES_MAX;
use crate::{ClusterLevel, RELEASE};

/// Why stored or received bytes cannot be read.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum FormatError {
    /// They are damaged, or have a form that this release does not know.
    #[error("not {what} of this version: {reason}")]
    Malformed {
        /// What was expected.
        what: &'static str,
        /// The parser's message, with the position.
        #[source]
        reason: ErrorReason,
    },
    /// They have a higher level than the reader.
    #[error(
        "{what} needs cluster level {written}, and norn {RELEASE} reads up to level {reader}: start {}",
        release_to_start(.release)
    )]
    TooNew {
        /// What was read.
        what: &'static str,
        /// Level of the bytes.
        written: ClusterLevel,
        /// Highest level of the reader.
        reader: ClusterLevel,
        /// First release that reads them; empty if unknown.
        release: String,
    },
}

/// Why a delete is not valid.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum InvalidDelete {
    /// The text is no id.
    #[error("{0:?} is not the id of a delete: expected 32 hexadecimal digits")]
    Id(String),
    /// A matcher has an unknown operator.
    #[error("{0:?} is not a matcher operator")]
    Operator(String),
    /// A regular expression does not compile.
    #[error(transparent)]
    Pattern(#[from] RegexpError),
    /// The selectors have this many bytes, which is too many.
    #[error("the selectors of a delete take {0} bytes, more than {DELETE_SELECTORS_BYTES_MAX}")]
    TooLong(usize),
}

/// Why no control state can be rebuilt from blocks.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RebuildError {
    /// There is nothing to rebuild from.
    #[error("there are no intact blocks")]
    NoBlocks,
    /// No sequence of splits puts the series where they are.
    #[error(
        "no shard map fits the series of these blocks: they are from several clusters, or a whole shard is missing"
    )]
    NoShardMap,
}

/// A text that names no role.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "{0:?} is not a role: expected scraper, ingester, gateway, querier, compactor, ruler or alertmanager"
)]
pub struct UnknownRole(pub String);

fn release_to_start(release: &str) -> String {
    if release.is_empty() { "a newer release".to_owned() } else { format!("norn {release} or newer") }
}

pub(crate) fn decode_json<T: DeserializeOwned>(bytes: &[u8], what: &'static str) -> Result<T, FormatError> {
    serde_json::from_slice(bytes)
        .map_err(|error| FormatError::Malformed { what, reason: ErrorReason::from_cause(error) })
}
