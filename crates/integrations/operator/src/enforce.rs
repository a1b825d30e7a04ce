//! `enforced_namespace_label`: confines the samples and rules of a resource to its namespace.
//!
//! The behaviour is that of prometheus-operator's `pkg/namespacelabeler`, except for the default exemption (`docs/design/program.md#the-enforced-namespace-label`).

use anyhow::Context as _;
use config::operator::{EnforcedKind, EnforcedLimits, ExcludedResource};
use model::Matcher;
use serde_json::{Value, json};

use super::resources::ResourceMetadata;

/// Sets the label for all resources that are not exempt.
#[derive(Clone, Debug)]
pub(super) struct NamespaceEnforcer {
    label: String,
    excluded: Option<Vec<ExcludedResource>>,
    own_namespace: String,
}

impl NamespaceEnforcer {
    pub(super) fn new(enforced: &EnforcedLimits, own_namespace: &str) -> Self {
        Self {
            label: enforced.namespace_label.clone(),
            excluded: enforced.excluded.clone(),
            own_namespace: own_namespace.to_owned(),
        }
    }

    /// Labels targets and samples, after the user's own relabeling.
    pub(super) fn apply_to_jobs(&self, kind: EnforcedKind, resource: &ResourceMetadata, jobs: &mut [Value]) {
        if !self.exempts(kind, resource) {
            label_samples(jobs, &self.label, &resource.namespace);
        }
    }

    /// Restricts every selector and labels every result. Fails on an invalid expression.
    pub(super) fn apply_to_rules(
        &self,
        resource: &ResourceMetadata,
        groups: &mut Value,
    ) -> anyhow::Result<()> {
        if self.exempts(EnforcedKind::PrometheusRules, resource) {
            return Ok(());
        }
        let matcher = Matcher::equal(self.label.as_str(), resource.namespace.as_str());
        for rule in rules_of(groups) {
            // An expression may also be an integer, which selects nothing.
            if let Some(text) = rule["expr"].as_str() {
                let expr = promql::parse(text).context("could not parse expression")?;
                rule["expr"] = json!(expr.with_enforced_matcher(&matcher).to_string());
            }
        }
        label_results(groups, &self.label, &resource.namespace);
        Ok(())
    }

    fn exempts(&self, kind: EnforcedKind, resource: &ResourceMetadata) -> bool {
        let is_excluded = match &self.excluded {
            Some(entries) => {
                entries.iter().any(|entry| entry.covers(kind, &resource.namespace, &resource.name))
            }
            None => resource.namespace == self.own_namespace,
        };
        is_excluded || self.label.is_empty()
    }
}

/// Sets a label on targets and samples, after the user's own relabeling.
pub(super) fn label_samples(jobs: &mut [Value], label: &str, value: &str) {
    let rule = json!({"target_label": label, "replacement": value.replace('$', "$$")});
    for job in jobs {
        for key in ["relabel_configs", "metric_relabel_configs"] {
            match job[key].as_array_mut() {
                Some(rules) => rules.push(rule.clone()),
                None => job[key] = json!([rule]),
            }
        }
    }
}

/// Sets a label on the results of all rules.
pub(super) fn label_results(groups: &mut Value, label: &str, value: &str) {
    for rule in rules_of(groups) {
        if !rule["labels"].is_object() {
            rule["labels"] = json!({});
        }
        rule["labels"][label] = json!(value);
    }
}

fn rules_of(groups: &mut Value) -> impl Iterator<Item = &mut Value> {
    let groups = groups.as_array_mut().into_iter().flatten();
    groups
        .filter_map(|group| group.get_mut("rules")?.as_array_mut())
        .flatten()
        .filter(|rule| rule.is_object())
}
