//! TLS with certificates that are reloaded: new connections use the new certificates, and open connections are not affected.
//!
//! [`Dialer`] opens connections and [`Acceptor`] accepts them. The processes of a cluster do both with one certificate
//! ([`ClusterTls`]). A certificate of the cluster `a` has two names: `a.norn`, which both ends verify, since the addresses of
//! processes change, and `ROLE.a.norn`, which determines what its holder may call (`rights`).

mod acceptor;
mod dialer;
mod errors;

use std::path::{Path, PathBuf};
use std::sync::Arc;

use model::ErrorCause;
use rustls::RootCertStore;
use rustls::pki_types::{CertificateDer, ServerName};
use rustls::sign::CertifiedKey;
use service::files::{FollowedFiles, FollowedValue};
use service::tls::{ClientCertificates, alternative_names, certificates, identity};

pub use self::acceptor::{Acceptor, ListenerFiles};
pub use self::dialer::{Dialer, ServerFiles};
pub(crate) use self::errors::explain;
use crate::credentials::{CredentialsError, in_file};

/// Suffix of all names in certificates.
const DOMAIN: &str = "norn";
/// ALPN name of HTTP/2.
const PROTOCOL: &str = "h2";

/// Paths of the certificate files, all in PEM.
#[derive(Clone, Debug)]
pub struct TlsFiles {
    /// Certificate of this process, with those of intermediate authorities.
    pub certificate: PathBuf,
    /// Private key of the certificate.
    pub key: PathBuf,
    /// Authorities that sign the certificates of the cluster.
    pub authorities: PathBuf,
    /// Name of the cluster.
    pub cluster: String,
    /// Whether plain connections are still accepted.
    pub is_optional: bool,
}

/// The TLS settings for opening and accepting connections within a cluster.
pub struct ClusterTls {
    acceptor: Acceptor,
    dialer: Dialer,
}

impl AsRef<Acceptor> for ClusterTls {
    fn as_ref(&self) -> &Acceptor {
        &self.acceptor
    }
}

impl AsRef<Dialer> for ClusterTls {
    fn as_ref(&self) -> &Dialer {
        &self.dialer
    }
}

/// Reads PEM files that are watched for changes; each error names its file.
struct PemReader<'a>(&'a mut FollowedFiles);

impl PemReader<'_> {
    fn read(&mut self, path: &Path) -> Result<Vec<u8>, CredentialsError> {
        self.0.read(path).map_err(|error| in_file(path, error))
    }

    fn identity(&mut self, certificate: &Path, key: &Path) -> Result<Arc<CertifiedKey>, CredentialsError> {
        let chain = self.read(certificate)?;
        let key = self.read(key)?;
        identity(&chain, &key).map_err(|error| in_file(certificate, error))
    }

    fn authorities(&mut self, path: &Path) -> Result<Vec<CertificateDer<'static>>, CredentialsError> {
        certificates(&self.read(path)?).map_err(|error| in_file(path, error))
    }
}

impl ClusterTls {
    /// Reads the files, and reloads them when they change.
    ///
    /// # Errors
    /// A message that names the file.
    pub fn open(files: TlsFiles) -> Result<FollowedValue<Self>, CredentialsError> {
        FollowedValue::new("cluster certificate", move |followed| Self::read(&files, followed))
    }

    fn read(files: &TlsFiles, followed: &mut FollowedFiles) -> Result<Self, CredentialsError> {
        let mut reader = PemReader(followed);
        let identity = reader.identity(&files.certificate, &files.key)?;
        let authorities = reader.authorities(&files.authorities)?;
        let name = format!("{}.{DOMAIN}", files.cluster);
        if !identity.cert.first().is_some_and(|own| alternative_names(own).contains(&name)) {
            return Err(in_file(&files.certificate, format!("it does not have the name {name}")));
        }
        let clients = ClientCertificates {
            authorities: Some(authorities.clone()),
            names: Some(vec![name.clone()]),
            are_required: true,
        };
        let to_error = |error: ErrorCause| in_file(&files.authorities, error);
        let acceptor =
            Acceptor::new(Arc::clone(&identity), Some(clients)).map_err(|error| to_error(error.into()))?;
        let mut roots = RootCertStore::empty();
        for authority in authorities {
            roots.add(authority).map_err(|error| to_error(error.into()))?;
        }
        let dialer = Dialer::new(roots, Some(identity)).map_err(|error| to_error(error.into()))?;
        let roles = Some(format!(".{name}"));
        let name =
            ServerName::try_from(name).map_err(|_| CredentialsError::ClusterName(files.cluster.clone()))?;
        let is_optional = files.is_optional;
        Ok(Self {
            acceptor: Acceptor { roles, is_optional, ..acceptor },
            dialer: Dialer { name: Some(name), is_optional, ..dialer },
        })
    }
}
