//! Compares where alerts and samples are sent, and which other stores are read.
//!
//! Before the switch only the old server sends, and afterwards only the new one. So an output can differ only while both have it.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Value, json};

use super::Comparison;
use super::report::{Cause, ComparisonReport};
use super::servers::Sides;
use crate::cli::CompareCheck::Outputs;
use crate::import::USUAL_REPLICA_LABELS;

/// The places in a client's settings that a server may need to accept it. No API shows the secrets themselves.
const CREDENTIALS: [&[&str]; 6] = [
    &["/basic_auth"],
    &["/authorization", "/bearer_token", "/bearer_token_file"],
    &["/oauth2"],
    &["/sigv4"],
    &["/headers", "/http_headers"],
    &["/tls_config/cert_file", "/tls_config/cert"],
];

pub(super) async fn compare(comparison: &Comparison<'_>, report: &mut ComparisonReport) {
    let Sides { old, new } = &comparison.servers.settings;
    match comparison.servers.get::<Value>("/api/v1/alertmanagers", &[]).await {
        Ok(lists) => compare_alertmanagers(&lists, report),
        Err(failure) => report.add_failure(Outputs, "Alertmanagers", failure),
    }
    let alerting = Sides { old, new }.map(|side| &side.file["alerting"]);
    if [alerting.old, alerting.new].iter().all(|section| list(&section["alertmanagers"]).next().is_some()) {
        compare_relabeling("alert_relabel_configs", alerting, report);
        compare_credentials(
            "Alertmanagers",
            &alerting.map(|section| list(&section["alertmanagers"]).collect()),
            report,
        );
    }
    compare_receivers(comparison, report);
    for source in list(&old.file["remote_read"]).filter(|source| !is_new_server(source, comparison)) {
        let url = name_receiver(source);
        if !new.file.is_null() && list(&new.file["remote_read"]).all(|other| name_receiver(other) != url) {
            let detail = "only OLD reads there".to_owned();
            report.add_difference(Outputs, Cause::OutputsDiffer, &format!("remote read from {url}"), detail);
        }
    }
}

/// Reports the kinds of credentials that only the old server's clients have.
fn compare_credentials(subject: &str, clients: &Sides<Vec<&Value>>, report: &mut ComparisonReport) {
    for places in CREDENTIALS {
        let has_them = |client: &&Value| {
            places.iter().any(|place| client.pointer(place).is_some_and(|value| !value.is_null()))
        };
        if clients.old.iter().any(has_them) && !clients.new.iter().any(has_them) {
            let detail = format!("only OLD has {}", places[0].trim_start_matches('/'));
            report.add_difference(Outputs, Cause::OutputsDiffer, subject, detail);
        }
    }
}

fn compare_receivers(comparison: &Comparison<'_>, report: &mut ComparisonReport) {
    let Sides { old, new } = &comparison.servers.settings;
    let receivers: Sides<BTreeMap<&str, &Value>> = Sides { old, new }.map(|side| {
        list(&side.file["remote_write"]).map(|receiver| (name_receiver(receiver), receiver)).collect()
    });
    let added = receivers.new.keys().find(|url| !receivers.old.contains_key(*url));
    for (url, &old) in receivers.old.iter().filter(|(_, old)| !is_new_server(old, comparison)) {
        let subject = format!("remote write to {url}");
        match (receivers.new.get(url), added) {
            (Some(&new), _) => {
                compare_relabeling("write_relabel_configs", Sides { old, new }, report);
                compare_credentials(&subject, &Sides { old: vec![old], new: vec![new] }, report);
                let reason =
                    "both send there, which gives false counter resets unless the receiver tells them apart";
                report.add_not_compared(Outputs, &subject, reason);
            }
            (None, Some(other)) => {
                let detail = format!("NEW does not send there, but to {other}");
                report.add_difference(Outputs, Cause::OutputsDiffer, &subject, detail);
            }
            (None, None) => report.add_not_compared(
                Outputs,
                &subject,
                "only OLD sends there: move it to NEW at the switch",
            ),
        }
    }
}

/// Returns whether the old server sends its samples to the new one.
pub(super) fn old_writes_to_new(comparison: &Comparison<'_>) -> bool {
    list(&comparison.servers.settings.old.file["remote_write"])
        .any(|receiver| is_new_server(receiver, comparison))
}

fn is_new_server(receiver: &Value, comparison: &Comparison<'_>) -> bool {
    let server = strip_secrets(&comparison.flags.new_url).trim_end_matches('/');
    name_receiver(receiver).strip_prefix(server).is_some_and(|path| path.starts_with('/'))
}

fn list(value: &Value) -> impl Iterator<Item = &Value> {
    value.as_array().into_iter().flatten()
}

fn name_receiver(receiver: &Value) -> &str {
    strip_secrets(receiver["url"].as_str().unwrap_or_default())
}

/// Returns only the host and the path of a URL.
fn strip_secrets(url: &str) -> &str {
    let url = url.split_once('?').map_or(url, |(start, _)| start);
    url.rsplit_once('@').or(url.split_once("://")).map_or(url, |(_, rest)| rest)
}

fn compare_alertmanagers(Sides { old, new }: &Sides<Value>, report: &mut ComparisonReport) {
    let Sides { old, new } = Sides { old, new }
        .map(|side| list(&side["activeAlertmanagers"]).map(name_receiver).collect::<BTreeSet<_>>());
    for url in old {
        let subject = format!("Alertmanager {url}");
        match new.first() {
            None => report.add_not_compared(
                Outputs,
                &subject,
                "only OLD sends there: compare again once NEW has `alerting`",
            ),
            Some(_) if new.contains(url) => report.add_same(Outputs, 1),
            Some(other) => {
                let detail = format!("NEW does not send there, but to {other}");
                report.add_difference(Outputs, Cause::OutputsDiffer, &subject, detail);
            }
        }
    }
}

fn compare_relabeling(key: &str, sections: Sides<&Value>, report: &mut ComparisonReport) {
    let Sides { old, new } = sections.map(|section| normalize_rules(&section[key]));
    if old == new {
        return report.add_same(Outputs, 1);
    }
    let position = old.iter().zip(&new).take_while(|(old, new)| old == new).count();
    let [old, new] = [old, new].map(|rules| rules.get(position).map_or("none".to_owned(), Value::to_string));
    report.add_difference(Outputs, Cause::OutputsDiffer, key, format!("OLD has {old} where NEW has {new}"));
}

/// Takes out the defaults, which only some servers print, and the rules that drop the label of a replica.
fn normalize_rules(rules: &Value) -> Vec<Value> {
    let defaults = json!({
        "action": "replace", "modulus": "0", "regex": "(.*)", "replacement": "$1", "separator": ";", "source_labels": [],
    });
    let normalize = |(key, value): (&String, &Value)| {
        let value = match value {
            Value::Null => return None,
            Value::String(text) if key == "action" => text.to_lowercase().into(),
            Value::Bool(_) | Value::Number(_) => value.to_string().into(),
            other => other.clone(),
        };
        // Prometheus does not print an empty text.
        (value != defaults[key] && value != "").then(|| (key.clone(), value))
    };
    let drops_replica = |rule: &Value| {
        rule["action"] == "labeldrop" && USUAL_REPLICA_LABELS.iter().any(|name| rule["regex"] == *name)
    };
    list(rules)
        .map(|rule| rule.as_object().into_iter().flatten().filter_map(normalize).collect())
        .filter(|rule| !drops_replica(rule))
        .collect()
}
