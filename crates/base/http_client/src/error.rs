//! Errors of HTTP requests. The messages are those of Prometheus where it has one.

use std::io;
use std::path::PathBuf;

use model::ErrorReason;
use service::chain;

/// An error of this crate.
#[derive(Debug, thiserror::Error)]
pub enum HttpClientError {
    /// No request can be built from the address, credentials or certificates.
    #[error("{0}")]
    BadRequest(#[source] ErrorReason),
    /// A file with a secret or a certificate cannot be read.
    #[error("unable to read file {}: {reason}", path.display())]
    File {
        /// Path from the configuration.
        path: PathBuf,
        /// Error of the file system.
        reason: io::Error,
    },
    /// A stream could not be opened, for this reason.
    #[error("{0}")]
    Connect(ConnectError),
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
        #[source]
        reason: ErrorReason,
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

/// Why no connection was opened. The text includes the cause, and is worded like Go's, because users compare the errors of
/// targets with those in Prometheus.
#[derive(Debug, thiserror::Error)]
pub enum ConnectError {
    /// The URL of the server or the proxy has no valid address.
    #[error(transparent)]
    Address(#[from] config::UrlError),
    /// The Unix socket at this path cannot be reached.
    #[error("dial unix {path}: {1}", path = .0.display())]
    Unix(PathBuf, io::Error),
    /// Nothing listens at this address.
    #[error("dial tcp {0}: connect: connection refused")]
    Refused(String),
    /// This address cannot be reached for another reason.
    #[error("dial tcp {0}: {1}")]
    Tcp(String, io::Error),
    /// A server within this process cannot be reached.
    #[error("{0}")]
    InProcess(io::Error),
    /// The exchange with the proxy failed.
    #[error("proxyconnect tcp: {0}")]
    Proxy(Box<dyn std::error::Error + Send + Sync>),
    /// The header with this name cannot be sent to the proxy.
    #[error("proxy_connect_header {0:?} contains characters that are invalid in a header")]
    ProxyHeader(String),
    /// The proxy refused a tunnel with this status.
    #[error("{0}")]
    TunnelRefused(String),
    /// The certificates or the key cannot be loaded.
    #[error("{0}")]
    TlsSettings(Box<HttpClientError>),
    /// No certificate can have the server's name.
    #[error("tls: {0}")]
    ServerName(rustls::pki_types::InvalidDnsNameError),
    /// The TLS handshake failed.
    #[error("tls: {}", chain(.0))]
    Tls(io::Error),
    /// HTTP cannot be started on the stream.
    #[error("{}", chain(.0))]
    Http(hyper::Error),
}
