//! A value of any type that is ignored, unless it would change anything.

use std::fmt;

use serde::de::{Deserialize, Deserializer, IgnoredAny, MapAccess, SeqAccess, Visitor};

/// A value whose content is not used.
#[derive(Clone, Copy, Debug)]
pub struct OpaqueValue {
    harmless: bool,
}

/// Stands for a key that is not given.
impl Default for OpaqueValue {
    fn default() -> Self {
        Self { harmless: true }
    }
}

impl OpaqueValue {
    /// Returns whether the value is empty or `false`, so that leaving it out means the same.
    pub(crate) fn is_harmless(self) -> bool {
        self.harmless
    }
}

impl<'de> Deserialize<'de> for OpaqueValue {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(OpaqueVisitor)
    }
}

struct OpaqueVisitor;

impl<'de> Visitor<'de> for OpaqueVisitor {
    type Value = OpaqueValue;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("any value")
    }

    fn visit_unit<E>(self) -> Result<OpaqueValue, E> {
        Ok(OpaqueValue { harmless: true })
    }

    fn visit_none<E>(self) -> Result<OpaqueValue, E> {
        Ok(OpaqueValue { harmless: true })
    }

    fn visit_bool<E>(self, value: bool) -> Result<OpaqueValue, E> {
        Ok(OpaqueValue { harmless: !value })
    }

    fn visit_i64<E>(self, _: i64) -> Result<OpaqueValue, E> {
        Ok(OpaqueValue { harmless: false })
    }

    fn visit_u64<E>(self, _: u64) -> Result<OpaqueValue, E> {
        Ok(OpaqueValue { harmless: false })
    }

    fn visit_f64<E>(self, _: f64) -> Result<OpaqueValue, E> {
        Ok(OpaqueValue { harmless: false })
    }

    fn visit_str<E>(self, text: &str) -> Result<OpaqueValue, E> {
        Ok(OpaqueValue { harmless: text.is_empty() })
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<OpaqueValue, A::Error> {
        let mut harmless = true;
        while items.next_element::<IgnoredAny>()?.is_some() {
            harmless = false;
        }
        Ok(OpaqueValue { harmless })
    }

    /// Reads a section, which may mean something without any key: `google_iam: {}` asks for a login.
    fn visit_map<A: MapAccess<'de>>(self, mut entries: A) -> Result<OpaqueValue, A::Error> {
        while entries.next_entry::<IgnoredAny, IgnoredAny>()?.is_some() {}
        Ok(OpaqueValue { harmless: false })
    }
}
