//! TLS of `norn.global`: of the listener, and of each entry that is read.

use std::path::{Path, PathBuf};

use super::{protecting_file, text};
use crate::check::{ConfigErrors, KeyPath, SpannedText};
use crate::schema::Section;
use crate::section;

section! {
    /// Keys below `norn.global.tls`.
    ListenerTlsKeys { cert_file: SpannedText, key_file: SpannedText, client_ca_file: SpannedText, }
}

section! {
    /// `tls` of an entry of `norn.global.clusters` or `norn.global.thanos`.
    ServerTlsKeys { ca_file: SpannedText, cert_file: SpannedText, key_file: SpannedText, server_name: SpannedText, }
}

/// TLS settings of the listener for other clusters. Files are PEM.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ListenerTls {
    /// Certificate of the listener.
    pub certificate_file: PathBuf,
    /// The private key.
    pub private_key_file: PathBuf,
    /// The authorities that sign the certificates of callers; `None` when callers need none.
    pub client_authorities_file: Option<PathBuf>,
}

/// TLS settings for calling an entry. Files are PEM.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ServerTls {
    /// The authorities that sign the certificates of its servers; those of the system if not given.
    pub authorities_file: Option<PathBuf>,
    /// The client certificate and its private key.
    pub identity_files: Option<(PathBuf, PathBuf)>,
    /// The name that the certificates of its servers must have, in place of the address's.
    pub server_name: Option<String>,
}

impl ListenerTls {
    /// Returns the files that it names.
    pub(super) fn files(&self) -> impl Iterator<Item = &PathBuf> {
        [&self.certificate_file, &self.private_key_file].into_iter().chain(&self.client_authorities_file)
    }
}

impl ServerTls {
    /// Returns the files that it names.
    pub fn files(&self) -> impl Iterator<Item = &PathBuf> {
        let identity = self.identity_files.iter().flat_map(|(certificate, key)| [certificate, key]);
        self.authorities_file.iter().chain(identity)
    }
}

fn file(value: Option<SpannedText>, base_dir: &Path) -> Option<PathBuf> {
    text(value).map(|path| base_dir.join(path))
}

/// Reads a certificate and its key, which must be given together.
fn identity(
    certificate: Option<SpannedText>,
    key: Option<SpannedText>,
    path: &KeyPath,
    base_dir: &Path,
    errors: &mut ConfigErrors,
) -> Option<(PathBuf, PathBuf)> {
    match (file(certificate, base_dir), file(key, base_dir)) {
        (Some(certificate), Some(key)) => Some((certificate, key)),
        (None, None) => None,
        (certificate, _) => {
            let missing = if certificate.is_none() { "cert_file" } else { "key_file" };
            errors.add(&path.key(missing), "missing: name a file in PEM");
            None
        }
    }
}

pub(super) fn listener(
    raw: Option<ListenerTlsKeys>,
    path: &KeyPath,
    base_dir: &Path,
    errors: &mut ConfigErrors,
) -> Option<ListenerTls> {
    let raw = raw?;
    raw.report(path, errors);
    if text(raw.cert_file.clone()).is_none() && text(raw.key_file.clone()).is_none() {
        errors.add(&path.key("cert_file"), "missing: name a file in PEM");
    }
    let (certificate_file, private_key_file) = identity(raw.cert_file, raw.key_file, path, base_dir, errors)?;
    let client_authorities_file =
        protecting_file(raw.client_ca_file, &path.key("client_ca_file"), base_dir, errors);
    Some(ListenerTls { certificate_file, private_key_file, client_authorities_file })
}

pub(super) fn server(
    raw: Option<ServerTlsKeys>,
    path: &KeyPath,
    base_dir: &Path,
    errors: &mut ConfigErrors,
) -> Option<ServerTls> {
    let raw = raw?;
    raw.report(path, errors);
    Some(ServerTls {
        authorities_file: file(raw.ca_file, base_dir),
        identity_files: identity(raw.cert_file, raw.key_file, path, base_dir, errors),
        server_name: text(raw.server_name),
    })
}
