//! Compares the current series of each metric by their labels. A series counts if it exists at both ends of the recent time.
//!
//! The series of each metric are counted first, so that they can be read in requests of a limited size.

use std::collections::{BTreeMap, BTreeSet};

use futures::StreamExt as _;
use model::LabelSet;
use model::labels::quote;

use super::Comparison;
use super::mismatch::{self, Mismatch, MismatchKind};
use super::report::{Cause, ComparisonReport};
use super::servers::{RangeResult, Sides, StepGrid};
use crate::cli::CompareCheck::{self, Metrics};

/// How many metrics one request names.
pub(super) const NAMES_PER_REQUEST_MAX: usize = 100;
/// How many series one request reads. A metric with more is compared by their number alone.
const SERIES_PER_REQUEST_MAX: usize = 20_000;
/// The check of alerts covers these, and allows for alerts that are still pending.
const ALERT_METRICS: [&str; 2] = ["ALERTS", "ALERTS_FOR_STATE"];

/// The number of series of each metric.
type SeriesCounts = BTreeMap<String, Sides<usize>>;

pub(super) async fn compare(comparison: &Comparison<'_>, report: &mut ComparisonReport) {
    let recent = comparison.recent();
    let Some(counts) = count_series(comparison, recent, Metrics, report).await else { return };
    if counts.is_empty() {
        return report.add_not_compared(Metrics, "all", "no current series on either side");
    }
    for (name, count) in counts.iter().filter(|(_, count)| count.old.max(count.new) > SERIES_PER_REQUEST_MAX)
    {
        compare_counts(name, *count, comparison.flags.tolerance_percent, report);
    }
    let batches = split_into_batches(&counts);
    let requests = batches.iter().map(|names| async move {
        (names, comparison.servers.query_range(&write_selector(names), recent).await)
    });
    let mut responses = comparison.send_all("metrics", requests.collect());
    while let Some((names, response)) = responses.next().await {
        match response {
            Ok(series) => compare_series(names, &series, &counts, report),
            Err(failure) => report.add_failure(Metrics, &name_batch(names), failure),
        }
    }
}

/// Returns the highest number of series that each metric has at these steps. Failures are reported under `check`.
pub(super) async fn count_series(
    comparison: &Comparison<'_>,
    steps: StepGrid,
    check: CompareCheck,
    report: &mut ComparisonReport,
) -> Option<SeriesCounts> {
    let [start, end] = [steps.start_ms, steps.end_ms].map(|time_ms| time_ms.seconds().to_string());
    let parameters = [("start", &*start), ("end", &*end)];
    let lists =
        comparison.servers.get::<Option<Vec<String>>>("/api/v1/label/__name__/values", &parameters).await;
    let lists = lists.map_err(|failure| report.add_failure(check, "all", failure)).ok()?;
    let names: BTreeSet<&str> = lists.old.iter().chain(&lists.new).flatten().map(String::as_str).collect();
    let names: Vec<&str> = names.into_iter().filter(|name| !ALERT_METRICS.contains(name)).collect();
    let requests = names.chunks(NAMES_PER_REQUEST_MAX).map(|names| async move {
        let query = format!("count by (__name__) ({})", write_selector(names));
        (names, comparison.servers.query_range(&query, steps).await)
    });
    let mut responses = comparison.send_all("counting series", requests.collect());
    let mut counts = SeriesCounts::new();
    while let Some((names, response)) = responses.next().await {
        match response {
            Ok(results) => {
                let highest =
                    |values: &BTreeMap<usize, f64>| values.values().copied().fold(0.0, f64::max) as usize;
                for (labels, values) in &results.old {
                    counts.entry(labels.metric_name().to_owned()).or_default().old = highest(values);
                }
                for (labels, values) in &results.new {
                    counts.entry(labels.metric_name().to_owned()).or_default().new = highest(values);
                }
            }
            Err(failure) => report.add_failure(check, &name_batch(names), failure),
        }
    }
    Some(counts)
}

/// Groups the metrics whose series can be read into requests.
fn split_into_batches(counts: &SeriesCounts) -> Vec<Vec<&str>> {
    let mut batches: Vec<Vec<&str>> = Vec::new();
    let mut room = 0;
    for (name, count) in counts {
        let series = count.old.max(count.new);
        match batches.last_mut() {
            _ if series > SERIES_PER_REQUEST_MAX => continue,
            Some(batch) if series <= room && batch.len() < NAMES_PER_REQUEST_MAX => batch.push(name),
            _ => {
                batches.push(vec![name]);
                room = SERIES_PER_REQUEST_MAX;
            }
        }
        room -= series;
    }
    batches
}

