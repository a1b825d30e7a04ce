//! The notation in which tests write series: a metric and a sequence of values, as `up{job="a"} 1 0x3 _ 5+2x4`.
//!
//! [`parse_series`] reads a line, [`MemoryStorage`] holds the parsed series and answers queries, and
//! [`histogram_text`] writes native histograms the way they are read. Errors are sentences for the author of the
//! text. Source: Prometheus `promql/parser`, `ParseSeriesDesc`, and its documentation of unit tests for rules.

mod error;
mod hints;
mod histogram;
mod memory;

use std::sync::Arc;

use model::LabelSet;
use model::labels::METRIC_NAME;

pub use self::error::NotationError;
pub use self::histogram::{HistogramLiteral, histogram_text};
pub use self::memory::{DuplicateSample, LoadedSeries, MemoryStorage};
use crate::ast::NodeKind;

/// How often one item may repeat its value.
const REPEATED_MAX: usize = 10_000_000;

/// One point of a sequence.
#[derive(Clone, Debug, PartialEq)]
pub enum SequenceValue {
    /// No sample: `_`.
    Absent,
    /// A float; `stale` is the staleness marker.
    Float(f64),
    /// A native histogram.
    Histogram(Arc<HistogramLiteral>),
}

/// A metric with its points.
#[derive(Clone, Debug)]
pub struct SeriesLine {
    /// The metric, its name among the labels.
    pub labels: LabelSet,
    /// In order of time, equally far apart.
    pub points: Vec<SequenceValue>,
}

/// Parses a series line; `None` when it is a line of start timestamps.
///
/// # Errors
/// A message that describes the syntax error.
pub fn parse_series(line: &str) -> Result<Option<SeriesLine>, NotationError> {
    let end = metric_end(line)?;
    let labels = parse_metric(&line[..end])?;
    let rest = &line[end..];
    if rest.starts_with("@st") {
        return Ok(None);
    }
    Ok(Some(SeriesLine { labels, points: parse_values(rest)? }))
}

/// Finds where the metric ends: at the first space or `@` outside of braces.
fn metric_end(line: &str) -> Result<usize, NotationError> {
    let mut quote = None;
    let mut depth = 0;
    let mut escaped = false;
    for (index, c) in line.char_indices() {
        match (quote, c) {
            (Some(_), _) if escaped => escaped = false,
            (Some(q), '\\') if q != '`' => escaped = true,
            (Some(q), c) if c == q => quote = None,
            (Some(_), _) => {}
            (None, '"' | '\'' | '`') => quote = Some(c),
            (None, '{') => depth += 1,
            (None, '}') => depth -= 1,
            (None, ' ' | '\t' | '@') if depth == 0 => return Ok(index),
            _ => {}
        }
    }
    if depth == 0 { Ok(line.len()) } else { Err(NotationError::UnclosedMetric(line.to_owned())) }
}

/// Decodes a quoted text as PromQL does.
///
/// # Errors
/// When it is not a quoted text.
pub fn unquote(text: &str) -> Result<String, NotationError> {
    let expr = crate::parse(text).map_err(|cause| NotationError::Quoted { text: text.to_owned(), cause })?;
    match &expr.node(expr.root()).kind {
        NodeKind::String(bytes) => String::from_utf8(bytes.to_vec()).map_err(NotationError::NotUtf8),
        _ => Err(NotationError::NotString(text.to_owned())),
    }
}

/// Parses a metric: `up`, `up{job="a"}`, `{job="a"}`, or nothing for no labels at all.
///
/// # Errors
/// A message that describes the syntax error.
pub fn parse_metric(text: &str) -> Result<LabelSet, NotationError> {
    let (name, inside) = text.split_once('{').unwrap_or((text, "}"));
    let is_name = |c: char| c.is_alphanumeric() || matches!(c, '_' | ':' | '.');
    if let Some(wrong) = name.trim().chars().find(|c| !is_name(*c)) {
        return Err(NotationError::MetricCharacter { character: wrong, text: text.to_owned() });
    }
    let mut rest =
        inside.strip_suffix('}').ok_or_else(|| NotationError::UnclosedBrace(text.to_owned()))?.trim();
    let mut labels = LabelSet::empty().to_builder();
    labels.set(METRIC_NAME, name.trim());
    while !rest.is_empty() {
        let (label, after) = word(rest)?;
        let after = after.trim_start();
        if let Some(after) = after.strip_prefix('=') {
            if !after.trim_start().starts_with(['"', '\'', '`']) {
                return Err(NotationError::UnquotedValue { label, text: text.to_owned() });
            }
            let (value, after) = word(after.trim_start())?;
            labels.set(label, value);
            rest = after;
        } else {
            labels.set(METRIC_NAME, label);
            rest = after;
        }
        rest = rest.trim_start();
        rest = rest.strip_prefix(',').unwrap_or(rest).trim_start();
    }
    Ok(labels.build())
}

