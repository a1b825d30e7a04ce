//! `email_configs`: mails over SMTP. The notifier hands them to the server.

mod message;

use std::collections::BTreeMap;

use base64::prelude::{BASE64_STANDARD, Engine as _};
use config::http_client::{TlsClient, tls_client};
use config::schema::{ConfigErrors, KeyPath, Redact, SecretText, Section, SpannedText, TlsConfig, given};
use config::{HttpClient, SecretSource, section};
use model::labels::quote;

use super::{Integration, IntegrationConfig, OutgoingMessage, ReceiverDefaults, ReceiverInput, SectionCheck};
use crate::MessageError;

pub use self::message::EmailMessage;

/// The port with implicit TLS.
const PORT_WITH_TLS: u16 = 465;

section! {
    /// The keys of `global`.
    EmailGlobal {
        smtp_from: SpannedText,
        smtp_hello: String = "localhost",
        smtp_smarthost: SpannedText,
        smtp_auth_username: SpannedText,
        smtp_auth_password: SecretText,
        smtp_auth_password_file: SpannedText,
        smtp_auth_identity: SpannedText,
        smtp_require_tls: Option<bool>,
        smtp_tls_config: TlsConfig,
        smtp_force_implicit_tls: Option<bool>,
    }
}

section! {
    /// One of `email_configs`.
    EmailKeys {
        read {
            send_resolved: Option<bool>,
            to: SpannedText,
            from: SpannedText,
            hello: SpannedText,
            smarthost: SpannedText,
            auth_username: SpannedText,
            auth_password: SecretText,
            auth_password_file: SpannedText,
            auth_identity: SpannedText,
            headers: BTreeMap<String, SpannedText>,
            html: String = r#"{{ template "email.default.html" . }}"#,
            text: String = "",
            require_tls: Option<bool>,
            tls_config: TlsConfig,
            force_implicit_tls: Option<bool>,
            threading: EmailThreading,
        }
        ignored { auth_secret, auth_secret_file, }
    }
}

section! {
    /// `threading` of mails.
    EmailThreading { enabled: bool, thread_by_date: String = "", }
}

/// How mails are handed to a server.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SmtpConfig {
    /// The host name sent in the SMTP greeting.
    pub hello: String,
    /// Address of the SMTP server.
    pub smarthost: SmtpServer,
    /// User name for SMTP authentication, if any.
    pub username: Option<String>,
    /// The user to act as, if that is another one. Only the mechanism PLAIN can name it.
    pub identity: Option<String>,
    /// Password for SMTP authentication.
    pub password: Option<SecretSource>,
    /// Whether mail is sent only over TLS.
    pub requires_tls: bool,
    /// Whether TLS begins with the connection.
    pub has_implicit_tls: bool,
    /// TLS settings for the mail server.
    pub tls: TlsClient,
}

impl SmtpConfig {
    /// Returns the command that logs in with PLAIN (RFC 4616), if there is an identity to act as.
    pub fn login_with_identity(&self, password: &str) -> Option<String> {
        let message = format!("{}\0{}\0{password}", self.identity.as_ref()?, self.username.as_ref()?);
        Some(format!("AUTH PLAIN {}\r\n", BASE64_STANDARD.encode(message)))
    }
}

/// Address of an SMTP server.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SmtpServer {
    /// Its name or address.
    pub host: String,
    /// TCP port, 587 or 465 as a rule.
    pub port: u16,
}

impl SmtpServer {
    fn parse(address: &str) -> Result<Self, String> {
        let error = || format!("{} is not a mail server, expected host:port", quote(address));
        let (host, port) = address.rsplit_once(':').ok_or_else(error)?;
        let unbracketed = host.strip_prefix('[').and_then(|host| host.strip_suffix(']'));
        if host.is_empty() || (unbracketed.is_none() && host.contains(':')) {
            return Err(error());
        }
        let port = port.parse().map_err(|_| error())?;
        Ok(Self { host: unbracketed.unwrap_or(host).to_owned(), port })
    }
}

/// Which emails of a group form a thread.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum EmailThread {
    /// Each email is separate.
    #[default]
    Off,
    /// All emails of a group.
    All,
    /// The emails of a group on one day.
    Daily,
}

#[derive(Clone, Debug)]
pub(super) struct EmailDefaults {
    keys: EmailGlobal,
    password: Option<SecretSource>,
    smarthost: Option<SmtpServer>,
    requires_tls: bool,
    tls: TlsClient,
}

impl EmailDefaults {
    pub(super) fn new(keys: EmailGlobal, check: &mut SectionCheck<'_>) -> Self {
        Self {
            password: check.secret(
                "smtp_auth_password",
                keys.smtp_auth_password.as_ref(),
                keys.smtp_auth_password_file.as_ref(),
            ),
            smarthost: smarthost("smtp_smarthost", keys.smtp_smarthost.as_ref(), check),
            requires_tls: check.show("smtp_require_tls", keys.smtp_require_tls.flatten().unwrap_or(true)),
            tls: tls("smtp_tls_config", keys.smtp_tls_config.clone().unwrap_or_default(), check),
            keys,
        }
    }
}

/// All texts are templates.
#[derive(Debug)]
struct Email {
    to: String,
    from: String,
    /// By name as in `Message-Id`; `Subject`, `To` and `From` are always there.
    headers: BTreeMap<String, String>,
    html: String,
    text: String,
    thread: EmailThread,
    smtp: SmtpConfig,
}

