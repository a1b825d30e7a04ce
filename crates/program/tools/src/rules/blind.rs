//! `norn rules blind`: lists what the running rules cannot see, as `/api/v1/rules` reports it.
//!
//! It succeeds only if every rule is known not to be blind.

use std::io::{self, Write};
use std::time::{Duration, Instant};

use serde_json::Value;
use server::client::ServerAddress;
use server::fatal::FatalError;

use super::presets;
use crate::cli::BlindRulesFlags;
use crate::tools::EarlyStop;

const POLL_INTERVAL: Duration = Duration::from_secs(2);

/// What one list of rules shows.
#[derive(Default)]
struct BlindReport {
    rules: usize,
    /// A line for each blind rule.
    blind: Vec<String>,
    /// A line for each reason why there may be more.
    unknown: Vec<String>,
}

pub(super) async fn run(flags: &BlindRulesFlags, out: &mut dyn Write) -> Result<(), EarlyStop> {
    // Trouble has the exit code 2, since 1 means that rules are blind.
    let report = wait_for_report(flags).await.map_err(FatalError::usage)?;
    // A closed pipe must not turn a finding into success.
    let printed = report.print(out);
    if !report.blind.is_empty() {
        Err(FatalError::reported(1).into())
    } else if !report.unknown.is_empty() {
        Err(FatalError::reported(2).into())
    } else {
        Ok(printed?)
    }
}

