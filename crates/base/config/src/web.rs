//! The file of `--web.config.file`: TLS, users, headers and limits of HTTP servers.
//!
//! Cipher suites and curves stay names: the TLS library decides which exist.
//!
//! Source: exporter-toolkit `web/tls_config.go`, `web/handler.go`.

use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

use crate::check::{ConfigErrors, KeyPath, SpannedText};
use crate::error::ValueError;
use crate::schema::Section;
use crate::yaml::{self, YamlDocument};
use crate::{ConfigError, Secret, SecretSource, TlsVersion, raw};

/// The validated file.
#[derive(Clone, Debug, Default)]
pub struct WebConfig {
    /// `None` for a server without TLS.
    pub tls: Option<TlsServer>,
    /// Whether HTTP/2 is enabled, which needs TLS.
    pub http2: bool,
    /// Headers of each response.
    pub headers: BTreeMap<String, String>,
    /// Hashes of passwords, by user; empty when no login is required.
    pub users: BTreeMap<String, Secret>,
    /// `None` for no limit.
    pub rate_limit: Option<RateLimit>,
    /// Warnings to log about settings that are accepted but leave access open.
    pub warnings: Vec<String>,
}

/// The section `tls_server_config`.
#[derive(Clone, Debug)]
pub struct TlsServer {
    /// The server's certificate, as PEM.
    pub certificate: SecretSource,
    /// Its key, as PEM.
    pub key: SecretSource,
    /// Which certificates of clients are wanted.
    pub client_auth: ClientAuth,
    /// The authorities that sign client certificates, as PEM; those of the system if none are given.
    pub client_authorities: Option<SecretSource>,
    /// Names of which a client's certificate must have one; `None` for any.
    pub client_names: Option<Vec<String>>,
    /// Lowest version to accept.
    pub version_min: TlsVersion,
    /// Highest version to accept.
    pub version_max: TlsVersion,
    /// Go's names of the cipher suites up to TLS 1.2; empty for the usual ones.
    pub cipher_suites: Vec<String>,
    /// Whether the order of the server's cipher suites counts.
    pub prefers_own_order: bool,
    /// Go's names of the curves, the best first; empty for the usual ones.
    pub curves: Vec<String>,
}

/// Whether clients need a certificate.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum ClientAuth {
    /// No certificate is requested.
    #[default]
    NotRequested,
    /// Any certificate, or none.
    AnyIfGiven,
    /// Any certificate is accepted.
    Any,
    /// A certificate that an authority signed, or none.
    VerifiedIfGiven,
    /// A certificate that an authority signed.
    Verified,
}

/// `rate_limit`: one request per interval, and a burst after a pause.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RateLimit {
    /// The time between two requests; never zero.
    pub interval: Duration,
    /// How many may come at once.
    pub burst: u32,
}

/// The headers that can be set, with the values that they may have; none where any will do.
const HEADERS: [(&str, &[&str]); 5] = [
    ("Content-Security-Policy", &[]),
    ("Strict-Transport-Security", &[]),
    ("X-Content-Type-Options", &["nosniff"]),
    ("X-Frame-Options", &["deny", "sameorigin"]),
    ("X-XSS-Protection", &[]),
];

/// Reads the text of the file. Files that it names are relative to `base_dir`.
///
/// # Errors
/// As for [`crate::parse`].
pub fn parse(text: &str, base_dir: &Path) -> Result<WebConfig, ConfigError> {
    let raw: raw::WebFile = yaml::read(&YamlDocument::first(text).text)?;
    let mut errors = ConfigErrors::default();
    let root = KeyPath::root();
    raw.report(&root, &mut errors);
    let tls = raw.tls_server_config.and_then(|tls| tls.build(base_dir, &mut errors));
    let http = raw.http_server_config.unwrap_or_default();
    http.report(&root.key("http_server_config"), &mut errors);
    let rate_limit = raw.rate_limit.and_then(|limit| limit.build(&mut errors));
    let users = raw.basic_auth_users.unwrap_or_default();
    let config = WebConfig {
        tls,
        http2: http.http2.unwrap_or(true),
        headers: headers(http.headers.unwrap_or_default(), &mut errors),
        users: users.into_iter().map(|(user, hash)| (user, Secret::new(hash.value))).collect(),
        rate_limit,
        warnings: errors.take_warnings(),
    };
    errors.into_result(config)
}

fn headers(raw: BTreeMap<String, SpannedText>, errors: &mut ConfigErrors) -> BTreeMap<String, String> {
    let path = KeyPath::root().key("http_server_config").key("headers");
    for (name, value) in &raw {
        match HEADERS.iter().find(|(known, _)| known == name) {
            None => errors.at(&path, value, format!("HTTP header {name:?} can not be configured")),
            Some((_, allowed)) if !allowed.is_empty() && !allowed.contains(&&*value.value) => {
                let message = format!(
                    "invalid value for {name}. Expected one of: {allowed:?}, but got: {:?}",
                    value.value
                );
                errors.at(&path, value, message);
            }
            Some(_) => {}
        }
    }
    let given = raw.into_iter().filter(|(_, value)| !value.value.is_empty());
    given.map(|(name, value)| (name, value.value)).collect()
}

