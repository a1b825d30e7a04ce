//! Confines the monitors and rules of a tenant's namespace to that tenant, as `norn.access_file` has it.

use access::NamespaceOwner;
use serde_json::{Value, json};

use super::enforce::{label_results, label_samples};

/// Labels all samples, and discovers only in the namespace. Returns a warning if the resource asked for others.
pub(super) fn jobs(owner: &NamespaceOwner, namespace: &str, jobs: &mut [Value]) -> Option<String> {
    label_samples(jobs, &owner.label, &owner.value);
    let own = json!({"names": [namespace]});
    let mut is_narrowed = false;
    let discoveries =
        jobs.iter_mut().filter_map(|job| job.get_mut("kubernetes_sd_configs")?.as_array_mut()).flatten();
    for discovery in discoveries.filter(|discovery| discovery.is_object()) {
        is_narrowed |= std::mem::replace(&mut discovery["namespaces"], own.clone()) != own;
    }
    is_narrowed.then(|| format!("only targets in {namespace} are found, since it is not among platform_namespaces of norn.access_file"))
}

/// Labels all results. The ruler restricts what the rules read.
pub(super) fn rules(owner: &NamespaceOwner, groups: &mut Value) {
    label_results(groups, &owner.label, &owner.value);
}
