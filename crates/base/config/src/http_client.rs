//! Settings for HTTP requests: authentication, TLS, proxies, headers. Used for targets and service discovery.

mod oauth2;
mod proxy;
pub mod sigv4;
mod tls;

use std::collections::BTreeMap;
use std::fmt;
use std::path::{Path, PathBuf};

use model::labels::quote;

pub use self::oauth2::{OauthConfig, SignatureAlgorithm, SignedAssertion};
pub use self::proxy::ProxyConfig;
pub use self::sigv4::{AwsRole, Sigv4Config};
pub use self::tls::build as tls_client;
pub use self::tls::{TlsClient, TlsVersion};
use crate::ValueSources;
use crate::check::{ConfigErrors, KeyPath, SecretText, SpannedText};
use crate::raw;
use crate::schema::{Section, Spanned};

/// Text that must never be printed or logged.
#[derive(Clone, PartialEq, Eq, Hash, Default, serde::Deserialize)]
#[serde(transparent)]
pub struct Secret(String);

impl From<String> for Secret {
    fn from(text: String) -> Self {
        Self(text)
    }
}

impl Secret {
    /// Wraps a text.
    pub fn new(text: impl Into<String>) -> Self {
        Self(text.into())
    }

    /// Returns the text, to be sent and never logged.
    pub fn expose(&self) -> &str {
        &self.0
    }
}

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(crate::secrets::HIDDEN)
    }
}

/// A text in the configuration, or a file that is read at each use.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum SecretSource {
    /// The text itself.
    Inline(Secret),
    /// An absolute path, or one relative to the working directory if the configuration has no directory. White space
    /// around the text in the file does not count.
    File(PathBuf),
}

impl SecretSource {
    /// Returns the file's path, if the secret is in a file.
    pub fn file(&self) -> Option<&Path> {
        match self {
            Self::File(path) => Some(path),
            Self::Inline(_) => None,
        }
    }
}

/// The `Authorization` header.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum HttpAuthentication {
    /// User and password; either may be empty.
    Basic {
        /// Name of the user.
        username: SecretSource,
        /// Password of the user.
        password: SecretSource,
    },
    /// A scheme, usually `Bearer`, and credentials.
    Credentials {
        /// The word before the credentials.
        scheme: String,
        /// Text after the type in the header.
        credentials: SecretSource,
    },
    /// A token issued by an OAuth 2.0 server.
    Oauth2(Box<OauthConfig>),
    /// `token=` and the token, which Marathon alone understands.
    Token(SecretSource),
    /// A signature of each request, for AWS.
    Sigv4(Box<Sigv4Config>),
}

/// Settings for HTTP requests (Prometheus's `http_config`).
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct HttpClient {
    /// The header, if one is sent.
    pub authentication: Option<HttpAuthentication>,
    /// Whether redirects are followed.
    pub follow_redirects: bool,
    /// Certificates and names.
    pub tls: TlsClient,
    /// The proxies to use, and the hosts that bypass them.
    pub proxy: ProxyConfig,
    /// Further headers, each with its values.
    pub headers: Vec<(String, Vec<SecretSource>)>,
    /// A Unix socket to connect to instead of the server's address.
    pub unix_socket: Option<PathBuf>,
}

impl Default for HttpClient {
    fn default() -> Self {
        Self {
            authentication: None,
            follow_redirects: true,
            tls: TlsClient::default(),
            proxy: ProxyConfig::default(),
            headers: Vec::new(),
            unix_socket: None,
        }
    }
}

