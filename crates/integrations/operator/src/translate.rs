//! From a resource to jobs, in the schema of `scrape_configs` (prometheus-operator `pkg/prometheus/promcfg.go`).
//!
//! The order of the relabeling rules is the operator's: users' own rules rely on what the ones before have set.

use anyhow::{Context as _, bail};
use config::discovery::KubernetesRole;
use config::operator::{LabelOperator, LabelSelector};
use discovery::sanitized;
use serde_json::{Map, Value, json};

use super::keys::{convert, is_blank};
use super::resources::ResourceMetadata;
use super::secrets::ReadSecrets;

/// Keys of a resource that its jobs have as they are.
const JOB_KEYS: [&str; 14] = [
    "bodySizeLimit",
    "convertClassicHistogramsToNHCB",
    "fallbackScrapeProtocol",
    "keepDroppedTargets",
    "labelLimit",
    "labelNameLengthLimit",
    "labelValueLengthLimit",
    "nativeHistogramBucketLimit",
    "nativeHistogramMinBucketFactor",
    "sampleLimit",
    "scrapeClassicHistograms",
    "scrapeNativeHistograms",
    "scrapeProtocols",
    "targetLimit",
];
/// Keys of a resource that are read for all its jobs.
const RESOURCE_KEYS: [&str; 11] = [
    "attachMetadata",
    "endpoints",
    "jobLabel",
    "namespaceSelector",
    "podMetricsEndpoints",
    "podTargetLabels",
    "selector",
    // Whether objects are selected by the API server or by relabeling makes no difference to what is found.
    "selectorMechanism",
    "serviceDiscoveryRole",
    "targetLabels",
    // Without a name there is no class; with one, `unread` warns.
    "scrapeClass",
];
/// Keys of an endpoint that are not keys of a job.
const ENDPOINT_KEYS: [&str; 8] =
    ["filterRunning", "interval", "path", "port", "portNumber", "relabelings", "targetPort", "url"];

/// How large the jobs of a monitor may be together: its endpoints times the [`size`] of what each of them repeats.
const REPEATED_SIZE_MAX: usize = 50_000;
/// The size of a job without any setting: about the number of its rules.
const BARE_JOB_SIZE: usize = 20;
/// This many bytes of text count as much as one setting.
const TEXT_BYTES_PER_SETTING: usize = 64;

/// Returns the groups of a `PrometheusRule`, with the scope from its annotation.
///
/// # Errors
/// If `spec` or `groups` is misspelt, which would otherwise look like a resource without rules.
pub(super) fn rule_groups(spec: &Value, scope: Option<&str>) -> Result<Value, String> {
    let keys = spec.as_object().ok_or("it has no spec: write the rules under spec.groups")?;
    if let Some(key) = keys.keys().next().filter(|_| !keys.contains_key("groups")) {
        return Err(format!("spec has the unknown key {key:?}: write the rules under spec.groups"));
    }
    let mut groups = spec["groups"].clone();
    for group in groups.as_array_mut().into_iter().flatten().filter_map(Value::as_object_mut) {
        if let Some(scope) = scope {
            group.insert("scope".to_owned(), json!(scope));
        }
    }
    Ok(groups)
}

/// Returns a warning for each setting of a monitor that has no effect.
pub(super) fn unread(resource: &ResourceMetadata) -> Vec<String> {
    let keys = resource.spec.as_object().into_iter().flatten();
    let unread = keys.filter(|(key, value)| match key.as_str() {
        "scrapeClass" => !is_blank(value),
        key => !JOB_KEYS.contains(&key) && !RESOURCE_KEYS.contains(&key) && !is_blank(value),
    });
    unread.map(|(key, _)| format!("spec.{key} has no effect in Norn")).collect()
}

