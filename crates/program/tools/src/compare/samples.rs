//! Finds samples that the new server lacks although it gets them from the old one, as a standby does.
//!
//! The other checks allow for two servers that scrape by themselves, and so overlook a few missing samples. This one counts them all.

use futures::StreamExt as _;
use model::labels::quote;
use model::{TimeRange, TimestampMs};

use super::report::{Cause, ComparisonReport};
use super::servers::{FailedRequest, RangeResult, Sides, StepGrid};
use super::{Comparison, STEPS};
use crate::cli::CompareCheck::History;
use crate::tools::table::time;

pub(super) async fn compare(comparison: &Comparison<'_>, span: TimeRange, report: &mut ComparisonReport) {
    let [start, end] = [span.start, span.end].map(|time_ms| time_ms.seconds().to_string());
    let parameters = [("start", &*start), ("end", &*end), ("partial_response", "false")];
    let lists = comparison.servers.get::<Option<Vec<String>>>("/api/v1/label/__name__/values", &parameters);
    let names = match lists.await {
        Ok(lists) => lists.old.unwrap_or_default(),
        Err(failure) => return add_failure("all", failure, report),
    };
    let step_ms = span.end.ms_since(span.start) / STEPS + 1;
    let grid = StepGrid { start_ms: span.end - (STEPS - 1) * step_ms, end_ms: span.end, step_ms };
    // The function drops the name, so each metric needs its own query. The labels keep apart what each side scrapes by itself.
    let requests = names.iter().map(|name| async move {
        let query =
            format!("sum by (job, namespace) (count_over_time({{__name__={}}}[{step_ms}ms]))", quote(name));
        (name, comparison.servers.query_range(&query, grid).await)
    });
    let mut responses = comparison.send_all("counting samples", requests.collect());
    while let Some((name, response)) = responses.next().await {
        match response.map(|counts| find_missing(&counts, grid)) {
            Ok(None) => report.add_same(History, 1),
            Ok(Some((samples, start_ms, end_ms))) => {
                let detail =
                    format!("NEW lacks {samples} samples from {} to {}", time(start_ms), time(end_ms));
                report.add_difference(History, Cause::SamplesMissing, name, detail);
            }
            Err(failure) => add_failure(name, failure, report),
        }
    }
}

/// Samples that were not counted are unknown, whatever the reason.
fn add_failure(subject: &str, failure: FailedRequest, report: &mut ComparisonReport) {
    let reason = match failure {
        FailedRequest::Old(error) => format!("OLD fails: {}", error.text),
        FailedRequest::New(error) => format!("NEW fails: {}", error.text),
    };
    report.add_unknown(History, subject, &reason);
}

/// Returns how many samples the new server lacks, and two times between which they lie.
fn find_missing(counts: &Sides<RangeResult>, grid: StepGrid) -> Option<(u64, TimestampMs, TimestampMs)> {
    let mut samples = 0;
    let mut steps = Vec::new();
    for (labels, old_counts) in &counts.old {
        for (step, old_count) in old_counts {
            let new_count =
                counts.new.get(labels).and_then(|counts| counts.get(step)).copied().unwrap_or_default();
            if new_count < *old_count {
                samples += (old_count - new_count) as u64;
                steps.push(*step);
            }
        }
    }
    Some((samples, grid.time_ms(*steps.iter().min()?) - grid.step_ms, grid.time_ms(*steps.iter().max()?)))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use model::LabelSet;

    use super::*;

    #[test]
    fn a_surplus_does_not_hide_missing_samples() {
        let grid = StepGrid { start_ms: TimestampMs(10), end_ms: TimestampMs(40), step_ms: 10 };
        let side = |counts: [f64; 4]| {
            let steps: BTreeMap<usize, f64> = counts.into_iter().enumerate().collect();
            RangeResult::from([(LabelSet::from_pairs([("job", "app")]), steps)])
        };
        let find = |new| find_missing(&Sides { old: side([5.0; 4]), new }, grid);
        assert_eq!(find(side([5.0, 5.0, 6.0, 5.0])), None);
        assert_eq!(find(side([5.0, 4.0, 3.0, 9.0])), Some((3, TimestampMs(10), TimestampMs(30))));
        assert_eq!(find(RangeResult::new()), Some((20, TimestampMs(0), TimestampMs(40))));
    }
}
