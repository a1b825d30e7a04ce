//! Describes the differences between two results of one query.

use std::collections::BTreeMap;
use std::sync::Arc;

use model::{FloatHistogram, TimestampMs};
use promql::{MatrixSeries, QueryError, QueryResult, QueryValue};

/// All samples by labels and time.
fn samples(value: &QueryValue) -> BTreeMap<(String, TimestampMs), f64> {
    match value {
        QueryValue::Scalar { time_ms, value } => [((String::new(), *time_ms), *value)].into(),
        QueryValue::String { .. } => BTreeMap::new(),
        QueryValue::Vector(samples) => {
            samples.iter().map(|s| ((s.labels.to_string(), s.time_ms), s.value)).collect()
        }
        QueryValue::Matrix(series) => {
            let points =
                series.iter().flat_map(|s| s.points.iter().map(|(t, v)| ((s.labels.to_string(), *t), *v)));
            points.collect()
        }
    }
}

/// All native histograms by labels and time.
fn histograms(value: &QueryValue) -> BTreeMap<(String, TimestampMs), Arc<FloatHistogram>> {
    match value {
        QueryValue::Vector(samples) => {
            let held = samples.iter().filter_map(|s| Some((s, s.histogram.as_ref()?)));
            held.map(|(s, held)| ((s.labels.to_string(), s.time_ms), Arc::clone(held))).collect()
        }
        QueryValue::Matrix(series) => {
            let of = |s: &MatrixSeries| {
                let labels = s.labels.to_string();
                let held = s.histograms.iter();
                held.map(|(time, held)| ((labels.clone(), *time), Arc::clone(held))).collect::<Vec<_>>()
            };
            series.iter().flat_map(of).collect()
        }
        _ => BTreeMap::new(),
    }
}

/// How equal values must be.
#[derive(Clone, Copy, Debug)]
struct FloatPrecision {
    /// 0, or how much of a value sums in another order may lose.
    relative: f64,
    /// Of zeros, the first one stays the least or greatest.
    zeros_have_signs: bool,
}

impl FloatPrecision {
    fn for_query(query: &str) -> Self {
        let any = |words: &[&str]| words.iter().any(|word| query.contains(word));
        // These occur as names of functions as well, which only makes the test milder.
        let relative = if any(&["sum", "avg", "stddev", "stdvar"]) { 1e-12 } else { 0.0 };
        Self { relative, zeros_have_signs: relative == 0.0 && !any(&["min", "max"]) }
    }

    fn holds(self, a: f64, b: f64) -> bool {
        let is_near = (a - b).abs() <= self.relative * a.abs().max(b.abs());
        let signs_agree = !self.zeros_have_signs || a.is_sign_negative() == b.is_sign_negative();
        a.is_nan() && b.is_nan() || (a == b || is_near) && signs_agree
    }

    fn holds_for(self, a: &FloatHistogram, b: &FloatHistogram) -> bool {
        let layout = |h: &FloatHistogram| {
            let bounds: Vec<u64> = h.custom_bounds.iter().map(|bound| bound.to_bits()).collect();
            let spans = (h.positive_spans.clone(), h.negative_spans.clone());
            (h.reset_hint, h.schema, h.zero_threshold.to_bits(), spans, bounds)
        };
        let numbers = |h: &FloatHistogram| {
            let buckets = h.positive_buckets.iter().chain(&h.negative_buckets);
            [h.count, h.sum, h.zero_count].iter().chain(buckets).copied().collect::<Vec<f64>>()
        };
        layout(a) == layout(b) && numbers(a).iter().zip(&numbers(b)).all(|(a, b)| self.holds(*a, *b))
    }
}

/// Removes the position from the one warning that both a rate and its sum raise. Evaluated together, they keep the rate's position.
fn comparable(warning: &str) -> &str {
    let is_shared = warning.contains("exponential and custom buckets");
    warning.rsplit_once(" (").filter(|_| is_shared).map_or(warning, |(text, _)| text)
}

/// Describes the difference, if there is one.
pub(crate) fn difference(
    query: &str,
    central: &Result<QueryResult, QueryError>,
    pushed: &Result<QueryResult, QueryError>,
) -> Option<String> {
    let (central, pushed) = match (central, pushed) {
        (Ok(central), Ok(pushed)) => (central, pushed),
        (Err(central), Err(pushed)) if central.kind() == pushed.kind() => return None,
        _ => return Some(format!("{central:?}\nis pushed {pushed:?}")),
    };
    if let Some(difference) = value_difference(query, &central.value, &pushed.value) {
        return Some(difference);
    }
    let notes = |result: &QueryResult| {
        (
            result.warnings.iter().map(|text| comparable(text).to_owned()).collect::<Vec<_>>(),
            result.infos.clone(),
        )
    };
    (notes(central) != notes(pushed)).then(|| format!("{:?}\nis pushed {:?}", notes(central), notes(pushed)))
}

/// Describes the difference of two values, if there is one.
pub(crate) fn value_difference(query: &str, central: &QueryValue, pushed: &QueryValue) -> Option<String> {
    let precision = FloatPrecision::for_query(query);
    let expected = samples(central);
    let got = samples(pushed);
    let same = expected.len() == got.len()
        && expected.iter().zip(&got).all(|((ka, a), (kb, b))| ka == kb && precision.holds(*a, *b));
    if !same {
        return Some(format!("{expected:?}\nis pushed {got:?}"));
    }
    let expected = histograms(central);
    let got = histograms(pushed);
    let same = expected.len() == got.len()
        && expected.iter().zip(&got).all(|((ka, a), (kb, b))| ka == kb && precision.holds_for(a, b));
    (!same).then(|| format!("{expected:?}\nis pushed {got:?}"))
}
