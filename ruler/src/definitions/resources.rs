//! Reads the rules of a `PrometheusRule`.
//!
//! Errors have no positions: they would refer to a text that the resource's author has never seen.

use access::NamespaceOwner;
use config::ConfigError;
use config::rules::RuleFile;
use operator::RuleManifest;

use crate::RuleSyntax;
use crate::definitions::load::{NamedFile, check_rule};

/// The name of a `PrometheusRule` in a file, with its rules or a line for each part that a ruler would skip.
pub type CheckedManifest = (String, Result<RuleFile, Vec<String>>);

/// Checks the `PrometheusRule`s in a file of Kubernetes manifests. A file of any other kind has none.
///
/// # Errors
/// If the text has a manifest, but is not YAML.
pub fn check_manifests(text: &str, syntax: RuleSyntax) -> Result<Vec<CheckedManifest>, ConfigError> {
    let documents = match config::read_yaml_documents(text) {
        Ok(documents) => documents,
        Err(error) if text.lines().any(|line| line.starts_with("apiVersion:")) => return Err(error),
        // The reader of rule files describes their errors better.
        Err(_) => Vec::new(),
    };
    let check =
        |manifest: RuleManifest| (manifest.name.clone(), manifest.read(|text| parse_groups(text, syntax)));
    Ok(RuleManifest::list(&documents).into_iter().map(check).collect())
}

/// Reads the rules of a resource in the cluster, or returns all their errors in one line.
pub(crate) fn parse_resource(
    name: &str,
    text: &str,
    owner: Option<NamespaceOwner>,
) -> Result<NamedFile, String> {
    Ok(NamedFile { name: name.to_owned(), file: parse_groups(text, RuleSyntax::default())?, owner })
}

fn parse_groups(text: &str, syntax: RuleSyntax) -> Result<RuleFile, String> {
    let file = config::rules::parse_with(text, syntax.unknown_keys).map_err(describe_error)?;
    let rules = file.groups.iter().flat_map(|group| &group.rules);
    let errors: Vec<String> = rules.flat_map(|rule| check_rule(rule, syntax.parser)).collect();
    if errors.is_empty() { Ok(file) } else { Err(errors.join("; ")) }
}

/// Leaves out the indexes of the group and the rule, which are checked one at a time and named by the caller.
fn describe_error(error: ConfigError) -> String {
    let errors = match error {
        ConfigError::Syntax { message, .. } => return message,
        ConfigError::Invalid(errors) => errors,
    };
    let mut lines = Vec::new();
    for error in errors {
        match error.path.rsplit(']').next().unwrap_or_default().trim_start_matches('.') {
            "" => lines.push(error.message.to_string()),
            key => lines.push(format!("{key}: {}", error.message)),
        }
    }
    lines.join("; ")
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the name of each resource with the number of its rules, or its errors.
    fn check(text: &str) -> Vec<String> {
        let describe = |(name, read): CheckedManifest| match read {
            Ok(file) => {
                format!("{name}: {}", file.groups.iter().map(|group| group.rules.len()).sum::<usize>())
            }
            Err(errors) => format!("{name}: {}", errors.join(" | ")),
        };
        check_manifests(text, RuleSyntax::default()).expect(text).into_iter().map(describe).collect()
    }

    fn write_manifest(groups: &str) -> String {
        format!(
            "apiVersion: monitoring.coreos.com/v1\nkind: PrometheusRule\nmetadata: {{name: r}}\nspec: {{groups: {groups}}}\n"
        )
    }

    #[test]
    fn manifests_are_found_among_other_documents_and_in_lists() {
        let rules = write_manifest("[{name: g, rules: [{alert: A, expr: up}, {record: b, expr: 1}]}]");
        let list = "apiVersion: v1\nkind: List\nitems: [{kind: PrometheusRule, metadata: {name: l}, spec: {groups: []}}]\n";
        let text = format!("---\n# Source: a\napiVersion: v1\nkind: Service\n---\n---\n{rules}---\n{list}");
        assert_eq!(check(&text), ["r: 2", "l: 0"]);
        assert_eq!(check(&rules.replace('\n', "\r\n")), ["r: 2"]);
        for other in ["groups: []\n", "groups: [\n", "", "- a\n", "apiVersion: v1\nkind: ConfigMap\n"] {
            assert!(check(other).is_empty(), "{other}");
        }
        assert!(check_manifests(&write_manifest("["), RuleSyntax::default()).is_err());
        for (key, typo) in [("groups:", "group:"), ("spec:", "specs:")] {
            assert!(
                check(&rules.replace(key, typo))[0].ends_with("write the rules under spec.groups"),
                "{typo}"
            );
        }
    }

    #[test]
    fn each_error_names_its_group_and_rule() {
        for (groups, expected) in [
            (
                "[{name: g, rules: [{alert: A, expr: up}, {alert: B, expr: 'sum('}]}]",
                r#"r: group "g", rule "B": could not parse"#,
            ),
            ("[{name: g, rules: [{alert: A, expr: up, for: soon}]}]", r#"r: group "g", rule "A": for: "#),
            (
                "[{name: g, rules: [{alert: A, expr: up, labels: {a: '{{'}}]}]",
                r#"r: group "g", rule "A": label "a": "#,
            ),
            (
                "[{name: g, rules: [{alert: A, expr: up}, {expr: up}]}]",
                r#"r: group "g", rule 2: one of 'record' or 'alert'"#,
            ),
            ("[{name: g, rules: [7]}]", r#"r: group "g", rule 1: "#),
            ("[{name: g, interval: soon, rules: [{alert: A, expr: up}]}]", r#"r: group "g": interval: "#),
            ("[{name: g, rules: 7}]", r#"r: group "g": "#),
            ("[7]", "r: group null: "),
            ("[null]", "r: group null: "),
            ("[{name: g}, {name: g}]", r#"r: the second group "g": give it another name"#),
            ("7", "r: "),
        ] {
            let found = check(&write_manifest(groups)).join("\n");
            assert!(
                found.starts_with(expected) && !found.contains(" | ") && !found.contains("column"),
                "{groups}: {found}"
            );
        }
    }
}