/// Translates a `ServiceMonitor`: one job for each of its endpoints. `role` says how endpoints are found where the resource
/// does not.
pub(super) fn service_monitor(
    resource: &ResourceMetadata,
    secrets: &ReadSecrets,
    role: KubernetesRole,
) -> anyhow::Result<Vec<Value>> {
    let spec = &resource.spec;
    let selector = selector(&spec["selector"])?;
    let role = match spec["serviceDiscoveryRole"].as_str() {
        Some(given) => KubernetesRole::from_endpoints_name(given)?,
        None => role,
    };
    // The old API has shorter names for its labels than its role.
    let meta = if role == KubernetesRole::Endpoints { "endpoint" } else { role.as_str() };
    let of_role = |label: &str| format!("__meta_kubernetes_{meta}_{label}");
    let endpoint = |(index, endpoint): (usize, &Value)| {
        let mut job = JobBuilder::new("serviceMonitor", resource, Some(index), secrets);
        job.endpoint(endpoint)?;
        job.discover(role.as_str(), spec);
        job.select("service", &selector);
        let port = port(endpoint);
        match &port {
            Some(PortReference::Name(name)) => job.keep(&[&of_role("port_name")], name),
            Some(PortReference::Target(Value::String(name))) => {
                job.keep(&["__meta_kubernetes_pod_container_port_name"], name);
            }
            Some(PortReference::Number(number) | PortReference::Target(number)) => {
                job.keep(&["__meta_kubernetes_pod_container_port_number"], &number.to_string());
            }
            None => {}
        }
        let behind = [of_role("address_target_kind"), of_role("address_target_name")];
        job.rule(json!({"source_labels": behind, "separator": ";", "regex": "Node;(.*)", "replacement": "${1}", "target_label": "node"}));
        job.rule(json!({"source_labels": behind, "separator": ";", "regex": "Pod;(.*)", "replacement": "${1}", "target_label": "pod"}));
        for (source, target) in [
            ("namespace", "namespace"),
            ("service_name", "service"),
            ("pod_name", "pod"),
            ("pod_container_name", "container"),
        ] {
            job.copy(source, target);
        }
        job.drop_ended(endpoint);
        job.copy_labels("service", &spec["targetLabels"]);
        job.copy_labels("pod", &spec["podTargetLabels"]);
        job.copy("service_name", "job");
        job.copy_label("service", &spec["jobLabel"], "job");
        job.name_endpoint(port.as_ref());
        job.finish(endpoint)
    };
    endpoints(spec, "endpoints")?.iter().enumerate().map(endpoint).collect()
}

/// Translates a `PodMonitor`: one job for each of its endpoints.
pub(super) fn pod_monitor(resource: &ResourceMetadata, secrets: &ReadSecrets) -> anyhow::Result<Vec<Value>> {
    let spec = &resource.spec;
    let selector = selector(&spec["selector"])?;
    let endpoint = |(index, endpoint): (usize, &Value)| {
        let mut job = JobBuilder::new("podMonitor", resource, Some(index), secrets);
        job.endpoint(endpoint)?;
        job.discover("pod", spec);
        job.drop_ended(endpoint);
        job.select("pod", &selector);
        let port = port(endpoint);
        match &port {
            Some(PortReference::Name(name) | PortReference::Target(Value::String(name))) => {
                job.keep(&["__meta_kubernetes_pod_container_port_name"], name);
            }
            Some(PortReference::Number(number) | PortReference::Target(number)) => {
                job.keep(&["__meta_kubernetes_pod_container_port_number"], &number.to_string());
            }
            None => {}
        }
        for (source, target) in
            [("namespace", "namespace"), ("pod_container_name", "container"), ("pod_name", "pod")]
        {
            job.copy(source, target);
        }
        job.copy_labels("pod", &spec["podTargetLabels"]);
        job.set("job", &format!("{}/{}", resource.namespace, resource.name));
        job.copy_label("pod", &spec["jobLabel"], "job");
        job.name_endpoint(port.as_ref());
        job.finish(endpoint)
    };
    endpoints(spec, "podMetricsEndpoints")?.iter().enumerate().map(endpoint).collect()
}

