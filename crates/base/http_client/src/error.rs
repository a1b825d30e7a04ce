//! Errors of HTTP requests. The messages are those of Prometheus where it has one.

use std::path::PathBuf;

/// An error of this crate.
#[derive(Debug, thiserror::Error)]
pub enum HttpClientError {
    /// No request can be built from the address, credentials or certificates.
    #[error("{0}")]
    BadRequest(String),
    /// A file with a secret or a certificate cannot be read.
    #[error("unable to read file {}: {reason}", path.display())]
    File {
        /// Path from the configuration.
        path: PathBuf,
        /// Error of the file system.
        reason: std::io::Error,
    },
    /// A stream could not be opened, for this reason.
    #[error("{0}")]
    Connect(String),
    /// The AWS region is unknown.
    #[error("the AWS region is unknown: set region in the configuration, or AWS_REGION")]
    NoAwsRegion,
    /// No connection, or it broke.
    #[error("{method} {url:?}: {reason}")]
    Request {
        /// As Go writes it, like `Get`.
        method: String,
        /// URL of the request.
        url: String,
        /// The operating system's error.
        reason: String,
    },
    /// The response exceeds the caller's limit.
    #[error("the response from {url:?} is longer than {limit} bytes")]
    TooLong {
        /// URL of the request.
        url: String,
        /// The limit in bytes.
        limit: usize,
    },
}
