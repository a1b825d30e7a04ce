//! `/api/v2/alerts/plan`, which Alertmanager does not have: reports for each alert whether its receiver was notified, why not,
//! and when the next notification is due.
//!
//! Only the replica that notifies knows which receivers did not accept a message, and which templates failed. A tenant sees every
//! failure of a group that has one of its alerts, but no text that may quote another tenant's alert.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use access::Caller;
use alertmanager::{AlertGroup, AlertStatus, GroupedAlert, LastSteps, NotificationPlan, plan};
use alertmanager_state::{AlertFingerprint, LogKey};
use axum::extract::{Query, State};
use axum::response::Response;
use serde_json::{Value, json};
use storage::ReaderClass;

use super::error::ApiError;
use super::listing::{AlertLimit, ListWriter, respond_in_parts};
use super::ownership::{ApiCaller, owns_alert};
use super::query::QueryParameters;
use super::{AlertmanagerApi, time};
use crate::attempts::DeliveryFailure;
use crate::queues::{DeliveryReport, IntegrationKey};
use crate::snapshot::NotifierSnapshot;

/// The key of a group, and its receiver.
type GroupName<'a> = (&'a str, &'a str);

/// Replaces the text of an error.
const HIDDEN: &str = "the reason is hidden, since it may quote another tenant's alert: ask an administrator";

pub(super) async fn show(
    State(api): State<Arc<AlertmanagerApi>>,
    ApiCaller(caller): ApiCaller,
    Query(parameters): Query<QueryParameters>,
) -> Result<Response, ApiError> {
    let limit = AlertLimit::read(&parameters)?;
    let report = Arc::clone(&api.failures.borrow());
    api.list(move |api| {
        let reservation = api.reserve_for_alerts(ReaderClass::Dashboard, 0)?;
        let (snapshot, silences) = api.snapshot();
        let plan = snapshot.look(&silences, &LastSteps::default(), plan);
        respond_in_parts(reservation, |json| async move {
            write_plan(json, &snapshot, &plan, &report, &caller, limit).await
        })
    })
    .await
}

async fn write_plan(
    mut json: ListWriter,
    snapshot: &NotifierSnapshot,
    plan: &NotificationPlan,
    report: &DeliveryReport,
    caller: &Caller,
    mut limit: AlertLimit,
) -> Vec<u8> {
    let mut is_listed = Vec::with_capacity(snapshot.alerts.len());
    for alert in &snapshot.alerts {
        is_listed.push(owns_alert(caller, alert) && !alert.is_resolved(snapshot.now) && limit.admit(alert));
    }
    let is_own = |grouped: &GroupedAlert| owns_alert(caller, &snapshot.alerts[grouped.alert]);
    let mut groups = Vec::new();
    let mut shared = HashSet::new();
    for group in &plan.groups {
        // An error may quote any alert of its group.
        if !group.alerts.iter().all(is_own) {
            shared.insert((group.key.as_str(), snapshot.receiver_of(group.route)));
        }
        if caller.tenant().is_none() || group.alerts.iter().any(is_own) {
            groups.push(group);
        }
    }
    let failures = failures(plan, report, &shared, caller);
    let template_errors = template_errors(report, &shared);
    json.raw("{\"groups\":[");
    for (position, group) in groups.into_iter().enumerate() {
        let receiver = snapshot.receiver_of(group.route);
        let key = (group.key.as_str(), receiver);
        json.begin_element(position).await;
        json.raw("{\"alerts\":");
        write_statuses(&mut json, snapshot, group, &is_listed).await;
        json.end_object(&json!({
            "key": group.key,
            "receiver": receiver,
            "failures": failures.get(&key).cloned().unwrap_or_default(),
            "templateErrors": template_errors.get(&key).cloned().unwrap_or_default(),
            "mutedBy": group.muted_by,
            "outsideActiveTimes": group.is_outside_active_times,
            "lastLookAt": group.flushed_at.map(time),
            "nextLookAt": time(group.next_flush),
        }));
    }
    json.raw("]");
    let omitted = limit.into_omitted();
    json.end_object(&if omitted.is_empty() { json!({}) } else { json!({ "omittedAlerts": omitted }) });
    json.finish()
}

