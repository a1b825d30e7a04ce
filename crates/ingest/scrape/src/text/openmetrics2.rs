//! OpenMetrics 2.0: a histogram or a summary is one line, and a sample carries its own start timestamp.
//!
//! Such a line is returned as the series that the other formats have for it: count, sum, then buckets or quantiles; a
//! native histogram as a single sample before them. This module reads the lines; `composite` reads the values with
//! several fields.
//!
//! Source: the specification 2.0, and where Prometheus is laxer or stricter, `model/textparse/openmetrics2parse.go`.

mod composite;

use std::borrow::Cow;
use std::sync::Arc;

use model::labels::METRIC_NAME;
use model::samples::SampleValue;
use model::{ErrorReason, FloatHistogram, LabelSetBuilder, MetricType, TimestampMs};

use super::lexer::{LexerCursor, LexerState, QuotedText, TextToken, first_repeated};
use super::{ByteSpan, unescape};
use crate::entry::{ExposedSample, ExpositionEntry, SampleExemplar};
use crate::error::{ParseError, ValueError};
use crate::float;
use crate::limits::{LABELS_MAX, METRIC_BYTES_MAX, check_expansion, too_long, too_many_labels};
use crate::parser::HistogramForm;
use crate::part::PartName;
use crate::quote::quote;
use composite::CompositeValue;

/// Separates a series as written from the suffix that distinguishes its parts; occurs in no UTF-8 text.
const KEY_SEPARATOR: u8 = 0xff;

/// Parses the body of one response.
#[derive(Debug)]
pub(crate) struct OpenMetrics2Reader<'a> {
    cursor: LexerCursor<'a>,
    histograms: HistogramForm,
    /// Set by the first error and by the end: nothing more is read.
    done: bool,
    family: LineFamily<'a>,
    /// The last sample's name and labels as written, its name, and then alternating label names and values.
    series: ByteSpan,
    name: ByteSpan,
    labels: Vec<ByteSpan>,
    time_ms: Option<TimestampMs>,
    start_ms: TimestampMs,
    exemplars: Vec<SampleExemplar>,
    /// The samples that the last line's value expands to, and which of them was returned last.
    parts: Vec<LinePart>,
    part: usize,
    /// The key of that part's series, unless the line has only one.
    key: Vec<u8>,
}

/// The family of the last line.
#[derive(Debug, Default)]
struct LineFamily<'a> {
    /// Name as it is written.
    name: &'a [u8],
    metric_type: MetricType,
    has_unit: bool,
}

/// One sample from a line.
#[derive(Debug)]
struct LinePart {
    name: PartName,
    /// The bucket's upper bound or the quantile, else 0.
    bound: f64,
    value: SampleValue,
}

impl LinePart {
    fn float(name: PartName, bound: f64, value: f64) -> Self {
        Self { name, bound, value: SampleValue::Float(value) }
    }

    fn native(histogram: FloatHistogram) -> Self {
        Self { name: PartName::Native, bound: 0.0, value: SampleValue::Histogram(Arc::new(histogram)) }
    }
}

impl<'a> OpenMetrics2Reader<'a> {
    /// Starts at the first byte of a body.
    pub(crate) fn new(histograms: HistogramForm, body: &'a [u8]) -> Self {
        let nowhere = ByteSpan { start: 0, end: 0 };
        Self {
            cursor: LexerCursor::new(body, 0),
            histograms,
            done: false,
            family: LineFamily::default(),
            series: nowhere,
            name: nowhere,
            labels: Vec::new(),
            time_ms: None,
            start_ms: TimestampMs::ZERO,
            exemplars: Vec::new(),
            parts: Vec::new(),
            part: 0,
            key: Vec::new(),
        }
    }

