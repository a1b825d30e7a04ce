//! Which tenant owns which values of the label, and which Kubernetes namespaces; and the limits of their monitors and rules.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Duration;

use model::TenantScope;
use tokio::sync::watch;

use crate::account::TenantAccounts;
use crate::{TenantLimit, TenantLimits};

/// The longest name of a tenant, as in Mimir.
const NAME_BYTES_MAX: usize = 150;
/// The label that Kubernetes's conventions give a namespace.
pub(crate) const NAMESPACE_LABEL: &str = "namespace";

/// The value that keeps Norn's own metrics from being shared. No tenant can own it.
pub const PLATFORM_VALUE: &str = "<platform>";

/// The tenants of `norn.access_file`, now and after each change; `None` without that file.
pub type FollowedTenants = Option<watch::Receiver<Arc<Tenants>>>;

/// The tenants of an access file. One that it does not list owns its name, unless a listed one does.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Tenants {
    pub(crate) label: String,
    /// Values that all readers see.
    pub(crate) shared: BTreeSet<String>,
    pub(crate) platform_namespaces: BTreeSet<String>,
    pub(crate) listed: HashMap<String, ListedTenant>,
    /// The listed tenant of each value.
    pub(crate) owners: HashMap<String, String>,
    pub(crate) default_limits: TenantLimits,
    /// Those of this process; they outlive reloads of the file.
    pub(crate) accounts: Arc<TenantAccounts>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ListedTenant {
    /// At least one; the first is given to what is written without the label.
    pub(crate) values: Vec<String>,
    pub(crate) limits: TenantLimits,
}

/// What the monitors and rules of a namespace are confined to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NamespaceOwner {
    /// The tenant's name.
    pub tenant: String,
    /// The label that tenants own.
    pub label: String,
    /// The value that all results get.
    pub value: String,
    /// What rules read: that value, and the shared ones.
    pub readable: TenantScope,
    /// The limits of the tenant.
    pub limits: TenantLimits,
}

impl Tenants {
    /// Returns the label that tenants own.
    pub fn label(&self) -> &str {
        &self.label
    }

    /// Returns the values of a tenant; none if its name is a value of another.
    pub(crate) fn values(&self, tenant: &str) -> Vec<String> {
        match self.listed.get(tenant) {
            Some(listed) => listed.values.clone(),
            None if self.owners.contains_key(tenant) => Vec::new(),
            None => vec![tenant.to_owned()],
        }
    }

    /// Returns the limits of a tenant, listed or not.
    pub fn limits(&self, tenant: &str) -> TenantLimits {
        self.listed.get(tenant).map_or(self.default_limits, |listed| listed.limits)
    }

    /// Returns whether every tenant reads the series without the label.
    pub fn shares_unlabeled_series(&self) -> bool {
        self.shared.contains("")
    }

    /// Takes scraped or recorded samples from a tenant's rate for the cluster; returns the message for the team if it is used up.
    pub fn exceeds_cluster_rate(&self, tenant: &str, samples: u64) -> Option<String> {
        let per_second = self.limits(tenant).cluster_samples_per_second?;
        self.accounts.for_tenant(tenant).exceeds_cluster_rate(samples, per_second)
    }

    /// Counts and logs a resource that a limit refused or changed.
    pub fn count_refusal(&self, tenant: &str, limit: TenantLimit, message: &str) {
        self.accounts.for_tenant(tenant).count_refusal(limit, message);
    }

    /// Returns the samples a second that tenants with a rate for the cluster offer to this process, given the time since the last
    /// call. `of_others` returns what each other process has reported of a tenant.
    pub fn share_rates(
        &self,
        elapsed: Duration,
        of_others: impl Fn(&str) -> Vec<u64>,
    ) -> BTreeMap<String, u64> {
        let mut demands = BTreeMap::new();
        for account in self.accounts.all() {
            let Some(per_second) = self.limits(&account.name).cluster_samples_per_second else { continue };
            let mut rate = account.cluster_rate.lock();
            rate.set_others(of_others(&account.name));
            let demand = rate.measure(elapsed, per_second);
            if demand > 0 {
                demands.insert(account.name.clone(), demand);
            }
        }
        demands
    }

    /// Returns the name of the tenant that a value belongs to; `None` if nobody can own it.
    pub fn owner<'a>(&'a self, value: &'a str) -> Option<&'a str> {
        let unlisted = || Some(value).filter(|name| is_tenant_name(name) && !self.listed.contains_key(*name));
        self.owners.get(value).map(String::as_str).or_else(unlisted)
    }

    /// Returns the tenant of an alert with this value of the label, `""` for none; `None` if the alert is the platform's.
    pub fn alert_owner<'a>(&'a self, value: &'a str) -> Option<&'a str> {
        let is_platform_namespace = self.label == NAMESPACE_LABEL && self.platform_namespaces.contains(value);
        if value.is_empty() || value == PLATFORM_VALUE || is_platform_namespace {
            return None;
        }
        // The rules of a namespace can give alerts a value that no tenant owns.
        Some(self.owner(value).unwrap_or(value))
    }

