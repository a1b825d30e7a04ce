//! Histogram literals, `{{schema:1 sum:4 buckets:[1 2]}}`, and sequences of them.

use std::collections::BTreeSet;
use std::sync::Arc;

use model::FloatHistogram;
use model::float::format_general;
use model::histogram::{CounterResetHint, HistogramSpan};

use super::{NotationError, repeated};

/// A histogram as a test writes it.
#[derive(Clone, Debug, PartialEq)]
pub struct HistogramLiteral {
    /// The parsed histogram.
    pub histogram: FloatHistogram,
    /// Whether a reset hint is named: an expected one is compared then.
    pub names_hint: bool,
}

/// Parses an item that holds literals: one, `x N` of them, or N more that grow or shrink by another.
pub(super) fn parse_sequence(item: &str) -> Result<Vec<Arc<HistogramLiteral>>, NotationError> {
    let error = || NotationError::Histogram(item.to_owned());
    let (first, mut rest) = split_literal(item)?;
    let mut step = None;
    if let Some(sign) = rest.chars().next().filter(|c| matches!(c, '+' | '-')) {
        let (literal, after) = split_literal(&rest[1..])?;
        step = Some((sign, literal.histogram));
        rest = after;
    }
    let times = match rest.strip_prefix('x') {
        Some(times) => repeated(times)?,
        None if rest.is_empty() && step.is_none() => 0,
        None => return Err(error()),
    };
    let mut sequence = vec![Arc::new(first)];
    for _ in 0..times {
        let mut next = HistogramLiteral::clone(&sequence[sequence.len() - 1]);
        match &step {
            Some((_, step)) if step.schema < next.histogram.schema => {
                return Err(NotationError::CoarserStep(item.to_owned()));
            }
            Some(('+', step)) => next.histogram.add(step).map(|_| ())?,
            Some((_, step)) => next.histogram.sub(step).map(|_| ())?,
            None => {}
        }
        sequence.push(Arc::new(next));
    }
    Ok(sequence)
}

/// Splits off a literal.
fn split_literal(text: &str) -> Result<(HistogramLiteral, &str), NotationError> {
    let error = || NotationError::Histogram(text.to_owned());
    let inside = text.strip_prefix("{{").ok_or_else(error)?;
    let (inside, rest) = inside.split_once("}}").ok_or_else(error)?;
    Ok((parse_literal(inside)?, rest))
}

fn parse_literal(mut text: &str) -> Result<HistogramLiteral, NotationError> {
    let mut histogram = FloatHistogram::default();
    let mut offset = 0;
    let mut negative_offset = 0;
    let mut seen = BTreeSet::new();
    text = text.trim();
    while !text.is_empty() {
        let (key, after) =
            text.split_once(':').ok_or_else(|| NotationError::MissingColon(text.to_owned()))?;
        let end = if after.starts_with('[') { after.find(']').map(|end| end + 1) } else { after.find(' ') };
        let (value, rest) = after.split_at(end.unwrap_or(after.len()));
        if !seen.insert(key) {
            return Err(NotationError::DuplicateKey(key.to_owned()));
        }
        match key {
            "schema" => histogram.schema = whole(value)?,
            "sum" => histogram.sum = number(value)?,
            "count" => histogram.count = number(value)?,
            "z_bucket" => histogram.zero_count = number(value)?,
            "z_bucket_w" => histogram.zero_threshold = number(value)?,
            "offset" => offset = whole(value)?,
            "n_offset" => negative_offset = whole(value)?,
            "buckets" => histogram.positive_buckets = numbers(value)?,
            "n_buckets" => histogram.negative_buckets = numbers(value)?,
            "custom_values" => histogram.custom_bounds = numbers(value)?,
            "counter_reset_hint" => histogram.reset_hint = hint(value)?,
            _ => return Err(NotationError::UnknownKey(key.to_owned())),
        }
        text = rest.trim_start();
    }
    histogram.positive_spans = spans(offset, &histogram.positive_buckets);
    histogram.negative_spans = spans(negative_offset, &histogram.negative_buckets);
    Ok(HistogramLiteral { histogram, names_hint: seen.contains("counter_reset_hint") })
}

fn spans(offset: i32, buckets: &[f64]) -> Vec<HistogramSpan> {
    if buckets.is_empty() { Vec::new() } else { vec![HistogramSpan { offset, length: buckets.len() as u32 }] }
}

fn whole(text: &str) -> Result<i32, NotationError> {
    text.parse().map_err(|_| NotationError::Integer(text.to_owned()))
}

fn number(text: &str) -> Result<f64, NotationError> {
    model::float::parse(text).ok_or_else(|| NotationError::Number(text.to_owned()))
}

fn numbers(text: &str) -> Result<Vec<f64>, NotationError> {
    let inside = text.strip_prefix('[').and_then(|text| text.strip_suffix(']'));
    inside.ok_or_else(|| NotationError::List(text.to_owned()))?.split_whitespace().map(number).collect()
}

