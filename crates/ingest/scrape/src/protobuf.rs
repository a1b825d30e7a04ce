//! The delimited protobuf format: messages `io.prometheus.client.MetricFamily`, each with its length before it.
//!
//! A hand-written walk over the bytes: names and labels are compared and copied as they were sent, and nothing is
//! allocated for a series that is known. A classic histogram or a summary is returned as the series that the text
//! format has for it, in the order count, sum, buckets; a native one as a single sample. Field numbers:
//! `io/prometheus/client/metrics.proto`.

mod exemplar;
mod family;
mod metric;

use std::borrow::Cow;

use model::labels::METRIC_NAME;
use model::protobuf::{FieldError, MessageFields};
use model::{ErrorReason, LabelSetBuilder, TimestampMs};

use crate::entry::{ExposedSample, ExpositionEntry, SampleExemplar};
use crate::error::{ParseError, ParsePosition};
use crate::limits::{LABELS_MAX, METRIC_BYTES_MAX, check_expansion, too_long, too_many_labels};
use crate::parser::HistogramForm;
use crate::quote::quote;
use family::ProtobufFamily;
use metric::{ProtobufMetric, ProtobufPart, labels_of};

/// Parses the body of one response.
#[derive(Debug)]
pub(crate) struct ProtobufReader<'a> {
    body: MessageFields<'a>,
    body_bytes: usize,
    histograms: HistogramForm,
    family: ProtobufFamily<'a>,
    /// Where the family begins, for errors.
    family_start: usize,
    /// The family's metadata entries that are still to be returned, the next one last.
    pending_metadata: Vec<MetadataStep>,
    /// The current metric, its samples, and the last one that was returned.
    metric: ProtobufMetric<'a>,
    parts: Vec<ProtobufPart<'a>>,
    part: usize,
    /// The key of the last sample's series. The bytes before `key_shared` are common to all parts of the metric.
    key: Vec<u8>,
    key_shared: usize,
    done: bool,
}

/// Kind of metadata of a family.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum MetadataStep {
    Help,
    Unit,
    Type,
}

/// Ends a family's name in a key; occurs in no UTF-8 text.
const KEY_SEPARATOR: u8 = 0xff;

impl<'a> ProtobufReader<'a> {
    pub(crate) fn new(body: &'a [u8], histograms: HistogramForm) -> Self {
        Self {
            body: MessageFields::new("the body", body),
            body_bytes: body.len(),
            histograms,
            family: ProtobufFamily::default(),
            family_start: 0,
            pending_metadata: Vec::new(),
            metric: ProtobufMetric::default(),
            parts: Vec::new(),
            part: 0,
            key: Vec::new(),
            key_shared: 0,
            done: false,
        }
    }

