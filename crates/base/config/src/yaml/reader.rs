//! Hands the values of a YAML text to the types that read them, through a trait object.
//!
//! Serde's traits are generic, so each of the more than 120 sections would get its own copy of the library's code for mappings,
//! lists and aliases. Here that code is compiled once. The library still does all reading, so the errors are its own.

use std::fmt;

use serde::de::{Deserialize, DeserializeSeed, Deserializer, IgnoredAny, MapAccess, SeqAccess, Visitor};
use serde_saphyr::{Location, Spanned};

use super::number::GoNumber;
use super::{YamlTree, misfit};
use crate::objstore::StoreSettings;
use crate::operator::{ExcludedResource, LabelSelector};
use crate::schema::OpaqueValue;

/// Reads one value.
type ReadValue<'a> = &'a mut dyn FnMut(&mut dyn ValueReader);

/// Reads the value of a key. A value that it does not read is skipped.
type ReadEntry<'a, Key> = &'a mut dyn FnMut(&Key, &mut dyn ValueReader);

/// One value of a YAML text, which is read by a single call of one of these methods.
///
/// They return `None` or `false` for a blank value, and also after an error. The reader keeps the error and fails the whole text
/// with it, so callers need not tell the two apart.
pub trait ValueReader {
    /// Reads any single value as it is written.
    fn text(&mut self) -> Option<String>;
    /// Reads `true` or `false`.
    fn flag(&mut self) -> Option<bool>;
    /// Reads a number in any of Go's notations; a blank value is 0. The error for one that does not fit names what is `expected`.
    fn go_number(&mut self, expected: &str, fits: fn(f64) -> bool) -> Option<f64>;
    /// Reads a whole number in YAML's notation.
    fn u32(&mut self) -> Option<u32>;
    /// Reads a whole number in YAML's notation.
    fn u64(&mut self) -> Option<u64>;
    /// Reads a number in YAML's notation.
    fn f64(&mut self) -> Option<f64>;
    /// Reads a value of any shape.
    fn tree(&mut self) -> Option<YamlTree>;
    /// Reads a value of any shape without keeping it.
    fn opaque(&mut self) -> Option<OpaqueValue>;
    /// Skips a value of any shape, and returns whether there was one.
    fn skip(&mut self) -> bool;
    /// Reads the settings of an object store.
    fn store_settings(&mut self) -> Option<StoreSettings>;
    /// Reads a selector as Kubernetes writes it.
    fn label_selector(&mut self) -> Option<LabelSelector>;
    /// Reads a reference as prometheus-operator writes it.
    fn excluded_resource(&mut self) -> Option<ExcludedResource>;
    /// Reads each item of a list.
    fn list(&mut self, read_item: ReadValue<'_>) -> bool;
    /// Reads each entry of a mapping whose keys the user chooses.
    fn mapping(&mut self, read_entry: ReadEntry<'_, String>) -> bool;
    /// Reads each entry of a mapping, with the position of its key.
    fn section(&mut self, read_entry: ReadEntry<'_, Spanned<Option<String>>>) -> bool;
    /// Reads the value with `read_value`, and returns its position, which a blank value has as well.
    fn spanned(&mut self, read_value: ReadValue<'_>) -> Option<Spanned<()>>;
}

/// Gives a [`ValueReader`] to a function, and returns the reader's error.
pub(super) struct ValueSeed<'a>(pub(super) ReadValue<'a>);

impl<'de> DeserializeSeed<'de> for ValueSeed<'_> {
    type Value = ();

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<(), D::Error> {
        let mut reader = SerdeReader { unread: Some(deserializer), result: Ok(()) };
        (self.0)(&mut reader);
        if let Some(deserializer) = reader.unread {
            IgnoredAny::deserialize(deserializer)?;
        }
        reader.result
    }
}

struct SerdeReader<'de, D: Deserializer<'de>> {
    unread: Option<D>,
    result: Result<(), D::Error>,
}

impl<'de, D: Deserializer<'de>> SerdeReader<'de, D> {
    fn read<T>(&mut self, read: impl FnOnce(D) -> Result<T, D::Error>) -> Option<T> {
        match read(self.unread.take().expect("a value is read only once")) {
            Ok(value) => Some(value),
            Err(error) => {
                self.result = Err(error);
                None
            }
        }
    }

    fn optional<T: Deserialize<'de>>(&mut self) -> Option<T> {
        self.read(Option::deserialize).flatten()
    }

