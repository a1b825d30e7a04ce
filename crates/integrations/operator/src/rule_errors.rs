//! Finds the invalid parts of a `PrometheusRule`, in the cluster or in a manifest.
//!
//! An invalid rule is skipped alone, and a group whose own keys are invalid with its rules. So a typo costs no other alert.

use std::collections::HashSet;

use serde_json::{Value, json};

use super::resources::{OperatorResource as _, PrometheusRule, RULE_SCOPE_ANNOTATION};
use super::translate;

/// A `PrometheusRule` in a file.
#[derive(Debug)]
pub struct RuleManifest {
    /// Its name, without the namespace.
    pub name: String,
    groups: Result<Value, String>,
}

impl RuleManifest {
    /// Returns the `PrometheusRule`s among the documents of a file, and in their lists, as `kubectl get` writes them.
    pub fn list(documents: &[Value]) -> Vec<Self> {
        let items = documents.iter().filter_map(|document| document["items"].as_array()).flatten();
        let resources = documents.iter().chain(items).filter(|object| object["kind"] == PrometheusRule::KIND);
        resources.map(Self::from_object).collect()
    }

    fn from_object(object: &Value) -> Self {
        let metadata = &object["metadata"];
        let scope = metadata["annotations"][RULE_SCOPE_ANNOTATION].as_str();
        Self {
            name: metadata["name"].as_str().unwrap_or_default().to_owned(),
            groups: translate::rule_groups(&object["spec"], scope),
        }
    }

    /// Reads the rules as a ruler does. `read` is given the text of a rule file.
    ///
    /// # Errors
    /// A line for each part that a ruler would skip.
    pub fn read<T>(self, read: impl Fn(&str) -> Result<T, String>) -> Result<T, Vec<String>> {
        let mut groups = self.groups.map_err(|error| vec![error])?;
        match read_valid_rules(&mut groups, |groups| read(&write_file(groups))) {
            Ok((rules, errors)) if errors.is_empty() => Ok(rules),
            Ok((_, errors)) => Err(errors),
            Err(error) => Err(vec![error]),
        }
    }
}

/// Returns the text of a rule file with these groups.
pub(super) fn write_file(groups: &Value) -> String {
    json!({ "groups": groups }).to_string()
}

/// Removes the invalid rules and groups. Returns what `read` makes of the rest, and a line for each part that was removed.
///
/// # Errors
/// If nothing can be read, as when `groups` is not a list.
pub(super) fn read_valid_rules<T>(
    groups: &mut Value,
    read: impl Fn(&Value) -> Result<T, String>,
) -> Result<(T, Vec<String>), String> {
    let error = match read(groups) {
        Ok(rules) => return Ok((rules, Vec::new())),
        Err(error) => error,
    };
    let check = |group: &Value| read(&json!([group])).map(drop);
    let mut errors = Vec::new();
    let mut names = HashSet::new();
    groups.as_array_mut().ok_or(error)?.retain_mut(|group| {
        let location = format!("group {}", group["name"]);
        let rules = group.get_mut("rules").and_then(Value::as_array_mut).map(std::mem::take);
        if let Err(error) = check(group) {
            errors.push(format!("{location}: {error}"));
            return false;
        }
        if !names.insert(location.clone()) {
            errors.push(format!("the second {location}: give it another name"));
            return false;
        }
        let mut valid = Vec::new();
        for (number, rule) in (1..).zip(rules.into_iter().flatten()) {
            group["rules"] = json!([rule]);
            match check(group) {
                Ok(()) => valid.push(rule),
                Err(error) => {
                    let name =
                        rule.get("alert").or(rule.get("record")).map_or(number.to_string(), Value::to_string);
                    errors.push(format!("{location}, rule {name}: {error}"));
                }
            }
        }
        group["rules"] = Value::Array(valid);
        true
    });
    Ok((read(groups)?, errors))
}