fn hint(text: &str) -> Result<CounterResetHint, NotationError> {
    Ok(match text {
        "unknown" => CounterResetHint::Unknown,
        "reset" => CounterResetHint::Reset,
        "not_reset" => CounterResetHint::NotReset,
        "gauge" => CounterResetHint::Gauge,
        _ => return Err(NotationError::ResetHint(text.to_owned())),
    })
}

/// Writes a histogram as a literal: buckets in one run, with zeros where there are none, and what is 0 left out (Prometheus
/// `model/histogram`, `TestExpression`).
pub fn histogram_text(histogram: &FloatHistogram) -> String {
    let mut histogram = histogram.clone();
    histogram.compact();
    let mut parts = Vec::new();
    if histogram.schema != 0 {
        parts.push(format!("schema:{}", histogram.schema));
    }
    let numbers = [
        ("count", histogram.count),
        ("sum", histogram.sum),
        ("z_bucket", histogram.zero_count),
        ("z_bucket_w", histogram.zero_threshold),
    ];
    let given = numbers.into_iter().filter(|(_, value)| *value != 0.0);
    parts.extend(given.map(|(key, value)| format!("{key}:{}", format_general(value))));
    if histogram.uses_custom_buckets() {
        parts.push(format!("custom_values:{}", list(&histogram.custom_bounds)));
    }
    match histogram.reset_hint {
        CounterResetHint::Unknown => {}
        CounterResetHint::Reset => parts.push("counter_reset_hint:reset".to_owned()),
        CounterResetHint::NotReset => parts.push("counter_reset_hint:not_reset".to_owned()),
        CounterResetHint::Gauge => parts.push("counter_reset_hint:gauge".to_owned()),
    }
    for (prefix, spans, buckets) in [
        ("", &histogram.positive_spans, &histogram.positive_buckets),
        ("n_", &histogram.negative_spans, &histogram.negative_buckets),
    ] {
        let Some(first) = spans.first() else { continue };
        if first.offset != 0 {
            parts.push(format!("{prefix}offset:{}", first.offset));
        }
        parts.push(format!("{prefix}buckets:{}", list(&in_one_run(spans, buckets))));
    }
    format!("{{{{{}}}}}", parts.join(" "))
}

/// Returns the counts of all buckets from the first to the last.
fn in_one_run(spans: &[HistogramSpan], buckets: &[f64]) -> Vec<f64> {
    let mut run = Vec::new();
    let mut rest = buckets;
    for (index, span) in spans.iter().enumerate() {
        let gap = if index == 0 { 0 } else { usize::try_from(span.offset).unwrap_or(0) };
        run.extend(std::iter::repeat_n(0.0, gap));
        let (counts, after) = rest.split_at((span.length as usize).min(rest.len()));
        run.extend_from_slice(counts);
        rest = after;
    }
    run
}

fn list(values: &[f64]) -> String {
    let texts: Vec<String> = values.iter().map(|value| format_general(*value)).collect();
    format!("[{}]", texts.join(" "))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn literals_are_read() {
        let sequence =
            parse_sequence("{{schema:1 sum:-0.5 count:3 offset:-2 buckets:[1 2]}}+{{count:1 sum:1}}x2");
        let sequence = sequence.expect_err("the step is coarser");
        assert!(sequence.to_string().contains("coarser"), "{sequence}");
        let text = "{{sum:-0.5 count:3 offset:-2 buckets:[1 2] counter_reset_hint:gauge}}+{{schema:1 count:1 sum:1}}x2";
        let sequence = parse_sequence(text).expect("well formed");
        let last = &sequence[2];
        assert_eq!((sequence.len(), last.histogram.count, last.histogram.sum), (3, 5.0, 1.5));
        assert_eq!(last.histogram.positive_spans, [HistogramSpan { offset: -2, length: 2 }]);
        assert!(last.names_hint && last.histogram.reset_hint == CounterResetHint::Gauge);
        for wrong in
            ["{{sum:1", "{{sum}}", "{{summ:1}}", "{{sum:1 sum:1}}", "{{}}+{{}}", "{{}}y2", "{{buckets:1}}"]
        {
            assert!(parse_sequence(wrong).is_err(), "{wrong}");
        }
    }

    #[test]
    fn histograms_are_written_as_they_are_read() {
        for text in [
            "{{}}",
            "{{schema:1 count:32.1 sum:-0.3 z_bucket:7.1 z_bucket_w:0.05 offset:-3 buckets:[5.1 10 7] n_offset:-5 n_buckets:[4.1 5]}}",
            "{{count:2 sum:3 counter_reset_hint:not_reset buckets:[2 0 1]}}",
            "{{schema:-53 count:3 sum:4 custom_values:[5 10] buckets:[1 2]}}",
        ] {
            let sequence = parse_sequence(text).expect("well formed");
            assert_eq!(histogram_text(&sequence[0].histogram), text);
        }
    }
}
