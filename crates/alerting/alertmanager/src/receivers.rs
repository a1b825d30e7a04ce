//! The kinds of receivers. Each has a module with its keys, defaults, checks and messages, and a line in `integrations!` here.
//!
//! Everything here is pure: templates are rendered by a [`TemplateRenderer`], and files with secrets were read before.
//! A template that fails is replaced by its default, unless it names the destination. `size` fits texts into limits.

mod addresses;
mod check;
mod discord;
mod email;
mod opsgenie;
mod pagerduty;
mod size;
mod slack;
mod sns;
mod teams;
mod telegram;
#[cfg(test)]
mod tests;
mod verdict;
mod webhook;

use std::collections::{BTreeMap, HashMap};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use config::schema::{ConfigErrors, HttpKeys, KeyPath, RedactedValue, SpannedText};
use config::{HttpClient, HttpUrl, SecretSource, ValueSources, section};
use model::TimestampMs;
use sha2::{Digest, Sha256};

use self::check::SectionCheck;
pub(crate) use self::check::build_all;
pub use self::check::{IntegrationConfig, ReceiverConfig};
pub use self::email::{EmailMessage, SmtpConfig, SmtpServer};
pub use self::verdict::{DeliveryVerdict, judge};
use crate::MessageError;
use crate::message::{NotificationMessage, to_json};

/// Defaults for templates that fail.
const DEFAULT_TITLE: &str = r#"{{ template "__subject" . }}"#;
const DEFAULT_LINK: &str = r#"{{ template "__alertmanagerURL" . }}"#;
const DEFAULT_SENDER: &str = r#"{{ template "__alertmanager" . }}"#;
const DEFAULT_BODY: &str = r#"{{ template "__dense_alerts" . }}"#;

/// Defines the keys of a receiver and of `global`, from the kinds of integrations.
macro_rules! integrations {
    (
        kinds { $($key:ident: $keys:ty => $read:path,)* }
        global { $($name:ident: $global:ty => $defaults:ty,)* }
    ) => {
        section! {
            /// One of `receivers`.
            ReceiverKeys {
                read {
                    name: SpannedText,
                    labels: BTreeMap<String, SpannedText>,
                    $($key: Vec<Option<$keys>>,)*
                }
                unsupported {
                    incidentio_configs, wechat_configs, pushover_configs, victorops_configs, webex_configs,
                    jira_configs, rocketchat_configs, mattermost_configs,
                }
            }
        }

        section! {
            /// `global`: the defaults of receivers.
            GlobalKeys {
                read {
                    resolve_timeout: SpannedText,
                    http_config: HttpKeys,
                }
                shared { $($name: $global,)* }
                ignored {
                    smtp_auth_secret, smtp_auth_secret_file, jira_api_url, wechat_api_url, wechat_api_secret,
                    wechat_api_secret_file, wechat_api_corp_id, victorops_api_url, victorops_api_key, victorops_api_key_file,
                    webex_api_url, rocketchat_api_url, rocketchat_token, rocketchat_token_file, rocketchat_token_id,
                    rocketchat_token_id_file, mattermost_webhook_url, mattermost_webhook_url_file,
                }
            }
        }

        /// The validated `global`.
        #[derive(Clone, Debug)]
        pub(crate) struct ReceiverDefaults {
            http: HttpClient,
            $($name: $defaults,)*
            pub(crate) redacted: RedactedValue,
        }

        impl ReceiverDefaults {
            pub(crate) fn new(keys: GlobalKeys, sources: ValueSources<'_>, errors: &mut ConfigErrors) -> Self {
                let path = KeyPath::root().key("global");
                let mut check = SectionCheck::new("global", &keys, &path, sources, errors);
                Self {
                    http: check.own_http(keys.http_config.unwrap_or_default()),
                    $($name: <$defaults>::new(keys.$name, &mut check),)*
                    redacted: check.redacted,
                }
            }
        }

        impl ReceiverConfig {
            fn add_integrations(
                &mut self,
                keys: ReceiverKeys,
                global: &ReceiverDefaults,
                path: &KeyPath,
                sources: ValueSources<'_>,
                errors: &mut ConfigErrors,
            ) {
                $(let key = stringify!($key);
                let mut redacted = Vec::new();
                for (index, (path, one)) in (0..).zip(errors.items(&path.key(key), keys.$key, "receiver")) {
                    let mut check = SectionCheck::new(key.trim_end_matches("_configs"), &one, &path, sources, errors);
                    let built = $read(one, global, &mut check);
                    self.integrations.extend(built.map(|built| IntegrationConfig { index, ..built }));
                    redacted.push(check.redacted);
                }
                self.redacted.set(key, if redacted.is_empty() { RedactedValue::Absent } else { RedactedValue::List(redacted) });)*
            }
        }
    };
}

