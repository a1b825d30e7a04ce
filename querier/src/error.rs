//! Errors from building a querier.

/// Why a querier could not be built.
#[derive(Debug, thiserror::Error)]
pub enum QuerierError {
    /// A limit is zero, so no query could run.
    #[error("--{name} is 0, so no query could run: expected at least 1")]
    ZeroLimit {
        /// The flag that sets it.
        name: &'static str,
    },
    /// The other clusters cannot be read from the configuration.
    #[error("{0}")]
    Clusters(String),
}
