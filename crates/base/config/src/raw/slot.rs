//! Reads sections and lists of them by one piece of code for all their types.
//!
//! The YAML library's reader is compiled again for each visitor. A visitor for each section would add more than a megabyte. So
//! a section only says where the value of a key goes, as a [`YamlSlot`], and the same visitors read all sections and lists of them.

use std::collections::BTreeMap;
use std::fmt;

use serde::de::{DeserializeSeed, Deserializer, Error, IgnoredAny, MapAccess, SeqAccess, Visitor};
use serde_saphyr::Spanned;

use super::value::YamlValue;
use super::{HttpHeader, OpaqueValue, Rule, rule_tests};
use crate::alertmanager::YamlTree;
use crate::check::SpannedText;
use crate::objstore::StoreSettings;
use crate::operator::{ExcludedResource, LabelSelector};

/// A mapping with known keys.
pub(crate) trait RawSection {
    /// Returns where the value of a key goes; `None` when the section does not know the key.
    fn slot(&mut self, key: &str) -> Option<YamlSlot<'_>>;

    /// Keeps a key that it does not know, to be reported together with all other faults.
    fn keep_unknown(&mut self, key: SpannedText);
}

/// The type of a key in a section.
pub(crate) trait YamlField: Sized {
    /// Returns a key's value as a slot. A blank value leaves `None` in it, if that means the same as leaving out the key.
    fn slot(value: &mut Option<Self>) -> YamlSlot<'_>;

    /// Lists the keys at `place`: that key itself, or the keys of the section there.
    #[cfg(test)]
    fn keys(place: &str) -> Vec<String>;
}

/// The place of a section that may be left out.
pub(crate) trait SectionSlot {
    /// Puts an empty section there.
    fn begin(&mut self) -> &mut dyn RawSection;
}

impl<S: RawSection + Default> SectionSlot for Option<S> {
    fn begin(&mut self) -> &mut dyn RawSection {
        self.insert(S::default())
    }
}

/// The place of a list of sections. Blank items are kept, since they are faults.
pub(crate) trait ListSlot {
    /// Puts an empty list there.
    fn begin(&mut self);

    /// Appends a blank item.
    fn push(&mut self) -> &mut dyn SectionSlot;
}

impl<S: RawSection + Default> ListSlot for Option<Vec<Option<S>>> {
    fn begin(&mut self) {
        *self = Some(Vec::new());
    }

    fn push(&mut self) -> &mut dyn SectionSlot {
        self.get_or_insert_default().push_mut(None)
    }
}

impl<S: RawSection + YamlField + Default> YamlField for Vec<Option<S>> {
    fn slot(value: &mut Option<Self>) -> YamlSlot<'_> {
        YamlSlot::List(value)
    }

    #[cfg(test)]
    fn keys(place: &str) -> Vec<String> {
        S::keys(&format!("{place}[]"))
    }
}

