//! Compares the settings of scrape jobs that may have no effect until their targets change.

use std::collections::BTreeSet;

use serde_json::Value;

use super::Comparison;
use super::report::{Cause, ComparisonReport};
use super::servers::Sides;
use super::yaml::{describe_change, describe_relabeling_change, list};
use crate::cli::CompareCheck::{Settings, Targets};

/// The places of such settings in a job or in `global`, with their defaults.
const JOB_SETTINGS: [(&str, &str); 15] = [
    ("/always_scrape_classic_histograms", "false"),
    ("/body_size_limit", "0"),
    ("/convert_classic_histograms_to_nhcb", "false"),
    ("/fallback_scrape_protocol", "none"),
    ("/follow_redirects", "true"),
    ("/honor_labels", "false"),
    ("/honor_timestamps", "true"),
    ("/label_limit", "0"),
    ("/label_name_length_limit", "0"),
    ("/label_value_length_limit", "0"),
    ("/native_histogram_bucket_limit", "0"),
    ("/sample_limit", "0"),
    ("/target_limit", "0"),
    ("/tls_config/insecure_skip_verify", "false"),
    ("/track_timestamps_staleness", "false"),
];

/// Compares the jobs that both configurations have.
pub(super) fn compare(comparison: &Comparison<'_>, report: &mut ComparisonReport) {
    let configs = comparison.configs();
    if includes_jobs(configs.old) || includes_jobs(configs.new) {
        let reason = "no API shows the settings of their jobs: give --old.config.file and --new.config.file";
        report.add_not_compared(Settings, "scrape_config_files", reason);
    }
    for old in list(&configs.old["scrape_configs"]) {
        let Some(new) = find_job(configs.new, &old["job_name"]) else { continue };
        for (key, detail) in find_changes(Sides { old, new }, configs) {
            report.add_difference(
                Settings,
                Cause::SettingDiffers,
                &format!("{key} of job {}", old["job_name"]),
                detail,
            );
        }
    }
}

/// Reports the missing jobs that no list of targets shows, because they have no target at the moment.
pub(super) fn report_idle(
    comparison: &Comparison<'_>,
    active_jobs: &BTreeSet<&str>,
    report: &mut ComparisonReport,
) {
    let Sides { old, new } = comparison.configs();
    // A Norn may also make jobs from the operator's resources, or show the file of a querier.
    let shows_all_jobs =
        list(&new["scrape_configs"]).next().is_some() && !includes_jobs(new) && new["norn"].is_null();
    for job in list(&old["scrape_configs"]).filter(|job| find_job(new, &job["job_name"]).is_none()) {
        let Some(name) = job["job_name"].as_str().filter(|name| !active_jobs.contains(name)) else {
            continue;
        };
        let subject = format!("job {name}");
        if shows_all_jobs {
            report.add_difference(
                Targets,
                Cause::JobMissing,
                &subject,
                "only OLD has it, now without targets".to_owned(),
            );
        } else {
            report.add_not_compared(Targets, &subject, "it has no targets now");
        }
    }
}

fn includes_jobs(config: &Value) -> bool {
    list(&config["scrape_config_files"]).next().is_some()
}

fn find_job<'a>(config: &'a Value, name: &Value) -> Option<&'a Value> {
    list(&config["scrape_configs"]).find(|job| job["job_name"] == *name)
}

/// Returns the keys that differ, each with a description.
fn find_changes<'a>(jobs: Sides<&'a Value>, configs: Sides<&Value>) -> Vec<(&'a str, String)> {
    let mut changes = Vec::new();
    for (place, default) in JOB_SETTINGS {
        let values =
            Sides { old: [jobs.old, &configs.old["global"]], new: [jobs.new, &configs.new["global"]] }.map(
                |sections| {
                    let mut values = sections.into_iter().filter_map(|section| section.pointer(place));
                    // A limit of 0 stands for the global one.
                    values.find(|value| !value.is_null() && **value != 0).unwrap_or(&Value::Null)
                },
            );
        changes.push((place.trim_start_matches('/'), describe_change(values, default)));
    }
    let compare_rules = |key: &'a str| (key, describe_relabeling_change(jobs.map(|job| &job[key]), &[]));
    changes.push(compare_rules("metric_relabel_configs"));
    let Sides { old, new } = jobs.map(list_discoveries);
    if new.is_subset(&old) {
        changes.extend(
            old.difference(&new)
                .map(|key| (*key, Some("only OLD has it, so NEW would miss new targets".to_owned()))),
        );
    }
    // Another kind of discovery needs other rules, and static targets are compared themselves.
    if old == new && !old.is_empty() {
        changes.push(compare_rules("relabel_configs"));
    }
    changes.into_iter().filter_map(|(key, detail)| Some((key, detail?))).collect()
}

fn list_discoveries(job: &Value) -> BTreeSet<&str> {
    let sections = job.as_object().into_iter().flatten().filter(|(_, value)| list(value).next().is_some());
    sections.map(|(key, _)| key.as_str()).filter(|key| key.ends_with("_sd_configs")).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_job_differs_by_its_meaning_and_not_by_its_spelling() {
        let parse = |text: &str| {
            config::read_yaml::<Value>(&format!("job: {{{text}}}")).expect(text).expect(text)["job"].take()
        };
        for (old, new, expected) in [
            ("body_size_limit: 10MiB, honor_labels: false", "body_size_limit: 10MB", &[][..]),
            ("body_size_limit: 10MiB", "body_size_limit: 1MB", &["body_size_limit"]),
            (
                "metric_relabel_configs: [{separator: ;, action: drop}]",
                "metric_relabel_configs: [{action: Drop}]",
                &[],
            ),
            ("metric_relabel_configs: [{action: drop}]", "", &["metric_relabel_configs"]),
            ("dns_sd_configs: [{}]", "static_configs: [{}]", &["dns_sd_configs"]),
            ("dns_sd_configs: [{}], relabel_configs: [{action: keep}]", "file_sd_configs: [{}]", &[]),
            (
                "dns_sd_configs: [{}], relabel_configs: [{action: keep}]",
                "dns_sd_configs: [{}]",
                &["relabel_configs"],
            ),
        ] {
            let jobs = Sides { old: &parse(old), new: &parse(new) };
            let changes = find_changes(jobs, Sides { old: &Value::Null, new: &Value::Null });
            assert_eq!(changes.iter().map(|(key, _)| *key).collect::<Vec<_>>(), expected, "{old}; {new}");
        }
    }
}
