//! The text formats: the classic one, OpenMetrics, and OpenMetrics 2.0, which has a reader of its own (`openmetrics2`).
//!
//! The other two formats have two readers. `quick` reads the common lines at memory speed. `grammar` reads
//! all other lines token by token, with Prometheus's grammar and error messages. Where both can read a line
//! they agree: a property test compares them.

mod classic;
mod grammar;
mod lexer;
mod openmetrics;
mod openmetrics2;
mod quick;
mod starts;

use std::borrow::Cow;

use model::labels::METRIC_NAME;
use model::{LabelSetBuilder, MetricType, TimestampMs};

use crate::entry::{ExposedSample, ExpositionEntry, SampleExemplar};
use crate::error::ParseError;
use crate::float;
use lexer::{LexerCursor, first_repeated};
pub(crate) use openmetrics2::OpenMetrics2Reader;
pub(crate) use starts::StartsReader;

/// Which text format is read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum TextDialect {
    /// Versions 0.0.4 and 1.0.0 of the classic format.
    Classic,
    /// OpenMetrics 0.0.1 and 1.0.0.
    OpenMetrics,
}

impl TextDialect {
    /// Reads a type's name as the format allows it.
    fn metric_type(self, name: &[u8]) -> Option<MetricType> {
        match (self, name) {
            (Self::Classic, b"counter" | b"gauge" | b"histogram" | b"summary" | b"untyped") => {}
            (Self::OpenMetrics, b"untyped") | (Self::Classic, _) => return None,
            (Self::OpenMetrics, _) => {}
        }
        MetricType::parse(std::str::from_utf8(name).ok()?)
    }
}

/// A range of bytes of the body.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct ByteSpan {
    start: usize,
    end: usize,
}

/// Parses the body of one response.
#[derive(Debug)]
pub(crate) struct TextReader<'a> {
    cursor: LexerCursor<'a>,
    dialect: TextDialect,
    /// Whether the whole body is UTF-8, so that no part needs a check of its own.
    utf8: bool,
    /// Set by the first error and by the end: nothing more is read.
    done: bool,
    /// The type of the last `TYPE` line: the bounds of buckets and quantiles are normalised.
    metric_type: MetricType,
    /// The last sample's name and labels as written, its name, and then alternating label names and values.
    series: ByteSpan,
    name: Option<ByteSpan>,
    labels: Vec<ByteSpan>,
    /// The last sample's exemplar: alternating label names and values, its value and its timestamp.
    exemplar_labels: Vec<ByteSpan>,
    exemplar: Option<(f64, Option<TimestampMs>)>,
}

impl<'a> TextReader<'a> {
    /// Starts at the first byte of a body.
    pub(crate) fn new(dialect: TextDialect, body: &'a [u8]) -> Self {
        let added_linebreak = usize::from(dialect == TextDialect::Classic);
        Self {
            cursor: LexerCursor::new(body, added_linebreak),
            dialect,
            utf8: std::str::from_utf8(body).is_ok(),
            done: false,
            metric_type: MetricType::Unknown,
            series: ByteSpan { start: 0, end: 0 },
            name: None,
            labels: Vec::with_capacity(32),
            exemplar_labels: Vec::new(),
            exemplar: None,
        }
    }

