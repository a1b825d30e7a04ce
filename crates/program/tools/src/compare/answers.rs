//! Compares the results of range queries, whose samples were scraped at different moments.
//!
//! Two series differ where, for [`LASTING_STEPS`] steps in a row, only one has values, or the values of one lie clearly above those
//! of the other: by more than the tolerance, and by more than both vary in that time. A shift in time or noise does not do that.

use std::collections::{BTreeMap, BTreeSet};

use futures::StreamExt as _;
use model::labels::METRIC_NAME;
use model::{LabelSet, MatchOp};
use promql::ParserOptions;
use promql::ast::{AggregateOp, NodeKind};
use promql::function::FunctionKind;

use super::mismatch::{self, Mismatch, MismatchKind};
use super::queries::ComparedQuery;
use super::report::{Cause, ComparisonReport};
use super::servers::{FailedRequest, QueryView, RangeResult, Sides, StepGrid};
use super::{Comparison, LASTING_STEPS};
use crate::cli::CompareCheck::Answers;
use crate::tools::table::time;

/// Values by the number of their step.
type StepValues = BTreeMap<usize, f64>;

/// A query that is ready to be sent.
struct PreparedQuery {
    subject: String,
    text: String,
    /// The names of the metrics that it reads.
    metrics: Vec<String>,
    view: QueryView,
    /// Whether its values may depend on the moments of scrapes.
    reads_timestamps: bool,
    /// The user's files that have it, once for each use.
    files: Vec<String>,
}

/// How far apart two values may be; the larger of both counts.
#[derive(Clone, Copy, Default)]
struct Tolerance {
    share: f64,
    amount: f64,
}

impl PreparedQuery {
    fn find_differences(
        &self,
        results: &Sides<RangeResult>,
        comparison: &Comparison<'_>,
    ) -> Vec<AnswerDifference> {
        let share = f64::from(comparison.flags.tolerance_percent) / 100.0;
        // A step is at least the usual scrape interval.
        let amount = if self.reads_timestamps { comparison.grid.step_ms as f64 / 1000.0 } else { 0.0 };
        find_differences(results, comparison.grid, Tolerance { share, amount })
    }
}

/// A difference between two results.
struct AnswerDifference {
    /// `None` if both have the series, with other values.
    kind: Option<MismatchKind>,
    job: String,
    detail: String,
}

pub(super) async fn compare(
    comparison: &Comparison<'_>,
    queries: Vec<ComparedQuery>,
    report: &mut ComparisonReport,
) {
    if queries.is_empty() {
        return report.add_not_compared(Answers, "all", "there are no rules, --queries or --dashboards");
    }
    let mut positions = BTreeMap::new();
    let mut prepared = Vec::new();
    for mut query in queries {
        let file = query.file.take();
        let position = *positions.entry((query.text.clone(), query.view)).or_insert(prepared.len());
        if position == prepared.len() {
            prepared.push(prepare(query));
        }
        prepared[position].files.extend(file);
    }
    let requests = prepared.iter().map(|query| async move { (query, ask(query, comparison).await) });
    let mut responses = comparison.send_all("answers", requests.collect());
    while let Some((query, response)) = responses.next().await {
        match response {
            Ok((results, cause)) => report_results(query, &results, cause, comparison, report),
            Err(failure) => report.add_failure(Answers, &query.subject, failure),
        }
    }
    if !report.files.is_empty() && report.files.values().all(|file| file.compared == 0) {
        report.add_unknown(Answers, "your files", "none of their queries had values to compare");
    }
}

/// Returns both results, and the cause of their difference if a second query proves it.
async fn ask(
    query: &PreparedQuery,
    comparison: &Comparison<'_>,
) -> Result<(Sides<RangeResult>, Option<Cause>), FailedRequest> {
    let Comparison { servers, grid, .. } = comparison;
    let results = servers.query_range_as(&query.text, *grid, query.view).await?;
    if query.view == QueryView::Plain
        && servers.settings.new.cluster.is_some()
        && !query.find_differences(&results, comparison).is_empty()
        && let Ok(second) = servers.query_range_as(&query.text, *grid, QueryView::AsCluster).await
        && query.find_differences(&second, comparison).is_empty()
    {
        return Ok((results, Some(Cause::NeedsAsCluster)));
    }
    Ok((results, None))
}

