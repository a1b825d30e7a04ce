//! `pushover_configs`: push notifications by Pushover.
//!
//! The parameters are sent as a form. Alertmanager puts them into the URL, where a proxy would log the keys.

use config::schema::{HttpKeys, SecretText, SpannedText};
use config::{SecretSource, section};
use serde_json::Value;

use super::request::encode_parameters;
use super::size::{SizeLimit, TextMarkup};
use super::{
    DEFAULT_BODY, DEFAULT_LINK, DeliveryVerdict, HttpMessage, Integration, IntegrationConfig,
    OutgoingMessage, ReceiverDefaults, ReceiverInput, SectionCheck,
};
use crate::MessageError;

const PUSHOVER_URL: &str = "https://api.pushover.net/1/messages.json";
/// Pushover refuses longer texts in these fields.
const PUSHOVER_TITLE: SizeLimit = SizeLimit::Characters(250);
const PUSHOVER_MESSAGE: SizeLimit = SizeLimit::Characters(1024);
const PUSHOVER_LINK: SizeLimit = SizeLimit::Characters(512);
/// Firing alerts are an emergency, which Pushover repeats until someone acknowledges it.
const DEFAULT_PRIORITY: &str = r#"{{ if eq .Status "firing" }}2{{ else }}0{{ end }}"#;
/// Pushover refuses an empty message.
const EMPTY_MESSAGE: &str = "(no details)";

section! {
    /// One of `pushover_configs`.
    PushoverKeys {
        send_resolved: Option<bool>,
        http_config: HttpKeys,
        user_key: SecretText,
        user_key_file: SpannedText,
        token: SecretText,
        token_file: SpannedText,
        title: String = r#"{{ template "pushover.default.title" . }}"#,
        message: String = r#"{{ template "pushover.default.message" . }}"#,
        url: String = r#"{{ template "pushover.default.url" . }}"#,
        url_title: String = "",
        device: String = "",
        sound: String = "",
        priority: String = DEFAULT_PRIORITY,
        retry: SpannedText,
        expire: SpannedText,
        ttl: SpannedText,
        html: bool,
        monospace: bool,
    }
}

#[derive(Debug)]
struct Pushover {
    keys: PushoverKeys,
    /// A template, even when read from a file; so is the token.
    user_key: SecretSource,
    token: SecretSource,
    /// The parameters that are the same in every message.
    options: Vec<(&'static str, String)>,
}

pub(super) fn read(
    keys: PushoverKeys,
    global: &ReceiverDefaults,
    check: &mut SectionCheck<'_>,
) -> Option<IntegrationConfig> {
    let http = check.http(keys.http_config.as_ref(), global);
    let user_key = check.secret("user_key", keys.user_key.as_ref(), keys.user_key_file.as_ref());
    let user_key = check.required(user_key, "one of user_key or user_key_file must be configured");
    let token = check.secret("token", keys.token.as_ref(), keys.token_file.as_ref());
    let token = check.required(token, "one of token or token_file must be configured");
    let retry_seconds = check.go_duration_ms("retry", keys.retry.as_ref(), "1m0s") / 1000;
    let expire_seconds = check.go_duration_ms("expire", keys.expire.as_ref(), "1h0m0s") / 1000;
    let ttl_seconds = check.go_duration_ms("ttl", keys.ttl.as_ref(), "") / 1000;
    let mut options = vec![("retry", retry_seconds.to_string()), ("expire", expire_seconds.to_string())];
    if ttl_seconds > 0 {
        options.push(("ttl", ttl_seconds.to_string()));
    }
    match (keys.html, keys.monospace) {
        (Some(true), Some(true)) => check.error("at most one of monospace & html must be configured"),
        (Some(true), _) => options.push(("html", "1".to_owned())),
        (_, Some(true)) => options.push(("monospace", "1".to_owned())),
        _ => {}
    }
    let sends_resolved = keys.send_resolved.flatten().unwrap_or(true);
    let pushover = Pushover { keys, user_key: user_key?, token: token?, options };
    Some(check.integration(sends_resolved, http, pushover))
}

impl Integration for Pushover {
    fn sources(&self) -> Vec<&SecretSource> {
        vec![&self.user_key, &self.token]
    }

    fn templates(&self) -> Vec<(&'static str, &str)> {
        vec![
            ("title", &self.keys.title),
            ("message", &self.keys.message),
            ("url", &self.keys.url),
            ("priority", &self.keys.priority),
        ]
    }

    fn build(&self, input: &ReceiverInput<'_>) -> Result<OutgoingMessage, MessageError> {
        let markup = if self.is_html("message") { TextMarkup::Html } else { TextMarkup::Plain };
        let message = input.fitted(&self.keys.message, DEFAULT_BODY, PUSHOVER_MESSAGE, markup).text;
        let message = if message.trim().is_empty() { EMPTY_MESSAGE } else { message.trim() };
        let mut parameters = vec![
            ("title", PUSHOVER_TITLE.shorten(input.title(&self.keys.title))),
            ("message", message.to_owned()),
            ("url", PUSHOVER_LINK.shorten(input.text_or(&self.keys.url, DEFAULT_LINK))),
            ("url_title", input.optional(&self.keys.url_title)),
            ("priority", input.text_or(&self.keys.priority, DEFAULT_PRIORITY)),
            ("device", input.optional(&self.keys.device)),
            ("sound", input.optional(&self.keys.sound)),
            ("token", input.destination("token", input.secret(&self.token)?)?),
            ("user", input.destination("user_key", input.secret(&self.user_key)?)?),
        ];
        parameters.extend_from_slice(&self.options);
        let form = encode_parameters(&parameters).into_bytes();
        let request = HttpMessage::new("POST", PUSHOVER_URL)?;
        Ok(request.with_body("application/x-www-form-urlencoded", form).into())
    }

    fn is_html(&self, key: &str) -> bool {
        key == "message" && self.keys.html == Some(true)
    }

    /// Status 429 means that the month's quota is used up, and Pushover blocks senders that repeat refused requests.
    fn is_retryable(&self, _: u16, _: &str) -> bool {
        false
    }

    fn judge_success(&self, _: &str, body: &[u8], displayed: &str) -> DeliveryVerdict {
        let response: Value = serde_json::from_slice(body).unwrap_or_default();
        if response["status"] == 0 {
            return DeliveryVerdict::Refused(format!("error response from Pushover: {displayed}"));
        }
        DeliveryVerdict::Taken
    }
}
