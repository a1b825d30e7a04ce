//! Explains why samples were refused, in messages for users.

use batch::{BatchOutcome, ExistingSample, RefusalKind};
use storage::{AppendOutcome, LimitRefusal};

use crate::handle::HandleSample;

/// How much of a series' labels a message shows: they may have been refused for their size.
const SERIES_TEXT_BYTES_MAX: usize = 4096;
const CONFLICTING_TEXT: &str = "duplicate sample for timestamp";
const OUT_OF_ORDER_TEXT: &str = "out of order sample";
const TOO_OLD_TEXT: &str = "too old sample";
const TOO_NEW_TEXT: &str = "out of bounds: timestamp is too far in the future";

/// Returns why a sample was refused, in Prometheus's words if it has some (`storage/interface.go`).
fn refusal_text(kind: RefusalKind, sample: &HandleSample, existing: Option<ExistingSample>) -> String {
    let text = match kind {
        RefusalKind::Conflicting => return conflict_text(sample, existing),
        RefusalKind::OutOfOrder => OUT_OF_ORDER_TEXT,
        RefusalKind::TooOld => TOO_OLD_TEXT,
        RefusalKind::TooNew => TOO_NEW_TEXT,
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
    let text = CONFLICTING_TEXT;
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

/// Returns a message about samples that were refused for one of the [`AppendOutcome::refusals`], if there is one.
///
/// A shard describes only the first refusal of a batch, which may have another reason.
pub fn find_refusal_example<'a>(outcome: &'a AppendOutcome, reason: &str) -> Option<&'a str> {
    let first = outcome.first_refusal.as_deref()?;
    let beginnings = [
        (CONFLICTING_TEXT, "conflicting"),
        (OUT_OF_ORDER_TEXT, "out_of_order"),
        (TOO_OLD_TEXT, "too_old"),
        (TOO_NEW_TEXT, "too_new"),
    ];
    let known = beginnings.into_iter().find(|(text, _)| first.starts_with(text));
    // Each limit has words of its own.
    if reason == known.map_or("over_limit", |(_, reason)| reason) {
        return Some(first);
    }
    outcome.limit_reason().filter(|_| reason == "over_limit")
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
