//! Amazon SNS: the action `Publish` of its query API. The HTTP client signs the request.
//!
//! SNS refuses a whole message for a subject or an attribute that breaks its rules, so these are made to fit.

use std::collections::BTreeMap;

use config::HttpUrl;
use config::alertmanager::receivers::{SnsConfig, SnsDestination};
use config::http_url::escape_query;

use super::size::SizeLimit;
use super::{HttpMessage, ReceiverInput, shortened};

/// The signer, which knows the region, turns this into the region's endpoint.
const DEFAULT_URL: &str = "https://sns.amazonaws.com/";
/// The limit for a message together with its attributes.
const MESSAGE_BYTES_MAX: usize = 256 << 10;
const SMS_BYTES_MAX: usize = 1600;
const SUBJECT_CHARACTERS_MAX: usize = 99;
/// The type of all attributes.
const STRING: &str = "String";
/// The attribute of a message that was shortened.
const TRUNCATED: (&str, &str) = ("truncated", "true");

pub(super) fn build(sns: &SnsConfig, letter: &ReceiverInput<'_>) -> Result<HttpMessage, String> {
    let url = letter.text(&sns.api_url)?;
    let url = HttpUrl::parse(if url.is_empty() { DEFAULT_URL } else { &url });
    let url = url.map_err(|error| format!("api_url is not valid: {error}"))?;
    let destination = letter.text(&sns.destination)?;
    let destination = destination.trim();
    if destination.is_empty() {
        return Err(format!("{} is empty after its template was rendered", sns.destination_kind.key()));
    }
    let mut form = vec!["Action=Publish&Version=2010-03-31".to_owned()];
    let mut put = |name: &str, value: &str| form.push(format!("{name}={}", escape_query(value)));
    match sns.destination_kind {
        SnsDestination::Topic => put("TopicArn", destination),
        SnsDestination::Phone => put("PhoneNumber", destination),
        SnsDestination::Target => put("TargetArn", destination),
    }
    if destination.ends_with(".fifo") {
        put("MessageGroupId", &letter.incident_key());
        // Not the group's key: SNS would drop every further notification of the group for five minutes.
        put("MessageDeduplicationId", letter.idempotency_key);
    }
    let subject = subject(sns, letter);
    if !subject.is_empty() {
        put("Subject", &subject);
    }
    let mut attributes = attributes(sns, letter);
    put("Message", &message(sns, letter, &mut attributes));
    for (number, (name, value)) in (1..).zip(&attributes) {
        put(&format!("MessageAttributes.entry.{number}.Name"), name);
        put(&format!("MessageAttributes.entry.{number}.Value.DataType"), STRING);
        put(&format!("MessageAttributes.entry.{number}.Value.StringValue"), value);
    }
    let headers = vec![("Content-Type", "application/x-www-form-urlencoded; charset=utf-8".to_owned())];
    Ok(HttpMessage { method: "POST", url, headers, body: form.join("&").into_bytes() })
}

/// Returns whether a refusal passes by itself. SNS reports some with status 400 or 403.
pub(super) fn is_temporary(answer: &str) -> bool {
    let code = answer.split_once("<Code>").and_then(|(_, rest)| rest.split_once('<'));
    code.is_some_and(|(code, _)| code.contains("Throttl") || code == "ExpiredToken")
}

/// Returns the subject as one short line.
fn subject(sns: &SnsConfig, letter: &ReceiverInput<'_>) -> String {
    let subject = letter.text(&sns.subject).or_else(|_| letter.text(SnsConfig::SUBJECT)).unwrap_or_default();
    shortened(subject.replace(char::is_control, " ").trim(), SUBJECT_CHARACTERS_MAX)
}

/// Returns the attributes that have a name and a value.
fn attributes(sns: &SnsConfig, letter: &ReceiverInput<'_>) -> BTreeMap<String, String> {
    let render = |template: &str| letter.text(template).ok().filter(|text| !text.is_empty());
    sns.attributes.iter().filter_map(|(name, value)| Some((render(name)?, render(value)?))).collect()
}

/// Returns the message, which is never empty. If it had to be shortened, an attribute is added that says so.
fn message(sns: &SnsConfig, letter: &ReceiverInput<'_>, attributes: &mut BTreeMap<String, String>) -> String {
    let room_bytes = |attributes: &BTreeMap<String, String>| {
        let sizes = attributes.iter().map(|(name, value)| name.len() + STRING.len() + value.len());
        let rest = MESSAGE_BYTES_MAX.saturating_sub(sizes.sum());
        if sns.destination_kind == SnsDestination::Phone { rest.min(SMS_BYTES_MAX) } else { rest }
    };
    let (template, mut message) = match letter.text(&sns.message) {
        Ok(message) if !message.trim().is_empty() => (&*sns.message, message),
        _ => (SnsConfig::MESSAGE, letter.text_or(SnsConfig::MESSAGE, SnsConfig::MESSAGE)),
    };
    if message.len() > room_bytes(attributes) {
        attributes.insert(TRUNCATED.0.to_owned(), TRUNCATED.1.to_owned());
        message = letter.body(template, SnsConfig::MESSAGE, SizeLimit::Bytes(room_bytes(attributes)));
    }
    message
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn throttling_is_temporary() {
        let answer =
            |code: &str| format!("<ErrorResponse><Error><Code>{code}</Code><Message>Throttled</Message>");
        for (code, expected) in [("Throttling", true), ("KMSThrottling", true), ("InvalidParameter", false)] {
            assert_eq!(is_temporary(&answer(code)), expected, "{code}");
        }
    }
}