pub(super) fn read(
    keys: EmailKeys,
    global: &ReceiverDefaults,
    check: &mut SectionCheck<'_>,
) -> Option<IntegrationConfig> {
    let global = &global.email;
    let usual = global.keys.clone();
    let to = check.required(given(keys.to), "missing to address in email config");
    let from = check.show("from", given(keys.from).or(given(usual.smtp_from)));
    let from = check.required(from, "from is missing here and smtp_from in global");
    check.redacted.set_default("smarthost", usual.smtp_smarthost.redacted());
    let server = smarthost("smarthost", keys.smarthost.as_ref(), check).or_else(|| global.smarthost.clone());
    let server = check.required(server, "smarthost is missing here and smtp_smarthost in global");
    let password =
        check.secret("auth_password", keys.auth_password.as_ref(), keys.auth_password_file.as_ref());
    let password =
        password.or_else(|| check.inherit(["auth_password", "auth_password_file"], global.password.as_ref()));
    let username = check.show("auth_username", given(keys.auth_username).or(given(usual.smtp_auth_username)));
    let identity = check.show("auth_identity", given(keys.auth_identity).or(given(usual.smtp_auth_identity)));
    let mut headers = headers(keys.headers, check.path, check.errors);
    let thread =
        thread(keys.threading.unwrap_or_default(), &headers, &check.path.key("threading"), check.errors);
    check.show("tls_config", usual.smtp_tls_config.unwrap_or_default());
    let tls = keys.tls_config.map_or_else(|| global.tls.clone(), |own| tls("tls_config", own, check));
    let to = to?;
    let from = from?;
    let smarthost = server?;
    let defaults = [("Subject", r#"{{ template "email.default.subject" . }}"#), ("To", &to), ("From", &from)];
    for (name, value) in defaults {
        headers.entry(name.to_owned()).or_insert_with(|| value.to_owned());
    }
    let is_implicit = keys.force_implicit_tls.or(usual.smtp_force_implicit_tls).flatten();
    let smtp = SmtpConfig {
        hello: check.show("hello", given(keys.hello).unwrap_or(usual.smtp_hello)),
        requires_tls: check.show("require_tls", keys.require_tls.flatten().unwrap_or(global.requires_tls)),
        has_implicit_tls: check
            .show("force_implicit_tls", is_implicit)
            .unwrap_or(smarthost.port == PORT_WITH_TLS),
        smarthost,
        username,
        identity,
        password,
        tls,
    };
    let headers = check.show("headers", headers);
    let email = Email { to, from, headers, html: keys.html, text: keys.text, thread, smtp };
    Some(check.integration(keys.send_resolved.flatten().unwrap_or(false), HttpClient::default(), email))
}

impl Integration for Email {
    fn sources(&self) -> Vec<&SecretSource> {
        self.smtp.password.iter().collect()
    }

    fn templates(&self) -> Vec<(&'static str, &str)> {
        let own = [("to", &self.to), ("from", &self.from), ("text", &self.text), ("html", &self.html)];
        let all = own.into_iter().chain(self.headers.values().map(|text| ("headers", text)));
        all.map(|(key, text)| (key, text.as_str())).collect()
    }

    fn build(&self, input: &ReceiverInput<'_>) -> Result<OutgoingMessage, MessageError> {
        Ok(OutgoingMessage::Mail(Box::new(message::build(self, input)?)))
    }

    fn is_html(&self, key: &str) -> bool {
        key == "html"
    }

    fn has_fixed_destination(&self) -> bool {
        !self.to.contains("{{") && !self.from.contains("{{")
    }
}

fn smarthost(key: &str, text: Option<&SpannedText>, check: &mut SectionCheck<'_>) -> Option<SmtpServer> {
    check.errors.convert_given(&check.path.key(key), text, SmtpServer::parse)
}

fn tls(key: &'static str, keys: TlsConfig, check: &mut SectionCheck<'_>) -> TlsClient {
    tls_client(Some(check.show(key, keys)), &check.path.key(key), check.sources.base_dir, check.errors)
}

fn headers(
    raw: Option<BTreeMap<String, SpannedText>>,
    path: &KeyPath,
    errors: &mut ConfigErrors,
) -> BTreeMap<String, String> {
    let mut headers = BTreeMap::new();
    for (name, value) in raw.into_iter().flatten() {
        let canonical = canonical(&name);
        let path = path.key("headers").key(&name);
        if lettre::message::header::HeaderName::new_from_ascii(name.clone()).is_err() {
            errors.at(&path, &value, format!("{} is not the name of a header", quote(&name)));
        } else if headers.contains_key(&canonical) {
            errors.at(&path, &value, format!("duplicate header {} in email config", quote(&canonical)));
        } else if canonical == "Content-Type" {
            errors.warn(format!(
                "{path}: has no effect, since the mail has several parts: write `html` or `text`"
            ));
        }
        headers.insert(canonical, value.value);
    }
    headers
}

fn thread(
    raw: EmailThreading,
    headers: &BTreeMap<String, String>,
    path: &KeyPath,
    errors: &mut ConfigErrors,
) -> EmailThread {
    raw.report(path, errors);
    if !raw.enabled.unwrap_or(false) {
        return EmailThread::Off;
    }
    for header in ["References", "In-Reply-To"].into_iter().filter(|name| headers.contains_key(*name)) {
        errors.add(path, format!("threading sets the header {header}: remove it from headers"));
    }
    match raw.thread_by_date.as_str() {
        "none" => EmailThread::All,
        "daily" => EmailThread::Daily,
        _ => {
            errors.add(&path.key("thread_by_date"), "must be either 'none' or 'daily'");
            EmailThread::Off
        }
    }
}

/// Writes the name of a header as Go does: `Message-Id`.
fn canonical(name: &str) -> String {
    let mut is_first = true;
    let letter = |c: char| {
        let written = if is_first { c.to_ascii_uppercase() } else { c.to_ascii_lowercase() };
        is_first = c == '-';
        written
    };
    name.chars().map(letter).collect()
}
