//! HTTP access control of this process: the file of `--web.config.file`, reloaded while the process runs.
//!
//! A reload never opens the process: a file that is emptied or half written looks just like one that asks for less.

use std::fs::File;
use std::io::{self, Read as _};
use std::path::Path;
use std::sync::Arc;

use anyhow::{Context as _, anyhow, bail};
use config::http_client::TlsVersion;
use config::web::{ClientAuth, TlsServer};
use config::{SecretSource, ValueSources, WebConfig};
use discovery::Config;
use parking_lot::Mutex;
use service::ServiceContext;
use service::files::{FollowedFiles, FollowedValue};
use service::http::{AccessRules, HTTP_1, HTTP_2, HttpAccess, RateLimiter};
use service::tls::{self, ClientCertificates, ServerTls};
use tracing::warn;

use crate::fatal::FatalError;
use crate::other_ports::OtherPorts;
use crate::settings::ProcessSettings;

/// Cipher suites of which HTTP/2 needs one where TLS 1.2 is spoken (RFC 9113, section 9.2.2).
const HTTP_2_SUITES: [&str; 2] =
    ["TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256", "TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256"];

/// The HTTP access rules of this process.
#[derive(Default)]
pub(crate) struct WebAccess {
    pub(crate) access: HttpAccess,
    /// The credentials with which the process calls itself; `None` if access is open.
    own: Option<OwnClient>,
}

struct OwnClient {
    token: String,
    has_tls: bool,
}

impl WebAccess {
    /// Reads the file that the flags name, and follows it from now on.
    ///
    /// # Errors
    /// One line with what is wrong in the file, or in one that it names, or with a port that would be a way around it.
    pub(crate) fn open(settings: &ProcessSettings, context: &ServiceContext) -> Result<Self, FatalError> {
        let flags = &settings.access;
        let open_port = OtherPorts::from_settings(settings).check(&settings.config.norn).err();
        if let Some(port) = open_port.filter(|_| settings.config.norn.access_file.is_some()) {
            return Err(FatalError::usage(port));
        }
        let file = flags.web_config_file().map(Path::to_owned);
        if file.is_none() && flags.token_file.is_none() {
            return Ok(Self::default());
        }
        let to_error =
            |reason: &dyn std::fmt::Display| FatalError::usage(format!("--web.config.file: {reason}"));
        let token = match &flags.token_file {
            Some(file) => std::fs::read_to_string(file).with_context(|| file.display().to_string()),
            None => new_token().map_err(anyhow::Error::from),
        };
        let token = token.map_err(|error| to_error(&service::chain(&*error)))?;
        let in_force = Mutex::new(Vec::<&str>::new());
        let make = move |files: &mut FollowedFiles| -> Result<_, FatalError> {
            let Some(file) = &file else { return Ok(AccessRules::default()) };
            let (rules, warnings) = read(file, files)?;
            if let Some(port) = open_port.filter(|_| rules.needs_credentials()) {
                return Err(FatalError::usage(port));
            }
            let protections = list_protections(&rules);
            let mut in_force = in_force.lock();
            if let Some(lost) = in_force.iter().find(|protection| !protections.contains(protection)) {
                return Err(FatalError::usage(format!(
                    "it would turn off {lost}: if that is meant, restart this process"
                )));
            }
            *in_force = protections;
            warnings.iter().for_each(|warning| warn!(warning, "web configuration"));
            Ok(rules)
        };
        let rules = Arc::new(
            FollowedValue::new("web configuration", make).map_err(|error| to_error(&error.to_string()))?,
        );
        let has_tls = rules.get().tls.is_some();
        context.spawn("web configuration", Arc::clone(&rules).follow(context.shutdown()));
        Ok(Self { access: HttpAccess::new(rules, Some(&token)), own: Some(OwnClient { token, has_tls }) })
    }

    /// Returns the scheme of this process's URLs.
    pub(crate) fn scheme(&self) -> &'static str {
        if self.own.as_ref().is_some_and(|own| own.has_tls) { "https" } else { "http" }
    }

    /// Creates a configuration that scrapes this process at `address`, whose routes are under `route_prefix`.
    pub(crate) fn scrape_itself(&self, address: &str, route_prefix: &str) -> Config {
        let credentials = self.own.as_ref().map(|own| {
            // The process calls its own socket, whose certificate is made for other names.
            let tls = "    scheme: https\n    tls_config: {insecure_skip_verify: true}\n";
            let tls = if own.has_tls { tls } else { "" };
            format!("{tls}    authorization: {{credentials: {}}}\n", own.token)
        });
        let text = format!(
            "global:\n  scrape_interval: 15s\nscrape_configs:\n  - job_name: norn\n    metrics_path: '{route_prefix}/metrics'\n{}    \
             static_configs:\n      - targets: ['{address}']\n",
            credentials.unwrap_or_default()
        );
        let sources = ValueSources { base_dir: Path::new("."), variable: &|_| None };
        Config::parse(&text, sources)
            .expect("an address of a bound socket has no character that breaks the text")
    }
}

