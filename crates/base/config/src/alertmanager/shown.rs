//! The configuration as the API shows it: with every default written out, and without secrets. `amtool` reads it as a file.
//!
//! 1. `keys` says, section by section, which keys are shown, in which order, and their defaults.
//! 2. The file's own values are laid over that, and written as YAML.

mod keys;
mod yaml;

use std::collections::BTreeMap;

use self::keys::{ShownKey, ShownValue};
use self::yaml::YamlOutput;
use super::{AlertMatcher, YamlTree, intervals, parse_matchers};
use crate::shown::password;

/// What is shown in place of secrets, as Alertmanager does.
const HIDDEN: &str = "<secret>";
/// What is shown in place of the password in a URL, as Go does: `amtool` would refuse a URL with [`HIDDEN`] in it.
const HIDDEN_IN_URL: &str = "xxxxx";
/// Keys within `http_config` and `tls_config` whose values are secret.
const SECRETS: [&str; 8] = [
    "bearer_token",
    "client_certificate_key",
    "client_secret",
    "credentials",
    "key",
    "password",
    "proxy_connect_header",
    "secrets",
];

type Values = BTreeMap<String, YamlTree>;

/// Returns a valid file with all defaults and without secrets.
pub(super) fn with_defaults(file: &YamlTree) -> String {
    let mut file = file.clone();
    hide_url_passwords(&mut file, "");
    let none = Values::new();
    let global = child(&file, "global").unwrap_or(&none);
    let mut shown = String::new();
    ShownSection { global, receiver: "" }
        .node(entries(&file).unwrap_or(&none), keys::FILE)
        .write(0, &mut shown);
    shown
}

fn entries(tree: &YamlTree) -> Option<&Values> {
    match tree {
        YamlTree::Map(entries) => Some(entries),
        _ => None,
    }
}

fn child<'a>(tree: &'a YamlTree, key: &str) -> Option<&'a Values> {
    entries(tree)?.get(key).and_then(entries)
}

/// Sources of values that are not written at the key itself.
#[derive(Clone, Copy)]
struct ShownSection<'a> {
    global: &'a Values,
    /// The name of the enclosing receiver.
    receiver: &'a str,
}

impl ShownSection<'_> {
    fn node(self, values: &Values, keys: &[ShownKey]) -> YamlOutput {
        let receiver = match values.get("name") {
            Some(YamlTree::Text(name)) => name,
            _ => self.receiver,
        };
        let section = ShownSection { receiver, ..self };
        let shown = keys.iter().filter_map(|key| Some((key.0.to_owned(), section.value(values, key)?)));
        YamlOutput::Map(shown.collect())
    }

    fn value(self, values: &Values, ShownKey(name, shape): &ShownKey) -> Option<YamlOutput> {
        let none = Values::new();
        let given = values.get(*name).filter(|value| !is_empty(value));
        let or_global = |key: &str| given.or_else(|| self.global.get(key)).filter(|value| !is_empty(value));
        match shape {
            ShownValue::Given => given.map(YamlOutput::from),
            ShownValue::Always(default) => {
                Some(given.map_or_else(|| YamlOutput::scalar(default), YamlOutput::from))
            }
            ShownValue::Text(default) => Some(match values.get(*name) {
                None => YamlOutput::text(default),
                // A blank text replaces a default, and is not shown.
                Some(_) => YamlOutput::from(given?),
            }),
            ShownValue::Secret => given.map(|_| YamlOutput::text(HIDDEN)),
            ShownValue::Global(key, default) => match or_global(key) {
                Some(value) => Some(YamlOutput::from(value)),
                None => Some(YamlOutput::scalar(default)).filter(|_| !default.is_empty()),
            },
            ShownValue::GlobalSecret(key) => or_global(key).map(|_| YamlOutput::text(HIDDEN)),
            ShownValue::Http => {
                let http = or_global("http_config").and_then(entries).unwrap_or(&none);
                Some(self.node(&hidden(http), keys::HTTP))
            }
            ShownValue::Tls(key) => {
                let tls = or_global(key).and_then(entries).unwrap_or(&none);
                Some(self.node(&hidden(tls), keys::TLS))
            }
            ShownValue::Matchers => given.map(|given| YamlOutput::List(matchers(given))),
            ShownValue::Section(keys) => Some(self.node(given.and_then(entries).unwrap_or(&none), keys)),
            ShownValue::Sections(keys) => match given? {
                YamlTree::List(items) => {
                    let items = items.iter().map(|item| self.node(entries(item).unwrap_or(&none), keys));
                    Some(YamlOutput::List(items.collect()))
                }
                _ => None,
            },
            ShownValue::Months => match given? {
                YamlTree::List(months) => Some(YamlOutput::List(months.iter().map(month).collect())),
                _ => None,
            },
            ShownValue::Headers => {
                let mut headers = given.and_then(entries).cloned().unwrap_or_default();
                let from = values.get("from").or_else(|| self.global.get("smtp_from"));
                let subject = YamlTree::Text(r#"{{ template "email.default.subject" . }}"#.to_owned());
                for (name, value) in [("From", from), ("Subject", Some(&subject)), ("To", values.get("to"))] {
                    headers.entry(name.to_owned()).or_insert_with(|| value.cloned().unwrap_or_default());
                }
                Some(YamlOutput::from(&YamlTree::Map(headers)))
            }
            ShownValue::Labels => {
                let mut labels = given.and_then(entries).cloned().unwrap_or_default();
                labels.insert("name".to_owned(), YamlTree::Text(self.receiver.to_owned()));
                Some(YamlOutput::from(&YamlTree::Map(labels)))
            }
        }
    }
}

