//! `/api/v2/alerts/plan`, which Alertmanager does not have: reports for each alert whether its receiver was notified, why not,
//! and when the next notification is due.
//!
//! Only the replica that notifies knows which receivers did not accept a message, and which templates failed.

use std::collections::HashMap;
use std::sync::Arc;

use access::Caller;
use alertmanager::{AlertFingerprint, AlertStatus, GroupedAlert, LastSteps, LogKey, PlannerInput, plan};
use axum::extract::State;
use axum::response::Response;
use serde_json::{Value, json};

use super::fault::ApiFault;
use super::ownership::{ApiCaller, owns_alert};
use super::{AlertmanagerApi, answer, time};
use crate::attempts::DeliveryFailure;
use crate::queues::{DeliveryReport, IntegrationKey};

pub(super) async fn show(
    State(api): State<Arc<AlertmanagerApi>>,
    ApiCaller(caller): ApiCaller,
) -> Result<Response, ApiFault> {
    let failures = Arc::clone(&api.failures.borrow());
    api.list(move |api| {
        let (snapshot, silences) = api.snapshot();
        Ok(answer(&snapshot.look(&silences, &LastSteps::default(), |look| shown(look, &failures, &caller))))
    })
    .await
}

fn shown(look: &PlannerInput<'_>, report: &DeliveryReport, caller: &Caller) -> Value {
    let plan = plan(look);
    let mut by_group: HashMap<(&str, &str), Vec<Value>> = HashMap::new();
    let mut add = |key, reason: &str, failure: &DeliveryFailure| {
        let again_at = failure.again_at.map(time);
        let shown = json!({ "integration": name(key), "reason": reason, "nextAttemptAt": again_at });
        by_group.entry(group_of(key)).or_default().push(shown);
    };
    for (key, failure) in &report.failures {
        add(key, &failure.reason, failure);
    }
    for due in plan.notifications.iter().filter(|due| !report.failures.contains_key(&due.key)) {
        if let Some(status) = report.integrations.get(&IntegrationKey::from(&due.key))
            && let Some(failure) = &status.failure
        {
            let count = status.undelivered;
            add(
                &due.key,
                &format!("waiting for a failing integration ({count} undelivered): {}", failure.reason),
                failure,
            );
        }
    }
    let mut template_errors: HashMap<(&str, &str), Vec<Value>> = HashMap::new();
    for (key, errors) in &report.template_errors {
        let shown = errors.iter().map(|error| json!({ "integration": name(key), "error": error }));
        template_errors.entry(group_of(key)).or_default().extend(shown);
    }
    let is_own = |grouped: &GroupedAlert| owns_alert(caller, look.alerts[grouped.alert]);
    let groups = plan
        .groups
        .iter()
        .filter(|group| caller.tenant().is_none() || group.alerts.iter().any(is_own))
        .map(|group| {
            let receiver = look.config.receivers[look.routes.route(group.route).receiver].name.as_str();
            let alerts = group
                .alerts
                .iter()
                .filter(|grouped| is_own(grouped) && !look.alerts[grouped.alert].is_resolved(look.now));
            // An error may quote any alert of the group.
            let key = Some((group.key.as_str(), receiver)).filter(|_| group.alerts.iter().all(is_own));
            let alerts = alerts.map(|grouped| {
                let mut shown = fate(&grouped.fate);
                shown["fingerprint"] =
                    json!(AlertFingerprint::of(&look.alerts[grouped.alert].labels).to_string());
                shown
            });
            json!({
                "key": group.key,
                "receiver": receiver,
                "failures": key.and_then(|key| by_group.get(&key)).cloned().unwrap_or_default(),
                "templateErrors": key.and_then(|key| template_errors.get(&key)).cloned().unwrap_or_default(),
                "mutedBy": group.muted_by,
                "lastLookAt": group.flushed_at.map(time),
                "nextLookAt": time(group.next_flush),
                "alerts": alerts.collect::<Vec<_>>(),
            })
        });
    json!({ "groups": groups.collect::<Vec<_>>() })
}

fn group_of(key: &LogKey) -> (&str, &str) {
    (&key.group, &key.receiver)
}

fn name(key: &LogKey) -> String {
    format!("{}[{}]", key.integration, key.index)
}

fn fate(fate: &AlertStatus) -> Value {
    match fate {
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
