//! Start timestamps: when the counter behind a sample started (Prometheus, `promql/functions.go`).

use model::TimestampMs;

use super::cursor::WindowCursor;
use crate::plan::{StepGrid, TimeReference};

/// Returns whether the counter restarted between the sample at a position and the one before it. There may be
/// no starts.
pub(super) fn is_reset(times: &[TimestampMs], starts: &[TimestampMs], index: usize) -> bool {
    let Some(starts) = starts.get(index - 1..=index) else { return false };
    began_again((times[index - 1], starts[0]), (times[index], starts[1]))
}

/// Returns whether the counter restarted between two samples, given the times and starts of both.
pub(super) fn began_again(
    (before, before_start): (TimestampMs, TimestampMs),
    (time, start): (TimestampMs, TimestampMs),
) -> bool {
    // Zero is unknown; a start at its own sample is how OpenTelemetry says so, and a later one is wrong.
    if start == before_start || start == TimestampMs::ZERO || start >= time || start < before {
        return false;
    }
    // A start at the previous sample is that of a delta, unless even that sample's own start is unknown.
    start > before || before_start != TimestampMs::ZERO && before_start < before
}

/// Returns the start timestamp of a window's first sample, if that is within the window. There may be no starts.
pub(super) fn for_first(
    times: &[TimestampMs],
    starts: &[TimestampMs],
    window_start_ms: TimestampMs,
) -> Option<TimestampMs> {
    let start = *starts.first()?;
    (start != TimestampMs::ZERO && start > window_start_ms && start < times[0]).then_some(start)
}

/// Returns whether the sample at a position began to count before the one ahead of it, and not with it.
pub(super) fn overlaps(times: &[TimestampMs], starts: &[TimestampMs], index: usize) -> bool {
    let Some([before_start, start]) = starts.get(index - 1..=index) else { return false };
    *start != TimestampMs::ZERO && *start < times[index - 1] && start != before_start
}

/// Returns whether any window holds two samples that overlap.
pub(super) fn overlap_within(
    times: &[TimestampMs],
    starts: &[TimestampMs],
    reference: &TimeReference,
    grid: &StepGrid,
) -> bool {
    let overlaps = |index: usize| overlaps(times, starts, index);
    if reference.mode.is_some() || !(1..starts.len()).any(overlaps) {
        return false;
    }
    let mut cursor = WindowCursor::new(times, reference);
    (0..grid.steps)
        .filter_map(|step| cursor.advance(reference.window_end(grid.time(step))))
        .any(|mut seen| seen.next().is_some() && seen.any(overlaps))
}
