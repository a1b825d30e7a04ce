//! The values of templates: the few kinds of Go values that alerts and notifications have.
//!
//! Values are shared and never change, so a copy costs nothing. Strings are valid UTF-8: half of a character, which Go would
//! keep, becomes U+FFFD.

mod types;

use std::collections::BTreeMap;
use std::fmt;
use std::ops::Deref;
use std::sync::{Arc, OnceLock};

use self::types::{ANY_LIST, ANY_MAP, BYTE_LIST, STRING_LIST, STRING_MAP};
pub(crate) use self::types::{ContainerType, ElementKind};
use crate::time::{GoDuration, ZonedTime};

/// How deeply lists, maps and records may be nested.
pub(crate) const NESTED_MAX: u8 = 50;

/// A value in a template.
#[derive(Clone, Debug)]
pub enum TemplateValue {
    /// `nil`, and any field of it.
    Nil,
    /// `true` or `false`.
    Bool(bool),
    /// An integer of 64 bits.
    Int(i64),
    /// A float; it never equals an integer.
    Float(f64),
    /// Text, escaped where it is written into HTML.
    String(Arc<str>),
    /// Text that is not escaped where it is known to be safe.
    Safe(SafeKind, Arc<str>),
    /// A point in time, with the zone that it is shown in.
    Time(ZonedTime),
    /// A length of time.
    Duration(GoDuration),
    /// An integer that prints as a word: a month or a weekday.
    Named(i64, &'static [&'static str]),
    /// Values in an order.
    List(TypedContainer<Vec<TemplateValue>>),
    /// Values by name.
    Map(TypedContainer<BTreeMap<String, TemplateValue>>),
    /// Fields that are always there.
    Record(TypedContainer<Vec<(&'static str, TemplateValue)>>),
}

/// Where a text needs no escaping.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SafeKind {
    /// Safe between HTML tags.
    Html,
    /// Safe as a whole URL.
    Url,
}

/// A list, map or record, with its methods.
#[derive(Clone, Debug)]
pub struct TypedContainer<C> {
    content: ContainerContent<C>,
    kind: &'static ContainerType,
    /// How deeply containers are nested here, this one included.
    nested: u8,
}

#[derive(Clone)]
enum ContainerContent<C> {
    Ready(Arc<C>),
    /// Made when it is read. Each copy makes its own, so a list that is walked through copies of its items does not grow.
    Deferred(Arc<dyn Fn() -> C + Send + Sync>, OnceLock<Arc<C>>),
}

impl<C> ContainerContent<C> {
    fn get(&self) -> &Arc<C> {
        match self {
            Self::Ready(content) => content,
            Self::Deferred(make, content) => content.get_or_init(|| Arc::new(make())),
        }
    }
}

impl<C: fmt::Debug> fmt::Debug for ContainerContent<C> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.get().fmt(f)
    }
}

impl<C> TypedContainer<C> {
    fn new<'v>(
        content: C,
        kind: &'static ContainerType,
        values: impl Fn(&C) -> Vec<&TemplateValue> + 'v,
    ) -> Self {
        let nested =
            values(&content).into_iter().map(TemplateValue::nested).max().unwrap_or(0).saturating_add(1);
        Self { content: ContainerContent::Ready(Arc::new(content)), kind, nested }
    }

    pub(crate) fn kind(&self) -> &'static ContainerType {
        self.kind
    }
}

impl<C> Deref for TypedContainer<C> {
    type Target = C;

    fn deref(&self) -> &C {
        self.content.get()
    }
}

impl TemplateValue {
    /// Returns a list of anything.
    pub fn list(items: Vec<TemplateValue>) -> Self {
        Self::list_of(&ANY_LIST, items)
    }

    /// Returns a map to anything; a key that is missing gives `nil`.
    pub fn map(entries: BTreeMap<String, TemplateValue>) -> Self {
        Self::map_of(&ANY_MAP, entries)
    }

    /// Returns a list of strings, as `join` takes it.
    pub fn strings<S: AsRef<str>>(items: impl IntoIterator<Item = S>) -> Self {
        Self::list_of(&STRING_LIST, items.into_iter().map(|item| item.as_ref().into()).collect())
    }

