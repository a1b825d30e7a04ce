//! Reads an exposition entry by entry.
//!
//! ```
//! use scrape::{ExpositionEntry, ExpositionFormat, ExpositionParser, HistogramForm};
//!
//! let mut parser = ExpositionParser::new(ExpositionFormat::Text, HistogramForm::Classic, b"# TYPE up gauge\nup{job=\"node\"} 1\n");
//! assert!(matches!(parser.next_entry()?, Some(ExpositionEntry::Type { family: "up", .. })));
//! assert!(matches!(parser.next_entry()?, Some(ExpositionEntry::Sample(_))));
//! assert_eq!(parser.series(), b"up{job=\"node\"}");
//! assert_eq!(parser.labels()?.build().to_string(), r#"up{job="node"}"#);
//! assert_eq!(parser.next_entry()?, None);
//! # Ok::<(), scrape::ParseError>(())
//! ```

use model::LabelSetBuilder;

use crate::entry::{ExposedSample, ExpositionEntry, SampleExemplar};
use crate::error::ParseError;
use crate::format::ExpositionFormat;
use crate::protobuf::ProtobufReader;
use crate::text::{OpenMetrics2Reader, StartsReader, TextDialect, TextReader};

/// The form to read when a histogram has both; texts before OpenMetrics 2.0 have only the classic form.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum HistogramForm {
    /// The classic series; native parts are skipped.
    #[default]
    Classic,
    /// The native histogram, and the classic series of those that have no native part.
    Native,
    /// The native histogram and then the classic series.
    Both,
}

/// What the `_created` lines of OpenMetrics 1.0 are read as.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CreatedLines {
    /// Series like any other.
    Series,
    /// The start timestamps of their counters, summaries and histograms. The lines themselves are skipped.
    Starts,
}

/// Parses the body of one response.
#[derive(Debug)]
pub struct ExpositionParser<'a>(FormatReader<'a>);

#[derive(Debug)]
enum FormatReader<'a> {
    Text(TextReader<'a>),
    WithStarts(Box<StartsReader<'a>>),
    OpenMetrics2(Box<OpenMetrics2Reader<'a>>),
    Protobuf(Box<ProtobufReader<'a>>),
}

impl<'a> ExpositionParser<'a> {
    /// Starts at the first byte of a body.
    pub fn new(format: ExpositionFormat, histograms: HistogramForm, body: &'a [u8]) -> Self {
        Self(match format {
            ExpositionFormat::Protobuf => {
                FormatReader::Protobuf(Box::new(ProtobufReader::new(body, histograms)))
            }
            ExpositionFormat::Text => FormatReader::Text(TextReader::new(TextDialect::Classic, body)),
            ExpositionFormat::OpenMetrics => {
                FormatReader::Text(TextReader::new(TextDialect::OpenMetrics, body))
            }
            ExpositionFormat::OpenMetrics2 => {
                FormatReader::OpenMetrics2(Box::new(OpenMetrics2Reader::new(histograms, body)))
            }
        })
    }

    /// Like [`ExpositionParser::new`], which reads `_created` lines as series.
    pub fn with_created(
        format: ExpositionFormat,
        histograms: HistogramForm,
        created: CreatedLines,
        body: &'a [u8],
    ) -> Self {
        match (format, created) {
            (ExpositionFormat::OpenMetrics, CreatedLines::Starts) => {
                Self(FormatReader::WithStarts(Box::new(StartsReader::new(body))))
            }
            _ => Self::new(format, histograms, body),
        }
    }

    /// Reads the next entry; `None` after the last one.
    ///
    /// # Errors
    /// [`ParseError`] for malformed input, and for an OpenMetrics body without its end mark. Nothing can be read after
    /// it.
    #[inline]
    pub fn next_entry(&mut self) -> Result<Option<ExpositionEntry<'a>>, ParseError> {
        match &mut self.0 {
            FormatReader::Text(text) => text.next_entry(),
            FormatReader::WithStarts(starts) => starts.next_entry(),
            FormatReader::OpenMetrics2(text) => text.next_entry(),
            FormatReader::Protobuf(protobuf) => protobuf.next_entry(),
        }
    }

    /// Reads the next entry if it is a plain sample of a series whose key is known from an earlier body of the same
    /// format; this costs a comparison instead of reading labels. After `None` the entry is not consumed, and must be
    /// read normally.
    ///
    /// Only the sample is available then, not its labels.
    #[inline]
    pub fn next_sample_of(&mut self, series: &[u8]) -> Option<ExposedSample> {
        match &mut self.0 {
            FormatReader::Text(text) => text.next_sample_of(series),
            FormatReader::WithStarts(_) | FormatReader::OpenMetrics2(_) | FormatReader::Protobuf(_) => None,
        }
    }

    /// Returns the key of the last sample's series: equal bytes mean equal labels, within one format.
    pub fn series(&self) -> &[u8] {
        match &self.0 {
            FormatReader::Text(text) => text.series(),
            FormatReader::WithStarts(starts) => starts.text().series(),
            FormatReader::OpenMetrics2(text) => text.series(),
            FormatReader::Protobuf(protobuf) => protobuf.series(),
        }
    }

    /// Builds the labels of the last sample. A label given twice keeps its last value.
    ///
    /// # Errors
    /// [`ParseError`] when a name or value in a protobuf is not UTF-8.
    pub fn labels(&self) -> Result<LabelSetBuilder, ParseError> {
        match &self.0 {
            FormatReader::Text(text) => Ok(text.labels()),
            FormatReader::WithStarts(starts) => Ok(starts.text().labels()),
            FormatReader::OpenMetrics2(text) => Ok(text.labels()),
            FormatReader::Protobuf(protobuf) => protobuf.labels(),
        }
    }

    /// Returns a label's name that the last sample gives twice.
    pub fn repeated_label(&self) -> Option<String> {
        match &self.0 {
            FormatReader::Text(text) => text.repeated_label(),
            FormatReader::WithStarts(starts) => starts.text().repeated_label(),
            FormatReader::OpenMetrics2(text) => text.repeated_label(),
            FormatReader::Protobuf(protobuf) => protobuf.repeated_label(),
        }
    }

    /// Returns the exemplars of the last sample. In a protobuf, malformed ones are left out.
    pub fn exemplars(&self) -> Vec<SampleExemplar> {
        match &self.0 {
            FormatReader::Text(text) => text.exemplar().into_iter().collect(),
            FormatReader::WithStarts(starts) => starts.text().exemplar().into_iter().collect(),
            FormatReader::OpenMetrics2(text) => text.exemplars(),
            FormatReader::Protobuf(protobuf) => protobuf.exemplars(),
        }
    }

    /// Returns whether the last sample is a part of a classic histogram that was read as a native one just before.
    pub fn is_beside_native(&self) -> bool {
        match &self.0 {
            FormatReader::Text(_) | FormatReader::WithStarts(_) => false,
            FormatReader::OpenMetrics2(text) => text.is_beside_native(),
            FormatReader::Protobuf(protobuf) => protobuf.is_beside_native(),
        }
    }
}