/// Translates a `Probe`: one job, whose targets are probed by its prober.
pub(super) fn probe(resource: &ResourceMetadata, secrets: &ReadSecrets) -> anyhow::Result<Vec<Value>> {
    let spec = &resource.spec;
    let prober = &resource.spec["prober"];
    let Some(url) = prober["url"].as_str().filter(|url| !url.is_empty()) else {
        bail!("prober.url is missing");
    };
    let mut job = JobBuilder::new("probe", resource, None, secrets);
    job.take(spec, &["jobName", "prober", "targets", "module", "params", "interval", "scrapeClass"])?;
    job.take(prober, &["url", "path"])?;
    job.put("metrics_path", json!(prober["path"].as_str().unwrap_or("/probe")));
    job.interval(&spec["interval"]);
    job.put("params", probe_params(spec));
    if let Some(name) = spec["jobName"].as_str().filter(|name| !name.is_empty()) {
        job.set("job", name);
    }
    let fixed = &spec["targets"]["staticConfig"];
    let ingress = &spec["targets"]["ingress"];
    let own = if fixed.is_object() {
        let mut labels = fixed["labels"].as_object().cloned().unwrap_or_default();
        labels.entry("namespace").or_insert_with(|| json!(resource.namespace));
        job.put("static_configs", json!([{"targets": fixed["static"], "labels": labels}]));
        job.rule(json!({"source_labels": ["__address__"], "target_label": "__param_target"}));
        &fixed["relabelingConfigs"]
    } else if ingress.is_object() {
        job.discover("ingress", ingress);
        job.select("ingress", &selector(&ingress["selector"])?);
        let url = ["__meta_kubernetes_ingress_scheme", "__address__", "__meta_kubernetes_ingress_path"];
        job.rule(json!({"source_labels": url, "regex": "(.+);(.+);(.+)", "target_label": "__param_target", "replacement": "${1}://${2}${3}"}));
        job.copy("namespace", "namespace");
        job.copy("ingress_name", "ingress");
        job.rule(json!({"source_labels": ["__address__"], "target_label": "__tmp_ingress_address"}));
        &ingress["relabelingConfigs"]
    } else {
        bail!("targets names neither staticConfig nor ingress");
    };
    job.rule(json!({"source_labels": ["__param_target"], "target_label": "instance"}));
    job.set("__address__", url);
    job.finish(&json!({"relabelings": own})).map(|job| vec![job])
}

/// Translates a `ScrapeConfig`, which is written almost like a job.
pub(super) fn scrape_config(
    resource: &ResourceMetadata,
    secrets: &ReadSecrets,
) -> anyhow::Result<Vec<Value>> {
    let spec = &resource.spec;
    let mut job = JobBuilder::new("scrapeConfig", resource, None, secrets);
    job.take(spec, &["jobName", "relabelings", "scrapeClass"])?;
    if let Some(name) = spec["jobName"].as_str().filter(|name| !name.is_empty()) {
        job.set("job", name);
    }
    job.finish(spec).map(|job| vec![job])
}

/// Returns the parameters of a probe, which are a list; its module is one of them.
fn probe_params(spec: &Value) -> Value {
    let given = spec["params"].as_array().into_iter().flatten();
    let param = |param: &Value| Some((param["name"].as_str()?.to_owned(), param["values"].clone()));
    let mut params: Map<String, Value> = given.filter_map(param).collect();
    if let Some(module) = spec["module"].as_str().filter(|module| !module.is_empty()) {
        params.insert("module".to_owned(), json!([module]));
    }
    Value::Object(params)
}

/// Reference to a port of a pod or service.
enum PortReference {
    Name(String),
    /// A port number in the pod. Only this kind names no endpoint.
    Number(Value),
    /// Name or number in the pod.
    Target(Value),
}

fn port(endpoint: &Value) -> Option<PortReference> {
    let name = endpoint["port"].as_str().filter(|name| !name.is_empty());
    let given = |key: &str| {
        let port = &endpoint[key];
        let is_given =
            port.as_u64().is_some_and(|port| port > 0) || port.as_str().is_some_and(|port| !port.is_empty());
        is_given.then(|| port.clone())
    };
    let name = name.map(|name| PortReference::Name(name.to_owned()));
    name.or_else(|| given("portNumber").map(PortReference::Number))
        .or_else(|| given("targetPort").map(PortReference::Target))
}

