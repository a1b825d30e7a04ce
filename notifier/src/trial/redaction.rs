//! Formats the messages and answers of a trial for people, without their secrets. Pure.

use alertmanager::receivers::{DeliveryVerdict, HttpMessage};
use config::HttpUrl;
use serde_json::Value;

/// Stands for a secret, as in the shown configuration.
const HIDDEN: &str = "<secret>";
/// A shorter secret is hidden only where it is a whole value, since it could be a part of any word.
const WITHIN_BYTES_MIN: usize = 6;
/// What precedes the credentials that a client encodes or fetches itself, and that are therefore not known here.
const CREDENTIAL_SCHEMES: [&str; 2] = ["Basic ", "Bearer "];
/// How much of an answer is shown.
const ANSWER_CHARACTERS_MAX: usize = 2000;

/// The secrets of one integration.
#[derive(Default)]
pub(super) struct SecretTexts {
    /// The longest first, since one may contain another.
    texts: Vec<String>,
    urls: Vec<HttpUrl>,
}

impl SecretTexts {
    pub(super) fn add(&mut self, secret: &str) {
        // Quotes that a file has by mistake are sent too, and an answer in JSON escapes them.
        let secret = secret.trim().trim_matches(['"', '\'']);
        self.texts.extend(Some(secret.to_owned()).filter(|secret| !secret.is_empty()));
        self.texts.sort_by_key(|text| std::cmp::Reverse(text.len()));
    }

    /// Adds the URL and the credentials of a request, which an answer may quote.
    pub(super) fn add_request(&mut self, request: &HttpMessage) {
        self.urls.push(request.url.clone());
        for (_, value) in request.headers.iter().filter(|(name, _)| *name == "Authorization") {
            self.add(value.rsplit(' ').next().unwrap_or_default());
        }
    }

    pub(super) fn hide_within(&self, text: &str) -> String {
        if self.texts.iter().any(|secret| secret == text.trim()) {
            return HIDDEN.to_owned();
        }
        let long = self.texts.iter().filter(|secret| secret.len() >= WITHIN_BYTES_MIN);
        long.fold(text.to_owned(), |text, secret| text.replace(secret, HIDDEN))
    }

    /// As [`Self::hide_within`], for a text that may quote a service's answer, and so the request's `Authorization`.
    pub(super) fn hide_in_answer(&self, text: &str) -> String {
        let is_token = |c: char| c.is_ascii_alphanumeric() || "-._~+/=".contains(c);
        CREDENTIAL_SCHEMES.into_iter().fold(self.hide_within(text), |text, scheme| {
            let mut parts = text.split(scheme);
            let mut shown = parts.next().unwrap_or_default().to_owned();
            for part in parts {
                let rest = part.trim_start_matches(is_token);
                shown.extend([scheme, if rest.len() < part.len() { HIDDEN } else { "" }, rest]);
            }
            shown
        })
    }

    /// Returns the body as indented JSON, or as a line for each field of a form. Secrets are looked for in the decoded values.
    pub(super) fn format_request(&self, request: &HttpMessage) -> String {
        if let Ok(mut json) = serde_json::from_slice(&request.body) {
            self.hide_in_json(&mut json);
            return format!("{json:#}");
        }
        let body = String::from_utf8_lossy(&request.body);
        let fields = body.split('&').map(|field| {
            let (name, value) = field.split_once('=').unwrap_or((field, ""));
            format!("{name}: {}", self.hide_within(&unescape(&value.replace('+', " "), b'%')))
        });
        fields.collect::<Vec<_>>().join("\n")
    }

    pub(super) fn format_answer(&self, body: &[u8]) -> String {
        let text = match serde_json::from_slice(body) {
            Ok(mut json) => {
                self.hide_in_json(&mut json);
                json.to_string()
            }
            Err(_) => self.hide_within(String::from_utf8_lossy(body).trim()),
        };
        let text = self.hide_in_answer(&text);
        // A verdict knows which parts of a URL to hide.
        let hidden = self.urls.iter().fold(DeliveryVerdict::Refused(text), DeliveryVerdict::hide_url);
        let DeliveryVerdict::Refused(text) = hidden else { return String::new() };
        match text.char_indices().nth(ANSWER_CHARACTERS_MAX) {
            Some((end, _)) => format!("{}…", &text[..end]),
            None => text,
        }
    }

    fn hide_in_json(&self, json: &mut Value) {
        match json {
            Value::String(text) => *text = self.hide_within(text),
            Value::Array(items) => items.iter_mut().for_each(|item| self.hide_in_json(item)),
            Value::Object(members) => members.values_mut().for_each(|member| self.hide_in_json(member)),
            Value::Null | Value::Bool(_) | Value::Number(_) => {}
        }
    }
}

/// Returns a mail with its quoted-printable parts decoded. Its password is no part of it.
pub(super) fn format_mail(message: &[u8]) -> String {
    let text = String::from_utf8_lossy(message).replace("\r\n", "\n");
    let (headers, parts) = text.split_once("\n\n").unwrap_or((&text, ""));
    format!("{headers}\n\n{}", unescape(&parts.replace("=\n", ""), b'='))
}

/// Decodes the bytes that are written as `marker` and two hexadecimal digits.
fn unescape(text: &str, marker: u8) -> String {
    let mut bytes = Vec::new();
    let mut position = 0;
    while let Some(&byte) = text.as_bytes().get(position) {
        let digits = text.get(position + 1..position + 3).filter(|_| byte == marker);
        let escaped = digits.and_then(|digits| u8::from_str_radix(digits, 16).ok());
        bytes.push(escaped.unwrap_or(byte));
        position += if escaped.is_some() { 3 } else { 1 };
    }
    String::from_utf8_lossy(&bytes).into_owned()
}
