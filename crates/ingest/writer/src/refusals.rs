//! Explains why samples were refused, in messages for users.

use batch::{BatchOutcome, ExistingSample, RefusalKind};
use storage::{AppendOutcome, LimitRefusal, SampleRefusal};

use crate::handle::HandleSample;

/// How much of a series' labels a message shows: they may have been refused for their size.
const SERIES_TEXT_BYTES_MAX: usize = 4096;
const OUT_OF_ORDER_TEXT: &str = "out of order sample";
/// How an example from [`summarize`] names the series that describes an OpenTelemetry sender.
const TARGET_INFO_TEXT: &str = ": series target_info{";

/// Returns why a sample was refused, in Prometheus's words if it has some (`storage/interface.go`).
fn refusal_text(kind: RefusalKind, sample: &HandleSample, existing: Option<ExistingSample>) -> String {
    let text = match kind {
        RefusalKind::Conflicting => return conflict_text(sample, existing),
        RefusalKind::OtherSource => "norn.push_relabel_configs turns this and another series into one",
        RefusalKind::OutOfOrder => OUT_OF_ORDER_TEXT,
        RefusalKind::TooOld => "too old sample",
        RefusalKind::TooNew => "out of bounds: timestamp is too far in the future",
        RefusalKind::OverLimit => "per-shard series limit reached",
        RefusalKind::OverLabelLimit => "the limit of series for a label's value is reached",
        RefusalKind::OverTotal => "the limit of all series is reached",
        RefusalKind::HeadsFull => "there is no memory for new series",
        RefusalKind::Deleted => {
            return format!("{OUT_OF_ORDER_TEXT}: the series' samples at this time were deleted");
        }
    };
    text.to_owned()
}

fn conflict_text(sample: &HandleSample, existing: Option<ExistingSample>) -> String {
    let text = "duplicate sample for timestamp";
    let is_histogram = sample.wide.as_ref().is_some_and(|wide| wide.histogram.is_some());
    // Prometheus does not name the existing value for histograms.
    let existing = match existing.filter(|_| !is_histogram) {
        None => return text.to_owned(),
        Some(ExistingSample::Float(float)) => model::float::format_general(float),
        Some(ExistingSample::Histogram) => "is a histogram".to_owned(),
    };
    let time_ms = sample.time_ms;
    let value = model::float::format_general(sample.value);
    format!("{text} {time_ms}; overrides not allowed: existing {existing}, new value {value}")
}

/// Returns the count of an outcome to which a kind of refusal belongs.
fn classify(kind: RefusalKind) -> SampleRefusal {
    match kind {
        RefusalKind::Conflicting | RefusalKind::OtherSource => SampleRefusal::Conflicting,
        RefusalKind::OutOfOrder | RefusalKind::Deleted => SampleRefusal::OutOfOrder,
        RefusalKind::TooOld => SampleRefusal::TooOld,
        RefusalKind::TooNew => SampleRefusal::TooNew,
        RefusalKind::OverLimit
        | RefusalKind::OverLabelLimit
        | RefusalKind::OverTotal
        | RefusalKind::HeadsFull => SampleRefusal::OverLimit,
    }
}

/// Converts the shard's counts to those of the storage port, with an example of each refusal as text.
pub(crate) fn summarize(
    outcome: &BatchOutcome,
    samples: &[&HandleSample],
    limit_refusals: Vec<LimitRefusal>,
) -> AppendOutcome {
    let mut summary = AppendOutcome {
        accepted: outcome.accepted,
        duplicate: outcome.duplicate + outcome.skipped_markers,
        conflicting: outcome.conflicting,
        out_of_order: outcome.out_of_order,
        too_old: outcome.too_old,
        too_new: outcome.too_new,
        over_limit: outcome.over_limit,
        dropped_exemplars: outcome.dropped_exemplars,
        limit_refusals,
        ..AppendOutcome::default()
    };
    for &(position, kind) in outcome.first_refusal.iter().chain(&outcome.further_refusals) {
        let Some(sample) = samples.get(position as usize) else { continue };
        let labels = sample.series.labels();
        let reason = classify(kind);
        let mut limits = summary.limit_refusals.iter();
        let text = match limits.find(|limit| reason == SampleRefusal::OverLimit && limit.concerns(&labels)) {
            Some(limit) => limit.reason.clone(),
            None => refusal_text(kind, sample, outcome.first_existing),
        };
        let series = labels.to_string();
        let shown = &series[..series.floor_char_boundary(SERIES_TEXT_BYTES_MAX)];
        let rest = if shown.len() < series.len() { "..." } else { "" };
        summary.add_example(reason, format!("{text}: series {shown}{rest}, timestamp {}", sample.time_ms));
    }
    summary
}

/// Adds the outcome of another batch. An example of `target_info` gives way to a later one, since it does not tell a sender which
/// of its metrics is lost.
pub(crate) fn merge_outcome(total: &mut AppendOutcome, other: AppendOutcome) {
    total
        .examples
        .retain(|(reason, text)| !text.contains(TARGET_INFO_TEXT) || other.example(*reason).is_none());
    total.merge(other);
}

#[cfg(test)]
mod tests {
    use model::{LabelSet, TimestampMs};

    use super::*;
    use crate::SeriesHandle;

    #[test]
    fn target_info_is_named_only_if_no_other_series_was_refused() {
        for (names, expected) in [
            (["target_info", "a", "b"], "a"),
            (["a", "target_info", "b"], "a"),
            (["target_info"; 3], "target_info"),
        ] {
            let mut total = AppendOutcome::default();
            for name in names {
                let series = SeriesHandle::new(LabelSet::from_pairs([("__name__", name), ("job", "j")]));
                let sample = HandleSample::float(series, TimestampMs(5), 1.0);
                let mut outcome = BatchOutcome::default();
                outcome.refuse(0, RefusalKind::TooOld);
                merge_outcome(&mut total, summarize(&outcome, &[&sample], Vec::new()));
            }
            merge_outcome(&mut total, AppendOutcome::default());
            let example = format!("too old sample: series {expected}{{job=\"j\"}}, timestamp 5");
            assert_eq!((total.too_old, total.first_refusal()), (3, Some(example.as_str())));
        }
    }

    #[test]
    fn each_reason_names_a_series_of_its_own() {
        let samples = ["a", "b", "c", "d"].map(|name| {
            let series = SeriesHandle::new(LabelSet::from_pairs([("__name__", name), ("job", "j")]));
            HandleSample::float(series, TimestampMs(5), 0.0)
        });
        let mut outcome = BatchOutcome::default();
        outcome.refuse(0, RefusalKind::TooNew);
        outcome.refuse(1, RefusalKind::TooNew);
        outcome.conflict(2, ExistingSample::Float(1.0));
        outcome.refuse(3, RefusalKind::Deleted);
        let summary = summarize(&outcome, &samples.each_ref(), Vec::new());
        assert_eq!(summary.first_refusal(), summary.example(SampleRefusal::TooNew));
        assert_eq!(summary.example(SampleRefusal::TooOld), None);
        for (reason, name) in [
            (SampleRefusal::TooNew, "a"),
            (SampleRefusal::Conflicting, "c"),
            (SampleRefusal::OutOfOrder, "d"),
        ] {
            let example = summary.example(reason).expect("each has one");
            assert!(example.ends_with(&format!("series {name}{{job=\"j\"}}, timestamp 5")), "{example}");
        }
    }
}