    fn collection(&mut self, visitor: impl Visitor<'de, Value = bool>) -> bool {
        self.read(|deserializer| deserializer.deserialize_option(visitor)).unwrap_or(false)
    }
}

impl<'de, D: Deserializer<'de>> ValueReader for SerdeReader<'de, D> {
    fn text(&mut self) -> Option<String> {
        self.optional()
    }

    fn flag(&mut self) -> Option<bool> {
        self.optional()
    }

    fn go_number(&mut self, expected: &str, fits: fn(f64) -> bool) -> Option<f64> {
        self.read(|deserializer| {
            let Spanned { value: GoNumber(number), referenced, .. } = Spanned::deserialize(deserializer)?;
            number.filter(|number| fits(*number)).ok_or_else(|| misfit(referenced.into(), expected))
        })
    }

    fn u32(&mut self) -> Option<u32> {
        self.optional()
    }

    fn u64(&mut self) -> Option<u64> {
        self.optional()
    }

    fn f64(&mut self) -> Option<f64> {
        self.optional()
    }

    fn tree(&mut self) -> Option<YamlTree> {
        self.optional()
    }

    fn opaque(&mut self) -> Option<OpaqueValue> {
        self.optional()
    }

    fn skip(&mut self) -> bool {
        self.optional::<IgnoredAny>().is_some()
    }

    fn store_settings(&mut self) -> Option<StoreSettings> {
        self.optional()
    }

    fn label_selector(&mut self) -> Option<LabelSelector> {
        self.optional()
    }

    fn excluded_resource(&mut self) -> Option<ExcludedResource> {
        self.optional()
    }

    fn list(&mut self, read_item: ReadValue<'_>) -> bool {
        self.collection(ListVisitor(read_item))
    }

    fn mapping(&mut self, read_entry: ReadEntry<'_, String>) -> bool {
        self.collection(MappingVisitor(read_entry))
    }

    fn section(&mut self, read_entry: ReadEntry<'_, Spanned<Option<String>>>) -> bool {
        self.collection(MappingVisitor(read_entry))
    }

    fn spanned(&mut self, read_value: ReadValue<'_>) -> Option<Spanned<()>> {
        self.read(|deserializer| deserializer.deserialize_newtype_struct(SPANNED, SpannedVisitor(read_value)))
    }
}

struct ListVisitor<'a>(ReadValue<'a>);

impl<'de> Visitor<'de> for ListVisitor<'_> {
    type Value = bool;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a list")
    }

    fn visit_none<E>(self) -> Result<bool, E> {
        Ok(false)
    }

    fn visit_some<D: Deserializer<'de>>(self, deserializer: D) -> Result<bool, D::Error> {
        deserializer.deserialize_seq(self)
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<bool, A::Error> {
        while items.next_element_seed(ValueSeed(self.0))?.is_some() {}
        Ok(true)
    }
}

struct MappingVisitor<'a, Key>(ReadEntry<'a, Key>);

impl<'de, Key: Deserialize<'de>> Visitor<'de> for MappingVisitor<'_, Key> {
    type Value = bool;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a mapping of keys to values")
    }

    fn visit_none<E>(self) -> Result<bool, E> {
        Ok(false)
    }

    fn visit_some<D: Deserializer<'de>>(self, deserializer: D) -> Result<bool, D::Error> {
        deserializer.deserialize_map(self)
    }

    fn visit_map<A: MapAccess<'de>>(self, mut entries: A) -> Result<bool, A::Error> {
        while let Some(key) = entries.next_key()? {
            entries.next_value_seed(ValueSeed(&mut |value| (self.0)(&key, value)))?;
        }
        Ok(true)
    }
}

/// The name by which the library's [`Spanned`] asks for a value with its position. `Spanned` itself takes no seed. If a new
/// version of the library changes the name, every test that reads a file fails.
const SPANNED: &str = "__yaml_spanned";

struct SpannedVisitor<'a>(ReadValue<'a>);

impl<'de> Visitor<'de> for SpannedVisitor<'_> {
    type Value = Spanned<()>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a value")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut fields: A) -> Result<Spanned<()>, A::Error> {
        let mut position = Spanned::new((), Location::UNKNOWN, Location::UNKNOWN);
        while let Some(field) = fields.next_key::<String>()? {
            match field.as_str() {
                "value" => fields.next_value_seed(ValueSeed(self.0))?,
                "referenced" => position.referenced = fields.next_value()?,
                "defined" => position.defined = fields.next_value()?,
                _ => {
                    fields.next_value::<IgnoredAny>()?;
                }
            }
        }
        Ok(position)
    }
}
