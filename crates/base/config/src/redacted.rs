//! The values of a file as the API shows them. They are made from typed values, so a [`Secret`] is hidden wherever it stands.

use std::borrow::Cow;
use std::collections::{BTreeMap, HashSet};
use std::fmt;

use serde::{Serialize, Serializer};

use crate::schema::{Parameters, Section, Spanned};
use crate::secrets::{HIDDEN, hide_in_label, hide_in_url, is_secret_parameter};
use crate::{Secret, YamlTree};

/// A value for display. Secrets count in comparisons, and are never written.
#[derive(Clone, Default, PartialEq)]
pub enum RedactedValue {
    /// A key that is not given. It keeps its place in its section.
    #[default]
    Absent,
    /// A flag or a number.
    Scalar(YamlTree),
    /// Written without the secrets of a URL.
    Text(String),
    /// Written as `<secret>`.
    Secret(Secret),
    /// In the order of the file.
    List(Vec<Self>),
    /// Values under names that the user chose.
    Mapping(BTreeMap<String, Self>),
    /// In the order of the schema.
    Section(Vec<(&'static str, Self)>),
}

/// A type that a key of a section may have.
pub trait Redact {
    /// Returns the value for display.
    fn redacted(&self) -> RedactedValue;
}

impl RedactedValue {
    /// Writes the value as a YAML document.
    pub fn to_yaml(&self) -> String {
        let options = serde_saphyr::ser_options! { prefer_block_scalars: false };
        serde_saphyr::to_string_with_options(self, options)
            .unwrap_or_else(|error| format!("# cannot be shown: {error}\n"))
    }

    /// Returns the value at a path of keys with dots between them, if it is given.
    pub fn at(&self, path: &str) -> Option<&Self> {
        let found = path.split('.').try_fold(self, |value, key| match value {
            Self::Section(entries) => entries.iter().find(|(known, _)| *known == key).map(|(_, value)| value),
            _ => None,
        });
        found.filter(|value| **value != Self::Absent)
    }

    /// Returns the place at such a path, and creates the sections above it.
    pub fn entry(&mut self, path: &'static str) -> &mut Self {
        path.split('.').fold(self, |value, key| {
            if !matches!(value, Self::Section(_)) {
                *value = Self::Section(Vec::new());
            }
            let Self::Section(entries) = value else { unreachable!("it was just made a section") };
            match entries.iter().position(|(known, _)| *known == key) {
                Some(at) => &mut entries[at].1,
                None => &mut entries.push_mut((key, Self::Absent)).1,
            }
        })
    }

    /// Sets the value at such a path.
    pub fn set(&mut self, path: &'static str, value: Self) {
        if value != Self::Absent || self.at(path).is_some() {
            *self.entry(path) = value;
        }
    }

    /// Sets the value at such a path, unless one is given that is not blank.
    pub fn set_default(&mut self, path: &'static str, value: Self) {
        if self.at(path).is_none_or(Self::is_blank) {
            self.set(path, value);
        }
    }

    /// Returns whether it is an empty text.
    pub fn is_blank(&self) -> bool {
        matches!(self, Self::Text(text) if text.is_empty())
    }

    /// Returns the items of a list; none for any other value.
    pub fn items(&self) -> &[Self] {
        if let Self::List(items) = self { items } else { &[] }
    }

    /// Makes a secret of every value in it.
    pub fn hide(&mut self) {
        self.for_each_leaf(&mut |leaf| match leaf {
            Self::Scalar(_) => *leaf = Self::Secret(Secret::new(leaf.to_yaml())),
            Self::Text(text) => *leaf = Self::Secret(Secret::new(text.as_str())),
            _ => {}
        });
    }

    /// Hides each text that an alias in the file may have copied from a secret, or to one.
    pub(crate) fn hide_aliased(&mut self, file: &str) {
        let mut secrets = HashSet::new();
        self.for_each_leaf(&mut |leaf| {
            if let Self::Secret(secret) = leaf {
                secrets.insert(secret.expose().to_owned());
            }
        });
        if secrets.is_empty() {
            return;
        }
        let aliased = &crate::yaml::anchored_scalars(file) & &secrets;
        self.for_each_leaf(&mut |leaf| {
            if matches!(leaf, Self::Text(text) if aliased.contains(text)) {
                leaf.hide();
            }
        });
    }

    /// Returns what is shown of a value that a label of this name gets, from `static_configs` or by relabeling.
    fn as_label(&self, name: &str) -> Cow<'_, Self> {
        match self {
            Self::Text(text) => Cow::Owned(hide_in_label(name, text).redacted()),
            other => Cow::Borrowed(other),
        }
    }

    fn for_each_leaf(&mut self, visit: &mut dyn FnMut(&mut Self)) {
        match self {
            Self::List(items) => items.iter_mut().for_each(|item| item.for_each_leaf(visit)),
            Self::Mapping(entries) => entries.values_mut().for_each(|value| value.for_each_leaf(visit)),
            Self::Section(entries) => entries.iter_mut().for_each(|(_, value)| value.for_each_leaf(visit)),
            leaf => visit(leaf),
        }
    }
}

impl Serialize for RedactedValue {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match self {
            Self::Absent => serializer.serialize_unit(),
            Self::Scalar(value) => value.serialize(serializer),
            Self::Text(text) => serializer.serialize_str(&hide_in_url(text)),
            Self::Secret(_) => serializer.serialize_str(HIDDEN),
            Self::List(items) => items.serialize(serializer),
            Self::Mapping(entries) => {
                serializer.collect_map(entries.iter().map(|(name, value)| (name, value.as_label(name))))
            }
            Self::Section(entries) => {
                // The serializer needs the length in advance to write `{}`.
                let given: Vec<_> = entries.iter().filter(|(_, value)| *value != Self::Absent).collect();
                let label_of = |key: &str| match self.at("target_label") {
                    Some(Self::Text(label)) if key == "replacement" => label.as_str(),
                    _ if key == "metrics_path" => "__metrics_path__",
                    _ => "",
                };
                serializer
                    .collect_map(given.into_iter().map(|(key, value)| (key, value.as_label(label_of(key)))))
            }
        }
    }
}