/// Writes what became of the alerts of a group. `is_listed` has an entry for each alert of the snapshot.
async fn write_statuses(
    json: &mut ListWriter,
    snapshot: &NotifierSnapshot,
    group: &AlertGroup,
    is_listed: &[bool],
) {
    let alerts: Vec<&GroupedAlert> = group.alerts.iter().filter(|grouped| is_listed[grouped.alert]).collect();
    json.raw("[");
    for (position, grouped) in alerts.into_iter().enumerate() {
        json.begin_element(position).await;
        let mut displayed = status(&grouped.status);
        let fingerprint = AlertFingerprint::from_labels(&snapshot.alerts[grouped.alert].labels);
        displayed["fingerprint"] = json!(fingerprint.to_string());
        json.serialize(&displayed);
    }
    json.raw("]");
}

/// Returns the failed notifications by group, and those that wait behind a failure. `shared` has the groups with alerts that
/// the caller does not own.
fn failures<'a>(
    plan: &'a NotificationPlan,
    report: &'a DeliveryReport,
    shared: &HashSet<GroupName<'a>>,
    caller: &Caller,
) -> HashMap<GroupName<'a>, Vec<Value>> {
    let mut by_group: HashMap<GroupName<'a>, Vec<Value>> = HashMap::new();
    let mut add = |key, reason: &str, failure: &DeliveryFailure| {
        let again_at = failure.again_at.map(time);
        let displayed = json!({ "integration": name(key), "reason": reason, "nextAttemptAt": again_at });
        by_group.entry(group_of(key)).or_default().push(displayed);
    };
    for (key, failure) in &report.failures {
        add(key, if shared.contains(&group_of(key)) { HIDDEN } else { &failure.reason }, failure);
    }
    for due in plan.notifications.iter().filter(|due| !report.failures.contains_key(&due.key)) {
        if let Some(status) = report.integrations.get(&IntegrationKey::from(&due.key))
            && let Some(failure) = &status.failure
        {
            // This failure is that of another group.
            let reason = match caller.tenant() {
                Some(_) => format!("waiting for a failing integration; {HIDDEN}"),
                None => format!(
                    "waiting for a failing integration ({} undelivered): {}",
                    status.undelivered, failure.reason
                ),
            };
            add(&due.key, &reason, failure);
        }
    }
    by_group
}

fn template_errors<'a>(
    report: &'a DeliveryReport,
    shared: &HashSet<GroupName<'a>>,
) -> HashMap<GroupName<'a>, Vec<Value>> {
    let mut by_group: HashMap<GroupName<'a>, Vec<Value>> = HashMap::new();
    for (key, errors) in &report.template_errors {
        for error in errors {
            let error = if shared.contains(&group_of(key)) { HIDDEN } else { error };
            by_group
                .entry(group_of(key))
                .or_default()
                .push(json!({ "integration": name(key), "error": error }));
        }
    }
    by_group
}

fn group_of(key: &LogKey) -> GroupName<'_> {
    (&key.group, &key.receiver)
}

fn name(key: &LogKey) -> String {
    format!("{}[{}]", key.integration, key.index)
}

fn status(status: &AlertStatus) -> Value {
    match status {
        AlertStatus::Notified => json!({ "state": "told" }),
        AlertStatus::Silenced(silences) => {
            let ids: Vec<String> = silences.iter().map(ToString::to_string).collect();
            json!({ "state": "silenced", "by": ids })
        }
        AlertStatus::Inhibited(alert) => json!({ "state": "inhibited", "by": [alert.to_string()] }),
        AlertStatus::Muted => json!({ "state": "muted" }),
        AlertStatus::Waiting => json!({ "state": "waiting" }),
        AlertStatus::NoIntegration => json!({ "state": "nobody to tell" }),
    }
}
