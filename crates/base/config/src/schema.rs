//! What a crate needs to declare sections of a YAML file, check them and show them.
//!
//! 1. [`section!`](crate::section) declares the keys with their types and defaults. Reading checks nothing but types.
//! 2. The section's owner validates it, and notes every fault in [`ConfigFaults`].
//! 3. [`Show`] gives what the API displays. A [`SecretText`] is hidden because of its type.

mod opaque;
mod value;

use std::fmt;

use serde::de::{Deserialize, DeserializeOwned, Deserializer, IgnoredAny, MapAccess, Visitor};
pub use serde_saphyr::Spanned;

pub use self::opaque::OpaqueValue;
pub use self::value::{Parameters, YamlValue, name_of, next_value};
pub use crate::check::{ConfigFaults, KeyPath, SecretText, SpannedText, given, texts};
pub use crate::labels::{RawLabels, check as check_labels};
pub use crate::raw::{File, HttpKeys, Sigv4, TlsConfig};
pub use crate::rules::patterns;
pub use crate::shown::{Show, ShownValue, without_password};
pub use crate::yaml::{FileKind, read_file};

/// A mapping with known keys. Implemented by [`section!`](crate::section).
pub trait Section: Clone + fmt::Debug + Default + DeserializeOwned {
    /// Returns the keys that it knows.
    fn names() -> Vec<&'static str>;

    /// Returns the paths of all values that it reads, at any depth below `place`.
    fn paths(place: &str) -> Vec<String>;

    /// Reads the value of a key if it knows the key, and returns whether it does.
    ///
    /// # Errors
    /// When the value has another type.
    fn read_key<'de, A: MapAccess<'de>>(&mut self, key: &str, entries: &mut A) -> Result<bool, A::Error>;

    /// Keeps an unknown key, to be reported together with all other faults.
    fn keep_unknown(&mut self, key: SpannedText);

    /// Notes the given keys that are unknown, not supported yet, or without effect.
    fn report(&self, place: &KeyPath, faults: &mut ConfigFaults);