    /// Reads the next entry; `None` after the last one and after an error.
    pub(crate) fn next_entry(&mut self) -> Result<Option<ExpositionEntry<'a>>, ParseError> {
        if self.done {
            return Ok(None);
        }
        if let Some(entry) = self.quick_entry() {
            return Ok(Some(entry));
        }
        let entry = self.read_entry();
        self.done = !matches!(entry, Ok(Some(_)));
        entry
    }

    /// Builds the labels of the last sample. A label given twice keeps its last value.
    pub(crate) fn labels(&self) -> LabelSetBuilder {
        let mut labels = LabelSetBuilder::default();
        let Some(name) = self.name else { return labels };
        labels.set(METRIC_NAME, self.cursor.unescaped(name));
        for pair in self.labels.as_chunks::<2>().0 {
            let name = self.cursor.unescaped(pair[0]);
            let value = self.cursor.unescaped(pair[1]);
            let bound = match self.metric_type {
                MetricType::Histogram if name == "le" => float::parse(value.as_bytes()).ok(),
                MetricType::Summary if name == "quantile" => float::parse(value.as_bytes()).ok(),
                _ => None,
            };
            labels
                .set(name, bound.map_or(value, |bound| Cow::Owned(model::float::format_open_metrics(bound))));
        }
        labels
    }

    /// Returns the exemplar of the last sample, if it has one. A label given twice keeps its last value.
    pub(crate) fn exemplar(&self) -> Option<SampleExemplar> {
        let (value, time_ms) = self.exemplar?;
        let mut labels = LabelSetBuilder::default();
        for pair in self.exemplar_labels.as_chunks::<2>().0 {
            labels.set(self.cursor.unescaped(pair[0]), self.cursor.unescaped(pair[1]));
        }
        Some(SampleExemplar { labels: labels.build(), value, time_ms })
    }

    /// Returns a label's name that the last sample gives twice.
    pub(crate) fn repeated_label(&self) -> Option<String> {
        first_repeated(self.labels.as_chunks::<2>().0.iter().map(|pair| self.cursor.unescaped(pair[0])))
    }

    /// Reads the next line if it is a plain sample of a series that occurred in an earlier body of this format.
    pub(crate) fn next_sample_of(&mut self, series: &[u8]) -> Option<ExposedSample> {
        let bytes = self.cursor.bytes;
        let start = self.cursor.at;
        if self.done || !bytes.get(start..)?.starts_with(series) {
            return None;
        }
        let end = start + series.len();
        let (sample, next) = quick::sample(self.dialect, bytes, end)?;
        self.series = ByteSpan { start, end };
        self.name = None;
        self.exemplar = None;
        self.cursor.at = next;
        Some(sample)
    }

    /// Returns name and labels of the last sample as written.
    pub(crate) fn series(&self) -> &'a [u8] {
        self.cursor.slice(self.series.start, self.series.end)
    }

    /// Reads a line in the common form.
    #[inline]
    fn quick_entry(&mut self) -> Option<ExpositionEntry<'a>> {
        let bytes = self.cursor.bytes;
        let start = self.cursor.at;
        if !self.utf8 {
            return None;
        }
        if bytes.get(start) != Some(&b'#') {
            return quick::line(self.dialect, bytes, start, &mut self.labels)
                .map(|line| self.take_quick(line));
        }
        let line = quick::metadata(self.dialect, bytes, start)?;
        let family = std::str::from_utf8(&bytes[line.family.start..line.family.end]).ok()?;
        // The token-by-token reader reports any error.
        let entry = self.metadata_entry(line.kind, family, &bytes[line.text.start..line.text.end]).ok()?;
        self.name = None;
        self.cursor.at = line.next;
        Some(entry)
    }

    fn take_quick(&mut self, line: quick::SampleLine) -> ExpositionEntry<'a> {
        self.series = ByteSpan { start: self.cursor.at, end: line.series_end };
        self.name = Some(ByteSpan { start: self.cursor.at, end: line.name_end });
        self.exemplar = None;
        self.cursor.at = line.next;
        ExpositionEntry::Sample(line.sample)
    }
}

/// Replaces escapes: a backslash before one of `escapes` means that character, or a line break for `n`; others stay.
fn unescape<'a>(text: &'a str, escapes: &str) -> Cow<'a, str> {
    if memchr::memchr(b'\\', text.as_bytes()).is_none() {
        return Cow::Borrowed(text);
    }
    let mut plain = String::with_capacity(text.len());
    let mut rest = text;
    while let Some(backslash) = rest.find('\\') {
        plain.push_str(&rest[..backslash]);
        rest = &rest[backslash + 1..];
        match rest.chars().next().filter(|c| escapes.contains(*c)) {
            Some(c) => {
                plain.push(if c == 'n' { '\n' } else { c });
                rest = &rest[1..];
            }
            None => plain.push('\\'),
        }
    }
    plain.push_str(rest);
    Cow::Owned(plain)
}

#[cfg(test)]
mod tests;