integrations! {
    kinds {
        webhook_configs: webhook::WebhookKeys => webhook::read,
        email_configs: email::EmailKeys => email::read,
        pagerduty_configs: pagerduty::PagerdutyKeys => pagerduty::read,
        opsgenie_configs: opsgenie::OpsgenieKeys => opsgenie::read,
        slack_configs: slack::SlackKeys => slack::read,
        telegram_configs: telegram::TelegramKeys => telegram::read,
        discord_configs: discord::DiscordKeys => discord::read,
        msteams_configs: teams::TeamsKeys => teams::connector,
        msteamsv2_configs: teams::TeamsKeys => teams::workflow,
        sns_configs: sns::SnsKeys => sns::read,
    }
    global {
        email: email::EmailGlobal => email::EmailDefaults,
        slack: slack::SlackGlobal => slack::SlackDefaults,
        pagerduty: pagerduty::PagerdutyGlobal => pagerduty::PagerdutyDefaults,
        opsgenie: opsgenie::OpsgenieGlobal => opsgenie::OpsgenieDefaults,
        telegram: telegram::TelegramGlobal => telegram::TelegramDefaults,
    }
}

/// A validated destination, with the content of its notifications.
pub trait Integration: std::fmt::Debug + Send + Sync {
    /// Returns the secrets that it needs, some of them in files.
    fn sources(&self) -> Vec<&SecretSource>;

    /// Returns the templates whose syntax is checked when the file is loaded, each with its key.
    fn templates(&self) -> Vec<(&'static str, &str)>;

    /// Builds the requests or the mail to send.
    ///
    /// # Errors
    /// When the destination or a key cannot be rendered, or is not valid: sending it again would not help.
    fn build(&self, input: &ReceiverInput<'_>) -> Result<OutgoingMessage, MessageError>;

    /// Returns whether the template at a key is rendered as HTML.
    fn is_html(&self, _key: &str) -> bool {
        false
    }

    /// Returns whether an error of [`Self::build`] for a sample alert would come for every alert.
    fn has_fixed_destination(&self) -> bool {
        false
    }

    /// Returns whether an error response with a status below 500 is temporary, so that a retry may succeed.
    fn is_retryable(&self, status: u16, _response: &str) -> bool {
        status == 429
    }

    /// Interprets a response with a status of 2xx. `_displayed` is the start of the body, for messages.
    fn judge_success(&self, _content_type: &str, _body: &[u8], _displayed: &str) -> DeliveryVerdict {
        DeliveryVerdict::Taken
    }
}

/// Renders templates for one message, and reports those that fail to the operator.
pub trait TemplateRenderer {
    /// Renders a template as plain text.
    ///
    /// # Errors
    /// A message that names the position in the template.
    fn text(&self, template: &str) -> Result<String, MessageError>;

    /// Renders a template as HTML, in which values are escaped.
    ///
    /// # Errors
    /// A message that names the position in the template.
    fn html(&self, template: &str) -> Result<String, MessageError>;

    /// Returns a renderer that lists at most this many alerts, firing ones by preference, and reports no failure.
    fn trial(&self, alerts_max: usize) -> Box<dyn TemplateRenderer + '_>;

    /// Returns a renderer that knows only the default templates, which a user's files may have replaced.
    fn builtin(&self) -> Box<dyn TemplateRenderer + '_>;
}

/// The inputs of a request or mail.
#[derive(Clone, Copy)]
pub struct ReceiverInput<'a> {
    /// Notification to deliver.
    pub message: &'a NotificationMessage,
    /// The group's key.
    pub group_key: &'a str,
    /// Stays the same if any notifier sends this again.
    pub idempotency_key: &'a str,
    /// The time, for the date of mails.
    pub sent_at: TimestampMs,
    /// Renders the user's templates for this message.
    pub renderer: &'a dyn TemplateRenderer,
    /// The texts of [`Integration::sources`], which are read again for each notification.
    pub secrets: &'a HashMap<SecretSource, String>,
}

/// The requests or the mail to send.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum OutgoingMessage {
    /// Requests, sent in order; each only after the previous one was accepted.
    Http(Vec<HttpMessage>),
    /// Sent as a mail.
    Mail(Box<EmailMessage>),
}

