//! The server side of a TLS connection.

use std::io::{self, ErrorKind};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use rustls::pki_types::CertificateDer;
use rustls::sign::CertifiedKey;
use service::files::{FollowedFiles, FollowedValue};
use service::tls::{ClientCertificates, ServerTls, TlsError, alternative_names, buffered, enlarge_writes};
use tokio::net::TcpStream;
use tokio_rustls::TlsAcceptor;

use super::{PROTOCOL, PemReader};
use crate::credentials::{CredentialsError, in_file};
use crate::link::PeerConnection;
use crate::rights::ROLES;

/// How long a client may take for its part of the handshake.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);
/// The first byte of a TLS connection; HTTP/2 without TLS begins with a letter.
const HANDSHAKE_RECORD: u8 = 0x16;

/// The TLS files of a server for callers outside the cluster, all in PEM.
#[derive(Clone, Debug)]
pub struct ListenerFiles {
    /// The server's certificate, with those of intermediate authorities.
    pub certificate: PathBuf,
    /// The private key.
    pub key: PathBuf,
    /// The authorities that sign the certificates of callers; `None` when callers need none.
    pub client_authorities: Option<PathBuf>,
}

/// Accepts TLS connections.
pub struct Acceptor {
    pub(super) tls: TlsAcceptor,
    /// The suffix after a role's name in certificates; `None` if callers have no roles.
    pub(super) roles: Option<String>,
    /// Whether callers may connect without TLS.
    pub(super) is_optional: bool,
}

impl AsRef<Self> for Acceptor {
    fn as_ref(&self) -> &Self {
        self
    }
}

impl Acceptor {
    /// Reads the files, and reloads them when they change.
    ///
    /// # Errors
    /// A message that names the file.
    pub fn open(files: ListenerFiles) -> Result<FollowedValue<Self>, CredentialsError> {
        FollowedValue::new("certificate for other clusters", move |followed| Self::read(&files, followed))
    }

    fn read(files: &ListenerFiles, followed: &mut FollowedFiles) -> Result<Self, CredentialsError> {
        let mut reader = PemReader(followed);
        let identity = reader.identity(&files.certificate, &files.key)?;
        let mut clients = None;
        if let Some(file) = &files.client_authorities {
            let authorities = Some(reader.authorities(file)?);
            clients = Some(ClientCertificates { authorities, names: None, are_required: true });
        }
        let file = files.client_authorities.as_ref().unwrap_or(&files.certificate);
        Self::new(identity, clients).map_err(|error| in_file(file, error))
    }

    pub(super) fn new(
        identity: Arc<CertifiedKey>,
        clients: Option<ClientCertificates>,
    ) -> Result<Self, TlsError> {
        let server = ServerTls { clients, protocols: vec![PROTOCOL], ..ServerTls::new(identity) };
        Ok(Self { tls: TlsAcceptor::from(server.build()?), roles: None, is_optional: false })
    }

    /// Accepts a connection.
    pub(crate) async fn accept(&self, stream: TcpStream) -> io::Result<PeerConnection> {
        let shake_hands = async {
            let mut first = [0];
            if self.is_optional && stream.peek(&mut first).await? == 1 && first[0] != HANDSHAKE_RECORD {
                return Ok(PeerConnection::plain(stream));
            }
            let stream = self.tls.accept_with(buffered(stream), |session| enlarge_writes(session)).await?;
            let certificates = stream.get_ref().1.peer_certificates().unwrap_or_default();
            let role = self.roles.as_ref().map(|suffix| {
                let role = certificates.first().and_then(|certificate| role(certificate, suffix));
                role.unwrap_or_default()
            });
            Ok(PeerConnection::encrypted(stream.into(), role))
        };
        let shaken = tokio::time::timeout(HANDSHAKE_TIMEOUT, shake_hands).await;
        shaken.unwrap_or_else(|_| Err(ErrorKind::TimedOut.into()))
    }
}

/// Returns the role that a certificate names before a suffix.
fn role(certificate: &CertificateDer<'_>, suffix: &str) -> Option<&'static str> {
    let names = alternative_names(certificate);
    let mut roles = names.iter().filter_map(|name| name.strip_suffix(suffix));
    roles.find_map(|name| ROLES.into_iter().find(|role| *role == name))
}
