//! `norn.operator`: which resources of prometheus-operator are read from a Kubernetes API server.
//!
//! The selectors are those of the operator's `Prometheus` resource, with its meaning of what is left out: no selector selects
//! nothing, an empty one selects everything, and no selector of namespaces means the process's own namespace.

use std::collections::BTreeMap;

use serde::Deserialize;

use crate::ValueSources;
use crate::check::{ConfigErrors, KeyPath, SpannedText, texts};
use crate::discovery::{KubernetesRole, KubernetesServer, kubernetes_server};
use crate::error::ValueError;
use crate::http_client;
use crate::schema::{HttpKeys, Redact, RedactedValue, Section};
use crate::section;

section! {
    /// Keys of `norn.operator`.
    OperatorKeys {
        read {
            api_server: SpannedText,
            kubeconfig_file: SpannedText,
            namespace: SpannedText,
            service_monitor_selector: LabelSelector,
            service_monitor_namespace_selector: LabelSelector,
            pod_monitor_selector: LabelSelector,
            pod_monitor_namespace_selector: LabelSelector,
            probe_selector: LabelSelector,
            probe_namespace_selector: LabelSelector,
            scrape_config_selector: LabelSelector,
            scrape_config_namespace_selector: LabelSelector,
            rule_selector: LabelSelector,
            rule_namespace_selector: LabelSelector,
            alertmanager_config_selector: LabelSelector,
            alertmanager_config_namespace_selector: LabelSelector,
            alertmanager_config_matcher_strategy: SpannedText,
            service_discovery_role: SpannedText,
            enforced_namespace_label: SpannedText,
            enforced_sample_limit: u64,
            enforced_target_limit: u64,
            excluded_from_enforcement: Vec<ExcludedResource>,
            file_namespaces: Vec<SpannedText>,
        }
        shared { http: HttpKeys, }
    }
}

/// The validated section `norn.operator`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OperatorConfig {
    /// The API server to query.
    pub server: KubernetesServer,
    /// The process's own namespace; by default that of its pod.
    pub namespace: Option<String>,
    /// Selects `ServiceMonitor` resources.
    pub service_monitors: ResourceSelection,
    /// Selects `PodMonitor` resources.
    pub pod_monitors: ResourceSelection,
    /// Selects `Probe` resources.
    pub probes: ResourceSelection,
    /// Selects `ScrapeConfig` resources.
    pub scrape_configs: ResourceSelection,
    /// Selects `PrometheusRule` resources.
    pub rules: ResourceSelection,
    /// Selects `AlertmanagerConfig` resources.
    pub alertmanager_configs: ResourceSelection,
    /// Which alerts they apply to.
    pub matcher_strategy: MatcherStrategy,
    /// The default role for finding the endpoints of a `ServiceMonitor`: `endpoints` or `endpointslice`.
    pub endpoints_role: KubernetesRole,
    /// Namespaces whose resources may name files of this process and use its cloud identity; `None` for only its own.
    pub file_namespaces: Option<Vec<String>>,
    /// Limits and labels that resources cannot override.
    pub enforced: EnforcedLimits,
}

/// Limits and labels that resources cannot override, as in the operator's `Prometheus` resource.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct EnforcedLimits {
    /// The label that gets the resource's namespace, on targets, samples, and selectors and results of rules; empty for none.
    pub namespace_label: String,
    /// Resources that are exempt from the label, but not from the limits; `None` for those of the process's own namespace.
    pub excluded: Option<Vec<ExcludedResource>>,
    /// The maximum number of samples per scrape; 0 for no limit.
    pub sample_limit: u64,
    /// The maximum number of targets per job; 0 for no limit.
    pub target_limit: u64,
}

/// An entry of the operator's `excludedFromEnforcement`.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ExcludedResource {
    #[serde(default)]
    group: Option<OperatorGroup>,
    resource: EnforcedKind,
    namespace: String,
    /// Empty for all of the kind in the namespace.
    #[serde(default)]
    name: String,
}

