//! Compares the active targets: their labels, whether they can be scraped, and how often.

use std::collections::{BTreeMap, BTreeSet};

use config::secrets::hide_in_url;
use model::LabelSet;
use model::time::parse_duration_ms;
use serde::Deserialize;

use super::Comparison;
use super::mismatch::{self, Mismatch, MismatchKind};
use super::report::{Cause, ComparisonReport};
use super::servers::{ApiLabels, Sides};
use super::{jobs, outputs};
use crate::cli::CompareCheck::Targets;

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct TargetList {
    active_targets: Option<Vec<Target>>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Target {
    labels: ApiLabels,
    health: String,
    last_error: String,
    scrape_interval: String,
    scrape_pool: String,
    scrape_timeout: String,
    scrape_url: String,
}

type TargetsByLabels = BTreeMap<LabelSet, Target>;

/// Returns the median scrape interval of the old server's targets, ms.
pub(super) async fn compare(comparison: &Comparison<'_>, report: &mut ComparisonReport) -> Option<u64> {
    let servers = &comparison.servers;
    let lists = match servers.get::<TargetList>("/api/v1/targets", &[("state", "active")]).await {
        Ok(lists) => lists,
        Err(failure) => {
            report.add_failure(Targets, "all", failure);
            return None;
        }
    };
    if comparison.flags.is_final {
        report_scrapes_of_old(&lists, comparison, report);
    }
    report_doubled(&lists, report);
    let targets: Sides<TargetsByLabels> = lists.map(|list| {
        let targets = list.active_targets.into_iter().flatten();
        targets.map(|target| (servers.comparable_labels(target.labels.clone()), target)).collect()
    });
    if targets.old.is_empty() {
        report.add_not_compared(Targets, "all", "OLD has no targets");
        return None;
    }
    if targets.new.is_empty() && outputs::old_writes_to_new(comparison) {
        report.add_not_compared(
            Targets,
            "all",
            "NEW scrapes nothing and OLD writes to it, so OLD must keep running",
        );
    } else {
        report_unmatched(&targets, report);
        jobs::report_idle(
            comparison,
            &targets.old.values().map(|target| &*target.scrape_pool).collect(),
            report,
        );
    }
    for (labels, old) in &targets.old {
        let Some(new) = targets.new.get(labels) else { continue };
        report.shared_jobs.insert(labels.get("job").to_owned());
        let subject = labels.to_string();
        if let Some((cause, detail)) = find_difference(old, new) {
            report.add_difference(Targets, cause, &subject, detail);
            blame(labels.get("job"), cause, report);
        } else if old.health == "up" && new.health == "up" {
            report.add_same(Targets, 1);
        } else {
            report.add_not_compared(
                Targets,
                &subject,
                &format!("{} in OLD, {} in NEW", old.health, new.health),
            );
        }
    }
    let mut intervals_ms: Vec<u64> =
        targets.old.values().filter_map(|target| parse_duration_ms(&target.scrape_interval).ok()).collect();
    intervals_ms.sort_unstable();
    intervals_ms.get(intervals_ms.len() / 2).copied()
}

/// Reports where the new server still scrapes the old one, and excuses changes in the jobs that scraped nothing else.
fn report_scrapes_of_old(
    lists: &Sides<TargetList>,
    comparison: &Comparison<'_>,
    report: &mut ComparisonReport,
) {
    let is_old_server = |target: &&Target| outputs::is_at(&target.scrape_url, &comparison.flags.old_url);
    let name_job = |target: &Target| target.labels.get("job").cloned().unwrap_or_default();
    for job in lists.new.active_targets.iter().flatten().filter(is_old_server).map(name_job) {
        report.add_difference(Targets, Cause::NeedsOld, &format!("job {job}"), "NEW scrapes OLD".to_owned());
    }
    let (own, others): (Vec<&Target>, Vec<&Target>) =
        lists.old.active_targets.iter().flatten().partition(is_old_server);
    for job in own.into_iter().map(name_job).filter(|job| others.iter().all(|other| name_job(other) != *job))
    {
        blame(&job, Cause::EndsWithOld, report);
    }
}

/// Reports the URLs that the new server scrapes more often than the old one, under whichever jobs.
fn report_doubled(Sides { old, new }: &Sides<TargetList>, report: &mut ComparisonReport) {
    let jobs = Sides { old, new }.map(|list| {
        let mut jobs: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
        for target in list.active_targets.iter().flatten().filter(|target| !target.scrape_url.is_empty()) {
            jobs.entry(&target.scrape_url)
                .or_default()
                .push(target.labels.get("job").map_or("", String::as_str));
        }
        jobs
    });
    for (url, old) in &jobs.old {
        if let Some(new) = jobs.new.get(url).filter(|new| new.len() > old.len()) {
            let detail = format!("by the jobs {} in OLD, by {} in NEW", old.join(", "), new.join(", "));
            report.add_difference(Targets, Cause::TargetDoubled, strip_parameters(url), detail);
        }
    }
}

/// Parameters may hold secrets, so reports name none of their values.
fn strip_parameters(url: &str) -> &str {
    url.split_once('?').map_or(url, |(start, _)| start)
}

fn report_unmatched(targets: &Sides<TargetsByLabels>, report: &mut ComparisonReport) {
    let Sides { old, new } = targets;
    let jobs =
        Sides { old, new }.map(|side| side.keys().map(|labels| labels.get("job")).collect::<BTreeSet<_>>());
    let unmatched = Sides {
        old: old.keys().filter(|labels| !new.contains_key(*labels)).collect(),
        new: new.keys().filter(|labels| !old.contains_key(*labels)).collect(),
    };
    for Mismatch { job, kind, detail, .. } in mismatch::explain(unmatched) {
        let cause = match kind {
            _ if report.ends_with_old(&job, &[]) => Cause::EndsWithOld,
            MismatchKind::Missing if jobs.new.contains(&*job) => Cause::TargetMissing,
            MismatchKind::Missing => Cause::JobMissing,
            MismatchKind::Added if jobs.old.contains(&*job) => Cause::SeriesAdded,
            MismatchKind::Added => Cause::OnlyInNew,
            MismatchKind::Relabeled => Cause::LabelsDiffer,
        };
        report.add_difference(Targets, cause, &format!("job {job}"), detail);
        blame(&job, cause, report);
    }
}

fn find_difference(old: &Target, new: &Target) -> Option<(Cause, String)> {
    if old.health == "up" && new.health == "down" {
        return Some((Cause::TargetDown, new.last_error.clone()));
    }
    // Prometheus shows the values that Norn hides.
    let parameters = Sides { old, new }.map(|target| {
        hide_in_url(&target.scrape_url).split(['?', '&']).skip(1).map(str::to_owned).collect::<BTreeSet<_>>()
    });
    if let Some(parameter) = parameters.old.symmetric_difference(&parameters.new).next() {
        let name = parameter.split('=').next().unwrap_or_default();
        return Some((Cause::ScrapeDiffers, format!("the parameter {name} of its URL differs")));
    }
    let timeouts_ms =
        parse_duration_ms(&old.scrape_timeout).ok().zip(parse_duration_ms(&new.scrape_timeout).ok());
    // A shorter interval shortens the timeout, and is the cause then.
    if old.scrape_interval == new.scrape_interval
        && timeouts_ms.is_some_and(|(old_ms, new_ms)| new_ms < old_ms)
    {
        return Some((
            Cause::ScrapeDiffers,
            format!("its timeout is {} in OLD, {} in NEW", old.scrape_timeout, new.scrape_timeout),
        ));
    }
    // Not all servers report the interval.
    let intervals_ms =
        parse_duration_ms(&old.scrape_interval).ok().zip(parse_duration_ms(&new.scrape_interval).ok());
    let detail = format!("every {} in OLD, every {} in NEW", old.scrape_interval, new.scrape_interval);
    intervals_ms.filter(|(old_ms, new_ms)| old_ms != new_ms).map(|_| (Cause::IntervalDiffers, detail))
}

fn blame(job: &str, cause: Cause, report: &mut ComparisonReport) {
    // Another interval explains no missing series, and would hide their cause.
    if cause != Cause::IntervalDiffers && !job.is_empty() {
        report.blamed_jobs.entry(job.to_owned()).or_insert(cause);
    }
}