    /// Reads the next entry; `None` after the last one and after an error.
    pub(crate) fn next_entry(&mut self) -> Result<Option<ExpositionEntry<'a>>, ParseError> {
        if self.done {
            return Ok(None);
        }
        let entry = self.read_entry();
        self.done = !matches!(entry, Ok(Some(_)));
        entry
    }

    fn read_entry(&mut self) -> Result<Option<ExpositionEntry<'a>>, ParseError> {
        loop {
            if let Some(meta) = self.pending_metadata.pop() {
                return Ok(Some(self.metadata(meta)));
            }
            if self.part + 1 < self.parts.len() {
                self.part += 1;
                return self.sample().map(Some);
            }
            if let Some(message) = self.family.next_metric().map_err(|error| self.malformed(error))? {
                if message.len() > METRIC_BYTES_MAX {
                    return Err(self.error(too_long()));
                }
                self.read_metric(message).map_err(|error| self.malformed(error))?;
                if labels_of(self.metric.labels).nth(LABELS_MAX).is_some() {
                    return Err(self.error(too_many_labels()));
                }
                check_expansion(self.key_shared, self.parts.len())
                    .map_err(|error| self.error(ErrorReason::from_cause(error)))?;
                return self.sample().map(Some);
            }
            if !self.read_family()? {
                return Ok(None);
            }
        }
    }

    /// Starts the next family; false when there is none. One without metrics is skipped.
    fn read_family(&mut self) -> Result<bool, ParseError> {
        self.family_start = self.body_bytes - self.body.bytes_left();
        self.parts.clear();
        self.part = 0;
        let message = self.body.delimited().map_err(|error| self.malformed(error))?;
        let Some(message) = message else { return Ok(false) };
        self.family = ProtobufFamily::read(message).map_err(|error| self.malformed(error))?;
        if self.family.has_metrics() {
            self.family.check().map_err(|error| self.error(ErrorReason::from_cause(error)))?;
            self.pending_metadata.extend([MetadataStep::Type, MetadataStep::Unit, MetadataStep::Help]);
            self.pending_metadata.retain(|meta| *meta != MetadataStep::Unit || !self.family.unit.is_empty());
        }
        Ok(true)
    }

    fn metadata(&self, meta: MetadataStep) -> ExpositionEntry<'a> {
        let family = self.family.name();
        match meta {
            MetadataStep::Help => ExpositionEntry::Help { family, help: Cow::Borrowed(self.family.help()) },
            MetadataStep::Unit => ExpositionEntry::Unit { family, unit: self.family.unit() },
            MetadataStep::Type => ExpositionEntry::Type { family, metric_type: self.family.metric_type() },
        }
    }

    fn read_metric(&mut self, message: &'a [u8]) -> Result<(), FieldError> {
        self.parts.clear();
        self.part = 0;
        self.metric = ProtobufMetric::read(message, self.family.kind)?;
        self.metric.read_parts(self.family.kind, self.histograms, &mut self.parts)?;
        self.key.clear();
        self.key.extend_from_slice(self.family.name);
        self.key.push(KEY_SEPARATOR);
        self.key.extend_from_slice(self.metric.labels);
        self.key_shared = self.key.len();
        Ok(())
    }

    /// Turns the current part into a sample, and builds its key.
    fn sample(&mut self) -> Result<ExpositionEntry<'a>, ParseError> {
        let part = &self.parts[self.part];
        self.key.truncate(self.key_shared);
        // No label begins with this byte, so keys are unique.
        self.key.push(part.name as u8);
        self.key.extend_from_slice(&part.bound.to_bits().to_le_bytes());
        let value = part.value().map_err(|error| self.error(ErrorReason::from_cause(error)))?;
        let time_ms = (self.metric.time_ms != TimestampMs::ZERO).then_some(self.metric.time_ms);
        Ok(ExpositionEntry::Sample(ExposedSample { value, time_ms, start_ms: self.metric.start_ms }))
    }

    pub(crate) fn series(&self) -> &[u8] {
        &self.key
    }

    pub(crate) fn labels(&self) -> Result<LabelSetBuilder, ParseError> {
        let mut labels = LabelSetBuilder::default();
        let Some(part) = self.parts.get(self.part) else { return Ok(labels) };
        labels.set(METRIC_NAME, format!("{}{}", self.family.name(), part.name.suffix()));
        for pair in labels_of(self.metric.labels) {
            let (name, value) = pair.map_err(|error| self.malformed(error))?;
            let name = std::str::from_utf8(name).ok().filter(|name| !name.is_empty()).ok_or(("name", name));
            let value = std::str::from_utf8(value).map_err(|_| ("value", value));
            let (name, value) = name
                .and_then(|name| Ok((name, value?)))
                .map_err(|(what, bytes)| self.error(format!("invalid label {what}: {}", quote(bytes))))?;
            labels.set(name, value);
        }
        if let Some(name) = part.name.bound_label() {
            labels.set(name, model::float::format_open_metrics(part.bound));
        }
        Ok(labels)
    }

    pub(crate) fn repeated_label(&self) -> Option<String> {
        let names: Vec<&[u8]> = labels_of(self.metric.labels).filter_map(|pair| Some(pair.ok()?.0)).collect();
        let repeated = (1..names.len()).find(|i| names[..*i].contains(&names[*i]))?;
        Some(String::from_utf8_lossy(names[repeated]).into_owned())
    }

    pub(crate) fn exemplars(&self) -> Vec<SampleExemplar> {
        match self.parts.get(self.part) {
            Some(part) if part.name.is_native() => exemplar::read_all(self.metric.content),
            Some(ProtobufPart { exemplar: Some(message), .. }) => {
                exemplar::read(message).into_iter().collect()
            }
            _ => Vec::new(),
        }
    }

    pub(crate) fn is_beside_native(&self) -> bool {
        self.part > 0 && self.parts[0].name.is_native()
    }

    fn malformed(&self, error: FieldError) -> ParseError {
        self.error(ErrorReason::with_context("not a protobuf of io.prometheus.client.MetricFamily", error))
    }

    fn error(&self, message: impl Into<ErrorReason>) -> ParseError {
        ParseError { position: ParsePosition::Byte(self.family_start), message: message.into() }
    }
}
