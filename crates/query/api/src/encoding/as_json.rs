//! The JSON forms of values in the status API, for serde's `serialize_with` and `skip_serializing_if`.

use std::time::Duration;

use model::{LabelSet, TimestampMs};
use serde::ser::Error as _;
use serde::{Serialize, Serializer};
use serde_json::value::RawValue;

use crate::encoding::json_writer::JsonWriter;

/// Go's text for a time that was never set.
const NEVER: &str = "0001-01-01T00:00:00Z";

/// An entry of the lists that Prometheus uses in place of ordered maps.
#[derive(Serialize)]
pub(crate) struct NamedValue<'a, T> {
    pub(crate) name: &'a str,
    pub(crate) value: T,
}

/// Returns whether a value is zero, false or empty.
pub(crate) fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

/// Formats a time as RFC 3339 with the digits it has.
pub(crate) fn format_rfc3339(time_ms: TimestampMs) -> String {
    jiff::Timestamp::from_millisecond(time_ms.0).map_or_else(|_| NEVER.to_owned(), |time| time.to_string())
}

/// Returns a float in Go's format `e`: an exponent of two digits and more, always with its sign.
pub(crate) fn format_exponential(value: f64) -> String {
    let text = match value {
        _ if value.is_nan() => return "NaN".to_owned(),
        _ if value.is_infinite() => return if value > 0.0 { "+Inf" } else { "-Inf" }.to_owned(),
        _ => format!("{value:e}"),
    };
    let (digits, exponent) = text.split_once('e').expect("the format has an exponent");
    let sign = if exponent.starts_with('-') { '-' } else { '+' };
    format!("{digits}e{sign}{:0>2}", exponent.trim_start_matches('-'))
}

/// Writes a float as the text of [`format_exponential`].
pub(crate) fn exponential<S: Serializer>(value: &f64, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.serialize_str(&format_exponential(*value))
}

/// Writes a time, or an optional one, as RFC 3339. `None` is Go's zero time.
pub(crate) fn rfc3339<S: Serializer>(
    time_ms: &(impl Copy + Into<Option<TimestampMs>>),
    serializer: S,
) -> Result<S::Ok, S::Error> {
    match (*time_ms).into() {
        Some(time_ms) => serializer.serialize_str(&format_rfc3339(time_ms)),
        None => serializer.serialize_str(NEVER),
    }
}

/// Writes a time as query results have it: seconds with three decimals or none.
pub(crate) fn timestamp<S: Serializer>(time_ms: &TimestampMs, serializer: S) -> Result<S::Ok, S::Error> {
    span(&time_ms.0, serializer)
}

/// Writes a span of time as [`timestamp`] writes a time.
pub(crate) fn span<S: Serializer>(span_ms: &i64, serializer: S) -> Result<S::Ok, S::Error> {
    // A float would lose the trailing zeros, and the last digits of extreme times.
    let mut json = JsonWriter::default();
    json.span(*span_ms);
    let digits = json.finish();
    let number: &RawValue = serde_json::from_slice(&digits).map_err(S::Error::custom)?;
    number.serialize(serializer)
}

/// Writes a duration as a number of seconds.
pub(crate) fn seconds<S: Serializer>(duration: &Duration, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.serialize_f64(duration.as_secs_f64())
}

/// Writes a float that clients expect to be a number: 0 if it is not finite, where serde would write `null`.
pub(crate) fn finite<S: Serializer>(value: &f64, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.serialize_f64(if value.is_finite() { *value } else { 0.0 })
}

/// Writes a label set as an object.
pub(crate) fn labels<S: Serializer>(labels: &LabelSet, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.collect_map(labels.iter())
}

/// Writes pairs as a list of [`NamedValue`].
pub(crate) fn named_values<S: Serializer>(
    pairs: &[(String, impl Serialize)],
    serializer: S,
) -> Result<S::Ok, S::Error> {
    serializer.collect_seq(pairs.iter().map(|(name, value)| NamedValue { name, value }))
}

#[cfg(test)]
mod tests;
