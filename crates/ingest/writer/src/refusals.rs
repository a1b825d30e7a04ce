//! Explains why samples were refused, in messages for users.

use batch::{BatchOutcome, ExistingSample, RefusalKind};
use storage::{AppendOutcome, LimitRefusal};

use crate::handle::HandleSample;

/// How much of a series' labels a message shows: they may have been refused for their size.
const SERIES_TEXT_BYTES_MAX: usize = 4096;

/// Returns why a sample was refused, in Prometheus's words if it has some (`storage/interface.go`).
fn refusal_text(kind: RefusalKind, sample: &HandleSample, existing: Option<ExistingSample>) -> String {
    let text = match kind {
        RefusalKind::Conflicting => return conflict_text(sample, existing),
        RefusalKind::OutOfOrder => "out of order sample",
        RefusalKind::TooOld => "too old sample",
        RefusalKind::TooNew => "out of bounds: timestamp is too far in the future",
        RefusalKind::OverLimit => "per-shard series limit reached",
        RefusalKind::OverLabelLimit => "the limit of series for a label's value is reached",
        RefusalKind::OverTotal => "the limit of all series is reached",
        RefusalKind::HeadsFull => "there is no memory for new series",
        RefusalKind::Deleted => "out of order sample: the series' samples at this time were deleted",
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

/// Converts the shard's counts to those of the storage port, with the first refusal as text.
pub(crate) fn summarize(
    outcome: &BatchOutcome,
    samples: &[&HandleSample],
    limit_refusals: Vec<LimitRefusal>,
) -> AppendOutcome {
    let refusal = outcome.first_refusal.as_ref().and_then(|(position, kind)| {
        let sample = samples.get(*position as usize)?;
        let labels = sample.series.labels();
        let is_new = matches!(
            kind,
            RefusalKind::OverLimit
                | RefusalKind::OverLabelLimit
                | RefusalKind::OverTotal
                | RefusalKind::HeadsFull
        );
        let reported = limit_refusals.iter().find(|reported| is_new && reported.concerns(&labels));
        let text = reported.map_or_else(
            || refusal_text(*kind, sample, outcome.first_existing),
            |reported| reported.reason.clone(),
        );
        let series = labels.to_string();
        let shown = &series[..series.floor_char_boundary(SERIES_TEXT_BYTES_MAX)];
        let rest = if shown.len() < series.len() { "..." } else { "" };
        Some(format!("{text}: series {shown}{rest}, timestamp {}", sample.time_ms))
    });
    AppendOutcome {
        accepted: outcome.accepted,
        duplicate: outcome.duplicate + outcome.skipped_markers,
        conflicting: outcome.conflicting,
        out_of_order: outcome.out_of_order,
        too_old: outcome.too_old,
        too_new: outcome.too_new,
        over_limit: outcome.over_limit,
        limit_refusals,
        first_refusal: refusal,
        ..AppendOutcome::default()
    }
}