/// The only API group that an entry may name.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
enum OperatorGroup {
    #[serde(rename = "monitoring.coreos.com")]
    Monitoring,
}

/// A kind of resource whose namespace can be enforced.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum EnforcedKind {
    /// `ServiceMonitor`.
    ServiceMonitors,
    /// `PodMonitor`.
    PodMonitors,
    /// `Probe`.
    Probes,
    /// `ScrapeConfig`.
    ScrapeConfigs,
    /// `PrometheusRule`.
    PrometheusRules,
}

impl ExcludedResource {
    /// Returns whether the entry applies to this resource.
    pub fn covers(&self, kind: EnforcedKind, namespace: &str, name: &str) -> bool {
        self.resource == kind && self.namespace == namespace && (self.name.is_empty() || self.name == name)
    }
}

impl Redact for ExcludedResource {
    fn redacted(&self) -> RedactedValue {
        RedactedValue::Section(vec![
            ("resource", format!("{:?}", self.resource).to_lowercase().redacted()),
            ("namespace", self.namespace.redacted()),
            ("name", self.name.redacted()),
        ])
    }
}

/// Which alerts the routes and inhibit rules of an `AlertmanagerConfig` apply to.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum MatcherStrategy {
    /// Those whose label `namespace` is the resource's.
    #[default]
    OnNamespace,
    /// The same, but resources of the process's own namespace apply to all alerts.
    OnOtherNamespaces,
    /// All alerts.
    None,
}

impl MatcherStrategy {
    fn parse(name: &str) -> Result<Self, ValueError> {
        match name {
            "OnNamespace" => Ok(Self::OnNamespace),
            "OnNamespaceExceptForAlertmanagerNamespace" => Ok(Self::OnOtherNamespaces),
            "None" => Ok(Self::None),
            _ => Err(ValueError::MatcherStrategy { name: name.to_owned() }),
        }
    }
}

/// Which objects of a kind are used.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ResourceSelection {
    /// Selects objects by their labels; `None` selects none.
    pub objects: Option<LabelSelector>,
    /// Selects namespaces by their labels; `None` for the process's own namespace.
    pub namespaces: Option<LabelSelector>,
}

/// A selector of Kubernetes: all of its parts must hold. An empty one selects everything.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
pub struct LabelSelector {
    /// Labels with these values.
    pub match_labels: Option<BTreeMap<String, String>>,
    /// Conditions other than equality.
    pub match_expressions: Option<Vec<LabelRequirement>>,
}

/// A condition on one label.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct LabelRequirement {
    /// Name of the label.
    pub key: String,
    /// Comparison with the values.
    pub operator: LabelOperator,
    /// The values for `In` and `NotIn`.
    #[serde(default)]
    pub values: Option<Vec<String>>,
}

/// Comparison of a label with values.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
pub enum LabelOperator {
    /// The label has one of the values.
    In,
    /// The label has none of the values, or is absent.
    NotIn,
    /// The label is present.
    Exists,
    /// The label is absent.
    DoesNotExist,
}

impl LabelSelector {
    /// Returns whether an object with these labels is selected.
    pub fn matches(&self, labels: &BTreeMap<String, String>) -> bool {
        let mut equal = self.match_labels.iter().flatten();
        equal.all(|(name, value)| labels.get(name) == Some(value))
            && self.match_expressions.iter().flatten().all(|requirement| requirement.holds(labels))
    }
}

impl Redact for LabelSelector {
    fn redacted(&self) -> RedactedValue {
        RedactedValue::Section(vec![
            ("matchLabels", self.match_labels.redacted()),
            ("matchExpressions", self.match_expressions.redacted()),
        ])
    }
}

impl Redact for LabelRequirement {
    fn redacted(&self) -> RedactedValue {
        let operator = format!("{:?}", self.operator).redacted();
        RedactedValue::Section(vec![
            ("key", self.key.redacted()),
            ("operator", operator),
            ("values", self.values.redacted()),
        ])
    }
}

impl LabelRequirement {
    /// Returns the values that it names.
    pub fn values(&self) -> &[String] {
        self.values.as_deref().unwrap_or_default()
    }

