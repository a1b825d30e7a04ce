//! Ranges that are `anchored` or `smoothed`: the values at the borders, and the change between them
//! (Prometheus, `promql/functions.go`). Nothing is extrapolated.

pub(in super::super) mod native;

use model::TimestampMs;
use storage::Samples;

use super::cursor::WindowCursor;
use super::{RangeWindow, WindowFn, start_time, window_of};
use crate::ast::RangeMode;
use crate::function::FunctionKind as K;
use crate::plan::TimeReference;

/// Returns how a function reads such ranges, when it reads them in a way of its own.
pub(super) fn function(kind: K, mode: RangeMode) -> Option<WindowFn> {
    use RangeMode::{Anchored, Smoothed};
    Some(match (kind, mode) {
        (K::Rate, Anchored) => {
            |window| change(window, Anchored, true).map(|change| per_second(window, change))
        }
        (K::Increase, Anchored) => |window| change(window, Anchored, true),
        (K::Delta, Anchored) => |window| change(window, Anchored, false),
        (K::Rate, Smoothed) => {
            |window| change(window, Smoothed, true).map(|change| per_second(window, change))
        }
        (K::Increase, Smoothed) => |window| change(window, Smoothed, true),
        (K::Delta, Smoothed) => |window| change(window, Smoothed, false),
        _ => return None,
    })
}

fn per_second(window: &RangeWindow<'_>, change: f64) -> f64 {
    change / ((window.end_ms - window.start_ms) as f64 / 1000.0)
}

/// Returns the change from the value at the window's start to that at its end; `None` when all known samples come after
/// it.
fn change(window: &RangeWindow<'_>, mode: RangeMode, counter: bool) -> Option<f64> {
    let first = BorderSample::from_window(window, 0);
    // A counter that was zero before the end has a value there.
    let is_known =
        counter && first.began_after(lookback_start_ms(window)) && !first.began_after(window.end_ms);
    if first.time_ms > window.end_ms && !is_known {
        return None;
    }
    let WindowBorders { left, right, inside } = borders(window, mode, counter);
    // The sum of the counter's values before each of its resets.
    let mut lost = 0.0;
    if counter {
        let mut before = left;
        for sample in inside.map(|index| BorderSample::from_window(window, index)).chain([right]) {
            if sample.value < before.value || sample.began_again_after(before) {
                lost += before.value;
            }
            before = sample;
        }
    }
    Some(right.value - left.value + lost)
}

/// Returns how far back samples are looked at.
fn lookback_start_ms(window: &RangeWindow<'_>) -> TimestampMs {
    window.start_ms.saturating_sub(window.before_ms)
}

/// A sample, or the value on a border.
#[derive(Clone, Copy)]
struct BorderSample {
    time_ms: TimestampMs,
    value: f64,
    /// Its start timestamp; 0 if unknown.
    start_ms: TimestampMs,
}

impl BorderSample {
    fn from_window(window: &RangeWindow<'_>, index: usize) -> Self {
        let start_ms = window.starts.get(index).copied().unwrap_or(TimestampMs::ZERO);
        Self { time_ms: window.times[index], value: window.values[index], start_ms }
    }

    /// Returns whether it is known to count from a later time on.
    fn began_after(self, time_ms: TimestampMs) -> bool {
        self.start_ms != TimestampMs::ZERO && self.start_ms > time_ms && self.start_ms < self.time_ms
    }

    fn began_again_after(self, before: Self) -> bool {
        start_time::began_again((before.time_ms, before.start_ms), (self.time_ms, self.start_ms))
    }

    /// Returns the zero that it began with.
    fn beginning(self) -> Self {
        Self { time_ms: self.start_ms, value: 0.0, ..self }
    }
}

struct WindowBorders {
    left: BorderSample,
    right: BorderSample,
    /// The samples between the borders.
    inside: std::ops::Range<usize>,
}

/// Returns the values at both ends of a window.
fn borders(window: &RangeWindow<'_>, mode: RangeMode, counter: bool) -> WindowBorders {
    let times = window.times;
    let last = window.times.len() - 1;
    let sample = |index: usize| BorderSample::from_window(window, index);
    let begin = usize::from(times[0] <= window.start_ms);
    let end = last + usize::from(times[last] < window.end_ms);
    let left =
        BorderNeighbours { before: (begin > 0).then(|| sample(0)), after: Some(sample(begin.min(last))) };
    let right = if times[last] <= window.end_ms {
        BorderNeighbours { before: Some(sample(last)), after: None }
    } else {
        BorderNeighbours { before: last.checked_sub(1).map(sample), after: Some(sample(last)) }
    };
    WindowBorders {
        left: left.at(window, window.start_ms, mode, counter),
        right: right.at(window, window.end_ms, mode, counter),
        inside: begin..end.max(begin),
    }
}

/// The samples next to a border; at least one exists.
struct BorderNeighbours {
    /// The last sample at or before the border.
    before: Option<BorderSample>,
    after: Option<BorderSample>,
}

impl BorderNeighbours {
    /// Returns the estimated value of the series at the border.
    fn at(
        self,
        window: &RangeWindow<'_>,
        time_ms: TimestampMs,
        mode: RangeMode,
        counter: bool,
    ) -> BorderSample {
        let (mut from, mut to) = match (self.before, self.after) {
            (Some(before), Some(after)) if before.time_ms < time_ms => (before, after),
            (Some(before), _) => return BorderSample { time_ms, ..before },
            (None, after) => {
                let after = after.expect("there is a sample on one side at least");
                let start_ms = if after.start_ms <= time_ms { after.start_ms } else { TimestampMs::ZERO };
                if !counter || !after.began_after(lookback_start_ms(window)) {
                    return BorderSample { time_ms, start_ms, ..after };
                }
                if after.began_after(time_ms) {
                    return BorderSample { time_ms, value: 0.0, start_ms };
                }
                (after.beginning(), after)
            }
        };
        if counter && to.began_after(time_ms) {
            to = to.beginning();
        } else if counter && to.began_again_after(from) {
            from = to.beginning();
        }
        let value = match mode {
            RangeMode::Anchored => from.value,
            RangeMode::Smoothed => {
                interpolate((from.time_ms, from.value), (to.time_ms, to.value), time_ms, counter)
            }
        };
        BorderSample { time_ms, value, start_ms: from.start_ms }
    }
}

/// Returns the value between two points; a counter that fell in between restarted at zero.
pub(in super::super) fn interpolate(
    from: (TimestampMs, f64),
    to: (TimestampMs, f64),
    time_ms: TimestampMs,
    counter: bool,
) -> f64 {
    let start = if counter && to.1 < from.1 { 0.0 } else { from.1 };
    start + (to.1 - start) * time_ms.ms_since(from.0) as f64 / to.0.ms_since(from.0) as f64
}

/// Returns the points of a range as a result: one on each border, and the samples between them.
pub(in super::super) fn points(
    samples: &Samples,
    reference: &TimeReference,
    time_ms: TimestampMs,
    mode: RangeMode,
) -> Vec<(TimestampMs, f64)> {
    let end_ms = reference.window_end(time_ms);
    let Some(seen) = WindowCursor::new(&samples.timestamps, reference).advance(end_ms) else {
        return Vec::new();
    };
    let window = &window_of(samples, seen, reference, time_ms);
    let WindowBorders { left, right, inside } = borders(window, mode, false);
    let inner = inside.map(|index| (window.times[index], window.values[index]));
    [(window.start_ms, left.value)].into_iter().chain(inner).chain([(window.end_ms, right.value)]).collect()
}
