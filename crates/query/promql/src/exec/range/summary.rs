//! Makes the [summaries](model::summary) of long windows.
//!
//! A summary is a list of samples, each of which says how many others it stands for. So it is read like any other series, and the
//! summary of several summaries is that of all their samples. Those that blocks store arrive as such lists too.

use std::ops::Range;
use std::sync::Arc;

use model::histogram::CounterResetHint;
use model::summary::{find_counter_points, find_extreme, has_huge, is_huge};
use model::{DeltaMark, FloatHistogram, SampleValue, SummaryKind, SummaryKind as S};
use storage::Samples;

use crate::exec::accumulate::HistogramTotal;
use crate::exec::kahan::KahanSum;
use crate::function::FunctionKind as K;

/// Returns which samples a function needs; `None` if it needs all.
pub(crate) fn find_summary_kind(function: K) -> Option<SummaryKind> {
    Some(match function {
        K::Rate | K::Increase => S::Counter,
        K::Resets => S::Resets,
        K::Irate | K::Idelta => S::LastTwo,
        K::SumOverTime | K::AvgOverTime => S::Sum,
        K::MinOverTime => S::Min,
        K::MaxOverTime => S::Max,
        K::Delta | K::CountOverTime | K::PresentOverTime | K::AbsentOverTime => S::Ends,
        K::FirstOverTime | K::LastOverTime | K::TsOfFirstOverTime | K::TsOfLastOverTime => S::Ends,
        _ => return None,
    })
}

/// Appends the summary of some samples, none of which is a staleness marker.
pub(in crate::exec) fn summarize(
    kind: SummaryKind,
    samples: &Samples,
    piece: Range<usize>,
    out: &mut Samples,
) {
    let has_starts = !samples.start_timestamps.is_empty();
    let repeated = has_starts.then(|| piece.clone().find(|at| samples.is_previous_total(*at))).flatten();
    let Some(repeated) = repeated else {
        return summarize_runs(kind, samples, piece, out);
    };
    let mut totals = Samples::default();
    totals.extend_from(samples, piece.filter(|at| !samples.is_previous_total(*at)));
    summarize_runs(kind, &totals, 0..totals.len(), out);
    // A rate needs only the first previous total of its window.
    if kind == S::Counter {
        let time_ms = samples.timestamps[repeated];
        let position = out.timestamps.partition_point(|other_ms| *other_ms < time_ms);
        out.insert(position, time_ms, samples.start(repeated), samples.value(repeated));
    }
}

fn summarize_runs(kind: SummaryKind, samples: &Samples, mut piece: Range<usize>, out: &mut Samples) {
    let is_plain = samples.histograms.is_empty() && samples.start_timestamps.is_empty();
    while !piece.is_empty() {
        // Functions notice where the form of samples changes, so each run of one form is summarized alone.
        let mut others = piece.start + 1..piece.end;
        let change = if is_plain { None } else { others.find(|at| !continues(samples, *at)) };
        let end = change.unwrap_or(piece.end);
        summarize_run(kind, samples, piece.start..end, out);
        piece.start = end;
    }
}

fn summarize_run(kind: SummaryKind, samples: &Samples, run: Range<usize>, out: &mut Samples) {
    let first = run.start;
    let last = run.end - 1;
    let has_floats = samples.histogram(last).is_none();
    match kind {
        S::Counter | S::Resets if has_floats => {
            keep(kind, samples, find_counter_points(&samples.floats[run]).map(|at| first + at), out);
        }
        S::Counter | S::Resets => {
            let is_needed = |at: &usize| {
                *at == first || *at == last || is_reset(samples, *at) || is_reset(samples, at + 1)
            };
            keep(kind, samples, run.filter(is_needed), out);
        }
        S::Sum if has_floats => add_floats(samples, run, out),
        S::Sum => add_histograms(samples, run, out),
        S::Min if has_floats => push_extreme(samples, run, |value, least| value < least, out),
        S::Max if has_floats => push_extreme(samples, run, |value, most| value > most, out),
        S::LastTwo => out.extend_from(samples, last.saturating_sub(1).max(first)..run.end),
        S::Ends | S::Min | S::Max => keep(kind, samples, [first, last].into_iter().take(run.len()), out),
    }
}

