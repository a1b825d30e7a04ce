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
        found
            .active
            .retain(|target| caller.own().contains(|label| target.labels.get(label).map(String::as_str)));
        found.unlisted_dropped.clear();
    }
    Ok(found)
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
    // The cause of an alarm may name any tenant's series or rules.
    found.alarms.clear();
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

/// Takes out of a rule what is another's; returns whether it is shown.
fn keep_own(rule: &mut Rule, caller: &Caller, wanted: AlertList) -> bool {
    let own = caller.own();
    let is_own = own.contains(|label| rule.labels.get(label).map(String::as_str));
    if !is_own {
        // An error or a warning may name any series, and a missing metric tells of all tenants.
        rule.last_error.clear();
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
