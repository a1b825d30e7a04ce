//! `/api/v2/alerts/plan`, which Alertmanager does not have: reports for each alert whether its receiver was notified, why not,
//! and when the next notification is due.
//!
//! Only the replica that notifies knows which receivers did not accept a message, and which templates failed. A tenant sees every
//! failure of a group that has one of its alerts, but no text that may quote another tenant's alert.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use access::Caller;
use alertmanager::{AlertGroup, AlertStatus, GroupedAlert, LastSteps, NotificationPlan, PlannerInput, plan};
use alertmanager_state::{AlertFingerprint, LogKey};
use axum::extract::State;
use axum::response::Response;
use serde_json::{Value, json};

use super::error::ApiError;
use super::ownership::{ApiCaller, owns_alert};
use super::{AlertmanagerApi, respond_with, time};
use crate::attempts::DeliveryFailure;
use crate::queues::{DeliveryReport, IntegrationKey};

/// The key of a group, and its receiver.
type GroupName<'a> = (&'a str, &'a str);

/// Replaces the text of an error.
const HIDDEN: &str = "the reason is hidden, since it may quote another tenant's alert: ask an administrator";

pub(super) async fn show(
    State(api): State<Arc<AlertmanagerApi>>,
    ApiCaller(caller): ApiCaller,
) -> Result<Response, ApiError> {
    let failures = Arc::clone(&api.failures.borrow());
    api.list(move |api| {
        let (snapshot, silences) = api.snapshot();
        Ok(respond_with(
            &snapshot.look(&silences, &LastSteps::default(), |look| displayed(look, &failures, &caller)),
        ))
    })
    .await
}

fn displayed(look: &PlannerInput<'_>, report: &DeliveryReport, caller: &Caller) -> Value {
    let plan = plan(look);
    let is_own = |grouped: &GroupedAlert| owns_alert(caller, look.alerts[grouped.alert]);
    let receiver_of =
        |group: &AlertGroup| look.config.receivers[look.routes.route(group.route).receiver].name.as_str();
    // An error may quote any alert of its group.
    let shared = plan.groups.iter().filter(|group| !group.alerts.iter().all(is_own));
    let shared: HashSet<GroupName<'_>> =
        shared.map(|group| (group.key.as_str(), receiver_of(group))).collect();
    let failures = failures(&plan, report, &shared, caller);
    let template_errors = template_errors(report, &shared);
    let groups =
        plan.groups.iter().filter(|group| caller.tenant().is_none() || group.alerts.iter().any(is_own)).map(
            |group| {
                let receiver = receiver_of(group);
                let alerts = group
                    .alerts
                    .iter()
                    .filter(|grouped| is_own(grouped) && !look.alerts[grouped.alert].is_resolved(look.now));
                let key = (group.key.as_str(), receiver);
                let alerts = alerts.map(|grouped| {
                    let mut displayed = status(&grouped.status);
                    displayed["fingerprint"] =
                        json!(AlertFingerprint::from_labels(&look.alerts[grouped.alert].labels).to_string());
                    displayed
                });
                json!({
                    "key": group.key,
                    "receiver": receiver,
                    "failures": failures.get(&key).cloned().unwrap_or_default(),
                    "templateErrors": template_errors.get(&key).cloned().unwrap_or_default(),
                    "mutedBy": group.muted_by,
                    "lastLookAt": group.flushed_at.map(time),
                    "nextLookAt": time(group.next_flush),
                    "alerts": alerts.collect::<Vec<_>>(),
                })
            },
        );
    json!({ "groups": groups.collect::<Vec<_>>() })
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
