//! `smoothed` instant selectors: the value between the samples before and after a step.

use std::sync::Arc;

use model::histogram::CounterResetHint;
use model::{FloatHistogram, TimestampMs};
use storage::Samples;

use crate::exec::note::{EvalNote, EvalNotes};
use crate::exec::range::{extended, split};
use crate::exec::vector::VectorRow;
use crate::plan::{StepGrid, TimeReference};

/// The neighbours of a time among samples of one kind.
struct SampleNeighbours {
    /// The last sample at or before it.
    before: Option<usize>,
    /// The first sample after it.
    after: Option<usize>,
}

/// Puts on each step the value between the samples before and after it, or else the one before it.
pub(super) fn fill(
    samples: &mut Samples,
    reference: &TimeReference,
    grid: &StepGrid,
    row: &mut VectorRow,
) -> EvalNotes {
    let near = reference.steps_near(&samples.timestamps, grid);
    let histograms = split(samples);
    let mut notes = EvalNotes::default();
    for step in near {
        let time_ms = reference.window_end(grid.time(step));
        let floats_near = neighbours(&samples.timestamps, reference, time_ms);
        let histograms_near = neighbours(&histograms.times, reference, time_ms);
        match (floats_near, histograms_near) {
            (SampleNeighbours { before: None, after: None }, near) => {
                let value = |index: usize| &histograms.values[index];
                let point = |index: usize| (histograms.times[index], &**value(index));
                match near {
                    SampleNeighbours { before: Some(before), after: Some(after) }
                        if point(before).0 < time_ms =>
                    {
                        if let Some(histogram) = between(point(before), point(after), time_ms, &mut notes) {
                            row.put(step, Arc::new(histogram));
                        }
                    }
                    SampleNeighbours { before: Some(before), .. } => row.put(step, Arc::clone(value(before))),
                    SampleNeighbours { before: None, .. } => {}
                }
            }
            (near, SampleNeighbours { before: None, after: None }) => {
                let point = |index: usize| (samples.timestamps[index], samples.floats[index]);
                let Some(before) = near.before.map(point) else { continue };
                let value = match near.after.map(point) {
                    Some(after) if before.0 < time_ms => extended::interpolate(before, after, time_ms, false),
                    _ => before.1,
                };
                row.set(step, value);
            }
            _ => notes.add(EvalNote::MixedWindow),
        }
    }
    notes
}

/// Finds the samples next to a time that are near enough.
fn neighbours(times: &[TimestampMs], reference: &TimeReference, time_ms: TimestampMs) -> SampleNeighbours {
    let next = times.partition_point(|time| *time <= time_ms);
    let first_ms = time_ms.saturating_sub(reference.range_ms);
    let last_ms = time_ms.saturating_add(reference.after_ms);
    SampleNeighbours {
        before: next.checked_sub(1).filter(|before| times[*before] > first_ms),
        after: Some(next).filter(|after| times.get(*after).is_some_and(|time| *time <= last_ms)),
    }
}

/// Two gauges may fall; anything else that falls was reset.
fn between(
    from: (TimestampMs, &FloatHistogram),
    to: (TimestampMs, &FloatHistogram),
    time_ms: TimestampMs,
    notes: &mut EvalNotes,
) -> Option<FloatHistogram> {
    let is_gauge = |histogram: &FloatHistogram| histogram.reset_hint == CounterResetHint::Gauge;
    let counter = !(is_gauge(from.1) && is_gauge(to.1));
    extended::native::interpolate(from, to, time_ms, counter, notes)
}
