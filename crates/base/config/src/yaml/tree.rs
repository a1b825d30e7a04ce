//! Values of any shape, which `payload` of webhooks and `details` of PagerDuty hold.

use std::collections::BTreeMap;
use std::fmt;

use serde::de::{Deserializer, MapAccess, SeqAccess, Visitor};
use serde::{Deserialize, Serialize};

use crate::schema::YamlValue;
use crate::yaml::{self, ValueReader};

/// A YAML value. As JSON its mappings are sorted by key, as in Go.
#[derive(Clone, Debug, Default, PartialEq, Serialize)]
#[serde(untagged)]
pub enum YamlTree {
    /// Nothing, or `null`.
    #[default]
    Null,
    /// `true` or `false`.
    Bool(bool),
    /// A whole number.
    Integer(i64),
    /// Any other number.
    Float(f64),
    /// A text, which may be a template.
    Text(String),
    /// Any number of values.
    List(Vec<YamlTree>),
    /// A mapping; keys that are not strings are left out.
    Map(BTreeMap<String, YamlTree>),
}

impl YamlTree {
    /// Reads the first document of a text; `None` when it is not valid YAML.
    pub fn from_yaml(text: &str) -> Option<Self> {
        yaml::read(text).ok()
    }

    /// Returns a copy in which every text, keys included, went through `render`. The rendered text is read as YAML, so a
    /// template can make lists, mappings and numbers.
    ///
    /// # Errors
    /// The first error of `render`.
    pub fn rendered<E>(&self, render: &mut dyn FnMut(&str) -> Result<String, E>) -> Result<Self, E> {
        Ok(match self {
            Self::Text(template) => {
                let text = render(template)?;
                match Self::from_yaml(&text) {
                    None | Some(Self::Text(_)) => Self::Text(text),
                    Some(value) => value,
                }
            }
            Self::List(items) => {
                Self::List(items.iter().map(|item| item.rendered(render)).collect::<Result<_, E>>()?)
            }
            Self::Map(entries) => {
                let mut rendered = BTreeMap::new();
                for (key, value) in entries {
                    rendered.insert(render(key)?, value.rendered(render)?);
                }
                Self::Map(rendered)
            }
            other => other.clone(),
        })
    }
}

impl YamlValue for YamlTree {
    fn read(value: &mut dyn ValueReader) -> Option<Self> {
        value.tree()
    }
}

impl<'de> Deserialize<'de> for YamlTree {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(TreeVisitor)
    }
}

struct TreeVisitor;

impl<'de> Visitor<'de> for TreeVisitor {
    type Value = YamlTree;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("any value")
    }

    fn visit_unit<E>(self) -> Result<YamlTree, E> {
        Ok(YamlTree::Null)
    }

    fn visit_none<E>(self) -> Result<YamlTree, E> {
        Ok(YamlTree::Null)
    }

    fn visit_some<D: Deserializer<'de>>(self, deserializer: D) -> Result<YamlTree, D::Error> {
        YamlTree::deserialize(deserializer)
    }

    fn visit_bool<E>(self, value: bool) -> Result<YamlTree, E> {
        Ok(YamlTree::Bool(value))
    }

    fn visit_i64<E>(self, value: i64) -> Result<YamlTree, E> {
        Ok(YamlTree::Integer(value))
    }

    fn visit_u64<E>(self, value: u64) -> Result<YamlTree, E> {
        Ok(i64::try_from(value).map_or(YamlTree::Float(value as f64), YamlTree::Integer))
    }

    fn visit_f64<E>(self, value: f64) -> Result<YamlTree, E> {
        Ok(YamlTree::Float(value))
    }

    fn visit_str<E>(self, text: &str) -> Result<YamlTree, E> {
        Ok(YamlTree::Text(text.to_owned()))
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<YamlTree, A::Error> {
        let mut list = Vec::new();
        while let Some(item) = items.next_element()? {
            list.push(item);
        }
        Ok(YamlTree::List(list))
    }

    fn visit_map<A: MapAccess<'de>>(self, mut entries: A) -> Result<YamlTree, A::Error> {
        let mut map = BTreeMap::new();
        while let Some((key, value)) = entries.next_entry::<YamlTree, YamlTree>()? {
            if let YamlTree::Text(key) = key {
                map.insert(key, value);
            }
        }
        Ok(YamlTree::Map(map))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn templates_may_make_structure() {
        let tree = YamlTree::from_yaml("{a: x, b: [u, 1, true, null], list: z}").expect("YAML");
        let mut render = |text: &str| -> Result<String, ()> {
            Ok(match text {
                "x" => "1.5".to_owned(),
                "u" => "{k: [1]}".to_owned(),
                "z" => "a: b: c".to_owned(),
                text => text.to_owned(),
            })
        };
        let expected = YamlTree::Map(BTreeMap::from([
            ("a".to_owned(), YamlTree::Float(1.5)),
            (
                "b".to_owned(),
                YamlTree::List(vec![
                    YamlTree::Map(BTreeMap::from([(
                        "k".to_owned(),
                        YamlTree::List(vec![YamlTree::Integer(1)]),
                    )])),
                    YamlTree::Integer(1),
                    YamlTree::Bool(true),
                    YamlTree::Null,
                ]),
            ),
            ("list".to_owned(), YamlTree::Text("a: b: c".to_owned())),
        ]));
        assert_eq!(tree.rendered(&mut render), Ok(expected));
    }
}