/// Returns the endpoints of a monitor, unless their jobs would be too large: each repeats all other settings.
fn endpoints<'a>(spec: &'a Value, key: &str) -> anyhow::Result<&'a [Value]> {
    let items = match &spec[key] {
        Value::Null => return Ok(&[]),
        Value::Array(items) => items,
        _ => bail!("endpoints is not a list"),
    };
    let shared = spec.as_object().into_iter().flatten().filter(|(name, _)| name.as_str() != key);
    let each = BARE_JOB_SIZE + shared.map(|(_, value)| size(value)).sum::<usize>();
    if items.len().saturating_mul(each) > REPEATED_SIZE_MAX {
        bail!(
            "{} endpoints with {each} settings each are more than {REPEATED_SIZE_MAX} settings; \
             use fewer endpoints, target labels or selector terms, or split the monitor",
            items.len()
        );
    }
    Ok(items.as_slice())
}

/// Returns the number of settings in a value; a long text counts as several.
fn size(value: &Value) -> usize {
    let of_text = |text: &str| text.len() / TEXT_BYTES_PER_SETTING;
    let within: usize = match value {
        Value::String(text) => of_text(text),
        Value::Array(items) => items.iter().map(size).sum(),
        Value::Object(keys) => keys.iter().map(|(key, value)| of_text(key) + size(value)).sum(),
        _ => 0,
    };
    1 + within
}

fn selector(value: &Value) -> anyhow::Result<LabelSelector> {
    if value.is_null() {
        return Ok(LabelSelector::default());
    }
    serde_json::from_value(value.clone()).context("selector")
}

/// A job under construction.
struct JobBuilder<'a> {
    resource: &'a ResourceMetadata,
    secrets: &'a ReadSecrets,
    keys: Map<String, Value>,
    rules: Vec<Value>,
}

impl<'a> JobBuilder<'a> {
    fn new(
        kind: &str,
        resource: &'a ResourceMetadata,
        index: Option<usize>,
        secrets: &'a ReadSecrets,
    ) -> Self {
        let mut name = format!("{kind}/{}/{}", resource.namespace, resource.name);
        if let Some(index) = index {
            name.push_str(&format!("/{index}"));
        }
        let keys = Map::from_iter([("job_name".to_owned(), Value::String(name))]);
        let rules = vec![json!({"source_labels": ["job"], "target_label": "__tmp_prometheus_job_name"})];
        Self { resource, secrets, keys, rules }
    }

    fn put(&mut self, key: &str, value: Value) {
        self.keys.insert(key.to_owned(), value);
    }

    /// Copies all keys of a part of the specification, except those in `without`.
    fn take(&mut self, part: &Value, without: &[&str]) -> anyhow::Result<()> {
        let mut part = part.clone();
        if let Some(part) = part.as_object_mut() {
            part.retain(|key, _| !without.contains(&key.as_str()));
        }
        if let Value::Object(keys) = convert(&part, &self.resource.namespace, self.secrets)? {
            self.keys.extend(keys);
        }
        Ok(())
    }

    /// Applies the settings of an endpoint, and those that its resource sets for all endpoints.
    fn endpoint(&mut self, endpoint: &Value) -> anyhow::Result<()> {
        let mut shared = Map::new();
        for key in JOB_KEYS {
            shared.insert(key.to_owned(), self.resource.spec[key].clone());
        }
        self.take(&Value::Object(shared), &[])?;
        self.take(endpoint, &ENDPOINT_KEYS)?;
        self.interval(&endpoint["interval"]);
        if let Some(path) = endpoint["path"].as_str().filter(|path| !path.is_empty()) {
            self.put("metrics_path", json!(path));
        }
        Ok(())
    }

    fn interval(&mut self, interval: &Value) {
        if let Some(interval) = interval.as_str().filter(|interval| !interval.is_empty()) {
            self.put("scrape_interval", json!(interval));
        }
    }

    /// Looks for objects in the namespaces that are selected: any, those named, or the resource's own.
    fn discover(&mut self, role: &str, part: &Value) {
        let selector = &part["namespaceSelector"];
        let mut discovery = Map::from_iter([("role".to_owned(), json!(role))]);
        if selector["any"] != json!(true) {
            let names = selector["matchNames"].as_array().filter(|names| !names.is_empty());
            let names = names.map_or_else(|| json!([self.resource.namespace]), |names| json!(names));
            discovery.insert("namespaces".to_owned(), json!({"names": names}));
        }
        if part["attachMetadata"].is_object() {
            discovery.insert("attach_metadata".to_owned(), part["attachMetadata"].clone());
        }
        self.put("kubernetes_sd_configs", json!([discovery]));
    }

