//! The sender of a request, with the tenants that it may use for that request.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use http::Extensions;
use memory::TenantMemory;
use model::TenantScope;

use crate::account::TenantAccount;
use crate::tenants::NAMESPACE_LABEL;
use crate::{TABLE_SHARE, TenantLimit, TenantLimits, Tenants};

/// The headers by which clients of Mimir and of Thanos choose tenants.
pub const TENANT_HEADERS: [&str; 2] = ["X-Scope-OrgID", "THANOS-TENANT"];
/// The header on a tenant's request that a querier forwards. A member without an access file refuses it.
pub const NEEDS_ACCESS_FILE: &str = "norn-needs-access-file";

/// The sender of a request. Its scopes are those of the one right that the request needs. Cheap to clone.
#[derive(Clone, Debug)]
pub struct Caller(Option<Arc<KnownCaller>>);

#[derive(Debug)]
pub(crate) struct KnownCaller {
    pub(crate) name: String,
    /// Sorted; empty for a caller of all tenants.
    pub(crate) tenants: Vec<Arc<str>>,
    pub(crate) own: TenantScope,
    /// What the access file says of all tenants; `None` for a caller of all tenants and for a rule.
    pub(crate) file: Option<Arc<Tenants>>,
    pub(crate) readable: TenantScope,
    /// Whether one of the values in `own` is shared.
    pub(crate) shares_series: bool,
    /// What a series without the label gets; `None` with several tenants.
    pub(crate) default_value: Option<String>,
    pub(crate) is_admin: bool,
    pub(crate) is_rule: bool,
    pub(crate) limits: TenantLimits,
    pub(crate) account: Option<Arc<TenantAccount>>,
}

impl KnownCaller {
    pub(crate) fn for_all_tenants(name: String) -> Self {
        Self {
            name,
            tenants: Vec::new(),
            own: TenantScope::All,
            file: None,
            readable: TenantScope::All,
            shares_series: false,
            default_value: None,
            is_admin: false,
            is_rule: false,
            limits: TenantLimits::default(),
            account: None,
        }
    }
}

/// A value that a caller may not write, or a missing one that cannot be filled in. The text is for the sender.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct ForeignValue(String);

impl From<KnownCaller> for Caller {
    fn from(known: KnownCaller) -> Self {
        Self(Some(Arc::new(known)))
    }
}

impl Caller {
    /// Everybody where there is no access file, and Norn's own work.
    pub const UNRESTRICTED: Self = Self(None);

    /// Returns the caller that the server's guard admitted. Only without an access file a request has none.
    pub fn from_request(extensions: &Extensions) -> Self {
        extensions.get().cloned().unwrap_or(Self::UNRESTRICTED)
    }

    /// Returns a user of the web configuration where there is no access file. It may do everything, and has a name for logs.
    pub fn for_web_user(user: &str) -> Self {
        KnownCaller { is_admin: true, ..KnownCaller::for_all_tenants(format!("user {user}")) }.into()
    }

    /// Returns a rule of a tenant as the caller of its query. Of the limits in `tenants` only the range for rules applies: its
    /// dashboards must not cost a tenant an alert.
    pub fn for_rule(tenant: &str, readable: TenantScope, tenants: Option<&Tenants>) -> Self {
        let rule_range_ms = tenants.and_then(|tenants| tenants.limits(tenant).rule_range_ms);
        KnownCaller {
            tenants: vec![tenant.into()],
            own: readable.clone(),
            readable,
            is_rule: true,
            limits: TenantLimits { rule_range_ms, ..TenantLimits::default() },
            account: rule_range_ms.and(tenants).map(|tenants| tenants.accounts.for_tenant(tenant)),
            ..KnownCaller::for_all_tenants("rule".to_owned())
        }
        .into()
    }

    /// Returns the longest time that one of its selectors may read, and the limit that says so.
    pub fn range_limit(&self) -> Option<(u64, TenantLimit)> {
        let known = self.0.as_ref()?;
        if known.is_rule {
            Some((known.limits.rule_range_ms?, TenantLimit::RuleRange))
        } else {
            Some((known.limits.query_range_ms?, TenantLimit::QueryRange))
        }
    }

    /// Returns the value that it gives to what it writes without the label; `None` unless it has exactly one tenant.
    pub fn default_value(&self) -> Option<&str> {
        self.0.as_ref()?.default_value.as_deref()
    }

    /// Returns the name for logs, such as `user grafana`; `None` for [`Caller::UNRESTRICTED`].
    pub fn name(&self) -> Option<&str> {
        self.0.as_ref().map(|known| known.name.as_str())
    }

    /// Returns its tenants, sorted; none if it has all.
    pub fn tenants(&self) -> &[Arc<str>] {
        self.0.as_ref().map_or(&[], |known| &known.tenants)
    }

    /// Returns the tenant that the request counts for: the first by name.
    pub fn tenant(&self) -> Option<&Arc<str>> {
        self.tenants().first()
    }

    /// Returns the values that its tenants own.
    pub fn own(&self) -> &TenantScope {
        self.0.as_ref().map_or(&TenantScope::All, |known| &known.own)
    }

