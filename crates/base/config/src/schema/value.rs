//! Reads values as Go's YAML does, so that a file means here what it means to Prometheus.
//!
//! A key without a value has the zero value of its type: the empty string, `false` or 0, and not the default.

use std::collections::BTreeMap;

use serde_saphyr::Spanned;

use crate::http_client::Secret;
use crate::operator::{ExcludedResource, LabelSelector};
use crate::schema::OpaqueValue;
use crate::yaml::ValueReader;

/// A type that can be read from YAML like Go does.
pub trait YamlValue: Sized {
    /// Reads the value; `None` if it is blank and that means the same as leaving out the key.
    fn read(value: &mut dyn ValueReader) -> Option<Self>;

    /// Returns the paths of the values at a key: its own, or those of the section there.
    fn paths_at(path: String) -> Vec<String> {
        vec![path]
    }
}

/// Reads a value into a field, which a blank value may leave as it is.
pub fn read_field<T: YamlValue, F: From<T>>(value: &mut dyn ValueReader, field: &mut F) {
    if let Some(value) = T::read(value) {
        *field = value.into();
    }
}

/// The parameters of a URL or a form. They are shown by [the rule](crate::secrets) for those of a URL.
#[derive(Clone, Debug)]
pub struct Parameters<T>(pub(crate) BTreeMap<String, T>);

impl<T> IntoIterator for Parameters<T> {
    type Item = (String, T);
    type IntoIter = std::collections::btree_map::IntoIter<String, T>;

    fn into_iter(self) -> Self::IntoIter {
        self.0.into_iter()
    }
}

impl<T: YamlValue> YamlValue for Parameters<T> {
    fn read(value: &mut dyn ValueReader) -> Option<Self> {
        BTreeMap::read(value).map(Self)
    }
}

/// A value with its position, which a blank one has as well.
impl<T: YamlValue + Default> YamlValue for Spanned<T> {
    fn read(value: &mut dyn ValueReader) -> Option<Self> {
        let mut read = None;
        let position = value.spanned(&mut |value| read = T::read(value))?;
        Some(Self::new(read.unwrap_or_default(), position.referenced, position.defined))
    }
}

/// Implements [`YamlValue`] for each type by an expression that reads it.
macro_rules! single_values {
    ($($type:ty: |$value:ident| $read:expr,)*) => {
        $(impl YamlValue for $type {
            fn read($value: &mut dyn ValueReader) -> Option<Self> {
                $read
            }
        })*
    };
}
single_values! {
    String: |value| Some(value.text().unwrap_or_default()),
    Secret: |value| String::read(value).map(Self::from),
    bool: |value| Some(value.flag().unwrap_or_default()),
    f64: |value| value.go_number("a number", |_| true),
    // For these, a blank value is the same as none.
    Option<bool>: |value| value.flag().map(Some),
    Option<u32>: |value| value.u32().map(Some),
    Option<u64>: |value| value.u64().map(Some),
    Option<f64>: |value| value.f64().map(Some),
    OpaqueValue: |value| value.opaque(),
    ExcludedResource: |value| value.excluded_resource(),
    LabelSelector: |value| value.label_selector(),
}

/// Integer types, each with the error message for other numbers.
macro_rules! whole {
    ($($type:ty: $expected:literal,)*) => {
        $(impl YamlValue for $type {
            fn read(value: &mut dyn ValueReader) -> Option<Self> {
                let number = value.go_number($expected, |number| number as $type as f64 == number)?;
                Some(number as $type)
            }
        })*
    };
}
whole! {
    u64: "a whole number, 0 or more",
    i64: "a whole number",
    u32: "a whole number, 0 or more",
    u16: "a port, 0 to 65535",
}

impl<T: YamlValue> YamlValue for Vec<T> {
    fn read(value: &mut dyn ValueReader) -> Option<Self> {
        let mut items = Vec::new();
        let given = value.list(&mut |item| items.extend(T::read(item)));
        given.then_some(items)
    }

    fn paths_at(path: String) -> Vec<String> {
        T::paths_at(path)
    }
}

impl<T: YamlValue> YamlValue for BTreeMap<String, T> {
    fn read(value: &mut dyn ValueReader) -> Option<Self> {
        let mut entries = BTreeMap::new();
        let given = value.mapping(&mut |name, value| {
            match T::read(value) {
                Some(value) => entries.insert(name.clone(), value),
                // `1` and `"1"` are different keys to YAML, and the last one counts.
                None => entries.remove(name),
            };
        });
        given.then_some(entries)
    }
}

/// Returns a key as it is written, without the `r#` of raw identifiers.
pub fn name_of(field: &'static str) -> &'static str {
    field.trim_start_matches("r#")
}
