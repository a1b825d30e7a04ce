//! Applies the limits of tenants to their monitors and rules.
//!
//! An interval that is too short is raised, since refusing it would cost alerts. A `PrometheusRule` beyond the number of rules is
//! left out; older resources come first, so a new one never displaces those that work.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use access::{NamespaceOwner, TenantLimit};
use config::JobTenant;
use discovery::ScrapeConfig;
use model::time::{format_duration_ms, parse_duration_ms};
use serde_json::Value;

use super::ResourceKey;
use super::resources::ResourceMetadata;

/// What a resource takes of its tenant's limits.
pub(super) struct TenantUse {
    owner: NamespaceOwner,
    created: String,
    rules: usize,
    raised: Option<LimitNotice>,
}

/// Tells a team that a limit has changed or refused its resource.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct LimitNotice {
    pub(super) tenant: String,
    pub(super) limit: TenantLimit,
    pub(super) message: String,
}

impl TenantUse {
    /// Gives the jobs of a monitor their tenant, and raises their intervals.
    pub(super) fn from_jobs(
        owner: NamespaceOwner,
        resource: &ResourceMetadata,
        jobs: &mut [Arc<ScrapeConfig>],
    ) -> Self {
        let interval_ms_min = owner.limits.scrape_interval_ms_min.unwrap_or(0);
        let mut raised = None;
        for job in jobs.iter_mut().map(Arc::make_mut) {
            job.tenant = Some(JobTenant { name: owner.tenant.clone(), interval_ms_min });
            if job.scrape_interval_ms < interval_ms_min {
                raised = Some(raised_interval(
                    &owner,
                    TenantLimit::MinScrapeInterval,
                    job.scrape_interval_ms,
                    interval_ms_min,
                ));
                job.scrape_interval_ms = interval_ms_min;
            }
        }
        Self { owner, created: resource.created.clone(), rules: 0, raised }
    }

    /// Counts the rules of a resource. The ruler raises their intervals, since it knows the default.
    pub(super) fn from_rules(owner: NamespaceOwner, resource: &ResourceMetadata, groups: &Value) -> Self {
        let interval_ms_min = owner.limits.rule_interval_ms_min.unwrap_or(0);
        let mut rules = 0;
        let mut raised = None;
        for group in groups.as_array().into_iter().flatten() {
            rules += group["rules"].as_array().map_or(0, Vec::len);
            let interval_ms = group["interval"].as_str().and_then(|text| parse_duration_ms(text).ok());
            if let Some(interval_ms) = interval_ms.filter(|ms| (1..interval_ms_min).contains(ms)) {
                raised =
                    Some(raised_interval(&owner, TenantLimit::MinRuleInterval, interval_ms, interval_ms_min));
            }
        }
        Self { owner, created: resource.created.clone(), rules, raised }
    }
}

fn raised_interval(owner: &NamespaceOwner, limit: TenantLimit, from_ms: u64, to_ms: u64) -> LimitNotice {
    let message = format!(
        "the interval {} is raised to the {} of the limit {} of tenant {:?} in norn.access_file",
        format_duration_ms(from_ms),
        format_duration_ms(to_ms),
        limit.as_str(),
        owner.tenant
    );
    LimitNotice { tenant: owner.tenant.clone(), limit, message }
}

/// Returns the notices for all resources of tenants. Those of [`TenantLimit::Rules`] are for resources that must be left out.
pub(super) fn notices(mut uses: Vec<(ResourceKey, TenantUse)>) -> BTreeMap<ResourceKey, LimitNotice> {
    uses.sort_by(|a, b| (&a.1.created, &a.0).cmp(&(&b.1.created, &b.0)));
    let mut rules_by_tenant: HashMap<String, usize> = HashMap::new();
    let mut notices = BTreeMap::new();
    for (key, TenantUse { owner, rules, raised, .. }) in uses {
        let accepted = rules_by_tenant.entry(owner.tenant.clone()).or_default();
        if let Some(rules_max) = owner.limits.rules.filter(|rules_max| *accepted + rules > *rules_max) {
            let message = format!(
                "with its {rules} rules, tenant {:?} would have more than the {rules_max} that its limit rules in \
                 norn.access_file allows: remove some, or raise the limit",
                owner.tenant
            );
            notices.insert(key, LimitNotice { tenant: owner.tenant, limit: TenantLimit::Rules, message });
        } else {
            *accepted += rules;
            notices.extend(raised.map(|notice| (key, notice)));
        }
    }
    notices
}
