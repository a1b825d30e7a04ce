//! `tls_config`: the TLS settings of an HTTP client.

use std::path::Path;

use super::{SecretSource, pair};
use crate::check::{ConfigErrors, KeyPath, SpannedText};
use crate::error::ValueError;
use crate::raw;
use crate::schema::Section;

/// Minimum or maximum version of TLS.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum TlsVersion {
    /// Version 1.2 of TLS.
    V1_2,
    /// Version 1.3 of TLS.
    V1_3,
}

/// Trusted authorities, and the client's certificate.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct TlsClient {
    /// Certificates of the authorities that are trusted, as PEM; those of the system when none are given.
    pub authorities: Option<SecretSource>,
    /// The client's own certificate and key, as PEM.
    pub identity: Option<(SecretSource, SecretSource)>,
    /// The name that the server's certificate must have, in place of the address's.
    pub server_name: Option<String>,
    /// Whether the server may have any certificate.
    pub accepts_any: bool,
    /// Lowest version to use.
    pub version_min: Option<TlsVersion>,
    /// Highest version to use.
    pub version_max: Option<TlsVersion>,
}

/// Checks the section at `path`.
pub fn build(
    raw: Option<raw::TlsConfig>,
    path: &KeyPath,
    base_dir: &Path,
    errors: &mut ConfigErrors,
) -> TlsClient {
    let Some(raw) = raw else { return TlsClient::default() };
    raw.report(path, errors);
    let authorities = pair(raw.ca, raw.ca_file, ["ca", "ca_file"], path, base_dir, errors);
    let certificate = pair(raw.cert, raw.cert_file, ["cert", "cert_file"], path, base_dir, errors);
    let key = pair(raw.key, raw.key_file, ["key", "key_file"], path, base_dir, errors);
    let identity = match (certificate, key) {
        (Some(certificate), Some(key)) => Some((certificate, key)),
        (Some(_), None) => {
            errors.add(
                path,
                "exactly one of key or key_file must be configured when a client certificate is configured",
            );
            None
        }
        (None, Some(_)) => {
            errors.add(
                path,
                "exactly one of cert or cert_file must be configured when a client key is configured",
            );
            None
        }
        (None, None) => None,
    };
    let min_version =
        raw.min_version.filter(|text| !is_outdated(&text.value, &path.key("min_version"), errors));
    let mut version =
        |key: &str, text: Option<&SpannedText>| errors.convert_given(&path.key(key), text, parse_version);
    TlsClient {
        authorities,
        identity,
        server_name: raw.server_name.map(|name| name.value).filter(|name| !name.is_empty()),
        accepts_any: raw.insecure_skip_verify,
        version_min: version("min_version", min_version.as_ref()),
        version_max: version("max_version", raw.max_version.as_ref()),
    }
}

/// Returns whether a version is too old to be supported. As a minimum version it changes nothing for servers that support a
/// newer one.
fn is_outdated(version: &str, path: &KeyPath, errors: &mut ConfigErrors) -> bool {
    let is_outdated = matches!(version, "TLS10" | "TLS11");
    if is_outdated {
        errors.warn(format!("{path}: servers that support only TLS 1.1 or older cannot be reached"));
    }
    is_outdated
}

fn parse_version(text: &str) -> Result<TlsVersion, ValueError> {
    match text {
        "TLS12" => Ok(TlsVersion::V1_2),
        "TLS13" => Ok(TlsVersion::V1_3),
        "TLS10" | "TLS11" => Err(ValueError::UnsafeTlsVersion { text: text.to_owned() }),
        _ => Err(ValueError::TlsVersion { text: text.to_owned() }),
    }
}