    /// Returns the keys that it reads, with their values.
    fn entries(&self) -> Vec<(&'static str, ShownValue)>;
}

/// Defines a struct that implements [`Section`].
///
/// - `read { key: Type, other: Type = default, }`: a field is an `Option` unless it has a default.
/// - `shared { field: OtherSection, }`: the keys of another section stand among these.
/// - `unsupported { key, }` are faults and `ignored { key, }` are warnings, unless their value is empty. Neither is shown.
///
/// A section with nothing but `read` lists its keys directly.
#[macro_export]
macro_rules! section {
    (@type $type:ty) => { Option<$type> };
    (@type $type:ty, $default:expr) => { $type };
    (@default) => { None };
    (@default $default:expr) => { $default.into() };
    (
        $(#[$doc:meta])* $name:ident $(<$param:ident>)? {
            read { $($field:ident: $type:ty $(= $default:expr)?,)* }
            $(shared { $($shared:ident: $section:ty,)* })?
            $(unsupported { $($unsupported:ident,)* })?
            $(ignored { $($ignored:ident,)* })?
        }
    ) => {
        $(#[$doc])*
        #[allow(missing_docs, unreachable_pub, reason = "fields are the keys of a file; some sections serve other crates")]
        pub struct $name $(<$param>)? {
            $(pub $field: $crate::section!(@type $type $(, $default)?),)*
            $($(pub $shared: $section,)*)?
            $($($unsupported: Option<$crate::schema::Spanned<$crate::schema::OpaqueValue>>,)*)?
            $($($ignored: Option<$crate::schema::Spanned<$crate::schema::OpaqueValue>>,)*)?
            unknown: Vec<$crate::schema::SpannedText>,
        }

        // `derive` refuses a generic struct with macros in its types.
        impl $(<$param: Clone>)? Clone for $name $(<$param>)? {
            fn clone(&self) -> Self {
                Self {
                    $($field: Clone::clone(&self.$field),)*
                    $($($shared: self.$shared.clone(),)*)?
                    $($($unsupported: self.$unsupported.clone(),)*)?
                    $($($ignored: self.$ignored.clone(),)*)?
                    unknown: self.unknown.clone(),
                }
            }
        }

        impl $(<$param: $crate::schema::Section>)? std::fmt::Debug for $name $(<$param>)? {
            fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                std::fmt::Debug::fmt(&$crate::schema::Show::shown(self), f)
            }
        }

        impl $(<$param: Default>)? Default for $name $(<$param>)? {
            fn default() -> Self {
                Self {
                    $($field: $crate::section!(@default $($default)?),)*
                    $($($shared: Default::default(),)*)?
                    $($($unsupported: None,)*)?
                    $($($ignored: None,)*)?
                    unknown: Vec::new(),
                }
            }
        }

        #[allow(unused_variables, reason = "a section may have no keys")]
        impl $(<$param: $crate::schema::Section>)? $crate::schema::Section for $name $(<$param>)? {
            fn names() -> Vec<&'static str> {
                [
                    vec![$($crate::schema::name_of(stringify!($field)),)*],
                    $($(<$section as $crate::schema::Section>::names(),)*)?
                    $(vec![$(stringify!($unsupported),)*],)?
                    $(vec![$(stringify!($ignored),)*],)?
                ].concat()
            }

            fn paths(place: &str) -> Vec<String> {
                let path = |field: &'static str| format!("{place}.{}", $crate::schema::name_of(field));
                let below: Vec<Vec<String>> = vec![
                    $(<$type as $crate::schema::YamlValue>::paths_at(path(stringify!($field))),)*
                    $($(<$section as $crate::schema::Section>::paths(place),)*)?
                ];
                below.concat()
            }

            fn read_key<'de, A: serde::de::MapAccess<'de>>(&mut self, key: &str, entries: &mut A) -> Result<bool, A::Error> {
                $(if key == $crate::schema::name_of(stringify!($field)) {
                    return $crate::schema::next_value::<$type, _, _>(entries, &mut self.$field);
                })*
                $($(if $crate::schema::Section::read_key(&mut self.$shared, key, entries)? {
                    return Ok(true);
                })*)?
                $($(if key == stringify!($unsupported) {
                    return $crate::schema::next_value::<$crate::schema::Spanned<_>, _, _>(entries, &mut self.$unsupported);
                })*)?
                $($(if key == stringify!($ignored) {
                    return $crate::schema::next_value::<$crate::schema::Spanned<_>, _, _>(entries, &mut self.$ignored);
                })*)?
                Ok(false)
            }

            fn keep_unknown(&mut self, key: $crate::schema::SpannedText) {
                self.unknown.push(key);
            }

            fn report(&self, place: &$crate::schema::KeyPath, faults: &mut $crate::schema::ConfigFaults) {
                for key in &self.unknown {
                    faults.unknown(place, key, &Self::names());
                }
                $($($crate::schema::Section::report(&self.$shared, place, faults);)*)?
                $($(faults.unsupported(place, stringify!($unsupported), self.$unsupported.as_ref());)*)?
                $($(faults.ignored(place, stringify!($ignored), self.$ignored.as_ref());)*)?
            }

            fn entries(&self) -> Vec<(&'static str, $crate::schema::ShownValue)> {
                let own = vec![$(($crate::schema::name_of(stringify!($field)), $crate::schema::Show::shown(&self.$field)),)*];
                own.into_iter()$($(.chain($crate::schema::Section::entries(&self.$shared)))*)?.collect()
            }
        }

        impl<'de $(, $param: $crate::schema::Section)?> serde::Deserialize<'de> for $name $(<$param>)? {
            fn deserialize<R: serde::Deserializer<'de>>(deserializer: R) -> Result<Self, R::Error> {
                deserializer.deserialize_map($crate::schema::SectionVisitor(Self::default()))
            }
        }
    };
    ($(#[$doc:meta])* $name:ident $(<$param:ident>)? { $($field:ident: $type:ty $(= $default:expr)?,)* }) => {
        $crate::section! { $(#[$doc])* $name $(<$param>)? { read { $($field: $type $(= $default)?,)* } } }
    };
}

/// Reads a mapping into a section.
pub struct SectionVisitor<S>(pub S);

impl<'de, S: Section> Visitor<'de> for SectionVisitor<S> {
    type Value = S;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a mapping of keys to values")
    }

    fn visit_map<A: MapAccess<'de>>(mut self, mut entries: A) -> Result<S, A::Error> {
        while let Some(key) = entries.next_key::<Spanned<Option<String>>>()? {
            let key = SpannedText::new(key.value.unwrap_or_default(), key.referenced, key.defined);
            if !self.0.read_key(&key.value, &mut entries)? {
                entries.next_value::<IgnoredAny>()?;
                self.0.keep_unknown(key);
            }
        }
        Ok(self.0)
    }
}

impl<S: Section> YamlValue for S {
    fn read<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<Self>, D::Error> {
        Option::deserialize(deserializer)
    }

    fn paths_at(place: String) -> Vec<String> {
        S::paths(&place)
    }
}

/// Blank items are kept, since they are faults.
impl<S: Section> YamlValue for Option<S> {
    fn read<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<Self>, D::Error> {
        S::read(deserializer).map(Some)
    }

    fn paths_at(place: String) -> Vec<String> {
        S::paths(&format!("{place}[]"))
    }
}
