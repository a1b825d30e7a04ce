//! Errors of the calls that other crates make. Discoverers report their failures through their sink instead.

use service::chain;

use crate::kubernetes::reason;

/// Why a file, a name or the Kubernetes API gave no response. Its text includes all causes.
#[derive(Debug, thiserror::Error)]
pub enum DiscoveryError {
    /// A file of targets cannot be read.
    #[error("{0}")]
    Unreadable(std::io::Error),
    /// A file of targets is malformed, or exceeds a limit.
    #[error("{}", chain(.0.as_ref()))]
    InvalidTargets(anyhow::Error),
    /// The resolver cannot be set up, or a lookup failed.
    #[error("{}", chain(.0.as_ref()))]
    Dns(anyhow::Error),
    /// No client for the API server can be made: a retry does not help.
    #[error("{}", chain(.0.as_ref()))]
    NoCluster(anyhow::Error),
    /// The API server refused a request, or did not answer.
    #[error("{}", reason(.0))]
    Request(Box<kube::Error>),
    /// No request can be built, such as for an empty name.
    #[error(transparent)]
    InvalidRequest(#[from] kube::core::request::Error),
}

impl From<kube::Error> for DiscoveryError {
    fn from(error: kube::Error) -> Self {
        Self::Request(Box::new(error))
    }
}
