//! TLS for servers: certificates and keys in PEM, and validation of client certificates.
//!
//! Call it within [`FollowedValue::new`](crate::files::FollowedValue::new): then new handshakes use the current files, and
//! existing connections are not interrupted.

mod clients;
mod names;
mod suites;

use std::sync::Arc;

use rustls::ConnectionCommon;
use rustls::crypto::CryptoProvider;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::{DEFAULT_VERSIONS, ServerConfig, SupportedProtocolVersion};
use tokio::io::{AsyncRead, BufReader};

pub use clients::ClientCertificates;
pub use names::alternative_names;
pub use rustls::version::{TLS12, TLS13};
pub use suites::{default_provider, provider};

/// How many bytes one system call reads beneath TLS.
const READ_BUFFER_BYTES: usize = 64 << 10;

/// How many encrypted bytes may wait to be sent, and so the most that one system call writes.
const WRITE_BUFFER_BYTES: usize = 256 << 10;

/// Lets a connection write large messages in few system calls.
pub fn enlarge_writes<D>(connection: &mut ConnectionCommon<D>) {
    connection.set_buffer_limit(Some(WRITE_BUFFER_BYTES));
}

/// Prepares a socket for TLS. Without a buffer, rustls makes a system call for each 4 KiB that it reads.
pub fn buffered<S: AsyncRead>(socket: S) -> BufReader<S> {
    BufReader::with_capacity(READ_BUFFER_BYTES, socket)
}

/// Why the TLS settings are invalid.
#[derive(Debug, thiserror::Error)]
pub enum TlsError {
    /// The text contains no certificates.
    #[error("not a certificate in PEM")]
    Certificate,
    /// The text contains no private key.
    #[error("not a private key in PEM")]
    Key,
    /// Certificate and key do not match.
    #[error("certificate and key: {0}")]
    Identity(#[source] rustls::Error),
    /// A certificate is not valid as an authority.
    #[error("certificate authority: {0}")]
    Authority(String),
    /// The `cipher` or `curve` of this name exists in Go, but not here.
    #[error("{0} {1} is not supported")]
    Unsupported(&'static str, String),
    /// No `cipher` or `curve` has this name.
    #[error("unknown {0}: {1}")]
    Unknown(&'static str, String),
    /// The client and server could not agree on versions, cipher suites or curves.
    #[error("TLS settings: {0}")]
    Settings(#[source] rustls::Error),
}

/// Reads all certificates of a text, which must have one.
///
/// # Errors
/// When there is none, or one is damaged.
pub fn certificates(pem: &[u8]) -> Result<Vec<CertificateDer<'static>>, TlsError> {
    let read: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(pem).collect();
    read.ok().filter(|certificates| !certificates.is_empty()).ok_or(TlsError::Certificate)
}

/// Returns the authorities that the system trusts.
pub fn system_authorities() -> Vec<CertificateDer<'static>> {
    // Ignore unreadable certificates.
    rustls_native_certs::load_native_certs().certs
}

/// Parses the identity of a process: its certificate with those of intermediate authorities, and its key.
///
/// # Errors
/// When one of them is damaged, or they do not belong together.
pub fn identity(certificate: &[u8], key: &[u8]) -> Result<Arc<CertifiedKey>, TlsError> {
    let chain = certificates(certificate)?;
    let key = PrivateKeyDer::from_pem_slice(key).map_err(|_| TlsError::Key)?;
    let key = default_provider().key_provider.load_private_key(key).map_err(TlsError::Identity)?;
    // rustls would compare the keys too, but it cannot parse certificates of X.509 version 1, which many servers accept.
    let (_, own) = x509_parser::parse_x509_certificate(&chain[0]).map_err(|_| TlsError::Certificate)?;
    if key.public_key().is_some_and(|public| public.as_ref() != own.public_key().raw) {
        return Err(TlsError::Identity(rustls::InconsistentKeys::KeyMismatch.into()));
    }
    Ok(Arc::new(CertifiedKey::new(chain, key)))
}

/// TLS settings of a server.
pub struct ServerTls {
    /// Certificate chain and private key.
    pub identity: Arc<CertifiedKey>,
    /// Rules for client certificates; `None` if none are requested.
    pub clients: Option<ClientCertificates>,
    /// Cipher suites and curves.
    pub provider: CryptoProvider,
    /// Supported versions of TLS.
    pub versions: Vec<&'static SupportedProtocolVersion>,
    /// Whether the server's order of cipher suites takes precedence over the client's.
    pub prefers_own_order: bool,
    /// Application protocols (ALPN), preferred first.
    pub protocols: Vec<&'static str>,
}

impl ServerTls {
    /// Returns usual settings.
    pub fn new(identity: Arc<CertifiedKey>) -> Self {
        Self {
            identity,
            clients: None,
            provider: default_provider(),
            versions: DEFAULT_VERSIONS.to_vec(),
            prefers_own_order: false,
            protocols: Vec::new(),
        }
    }

    /// Builds the configuration for accepting connections.
    ///
    /// # Errors
    /// If the settings are contradictory, or an authority is invalid.
    pub fn build(self) -> Result<Arc<ServerConfig>, TlsError> {
        let provider = Arc::new(self.provider);
        let builder = ServerConfig::builder_with_provider(Arc::clone(&provider));
        let builder = builder.with_protocol_versions(&self.versions).map_err(TlsError::Settings)?;
        let builder = match self.clients {
            Some(clients) => builder.with_client_cert_verifier(clients.verifier(provider)?),
            None => builder.with_no_client_auth(),
        };
        let mut config = builder.with_cert_resolver(Arc::new(SingleCertAndKey::from(self.identity)));
        config.ignore_client_order = self.prefers_own_order;
        config.alpn_protocols = self.protocols.iter().map(|name| name.as_bytes().to_vec()).collect();
        Ok(Arc::new(config))
    }
}

#[cfg(test)]
mod tests;
