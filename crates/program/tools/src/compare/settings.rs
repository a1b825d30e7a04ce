//! Compares the settings whose effects show only at the switch, or weeks after it.

use std::collections::BTreeSet;

use cluster::redundancy::STANDALONE;
use model::time::{format_duration_ms, parse_duration_ms};
use serde_json::Value;

use super::Comparison;
use super::report::{Cause, ComparisonReport};
use super::servers::{ApiLabels, Sides};
use crate::cli::CompareCheck::Settings;
use crate::import::USUAL_REPLICA_LABELS;

const NOT_SHOWN: &str = "a server does not show it";
/// The settings of a job that may have no effect until its targets change, with their defaults.
const JOB_SETTINGS: [(&str, &str); 9] = [
    ("honor_labels", "false"),
    ("honor_timestamps", "true"),
    ("label_limit", "0"),
    ("label_name_length_limit", "0"),
    ("label_value_length_limit", "0"),
    ("native_histogram_bucket_limit", "0"),
    ("sample_limit", "0"),
    ("target_limit", "0"),
    ("track_timestamps_staleness", "false"),
];

/// What a server says of itself; `None` where it says nothing.
#[derive(Debug, Default)]
pub(super) struct ServerSettings {
    pub(super) external_labels: Option<ApiLabels>,
    /// The name by which a Norn's queries choose its own cluster.
    pub(super) cluster: Option<String>,
    /// `u64::MAX` for ever.
    pub(super) retention_ms: Option<u64>,
    lookback_ms: Option<u64>,
    rule_offset_ms: Option<u64>,
    /// Empty if the flag is not set. In a cluster the rulers' one counts, which no querier shows.
    external_url: Option<String>,
    /// The whole configuration, or null.
    pub(super) file: Value,
}

impl ServerSettings {
    /// Reads the pages below `/api/v1/status`; each is null if the server lacks it.
    pub(super) fn from_status(config: &Value, flags: &Value, runtime: &Value, cluster: &Value) -> Self {
        let file: Option<Value> = config["yaml"].as_str().and_then(|yaml| config::read_yaml(yaml).ok()?);
        let global = file.as_ref().map(|file| &file["global"]);
        let name = cluster["name"].as_str().filter(|name| !name.is_empty());
        // A Norn's querier may have another file than its ingesters, whose labels are in force.
        let labels =
            name.map(|_| &cluster["externalLabels"]).or(global.map(|global| &global["external_labels"]));
        let retention = runtime["storageRetention"].as_str().and_then(|text| text.split(" or ").next());
        let evaluates_rules = name.is_none() || cluster["members"][0]["name"] == STANDALONE;
        let read_duration = |text: Option<&str>| parse_duration_ms(text?).ok();
        Self {
            external_labels: labels.map(read_labels),
            cluster: name
                .map(|name| cluster["externalLabels"]["cluster"].as_str().unwrap_or(name).to_owned()),
            retention_ms: read_duration(retention).map(|ms| if ms == 0 { u64::MAX } else { ms }),
            lookback_ms: read_duration(flags["query.lookback-delta"].as_str()).filter(|ms| *ms > 0),
            rule_offset_ms: global
                .map(|global| read_duration(global["rule_query_offset"].as_str()).unwrap_or(0)),
            external_url: flags["web.external-url"].as_str().filter(|_| evaluates_rules).map(str::to_owned),
            file: file.unwrap_or_default(),
        }
    }
}

fn read_labels(labels: &Value) -> ApiLabels {
    let labels = labels.as_object().into_iter().flatten().filter(|(_, value)| *value != "");
    labels
        .map(|(name, value)| (name.clone(), value.as_str().map_or_else(|| value.to_string(), str::to_owned)))
        .collect()
}

pub(super) fn compare(comparison: &Comparison<'_>, report: &mut ComparisonReport) {
    let Sides { old, new } = &comparison.servers.settings;
    match (&old.external_labels, &new.external_labels) {
        (Some(old), Some(new)) => compare_labels(old, new, &comparison.flags.ignored_labels, report),
        _ => report.add_not_compared(Settings, "external labels", NOT_SHOWN),
    }
    // The servers have different addresses, so only a missing one is wrong.
    if old.external_url.as_ref().is_some_and(|url| !url.is_empty()) && new.external_url.as_deref() == Some("")
    {
        let detail =
            "only OLD has it, so the links in NEW's alerts name its host: set NEW's public URL".to_owned();
        report.add_difference(Settings, Cause::SettingDiffers, "--web.external-url", detail);
    }
    compare_jobs(&old.file, &new.file, report);
    for (subject, cause, durations_ms) in [
        ("retention", Cause::RetentionShorter, old.retention_ms.zip(new.retention_ms)),
        ("--query.lookback-delta", Cause::SettingDiffers, old.lookback_ms.zip(new.lookback_ms)),
        ("global.rule_query_offset", Cause::SettingDiffers, old.rule_offset_ms.zip(new.rule_offset_ms)),
    ] {
        match durations_ms {
            None => report.add_not_compared(Settings, subject, NOT_SHOWN),
            Some((old, new)) if old == new || (cause == Cause::RetentionShorter && new > old) => {
                report.add_same(Settings, 1)
            }
            Some((old, new)) => {
                let [old, new] = [old, new]
                    .map(|ms| if ms == u64::MAX { "for ever".to_owned() } else { format_duration_ms(ms) });
                report.add_difference(Settings, cause, subject, format!("{old} in OLD, {new} in NEW"));
            }
        }
    }
}

/// Compares the jobs that both configurations show.
fn compare_jobs(old_file: &Value, new_file: &Value, report: &mut ComparisonReport) {
    let [old_jobs, new_jobs] =
        [old_file, new_file].map(|file| file["scrape_configs"].as_array().into_iter().flatten());
    for old_job in old_jobs {
        let Some(new_job) = new_jobs.clone().find(|job| job["job_name"] == old_job["job_name"]) else {
            continue;
        };
        for (key, default) in JOB_SETTINGS {
            let [old, new] = [(old_job, old_file), (new_job, new_file)].map(|(job, file)| {
                // A limit of 0 stands for the global one.
                let value = [&job[key], &file["global"][key]]
                    .into_iter()
                    .find(|value| !value.is_null() && **value != 0);
                value.map_or(default.to_owned(), |value| value.to_string().trim_matches('"').to_owned())
            });
            if old != new {
                let subject = format!("{key} of job {}", old_job["job_name"]);
                report.add_difference(
                    Settings,
                    Cause::SettingDiffers,
                    &subject,
                    format!("{old} in OLD, {new} in NEW"),
                );
            }
        }
    }
}

fn compare_labels(old: &ApiLabels, new: &ApiLabels, ignored: &[String], report: &mut ComparisonReport) {
    let names: BTreeSet<&String> =
        old.keys().chain(new.keys()).filter(|name| !ignored.contains(name)).collect();
    for name in names {
        let subject = format!("external label {name}");
        if old.get(name) == new.get(name) {
            report.add_same(Settings, 1);
        } else if USUAL_REPLICA_LABELS.contains(&name.trim_matches('_')) {
            report.add_not_compared(
                Settings,
                &subject,
                "it names a replica: see that alert_relabel_configs drops it",
            );
        } else {
            let [old, new] = [old, new]
                .map(|labels| labels.get(name).map_or("none".to_owned(), |value| format!("{value:?}")));
            report.add_difference(
                Settings,
                Cause::ExternalLabelsDiffer,
                &subject,
                format!("{old} in OLD, {new} in NEW"),
            );
        }
    }
}
