//! Values with several fields: `{count:3,sum:2.5,bucket:[1:2,+Inf:3]}`.

use model::histogram::{
    CounterResetHint, EXPONENTIAL_SCHEMA_MAX, EXPONENTIAL_SCHEMA_MIN, HistogramSpan, SentHistogram, SentSide,
};
use model::{FloatHistogram, MetricType};

use super::LinePart;
use crate::error::{ParseError, ValueError};
use crate::float;
use crate::parser::HistogramForm;
use crate::part::PartName;
use crate::quote::quote;
use crate::text::lexer::LexerCursor;

/// The fields of a composite value.
#[derive(Debug, Default)]
pub(super) struct CompositeValue {
    count: Option<f64>,
    sum: Option<f64>,
    /// If set, the value is a native histogram.
    schema: Option<i32>,
    zero_threshold: Option<f64>,
    zero_count: Option<f64>,
    positive: CompositeSide,
    negative: CompositeSide,
    /// Upper bounds with cumulative counts.
    buckets: Option<Vec<(f64, f64)>>,
    /// Quantiles with values.
    quantiles: Option<Vec<(f64, f64)>>,
}

/// The buckets on one side of the zero bucket.
#[derive(Debug, Default)]
struct CompositeSide {
    spans: Option<Vec<HistogramSpan>>,
    counts: Option<Vec<f64>>,
}

impl CompositeValue {
    /// Reads from after the opening brace through the closing one.
    pub(super) fn read(cursor: &mut LexerCursor<'_>, metric_type: MetricType) -> Result<Self, ParseError> {
        let mut composite = Self::default();
        loop {
            let start = cursor.at;
            cursor.take_while(|byte| byte.is_ascii_lowercase() || byte == b'_');
            let name = cursor.slice(start, cursor.at);
            if cursor.peek() != Some(b':') {
                return Err(cursor.while_parsing("expected a field and a colon"));
            }
            cursor.at += 1;
            let start = cursor.at;
            if cursor.peek() == Some(b'[') {
                cursor.take_while(|byte| !matches!(byte, b']' | b' ' | b'\n'));
                cursor.at += usize::from(cursor.peek() == Some(b']'));
            } else {
                cursor.take_while(|byte| !matches!(byte, b',' | b'}' | b' ' | b'\n'));
            }
            let value = cursor.slice(start, cursor.at);
            let is_first = composite.set(metric_type, name, value);
            if !is_first.map_err(|error| cursor.while_parsing(error))? {
                return Err(cursor.while_parsing(format!("field {} appears twice", quote(name))));
            }
            match cursor.peek() {
                Some(b',') => cursor.at += 1,
                Some(b'}') => {
                    cursor.at += 1;
                    return Ok(composite);
                }
                _ => return Err(cursor.while_parsing("expected a comma or a closing brace")),
            }
        }
    }

    /// Sets a field; false when it was given before.
    fn set(&mut self, metric_type: MetricType, name: &[u8], value: &[u8]) -> Result<bool, ValueError> {
        use MetricType::{GaugeHistogram, Histogram, Summary};
        let is_first = match (metric_type, name) {
            (Histogram | Summary, b"count") | (GaugeHistogram, b"gcount") => {
                self.count.replace(not_negative(value)?).is_none()
            }
            (Histogram | Summary, b"sum") | (GaugeHistogram, b"gsum") => {
                self.sum.replace(float::parse(value)?).is_none()
            }
            (Summary, b"quantile") => self.quantiles.replace(quantiles(value)?).is_none(),
            (Histogram | GaugeHistogram, b"bucket") => self.buckets.replace(buckets(value)?).is_none(),
            (Histogram | GaugeHistogram, b"schema") => self.schema.replace(schema(value)?).is_none(),
            (Histogram | GaugeHistogram, b"zero_threshold") => {
                self.zero_threshold.replace(not_negative(value)?).is_none()
            }
            (Histogram | GaugeHistogram, b"zero_count") => {
                self.zero_count.replace(not_negative(value)?).is_none()
            }
            (Histogram | GaugeHistogram, b"positive_spans") => {
                self.positive.spans.replace(spans(value)?).is_none()
            }
            (Histogram | GaugeHistogram, b"negative_spans") => {
                self.negative.spans.replace(spans(value)?).is_none()
            }
            (Histogram | GaugeHistogram, b"positive_buckets") => {
                self.positive.counts.replace(counts(value)?).is_none()
            }
            (Histogram | GaugeHistogram, b"negative_buckets") => {
                self.negative.counts.replace(counts(value)?).is_none()
            }
            _ => {
                return Err(ValueError::UnknownField {
                    name: quote(name),
                    metric_type: metric_type.as_str(),
                });
            }
        };
        Ok(is_first)
    }