impl HttpClient {
    /// Returns the files that are read for a request.
    pub fn files(&self) -> Vec<&Path> {
        let credentials = match &self.authentication {
            Some(HttpAuthentication::Basic { username, password }) => vec![username, password],
            Some(
                HttpAuthentication::Credentials { credentials, .. } | HttpAuthentication::Token(credentials),
            ) => {
                vec![credentials]
            }
            Some(HttpAuthentication::Oauth2(oauth2)) => {
                let signing_key = oauth2.assertion.iter().map(|assertion| &assertion.signing_key);
                signing_key.chain([&oauth2.client_secret]).collect()
            }
            Some(HttpAuthentication::Sigv4(_)) | None => Vec::new(),
        };
        let identity = self.tls.identity.iter().flat_map(|(certificate, key)| [certificate, key]);
        let headers = self.headers.iter().flat_map(|(_, values)| values);
        let sources = credentials.into_iter().chain(&self.tls.authorities).chain(identity).chain(headers);
        sources.filter_map(SecretSource::file).collect()
    }
}

/// Checks the client's keys of the section at `path`. `enable_http2` is not read: who allows HTTP/2 allows HTTP/1.1 as well.
pub fn build(
    raw: raw::HttpKeys,
    path: &KeyPath,
    sources: ValueSources<'_>,
    errors: &mut ConfigErrors,
) -> HttpClient {
    let base_dir = sources.base_dir;
    let proxy = raw::RawProxy {
        url: raw.proxy_url,
        no_proxy: raw.no_proxy,
        from_environment: raw.proxy_from_environment,
        connect_header: raw.proxy_connect_header,
    };
    HttpClient {
        unix_socket: None,
        follow_redirects: raw.follow_redirects,
        tls: tls::build(raw.tls_config, &path.key("tls_config"), base_dir, errors),
        proxy: proxy::build(proxy, path, sources, errors),
        headers: headers(raw.http_headers, &path.key("http_headers"), base_dir, errors),
        authentication: authentication(
            ExclusiveKeys {
                basic: raw.basic_auth,
                authorization: raw.authorization,
                bearer_token: raw.bearer_token,
                bearer_token_file: raw.bearer_token_file,
                oauth2: raw.oauth2,
            },
            path,
            sources,
            errors,
        ),
    }
}

/// Mutually exclusive keys.
struct ExclusiveKeys {
    basic: Option<raw::BasicAuth>,
    authorization: Option<raw::Authorization>,
    bearer_token: Option<SecretText>,
    bearer_token_file: Option<SpannedText>,
    oauth2: Option<raw::Oauth2>,
}

fn authentication(
    given: ExclusiveKeys,
    path: &KeyPath,
    sources: ValueSources<'_>,
    errors: &mut ConfigErrors,
) -> Option<HttpAuthentication> {
    let base_dir = sources.base_dir;
    let keys = ["bearer_token", "bearer_token_file"];
    let bearer = pair(given.bearer_token, given.bearer_token_file, keys, path, base_dir, errors);
    let basic = given.basic.map(|auth| basic_auth(auth, &path.key("basic_auth"), base_dir, errors));
    let authorization =
        given.authorization.map(|auth| authorization(auth, &path.key("authorization"), base_dir, errors));
    let oauth2 = given.oauth2.and_then(|auth| oauth2::build(auth, &path.key("oauth2"), sources, errors));
    if bearer.is_some() && authorization.is_some() {
        errors.add(path, "authorization is not compatible with bearer_token & bearer_token_file");
    }
    let others = [basic.is_some(), oauth2.is_some(), authorization.is_some()];
    if others.iter().filter(|given| **given).count() > 1 {
        errors.add(path, "at most one of basic_auth, oauth2 & authorization must be configured");
    }
    if (basic.is_some() || oauth2.is_some()) && bearer.is_some() {
        errors.add(
            path,
            "at most one of basic_auth, oauth2, bearer_token & bearer_token_file must be configured",
        );
    }
    let bearer = bearer
        .map(|credentials| HttpAuthentication::Credentials { scheme: "Bearer".to_owned(), credentials });
    basic.or(authorization).or(oauth2).or(bearer)
}

