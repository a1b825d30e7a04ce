//! `/api/v2/alerts/plan`, which Alertmanager does not have: reports for each alert whether its receiver was notified, why not,
//! and when the next notification is due.
//!
//! Only the replica that notifies knows which receivers did not accept a message.

use std::collections::HashMap;
use std::sync::Arc;

use alertmanager::{AlertFingerprint, AlertStatus, LastSteps, PlannerInput, plan};
use axum::extract::State;
use axum::response::Response;
use serde_json::{Value, json};

use super::fault::ApiFault;
use super::{AlertmanagerApi, answer, time};
use crate::worker::FailureReasons;

pub(super) async fn show(State(api): State<Arc<AlertmanagerApi>>) -> Result<Response, ApiFault> {
    let failures = Arc::clone(&api.failures.borrow());
    api.list(move |api| {
        let (snapshot, silences) = api.snapshot();
        Ok(answer(&snapshot.look(&silences, &LastSteps::default(), |look| shown(look, &failures))))
    })
    .await
}

fn shown(look: &PlannerInput<'_>, failures: &FailureReasons) -> Value {
    let plan = plan(look);
    let mut by_group: HashMap<(&str, &str), Vec<Value>> = HashMap::new();
    for (key, failure) in &**failures {
        by_group.entry((&key.group, &key.receiver)).or_default().push(json!({
            "integration": format!("{}[{}]", key.integration, key.index),
            "reason": failure.reason,
            "nextAttemptAt": failure.again_at.map(time),
        }));
    }
    let groups = plan.groups.iter().map(|group| {
        let receiver = look.config.receivers[look.routes.route(group.route).receiver].name.as_str();
        let alerts = group.alerts.iter().filter(|grouped| !look.alerts[grouped.alert].is_resolved(look.now));
        let alerts = alerts.map(|grouped| {
            let mut shown = fate(&grouped.fate);
            shown["fingerprint"] =
                json!(AlertFingerprint::of(&look.alerts[grouped.alert].labels).to_string());
            shown
        });
        json!({
            "key": group.key,
            "receiver": receiver,
            "failures": by_group.get(&(group.key.as_str(), receiver)).cloned().unwrap_or_default(),
            "mutedBy": group.muted_by,
            "lastLookAt": group.flushed_at.map(time),
            "nextLookAt": time(group.next_flush),
            "alerts": alerts.collect::<Vec<_>>(),
        })
    });
    json!({ "groups": groups.collect::<Vec<_>>() })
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
