//! Errors of the calls that other crates make. Discoverers report their failures through their sink instead.

/// Why a file, a name or the Kubernetes API gave no response. The texts come from the library or the server.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DiscoveryError {
    /// A file of targets cannot be read.
    #[error("{0}")]
    Unreadable(String),
    /// A file of targets is malformed, or exceeds a limit.
    #[error("{0}")]
    InvalidTargets(String),
    /// The resolver cannot be set up, or a lookup failed.
    #[error("{0}")]
    Dns(String),
    /// No client for the API server can be made: a retry does not help.
    #[error("{0}")]
    NoCluster(String),
    /// The API server refused a request, or did not answer.
    #[error("{0}")]
    Request(String),
}
