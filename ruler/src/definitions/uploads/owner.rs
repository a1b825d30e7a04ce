//! Decides which uploaded groups are a caller's. Pure.
//!
//! A tenant's group is stored under one value of the tenants' label, and belongs to whoever owns that value now, as series do. So no
//! change of the access file makes a group read other series.

use std::sync::Arc;

use access::{Caller, TENANT_HEADERS};
use cluster::{RuleNamespace, UploadedGroup, UploadedRules};
use http::HeaderMap;

use super::store::UploadError;

/// Checks that a request is about the platform or about one tenant.
pub(super) fn check_tenant(caller: &Caller, headers: &HeaderMap) -> Result<(), UploadError> {
    if caller.tenants().len() > 1 {
        return Err(UploadError::Invalid(format!(
            "rule groups belong to one tenant: choose one of {} with {}",
            caller.tenants().join(", "),
            TENANT_HEADERS[0]
        )));
    }
    // Below level 11 nothing else keeps a second tenant out, whose sync would delete the groups of the first.
    if caller.name().is_none() && !access::list_named_tenants(headers).is_empty() {
        let message = "without norn.access_file there are no tenants: name none, or the tenant anonymous, or add that file";
        return Err(UploadError::Invalid(message.to_owned()));
    }
    Ok(())
}

/// Returns the caller's groups, of one namespace or of all, ordered by namespace and name.
pub(super) fn find_groups(
    rules: &UploadedRules,
    caller: &Caller,
    namespace: Option<&str>,
) -> Vec<Arc<UploadedGroup>> {
    let values: Vec<Option<String>> = match caller.own().limited() {
        Some(own) => own.values().iter().cloned().map(Some).collect(),
        None => vec![None],
    };
    let mut groups = Vec::new();
    for tenant in values {
        groups.extend_from_slice(match namespace {
            Some(name) => rules.namespace_groups(&RuleNamespace { tenant, name: name.to_owned() }),
            None => rules.tenant_groups(tenant.as_deref()),
        });
    }
    groups.sort_by(|a, b| (&a.namespace.name, &a.name).cmp(&(&b.namespace.name, &b.name)));
    groups
}

/// Returns where a group is stored. A namespace keeps its value; a new one gets the tenant's only value, or the first that it names.
pub(super) fn place_group(
    rules: &UploadedRules,
    caller: &Caller,
    namespace: &str,
    group: &str,
) -> Result<RuleNamespace, UploadError> {
    let name = namespace.to_owned();
    let Some(own) = caller.own().limited() else { return Ok(RuleNamespace { tenant: None, name }) };
    let stored = find_groups(rules, caller, Some(namespace));
    if let Some(stored) = stored.iter().find(|stored| stored.name == group).or(stored.first()) {
        return Ok(stored.namespace.clone());
    }
    let first = caller.default_value().unwrap_or_default();
    let named = namespace.split('/').find(|part| own.values().contains(*part));
    match named.or((own.values().len() == 1).then_some(first)) {
        Some(value) => Ok(RuleNamespace { tenant: Some(value.to_owned()), name }),
        // Choosing a value for the sender would silently leave out the series of the others.
        None => Err(UploadError::Invalid(format!(
            "this tenant has several values of the label {}, and a group reads one of them: name it in the namespace, as in {first} or {first}/{namespace}",
            own.label()
        ))),
    }
}

/// Returns how many rules the tenant's limit leaves for the value of a namespace.
pub(super) fn count_allowed_rules(
    rules: &UploadedRules,
    caller: &Caller,
    namespace: &RuleNamespace,
) -> Option<usize> {
    let rules_max = caller.limits().rules?;
    let others =
        caller.own().limited()?.values().iter().filter(|value| Some(*value) != namespace.tenant.as_ref());
    let used = others.flat_map(|value| rules.tenant_groups(Some(value))).map(|group| group.rules).sum();
    Some(rules_max.saturating_sub(used))
}