/// Defines the slots. Each type that is neither a section nor a list of sections has its own.
macro_rules! slots {
    ($($name:ident($type:ty),)*) => {
        /// Where a value goes.
        pub(crate) enum YamlSlot<'a> {
            Section(&'a mut dyn SectionSlot),
            List(&'a mut dyn ListSlot),
            $($name(&'a mut Option<$type>),)*
        }

        impl<'de> DeserializeSeed<'de> for YamlSlot<'_> {
            type Value = ();

            fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<(), D::Error> {
                match self {
                    Self::Section(slot) => deserializer.deserialize_option(UnlessBlank::Section(slot)),
                    Self::List(slot) => deserializer.deserialize_option(UnlessBlank::List(slot)),
                    $(Self::$name(slot) => YamlValue::read(deserializer).map(|value| *slot = value),)*
                }
            }
        }

        $(impl YamlField for $type {
            fn slot(value: &mut Option<Self>) -> YamlSlot<'_> {
                YamlSlot::$name(value)
            }

            #[cfg(test)]
            fn keys(place: &str) -> Vec<String> {
                vec![place.to_owned()]
            }
        })*
    };
}
slots! {
    Text(SpannedText),
    Texts(Vec<SpannedText>),
    TextByName(BTreeMap<String, SpannedText>),
    TextsByName(BTreeMap<String, Vec<SpannedText>>),
    Flag(bool),
    FlagOrBlank(Option<bool>),
    Float(f64),
    SpannedFloat(Spanned<Option<f64>>),
    Integer(i64),
    Count(u64),
    CountByName(BTreeMap<String, u64>),
    SpannedCount(Spanned<Option<u64>>),
    SpannedSmallCount(Spanned<Option<u32>>),
    Port(u16),
    Selector(LabelSelector),
    Exclusions(Vec<ExcludedResource>),
    Headers(BTreeMap<String, HttpHeader>),
    Settings(StoreSettings),
    Tree(YamlTree),
    Opaque(Spanned<OpaqueValue>),
    Rules(Vec<Spanned<Rule>>),
    RuleTests(Vec<Spanned<rule_tests::RuleTest>>),
    InputSeries(Vec<Spanned<rule_tests::InputSeries>>),
    QueryCases(Vec<Spanned<rule_tests::QueryCase>>),
    ExpectedSamples(Vec<Spanned<rule_tests::ExpectedSample>>),
    AlertCases(Vec<Spanned<rule_tests::AlertCase>>),
    ExpectedAlerts(Vec<Spanned<rule_tests::ExpectedAlert>>),
}

/// Reads a mapping into a section.
pub(crate) fn fill<'de, D: Deserializer<'de>>(
    section: &mut dyn RawSection,
    deserializer: D,
) -> Result<(), D::Error> {
    deserializer.deserialize_map(SectionVisitor(section))
}

/// Fills a slot, unless the value is blank.
enum UnlessBlank<'a> {
    Section(&'a mut dyn SectionSlot),
    List(&'a mut dyn ListSlot),
}

impl<'de> Visitor<'de> for UnlessBlank<'_> {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("option")
    }

    fn visit_none<E>(self) -> Result<(), E> {
        Ok(())
    }

    fn visit_unit<E>(self) -> Result<(), E> {
        Ok(())
    }

    fn visit_some<D: Deserializer<'de>>(self, deserializer: D) -> Result<(), D::Error> {
        match self {
            Self::Section(slot) => fill(slot.begin(), deserializer),
            Self::List(slot) => deserializer.deserialize_seq(ListVisitor(slot)),
        }
    }
}

struct SectionVisitor<'a>(&'a mut dyn RawSection);

impl<'de> Visitor<'de> for SectionVisitor<'_> {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a mapping of keys to values")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut entries: A) -> Result<(), A::Error> {
        while let Some(key) = entries.next_key::<Spanned<Option<String>>>()? {
            let key = SpannedText::new(key.value.unwrap_or_default(), key.referenced, key.defined);
            if let Some(slot) = self.0.slot(&key.value) {
                entries.next_value_seed(slot)?;
            } else {
                entries.next_value::<IgnoredAny>()?;
                self.0.keep_unknown(key);
            }
        }
        Ok(())
    }

    fn visit_seq<A: SeqAccess<'de>>(self, _: A) -> Result<(), A::Error> {
        Err(A::Error::invalid_type(serde::de::Unexpected::Seq, &self))
    }
}

struct ListVisitor<'a>(&'a mut dyn ListSlot);

impl<'de> Visitor<'de> for ListVisitor<'_> {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a sequence")
    }

    fn visit_seq<A: SeqAccess<'de>>(mut self, mut items: A) -> Result<(), A::Error> {
        self.0.begin();
        while items.next_element_seed(&mut self)?.is_some() {}
        Ok(())
    }
}

/// Reads the next item.
impl<'de> DeserializeSeed<'de> for &mut ListVisitor<'_> {
    type Value = ();

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<(), D::Error> {
        deserializer.deserialize_option(UnlessBlank::Section(self.0.push()))
    }
}