    /// Reads the next entry; `None` after the last one and after an error.
    pub(crate) fn next_entry(&mut self) -> Result<Option<ExpositionEntry<'a>>, ParseError> {
        if self.done {
            return Ok(None);
        }
        if self.part + 1 < self.parts.len() {
            self.part += 1;
            return Ok(Some(self.part_sample()));
        }
        let entry = self.read_line();
        self.done = !matches!(entry, Ok(Some(_)));
        entry
    }

    /// Returns the key of the last sample's series.
    pub(crate) fn series(&self) -> &[u8] {
        if self.key.is_empty() { self.cursor.slice(self.series.start, self.series.end) } else { &self.key }
    }

    /// Builds the labels of the last sample. A label given twice keeps its last value.
    pub(crate) fn labels(&self) -> LabelSetBuilder {
        let mut labels = LabelSetBuilder::default();
        let Some(part) = self.parts.get(self.part) else { return labels };
        labels.set(METRIC_NAME, format!("{}{}", self.cursor.unescaped(self.name), part.name.suffix()));
        for pair in self.labels.as_chunks::<2>().0 {
            labels.set(self.cursor.unescaped(pair[0]), self.cursor.unescaped(pair[1]));
        }
        if let Some(name) = part.name.bound_label() {
            labels.set(name, model::float::format_open_metrics(part.bound));
        }
        labels
    }

    /// Returns a label's name that the last sample gives twice.
    pub(crate) fn repeated_label(&self) -> Option<String> {
        let bound = self.parts.get(self.part).and_then(|part| part.name.bound_label());
        let written = self.labels.as_chunks::<2>().0.iter().map(|pair| self.cursor.unescaped(pair[0]));
        first_repeated(bound.map(Cow::Borrowed).into_iter().chain(written))
    }

    /// Returns the exemplars of the last sample; for a histogram, those in the bucket that was returned last.
    pub(crate) fn exemplars(&self) -> Vec<SampleExemplar> {
        let Some(part) = self.parts.get(self.part) else { return Vec::new() };
        match part.name {
            PartName::Plain | PartName::Native => self.exemplars.clone(),
            PartName::Bucket => {
                let before = self.part.checked_sub(1).map(|before| &self.parts[before]);
                let before = before.filter(|part| part.name == PartName::Bucket).map(|part| part.bound);
                let is_within = |exemplar: &&SampleExemplar| {
                    let value = exemplar.value;
                    let is_above = before.is_none_or(|before| value > before);
                    (is_above && value <= part.bound) || (value.is_nan() && part.bound == f64::INFINITY)
                };
                self.exemplars.iter().filter(is_within).cloned().collect()
            }
            _ => Vec::new(),
        }
    }

    /// Returns whether the last sample is a part of a classic histogram that was read as a native one just before.
    pub(crate) fn is_beside_native(&self) -> bool {
        self.part > 0 && self.parts[0].name.is_native()
    }

    /// Turns the current part into a sample, and builds its key.
    fn part_sample(&mut self) -> ExpositionEntry<'a> {
        let part = &self.parts[self.part];
        self.key.clear();
        if part.name != PartName::Plain {
            self.key.extend_from_slice(self.cursor.slice(self.series.start, self.series.end));
            self.key.extend_from_slice(&[KEY_SEPARATOR, part.name as u8]);
            self.key.extend_from_slice(&part.bound.to_bits().to_le_bytes());
        }
        ExpositionEntry::Sample(ExposedSample {
            value: part.value.clone(),
            time_ms: self.time_ms,
            start_ms: self.start_ms,
        })
    }

    fn read_line(&mut self) -> Result<Option<ExpositionEntry<'a>>, ParseError> {
        self.parts.clear();
        self.part = 0;
        self.cursor.entry = self.cursor.at;
        match self.cursor.peek() {
            None => Err(self.no_end_mark()),
            Some(b'#') => self.metadata(),
            Some(_) => self.sample_line().map(Some),
        }
    }

    fn no_end_mark(&self) -> ParseError {
        self.cursor.error("data does not end with # EOF")
    }

    /// Consumes a text if it comes next.
    fn take(&mut self, text: &[u8]) -> bool {
        let is_there = self.cursor.rest().starts_with(text);
        self.cursor.at += if is_there { text.len() } else { 0 };
        is_there
    }

    fn metadata(&mut self) -> Result<Option<ExpositionEntry<'a>>, ParseError> {
        const WORDS: [(&[u8], TextToken); 3] =
            [(b"# HELP ", TextToken::Help), (b"# TYPE ", TextToken::Type), (b"# UNIT ", TextToken::Unit)];
        if self.take(b"# EOF") {
            return match self.cursor.rest() {
                b"" | b"\n" => Ok(None),
                _ => Err(self.cursor.error("unexpected data after # EOF")),
            };
        }
        let Some((_, word)) = WORDS.into_iter().find(|(text, _)| self.take(text)) else {
            return Err(self.cursor.error("expected HELP, TYPE, UNIT or EOF behind \"# \""));
        };
        let name = self.metric_name()?;
        self.enter_family(name);
        let family = std::str::from_utf8(self.family.name).expect("it was checked when it was read");
        if !self.take(b" ") {
            return Err(self.cursor.error(format!("expected text in {}", word.name())));
        }
        let start = self.cursor.at;
        self.cursor.skip_line();
        let text = self.cursor.slice(start, self.cursor.at);
        if !self.take(b"\n") {
            return Err(self.no_end_mark());
        }
        if text.ends_with(b"\r") {
            return Err(self.cursor.error("a line ends with a carriage return"));
        }
        let text = std::str::from_utf8(text)
            .map_err(|_| self.cursor.error(format!("invalid UTF-8 text: {}", quote(text))))?;
        let entry = match word {
            TextToken::Help => ExpositionEntry::Help { family, help: unescape(text, "\\n\"") },
            TextToken::Type => ExpositionEntry::Type { family, metric_type: self.read_type(text)? },
            _ => {
                self.family.has_unit = !text.is_empty();
                ExpositionEntry::Unit { family, unit: text }
            }
        };
        let is_unitless = matches!(self.family.metric_type, MetricType::Info | MetricType::StateSet);
        if is_unitless && self.family.has_unit {
            let metric_type = self.family.metric_type.as_str();
            return Err(self.cursor.error(format!("a family of type {metric_type} has no unit")));
        }
        Ok(Some(entry))
    }

    fn read_type(&mut self, text: &str) -> Result<MetricType, ParseError> {
        let metric_type = MetricType::parse(text).filter(|_| text != "untyped");
        let error = || self.cursor.error(format!("invalid metric type {}", quote(text.as_bytes())));
        let metric_type = metric_type.ok_or_else(error)?;
        if metric_type == MetricType::Info && !self.family.name.ends_with(b"_info") {
            return Err(self.cursor.error("the name of a family of type info ends with _info"));
        }
        self.family.metric_type = metric_type;
        Ok(metric_type)
    }

    /// Resets type and unit when another family begins.
    fn enter_family(&mut self, name: ByteSpan) {
        let name = self.cursor.slice(name.start, name.end);
        if self.family.name != name {
            self.family = LineFamily { name, ..LineFamily::default() };
        }
    }

    /// Reads a metric's name, with or without quotes.
    fn metric_name(&mut self) -> Result<ByteSpan, ParseError> {
        if self.cursor.peek() == Some(b'"') {
            return self.quoted(QuotedText::AnyLines, "metric name");
        }
        let start = self.cursor.at;
        match self.cursor.name(TextToken::MetricName, LexerState::Init) {
            TextToken::Invalid => Err(self.expected("a metric name")),
            _ => Ok(ByteSpan { start, end: self.cursor.at }),
        }
    }

    /// Reads a text in quotes, which is not empty if it is a name; returns its inside.
    fn quoted(&mut self, quoted: QuotedText, what: &str) -> Result<ByteSpan, ParseError> {
        let start = self.cursor.at;
        if self.cursor.quoted(quoted, TextToken::QuotedString, LexerState::Init) == TextToken::Invalid {
            return Err(self.expected(&format!("a {what} in quotes")));
        }
        let inside = ByteSpan { start: start + 1, end: self.cursor.at - 1 };
        let text = self.cursor.slice(inside.start, inside.end);
        if std::str::from_utf8(text).is_err() {
            return Err(self.cursor.error(format!("invalid UTF-8 {what}: {}", quote(text))));
        }
        if text.is_empty() && what != LABEL_VALUE {
            return Err(self.cursor.while_parsing(format!("empty {what}")));
        }
        Ok(inside)
    }

    fn expected(&self, what: &str) -> ParseError {
        let found = self.cursor.rest().first().map_or("the end".to_owned(), |byte| quote(&[*byte]));
        self.cursor.while_parsing(format!("expected {what}, got {found}"))
    }

    fn sample_line(&mut self) -> Result<ExpositionEntry<'a>, ParseError> {
        let start = self.cursor.at;
        // Its value may become millions of samples, so the line is measured before it is read.
        if let Some(line) = self.cursor.rest().get(..=METRIC_BYTES_MAX)
            && memchr::memchr(b'\n', line).is_none()
        {
            return Err(self.cursor.error(too_long()));
        }
        let mut labels = std::mem::take(&mut self.labels);
        labels.clear();
        let mut name = if self.cursor.peek() == Some(b'{') { None } else { Some(self.metric_name()?) };
        if self.take(b"{") {
            self.read_braces(&mut labels, Some(&mut name))?;
        }
        self.labels = labels;
        self.series = ByteSpan { start, end: self.cursor.at };
        let Some(name) = name else { return Err(self.cursor.while_parsing("metric name not set")) };
        self.name = name;
        self.enter_family(name);
        self.time_ms = None;
        self.start_ms = TimestampMs::ZERO;
        self.exemplars.clear();
        if !self.take(b" ") {
            return Err(self.expected("a space and a value"));
        }
        if self.take(b"{") {
            let composite = CompositeValue::read(&mut self.cursor, self.family.metric_type)?;
            self.read_rest()?;
            let parts = composite.into_parts(self.family.metric_type, self.histograms);
            self.parts = parts.map_err(|error| self.cursor.error(ErrorReason::from_cause(error)))?;
            let key_bytes = self.series.end - self.series.start;
            check_expansion(key_bytes, self.parts.len())
                .map_err(|error| self.cursor.error(ErrorReason::from_cause(error)))?;
        } else {
            let value = self.number()?;
            self.check_value(value).map_err(|error| self.cursor.while_parsing(error))?;
            self.read_rest()?;
            self.parts.push(LinePart::float(PartName::Plain, 0.0, value));
        }
        Ok(self.part_sample())
    }

    /// Reads labels from after the opening brace through the closing one. The first text without a value is the
    /// metric's name, where there may be one.
    fn read_braces(
        &mut self,
        labels: &mut Vec<ByteSpan>,
        mut metric: Option<&mut Option<ByteSpan>>,
    ) -> Result<(), ParseError> {
        while !self.take(b"}") {
            let name = if self.cursor.peek() == Some(b'"') {
                self.quoted(QuotedText::AnyLines, "label name")?
            } else {
                let start = self.cursor.at;
                if self.cursor.name(TextToken::LabelName, LexerState::Init) == TextToken::Invalid {
                    return Err(self.expected("a label name"));
                }
                ByteSpan { start, end: self.cursor.at }
            };
            // Only the first one can be the metric's.
            let metric = metric.take().filter(|metric| metric.is_none());
            if self.take(b"=") {
                labels.extend([name, self.quoted(QuotedText::OneLine, LABEL_VALUE)?]);
                if labels.len() > 2 * LABELS_MAX {
                    return Err(self.cursor.while_parsing(too_many_labels()));
                }
            } else if let Some(metric) = metric.filter(|_| self.cursor.slice(name.end, name.end + 1) == b"\"")
            {
                *metric = Some(name);
            } else {
                return Err(self.expected("an equals sign"));
            }
            if !self.take(b",") && self.cursor.peek() != Some(b'}') {
                return Err(self.expected("a comma or a closing brace"));
            }
        }
        Ok(())
    }

    /// Reads a number up to the next space or line break.
    fn number(&mut self) -> Result<f64, ParseError> {
        let start = self.cursor.at;
        self.cursor.take_while(|byte| !matches!(byte, b' ' | b'\n'));
        let text = self.cursor.slice(start, self.cursor.at);
        float::parse(text).map_err(|error| self.cursor.while_parsing(error))
    }

    /// Reads seconds as milliseconds.
    fn timestamp_ms(&mut self) -> Result<TimestampMs, ParseError> {
        let seconds = self.number()?;
        if !seconds.is_finite() {
            let printed = model::float::format_plain(seconds);
            return Err(self.cursor.error(format!("invalid timestamp {printed}")));
        }
        Ok(TimestampMs((seconds * 1000.0) as i64))
    }

    /// Checks a value without fields against its family's type.
    fn check_value(&self, value: f64) -> Result<(), ValueError> {
        let metric_type = self.family.metric_type;
        let error = match metric_type {
            MetricType::Histogram | MetricType::GaugeHistogram | MetricType::Summary => {
                return Err(ValueError::NotComposite { metric_type: metric_type.as_str() });
            }
            MetricType::Counter if value.is_nan() => ValueError::NanCounter,
            MetricType::Info if value != 1.0 => ValueError::InvalidInfo,
            MetricType::StateSet if value != 0.0 && value != 1.0 => ValueError::InvalidState,
            MetricType::StateSet if !self.has_state_label() => ValueError::MissingStateLabel,
            _ => return Ok(()),
        };
        Err(error)
    }

    fn has_state_label(&self) -> bool {
        let mut names =
            self.labels.as_chunks::<2>().0.iter().map(|pair| self.cursor.slice(pair[0].start, pair[0].end));
        names.any(|name| name == self.family.name)
    }

    /// Reads the optional fields after a value: a timestamp, a start timestamp, exemplars.
    fn read_rest(&mut self) -> Result<(), ParseError> {
        let mut has_start = false;
        loop {
            if self.take(b"\n") {
                return Ok(());
            }
            if self.take(b" # {") {
                return self.read_exemplars();
            }
            if !has_start && self.take(b" st@") {
                self.start_ms = self.timestamp_ms()?;
                has_start = true;
            } else if !has_start && self.time_ms.is_none() && self.take(b" ") {
                self.time_ms = Some(self.timestamp_ms()?);
            } else if self.cursor.peek().is_none() {
                return Err(self.no_end_mark());
            } else {
                return Err(self.expected("the end of the line"));
            }
        }
    }

    /// Reads exemplars from after the first one's opening brace to the end of the line. Each has a timestamp.
    fn read_exemplars(&mut self) -> Result<(), ParseError> {
        let mut spans = Vec::new();
        loop {
            spans.clear();
            self.read_braces(&mut spans, None)?;
            if !self.take(b" ") {
                return Err(self.expected("an exemplar's value"));
            }
            let value = self.number()?;
            if !self.take(b" ") || self.cursor.peek() == Some(b'#') {
                return Err(self.expected("an exemplar's timestamp"));
            }
            let time_ms = Some(self.timestamp_ms()?);
            let mut labels = LabelSetBuilder::default();
            for pair in spans.as_chunks::<2>().0 {
                labels.set(self.cursor.unescaped(pair[0]), self.cursor.unescaped(pair[1]));
            }
            self.exemplars.push(SampleExemplar { labels: labels.build(), value, time_ms });
            if self.take(b"\n") {
                return Ok(());
            }
            if !self.take(b" # {") {
                return Err(self.expected("the end of the line or another exemplar"));
            }
        }
    }
}

/// The only quoted text that may be empty.
const LABEL_VALUE: &str = "label value";