    /// Returns a map to strings, such as labels; a key that is missing gives an empty one.
    pub fn string_map<'s>(entries: impl IntoIterator<Item = (&'s str, &'s str)>) -> Self {
        let entries = entries.into_iter().map(|(name, value)| (name.to_owned(), value.into()));
        Self::map_of(&STRING_MAP, entries.collect())
    }

    pub(crate) fn bytes(bytes: &[u8]) -> Self {
        Self::list_of(&BYTE_LIST, bytes.iter().map(|byte| i64::from(*byte).into()).collect())
    }

    /// Returns the content of a list of bytes.
    pub(crate) fn as_bytes(&self) -> Option<Vec<u8>> {
        let byte = |item: &Self| if let Self::Int(byte) = item { u8::try_from(*byte).ok() } else { None };
        match self {
            Self::List(list) if list.kind.name == BYTE_LIST.name => list.iter().map(byte).collect(),
            _ => None,
        }
    }

    pub(crate) fn list_of(kind: &'static ContainerType, items: Vec<TemplateValue>) -> Self {
        Self::List(TypedContainer::new(items, kind, |items| items.iter().collect()))
    }

    pub(crate) fn map_of(kind: &'static ContainerType, entries: BTreeMap<String, TemplateValue>) -> Self {
        Self::Map(TypedContainer::new(entries, kind, |entries| entries.values().collect()))
    }

    pub(crate) fn record_of(
        kind: &'static ContainerType,
        fields: Vec<(&'static str, TemplateValue)>,
    ) -> Self {
        Self::Record(TypedContainer::new(fields, kind, |fields| {
            fields.iter().map(|(_, value)| value).collect()
        }))
    }

    /// Returns a record whose fields are made when they are read; `nested` is how deep it will be.
    pub(crate) fn deferred_record_of(
        kind: &'static ContainerType,
        nested: u8,
        make: impl Fn() -> Vec<(&'static str, TemplateValue)> + Send + Sync + 'static,
    ) -> Self {
        let content = ContainerContent::Deferred(Arc::new(make), OnceLock::new());
        Self::Record(TypedContainer { content, kind, nested })
    }

    /// Returns a copy whose own copies share their content, even if this value is deferred.
    pub(crate) fn load(&self) -> Self {
        let mut copy = self.clone();
        if let Self::Record(record) = &mut copy {
            record.content = ContainerContent::Ready(Arc::clone(record.content.get()));
        }
        copy
    }

    /// Returns how deeply containers are nested here.
    pub(crate) fn nested(&self) -> u8 {
        match self {
            Self::List(list) => list.nested,
            Self::Map(map) => map.nested,
            Self::Record(record) => record.nested,
            _ => 0,
        }
    }

    /// Returns whether `if` treats the value as true: everything but `nil`, `false`, zero and empty values.
    pub(crate) fn is_true(&self) -> bool {
        match self {
            Self::Nil => false,
            Self::Bool(value) => *value,
            Self::Int(value) | Self::Named(value, _) => *value != 0,
            Self::Float(value) => *value != 0.0,
            Self::String(text) | Self::Safe(_, text) => !text.is_empty(),
            Self::List(list) => !list.is_empty(),
            Self::Map(map) => !map.is_empty(),
            // Prometheus's functions return pointers to both, which are true whatever they point to.
            Self::Duration(_) | Self::Time(_) | Self::Record(_) => true,
        }
    }

    /// Returns the text of a string, escaped or not.
    pub(crate) fn as_text(&self) -> Option<&str> {
        match self {
            Self::String(text) | Self::Safe(_, text) => Some(text),
            _ => None,
        }
    }

    /// Returns the text of a type that has its own print method.
    pub(crate) fn own_text(&self) -> Option<String> {
        match self {
            Self::Time(time) => Some(time.to_string()),
            Self::Duration(duration) => Some(duration.to_string()),
            Self::Named(number, names) => {
                let name = usize::try_from(*number).ok().and_then(|number| names.get(number));
                Some(name.map_or_else(|| number.to_string(), |name| (*name).to_owned()))
            }
            _ => self.methods_of().and_then(|kind| kind.text).map(|text| text(self)),
        }
    }

    fn methods_of(&self) -> Option<&'static ContainerType> {
        match self {
            Self::List(list) => Some(list.kind),
            Self::Map(map) => Some(map.kind),
            Self::Record(record) => Some(record.kind),
            _ => None,
        }
    }

    /// Returns the name that the type has in Go, for messages and `%T`.
    pub(crate) fn type_name(&self) -> &'static str {
        match self {
            Self::Nil => "nil",
            Self::Bool(_) => "bool",
            Self::Int(_) => "int",
            Self::Float(_) => "float64",
            Self::String(_) => "string",
            Self::Safe(SafeKind::Html, _) => "template.HTML",
            Self::Safe(SafeKind::Url, _) => "template.URL",
            Self::Time(_) => "time.Time",
            Self::Duration(_) => "time.Duration",
            Self::Named(_, names) if names.len() == 7 => "time.Weekday",
            Self::Named(..) => "time.Month",
            Self::List(_) | Self::Map(_) | Self::Record(_) => self.methods_of().map_or("", |kind| kind.name),
        }
    }

    /// Returns the methods of the value's type.
    pub(crate) fn methods(&self) -> &'static [crate::functions::TemplateFunction] {
        match self {
            Self::Time(_) => crate::time::TIME_METHODS,
            Self::Duration(_) => crate::time::DURATION_METHODS,
            Self::Named(..) => crate::time::NAMED_METHODS,
            _ => self.methods_of().map_or(&[], |kind| kind.methods),
        }
    }
}

impl From<&str> for TemplateValue {
    fn from(text: &str) -> Self {
        Self::String(text.into())
    }
}

impl From<String> for TemplateValue {
    fn from(text: String) -> Self {
        Self::String(text.into())
    }
}

impl From<bool> for TemplateValue {
    fn from(value: bool) -> Self {
        Self::Bool(value)
    }
}

impl From<i64> for TemplateValue {
    fn from(value: i64) -> Self {
        Self::Int(value)
    }
}

impl From<f64> for TemplateValue {
    fn from(value: f64) -> Self {
        Self::Float(value)
    }
}