fn prepare(ComparedQuery { origin, mut text, view, .. }: ComparedQuery) -> PreparedQuery {
    let mut reads_timestamps = false;
    let mut metrics = Vec::new();
    // What does not parse here is left to the servers.
    if let Ok(expression) = promql::parse_with(&text, ParserOptions::everything()) {
        let matchers = expression.selectors().flatten();
        let names = matchers.filter(|matcher| &*matcher.name == METRIC_NAME && matcher.op == MatchOp::Equal);
        metrics = names.map(|matcher| matcher.value.to_string()).collect();
        reads_timestamps = expression.nodes().any(|(_, node)| matches!(&node.kind, NodeKind::Call(function, _) if matches!(function.kind, FunctionKind::Timestamp)));
        let uses = |operators: &[AggregateOp]| {
            expression.nodes().any(
                |(_, node)| matches!(&node.kind, NodeKind::Aggregate(call) if operators.contains(&call.op)),
            )
        };
        // Each server may choose other series among equals. It still returns as many, and for topk the same values.
        if uses(&[AggregateOp::LimitK]) {
            text = format!("count({expression})");
        } else if uses(&[AggregateOp::TopK, AggregateOp::BottomK]) {
            text = format!("sum({expression})");
        }
    }
    PreparedQuery { subject: origin, text, metrics, view, reads_timestamps, files: Vec::new() }
}

fn report_results(
    query: &PreparedQuery,
    results: &Sides<RangeResult>,
    proven: Option<Cause>,
    comparison: &Comparison<'_>,
    report: &mut ComparisonReport,
) {
    let metrics: Vec<&str> = query.metrics.iter().map(String::as_str).collect();
    if let Some(metric) = metrics.iter().find(|metric| report.ending_metrics.contains(**metric)) {
        let reason = format!("it reads {metric}, which ends with OLD: replace it after the move");
        return report.add_not_compared(Answers, &query.subject, &reason);
    }
    let reads_recorded = metrics.iter().any(|metric| report.recorded_metrics.contains(*metric));
    let own = if reads_recorded { Cause::RecordedDiffers } else { Cause::AnswersDiffer };
    // One line for each cause: a query may have thousands of series.
    let mut details = BTreeMap::new();
    for AnswerDifference { kind, job, detail } in query.find_differences(results, comparison) {
        let cause = match kind {
            Some(MismatchKind::Added) => report.cause_of_addition(own, &job, &metrics),
            Some(MismatchKind::Relabeled) => report.cause_of_change(Cause::LabelsDiffer, &job, &metrics),
            Some(MismatchKind::Missing) | None => report.cause_of_change(own, &job, &metrics),
        };
        details.entry(proven.unwrap_or(cause)).or_insert(detail);
    }
    let differs = details.keys().any(|cause| cause.counts());
    if let Some(reason) = explain_incomparable(results).filter(|_| !differs) {
        report.add_not_compared(Answers, &query.subject, reason);
    } else {
        report.add_same(Answers, usize::from(!differs && !details.contains_key(&Cause::EndsWithOld)));
        query.files.iter().for_each(|file| report.files.entry(file.clone()).or_default().compared += 1);
    }
    for (cause, detail) in details {
        report.add_difference(Answers, cause, &query.subject, detail);
    }
}

/// Returns why two results prove nothing, unless some series has a finite value in both at one step.
fn explain_incomparable(Sides { old, new }: &Sides<RangeResult>) -> Option<&'static str> {
    let points = old.iter().flat_map(|(labels, values)| values.iter().map(move |point| (labels, point)));
    let mut pairs =
        points.filter_map(|(labels, (step, value))| Some((value, new.get(labels)?.get(step)?))).peekable();
    if pairs.peek().is_none() {
        return Some(if old.is_empty() && new.is_empty() { "empty on both sides" } else { "too few values" });
    }
    (!pairs.any(|(old, new)| old.is_finite() && new.is_finite()))
        .then_some("no finite value: a variable may need --var")
}

fn find_differences(
    results: &Sides<RangeResult>,
    grid: StepGrid,
    tolerance: Tolerance,
) -> Vec<AnswerDifference> {
    let unmatched = Sides {
        old: find_unmatched(&results.old, &results.new),
        new: find_unmatched(&results.new, &results.old),
    };
    let mut differences = Vec::new();
    for Mismatch { job, kind, detail, .. } in mismatch::explain(unmatched) {
        differences.push(AnswerDifference { kind: Some(kind), job, detail });
    }
    for (labels, old) in &results.old {
        let Some(new) = results.new.get(labels) else { continue };
        let Some(step) = find_lasting_difference(old, new, tolerance) else { continue };
        let values =
            Sides { old, new }.map(|values| values.get(&step).map_or("no value".to_owned(), f64::to_string));
        let detail = format!(
            "at {}, {labels} has {} in OLD and {} in NEW",
            time(grid.time_ms(step)),
            values.old,
            values.new
        );
        differences.push(AnswerDifference { kind: None, job: labels.get("job").to_owned(), detail });
    }
    differences
}

