//! Finds constructs in alerting rules that are valid but probably unintended.

use config::rules::{AlertingRule, RuleFile, RuleGroup};
use model::time::format_duration_ms;
use templates::{ValueUse, value_use};

/// Returns a warning, with its location, for each doubtful construct in a file's alerting rules. `interval_ms` is the default
/// evaluation interval; `None` if unknown.
pub fn lints(file: &RuleFile, interval_ms: Option<u64>) -> Vec<String> {
    let mut warnings = Vec::new();
    for group in &file.groups {
        for rule in &group.rules {
            let config::rules::RuleConfig::Alerting(rule) = rule else { continue };
            let location = format!("{}: group {:?}, rule {:?}", rule.position, group.name, rule.alert);
            let lints = lint_rule(rule, group, group.interval_ms.or(interval_ms));
            warnings.extend(lints.into_iter().map(|lint| format!("{location}: {lint}")));
        }
    }
    warnings
}

fn lint_rule(rule: &AlertingRule, group: &RuleGroup, interval_ms: Option<u64>) -> Vec<String> {
    let mut warnings = Vec::new();
    // Invalid templates were reported when the file was read.
    let used = |text: &String| value_use("", text).unwrap_or_default();
    let group_labels = group.labels.iter().filter(|(name, _)| !rule.labels.contains_key(*name));
    for (name, text) in rule.labels.iter().chain(group_labels) {
        let ValueUse { is_printed, integer_comparisons } = used(text);
        if is_printed {
            warnings.push(format!(
                "label {name:?} contains $value: with each new value the alert ends and another one begins; use an annotation"
            ));
        }
        warnings.extend(
            integer_comparisons.iter().map(|comparison| describe_comparison("label", name, comparison)),
        );
    }
    for (name, text) in &rule.annotations {
        let comparisons = used(text).integer_comparisons;
        warnings
            .extend(comparisons.iter().map(|comparison| describe_comparison("annotation", name, comparison)));
    }
    if let Some(interval_ms) = interval_ms.filter(|interval_ms| (1..*interval_ms).contains(&rule.for_ms)) {
        let [for_ms, interval] = [rule.for_ms, interval_ms].map(format_duration_ms);
        warnings.push(format!(
            "for ({for_ms}) is shorter than the evaluation interval: the alert fires after {interval}"
        ));
    }
    warnings
}

fn describe_comparison(what: &str, name: &str, comparison: &str) -> String {
    format!(
        "{what} {name:?} compares $value with a whole number, which fails: write 1.0 for 1 in {comparison:?}"
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(rule: &str, interval_ms: Option<u64>, expected: &[&str]) {
        let text = format!("groups:\n- name: g\n  rules:\n  - alert: A\n    expr: up\n    {rule}\n");
        let file = config::rules::parse(&text).expect("a rule file");
        let found = lints(&file, interval_ms);
        assert_eq!(found.len(), expected.len(), "{found:?}");
        for (found, expected) in found.iter().zip(expected) {
            assert!(found.starts_with("line 5, column 11: group \"g\", rule \"A\": "), "{found}");
            assert!(found.contains(expected), "{found}");
        }
    }

    #[test]
    fn what_bites_is_told() {
        check("labels: {severity: '{{ if gt $value 9.5 }}page{{ end }}'}", None, &[]);
        check("labels: {v: '{{ $value }}'}", None, &["label \"v\" contains $value"]);
        check("annotations: {v: '{{ $value }}'}", None, &[]);
        check(
            "annotations: {v: '{{ if gt $value 9 }}high{{ end }}'}",
            None,
            &["annotation \"v\" compares $value with a whole number"],
        );
        check(
            "for: 30s",
            Some(60_000),
            &["for (30s) is shorter than the evaluation interval: the alert fires after 1m"],
        );
        check("for: 1m", Some(60_000), &[]);
        check("for: 30s", None, &[]);
    }
}
