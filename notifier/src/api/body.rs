//! Parses request bodies, with the errors that clients of Alertmanager expect.

use std::collections::BTreeMap;

use axum::body::Bytes;
use axum::extract::Request;
use axum::http::{HeaderMap, StatusCode, header};
use jiff::SignedDuration;
use jiff::fmt::temporal::Pieces;
use model::TimestampMs;
use model::labels::quote;
use request_body::BodyError;
use serde_json::{Map, Value};
use storage::RequestMemory;

use super::EPOCH;
use super::error::ApiError;

/// The maximum number of JSON objects per body: an alert has three.
const OBJECTS_MAX: usize = 300_000;
/// The maximum number of JSON lists per body. An alert needs none, but one that was listed and is posted again has four.
const LISTS_MAX: usize = 300_000;
/// The maximum number of commas between values per body: as many as the largest body has if it holds only `"a":"b",`.
const COMMAS_MAX: usize = super::BODY_BYTES_MAX / 8;
/// The memory of a parsed object: a node of a B-tree, and another once its members are copied.
const OBJECT_BYTES: usize = 1024;
/// The memory of any other parsed value, without its text.
const VALUE_BYTES: usize = 128;
/// Error code for a missing field.
const REQUIRED: u16 = 602;
/// Error code for a value with the right type and a wrong format.
pub(crate) const WRONG_FORM: u16 = 601;
/// Error code for too few items.
pub(crate) const TOO_FEW: u16 = 612;

/// A request whose whole body has arrived.
pub(crate) struct ReceivedRequest {
    pub(crate) headers: HeaderMap,
    pub(crate) body: Bytes,
    memory: RequestMemory,
}

/// A body has more objects, lists or values than allowed.
#[derive(Debug, thiserror::Error)]
#[error("it has {count} {name}, more than {limit}")]
struct TooManyParts {
    name: &'static str,
    count: usize,
    limit: usize,
}

pub(crate) async fn receive(request: Request) -> Result<ReceivedRequest, BodyError> {
    let (parts, body) = request.into_parts();
    let memory = request_body::request_memory(&parts.extensions);
    let body = request_body::read_body(body, super::BODY_BYTES_MAX, &memory).await?;
    Ok(ReceivedRequest { headers: parts.headers, body, memory })
}

/// Reads a body that must be JSON; `what` names its contents.
pub(crate) fn read(request: &ReceivedRequest, what: &str) -> Result<Value, ApiError> {
    let ReceivedRequest { headers, body, memory } = request;
    let given = headers.get(header::CONTENT_TYPE).and_then(|value| value.to_str().ok());
    let given = given.unwrap_or("application/octet-stream");
    let media_type = given.split(';').next().unwrap_or_default().trim();
    if !media_type.eq_ignore_ascii_case("application/json") {
        let message = format!("unsupported media type {}, only [application/json] are allowed", quote(given));
        return Err(ApiError::coded(StatusCode::UNSUPPORTED_MEDIA_TYPE, 415, message));
    }
    if body.is_empty() {
        return Err(required(what));
    }
    let parsed_bytes = check_counts(body).map_err(|reason| unreadable(what, reason))?;
    memory.reserve(parsed_bytes).map_err(BodyError::from)?;
    serde_json::from_slice(body).map_err(|error| unreadable(what, error))
}

/// Refuses a body with too many parts: each uses tens or hundreds of bytes of memory, however short its text is.
/// Returns about how much memory the parsed body takes.
fn check_counts(body: &[u8]) -> Result<usize, TooManyParts> {
    let mut objects = 0_usize;
    let mut lists = 0_usize;
    let mut commas = 0_usize;
    let mut is_quoted = false;
    let mut is_escaped = false;
    for byte in body {
        match byte {
            _ if is_escaped => is_escaped = false,
            b'\\' => is_escaped = is_quoted,
            b'"' => is_quoted = !is_quoted,
            _ if is_quoted => {}
            b'{' => objects += 1,
            b'[' => lists += 1,
            b',' => commas += 1,
            _ => {}
        }
    }
    for (count, limit, name) in
        [(objects, OBJECTS_MAX, "objects"), (lists, LISTS_MAX, "lists"), (commas, COMMAS_MAX, "values")]
    {
        if count > limit {
            return Err(TooManyParts { name, count, limit });
        }
    }
    Ok(objects * OBJECT_BYTES + (lists + commas) * VALUE_BYTES + 2 * body.len())
}

/// Refuses a body that is not JSON, or has the wrong type.
pub(crate) fn unreadable(what: &str, reason: impl std::fmt::Display) -> ApiError {
    ApiError::coded(StatusCode::BAD_REQUEST, 400, format!("parsing {what} body failed, because {reason}"))
}

pub(crate) fn required(location: &str) -> ApiError {
    ApiError::invalid(REQUIRED, format!("{location} in body is required"))
}

/// A JSON object in a body, with its path.
pub(crate) struct BodyObject<'a> {
    pub(crate) members: &'a Map<String, Value>,
    /// What the body holds.
    pub(crate) what: &'static str,
    /// Like `0.`; empty for the body itself.
    pub(crate) location: String,
}

