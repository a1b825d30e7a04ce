//! `email_configs`: receivers that send email over SMTP.

use std::collections::BTreeMap;

use model::labels::quote;

use super::{IntegrationConfig, IntegrationContext, IntegrationTarget, text, text_or};
use crate::check::{ConfigFaults, KeyPath, SpannedText};
use crate::http_client::{self, HttpClient, TlsClient};
use crate::{SecretSource, ValueSources, raw};

/// The port with implicit TLS.
const PORT_WITH_TLS: u16 = 465;

/// Recipient, server and content of emails.
#[derive(Clone, Debug, PartialEq)]
pub struct EmailConfig {
    /// The recipients: addresses, separated by commas; a template.
    pub to: String,
    /// The sender: one address; a template.
    pub from: String,
    /// The host name sent in the SMTP greeting.
    pub hello: String,
    /// Address of the SMTP server.
    pub smarthost: SmtpServer,
    /// User name for SMTP authentication, if any.
    pub username: Option<String>,
    /// Password for SMTP authentication.
    pub password: Option<SecretSource>,
    /// Templates by name as in `Message-Id`; `Subject`, `To` and `From` are always there.
    pub headers: BTreeMap<String, String>,
    /// The body as HTML; a template.
    pub html: String,
    /// The body as plain text; a template.
    pub text: String,
    /// Whether mail is sent only over TLS.
    pub requires_tls: bool,
    /// Whether TLS begins with the connection.
    pub has_implicit_tls: bool,
    /// TLS settings for the mail server.
    pub tls: TlsClient,
    /// Whether mails of a group are shown together.
    pub thread: EmailThread,
}

/// Which emails of a group form a thread.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum EmailThread {
    /// Each email is separate.
    #[default]
    Off,
    /// All emails of a group.
    All,
    /// The emails of a group on one day.
    Daily,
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
    pub(super) fn parse(address: &str) -> Result<Self, String> {
        let fault = || format!("{} is not a mail server, expected host:port", quote(address));
        let (host, port) = address.rsplit_once(':').ok_or_else(fault)?;
        let unbracketed = host.strip_prefix('[').and_then(|host| host.strip_suffix(']'));
        if host.is_empty() || (unbracketed.is_none() && host.contains(':')) {
            return Err(fault());
        }
        let port = port.parse().map_err(|_| fault())?;
        Ok(Self { host: unbracketed.unwrap_or(host).to_owned(), port })
    }
}

impl IntegrationContext<'_, '_> {
    pub(super) fn email(&mut self, raw: raw::EmailReceiver, place: &KeyPath) -> Option<IntegrationConfig> {
        raw.report(place, self.faults);
        let smtp = &self.defaults.smtp;
        let given = |text: Option<SpannedText>| text.map(|text| text.value).filter(|text| !text.is_empty());
        let to = self.required(given(raw.to), place, "missing to address in email config");
        let from = given(raw.from).or_else(|| smtp.from.clone());
        let from = self.required(from, place, "from is missing here and smtp_from in global");
        let own = raw.smarthost.as_ref();
        let own = self.faults.convert_given(&place.key("smarthost"), own, SmtpServer::parse);
        let smarthost = own.or_else(|| smtp.smarthost.clone());
        let smarthost =
            self.required(smarthost, place, "smarthost is missing here and smtp_smarthost in global");
        let password = self.secret(raw.auth_password, raw.auth_password_file, "auth_password", place);
        let username = given(raw.auth_username).or_else(|| smtp.username.clone());
        let identity = given(raw.auth_identity).or_else(|| smtp.identity.clone());
        if identity.is_some() && identity != username {
            self.faults.add(&place.key("auth_identity"), "not supported yet, unless it is the user's name");
        }
        let headers = self.headers(raw.headers, place);
        let thread = self.thread(raw.threading.unwrap_or_default(), &headers, &place.key("threading"));
        let tls = match raw.tls_config {
            None => smtp.tls.clone(),
            some => Self::tls(some, &place.key("tls_config"), self.sources, self.faults),
        };
        let to = to?;
        let from = from?;
        let smarthost = smarthost?;
        let defaults =
            [("Subject", r#"{{ template "email.default.subject" . }}"#), ("To", &to), ("From", &from)];
        let mut headers = headers;
        for (name, value) in defaults {
            headers.entry(name.to_owned()).or_insert_with(|| value.to_owned());
        }
        let has_implicit_tls = raw.force_implicit_tls.flatten().or(smtp.has_implicit_tls);
        Some(IntegrationConfig {
            index: 0,
            sends_resolved: raw.send_resolved.flatten().unwrap_or(false),
            http: HttpClient::default(),
            timeout_ms: None,
            target: IntegrationTarget::Email(Box::new(EmailConfig {
                hello: given(raw.hello).unwrap_or_else(|| smtp.hello.clone()),
                username,
                password: password.or_else(|| smtp.password.clone()),
                headers,
                html: text_or(raw.html, r#"{{ template "email.default.html" . }}"#),
                text: text(raw.text),
                requires_tls: raw.require_tls.flatten().unwrap_or(smtp.requires_tls),
                has_implicit_tls: has_implicit_tls.unwrap_or(smarthost.port == PORT_WITH_TLS),
                tls,
                thread,
                to,
                from,
                smarthost,
            })),
        })
    }

    fn headers(
        &mut self,
        raw: Option<BTreeMap<String, SpannedText>>,
        place: &KeyPath,
    ) -> BTreeMap<String, String> {
        let mut headers = BTreeMap::new();
        for (name, value) in raw.into_iter().flatten() {
            let canonical = canonical(&name);
            let place = place.key("headers").key(&name);
            if name.is_empty() || !name.bytes().all(|b| b.is_ascii_graphic() && b != b':') {
                self.faults.at(&place, &value, format!("{} is not the name of a header", quote(&name)));
            } else if headers.contains_key(&canonical) {
                self.faults.at(
                    &place,
                    &value,
                    format!("duplicate header {} in email config", quote(&canonical)),
                );
            }
            headers.insert(canonical, value.value);
        }
        headers
    }

    fn thread(
        &mut self,
        raw: raw::EmailThreading,
        headers: &BTreeMap<String, String>,
        place: &KeyPath,
    ) -> EmailThread {
        raw.report(place, self.faults);
        if !raw.enabled.unwrap_or(false) {
            return EmailThread::Off;
        }
        for header in ["References", "In-Reply-To"].into_iter().filter(|name| headers.contains_key(*name)) {
            self.faults.add(place, format!("threading sets the header {header}: remove it from headers"));
        }
        let by = text(raw.thread_by_date);
        match by.as_str() {
            "none" => EmailThread::All,
            "daily" => EmailThread::Daily,
            _ => {
                self.faults.add(&place.key("thread_by_date"), "must be either 'none' or 'daily'");
                EmailThread::Off
            }
        }
    }

    /// Reads a section about TLS by itself.
    pub(super) fn tls(
        raw: Option<raw::TlsConfig>,
        place: &KeyPath,
        sources: ValueSources<'_>,
        faults: &mut ConfigFaults,
    ) -> TlsClient {
        http_client::tls_client(raw, place, sources.base_dir, faults)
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