/// Headers that the client sets by itself, or that have keys of their own (Prometheus `common/config`, `ReservedHeaders`).
const RESERVED_HEADERS: [&str; 20] = [
    "authorization",
    "host",
    "content-encoding",
    "content-length",
    "content-type",
    "user-agent",
    "connection",
    "keep-alive",
    "proxy-authenticate",
    "proxy-authorization",
    "www-authenticate",
    "accept-encoding",
    "x-prometheus-remote-write-version",
    "x-prometheus-remote-read-version",
    "x-prometheus-scrape-timeout-seconds",
    "x-amz-date",
    "x-amz-security-token",
    "x-amz-content-sha256",
    "te",
    "transfer-encoding",
];

fn headers(
    raw: Option<BTreeMap<String, raw::HttpHeader>>,
    path: &KeyPath,
    base_dir: &Path,
    errors: &mut ConfigErrors,
) -> Vec<(String, Vec<SecretSource>)> {
    let mut headers = Vec::new();
    for (name, header) in raw.into_iter().flatten() {
        header.report(&path.key(&name), errors);
        if RESERVED_HEADERS.contains(&name.to_ascii_lowercase().as_str()) {
            errors.add(&path.key(&name), format!("setting header {} is not allowed", quote(&name)));
        }
        if name.is_empty()
            || !name.bytes().all(|b| b.is_ascii_alphanumeric() || b"!#$%&'*+-.^_`|~".contains(&b))
        {
            errors.add(path, format!("{} is not the name of a header", quote(&name)));
        }
        let inline = header.values.into_iter().chain(header.secrets).flatten();
        let inline = inline.map(|secret| SecretSource::Inline(secret.value));
        let files =
            header.files.into_iter().flatten().map(|text| SecretSource::File(base_dir.join(text.value)));
        headers.push((name, inline.chain(files).collect()));
    }
    headers
}

fn basic_auth(
    raw: raw::BasicAuth,
    path: &KeyPath,
    base_dir: &Path,
    errors: &mut ConfigErrors,
) -> HttpAuthentication {
    raw.report(path, errors);
    let empty = || SecretSource::Inline(Secret::new(""));
    let user = ["username", "username_file"];
    let username = pair(raw.username, raw.username_file, user, path, base_dir, errors);
    let password = ["password", "password_file"];
    let password = pair(raw.password, raw.password_file, password, path, base_dir, errors);
    HttpAuthentication::Basic {
        username: username.unwrap_or_else(empty),
        password: password.unwrap_or_else(empty),
    }
}

fn authorization(
    raw: raw::Authorization,
    path: &KeyPath,
    base_dir: &Path,
    errors: &mut ConfigErrors,
) -> HttpAuthentication {
    raw.report(path, errors);
    let keys = ["credentials", "credentials_file"];
    let credentials = pair(raw.credentials, raw.credentials_file, keys, path, base_dir, errors);
    let scheme = raw.r#type.as_ref().map_or("", |text| text.value.trim());
    if scheme.eq_ignore_ascii_case("basic") {
        errors.add(
            &path.key("type"),
            "authorization type cannot be set to \"basic\", use \"basic_auth\" instead",
        );
    }
    HttpAuthentication::Credentials {
        scheme: if scheme.is_empty() { "Bearer".to_owned() } else { scheme.to_owned() },
        credentials: credentials.unwrap_or_else(|| SecretSource::Inline(Secret::new(""))),
    }
}

/// Reads a text that is given inline or in a file.
pub fn pair(
    inline: Option<Spanned<impl Into<Secret>>>,
    file: Option<SpannedText>,
    keys: [&str; 2],
    path: &KeyPath,
    base_dir: &Path,
    errors: &mut ConfigErrors,
) -> Option<SecretSource> {
    let inline = inline.map(|text| text.value.into()).filter(|secret: &Secret| !secret.0.is_empty());
    match (inline, file.filter(|t| !t.value.is_empty())) {
        (Some(_), Some(file)) => {
            let message = format!("at most one of {} & {} must be configured", keys[0], keys[1]);
            errors.at(&path.key(keys[1]), &file, message);
            None
        }
        (Some(inline), None) => Some(SecretSource::Inline(inline)),
        (None, Some(file)) => Some(SecretSource::File(base_dir.join(file.value))),
        (None, None) => None,
    }
}