impl raw::TlsServer {
    /// Returns the section; `None` when it is empty or incomplete.
    fn build(self, base_dir: &Path, errors: &mut ConfigErrors) -> Option<TlsServer> {
        let path = KeyPath::root().key("tls_server_config");
        self.report(&path, errors);
        let is_given = |text: &Option<SpannedText>| text.as_ref().is_some_and(|text| !text.value.is_empty());
        let texts = [
            &self.cert,
            &self.cert_file,
            &self.key,
            &self.key_file,
            &self.client_ca,
            &self.client_ca_file,
            &self.client_auth_type,
        ];
        let is_wanted = texts.into_iter().any(is_given);
        let client_auth =
            errors.convert_given(&path.key("client_auth_type"), self.client_auth_type.as_ref(), client_auth);
        let client_auth = client_auth.unwrap_or_default();
        let certificate = source(self.cert, self.cert_file, base_dir);
        let key = source(self.key, self.key_file, base_dir);
        let authorities = source(self.client_ca, self.client_ca_file, base_dir);
        let mut version =
            |key: &str, text: Option<&SpannedText>| errors.convert_given(&path.key(key), text, version);
        let version_min = version("min_version", self.min_version.as_ref()).unwrap_or(TlsVersion::V1_2);
        let version_max = version("max_version", self.max_version.as_ref()).unwrap_or(TlsVersion::V1_3);
        if !is_wanted {
            return None;
        }
        if version_min > version_max {
            errors.add(&path, "min_version is newer than max_version: no TLS version is left");
        }
        if authorities.is_some() && client_auth == ClientAuth::NotRequested {
            errors.add(&path, "client CA's have been configured without a Client Auth Policy");
        }
        let texts =
            |list: Option<Vec<SpannedText>>| list.into_iter().flatten().map(|text| text.value).collect();
        let client_names = self.client_allowed_sans.map(|names| texts(Some(names)));
        if client_names.is_some() && client_auth == ClientAuth::NotRequested {
            errors.warn(format!(
                "{path}.client_allowed_sans has no effect without client_auth_type: no certificate is asked for"
            ));
        }
        if certificate.is_none() {
            errors.add(&path, "missing one of cert or cert_file");
        } else if key.is_none() {
            errors.add(&path, "missing one of key or key_file");
        }
        Some(TlsServer {
            certificate: certificate?,
            key: key?,
            client_auth,
            client_authorities: authorities,
            client_names,
            version_min,
            version_max,
            cipher_suites: texts(self.cipher_suites),
            prefers_own_order: self.prefer_server_cipher_suites.unwrap_or(true),
            curves: texts(self.curve_preferences),
        })
    }
}

/// Returns a text that is given inline or in a file; the file wins.
fn source(inline: Option<SpannedText>, file: Option<SpannedText>, base_dir: &Path) -> Option<SecretSource> {
    let given = |text: Option<SpannedText>| text.map(|text| text.value).filter(|text| !text.is_empty());
    let file = given(file).map(|file| SecretSource::File(base_dir.join(file)));
    file.or_else(|| Some(SecretSource::Inline(Secret::new(given(inline)?))))
}

/// Reads the name that Go has for it.
fn client_auth(text: &str) -> Result<ClientAuth, ValueError> {
    match text {
        "NoClientCert" => Ok(ClientAuth::NotRequested),
        "RequestClientCert" => Ok(ClientAuth::AnyIfGiven),
        "RequireClientCert" | "RequireAnyClientCert" => Ok(ClientAuth::Any),
        "VerifyClientCertIfGiven" => Ok(ClientAuth::VerifiedIfGiven),
        "RequireAndVerifyClientCert" => Ok(ClientAuth::Verified),
        _ => Err(ValueError::ClientAuth { text: text.to_owned() }),
    }
}

fn version(text: &str) -> Result<TlsVersion, ValueError> {
    match text {
        "TLS12" => Ok(TlsVersion::V1_2),
        "TLS13" => Ok(TlsVersion::V1_3),
        "TLS10" | "TLS11" => Err(ValueError::UnsafeTlsVersion { text: text.to_owned() }),
        _ => Err(ValueError::TlsVersion { text: text.to_owned() }),
    }
}

impl raw::RateLimit {
    fn build(self, errors: &mut ConfigErrors) -> Option<RateLimit> {
        let path = KeyPath::root().key("rate_limit");
        self.report(&path, errors);
        let interval = errors.convert_given(&path.key("interval"), self.interval.as_ref(), go_duration)?;
        // A burst of zero or less admits no request, in Go as here.
        let burst = u32::try_from(self.burst.unwrap_or_default().max(0)).unwrap_or(u32::MAX);
        (!interval.is_zero()).then_some(RateLimit { interval, burst })
    }
}