    /// Returns whether the monitors and rules of a namespace are its own.
    pub fn owns_namespace(&self, namespace: &str) -> bool {
        let file = self.0.as_ref().and_then(|known| known.file.as_ref());
        let owner = file.and_then(|file| file.confinement(namespace));
        self.own().contains(|label| match &owner {
            Some(owner) => Some(owner.value.as_str()),
            None => (label == NAMESPACE_LABEL).then_some(namespace),
        })
    }

    /// Returns the series that it may read: its own, and the shared ones.
    pub fn readable(&self) -> &TenantScope {
        self.0.as_ref().map_or(&TenantScope::All, |known| &known.readable)
    }

    /// Returns whether other tenants may read some of its own series; `false` for a caller of all tenants and for a rule.
    pub fn shares_series(&self) -> bool {
        self.0.as_ref().is_some_and(|known| known.shares_series)
    }

    /// Returns whether it may use the routes that need `admin`.
    pub fn is_admin(&self) -> bool {
        self.0.as_ref().is_none_or(|known| known.is_admin)
    }

    /// Returns the limits of [`Caller::tenant`].
    pub fn limits(&self) -> TenantLimits {
        self.0.as_ref().map(|known| known.limits).unwrap_or_default()
    }

    /// Decides about something that is written with this value of the label, `""` for none. Returns the value to give it
    /// instead, if any.
    ///
    /// # Errors
    /// When the value is another tenant's, or is missing and the caller has several tenants.
    pub fn value_to_add(&self, given: &str) -> Result<Option<&str>, ForeignValue> {
        let Some(own) = self.own().limited().filter(|own| !own.values().contains(given)) else {
            return Ok(None);
        };
        let label = own.label();
        let tenants = || self.tenants().join("|");
        match self.default_value() {
            Some(value) if given.is_empty() => Ok(Some(value)),
            None if given.is_empty() => Err(ForeignValue(format!(
                "the label {label} is missing: set it, or choose one of the tenants {} with {}",
                tenants(),
                TENANT_HEADERS[0]
            ))),
            _ => Err(ForeignValue(format!(
                "{label}={given:?} is not a value of tenant {}: see tenants in norn.access_file",
                tenants()
            ))),
        }
    }

    /// Applies [`Caller::value_to_add`] to the labels of an alert or of a pushed group.
    ///
    /// # Errors
    /// As that does.
    pub fn label(&self, labels: &mut BTreeMap<String, String>) -> Result<(), ForeignValue> {
        if let Some(own) = self.own().limited()
            && let Some(value) = self.value_to_add(labels.get(own.label()).map_or("", String::as_str))?
        {
            labels.insert(own.label().to_owned(), value.to_owned());
        }
        Ok(())
    }

    /// Takes pushed samples from the tenant's rates; returns the message for the sender if one is used up.
    pub fn exceeds_rate(&self, samples: impl Fn() -> u64) -> Option<String> {
        self.exceeds_process_rate(&samples).or_else(|| {
            let per_second = self.limits().cluster_samples_per_second?;
            self.account()?.exceeds_cluster_rate(samples(), per_second)
        })
    }

    fn exceeds_process_rate(&self, samples: impl Fn() -> u64) -> Option<String> {
        let per_second = self.limits().samples_per_second?;
        let tenant = self.tenant()?;
        (!self.account()?.admits(samples(), per_second)).then(|| {
            let message = format!(
                "tenant {tenant:?} sends more than the {per_second} samples a second that its limit samples_per_second in \
                 norn.access_file allows: send again later, or raise the limit"
            );
            self.count_refusal(TenantLimit::SamplesPerSecond, &message);
            message
        })
    }

    /// Returns the message for the sender if the tenant would hold more than its share of a table of `capacity` entries.
    pub fn exceeds_share(&self, table: &'static str, entries: usize, capacity: usize) -> Option<String> {
        let share = capacity / TABLE_SHARE * self.tenants().len();
        let tenant = self.tenant().filter(|_| entries > share)?;
        let message = format!(
            "tenant {tenant:?} is at its limit {table}: {share}, a tenth of what the cluster keeps. No setting raises it: remove some"
        );
        self.count_refusal(TenantLimit::Table(table), &message);
        Some(message)
    }

    /// Returns the memory that the tenant's queries share, if it is limited.
    pub fn memory(&self) -> Option<TenantMemory> {
        Some(TenantMemory {
            bytes_max: self.limits().query_memory_bytes?,
            tenant: Arc::clone(self.tenant()?),
            used: Arc::clone(&self.account()?.memory_used),
        })
    }

    /// Counts samples that were stored.
    pub fn count_written(&self, samples: u64) {
        if let Some(account) = self.account() {
            account.written.inc_by(samples);
        }
    }

    /// Counts a query that has ended, unless it is a rule's.
    pub fn count_query(&self, samples_read: u64, ran: Duration) {
        if let Some(account) = self.account().filter(|_| self.0.as_ref().is_some_and(|known| !known.is_rule))
        {
            account.read.inc_by(samples_read);
            account.query_seconds.inc_by(ran.as_secs_f64());
        }
    }

    /// Counts and logs a request that a limit refused with this message.
    pub fn count_refusal(&self, limit: TenantLimit, message: &str) {
        if let Some(account) = self.account() {
            account.count_refusal(limit, message);
        }
    }

    fn account(&self) -> Option<&TenantAccount> {
        self.0.as_ref()?.account.as_deref()
    }
}