/// Names the protections that the rules turn on.
fn list_protections(rules: &AccessRules) -> Vec<&'static str> {
    let protections = [
        ("passwords", !rules.users.is_empty()),
        ("client certificates", rules.needs_certificate),
        ("TLS", rules.tls.is_some()),
        ("the rate limit", rules.limiter.is_some()),
        ("the headers", !rules.headers.is_empty()),
    ];
    protections.into_iter().filter(|(_, is_on)| *is_on).map(|(name, _)| name).collect()
}

/// Creates an unguessable token.
pub(crate) fn new_token() -> io::Result<String> {
    let mut bits = [0; 32];
    File::open("/dev/urandom")?.read_exact(&mut bits)?;
    Ok(bits.iter().map(|byte| format!("{byte:02x}")).collect())
}

/// Reads the file and those that it names. Returns the access rules, and warnings for the file's author.
///
/// # Errors
/// What is wrong, with the file.
pub fn read(file: &Path, files: &mut FollowedFiles) -> Result<(AccessRules, Vec<String>), FatalError> {
    read_rules(file, files)
        .map_err(|error| FatalError::usage(format!("{}: {}", file.display(), service::chain(&*error))))
}

fn read_rules(file: &Path, files: &mut FollowedFiles) -> anyhow::Result<(AccessRules, Vec<String>)> {
    let text = config::decode(files.read(file)?)?;
    let base_dir = file.parent().unwrap_or(Path::new(""));
    let config = config::web::parse(&text, base_dir)?;
    let warnings = config.warnings.clone();
    Ok((rules(config, files)?, warnings))
}

fn rules(config: WebConfig, files: &mut FollowedFiles) -> anyhow::Result<AccessRules> {
    let mut rules = AccessRules::default();
    for (user, hash) in &config.users {
        AccessRules::check_hash(hash.expose()).with_context(|| format!("basic_auth_users.{user}"))?;
        rules.users.insert(user.clone(), hash.expose().to_owned());
    }
    for (name, value) in &config.headers {
        let to_error = || anyhow!("http_server_config.headers.{name}: invalid header value");
        rules.headers.push((
            name.parse().map_err(|_| to_error())?,
            value.as_bytes().try_into().map_err(|_| to_error())?,
        ));
    }
    rules.limiter = config.rate_limit.map(|limit| RateLimiter::new(limit.interval, limit.burst));
    if let Some(tls) = &config.tls {
        rules.needs_certificate = matches!(tls.client_auth, ClientAuth::Any | ClientAuth::Verified)
            || tls.client_auth != ClientAuth::NotRequested && tls.client_names.is_some();
        let server = server_tls(tls, config.http2, files).context("tls_server_config")?;
        rules.tls = Some(server.build().context("tls_server_config")?);
    }
    Ok(rules)
}

fn server_tls(tls: &TlsServer, http2: bool, files: &mut FollowedFiles) -> anyhow::Result<ServerTls> {
    let certificate = read_source(&tls.certificate, files)?;
    let key = read_source(&tls.key, files)?;
    let mut server = ServerTls::new(tls::identity(&certificate, &key)?);
    server.provider = tls::provider(&tls.cipher_suites, &tls.curves)?;
    server.prefers_own_order = tls.prefers_own_order;
    let versions = [(TlsVersion::V1_3, &tls::TLS13), (TlsVersion::V1_2, &tls::TLS12)];
    let is_spoken = |version: TlsVersion| tls.version_min <= version && version <= tls.version_max;
    server.versions =
        versions.into_iter().filter(|(version, _)| is_spoken(*version)).map(|(_, version)| version).collect();
    server.protocols = if http2 { vec![HTTP_2, HTTP_1] } else { vec![HTTP_1] };
    let is_missing = |suite: &&str| !tls.cipher_suites.iter().any(|given| given == suite);
    if http2
        && is_spoken(TlsVersion::V1_2)
        && !tls.cipher_suites.is_empty()
        && HTTP_2_SUITES.iter().all(is_missing)
    {
        bail!(
            "cipher_suites has none that HTTP/2 needs: add {}, or set http2: false",
            HTTP_2_SUITES.join(" or ")
        );
    }
    if tls.client_auth != ClientAuth::NotRequested {
        server.clients = Some(client_certificates(tls, files)?);
    }
    Ok(server)
}

