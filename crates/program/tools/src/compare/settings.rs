//! Compares the settings whose effects show only at the switch, or weeks after it.

use std::collections::BTreeSet;

use cluster::redundancy::STANDALONE;
use cluster::settings::LATE_WINDOW_MS;
use model::time::{format_duration_ms, parse_duration_ms};
use serde_json::Value;

use super::Comparison;
use super::report::{Cause, ComparisonReport};
use super::servers::{ApiLabels, Sides};
use super::yaml::{describe_change, list, parse_amount, to_text};
use crate::cli::CompareCheck::Settings;
use crate::import::USUAL_REPLICA_LABELS;

const NOT_SHOWN: &str = "a server does not show it";
/// The keys of `otlp` that decide the names and labels of pushed series, with their defaults.
const OTLP_SETTINGS: [(&str, &str); 6] = [
    ("convert_histograms_to_nhcb", "false"),
    ("ignore_resource_attributes", "[]"),
    ("keep_identifying_resource_attributes", "false"),
    ("promote_all_resource_attributes", "false"),
    ("promote_resource_attributes", "[]"),
    ("translation_strategy", "UnderscoreEscapingWithSuffixes"),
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
    /// False for a cluster of Norn, which shows only the flags of a querier.
    pub(super) is_one_process: bool,
    /// The values of flags by their names, or null.
    pub(super) flags: Value,
    is_reload_rejected: bool,
    /// The keys of a Norn's file that are not in force.
    unapplied: Value,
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
            is_one_process: name.is_none() || cluster["members"][0]["name"] == STANDALONE,
            flags: flags.clone(),
            is_reload_rejected: runtime["reloadConfigSuccess"] == false,
            unapplied: config["notApplied"].clone(),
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
    report_unapplied(new, comparison.configs().new, report);
    if !old.file.is_null() && !new.file.is_null() {
        compare_push_settings(Sides { old: &old.file, new: &new.file }, report);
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

/// Reports where the new server does not run as its file says, so that a restart would change or stop it.
fn report_unapplied(new: &ServerSettings, file: &Value, report: &mut ComparisonReport) {
    for place in ["/alerting/alertmanagers", "/remote_read", "/remote_write", "/rule_files"] {
        let [written, loaded] =
            [file, &new.file].map(|config| config.pointer(place).map_or(0, |items| list(items).count()));
        if written != loaded && !new.file.is_null() {
            let detail = format!("its file has {written}, but it has loaded {loaded}");
            report.add_difference(Settings, Cause::ConfigNotApplied, place.trim_start_matches('/'), detail);
        }
    }
    if new.is_reload_rejected {
        report.add_difference(
            Settings,
            Cause::ConfigNotApplied,
            "the last reload",
            "it was rejected".to_owned(),
        );
    }
    // No reload or restart changes what was fixed at bootstrap, such as the name of a recovered cluster.
    for setting in list(&new.unapplied).filter(|setting| setting["reason"] != "bootstrap") {
        let [key, reason] = ["key", "message"].map(|name| to_text(&setting[name]).unwrap_or_default());
        report.add_difference(Settings, Cause::ConfigNotApplied, &key, reason);
    }
}

/// Compares the settings that have no effect until clients push to the new server.
fn compare_push_settings(configs: Sides<&Value>, report: &mut ComparisonReport) {
    for (key, default) in OTLP_SETTINGS {
        if let Some(detail) = describe_change(configs.map(|config| &config["otlp"][key]), default) {
            report.add_difference(Settings, Cause::SettingDiffers, &format!("otlp.{key}"), detail);
        }
    }
    let key = "out_of_order_time_window";
    let windows_ms = configs.map(|config| {
        // Norn's own key wins. Under either, a Norn shows the window that is in force.
        let sections = [&config["norn"]["storage"], &config["storage"]["tsdb"]];
        sections.into_iter().find_map(|section| parse_amount(&to_text(&section[key])?))
    });
    let (old_ms, new_ms) = (windows_ms.old.unwrap_or(0), windows_ms.new.unwrap_or(LATE_WINDOW_MS as u64));
    if new_ms < old_ms {
        let detail = format!("{} in OLD, {} in NEW", format_duration_ms(old_ms), format_duration_ms(new_ms));
        report.add_difference(Settings, Cause::SettingDiffers, key, detail);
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
