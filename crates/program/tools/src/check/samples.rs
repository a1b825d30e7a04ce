//! Expands the templates of alerting rules for a made-up alert, to find errors that parsing does not.

use config::rules::{RuleConfig, RuleFile};
use templates::AlertTemplate;

/// Returns a line for each label or annotation whose template fails whatever the alert's labels are.
pub(super) fn failing_templates(file: &RuleFile) -> Vec<String> {
    let mut found = Vec::new();
    for group in &file.groups {
        for rule in &group.rules {
            let RuleConfig::Alerting(rule) = rule else { continue };
            let of_group = group.labels.iter().filter(|(name, _)| !rule.labels.contains_key(*name));
            for (name, text) in rule.labels.iter().chain(of_group).chain(&rule.annotations) {
                // Templates that cannot be parsed were reported when the file was read.
                let error =
                    AlertTemplate::parse(name, text).ok().and_then(|template| template.error_on_sample());
                let location = format!("{}: group {:?}, rule {:?}", rule.position, group.name, rule.alert);
                found.extend(error.map(|error| format!("{location}: {error}")));
            }
        }
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_errors_that_real_alerts_meet_are_reported() {
        for (template, expected) in [
            ("{{ $labels.app.kubernetes.io }}", Some("can't evaluate field kubernetes")),
            ("{{ .Label.job }}", Some("can't evaluate field Label")),
            ("{{ humanize $value 2 }}", Some("wrong number of args")),
            ("{{ toUpper $value }}", Some("wrong type for value")),
            ("{{ if gt $value 9 }}{{ end }}", Some("incompatible types")),
            (r#"{{ template "nosuch" }}"#, Some("not defined")),
            (r#"{{ range query "up" }}{{ .Name }}{{ end }}"#, Some("can't evaluate field Name")),
            (r#"{{ query "up" | first | value | humanize }}"#, None),
            ("{{ $labels.size | humanize1024 }} {{ $value }}", None),
            ("{{ slice $labels.commit 0 7 }}", None),
        ] {
            let text = format!(
                "groups: [{{name: g, rules: [{{alert: A, expr: up, annotations: {{a: '{template}'}}}}]}}]"
            );
            let found = failing_templates(&config::rules::parse(&text).expect("a rule file"));
            assert_eq!(found.len(), usize::from(expected.is_some()), "{template}: {found:?}");
            assert!(expected.is_none_or(|expected| found[0].contains(expected)), "{found:?}");
        }
    }
}