    fn rule(&mut self, rule: Value) {
        self.rules.push(rule);
    }

    fn set(&mut self, label: &str, value: &str) {
        self.rule(json!({"target_label": label, "replacement": value}));
    }

    fn keep(&mut self, labels: &[&str], regex: &str) {
        self.rule(json!({"action": "keep", "source_labels": labels, "regex": regex}));
    }

    fn copy(&mut self, meta: &str, label: &str) {
        self.rule(json!({"source_labels": [format!("__meta_kubernetes_{meta}")], "target_label": label}));
    }

    /// Keeps the objects whose labels a selector selects.
    fn select(&mut self, kind: &str, selector: &LabelSelector) {
        let label = |key: &str| format!("__meta_kubernetes_{kind}_label_{}", sanitized(key));
        let present = |key: &str| format!("__meta_kubernetes_{kind}_labelpresent_{}", sanitized(key));
        for (key, value) in selector.match_labels.iter().flatten() {
            self.keep(&[&label(key), &present(key)], &format!("({value});true"));
        }
        for requirement in selector.match_expressions.iter().flatten() {
            let key = &requirement.key;
            let values = format!("({});true", requirement.values().join("|"));
            let (action, labels, regex) = match requirement.operator {
                LabelOperator::In => ("keep", vec![label(key), present(key)], values),
                LabelOperator::NotIn => ("drop", vec![label(key), present(key)], values),
                LabelOperator::Exists => ("keep", vec![present(key)], "true".to_owned()),
                LabelOperator::DoesNotExist => ("drop", vec![present(key)], "true".to_owned()),
            };
            self.rule(json!({"action": action, "source_labels": labels, "regex": regex}));
        }
    }

    /// Drops pods that have ended, unless the endpoint wants them.
    fn drop_ended(&mut self, endpoint: &Value) {
        if endpoint["filterRunning"] != json!(false) {
            let phase = ["__meta_kubernetes_pod_phase"];
            self.rule(json!({"action": "drop", "source_labels": phase, "regex": "(Failed|Succeeded)"}));
        }
    }

    fn copy_labels(&mut self, kind: &str, names: &Value) {
        for name in names.as_array().into_iter().flatten() {
            self.copy_label(kind, name, &sanitized(name.as_str().unwrap_or_default()));
        }
    }

    /// Copies an object's label where it has it.
    fn copy_label(&mut self, kind: &str, name: &Value, target: &str) {
        let Some(name) = name.as_str().filter(|name| !name.is_empty()) else { return };
        let source = format!("__meta_kubernetes_{kind}_label_{}", sanitized(name));
        self.rule(json!({"source_labels": [source], "target_label": target, "regex": "(.+)", "replacement": "${1}"}));
    }

    fn name_endpoint(&mut self, port: Option<&PortReference>) {
        match port {
            Some(PortReference::Name(name) | PortReference::Target(Value::String(name))) => {
                self.set("endpoint", name)
            }
            Some(PortReference::Target(number)) => self.set("endpoint", &number.to_string()),
            Some(PortReference::Number(_)) | None => {}
        }
    }

    /// Adds the user's own rules after all others.
    fn finish(mut self, part: &Value) -> anyhow::Result<Value> {
        let own = convert(&part["relabelings"], &self.resource.namespace, self.secrets)?;
        self.rules.extend(own.as_array().into_iter().flatten().cloned());
        self.keys.insert("relabel_configs".to_owned(), Value::Array(self.rules));
        Ok(Value::Object(self.keys))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_monitor_whose_endpoints_repeat_too_much_is_refused() {
        let check = |count: usize, labels: Vec<String>| {
            let spec = json!({"endpoints": vec![json!({}); count], "targetLabels": labels});
            endpoints(&spec, "endpoints").map(<[Value]>::len)
        };
        assert_eq!(check(100, vec!["a".to_owned(); 100]).expect("within the limit"), 100);
        assert!(
            check(3000, vec!["a".to_owned(); 3000]).is_err_and(|error| error.to_string().contains("split"))
        );
        assert!(check(100, vec!["a".repeat(100_000)]).is_err());
        assert!(check(3000, Vec::new()).is_err());
    }
}
