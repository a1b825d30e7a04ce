//! Summaries of long windows: the few samples of a time range from which a function gives the same result as from all of them.
//!
//! A summary is a list of samples, each of which says how many others it stands for. So it is read like any other series, and the
//! summary of several summaries is that of all their samples. It only holds for windows that cover its whole range.

use std::ops::Range;
use std::sync::Arc;

use model::histogram::CounterResetHint;
use model::{DeltaMark, FloatHistogram, SampleValue};
use storage::Samples;

use crate::exec::accumulate::HistogramTotal;
use crate::exec::kahan::KahanSum;
use crate::function::FunctionKind as K;

/// Larger floats are not added up in advance: whether their sum overflows would depend on the order.
const SUMMAND_MAX: f64 = 1e290;

/// Which samples a function needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum SummaryKind {
    /// The first and the last.
    Ends,
    LastTwo,
    /// The first, the last, and those on both sides of each reset.
    Counter,
    /// The same without a count of the others, which `resets` would take for hidden resets.
    Resets,
    /// Their sum and its rounding error.
    Sum,
    Min,
    Max,
}

impl SummaryKind {
    /// Returns `None` for a function that needs all samples.
    pub(crate) fn for_function(kind: K) -> Option<Self> {
        Some(match kind {
            K::Rate | K::Increase => Self::Counter,
            K::Resets => Self::Resets,
            K::Irate | K::Idelta => Self::LastTwo,
            K::SumOverTime | K::AvgOverTime => Self::Sum,
            K::MinOverTime => Self::Min,
            K::MaxOverTime => Self::Max,
            K::Delta | K::CountOverTime | K::PresentOverTime | K::AbsentOverTime => Self::Ends,
            K::FirstOverTime | K::LastOverTime | K::TsOfFirstOverTime | K::TsOfLastOverTime => Self::Ends,
            _ => return None,
        })
    }

    /// Returns whether the function looks for counter resets, and so at start timestamps and the hints of histograms.
    pub(crate) fn finds_resets(self) -> bool {
        matches!(self, Self::Counter | Self::Resets | Self::LastTwo)
    }

    /// Appends the summary of some samples, none of which is a staleness marker.
    pub(in crate::exec) fn summarize(self, samples: &Samples, mut piece: Range<usize>, out: &mut Samples) {
        let is_plain = samples.histograms.is_empty() && samples.start_timestamps.is_empty();
        while !piece.is_empty() {
            // Functions notice where the form of samples changes, so each run of one form is summarized alone.
            let mut others = piece.start + 1..piece.end;
            let change = if is_plain { None } else { others.find(|at| !continues(samples, *at)) };
            let end = change.unwrap_or(piece.end);
            self.summarize_run(samples, piece.start..end, out);
            piece.start = end;
        }
    }

    fn summarize_run(self, samples: &Samples, run: Range<usize>, out: &mut Samples) {
        let last = run.end - 1;
        let is_end = |at: usize| at == run.start || at == last;
        let has_floats = samples.histogram(last).is_none();
        match self {
            Self::Counter | Self::Resets if has_floats => {
                let is_needed = |at| is_end(at) || falls(samples, at) || falls(samples, at + 1);
                self.keep(samples, run.clone(), is_needed, out);
            }
            Self::Counter | Self::Resets => {
                let is_needed = |at| is_end(at) || is_reset(samples, at) || is_reset(samples, at + 1);
                self.keep(samples, run.clone(), is_needed, out);
            }
            Self::Sum if has_floats => add_floats(samples, run, out),
            Self::Sum => add_histograms(samples, run, out),
            Self::Min if has_floats => push_extreme(samples, run, |value, least| value < least, out),
            Self::Max if has_floats => push_extreme(samples, run, |value, most| value > most, out),
            Self::LastTwo => out.extend_from(samples, last.saturating_sub(1).max(run.start)..run.end),
            Self::Ends | Self::Min | Self::Max => self.keep(samples, run.clone(), is_end, out),
        }
    }

    /// Appends the chosen samples, among them the last; each also stands for those that were left out before it, and has their marks.
    fn keep(self, samples: &Samples, run: Range<usize>, choose: impl Fn(usize) -> bool, out: &mut Samples) {
        let mut first = run.start;
        for at in run.filter(|at| choose(*at)) {
            let mut value = samples.value(at);
            if let SampleValue::Histogram(histogram) = &mut value
                && self.finds_resets()
                && at > first
                && histogram.reset_hint == CounterResetHint::Unknown
            {
                // Its predecessor is left out, so nobody could find this out again.
                Arc::make_mut(histogram).reset_hint = CounterResetHint::NotReset;
            }
            let mark = samples.start_timestamps.get(first..=at).and_then(DeltaMark::find_greatest);
            out.push_value(
                samples.timestamps[at],
                mark.map_or(samples.start(at), DeltaMark::to_start),
                value,
            );
            if self != Self::Resets {
                out.hide_last(count(samples, first..at + 1) - 1);
            }
            first = at + 1;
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

/// Returns whether a float is below the one before it. Next to a NaN, a fall is no reset, and it must not become one.
fn falls(samples: &Samples, at: usize) -> bool {
    samples.floats[at].partial_cmp(&samples.floats[at - 1]).is_none_or(|order| order.is_lt())
}

fn is_reset(samples: &Samples, at: usize) -> bool {
    let pair = samples.histogram(at - 1).zip(samples.histogram(at));
    pair.is_none_or(|(before, after)| after.detect_reset(before))
}

fn is_huge(value: f64) -> bool {
    value.is_finite() && value.abs() > SUMMAND_MAX
}

fn add_floats(samples: &Samples, run: Range<usize>, out: &mut Samples) {
    let values = &samples.floats[run.clone()];
    if values.len() <= 2 || values.iter().copied().any(is_huge) {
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

/// Appends the first float that no other one beats; a NaN only when all are.
fn push_extreme(samples: &Samples, run: Range<usize>, beats: impl Fn(f64, f64) -> bool, out: &mut Samples) {
    let values = &samples.floats;
    let mut best = run.start;
    for at in run {
        if beats(values[at], values[best]) || values[best].is_nan() {
            best = at;
        }
    }
    out.push(samples.timestamps[best], values[best]);
}
