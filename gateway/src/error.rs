//! Errors that occur when a gateway starts.

/// Error of starting a gateway. Later errors are returned to callers.
#[derive(Debug, thiserror::Error)]
pub enum GatewayError {
    /// A limit that must be positive is 0.
    #[error("gateway configuration: {key} is 0, expected at least 1")]
    ZeroLimit {
        /// Name of the limit.
        key: &'static str,
    },
    /// The worker that opens or reads the cache directory panicked.
    #[error("reading the cache directory was aborted")]
    Cache(#[source] tokio::task::JoinError),
}
