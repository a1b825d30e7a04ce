//! The types of lists, maps and records: their names in Go, and their methods.

use super::TemplateValue;
use crate::functions::TemplateFunction;

/// The Go type of a list, map or record.
#[derive(Debug)]
pub(crate) struct ContainerType {
    /// The name in messages and for `%T`.
    pub(crate) name: &'static str,
    pub(crate) holds: ElementKind,
    pub(crate) methods: &'static [TemplateFunction],
    /// How it prints, when not by its content.
    pub(crate) text: Option<fn(&TemplateValue) -> String>,
    /// By number: the name of a record's field in JSON. Empty where the names are the same.
    pub(crate) json: &'static [&'static str],
}

/// The kind of a container's elements.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ElementKind {
    Anything,
    Strings,
}

impl ContainerType {
    pub(crate) const fn plain(name: &'static str, holds: ElementKind) -> Self {
        Self { name, holds, methods: &[], text: None, json: &[] }
    }

    /// Returns a map's value for a missing key.
    pub(crate) fn missing(&self) -> TemplateValue {
        match self.holds {
            ElementKind::Anything => TemplateValue::Nil,
            ElementKind::Strings => "".into(),
        }
    }
}

pub(crate) static ANY_LIST: ContainerType = ContainerType::plain("[]interface {}", ElementKind::Anything);
pub(crate) static BYTE_LIST: ContainerType = ContainerType::plain("[]uint8", ElementKind::Anything);
pub(crate) static STRING_LIST: ContainerType = ContainerType::plain("[]string", ElementKind::Strings);
pub(crate) static ANY_MAP: ContainerType =
    ContainerType::plain("map[string]interface {}", ElementKind::Anything);
pub(crate) static STRING_MAP: ContainerType = ContainerType::plain("map[string]string", ElementKind::Strings);
