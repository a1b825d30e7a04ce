//! Compares the settings whose effects show only at the switch, or weeks after it.

use std::collections::BTreeSet;

use model::time::{format_duration_ms, parse_duration_ms};
use serde_json::Value;

use super::Comparison;
use super::report::{Cause, ComparisonReport};
use super::servers::{ApiLabels, Sides};
use crate::cli::CompareCheck::Settings;
use crate::import::USUAL_REPLICA_LABELS;

const NOT_SHOWN: &str = "a server does not show it";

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
        let read_duration = |text: Option<&str>| parse_duration_ms(text?).ok();
        Self {
            external_labels: labels.map(read_labels),
            cluster: name
                .map(|name| cluster["externalLabels"]["cluster"].as_str().unwrap_or(name).to_owned()),
            retention_ms: read_duration(retention).map(|ms| if ms == 0 { u64::MAX } else { ms }),
            lookback_ms: read_duration(flags["query.lookback-delta"].as_str()).filter(|ms| *ms > 0),
            rule_offset_ms: global
                .map(|global| read_duration(global["rule_query_offset"].as_str()).unwrap_or(0)),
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
