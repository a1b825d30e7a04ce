//! Compares the active targets: their labels, whether they can be scraped, and how often.

use std::collections::{BTreeMap, BTreeSet};

use model::LabelSet;
use model::time::parse_duration_ms;
use serde::Deserialize;

use super::Comparison;
use super::mismatch::{self, Mismatch, MismatchKind};
use super::report::{Cause, ComparisonReport};
use super::servers::{ApiLabels, Sides};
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
    let targets: Sides<TargetsByLabels> = lists.map(|list| {
        let targets = list.active_targets.into_iter().flatten();
        targets.map(|target| (servers.comparable_labels(target.labels.clone()), target)).collect()
    });
    if targets.old.is_empty() {
        report.add_not_compared(Targets, "all", "OLD has no targets");
        return None;
    }
    report_unmatched(&targets, report);
    for (labels, old) in &targets.old {
        let Some(new) = targets.new.get(labels) else { continue };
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