/// Returns the series that last on one side, and that the other does not have at all.
fn find_unmatched<'a>(side: &'a RangeResult, other: &RangeResult) -> Vec<&'a LabelSet> {
    let unmatched = side.iter().filter(|(labels, _)| !other.contains_key(*labels));
    let lasting = unmatched.filter(|(_, values)| {
        find_lasting_difference(values, &StepValues::new(), Tolerance::default()).is_some()
    });
    lasting.map(|(labels, _)| labels).collect()
}

/// Returns whether a series that both servers have is clearly apart at all of [`LASTING_STEPS`] steps.
pub(super) fn differs_throughout(values: Sides<&StepValues>, tolerance_percent: u8) -> bool {
    let tolerance = Tolerance { share: f64::from(tolerance_percent) / 100.0, amount: 0.0 };
    find_lasting_difference(values.old, values.new, tolerance).is_some()
}

/// Returns the first step of the first lasting difference.
fn find_lasting_difference(old: &StepValues, new: &StepValues, tolerance: Tolerance) -> Option<usize> {
    let first_steps: BTreeSet<usize> = old.keys().chain(new.keys()).copied().collect();
    first_steps.into_iter().find(|first| {
        let windows = Sides { old, new }.map(|values| {
            values.range(*first..*first + LASTING_STEPS).map(|(_, value)| *value).collect::<Vec<_>>()
        });
        match (windows.old.len(), windows.new.len()) {
            (LASTING_STEPS, 0) | (0, LASTING_STEPS) => true,
            (LASTING_STEPS, LASTING_STEPS) => are_apart(&windows.old, &windows.new, tolerance),
            _ => false,
        }
    })
}

fn are_apart(old: &[f64], new: &[f64], tolerance: Tolerance) -> bool {
    match (Sides { old, new }).map(|values| values.iter().filter(|value| value.is_finite()).count()) {
        Sides { old: LASTING_STEPS, new: LASTING_STEPS } => {}
        Sides { old: LASTING_STEPS, new: 0 } | Sides { old: 0, new: LASTING_STEPS } => return true,
        // A quotient is NaN while its divisor is 0, which may end at another step on each side.
        _ => return false,
    }
    let [(old_min, old_max), (new_min, new_max)] = [old, new].map(|values| {
        values.iter().fold((f64::MAX, f64::MIN), |(min, max), value| (min.min(*value), max.max(*value)))
    });
    let distance = (old_min - new_max).max(new_min - old_max);
    let magnitude = old.iter().chain(new).map(|value| value.abs()).fold(0.0, f64::max);
    // Sums of the same numbers in another order differ in their last digits.
    let allowed = (magnitude * tolerance.share.max(1e-9))
        .max(tolerance.amount)
        .max((old_max - old_min) + (new_max - new_min));
    distance > allowed
}

#[cfg(test)]
mod tests {
    use super::*;

    type Curve = fn(usize) -> Option<f64>;

    fn noise(step: usize) -> Option<f64> {
        Some(f64::from(crc32c::crc32c(step.pow(3).to_string().as_bytes())))
    }

    #[test]
    fn only_a_lasting_and_clear_difference_counts() {
        let cases: [(&str, Curve, Curve, Option<usize>); 10] = [
            ("a later scrape of a counter", |step| Some(step as f64), |step| Some(step as f64 + 3.0), None),
            (
                "a jump that is seen later",
                |step| Some(f64::from(step > 20)),
                |step| Some(f64::from(step > 23)),
                None,
            ),
            ("noise", noise, |step| noise(step + 100), None),
            ("within the tolerance", |_| Some(100.0), |_| Some(104.0), None),
            ("NaN on both sides", |_| Some(f64::NAN), |_| Some(f64::NAN), None),
            ("a short absence", |_| Some(1.0), |step| (!(10..17).contains(&step)).then_some(1.0), None),
            ("a hole", |_| Some(1.0), |step| (!(10..18).contains(&step)).then_some(1.0), Some(10)),
            ("beyond the tolerance", |_| Some(100.0), |_| Some(106.0), Some(0)),
            (
                "doubled since the move",
                |_| Some(1.0),
                |step| Some(if step < 50 { 1.0 } else { 2.0 }),
                Some(50),
            ),
            ("NaN on one side", |_| Some(1.0), |_| Some(f64::NAN), Some(0)),
        ];
        let tolerance = Tolerance { share: 0.05, amount: 0.0 };
        for (case, old, new, expected) in cases {
            let values: Sides<StepValues> = Sides { old, new }
                .map(|curve| (0..=60).filter_map(|step| Some((step, curve(step)?))).collect());
            assert_eq!(find_lasting_difference(&values.old, &values.new, tolerance), expected, "{case}");
            assert_eq!(
                find_lasting_difference(&values.new, &values.old, tolerance),
                expected,
                "{case}, reversed"
            );
        }
    }
}
