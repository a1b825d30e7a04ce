//! Why a key or a certificate cannot be used. Messages never contain a secret.

use std::path::{Path, PathBuf};

use model::{ErrorCause, ErrorReason};

/// Error of reading a cluster key or certificates.
#[derive(Debug, thiserror::Error)]
pub enum CredentialsError {
    /// A file is unreadable, or its content is not valid.
    #[error("{}: {reason}", path.display())]
    File {
        /// As it was configured.
        path: PathBuf,
        /// What is wrong with it.
        #[source]
        reason: ErrorReason,
    },
    /// The cluster's name is no DNS name.
    #[error("the cluster's name {0:?} cannot be used in a certificate: use letters, digits and -")]
    ClusterName(String),
    /// The name that a server's certificate must have is neither a DNS name nor an IP address.
    #[error("{0:?} is not a valid server name")]
    ServerName(String),
    /// The TLS library refuses the settings.
    #[error(transparent)]
    Tls(Box<dyn std::error::Error + Send + Sync>),
}

pub(crate) fn in_file(path: &Path, error: impl Into<ErrorCause>) -> CredentialsError {
    CredentialsError::File { path: path.to_owned(), reason: ErrorReason::from_cause(error) }
}