impl<'a> BodyObject<'a> {
    pub(crate) fn new(value: &'a Value, what: &'static str, location: String) -> Result<Self, ApiError> {
        let members =
            value.as_object().ok_or_else(|| wrong_type(what, location.trim_end_matches('.'), "an object"))?;
        Ok(Self { members, what, location })
    }

    /// Reads a member; `None` when it is missing or `null`.
    fn member<T>(
        &self,
        name: &str,
        expected: &str,
        read: impl FnOnce(&'a Value) -> Option<T>,
    ) -> Result<Option<T>, ApiError> {
        let Some(value) = self.members.get(name).filter(|value| !value.is_null()) else { return Ok(None) };
        read(value)
            .map(Some)
            .ok_or_else(|| wrong_type(self.what, &format!("{}{name}", self.location), expected))
    }

    pub(crate) fn text(&self, name: &str) -> Result<Option<&'a str>, ApiError> {
        self.member(name, "a string", Value::as_str)
    }

    pub(crate) fn flag(&self, name: &str) -> Result<Option<bool>, ApiError> {
        self.member(name, "true or false", Value::as_bool)
    }

    pub(crate) fn list(&self, name: &str) -> Result<Option<&'a Vec<Value>>, ApiError> {
        self.member(name, "a list", Value::as_array)
    }

    pub(crate) fn texts(&self, name: &str) -> Result<Option<BTreeMap<String, String>>, ApiError> {
        self.member(name, "an object with strings", |value| {
            let texts = value.as_object()?.iter();
            texts.map(|(name, text)| Some((name.clone(), text.as_str()?.to_owned()))).collect()
        })
    }

    /// Reads a time. Go writes an unset time as the first day of the year 1.
    pub(crate) fn time(&self, name: &str) -> Result<Option<TimestampMs>, ApiError> {
        Ok(self.given_time(name)?.flatten())
    }

    /// As [`Self::time`], but tells a missing member, `None`, from an unset time, `Some(None)`.
    pub(crate) fn given_time(&self, name: &str) -> Result<Option<Option<TimestampMs>>, ApiError> {
        self.member(name, "a time like 2026-08-01T12:00:00Z", |value| parse_time(value.as_str()?))
    }

    /// Refuses the object when a member is missing.
    pub(crate) fn require<T>(&self, name: &str, member: Option<T>) -> Result<T, ApiError> {
        member.ok_or_else(|| required(&format!("{}{name}", self.location)))
    }
}

fn wrong_type(what: &str, location: &str, expected: &str) -> ApiError {
    unreadable(what, format_args!("{} is not {expected}", if location.is_empty() { "it" } else { location }))
}

/// Parses a time with or without a zone, or a date. The outer `None` means invalid, the inner one an unset time.
fn parse_time(text: &str) -> Option<Option<TimestampMs>> {
    if text.is_empty() {
        return Some(None);
    }
    let pieces = Pieces::parse(text).ok()?;
    let offset_seconds = pieces.to_numeric_offset().map_or(0, |offset| offset.seconds());
    let local = pieces.date().to_datetime(pieces.time().unwrap_or_default());
    // Saturates, since clients cannot read a year with five digits.
    let utc = local.saturating_sub(SignedDuration::from_secs(offset_seconds.into()));
    let time_ms = i64::try_from(utc.duration_since(EPOCH).as_millis()).ok()?;
    Some((utc.year() > 1).then_some(TimestampMs(time_ms)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times() {
        for (text, expected) in [
            ("1970-01-01T00:00:01.5Z", Some(Some(1500))),
            ("1970-01-01T01:00:01+01:00", Some(Some(1000))),
            ("1970-01-01T00:00:01", Some(Some(1000))),
            ("1970-01-02", Some(Some(86_400_000))),
            ("0001-01-01T00:00:00.000Z", Some(None)),
            ("9999-12-31", Some(Some(253_402_214_400_000))),
            ("9999-12-31T23:59:59-05:00", Some(Some(253_402_300_799_999))),
            ("", Some(None)),
            ("x", None),
        ] {
            assert_eq!(parse_time(text).map(|time| time.map(|time| time.0)), expected, "{text}");
        }
    }

    #[test]
    fn parts_are_counted_outside_strings() {
        let lists = "[".repeat(LISTS_MAX + 1);
        let too_many_lists = Some("it has 300001 lists, more than 300000");
        for (body, expected) in [
            (format!("[{}{{}}]", "{},".repeat(OBJECTS_MAX - 1)), None),
            ("{".repeat(OBJECTS_MAX + 1), Some("it has 300001 objects, more than 300000")),
            (",".repeat(COMMAS_MAX + 1), Some("it has 2097153 values, more than 2097152")),
            (format!(r#""\"{lists}""#), None),
            (format!(r#""\\"{lists}"#), too_many_lists),
            (lists, too_many_lists),
        ] {
            let refusal = check_counts(body.as_bytes()).err().map(|error| error.to_string());
            assert_eq!(refusal.as_deref(), expected, "{}", &body[..8]);
        }
    }
}
