//! Formats the messages and answers of a trial for people, without their secrets. Pure.

use config::secrets::SecretTexts;
use serde_json::Value;

use crate::delivery::MessageBody;

/// How much of an answer is shown.
const ANSWER_CHARACTERS_MAX: usize = 2000;

/// Returns a body as indented JSON, as a line for each field of a form, or as a mail; `None` if it is empty.
pub(super) fn format_body(body: &MessageBody, keys: &SecretTexts) -> Option<String> {
    let body = match body {
        MessageBody::Mail(message) => return Some(format_mail(message)),
        MessageBody::Http(body) if body.is_empty() => return None,
        MessageBody::Http(body) => body,
    };
    if let Ok(json) = serde_json::from_slice::<Value>(body) {
        return Some(keys.hide(&format!("{json:#}")));
    }
    let body = String::from_utf8_lossy(body);
    let fields = body.split('&').map(|field| {
        let (name, value) = field.split_once('=').unwrap_or((field, ""));
        format!("{name}: {}", keys.hide(&unescape(&value.replace('+', " "), b'%')))
    });
    Some(fields.collect::<Vec<_>>().join("\n"))
}

pub(super) fn format_answer(body: &[u8], secrets: &SecretTexts) -> String {
    let text = match serde_json::from_slice::<Value>(body) {
        Ok(json) => secrets.hide(&json.to_string()),
        Err(_) => secrets.hide(String::from_utf8_lossy(body).trim()),
    };
    match text.char_indices().nth(ANSWER_CHARACTERS_MAX) {
        Some((end, _)) => format!("{}…", &text[..end]),
        None => text,
    }
}

/// Returns a mail with its quoted-printable parts decoded. Its password is no part of it.
fn format_mail(message: &[u8]) -> String {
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
