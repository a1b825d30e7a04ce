//! The quantile of a set of values.

use std::cmp::Ordering;

use super::meter::Meter;
use crate::ast::PositionRange;

/// Orders floats with NaN below everything.
pub(super) fn nan_first(a: &f64, b: &f64) -> Ordering {
    a.partial_cmp(b).unwrap_or_else(|| b.is_nan().cmp(&a.is_nan()))
}

/// Returns the quantile, linear between ranks; reorders the values. Outside of 0 to 1 infinite, NaN for no values.
pub(super) fn quantile(q: f64, values: &mut [f64]) -> f64 {
    if values.is_empty() || q.is_nan() {
        return f64::NAN;
    }
    if !(0.0..=1.0).contains(&q) {
        return if q < 0.0 { f64::NEG_INFINITY } else { f64::INFINITY };
    }
    let rank = q * (values.len() - 1) as f64;
    // A comparison that need not look for NaN compiles to code without branches.
    let (_, lower, above) = if values.iter().any(|value| value.is_nan()) {
        values.select_nth_unstable_by(rank as usize, nan_first)
    } else {
        values.select_nth_unstable_by(rank as usize, |a, b| {
            if a < b {
                Ordering::Less
            } else if a > b {
                Ordering::Greater
            } else {
                Ordering::Equal
            }
        })
    };
    let weight = rank - rank.floor();
    if weight == 0.0 {
        // Infinity times zero would be NaN.
        return *lower;
    }
    let upper = above.iter().copied().min_by(nan_first).unwrap_or(*lower);
    *lower * (1.0 - weight) + upper * weight
}

/// Warns of each quantile that is not between 0 and 1; `span` is their position.
pub(super) fn warn_of_unusual(quantiles: &[f64], span: PositionRange, meter: &Meter<'_>) {
    for q in quantiles.iter().filter(|q| !(0.0..=1.0).contains(*q)) {
        meter.warn(span, warning(*q));
    }
}

/// Returns the warning of an unusual quantile.
pub(super) fn warning(q: f64) -> String {
    format!("quantile value should be between 0 and 1, got {}", model::float::format_general(q))
}
