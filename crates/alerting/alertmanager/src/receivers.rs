//! Builds requests and mails from a notification, and interprets the responses.
//!
//! Everything here is pure: templates are rendered by a [`TemplateRenderer`], and files with secrets were read before ([`sources`]).
//! A template that fails is replaced by its default, unless it names the destination. `size` fits texts into limits.

mod addresses;
mod chat;
mod email;
mod incidents;
mod size;
mod sns;
#[cfg(test)]
mod tests;
mod verdict;
mod webhook;

use std::collections::HashMap;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use config::alertmanager::receivers::PagerdutyKey;
use config::alertmanager::{IntegrationConfig, IntegrationTarget};
use config::{HttpUrl, SecretSource};
use model::TimestampMs;
use sha2::{Digest, Sha256};

pub use self::email::EmailMessage;
pub use self::verdict::{DeliveryVerdict, judge};
use crate::message::{NotificationMessage, to_json};

/// Defaults for templates that fail.
const DEFAULT_TITLE: &str = r#"{{ template "__subject" . }}"#;
const DEFAULT_LINK: &str = r#"{{ template "__alertmanagerURL" . }}"#;
const DEFAULT_SENDER: &str = r#"{{ template "__alertmanager" . }}"#;
const DEFAULT_BODY: &str = r#"{{ template "__dense_alerts" . }}"#;

/// Renders templates for one message, and reports those that fail to the operator.
pub trait TemplateRenderer {
    /// Renders a template as plain text.
    ///
    /// # Errors
    /// A message that names the position in the template.
    fn text(&self, template: &str) -> Result<String, String>;

    /// Renders a template as HTML, in which values are escaped.
    ///
    /// # Errors
    /// A message that names the position in the template.
    fn html(&self, template: &str) -> Result<String, String>;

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
    /// The texts of [`sources`], which are read again for each notification.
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

/// Returns the secrets that an integration needs, some of them in files.
pub fn sources(integration: &IntegrationConfig) -> Vec<&SecretSource> {
    match &integration.target {
        IntegrationTarget::Webhook(webhook) => vec![&webhook.url],
        IntegrationTarget::Email(email) => email.password.iter().collect(),
        IntegrationTarget::Slack(slack) => vec![&slack.url],
        IntegrationTarget::TeamsWorkflow(teams) | IntegrationTarget::TeamsConnector(teams) => {
            vec![&teams.url]
        }
        IntegrationTarget::Pagerduty(pagerduty) => match &pagerduty.key {
            PagerdutyKey::Service(key) | PagerdutyKey::Routing(key) => vec![key],
        },
        IntegrationTarget::Opsgenie(opsgenie) => vec![&opsgenie.key],
        IntegrationTarget::Telegram(telegram) => vec![&telegram.token, &telegram.chat_id],
        IntegrationTarget::Discord(discord) => vec![&discord.url],
        IntegrationTarget::Sns(_) => Vec::new(),
    }
}

/// Builds the requests or the mail to send.
///
/// # Errors
/// A message when the destination or a key cannot be rendered, or is not valid: sending it again would not help.
pub fn build(integration: &IntegrationConfig, letter: &ReceiverInput<'_>) -> Result<OutgoingMessage, String> {
    Ok(OutgoingMessage::Http(match &integration.target {
        IntegrationTarget::Webhook(webhook) => vec![webhook::build(webhook, letter)?],
        IntegrationTarget::Email(email) => {
            return Ok(OutgoingMessage::Mail(Box::new(email::build(email, letter)?)));
        }
        IntegrationTarget::Slack(slack) => vec![chat::slack(slack, letter)?],
        IntegrationTarget::TeamsWorkflow(teams) => vec![chat::teams_workflow(teams, letter)?],
        IntegrationTarget::TeamsConnector(teams) => vec![chat::teams_connector(teams, letter)?],
        IntegrationTarget::Pagerduty(pagerduty) => vec![incidents::pagerduty(pagerduty, letter)?],
        IntegrationTarget::Opsgenie(opsgenie) => incidents::opsgenie(opsgenie, letter)?,
        IntegrationTarget::Telegram(telegram) => vec![chat::telegram(telegram, letter)?],
        IntegrationTarget::Discord(discord) => vec![chat::discord(discord, letter)?],
        IntegrationTarget::Sns(sns) => vec![sns::build(sns, letter)?],
    }))
}

impl ReceiverInput<'_> {
    fn text(&self, template: &str) -> Result<String, String> {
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

    fn secret<'s>(&'s self, source: &'s SecretSource) -> Result<&'s str, String> {
        match source {
            SecretSource::Inline(secret) => Ok(secret.expose()),
            SecretSource::File(path) => {
                let read = self.secrets.get(source).map(|text| text.trim());
                read.ok_or_else(|| format!("{} was not read", path.display()))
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
    fn json(method: &'static str, url: &str, body: &impl serde::Serialize) -> Result<Self, String> {
        let mut headers = vec![("Content-Type", "application/json".to_owned())];
        let url = match split_user(url) {
            None => HttpUrl::parse(url),
            Some((user, url)) => {
                headers.push(("Authorization", format!("Basic {}", STANDARD.encode(user))));
                HttpUrl::parse(&url)
            }
        };
        // A URL may hold a secret, so the error does not show it.
        let url = url.map_err(|error| format!("the URL is not valid: {error}"))?;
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
