//! Compares the alerts that fire. One that is still pending on the other side, or has just begun, is not compared.

use std::collections::BTreeMap;

use jiff::Timestamp;
use model::LabelSet;
use serde::Deserialize;

use super::Comparison;
use super::report::{Cause, ComparisonReport};
use super::servers::{ApiLabels, Sides};
use crate::cli::CompareCheck::Alerts;

#[derive(Deserialize)]
struct AlertList {
    alerts: Option<Vec<Alert>>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Alert {
    labels: ApiLabels,
    state: String,
    active_at: Option<String>,
}

impl Alert {
    fn is_firing(&self) -> bool {
        self.state == "firing"
    }

    fn active_since_ms(&self) -> Option<i64> {
        Some(self.active_at.as_ref()?.parse::<Timestamp>().ok()?.as_millisecond())
    }
}

pub(super) async fn compare(comparison: &Comparison<'_>, report: &mut ComparisonReport) {
    let servers = &comparison.servers;
    let lists = match servers.get::<AlertList>("/api/v1/alerts", &[]).await {
        Ok(lists) => lists,
        Err(failure) => return report.add_failure(Alerts, "all", failure),
    };
    let alerts: Sides<BTreeMap<LabelSet, Alert>> = lists.map(|list| {
        let alerts = list.alerts.into_iter().flatten();
        alerts.map(|alert| (servers.comparable_labels(alert.labels.clone()), alert)).collect()
    });
    let all = alerts.new.iter().chain(&alerts.old);
    let firing: BTreeMap<&LabelSet, &Alert> = all.filter(|(_, alert)| alert.is_firing()).collect();
    if firing.is_empty() {
        report.add_not_compared(Alerts, "all", "no alert fires on either side");
    }
    for (labels, alert) in firing {
        let subject = labels.to_string();
        let names = [labels.get("alertname")];
        let is_new =
            alert.active_since_ms().is_some_and(|since_ms| since_ms > comparison.recent().start_ms.0);
        match (alerts.old.get(labels), alerts.new.get(labels)) {
            (Some(old), Some(new)) if old.is_firing() && new.is_firing() => report.add_same(Alerts, 1),
            (Some(old), Some(new))
                if old.is_firing()
                    && new.active_since_ms()
                        > old.active_since_ms().map(|ms| ms + comparison.recent().step_ms) =>
            {
                report.add_unknown(
                    Alerts,
                    &subject,
                    "still pending in NEW, so a switch would resolve it: wait for its `for`",
                );
            }
            (Some(_), Some(_)) => report.add_not_compared(Alerts, &subject, "still pending on one side"),
            _ if is_new => report.add_not_compared(Alerts, &subject, "it has just begun on one side"),
            (Some(_), None) => {
                let cause = report.cause_of_change(Cause::AlertsDiffer, labels.get("job"), &names);
                report.add_difference(Alerts, cause, &subject, "fires only in OLD".to_owned());
            }
            (None, _) => {
                let cause = match report.cause_of_addition(Cause::AlertsDiffer, labels.get("job"), &names) {
                    // It pages somebody all the same.
                    Cause::EndsWithOld => Cause::AlertsDiffer,
                    cause => cause,
                };
                report.add_difference(Alerts, cause, &subject, "fires only in NEW".to_owned());
            }
        }
    }
}
