//! Reads values as Go's YAML does, so that a file means here what it means to Prometheus.
//!
//! A key without a value has the zero value of its type: the empty string, `false` or 0, and not the default.

use std::collections::BTreeMap;
use std::fmt;

use serde::Deserialize;
use serde::de::{Deserializer, MapAccess, Visitor};
use serde_saphyr::Spanned;

use crate::operator::{ExcludedResource, LabelSelector};
use crate::yaml;

/// A type that can be read from YAML like Go does.
pub trait YamlValue: Sized {
    /// Reads the value; `None` if it is blank and that means the same as leaving out the key.
    fn read<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<Self>, D::Error>;

    /// Returns the paths of the values at a key: its own, or those of the section there.
    fn paths_at(place: String) -> Vec<String> {
        vec![place]
    }
}

/// Reads the next value of a mapping into a field, and returns `true`.
///
/// # Errors
/// When it has another type.
pub fn next_value<'de, T: YamlValue, F: From<T>, A: MapAccess<'de>>(
    entries: &mut A,
    field: &mut F,
) -> Result<bool, A::Error> {
    if let YamlItem::<T>(Some(value)) = entries.next_value()? {
        *field = value.into();
    }
    Ok(true)
}

/// Values under names that the user chooses, like URL parameters. No type can say which of them are secret, so those with a
/// name like `api_key` or `token` are hidden.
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
    fn read<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<Self>, D::Error> {
        Ok(BTreeMap::read(deserializer)?.map(Self))
    }
}

impl YamlValue for String {
    fn read<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<Self>, D::Error> {
        Ok(Spanned::<Self>::read(deserializer)?.map(|text| text.value))
    }
}

/// A value with its position, which a blank one has as well.
impl<T: for<'de> Deserialize<'de> + Default> YamlValue for Spanned<T> {
    fn read<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<Self>, D::Error> {
        let Spanned { value, referenced, defined } = Spanned::<Option<T>>::deserialize(deserializer)?;
        Ok(Some(Self::new(value.unwrap_or_default(), referenced, defined)))
    }
}

impl YamlValue for bool {
    fn read<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<Self>, D::Error> {
        Option::deserialize(deserializer).map(|value| Some(value.unwrap_or_default()))
    }
}

/// For a flag with more than two states, a blank value is the same as none.
impl YamlValue for Option<bool> {
    fn read<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<Self>, D::Error> {
        let value: Option<bool> = Option::deserialize(deserializer)?;
        Ok(value.map(Some))
    }
}

impl YamlValue for ExcludedResource {
    fn read<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<Self>, D::Error> {
        Option::deserialize(deserializer)
    }
}

impl YamlValue for LabelSelector {
    fn read<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<Self>, D::Error> {
        Option::deserialize(deserializer)
    }
}

/// A number in any of Go's notations: `1000`, `1_000`, `0x3e8`, `1e3`. `None` if it is not a number.
struct GoNumber(Option<f64>);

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

/// Reads a number and converts it.
fn number<'de, T, D: Deserializer<'de>>(
    deserializer: D,
    expected: &str,
    convert: impl Fn(f64) -> Option<T>,
) -> Result<Option<T>, D::Error> {
    let Spanned { value: GoNumber(value), referenced, .. } = Spanned::deserialize(deserializer)?;
    match value.and_then(convert) {
        Some(value) => Ok(Some(value)),
        None => Err(yaml::misfit(referenced.into(), expected)),
    }
}

impl YamlValue for f64 {
    fn read<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<Self>, D::Error> {
        number(deserializer, "a number", Some)
    }
}

/// Integer types, each with the error message for other numbers.
macro_rules! whole {
    ($($type:ty: $expected:literal,)*) => {
        $(impl YamlValue for $type {
            fn read<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<Self>, D::Error> {
                let convert = |value: f64| Some(value as $type).filter(|whole| *whole as f64 == value);
                number(deserializer, $expected, convert)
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

/// An element of a list, or a value of a map.
struct YamlItem<T>(Option<T>);

impl<'de, T: YamlValue> Deserialize<'de> for YamlItem<T> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        T::read(deserializer).map(Self)
    }
}

impl<T: YamlValue> YamlValue for Vec<T> {
    fn read<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<Self>, D::Error> {
        let items: Option<Vec<YamlItem<T>>> = Option::deserialize(deserializer)?;
        Ok(items.map(|items| items.into_iter().filter_map(|item| item.0).collect()))
    }

    fn paths_at(place: String) -> Vec<String> {
        T::paths_at(place)
    }
}

impl<T: YamlValue> YamlValue for BTreeMap<String, T> {
    fn read<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<Self>, D::Error> {
        let entries: Option<BTreeMap<String, YamlItem<T>>> = Option::deserialize(deserializer)?;
        let given = |(name, item): (String, YamlItem<T>)| Some((name, item.0?));
        Ok(entries.map(|entries| entries.into_iter().filter_map(given).collect()))
    }
}

/// Returns a key as it is written, without the `r#` of raw identifiers.
pub fn name_of(field: &'static str) -> &'static str {
    field.trim_start_matches("r#")
}