/// Returns the rules for client certificates. A client without one is checked per route: probes need none.
fn client_certificates(tls: &TlsServer, files: &mut FollowedFiles) -> anyhow::Result<ClientCertificates> {
    let is_verified = matches!(tls.client_auth, ClientAuth::Verified | ClientAuth::VerifiedIfGiven);
    let authorities = match &tls.client_authorities {
        _ if !is_verified => None,
        Some(source) => {
            let text = read_source(source, files)?;
            let read = tls::certificates(&text);
            Some(read.context("client_ca_file or client_ca")?)
        }
        None => Some(tls::system_authorities()),
    };
    Ok(ClientCertificates { authorities, names: tls.client_names.clone(), are_required: false })
}

fn read_source(source: &SecretSource, files: &mut FollowedFiles) -> anyhow::Result<Vec<u8>> {
    match source {
        SecretSource::Inline(text) => Ok(text.expose().as_bytes().to_vec()),
        SecretSource::File(path) => files.read(path).with_context(|| path.display().to_string()),
    }
}

#[cfg(test)]
mod tests {
    use ::tests::pki::TestAuthority;

    use super::*;

    #[test]
    fn files_are_refused_for_what_cannot_be_served() {
        let dir = tempfile::tempdir().expect("a directory");
        TestAuthority::default().issue(dir.path(), "server", &["localhost"]);
        let pair = "cert_file: server.pem, key_file: server.key";
        let hash = "$2y$04$nornnornnornnornnornnus8YcQ8zv3aEfdyAOwVlEK32Y//EmViS";
        for (text, expected) in [
            (format!("tls_server_config: {{{pair}}}"), ""),
            (format!("tls_server_config: {{{pair}, client_auth_type: RequireAndVerifyClientCert}}"), ""),
            (
                format!(
                    "tls_server_config: {{{pair}, client_auth_type: RequireAndVerifyClientCert, client_ca_file: server.key}}"
                ),
                "client_ca_file or client_ca: not a certificate in PEM",
            ),
            ("tls_server_config: {cert_file: none, key_file: server.key}".to_owned(), "No such file"),
            (
                "tls_server_config: {cert_file: server.pem, key_file: server.pem}".to_owned(),
                "not a private key",
            ),
            (
                format!("tls_server_config: {{{pair}, cipher_suites: [TLS_ECDHE_RSA_WITH_AES_128_CBC_SHA]}}"),
                "TLS_ECDHE_RSA_WITH_AES_128_CBC_SHA is not supported",
            ),
            (
                format!(
                    "tls_server_config: {{{pair}, cipher_suites: [TLS_ECDHE_RSA_WITH_AES_256_GCM_SHA384]}}"
                ),
                "none that HTTP/2 needs",
            ),
            (
                format!(
                    "tls_server_config: {{{pair}, cipher_suites: [TLS_ECDHE_RSA_WITH_AES_256_GCM_SHA384]}}\nhttp_server_config: {{http2: false}}"
                ),
                "",
            ),
            (format!("basic_auth_users: {{a: {hash}}}"), ""),
            (
                "basic_auth_users: {john: doe}".to_owned(),
                "basic_auth_users.john: not a password hashed by bcrypt",
            ),
        ] {
            let file = dir.path().join("web.yml");
            std::fs::write(&file, &text).expect("a file");
            let failure = read(&file, &mut FollowedFiles::default())
                .err()
                .map(|error| error.to_string())
                .unwrap_or_default();
            assert!(
                failure.contains(expected) && failure.is_empty() == expected.is_empty(),
                "{text}: {failure}"
            );
            assert!(!failure.contains("doe"), "{failure}");
        }
    }

    #[test]
    fn a_process_scrapes_itself_with_authentication() {
        let own = |has_tls| Some(OwnClient { token: new_token().expect("randomness"), has_tls });
        for (own, scheme) in [(None, "Http"), (own(false), "Http"), (own(true), "Https")] {
            let is_closed = own.is_some();
            let access = WebAccess { own, ..WebAccess::default() };
            let config = access.scrape_itself("127.0.0.1:9090", "/a");
            let job = &config.scrape_configs[0];
            assert_eq!(job.http.authentication.is_some(), is_closed);
            assert!(format!("{job:?}").contains(&format!("scheme: {scheme},")), "{job:?}");
        }
    }
}
