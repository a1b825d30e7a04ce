//! Decodes the OTLP JSON forms of types that JSON lacks: long numbers as text, identifiers in hexadecimal, bytes in
//! base 64.
//!
//! Numbers may be text or numbers, and enums names or numbers, as protobuf's own JSON mapping allows.

use std::fmt::Display;
use std::str::FromStr;

use serde::de::Error;
use serde::{Deserialize, Deserializer};
use serde_json::Value;

use crate::wire::AggregationTemporality;

/// A number in a list, parsed as it is read so that the list is not held as JSON values.
struct ListedNumber<T>(T);

impl<'de, T: FromStr> Deserialize<'de> for ListedNumber<T>
where
    T::Err: Display,
{
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        number::<T, D>(from).map(Self)
    }
}

fn parse<T: FromStr, E: Error>(value: &Value) -> Result<T, E>
where
    T::Err: Display,
{
    let text = match value {
        Value::String(text) => text.clone(),
        Value::Number(number) => number.to_string(),
        other => return Err(E::custom(format!("expected a number, got {other}"))),
    };
    text.parse().map_err(|error| E::custom(format!("expected a number, got {text:?}: {error}")))
}

/// Reads a number.
pub(crate) fn number<'de, T: FromStr, D: Deserializer<'de>>(from: D) -> Result<T, D::Error>
where
    T::Err: Display,
{
    parse(&Value::deserialize(from)?)
}

/// Reads a float. JavaScript writes `null` for NaN and for both infinities, so that is read as NaN.
pub(crate) fn float<'de, D: Deserializer<'de>>(from: D) -> Result<f64, D::Error> {
    match Value::deserialize(from)? {
        Value::Null => Ok(f64::NAN),
        value => parse(&value),
    }
}

/// Reads a float that may be left out.
pub(crate) fn optional_float<'de, D: Deserializer<'de>>(from: D) -> Result<Option<f64>, D::Error> {
    float(from).map(Some)
}

/// Reads a list of numbers.
pub(crate) fn numbers<'de, T: FromStr, D: Deserializer<'de>>(from: D) -> Result<Vec<T>, D::Error>
where
    T::Err: Display,
{
    Ok(Vec::<ListedNumber<T>>::deserialize(from)?.into_iter().map(|listed| listed.0).collect())
}

/// Reads bytes in hexadecimal.
pub(crate) fn hex<'de, D: Deserializer<'de>>(from: D) -> Result<Vec<u8>, D::Error> {
    let text = String::deserialize(from)?;
    let pair = |pair: &[u8]| {
        let digits = std::str::from_utf8(pair).ok().filter(|digits| digits.len() == 2);
        digits.and_then(|digits| u8::from_str_radix(digits, 16).ok())
    };
    let bytes: Option<Vec<u8>> = text.as_bytes().chunks(2).map(pair).collect();
    bytes.ok_or_else(|| D::Error::custom(format!("expected hexadecimal digits, got {text:?}")))
}

/// Reads bytes in base 64.
pub(crate) fn base64<'de, D: Deserializer<'de>>(from: D) -> Result<Vec<u8>, D::Error> {
    let text = String::deserialize(from)?;
    model::encoding::decode_base64(&text)
        .ok_or_else(|| D::Error::custom(format!("expected base 64, got {text:?}")))
}

/// Reads the aggregation temporality: delta or cumulative.
pub(crate) fn temporality<'de, D: Deserializer<'de>>(from: D) -> Result<i32, D::Error> {
    let value = Value::deserialize(from)?;
    match value.as_str().and_then(AggregationTemporality::from_str_name) {
        Some(temporality) => Ok(temporality as i32),
        None => parse(&value),
    }
}