    /// Returns the samples that the value expands to, or a message about a missing field.
    pub(super) fn into_parts(
        mut self,
        metric_type: MetricType,
        histograms: HistogramForm,
    ) -> Result<Vec<LinePart>, ValueError> {
        let count = self.count.ok_or(ValueError::MissingField("count"))?;
        let sum = self.sum.ok_or(ValueError::MissingField("sum"))?;
        if metric_type == MetricType::Summary {
            let quantiles = self.quantiles.ok_or(ValueError::MissingField("quantile"))?;
            return Ok(series([PartName::Count, PartName::Sum, PartName::Quantile], count, sum, quantiles));
        }
        let is_gauge = metric_type == MetricType::GaugeHistogram;
        let buckets = self.buckets.take();
        let mut parts = Vec::new();
        if self.schema.is_none() && buckets.is_none() {
            return Err(ValueError::MissingField("bucket"));
        }
        if self.schema.is_some() && histograms != HistogramForm::Classic {
            parts.push(LinePart::native(self.into_native(count, sum, is_gauge)?));
            if histograms == HistogramForm::Native || buckets.is_none() {
                return Ok(parts);
            }
        }
        let [count_name, sum_name] = match is_gauge {
            true => [PartName::GaugeCount, PartName::GaugeSum],
            false => [PartName::Count, PartName::Sum],
        };
        let buckets = buckets.unwrap_or_else(|| vec![(f64::INFINITY, count)]);
        parts.extend(series([count_name, sum_name, PartName::Bucket], count, sum, buckets));
        Ok(parts)
    }

    fn into_native(self, count: f64, sum: f64, is_gauge: bool) -> Result<FloatHistogram, ValueError> {
        let zero_threshold = self.zero_threshold.ok_or(ValueError::MissingField("zero_threshold"))?;
        let zero_count = self.zero_count.ok_or(ValueError::MissingField("zero_count"))?;
        let sides = [self.positive, self.negative]
            .map(|side| (side.spans.unwrap_or_default(), side.counts.unwrap_or_default()));
        // One count that is fractional or too large for an integer makes all of them floats.
        let is_fraction = |number: &f64| number.fract() != 0.0 || *number >= i64::MAX as f64;
        let is_float =
            [count, zero_count].iter().chain(sides.iter().flat_map(|(_, counts)| counts)).any(is_fraction);
        let [positive, negative] = sides.map(|(spans, counts)| {
            let whole = counts.iter().map(|count| *count as i64);
            let before = std::iter::once(0).chain(whole.clone());
            let deltas = whole.zip(before).map(|(count, before)| count.wrapping_sub(before)).collect();
            SentSide { spans, deltas, counts }
        });
        let sent = SentHistogram {
            is_float,
            count: count as u64,
            zero_count: zero_count as u64,
            float_count: count,
            float_zero_count: zero_count,
            sum,
            schema: self.schema.unwrap_or_default(),
            zero_threshold,
            reset_hint: if is_gauge { CounterResetHint::Gauge } else { CounterResetHint::Unknown },
            positive,
            negative,
            custom_bounds: Vec::new(),
        };
        let mut histogram = sent.check()?;
        histogram.compact();
        Ok(histogram)
    }
}

