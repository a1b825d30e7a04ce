//! `integral()`: the area under a series, in units times seconds, by one of three rules (Prometheus, `promql/functions.go`).

use super::RangeWindow;
use crate::exec::kahan::KahanSum;

/// Each gap has the height of the sample before it.
const LEFT: f64 = 0.0;
/// Each gap has the height of the sample after it.
const RIGHT: f64 = 1.0;
/// Each gap has the mean height of both, which is the default.
pub(super) const TRAPEZOIDS: f64 = 2.0;

/// Returns whether a number names a rule; others stand for the default.
pub(super) fn is_rule(rule: f64) -> bool {
    [LEFT, RIGHT, TRAPEZOIDS].contains(&rule)
}

/// Returns the warning of a number that names no rule.
pub(super) fn warning(rule: f64) -> String {
    let got = model::float::format_general(rule);
    format!("strategy should be 0, 1, or 2 (default), using 2, got {got}")
}

/// NaN counts as zero. One sample has no area.
pub(super) fn integral(window: &RangeWindow<'_>) -> Option<f64> {
    let rule = window.params[0];
    let height = |index: usize| Some(window.values[index]).filter(|value| !value.is_nan()).unwrap_or(0.0);
    let mut area = KahanSum::default();
    for index in 1..window.values.len() {
        let seconds = (window.times[index] - window.times[index - 1]) as f64 / 1000.0;
        let before = height(index - 1);
        let after = height(index);
        let parts = if rule == LEFT {
            [before, 0.0]
        } else if rule == RIGHT {
            [after, 0.0]
        } else {
            mean(before, after)
        };
        area.merge(KahanSum::from_parts(parts.map(|part| part * seconds)));
    }
    Some(area.value())
}

/// Returns the mean of two numbers and its rounding error.
fn mean(a: f64, b: f64) -> [f64; 2] {
    let sum = |a: f64, b: f64| {
        let mut sum = KahanSum::new(a);
        sum.add(b);
        sum.parts()
    };
    let whole = sum(a, b);
    if whole[0].is_infinite() && a.is_finite() && b.is_finite() {
        sum(a / 2.0, b / 2.0)
    } else {
        whole.map(|part| part / 2.0)
    }
}
