//! Resets and changes among samples of which some are histograms. Going from one kind to the other is both.

use model::TimestampMs;

use super::mixed::WindowSample;
use super::start_time;
use crate::function::FunctionKind;

/// A sample with its start timestamp, 0 if unknown.
#[derive(Clone, Copy)]
pub(super) struct StartedSample<'a> {
    pub(super) time_ms: TimestampMs,
    pub(super) start_ms: TimestampMs,
    pub(super) point: WindowSample<'a>,
}

/// Counts resets, or changes for any other function; the samples are in time order.
pub(super) fn count(kind: FunctionKind, points: &[StartedSample<'_>]) -> f64 {
    let counts = match kind {
        FunctionKind::Resets => is_reset,
        _ => is_change,
    };
    points.windows(2).filter(|pair| counts(&pair[0], &pair[1])).count() as f64
}

fn is_reset(before: &StartedSample<'_>, after: &StartedSample<'_>) -> bool {
    let starts = [before.start_ms, after.start_ms];
    let began_again = || start_time::is_reset(&[before.time_ms, after.time_ms], &starts, 1);
    match (before.point, after.point) {
        (WindowSample::Float(before), WindowSample::Float(after)) => after < before || began_again(),
        (WindowSample::Histogram(before), WindowSample::Histogram(after)) => {
            began_again() || after.detect_reset(before)
        }
        _ => true,
    }
}

fn is_change(before: &StartedSample<'_>, after: &StartedSample<'_>) -> bool {
    match (before.point, after.point) {
        (WindowSample::Float(before), WindowSample::Float(after)) => {
            before != after && !(before.is_nan() && after.is_nan())
        }
        (WindowSample::Histogram(before), WindowSample::Histogram(after)) => !after.equals(before),
        _ => true,
    }
}