/// Returns count and sum, and the buckets or quantiles.
fn series(names: [PartName; 3], count: f64, sum: f64, bounded: Vec<(f64, f64)>) -> Vec<LinePart> {
    let mut parts = Vec::with_capacity(bounded.len() + 2);
    parts.extend([LinePart::float(names[0], 0.0, count), LinePart::float(names[1], 0.0, sum)]);
    parts.extend(bounded.into_iter().map(|(bound, value)| LinePart::float(names[2], bound, value)));
    parts
}

fn not_negative(text: &[u8]) -> Result<f64, ValueError> {
    let number = float::parse(text)?;
    if number < 0.0 { Err(ValueError::Negative { text: quote(text) }) } else { Ok(number) }
}

fn schema(text: &[u8]) -> Result<i32, ValueError> {
    let number = std::str::from_utf8(text).ok().and_then(|text| text.parse().ok());
    let is_known = |schema: &i32| (EXPONENTIAL_SCHEMA_MIN..=EXPONENTIAL_SCHEMA_MAX).contains(schema);
    number.filter(is_known).ok_or_else(|| ValueError::Schema { text: quote(text) })
}

/// Returns the items of a list in brackets.
fn items(text: &[u8]) -> Result<impl Iterator<Item = &[u8]>, ValueError> {
    let inner = text.strip_prefix(b"[").and_then(|text| text.strip_suffix(b"]"));
    let inner = inner.ok_or_else(|| ValueError::NotList { text: quote(text) })?;
    Ok(inner.split(|byte| *byte == b',').filter(|item| !item.is_empty()))
}

/// Splits an item at its colon.
fn pair(item: &[u8]) -> Result<(&[u8], &[u8]), ValueError> {
    let colon = memchr::memchr(b':', item).ok_or_else(|| ValueError::MissingColon { item: quote(item) })?;
    Ok((&item[..colon], &item[colon + 1..]))
}

fn counts(text: &[u8]) -> Result<Vec<f64>, ValueError> {
    items(text)?.map(|item| float::parse(item).map_err(ValueError::Number)).collect()
}

fn spans(text: &[u8]) -> Result<Vec<HistogramSpan>, ValueError> {
    let span = |item: &[u8]| -> Result<HistogramSpan, ValueError> {
        let (offset, length) = pair(item)?;
        let parsed = || {
            let offset = std::str::from_utf8(offset).ok()?.parse().ok()?;
            Some(HistogramSpan { offset, length: std::str::from_utf8(length).ok()?.parse().ok()? })
        };
        parsed().ok_or_else(|| ValueError::NotSpan { item: quote(item) })
    };
    items(text)?.map(span).collect()
}

/// Reads pairs of which the first numbers ascend.
fn ascending(text: &[u8]) -> Result<Vec<(f64, f64)>, ValueError> {
    let mut pairs: Vec<(f64, f64)> = Vec::new();
    for item in items(text)? {
        let (bound, value) = pair(item)?;
        let bound = float::parse(bound)?;
        if bound.is_nan() || pairs.last().is_some_and(|(before, _)| bound <= *before) {
            return Err(ValueError::NotAscending { item: quote(item) });
        }
        pairs.push((bound, float::parse(value)?));
    }
    Ok(pairs)
}

fn buckets(text: &[u8]) -> Result<Vec<(f64, f64)>, ValueError> {
    let buckets = ascending(text)?;
    match buckets.last() {
        Some((f64::INFINITY, _)) => Ok(buckets),
        _ => Err(ValueError::MissingInfinity),
    }
}

fn quantiles(text: &[u8]) -> Result<Vec<(f64, f64)>, ValueError> {
    let quantiles = ascending(text)?;
    match quantiles.iter().find(|(quantile, _)| !(0.0..=1.0).contains(quantile)) {
        Some((quantile, _)) => Err(ValueError::QuantileRange { quantile: *quantile }),
        None => Ok(quantiles),
    }
}
