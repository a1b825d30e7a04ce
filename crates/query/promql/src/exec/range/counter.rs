//! Rates, increases, deltas, resets (Prometheus, `promql/functions.go`).

use model::TimestampMs;

use super::over_time::count_hidden;
use super::{RangeWindow, start_time};

/// Samples further apart than this many mean gaps are not continued up to the border.
pub(super) const EXTRAPOLATION_GAPS_MAX: f64 = 1.1;

/// Returns whether a metric's name is that of a counter, or there is none.
pub(super) fn is_counter_name(name: &str) -> bool {
    name.is_empty() || ["_total", "_sum", "_count", "_bucket"].iter().any(|suffix| name.ends_with(suffix))
}

#[inline(always)]
pub(super) fn increase(window: &RangeWindow<'_>) -> Option<f64> {
    extrapolated(window, true)
}

#[inline(always)]
pub(super) fn rate(window: &RangeWindow<'_>) -> Option<f64> {
    let range_ms = window.end_ms - window.start_ms;
    extrapolated_factor(window, true).map(|(change, factor)| change * (factor / (range_ms as f64 / 1000.0)))
}

pub(super) fn delta(window: &RangeWindow<'_>) -> Option<f64> {
    extrapolated(window, false)
}

#[inline(always)]
fn extrapolated(window: &RangeWindow<'_>, counter: bool) -> Option<f64> {
    extrapolated_factor(window, counter).map(|(change, factor)| change * factor)
}

/// Returns the change between the first and the last sample, and by how much it grows to cover the whole range.
#[inline(always)]
fn extrapolated_factor(window: &RangeWindow<'_>, counter: bool) -> Option<(f64, f64)> {
    let times = window.times;
    let values = window.values;
    let last = times.len() - 1;
    let counts_from_ms =
        if counter { start_time::for_first(times, window.starts, window.start_ms) } else { None };
    if last == 0 && counts_from_ms.is_none() {
        return None;
    }
    let first = values[0];
    let mut change = values[last] - first;
    if counter {
        for_each_reset(window, |before| change += before);
    }
    if counts_from_ms.is_some() {
        // The counter was zero at that time.
        change += first;
    }
    let falls_short = counter && counts_from_ms.is_none() && change > 0.0 && first >= 0.0;
    let to_zero = falls_short.then(|| first / change);
    let gaps = last + count_hidden(window) as usize;
    let sampled = WindowCoverage { first_ms: times[0], last_ms: times[last], gaps, counts_from_ms };
    Some((change, growth(window, &sampled, to_zero)))
}

/// Calls `visit` with the value before each reset, oldest first.
#[inline(always)]
fn for_each_reset(window: &RangeWindow<'_>, mut visit: impl FnMut(f64)) {
    if let Some(before_resets) = window.index.before_resets {
        return before_resets.iter().copied().for_each(visit);
    }
    let values = window.values;
    for index in 1..values.len() {
        if values[index] < values[index - 1] || start_time::is_reset(window.times, window.starts, index) {
            visit(values[index - 1]);
        }
    }
}

/// The part of a window that its samples cover.
pub(super) struct WindowCoverage {
    pub(super) first_ms: TimestampMs,
    pub(super) last_ms: TimestampMs,
    /// The number of samples minus one.
    pub(super) gaps: usize,
    /// When the first sample was zero, if that is known and in the window.
    pub(super) counts_from_ms: Option<TimestampMs>,
}

/// Returns by how much a change between samples grows to cover the whole range.
///
/// A counter is never below zero, so it is not followed further back than to where it was zero: `to_zero` of what the
/// samples cover, before the first.
#[inline(always)]
pub(super) fn growth(window: &RangeWindow<'_>, sampled: &WindowCoverage, to_zero: Option<f64>) -> f64 {
    if let Some(intervals) = window.intervals {
        // Intervals hold the whole change of their time, also where the series begins or ends.
        return (window.end_ms - window.start_ms) as f64 / intervals.length_ms() as f64;
    }
    if let Some(growth) = window.known_growth {
        return growth;
    }
    let seconds = |from: TimestampMs, to: TimestampMs| (to - from) as f64 / 1000.0;
    let mut to_start = seconds(window.start_ms, sampled.first_ms);
    let mut to_end = seconds(sampled.last_ms, window.end_ms);
    let mut covered = seconds(sampled.first_ms, sampled.last_ms);
    let gap = if sampled.gaps == 0 { 0.0 } else { covered / sampled.gaps as f64 };
    if let Some(from_ms) = sampled.counts_from_ms {
        // The start is known, so nothing is extrapolated.
        covered = seconds(from_ms, sampled.last_ms);
        to_start = 0.0;
    } else if to_start >= gap * EXTRAPOLATION_GAPS_MAX {
        to_start = gap / 2.0;
    }
    if let Some(share) = to_zero {
        to_start = to_start.min(covered * share);
    }
    if to_end >= gap * EXTRAPOLATION_GAPS_MAX {
        to_end = gap / 2.0;
    }
    (covered + to_start + to_end) / covered
}

pub(super) fn irate(window: &RangeWindow<'_>) -> Option<f64> {
    let [before, last] = *window.values.last_chunk::<2>()?;
    let [before_ms, last_ms] = *window.times.last_chunk::<2>()?;
    let reset = last < before || start_time::is_reset(window.times, window.starts, window.times.len() - 1);
    let change = if reset { last } else { last - before };
    Some(change / ((last_ms - before_ms) as f64 / 1000.0))
}

pub(super) fn idelta(window: &RangeWindow<'_>) -> Option<f64> {
    let [before, last] = *window.values.last_chunk::<2>()?;
    Some(last - before)
}

pub(super) fn resets(window: &RangeWindow<'_>) -> Option<f64> {
    let mut visible = 0u64;
    for_each_reset(window, |_| visible += 1);
    // Hidden resets before the first sample are not between two samples of the window.
    let before_first = window.hidden.first().map_or(0, |hidden| u64::from(*hidden));
    Some((visible + count_hidden(window) - before_first) as f64)
}

pub(super) fn changes(window: &RangeWindow<'_>) -> Option<f64> {
    let changed = |pair: &&[f64]| pair[0] != pair[1] && !(pair[0].is_nan() && pair[1].is_nan());
    Some(window.values.windows(2).filter(changed).count() as f64)
}