impl fmt::Debug for RedactedValue {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.to_yaml())
    }
}

/// Implements [`Redact`] with one expression for each type.
macro_rules! show {
    ($($type:ty $(where $param:ident: $bound:ident)? => |$value:ident| $shown:expr,)*) => {
        $(impl $(<$param: $bound>)? Redact for $type {
            fn redacted(&self) -> RedactedValue {
                let $value = self;
                $shown
            }
        })*
    };
}
show! {
    Secret => |secret| if secret.expose().is_empty() { "".redacted() } else { RedactedValue::Secret(secret.clone()) },
    str => |text| RedactedValue::Text(text.to_owned()),
    String => |text| text.as_str().redacted(),
    bool => |flag| RedactedValue::Scalar(YamlTree::Bool(*flag)),
    f64 => |number| RedactedValue::Scalar(YamlTree::Float(*number)),
    i64 => |number| RedactedValue::Scalar(YamlTree::Integer(*number)),
    u64 => |number| i64::try_from(*number).unwrap_or(i64::MAX).redacted(),
    u32 => |number| i64::from(*number).redacted(),
    u16 => |number| i64::from(*number).redacted(),
    S where S: Section => |section| RedactedValue::Section(section.entries()),
    Spanned<T> where T: Redact => |spanned| spanned.value.redacted(),
    Option<T> where T: Redact => |value| value.as_ref().map_or(RedactedValue::Absent, T::redacted),
    Vec<T> where T: Redact => |items| RedactedValue::List(items.iter().map(T::redacted).collect()),
    BTreeMap<String, T> where T: Redact =>
        |entries| RedactedValue::Mapping(entries.iter().map(|(name, value)| (name.clone(), value.redacted())).collect()),
    Parameters<T> where T: Redact => |parameters| hide_parameters(&parameters.0),
    YamlTree => |tree| match tree {
        YamlTree::Text(text) => text.redacted(),
        YamlTree::List(items) => items.redacted(),
        YamlTree::Map(entries) => entries.redacted(),
        scalar => RedactedValue::Scalar(scalar.clone()),
    },
}

fn hide_parameters(parameters: &BTreeMap<String, impl Redact>) -> RedactedValue {
    let mut redacted = BTreeMap::new();
    for (name, value) in parameters {
        let mut value = value.redacted();
        value.for_each_leaf(&mut |leaf| {
            if matches!(leaf, RedactedValue::Text(text) if is_secret_parameter(name, text)) {
                leaf.hide();
            }
        });
        redacted.insert(name.clone(), value);
    }
    RedactedValue::Mapping(redacted)
}
