//! Finds outputs of a new Norn that look right but fail, as with a wrong password, which no API shows.

use std::collections::BTreeMap;

use serde_json::Value;

use super::Comparison;
use super::outputs::strip_secrets;
use super::report::{Cause, ComparisonReport};
use super::yaml::list;
use crate::cli::CompareCheck::Outputs;

/// The counters of failures, each with that of successes and the label that names the receiver.
const COUNTERS: [(&str, &str, &str); 3] = [
    ("prometheus_notifications_errors_total", "prometheus_notifications_sent_total", "alertmanager"),
    ("prometheus_remote_storage_samples_failed_total", "prometheus_remote_storage_samples_total", "url"),
    ("prometheus_remote_storage_samples_retried_total", "prometheus_remote_storage_samples_total", "url"),
];
/// The built-in alarms about outputs. They fire later than the counters rise, but cover all processes of a cluster.
const ALARMS: [&str; 2] = ["NornNotificationsFailing", "NornRemoteWriteBehind"];

pub(super) async fn check(comparison: &Comparison<'_>, report: &mut ComparisonReport) {
    let servers = &comparison.servers;
    if servers.settings.new.cluster.is_none() {
        return;
    }
    let pattern = [("metric_name_pattern", "prometheus_(notifications|remote_storage)_.*")];
    match servers.get_from_new("/api/v1/status/self_metrics", &pattern).await {
        Ok(families) => report_counters(&families, report),
        // A tenant may not read them.
        Err(error) => report.add_not_compared(Outputs, "deliveries", &error.text),
    }
    match servers.get_from_new("/api/v1/rules", &ALARMS.map(|name| ("rule_name[]", name))).await {
        Ok(rules) => {
            for alarm in list(&rules["alarms"]).flat_map(|group| list(&group["rules"])) {
                let detail = alarm["alerts"][0]["annotations"]["description"].as_str().unwrap_or("it fires");
                report.add_difference(
                    Outputs,
                    Cause::DeliveryFails,
                    alarm["name"].as_str().unwrap_or_default(),
                    detail.to_owned(),
                );
            }
        }
        Err(error) => report.add_not_compared(Outputs, "alarms", &error.text),
    }
}

fn report_counters(families: &Value, report: &mut ComparisonReport) {
    // The counters of a removed receiver stay, but its gauges do not.
    let mut current = sum_by_label(families, "prometheus_remote_storage_shards", "url");
    current.extend(sum_by_label(families, "prometheus_notifications_queue_length", "alertmanager"));
    for (failures, successes, label) in COUNTERS {
        let delivered = sum_by_label(families, successes, label);
        for (url, count) in sum_by_label(families, failures, label) {
            if count > 0.0
                && current.contains_key(url)
                && delivered.get(url).is_none_or(|count| *count == 0.0)
            {
                let detail = format!("it has accepted nothing, and {failures} is {count}");
                report.add_difference(Outputs, Cause::DeliveryFails, strip_secrets(url), detail);
            }
        }
    }
}

fn sum_by_label<'a>(families: &'a Value, name: &str, label: &str) -> BTreeMap<&'a str, f64> {
    let mut sums = BTreeMap::new();
    for series in
        list(families).filter(|family| family["name"] == name).flat_map(|family| list(&family["metric"]))
    {
        let value =
            list(&series["label"]).find(|pair| pair["name"] == label).and_then(|pair| pair["value"].as_str());
        *sums.entry(value.unwrap_or_default()).or_default() +=
            series["counter"]["value"].as_f64().unwrap_or_default();
    }
    sums
}