    fn holds(&self, labels: &BTreeMap<String, String>) -> bool {
        let value = labels.get(&self.key);
        let is_named = value.is_some_and(|value| self.values().contains(value));
        match self.operator {
            LabelOperator::In => is_named,
            LabelOperator::NotIn => !is_named,
            LabelOperator::Exists => value.is_some(),
            LabelOperator::DoesNotExist => value.is_none(),
        }
    }
}

pub(crate) fn build(
    raw: OperatorKeys,
    path: &KeyPath,
    sources: ValueSources<'_>,
    errors: &mut ConfigErrors,
) -> OperatorConfig {
    raw.report(path, errors);
    let http = http_client::build(raw.http, path, sources, errors);
    let selection = |objects, namespaces| ResourceSelection { objects, namespaces };
    let role_path = path.key("service_discovery_role");
    let role = raw.service_discovery_role.as_ref();
    let endpoints_role = errors.convert_given(&role_path, role, KubernetesRole::from_endpoints_name);
    let strategy_path = path.key("alertmanager_config_matcher_strategy");
    let strategy = raw.alertmanager_config_matcher_strategy.as_ref();
    let strategy = errors.convert_given(&strategy_path, strategy, MatcherStrategy::parse);
    OperatorConfig {
        server: kubernetes_server(raw.api_server, raw.kubeconfig_file, http, path, sources, errors),
        namespace: raw.namespace.map(|text| text.value).filter(|text| !text.is_empty()),
        service_monitors: selection(raw.service_monitor_selector, raw.service_monitor_namespace_selector),
        pod_monitors: selection(raw.pod_monitor_selector, raw.pod_monitor_namespace_selector),
        probes: selection(raw.probe_selector, raw.probe_namespace_selector),
        scrape_configs: selection(raw.scrape_config_selector, raw.scrape_config_namespace_selector),
        rules: selection(raw.rule_selector, raw.rule_namespace_selector),
        alertmanager_configs: selection(
            raw.alertmanager_config_selector,
            raw.alertmanager_config_namespace_selector,
        ),
        matcher_strategy: strategy.unwrap_or_default(),
        endpoints_role: endpoints_role.unwrap_or(KubernetesRole::Endpoints),
        file_namespaces: raw.file_namespaces.map(|names| texts(Some(names))),
        enforced: EnforcedLimits {
            namespace_label: raw.enforced_namespace_label.map(|text| text.value).unwrap_or_default(),
            excluded: raw.excluded_from_enforcement,
            sample_limit: raw.enforced_sample_limit.unwrap_or(0),
            target_limit: raw.enforced_target_limit.unwrap_or(0),
        },
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn selectors_select_as_kubernetes_does() {
        let labels = BTreeMap::from([("app".to_owned(), "a".to_owned()), ("tier".to_owned(), String::new())]);
        let requirement = |key: &str, operator, values: &[&str]| LabelSelector {
            match_expressions: Some(vec![LabelRequirement {
                key: key.to_owned(),
                operator,
                values: Some(values.iter().map(|value| (*value).to_owned()).collect()),
            }]),
            ..LabelSelector::default()
        };
        let equal = |value: &str| LabelSelector {
            match_labels: Some(BTreeMap::from([("app".to_owned(), value.to_owned())])),
            ..LabelSelector::default()
        };
        for (selector, expected) in [
            (LabelSelector::default(), true),
            (equal("a"), true),
            (equal("b"), false),
            (requirement("app", LabelOperator::In, &["b", "a"]), true),
            (requirement("none", LabelOperator::In, &["a"]), false),
            (requirement("app", LabelOperator::NotIn, &["a"]), false),
            (requirement("none", LabelOperator::NotIn, &["a"]), true),
            (requirement("tier", LabelOperator::Exists, &[]), true),
            (requirement("tier", LabelOperator::DoesNotExist, &[]), false),
        ] {
            assert_eq!(selector.matches(&labels), expected, "{selector:?}");
        }
    }
}