/// HTTP request to a receiver.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HttpMessage {
    /// `POST` or `PUT`.
    pub method: &'static str,
    /// URL of the request.
    pub url: HttpUrl,
    /// Headers by name.
    pub headers: Vec<(&'static str, String)>,
    /// Body of the request.
    pub body: Vec<u8>,
}

impl ReceiverInput<'_> {
    fn text(&self, template: &str) -> Result<String, MessageError> {
        if template.is_empty() { Ok(String::new()) } else { self.renderer.text(template) }
    }

    /// Renders a template, or the default if it fails.
    fn text_or(&self, template: &str, default: &str) -> String {
        self.text(template).or_else(|_| self.renderer.builtin().text(default)).unwrap_or_default()
    }

    /// Renders a template that a message can do without; empty if it fails.
    fn optional(&self, template: &str) -> String {
        self.text(template).unwrap_or_default()
    }

    fn secret<'s>(&'s self, source: &'s SecretSource) -> Result<&'s str, MessageError> {
        match source {
            SecretSource::Inline(secret) => Ok(secret.expose()),
            SecretSource::File(path) => {
                let read = self.secrets.get(source).map(|text| text.trim());
                read.ok_or_else(|| MessageError::NotRead(path.clone()))
            }
        }
    }

    /// Returns the hash of the group's key, by which PagerDuty and Opsgenie identify an incident.
    fn incident_key(&self) -> String {
        Sha256::digest(self.group_key).iter().map(|byte| format!("{byte:02x}")).collect()
    }
}

impl HttpMessage {
    /// Creates a request with JSON. A user and password in the URL become a header.
    fn json(method: &'static str, url: &str, body: &impl serde::Serialize) -> Result<Self, MessageError> {
        let mut headers = vec![("Content-Type", "application/json".to_owned())];
        let url = match split_user(url) {
            None => HttpUrl::parse(url),
            Some((user, url)) => {
                headers.push(("Authorization", format!("Basic {}", STANDARD.encode(user))));
                HttpUrl::parse(&url)
            }
        };
        // A URL may hold a secret, so the error does not show it.
        let url = url.map_err(|error| MessageError::Url("the URL", error))?;
        Ok(Self { method, url, headers, body: to_json(body) })
    }
}

/// Splits `user:password` off a URL.
fn split_user(url: &str) -> Option<(String, String)> {
    let (scheme, rest) = url.split_once("://")?;
    let end = rest.find(['/', '?', '#']).unwrap_or(rest.len());
    let at = rest[..end].rfind('@')?;
    let user = percent_encoding::percent_decode_str(&rest[..at]).decode_utf8_lossy();
    Some((user.into_owned(), format!("{scheme}://{}", &rest[at + 1..])))
}

impl From<HttpMessage> for OutgoingMessage {
    fn from(request: HttpMessage) -> Self {
        Self::Http(vec![request])
    }
}

/// Returns a secret's text; empty if it is in a file.
fn inline(source: &SecretSource) -> &str {
    if let SecretSource::Inline(secret) = source { secret.expose() } else { "" }
}

/// Shortens a text to a number of characters; an ellipsis marks the cut.
fn shortened(text: &str, characters_max: usize) -> String {
    if text.chars().count() <= characters_max {
        return text.to_owned();
    }
    text.chars().take(characters_max - 1).chain(['…']).collect()
}

/// Makes a JSON object without the members that are empty.
fn object(members: impl IntoIterator<Item = (&'static str, serde_json::Value)>) -> serde_json::Value {
    let is_given = |value: &serde_json::Value| match value {
        serde_json::Value::Null => false,
        serde_json::Value::Bool(value) => *value,
        serde_json::Value::String(text) => !text.is_empty(),
        serde_json::Value::Array(items) => !items.is_empty(),
        serde_json::Value::Object(members) => !members.is_empty(),
        serde_json::Value::Number(_) => true,
    };
    let given = members.into_iter().filter(|(_, value)| is_given(value));
    serde_json::Value::Object(given.map(|(name, value)| (name.to_owned(), value)).collect())
}
