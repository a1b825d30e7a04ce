//! Numbers as Go's YAML reads them.

use std::fmt;

use serde::de::{Deserialize, Deserializer, Visitor};

/// A number in any of Go's notations: `1000`, `1_000`, `0x3e8`, `1e3`. `None` if it is not a number.
pub(super) struct GoNumber(pub(super) Option<f64>);

impl<'de> Deserialize<'de> for GoNumber {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(NumberVisitor)
    }
}

struct NumberVisitor;

impl Visitor<'_> for NumberVisitor {
    type Value = GoNumber;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a number")
    }

    fn visit_unit<E>(self) -> Result<GoNumber, E> {
        Ok(GoNumber(Some(0.0)))
    }

    fn visit_bool<E>(self, _: bool) -> Result<GoNumber, E> {
        Ok(GoNumber(None))
    }

    fn visit_i64<E>(self, value: i64) -> Result<GoNumber, E> {
        Ok(GoNumber(Some(value as f64)))
    }

    fn visit_u64<E>(self, value: u64) -> Result<GoNumber, E> {
        Ok(GoNumber(Some(value as f64)))
    }

    fn visit_f64<E>(self, value: f64) -> Result<GoNumber, E> {
        Ok(GoNumber(Some(value)))
    }

    fn visit_str<E>(self, text: &str) -> Result<GoNumber, E> {
        let digits = text.replace('_', "");
        let radix = |prefix, radix| {
            let digits = digits.strip_prefix(prefix)?;
            u64::from_str_radix(digits, radix).ok().map(|value| value as f64)
        };
        let value = radix("0x", 16).or_else(|| radix("0o", 8)).or_else(|| radix("0b", 2));
        Ok(GoNumber(value.or_else(|| digits.parse().ok())))
    }
}
