//! The client side of a TLS connection.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;

use rustls::pki_types::ServerName;
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::{ClientConfig, RootCertStore};
use service::files::{FollowedFiles, FollowedValue};
use service::tcp;
use service::tls::{buffered, enlarge_writes, system_authorities};
use tokio_rustls::TlsConnector;

use super::{PROTOCOL, PemReader};
use crate::credentials::{CredentialsError, in_file};
use crate::link::PeerConnection;

/// The TLS settings for calling a server outside the cluster; files are in PEM.
#[derive(Clone, Debug, Default)]
pub struct ServerFiles {
    /// The authorities that may sign the server's certificate; `None` for the system's.
    pub authorities: Option<PathBuf>,
    /// The client certificate and its key; `None` for servers that require none.
    pub identity: Option<(PathBuf, PathBuf)>,
    /// The name that the server's certificate must have; the host of its address when there is none.
    pub name: Option<String>,
}

/// Opens TLS connections.
pub struct Dialer {
    pub(super) tls: TlsConnector,
    /// The name that the certificates of servers must have; the host of the address when there is none.
    pub(super) name: Option<ServerName<'static>>,
    /// Whether servers without TLS are accepted.
    pub(super) is_optional: bool,
}

impl AsRef<Self> for Dialer {
    fn as_ref(&self) -> &Self {
        self
    }
}

impl Dialer {
    /// Reads the files, and reloads them when they change.
    ///
    /// # Errors
    /// A message that names the file.
    pub fn open(files: ServerFiles) -> Result<FollowedValue<Self>, CredentialsError> {
        FollowedValue::new("certificates of another cluster", move |followed| Self::read(&files, followed))
    }

    fn read(files: &ServerFiles, followed: &mut FollowedFiles) -> Result<Self, CredentialsError> {
        let mut reader = PemReader(followed);
        let mut roots = RootCertStore::empty();
        match &files.authorities {
            Some(file) => {
                for authority in reader.authorities(file)? {
                    roots.add(authority).map_err(|error| in_file(file, error))?;
                }
            }
            None => {
                roots.add_parsable_certificates(system_authorities());
            }
        }
        let identity = files.identity.as_ref().map(|(certificate, key)| reader.identity(certificate, key));
        let dialer =
            Self::new(roots, identity.transpose()?).map_err(|error| CredentialsError::Tls(error.into()))?;
        let name = files
            .name
            .clone()
            .map(|name| ServerName::try_from(name.clone()).map_err(|_| CredentialsError::ServerName(name)));
        Ok(Self { name: name.transpose()?, ..dialer })
    }

    pub(super) fn new(
        roots: RootCertStore,
        identity: Option<Arc<CertifiedKey>>,
    ) -> Result<Self, rustls::Error> {
        let client = ClientConfig::builder_with_provider(Arc::new(service::tls::default_provider()));
        let client = client.with_safe_default_protocol_versions()?.with_root_certificates(roots);
        let mut client = match identity {
            Some(identity) => client.with_client_cert_resolver(Arc::new(SingleCertAndKey::from(identity))),
            None => client.with_no_client_auth(),
        };
        client.alpn_protocols = vec![PROTOCOL.as_bytes().to_vec()];
        Ok(Self { tls: TlsConnector::from(Arc::new(client)), name: None, is_optional: false })
    }

    /// Connects to `address`, `host:port`.
    pub(crate) async fn connect(&self, address: &str) -> io::Result<PeerConnection> {
        let name = match &self.name {
            Some(name) => name.clone(),
            None => name_of(address)?,
        };
        let stream = tcp::connect(address).await?;
        match self.tls.connect_with(name, buffered(stream), |session| enlarge_writes(session)).await {
            Ok(stream) => Ok(PeerConnection::encrypted(stream.into(), None)),
            Err(error) if self.is_optional && speaks_no_tls(&error) => {
                Ok(PeerConnection::plain(tcp::connect(address).await?))
            }
            Err(error) => Err(error),
        }
    }
}

/// Returns the name that the certificate of a server at `host:port` must have.
fn name_of(address: &str) -> io::Result<ServerName<'static>> {
    let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
    let host = host.trim_start_matches('[').trim_end_matches(']').to_owned();
    ServerName::try_from(host).map_err(io::Error::other)
}

/// Returns whether a handshake failed because the server has no certificates: it ends the connection, or answers in HTTP/2.
fn speaks_no_tls(error: &io::Error) -> bool {
    let cause = error.get_ref().and_then(|cause| cause.downcast_ref::<rustls::Error>());
    cause.is_none_or(|cause| matches!(cause, rustls::Error::InvalidMessage(_)))
}