async fn wait_for_report(flags: &BlindRulesFlags) -> Result<BlindReport, FatalError> {
    let mut server = ServerAddress::new(&flags.url, &flags.http)?.retrying_first_contact();
    if let Some(tenant) = &flags.tenant {
        server = server.with_tenant(tenant)?;
    }
    let clusters = flags.clusters.join(",");
    let mut parameters = vec![("exclude_alerts", "true"), ("clusters", clusters.as_str())];
    parameters.extend(flags.groups.iter().map(|group| ("rule_group[]", group.as_str())));
    let began = Instant::now();
    loop {
        let body = server.get("/api/v1/rules", &parameters).await?;
        let response = serde_json::from_slice(&body)
            .map_err(|error| FatalError::failed(format!("the answer is not JSON: {error}: correct --url")))?;
        let report = BlindReport::from_response(&response, flags);
        if report.unknown.is_empty() || began.elapsed() >= flags.wait {
            return Ok(report);
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

impl BlindReport {
    fn from_response(response: &Value, flags: &BlindRulesFlags) -> Self {
        let mut report = Self { unknown: list_texts(&response["warnings"]), ..Self::default() };
        let groups = list_items(&response["data"]["groups"]);
        let mut ignored_metrics = flags.ignored_metrics.clone();
        for preset in &flags.ignored_presets {
            ignored_metrics.extend(presets::list_metrics(*preset).iter().map(ToString::to_string));
        }
        let ignored_metrics = add_recorded_metrics(ignored_metrics, groups);
        for group in groups {
            for rule in list_items(&group["rules"]) {
                report.add_rule(group, rule, &ignored_metrics);
            }
        }
        for name in
            flags.groups.iter().filter(|name| groups.iter().all(|group| group["name"] != name.as_str()))
        {
            report.unknown.push(format!("there is no group {name:?}: correct --group"));
        }
        if groups.is_empty() && report.unknown.is_empty() {
            report.unknown.push("there are no rules: check --url and --tenant".to_owned());
        }
        report
    }

    fn add_rule(&mut self, group: &Value, rule: &Value, ignored_metrics: &[String]) {
        self.rules += 1;
        // The file of another cluster's group begins with the name of that cluster.
        let location = format!("file {}, group {}, rule {}", group["file"], group["name"], rule["name"]);
        let missing = list_texts(&rule["missingMetrics"])
            .into_iter()
            .filter(|metric| !is_ignored(metric, ignored_metrics));
        let mut reasons: Vec<String> = missing.map(|metric| describe_missing(&metric)).collect();
        reasons.extend(list_texts(&rule["warnings"]));
        if !reasons.is_empty() {
            self.blind.push(format!("{location}: {}", reasons.join("; ")));
        } else if let Some(error) = rule["lastError"].as_str() {
            self.unknown.push(format!("{location}: it fails: {error}"));
        } else if rule["metricsChecked"].is_null() {
            self.unknown.push(format!(
                "{location}: its metrics are not checked yet: raise --wait, or see its ruler's log"
            ));
        }
    }

    fn print(&self, out: &mut dyn Write) -> io::Result<()> {
        for (verdict, lines) in [("blind", &self.blind), ("unknown", &self.unknown)] {
            for line in lines {
                writeln!(out, "{verdict}: {}", line.replace(char::is_control, " "))?;
            }
        }
        let doubt = if self.unknown.is_empty() { "" } else { ", and perhaps more" };
        writeln!(out, "Blind rules: {} of {}{doubt}.", self.blind.len(), self.rules)
    }
}

/// Splits an entry of `missingMetrics`, such as `up{job="api"}`, into the name and what follows `job`.
fn split_job(entry: &str) -> (&str, Option<&str>) {
    let parts = entry.strip_suffix('}').and_then(|rest| rest.split_once("{job"));
    parts.map_or((entry, None), |(name, job)| (name, Some(job)))
}

fn describe_missing(entry: &str) -> String {
    match split_job(entry) {
        (name, Some(job)) => format!("the metric {name:?} has no series with job{job}"),
        (name, None) => format!("the metric {name:?} has no series"),
    }
}

fn is_ignored(entry: &str, ignored_metrics: &[String]) -> bool {
    let (name, _) = split_job(entry);
    ignored_metrics.iter().any(|ignored| match ignored.strip_suffix('*') {
        Some(prefix) => name.starts_with(prefix),
        None => ignored == name || ignored == entry,
    })
}

/// Adds the results of the recording rules that lack only ignored metrics, since their readers are blind for the same cause.
fn add_recorded_metrics(mut ignored_metrics: Vec<String>, groups: &[Value]) -> Vec<String> {
    let rules = groups.iter().flat_map(|group| list_items(&group["rules"]));
    let mut recorders: Vec<(&str, Vec<String>)> = rules
        .filter(|rule| rule["type"] == "recording")
        .filter_map(|rule| Some((rule["name"].as_str()?, list_texts(&rule["missingMetrics"]))))
        .filter(|(_, missing)| !missing.is_empty())
        .collect();
    while let Some(position) = recorders
        .iter()
        .position(|(_, missing)| missing.iter().all(|entry| is_ignored(entry, &ignored_metrics)))
    {
        ignored_metrics.push(recorders.swap_remove(position).0.to_owned());
    }
    ignored_metrics
}

fn list_items(array: &Value) -> &[Value] {
    array.as_array().map(Vec::as_slice).unwrap_or_default()
}

fn list_texts(array: &Value) -> Vec<String> {
    list_items(array).iter().filter_map(Value::as_str).map(str::to_owned).collect()
}

#[cfg(test)]
mod tests {
    use clap::Parser;
    use serde_json::json;

    use super::*;

    #[derive(Parser)]
    struct BlindCommand {
        #[command(flatten)]
        flags: BlindRulesFlags,
    }

    #[test]
    fn a_preset_ignores_its_metrics_and_no_others() {
        let rule = |metric: &str| json!({"name": "A", "missingMetrics": [metric], "metricsChecked": true});
        let rules = ["kube_job_failed", r#"kubelet_evictions{job="kubelet"}"#, "kube_pod_info"].map(rule);
        let response = json!({"data": {"groups": [{"name": "g", "file": "f", "rules": rules}]}});
        let check = |arguments: &[&str]| {
            BlindReport::from_response(&response, &BlindCommand::parse_from(arguments).flags).blind
        };
        assert_eq!(check(&["blind"]).len(), 3);
        let expected = r#"file "f", group "g", rule "A": the metric "kube_pod_info" has no series"#;
        assert_eq!(check(&["blind", "--ignore-preset=kube-prometheus"]), [expected]);
    }
}