    /// Returns the tenant of a namespace: the owner of that value, or with another label also the tenant of that name.
    pub(crate) fn for_namespace<'a>(&'a self, namespace: &'a str) -> Option<&'a str> {
        self.owner(namespace).or((self.label != NAMESPACE_LABEL).then_some(namespace))
    }

    /// Returns what a namespace's resources are confined to; `None` for a namespace of the platform.
    pub fn confinement(&self, namespace: &str) -> Option<NamespaceOwner> {
        if self.platform_namespaces.contains(namespace) {
            return None;
        }
        let tenant = self.for_namespace(namespace);
        let values = tenant.map(|tenant| self.values(tenant)).unwrap_or_default();
        let value = values.iter().find(|value| *value == namespace).or(values.first());
        Some(self.confine(tenant.unwrap_or(namespace), value.map_or(namespace, String::as_str)))
    }

    /// Returns what uploaded rules are confined to: their value of the label, with the limits of the tenant that owns it now.
    pub fn confine_upload(&self, value: &str) -> NamespaceOwner {
        self.confine(self.owner(value).unwrap_or(value), value)
    }

    fn confine(&self, tenant: &str, value: &str) -> NamespaceOwner {
        let readable = self.shared.iter().cloned().chain([value.to_owned()]).collect();
        NamespaceOwner {
            tenant: tenant.to_owned(),
            limits: self.limits(tenant),
            label: self.label.clone(),
            value: value.to_owned(),
            readable: TenantScope::from_values(&self.label, readable)
                .expect("the file's check limits the shared values"),
        }
    }
}

/// Returns the label whose values are the teams of usage: that of `norn.limits` unless it is empty, else the tenants', else `namespace`.
pub fn choose_team_label(limited_label: &str, tenants: &crate::FollowedTenants) -> String {
    match tenants {
        _ if !limited_label.is_empty() => limited_label.to_owned(),
        Some(tenants) => tenants.borrow().label.clone(),
        None => NAMESPACE_LABEL.to_owned(),
    }
}

/// Returns whether a text can name a tenant: in a header, a label and a log line as it is. The characters are Mimir's.
pub(crate) fn is_tenant_name(name: &str) -> bool {
    (1..=NAME_BYTES_MAX).contains(&name.len())
        && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"!-_.*'()".contains(&byte))
}

/// What [`is_tenant_name`] accepts, for messages.
pub(crate) const NAME_RULE: &str = "expected up to 150 letters, digits and !-_.*'()";

#[cfg(test)]
mod tests {
    use crate::file::tests::policy;

    #[test]
    fn only_alerts_without_the_label_or_from_its_namespaces_are_the_platforms() {
        for (label, value, expected) in [
            ("namespace", "", None),
            ("namespace", "monitoring", None),
            ("namespace", "pay-dev", Some("payments")),
            ("namespace", "payments", Some("payments")),
            ("namespace", "no name", Some("no name")),
            ("tenant_id", "monitoring", Some("monitoring")),
        ] {
            let text = format!(
                "{{label: {label}, platform_namespaces: [monitoring], tenants: {{payments: {{values: [pay, pay-dev]}}}}, \
                 grants: [{{user: a, tenants: all, may: [read]}}]}}"
            );
            let tenants = policy(&text).expect("a valid file").tenants;
            assert_eq!(tenants.alert_owner(value), expected, "{label} {value}");
        }
    }

    #[test]
    fn an_upload_is_confined_even_in_a_namespace_of_the_platform() {
        let text = "{platform_namespaces: [monitoring], tenants: {payments: {values: [pay, pay-dev]}}, \
                    grants: [{user: a, tenants: all, may: [rules]}]}";
        let tenants = policy(text).expect("a valid file").tenants;
        for (value, tenant) in [("pay-dev", "payments"), ("shop", "shop"), ("monitoring", "monitoring")] {
            let owner = tenants.confine_upload(value);
            assert_eq!((owner.value.as_str(), owner.tenant.as_str()), (value, tenant));
        }
    }

    #[test]
    fn a_namespace_is_confined_to_a_value_of_its_tenant() {
        for (label, namespace, expected) in [
            ("namespace", "monitoring", None),
            ("namespace", "pay-dev", Some(("payments", "pay-dev"))),
            ("namespace", "shop", Some(("shop", "shop"))),
            ("namespace", "payments", Some(("payments", "payments"))),
            ("tenant_id", "payments", Some(("payments", "pay"))),
            ("tenant_id", "shop", Some(("shop", "shop"))),
        ] {
            let text = format!(
                "{{label: {label}, platform_namespaces: [monitoring], tenants: {{payments: {{values: [pay, pay-dev]}}}}, \
                 grants: [{{user: a, tenants: all, may: [read]}}]}}"
            );
            let owner = policy(&text).expect("a valid file").tenants.confinement(namespace);
            let found = owner.as_ref().map(|owner| (owner.tenant.as_str(), owner.value.as_str()));
            assert_eq!(found, expected, "{label} {namespace}");
        }
    }
}
