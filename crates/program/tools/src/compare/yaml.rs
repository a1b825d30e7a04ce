//! Reads parts of a configuration, so that each server's way of printing them gives the same result.

use config::secrets::hide_in_label;
use model::time::parse_duration_ms;
use serde_json::{Value, json};

use super::servers::Sides;

/// Returns the items of a list, which may be absent.
pub(super) fn list(value: &Value) -> impl Iterator<Item = &Value> {
    value.as_array().into_iter().flatten()
}

/// Returns a value without its quotes, or `None` if it is absent.
pub(super) fn to_text(value: &Value) -> Option<String> {
    match value {
        Value::Null => None,
        Value::String(text) => Some(text.clone()),
        other => Some(other.to_string()),
    }
}

/// Parses a count, a duration or a size.
pub(super) fn parse_amount(text: &str) -> Option<u64> {
    text.parse()
        .ok()
        .or_else(|| parse_duration_ms(text).ok())
        .or_else(|| config::units::parse_size_bytes(text).ok())
}

/// Describes two values of a setting if they differ in more than their spelling.
pub(super) fn describe_change(values: Sides<&Value>, default: &str) -> Option<String> {
    let Sides { old, new } = values.map(|value| to_text(value).unwrap_or_else(|| default.to_owned()));
    let is_same = old == new || parse_amount(&old).is_some_and(|amount| parse_amount(&new) == Some(amount));
    (!is_same).then(|| format!("{old} in OLD, {new} in NEW"))
}

/// Describes the first relabeling rule in which two lists differ. Rules that only drop one of `ignored_labels` do not count.
pub(super) fn describe_relabeling_change(rules: Sides<&Value>, ignored_labels: &[&str]) -> Option<String> {
    let Sides { old, new } = rules.map(|rules| normalize_rules(rules, ignored_labels));
    let position = (0..old.len().max(new.len())).find(|at| old.get(*at) != new.get(*at))?;
    let [old, new] = [old, new].map(|rules| rules.get(position).map_or("none".to_owned(), Value::to_string));
    Some(format!("OLD has {old} where NEW has {new}"))
}

/// Takes out the defaults, which only some servers print, and the rules that drop an ignored label.
fn normalize_rules(rules: &Value, ignored_labels: &[&str]) -> Vec<Value> {
    let defaults = json!({
        "action": "replace", "modulus": "0", "regex": "(.*)", "replacement": "$1", "separator": ";", "source_labels": [],
    });
    let normalize = |label: &str, (key, value): (&String, &Value)| {
        let value = match value {
            Value::Null => return None,
            Value::String(text) if key == "action" => text.to_lowercase().into(),
            // Prometheus shows the values that Norn hides.
            Value::String(text) if key == "replacement" => hide_in_label(label, text).into(),
            Value::Bool(_) | Value::Number(_) => value.to_string().into(),
            other => other.clone(),
        };
        // Prometheus does not print an empty text.
        (value != defaults[key] && value != "").then(|| (key.clone(), value))
    };
    let is_ignored = |rule: &Value| {
        rule["action"] == "labeldrop" && ignored_labels.iter().any(|name| rule["regex"] == *name)
    };
    list(rules)
        .map(|rule| {
            let label = rule["target_label"].as_str().unwrap_or_default();
            rule.as_object().into_iter().flatten().filter_map(|entry| normalize(label, entry)).collect()
        })
        .filter(|rule| !is_ignored(rule))
        .collect()
}
