//! Shows a caller only its own targets and rules. Shared values do not count here.

use access::Caller;
use model::Matcher;
use storage::StorageError;

use super::{
    AlertList, Rule, RuleGroups, RuleKind, RulesSource, TargetFilter, Targets, TargetsMetadata, TargetsSource,
};

/// Returns the caller's targets of the named clusters. Dropped targets have no owner.
///
/// # Errors
/// As [`TargetsSource::targets`].
pub async fn own_targets(
    source: &dyn TargetsSource,
    caller: &Caller,
    mut filter: TargetFilter,
    clusters: &[String],
) -> Result<Targets, StorageError> {
    if caller.own().limited().is_some() {
        filter.dropped_max = Some(0);
    }
    let mut found = source.targets(&filter, clusters).await?;
    found.apply(&filter);
    if caller.own().limited().is_some() {
        found.active.retain(|target| {
            caller.own().contains(|label| Some(target.labels.get(label)).filter(|value| !value.is_empty()))
        });
        // Its own monitors stay, so that one without targets shows.
        found.unlisted_dropped.retain(|pool, _| is_own_monitor(pool, caller));
        found.pool_errors.retain(|pool, _| is_own_monitor(pool, caller));
        found.unlisted_dropped.values_mut().for_each(|count| *count = 0);
    }
    Ok(found)
}

/// Returns whether a job, such as `serviceMonitor/shop/web/0`, is that of a resource in a namespace of the caller.
fn is_own_monitor(pool: &str, caller: &Caller) -> bool {
    let mut parts = pool.split('/');
    let is_monitor = matches!(parts.next(), Some("serviceMonitor" | "podMonitor" | "probe" | "scrapeConfig"));
    is_monitor && parts.next().is_some_and(|namespace| caller.owns_namespace(namespace))
}

/// Returns the metadata of the caller's targets, as [`TargetsSource::metadata`] does of all.
pub(crate) async fn own_metadata(
    source: &dyn TargetsSource,
    caller: &Caller,
    family: &str,
    mut matchers: Vec<Matcher>,
    limit: Option<usize>,
) -> Result<TargetsMetadata, StorageError> {
    caller.own().restrict(&mut matchers);
    source.metadata(family, &matchers, limit).await
}

/// Returns the rules that set a value of the caller, and others as far as they have its alerts.
///
/// # Errors
/// As [`RulesSource::groups`].
pub async fn own_rules(
    source: &dyn RulesSource,
    caller: &Caller,
    wanted: AlertList,
    clusters: &[String],
) -> Result<RuleGroups, StorageError> {
    if caller.own().limited().is_none() {
        return source.groups(wanted, clusters).await;
    }
    let mut found = source.groups(AlertList::Listed, clusters).await?;
    for group in &mut found.alarms {
        group.rules.retain(|alarm| is_about_own_resource(alarm, caller));
    }
    found.alarms.retain(|group| !group.rules.is_empty());
    for group in &mut found.groups {
        group.rules.retain_mut(|rule| keep_own(rule, caller, wanted));
        // A reason may name any series.
        for missing in &mut group.missing_results {
            missing.reason = "the ruler's log has the reason".to_owned();
        }
    }
    found.groups.retain(|group| !group.rules.is_empty());
    Ok(found)
}

/// Returns whether an alarm is about a rejected resource of the caller. The cause of another may name any tenant's series or rules.
fn is_about_own_resource(alarm: &Rule, caller: &Caller) -> bool {
    let RuleKind::Alerting { alerts: Some(alerts), .. } = &alarm.kind else { return false };
    let [alert] = alerts.as_slice() else { return false };
    !alert.labels.get("resource").is_empty() && caller.own().contains(|label| Some(alert.labels.get(label)))
}

/// Takes out of a rule what is another's; returns whether it is shown.
fn keep_own(rule: &mut Rule, caller: &Caller, wanted: AlertList) -> bool {
    let own = caller.own();
    let is_own = own.contains(|label| rule.labels.get(label).map(String::as_str));
    if !is_own {
        // An error or a warning may name any series, and a missing metric tells of all tenants.
        rule.last_error.clear();
        if !rule.template_error.is_empty() {
            rule.template_error = "a template fails; the reason is not shown to tenants".to_owned();
        }
        rule.blind_spots.warnings.clear();
        rule.blind_spots.missing_metrics.clear();
    }
    let RuleKind::Alerting { state, alerts, .. } = &mut rule.kind else { return is_own };
    let mut kept = alerts.take().unwrap_or_default();
    kept.retain(|alert| own.contains(|label| Some(alert.labels.get(label))));
    let has_alerts = !kept.is_empty();
    rule.held_alerts = super::HeldAlerts::from_alerts(&kept);
    if !is_own {
        *state =
            if kept.iter().any(|alert| alert.state == "firing") { "firing" } else { "pending" }.to_owned();
    }
    *alerts = (wanted != AlertList::LeftOut).then_some(kept);
    is_own || has_alerts
}

#[cfg(test)]
mod tests {
    use model::{LabelSet, TenantScope, TimestampMs};

    use super::*;
    use crate::sources::ActiveAlert;

    fn make_caller(label: &str) -> Caller {
        let scope = TenantScope::from_values(label, ["shop".to_owned()].into()).expect("one value");
        Caller::for_rule("shop", scope, None)
    }

    #[test]
    fn a_tenant_sees_only_the_alarms_about_its_resources() {
        for (label, labels, is_shown) in [
            ("namespace", &[("resource", "Probe"), ("namespace", "shop")][..], true),
            ("namespace", &[("resource", "Probe"), ("namespace", "bank")], false),
            ("team", &[("resource", "Probe"), ("namespace", "bank"), ("team", "shop")], true),
            ("team", &[("resource", "Probe"), ("namespace", "shop")], false),
            // Every alarm of another cluster has that cluster's external labels.
            ("cluster", &[("cluster", "shop")], false),
        ] {
            let alert = ActiveAlert {
                hold: None,
                labels: LabelSet::from_pairs(labels.iter().copied()),
                annotations: Default::default(),
                state: "firing",
                active_at_ms: TimestampMs(0),
                kept_since_ms: None,
                value: 1.0,
            };
            let kind = RuleKind::Alerting {
                state: "firing".to_owned(),
                for_seconds: 0.0,
                keep_firing_for_seconds: 0.0,
                annotations: Default::default(),
                alerts: Some(vec![alert]),
            };
            let alarm = Rule { kind, ..Rule::default() };
            assert_eq!(is_about_own_resource(&alarm, &make_caller(label)), is_shown, "{label}: {labels:?}");
        }
    }

    #[test]
    fn a_tenant_learns_that_a_template_of_the_platform_fails_but_not_why() {
        let mut rule = Rule { template_error: "summary: bank".to_owned(), ..Rule::default() };
        keep_own(&mut rule, &make_caller("namespace"), AlertList::Listed);
        assert_eq!(rule.template_error, "a template fails; the reason is not shown to tenants");
    }

    #[test]
    fn a_tenant_sees_only_the_empty_jobs_of_its_namespaces() {
        for (label, pool, is_shown) in [
            ("namespace", "serviceMonitor/shop/web/0", true),
            ("namespace", "serviceMonitor/bank/shop/0", false),
            ("namespace", "other/shop", false),
            ("team", "serviceMonitor/shop/web/0", false),
        ] {
            assert_eq!(is_own_monitor(pool, &make_caller(label)), is_shown, "{label}: {pool}");
        }
    }
}