fn is_empty(value: &YamlTree) -> bool {
    match value {
        YamlTree::Null => true,
        YamlTree::Text(text) => text.is_empty(),
        YamlTree::List(items) => items.is_empty(),
        YamlTree::Map(entries) => entries.is_empty(),
        YamlTree::Bool(_) | YamlTree::Integer(_) | YamlTree::Float(_) => false,
    }
}

/// Hides secrets at any depth.
fn hidden(values: &Values) -> Values {
    let hide = |(key, value): (&String, &YamlTree)| {
        let shown = match value {
            _ if SECRETS.contains(&key.as_str()) && !is_empty(value) => YamlTree::Text(HIDDEN.to_owned()),
            YamlTree::Map(entries) => YamlTree::Map(hidden(entries)),
            other => other.clone(),
        };
        (key.clone(), shown)
    };
    values.iter().map(hide).collect()
}

/// Hides the passwords of URLs at any depth in the value of a key.
fn hide_url_passwords(value: &mut YamlTree, key: &str) {
    match value {
        YamlTree::Text(url) if key.ends_with("url") => {
            if let Some(range) = password(url) {
                url.replace_range(range, HIDDEN_IN_URL);
            }
        }
        YamlTree::List(items) => items.iter_mut().for_each(|item| hide_url_passwords(item, key)),
        YamlTree::Map(entries) => entries.iter_mut().for_each(|(key, value)| hide_url_passwords(value, key)),
        _ => {}
    }
}

/// Returns months by their numbers.
fn month(given: &YamlTree) -> YamlOutput {
    let YamlTree::Text(text) = given else { return YamlOutput::from(given) };
    match intervals::months(text) {
        Ok(range) if range.start == range.end => YamlOutput::text(&range.start.to_string()),
        Ok(range) => YamlOutput::text(&format!("{}:{}", range.start, range.end)),
        Err(_) => YamlOutput::text(text),
    }
}

/// Returns matchers in their preferred notation, one per item.
fn matchers(given: &YamlTree) -> Vec<YamlOutput> {
    let YamlTree::List(texts) = given else { return Vec::new() };
    let parse = |text: &YamlTree| match text {
        YamlTree::Text(text) => parse_matchers(text).map(|parsed| parsed.matchers).unwrap_or_default(),
        _ => Vec::new(),
    };
    let mut all: Vec<AlertMatcher> = texts.iter().flat_map(parse).collect();
    all.sort();
    all.iter().map(|matcher| YamlOutput::text(&matcher.to_string())).collect()
}
