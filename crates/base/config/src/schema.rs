//! What a crate needs to declare sections of a YAML file, check them and show them.
//!
//! 1. [`section!`](crate::section) declares the keys with their types and defaults. Reading checks nothing but types.
//! 2. The section's owner validates it, and notes every error in [`ConfigErrors`].
//! 3. [`Redact`] gives what the API displays. A [`SecretText`] is hidden because of its type.

mod opaque;
mod value;

use std::fmt;

pub use serde_saphyr::Spanned;

pub use self::opaque::OpaqueValue;
pub use self::value::{Parameters, YamlValue, name_of, read_field};
pub use crate::check::{ConfigErrors, KeyPath, SecretText, SpannedText, UnknownKey, given, texts};
pub use crate::labels::{RawLabels, check as check_labels};
pub use crate::raw::{File, HttpKeys, Sigv4, TlsConfig};
pub use crate::redacted::{Redact, RedactedValue};
pub use crate::rules::patterns;
pub use crate::yaml::{FileKind, ValueReader, read_file};

/// A mapping with known keys. Implemented by [`section!`](crate::section).
pub trait Section: Clone + fmt::Debug + Default {
    /// Returns the keys that it knows.
    fn names() -> Vec<&'static str>;

    /// Returns the paths of all values that it reads, at any depth below `path`.
    fn paths(path: &str) -> Vec<String>;

    /// Reads the value of a key if it knows the key, and returns whether it does.
    fn read_key(&mut self, key: &str, value: &mut dyn ValueReader) -> bool;

    /// Keeps an unknown key, to be reported together with all other errors.
    fn keep_unknown(&mut self, key: UnknownKey);

    /// Notes the given keys that are unknown, not supported yet, or without effect.
    fn report(&self, path: &KeyPath, errors: &mut ConfigErrors);

    /// Returns the keys that it reads, with their values.
    fn entries(&self) -> Vec<(&'static str, RedactedValue)>;
}

/// Defines a struct that implements [`Section`].
///
/// - `read { key: Type, other: Type = default, }`: a field is an `Option` unless it has a default.
/// - `shared { field: OtherSection, }`: the keys of another section stand among these.
/// - `unsupported { key, }` are errors and `ignored { key, }` are warnings, unless their value is empty. Neither is shown.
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
            unknown: Vec<$crate::schema::UnknownKey>,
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
                std::fmt::Debug::fmt(&$crate::schema::Redact::redacted(self), f)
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

            fn paths(key_path: &str) -> Vec<String> {
                let path = |field: &'static str| format!("{key_path}.{}", $crate::schema::name_of(field));
                let below: Vec<Vec<String>> = vec![
                    $(<$type as $crate::schema::YamlValue>::paths_at(path(stringify!($field))),)*
                    $($(<$section as $crate::schema::Section>::paths(key_path),)*)?
                ];
                below.concat()
            }

            fn read_key(&mut self, key: &str, value: &mut dyn $crate::schema::ValueReader) -> bool {
                $(if key == $crate::schema::name_of(stringify!($field)) {
                    $crate::schema::read_field::<$type, _>(value, &mut self.$field);
                    return true;
                })*
                $($(if $crate::schema::Section::read_key(&mut self.$shared, key, value) {
                    return true;
                })*)?
                $($(if key == stringify!($unsupported) {
                    self.$unsupported = $crate::schema::YamlValue::read(value);
                    return true;
                })*)?
                $($(if key == stringify!($ignored) {
                    self.$ignored = $crate::schema::YamlValue::read(value);
                    return true;
                })*)?
                false
            }

            fn keep_unknown(&mut self, key: $crate::schema::UnknownKey) {
                self.unknown.push(key);
            }

            fn report(&self, path: &$crate::schema::KeyPath, errors: &mut $crate::schema::ConfigErrors) {
                for key in &self.unknown {
                    errors.unknown(path, key, &Self::names());
                }
                $($($crate::schema::Section::report(&self.$shared, path, errors);)*)?
                $($(errors.unsupported(path, stringify!($unsupported), self.$unsupported.as_ref());)*)?
                $($(errors.ignored(path, stringify!($ignored), self.$ignored.as_ref());)*)?
            }

            fn entries(&self) -> Vec<(&'static str, $crate::schema::RedactedValue)> {
                let own = vec![$(($crate::schema::name_of(stringify!($field)), $crate::schema::Redact::redacted(&self.$field)),)*];
                own.into_iter()$($(.chain($crate::schema::Section::entries(&self.$shared)))*)?.collect()
            }
        }
    };
    ($(#[$doc:meta])* $name:ident $(<$param:ident>)? { $($field:ident: $type:ty $(= $default:expr)?,)* }) => {
        $crate::section! { $(#[$doc])* $name $(<$param>)? { read { $($field: $type $(= $default)?,)* } } }
    };
}

impl<S: Section> YamlValue for S {
    fn read(value: &mut dyn ValueReader) -> Option<Self> {
        let mut section = S::default();
        let given = value.section(&mut |key, value| {
            let name = key.value.as_deref().unwrap_or_default();
            if !section.read_key(name, value) {
                let text = SpannedText::new(name.to_owned(), key.referenced, key.defined);
                section.keep_unknown(UnknownKey { text, has_value: value.skip() });
            }
        });
        given.then_some(section)
    }

    fn paths_at(path: String) -> Vec<String> {
        S::paths(&path)
    }
}

/// Blank items are kept, since they are errors.
impl<S: Section> YamlValue for Option<S> {
    fn read(value: &mut dyn ValueReader) -> Option<Self> {
        Some(S::read(value))
    }

    fn paths_at(path: String) -> Vec<String> {
        S::paths(&format!("{path}[]"))
    }
}