/// Appends the samples at some positions, among them both ends of their run. Each also stands for those that were left out before it,
/// and has their marks.
fn keep(kind: SummaryKind, samples: &Samples, positions: impl Iterator<Item = usize>, out: &mut Samples) {
    let mut next = None;
    for at in positions {
        let first = next.replace(at + 1).unwrap_or(at);
        let mut value = samples.value(at);
        if let SampleValue::Histogram(histogram) = &mut value
            && kind.finds_resets()
            && at > first
            && histogram.reset_hint == CounterResetHint::Unknown
        {
            // Its predecessor is left out, so nobody could find this out again.
            Arc::make_mut(histogram).reset_hint = CounterResetHint::NotReset;
        }
        let mark = samples.start_timestamps.get(first..=at).and_then(DeltaMark::find_greatest);
        out.push_value(samples.timestamps[at], mark.map_or(samples.start(at), DeltaMark::to_start), value);
        if kind != S::Resets {
            out.hide_last(count(samples, first..at + 1) - 1);
        }
    }
}

/// Returns how many samples some stand for, themselves included.
fn count(samples: &Samples, run: Range<usize>) -> u32 {
    let hidden = samples.hidden.get(run.clone()).unwrap_or_default();
    hidden.iter().fold(run.len() as u32, |sum, hidden| sum.saturating_add(*hidden))
}

/// Returns whether a sample has the type, the kind of buckets and the start timestamp of the one before it.
fn continues(samples: &Samples, at: usize) -> bool {
    let is_alike = match (samples.histogram(at - 1), samples.histogram(at)) {
        (Some(before), Some(after)) => {
            before.schema == after.schema
                && before.zero_threshold == after.zero_threshold
                && before.custom_bounds == after.custom_bounds
                && is_gauge(before) == is_gauge(after)
        }
        (before, after) => before.is_none() && after.is_none(),
    };
    is_alike && samples.start_without_mark(at - 1) == samples.start_without_mark(at)
}

fn is_gauge(histogram: &FloatHistogram) -> bool {
    histogram.reset_hint == CounterResetHint::Gauge
}

fn is_reset(samples: &Samples, at: usize) -> bool {
    let pair = samples.histogram(at - 1).zip(samples.histogram(at));
    pair.is_none_or(|(before, after)| after.detect_reset(before))
}

fn add_floats(samples: &Samples, run: Range<usize>, out: &mut Samples) {
    let values = &samples.floats[run.clone()];
    if values.len() <= 2 || has_huge(values) {
        return out.extend_from(samples, run);
    }
    let mut sum = KahanSum::new(values[0]);
    values[1..].iter().for_each(|value| sum.add(*value));
    let [total, error] = sum.parts();
    out.push(samples.timestamps[run.start], total);
    out.hide_last(count(samples, run.clone()) - 2);
    out.push(samples.timestamps[run.start + 1], error);
}

/// Appends one sum for each reset hint, since the result's hint and its warnings depend on which hints there are.
fn add_histograms(samples: &Samples, run: Range<usize>, out: &mut Samples) {
    let mut totals: Vec<(CounterResetHint, HistogramTotal, u32)> = Vec::new();
    for (at, histogram) in run.clone().filter_map(|at| Some((at, samples.histogram(at)?))) {
        if is_huge(histogram.sum) || is_huge(histogram.count) {
            return out.extend_from(samples, run);
        }
        let weight = count(samples, at..at + 1);
        match totals.iter_mut().find(|(hint, ..)| *hint == histogram.reset_hint) {
            Some((_, total, count)) => {
                total.add(histogram);
                *count = count.saturating_add(weight);
            }
            None => totals.push((histogram.reset_hint, HistogramTotal::new(histogram), weight)),
        }
    }
    for (at, (_, total, count)) in run.zip(totals) {
        let sum = total.sum().expect("a run has one kind of buckets");
        out.push_histogram(samples.timestamps[at], Arc::new(sum));
        out.hide_last(count - 1);
    }
}

/// Appends the best float. Any time within the run serves, since no window begins or ends there.
fn push_extreme(samples: &Samples, run: Range<usize>, beats: impl Fn(f64, f64) -> bool, out: &mut Samples) {
    let best = find_extreme(&samples.floats[run.clone()], beats).expect("a run has a sample");
    out.push(samples.timestamps[run.start], best);
}