/// Reads a duration as Go writes it: `100ms`, `1.5s`, `1m30s`; a number alone is in nanoseconds.
fn go_duration(text: &str) -> Result<Duration, ValueError> {
    if let Ok(nanoseconds) = text.parse() {
        return Ok(Duration::from_nanos(nanoseconds));
    }
    model::go_literal::parse_duration_ms(text)
        .and_then(|ms| Duration::try_from_secs_f64(ms / 1e3).ok())
        .ok_or_else(|| ValueError::Duration { text: text.to_owned() })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(text: &str) -> Result<WebConfig, String> {
        parse(text, Path::new("/etc/norn")).map_err(|error| error.to_string())
    }

    #[test]
    fn everything_is_read() {
        let config = read(
            "
tls_server_config:
  cert_file: server.crt
  key: secret
  client_auth_type: RequireAndVerifyClientCert
  client_ca_file: /ca.crt
  client_allowed_sans: [one, two]
  min_version: TLS13
  cipher_suites: [TLS_AES_128_GCM_SHA256]
  prefer_server_cipher_suites: false
  curve_preferences: [X25519]
http_server_config:
  http2: false
  headers: {X-XSS-Protection: 1, X-Frame-Options: deny, Content-Security-Policy: ''}
basic_auth_users: {alice: hash}
rate_limit: {interval: 1m1.5s, burst: 3}
",
        )
        .expect("a valid file");
        let tls = config.tls.expect("TLS is given");
        assert_eq!(tls.certificate, SecretSource::File("/etc/norn/server.crt".into()));
        assert_eq!(tls.key, SecretSource::Inline(Secret::new("secret")));
        assert_eq!(tls.client_auth, ClientAuth::Verified);
        assert_eq!(tls.client_authorities, Some(SecretSource::File("/ca.crt".into())));
        assert_eq!(tls.client_names, Some(vec!["one".to_owned(), "two".to_owned()]));
        assert_eq!((tls.version_min, tls.version_max), (TlsVersion::V1_3, TlsVersion::V1_3));
        assert_eq!((tls.cipher_suites.len(), tls.prefers_own_order, tls.curves.len()), (1, false, 1));
        assert!(!config.http2);
        let headers = [("X-Frame-Options", "deny"), ("X-XSS-Protection", "1")];
        assert!(config.headers.iter().map(|(name, value)| (&**name, &**value)).eq(headers));
        assert_eq!(config.users["alice"].expose(), "hash");
        let limit = RateLimit { interval: Duration::from_millis(61_500), burst: 3 };
        assert_eq!(config.rate_limit, Some(limit));
    }

    /// The cases of exporter-toolkit's own tests, `web/testdata`.
    #[test]
    fn files_are_refused_as_the_toolkit_refuses_them() {
        let tls = |keys: &str| format!("tls_server_config: {{{keys}}}");
        let pair = "cert_file: a, key_file: b";
        let with_pair = |keys: &str| tls(&format!("{pair}, {keys}"));
        for (text, expected) in [
            (String::new(), ""),
            ("rate_limit: {interval: 0, burst: 0}".to_owned(), ""),
            ("hWkNKCp3fvIx3jKnsaBI\nTuEjdwNS8A2vYdFbiKqr\n".to_owned(), "mapping"),
            (tls("cert_filse: a"), "unknown key, did you mean \"cert_file\"?"),
            (tls("cert_file: '', key_file: b"), "missing one of cert or cert_file"),
            (tls("cert: '', key_file: b"), "missing one of cert or cert_file"),
            (tls("cert_file: a, key_file: ''"), "missing one of key or key_file"),
            (tls("cert_file: a, key: ''"), "missing one of key or key_file"),
            (tls("cert_file: '', key_file: '', client_auth_type: x"), "missing one of cert or cert_file"),
            (with_pair("client_auth_type: x"), "invalid ClientAuth: x"),
            (with_pair("client_ca_file: /dev/null"), "without a Client Auth Policy"),
            (with_pair("min_version: TLS111"), "unknown TLS version: TLS111"),
            (with_pair("min_version: TLS11"), "TLS11 is not supported"),
            (with_pair("min_version: TLS13, max_version: TLS12"), "no TLS version is left"),
            (
                "http_server_config: {headers: {Content-Type: a}}".to_owned(),
                "HTTP header \"Content-Type\" can not be configured",
            ),
            (
                "http_server_config: {headers: {X-Frame-Options: a}}".to_owned(),
                "invalid value for X-Frame-Options",
            ),
            ("rate_limit: {interval: 1d}".to_owned(), "not a duration"),
        ] {
            let error = read(&text).err().unwrap_or_default();
            assert!(error.contains(expected) && error.is_empty() == expected.is_empty(), "{text}: {error}");
        }
        let open = read(&with_pair("client_allowed_sans: [a]")).expect("the toolkit takes it");
        assert_eq!(open.warnings.len(), 1);
    }
}