pub(super) fn write_selector(names: &[&str]) -> String {
    let mut pattern = String::new();
    for name in names {
        pattern.extend((!pattern.is_empty()).then_some('|'));
        for character in name.chars() {
            pattern.extend(r"\.+*?()|[]{}^$".contains(character).then_some('\\'));
            pattern.push(character);
        }
    }
    format!("{{__name__=~{}}}", quote(&pattern))
}

fn name_batch(names: &[&str]) -> String {
    format!("{} metrics from {}", names.len(), names[0])
}

fn compare_counts(name: &str, count: Sides<usize>, tolerance_percent: u8, report: &mut ComparisonReport) {
    let detail = format!("{} series in OLD, {} in NEW", count.old, count.new);
    let own = match count {
        Sides { old, new } if old.abs_diff(new) * 100 <= old * usize::from(tolerance_percent) => {
            return report.add_not_compared(
                Metrics,
                name,
                &format!("{detail}: too many to compare their labels"),
            );
        }
        Sides { old: 0, .. } => Cause::OnlyInNew,
        Sides { old, new } if old > new => Cause::SeriesMissing,
        _ => Cause::SeriesAdded,
    };
    let cause = report.cause_of_change(own, "", &[name]);
    report.add_difference(Metrics, cause, name, detail);
    report.blame_name(name, "", cause);
}

fn compare_series(
    names: &[&str],
    series: &Sides<RangeResult>,
    counts: &SeriesCounts,
    report: &mut ComparisonReport,
) {
    let unmatched = Sides {
        old: lasting_without_match(&series.old, &series.new),
        new: lasting_without_match(&series.new, &series.old),
    };
    let mut different = BTreeSet::new();
    for Mismatch { job, metric, kind, detail } in mismatch::explain(unmatched) {
        let is_new_metric = counts.get(&metric).is_none_or(|count| count.old == 0);
        let cause = match kind {
            MismatchKind::Missing => report.cause_of_change(Cause::SeriesMissing, &job, &[&metric]),
            // If both scrape its job, the old server drops the metric on purpose.
            MismatchKind::Added if is_new_metric && !report.shared_jobs.contains(&job) => Cause::OnlyInNew,
            MismatchKind::Added => report.cause_of_addition(Cause::SeriesAdded, &job, &[&metric]),
            MismatchKind::Relabeled => report.cause_of_change(Cause::LabelsDiffer, &job, &[&metric]),
        };
        if cause == Cause::EndsWithOld && counts.get(&metric).is_some_and(|count| count.new == 0) {
            report.ending_metrics.insert(metric.clone());
        }
        // The check of targets has named an added job. Its hundreds of metrics would hide other additions.
        if cause != Cause::OnlyInNew || report.blamed_jobs.get(&job) != Some(&Cause::OnlyInNew) {
            report.add_difference(Metrics, cause, &metric, detail);
        }
        // An added job does not excuse every addition to a query of `up`.
        if cause != Cause::OnlyInNew || is_new_metric {
            report.blame_name(&metric, &job, cause);
            different.insert(metric);
        }
    }
    let shared: BTreeSet<&str> = series
        .old
        .keys()
        .filter(|labels| series.new.contains_key(*labels))
        .map(LabelSet::metric_name)
        .collect();
    for name in names.iter().filter(|name| counts[**name].old > 0 && !different.contains(**name)) {
        if shared.contains(name) {
            report.add_same(Metrics, 1);
        } else {
            report.add_not_compared(Metrics, name, "its series have just begun or ended");
        }
    }
}

/// Returns the series that one side has at both steps, and the other at neither.
pub(super) fn lasting_without_match<'a>(side: &'a RangeResult, other: &RangeResult) -> Vec<&'a LabelSet> {
    let unmatched = side.iter().filter(|(labels, values)| values.len() == 2 && !other.contains_key(*labels));
    unmatched.map(|(labels, _)| labels).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_request_reads_a_limited_number_of_series() {
        let sizes = [("a", 15_000), ("b", 5000), ("c", 1), ("huge", 20_001), ("i.j", 7)];
        let counts = sizes.map(|(name, old)| (name.to_owned(), Sides { old, new: 0 })).into();
        let selectors: Vec<String> =
            split_into_batches(&counts).iter().map(|names| write_selector(names)).collect();
        assert_eq!(selectors, [r#"{__name__=~"a|b"}"#, r#"{__name__=~"c|i\\.j"}"#]);
    }
}