/// Splits off an identifier or a quoted text.
fn word(text: &str) -> Result<(String, &str), NotationError> {
    let first = text.chars().next().ok_or(NotationError::MissingLabel)?;
    if !matches!(first, '"' | '\'' | '`') {
        let end = text.find(|c: char| !(c.is_alphanumeric() || matches!(c, '_' | '.'))).unwrap_or(text.len());
        if end == 0 {
            return Err(NotationError::LabelStart(first));
        }
        return Ok((text[..end].to_owned(), &text[end..]));
    }
    let mut escaped = false;
    for (index, c) in text.char_indices().skip(1) {
        match c {
            _ if escaped => escaped = false,
            '\\' if first != '`' => escaped = true,
            c if c == first => return Ok((unquote(&text[..=index])?, &text[index + 1..])),
            _ => {}
        }
    }
    Err(NotationError::UnclosedQuote(text.to_owned()))
}

/// Parses a sequence of values.
///
/// # Errors
/// A message that names the invalid item.
pub fn parse_values(text: &str) -> Result<Vec<SequenceValue>, NotationError> {
    let mut points = Vec::new();
    let mut rest = text.trim_start();
    while !rest.is_empty() {
        let end = item_end(rest)?;
        parse_item(&rest[..end], &mut points)?;
        rest = rest[end..].trim_start();
    }
    Ok(points)
}

/// Finds where an item ends: at the first space outside of a histogram literal.
fn item_end(text: &str) -> Result<usize, NotationError> {
    let mut index = 0;
    while index < text.len() {
        if text[index..].starts_with("{{") {
            index +=
                text[index..].find("}}").ok_or_else(|| NotationError::UnclosedHistogram(text.to_owned()))?
                    + 2;
        } else if text[index..].starts_with([' ', '\t']) {
            return Ok(index);
        } else {
            index += text[index..].chars().next().map_or(1, char::len_utf8);
        }
    }
    Ok(text.len())
}

fn parse_item(item: &str, points: &mut Vec<SequenceValue>) -> Result<(), NotationError> {
    let error = || NotationError::Value(item.to_owned());
    if item.contains("{{") {
        points.extend(histogram::parse_sequence(item)?.into_iter().map(SequenceValue::Histogram));
        return Ok(());
    }
    if let Some(times) = item.strip_prefix('_') {
        let times =
            if times.is_empty() { Ok(1) } else { times.strip_prefix('x').map_or(Err(error()), repeated) }?;
        points.extend(std::iter::repeat_n(SequenceValue::Absent, times));
        return Ok(());
    }
    if item == "stale" {
        points.push(SequenceValue::Float(model::stale_nan()));
        return Ok(());
    }
    let number = |text: &str| model::float::parse(text).ok_or_else(error);
    let Some((value, times)) = item.split_once('x') else {
        points.push(SequenceValue::Float(number(item)?));
        return Ok(());
    };
    let times = repeated(times)?;
    // The sign of the step: one that neither begins the value nor follows an exponent.
    let bytes = value.as_bytes();
    let sign =
        (1..bytes.len()).find(|i| matches!(bytes[*i], b'+' | b'-') && !matches!(bytes[i - 1], b'e' | b'E'));
    let (start, step) = match sign {
        Some(at) => (number(&value[..at])?, number(&value[at..])?),
        None => (number(value)?, 0.0),
    };
    let mut current = start;
    for _ in 0..=times {
        points.push(SequenceValue::Float(current));
        if sign.is_some() {
            current += step;
        }
    }
    Ok(())
}

/// Parses how often a value is repeated.
fn repeated(text: &str) -> Result<usize, NotationError> {
    let times = text.parse().ok().filter(|times| *times <= REPEATED_MAX);
    times.ok_or_else(|| NotationError::Repetitions(text.to_owned()))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn floats(text: &str) -> Vec<Option<f64>> {
        let float = |point| match point {
            SequenceValue::Float(value) => Some(value),
            _ => None,
        };
        parse_values(text).expect("well formed").into_iter().map(float).collect()
    }

    #[test]
    fn sequences_are_read() {
        assert_eq!(floats("1 _ 2x2"), [Some(1.0), None, Some(2.0), Some(2.0), Some(2.0)]);
        assert_eq!(
            floats("_x2 -1-2x1 1e3+1x1"),
            [None, None, Some(-1.0), Some(-3.0), Some(1000.0), Some(1001.0)]
        );
        assert!(floats("stale")[0].is_some_and(model::is_stale));
        for wrong in ["a", "1+1", "1x", "_y2", "1x100000000000", "{{"] {
            assert!(parse_values(wrong).is_err(), "{wrong}");
        }
    }

    #[test]
    fn metrics_are_read() {
        for (text, expected) in [
            ("", "{}"),
            ("up", "up"),
            ("{a=\"1\"}", "{a=\"1\"}"),
            ("a:b { x = 'y z', }", "a:b{x=\"y z\"}"),
            ("{\"a b\"}", "{\"a b\"}"),
        ] {
            assert_eq!(parse_metric(text).expect(text).to_string(), expected);
        }
        for wrong in ["a b", "up{", "up{a}x", "up{a=1}", "{=\"x\"}", "up}"] {
            assert!(parse_metric(wrong).is_err(), "{wrong}");
        }
        assert!(parse_series("up{a=\"1\" 0").is_err());
    }
}
