//! One `ProtobufMetric`: its labels and times, and the samples that it stands for.

use std::sync::Arc;

use model::TimestampMs;
use model::histogram::{CounterResetHint, SentHistogram};
use model::protobuf::{FieldError, FieldValue, MessageFields, read_label};
use model::samples::SampleValue;
use model::varint::unzigzag;

use super::exemplar::timestamp_ms;
use super::family::ProtobufType;
use crate::error::ValueError;
use crate::parser::HistogramForm;
use crate::part::PartName;

/// The field of a metric that holds its labels.
const LABELS: u32 = 1;

/// A metric without its values.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct ProtobufMetric<'a> {
    /// The raw label fields.
    pub(super) labels: &'a [u8],
    /// 0 for none: the format cannot distinguish that from the epoch.
    pub(super) time_ms: TimestampMs,
    /// 0 for unknown.
    pub(super) start_ms: TimestampMs,
    /// The message of the family's type, empty where the metric lacks it.
    pub(super) content: &'a [u8],
}

/// One sample of a metric.
#[derive(Clone, Copy, Debug)]
pub(super) struct ProtobufPart<'a> {
    pub(super) name: PartName,
    /// The bucket's upper bound or the quantile, else 0.
    pub(super) bound: f64,
    /// The value, unless the sample is a native histogram.
    float: f64,
    /// The message of a native histogram.
    native: Option<(&'a [u8], ProtobufType)>,
    pub(super) exemplar: Option<&'a [u8]>,
}

/// Reads the pairs of a run of label fields.
pub(super) fn labels_of(run: &[u8]) -> impl Iterator<Item = Result<(&[u8], &[u8]), FieldError>> {
    let mut fields = MessageFields::new("a metric", run);
    std::iter::from_fn(move || {
        loop {
            match fields.next() {
                Ok(Some((LABELS, FieldValue::Bytes(label)))) => return Some(read_label(label)),
                Ok(Some(_)) => {}
                Ok(None) => return None,
                Err(error) => return Some(Err(error)),
            }
        }
    })
    .scan(false, |failed, pair| (!std::mem::replace(failed, pair.is_err())).then_some(pair))
}

impl<'a> ProtobufMetric<'a> {
    pub(super) fn read(message: &'a [u8], kind: ProtobufType) -> Result<Self, FieldError> {
        let content = match kind {
            ProtobufType::Gauge => 2,
            ProtobufType::Counter => 3,
            ProtobufType::Summary => 4,
            ProtobufType::Untyped | ProtobufType::Other(_) => 5,
            ProtobufType::Histogram | ProtobufType::GaugeHistogram => 7,
        };
        let mut fields = MessageFields::new("a metric", message);
        let mut metric = Self { labels: fields.run_of(LABELS)?, ..Self::default() };
        while let Some(field) = fields.next()? {
            match field {
                (LABELS, _) => return Err(fields.error("a label after other fields")),
                (6, FieldValue::Varint(time_ms)) => metric.time_ms = TimestampMs(time_ms as i64),
                (number, FieldValue::Bytes(message)) if number == content => metric.content = message,
                (2..=7, value) if !matches!(value, FieldValue::Bytes(_)) => return Err(fields.wrong_type()),
                _ => {}
            }
        }
        Ok(metric)
    }

    /// Appends the samples in the order in which they are returned.
    pub(super) fn read_parts(
        &mut self,
        kind: ProtobufType,
        histograms: HistogramForm,
        parts: &mut Vec<ProtobufPart<'a>>,
    ) -> Result<(), FieldError> {
        match kind {
            ProtobufType::Summary => self.read_summary(parts),
            ProtobufType::Histogram | ProtobufType::GaugeHistogram => {
                self.read_histogram(kind, histograms, parts)
            }
            ProtobufType::Counter | ProtobufType::Gauge | ProtobufType::Untyped | ProtobufType::Other(_) => {
                self.read_number(parts)
            }
        }
    }

    fn read_number(&mut self, parts: &mut Vec<ProtobufPart<'a>>) -> Result<(), FieldError> {
        let mut fields = MessageFields::new("a number", self.content);
        let mut part = ProtobufPart::float(PartName::Plain, 0.0, 0.0);
        while let Some(field) = fields.next()? {
            match field {
                (1, FieldValue::Fixed64(bits)) => part.float = f64::from_bits(bits),
                (2, FieldValue::Bytes(exemplar)) => part.exemplar = Some(exemplar),
                (3, FieldValue::Bytes(start)) => self.start_ms = timestamp_ms(start)?,
                (1..=3, _) => return Err(fields.wrong_type()),
                _ => {}
            }
        }
        parts.push(part);
        Ok(())
    }

    fn read_summary(&mut self, parts: &mut Vec<ProtobufPart<'a>>) -> Result<(), FieldError> {
        let mut fields = MessageFields::new("a summary", self.content);
        parts.extend([
            ProtobufPart::float(PartName::Count, 0.0, 0.0),
            ProtobufPart::float(PartName::Sum, 0.0, 0.0),
        ]);
        while let Some(field) = fields.next()? {
            match field {
                (1, FieldValue::Varint(count)) => parts[0].float = count as f64,
                (2, FieldValue::Fixed64(bits)) => parts[1].float = f64::from_bits(bits),
                (3, FieldValue::Bytes(quantile)) => parts.push(read_quantile(quantile)?),
                (4, FieldValue::Bytes(start)) => self.start_ms = timestamp_ms(start)?,
                (1..=4, _) => return Err(fields.wrong_type()),
                _ => {}
            }
        }
        Ok(())
    }

    fn read_histogram(
        &mut self,
        kind: ProtobufType,
        histograms: HistogramForm,
        parts: &mut Vec<ProtobufPart<'a>>,
    ) -> Result<(), FieldError> {
        let mut fields = MessageFields::new("a histogram", self.content);
        let mut count = 0.0;
        let mut float_count = 0.0;
        let mut sum = 0.0;
        let mut is_native = false;
        let native = ProtobufPart {
            native: Some((self.content, kind)),
            ..ProtobufPart::float(PartName::Native, 0.0, 0.0)
        };
        parts.extend([
            native,
            ProtobufPart::float(PartName::Count, 0.0, 0.0),
            ProtobufPart::float(PartName::Sum, 0.0, 0.0),
        ]);
        while let Some(field) = fields.next()? {
            match field {
                (1, FieldValue::Varint(number)) => count = number as f64,
                (2, FieldValue::Fixed64(bits)) => sum = f64::from_bits(bits),
                (3, FieldValue::Bytes(bucket)) => parts.push(read_bucket(bucket)?),
                (4, FieldValue::Fixed64(bits)) => float_count = f64::from_bits(bits),
                (6, FieldValue::Fixed64(bits)) => is_native |= f64::from_bits(bits) > 0.0,
                (7, FieldValue::Varint(zero_count)) => is_native |= zero_count > 0,
                (9 | 12, FieldValue::Bytes(_)) => is_native = true,
                (15, FieldValue::Bytes(start)) => self.start_ms = timestamp_ms(start)?,
                (1..=4 | 6 | 7 | 9 | 12 | 15, _) => return Err(fields.wrong_type()),
                _ => {}
            }
        }
        let has_buckets = parts.len() > 3;
        if is_native
            && (histograms == HistogramForm::Native || histograms == HistogramForm::Both && !has_buckets)
        {
            parts.truncate(1);
            return Ok(());
        }
        let count = if float_count == 0.0 { count } else { float_count };
        (parts[1].float, parts[2].float) = (count, sum);
        // The bucket of all observations ends the others, and may be left out.
        let last = parts.iter().position(|part| part.bound == f64::INFINITY);
        match last {
            Some(last) => parts.truncate(last + 1),
            None => parts.push(ProtobufPart::float(PartName::Bucket, f64::INFINITY, count)),
        }
        if !is_native || histograms == HistogramForm::Classic {
            parts.remove(0);
        }
        Ok(())
    }
}

fn read_quantile<'a>(message: &[u8]) -> Result<ProtobufPart<'a>, FieldError> {
    let mut fields = MessageFields::new("a quantile", message);
    let mut part = ProtobufPart::float(PartName::Quantile, 0.0, 0.0);
    while let Some(field) = fields.next()? {
        match field {
            (1, FieldValue::Fixed64(bits)) => part.bound = f64::from_bits(bits),
            (2, FieldValue::Fixed64(bits)) => part.float = f64::from_bits(bits),
            (1 | 2, _) => return Err(fields.wrong_type()),
            _ => {}
        }
    }
    Ok(part)
}

fn read_bucket(message: &[u8]) -> Result<ProtobufPart<'_>, FieldError> {
    let mut fields = MessageFields::new("a bucket", message);
    let mut part = ProtobufPart::float(PartName::Bucket, 0.0, 0.0);
    let mut float_count = 0.0;
    while let Some(field) = fields.next()? {
        match field {
            (1, FieldValue::Varint(count)) => part.float = count as f64,
            (2, FieldValue::Fixed64(bits)) => part.bound = f64::from_bits(bits),
            (3, FieldValue::Bytes(exemplar)) => part.exemplar = Some(exemplar),
            (4, FieldValue::Fixed64(bits)) => float_count = f64::from_bits(bits),
            (1..=4, _) => return Err(fields.wrong_type()),
            _ => {}
        }
    }
    if float_count != 0.0 {
        part.float = float_count;
    }
    Ok(part)
}

impl ProtobufPart<'_> {
    fn float(name: PartName, bound: f64, float: f64) -> Self {
        Self { name, bound, float, native: None, exemplar: None }
    }

    /// Returns the value, or the error of an invalid native histogram.
    pub(super) fn value(&self) -> Result<SampleValue, ValueError> {
        let Some((message, kind)) = self.native else {
            let float =
                if self.float.is_nan() { f64::from_bits(model::sample::NORMAL_NAN_BITS) } else { self.float };
            return Ok(SampleValue::Float(float));
        };
        let mut sent = read_native(message)?;
        if kind == ProtobufType::GaugeHistogram {
            sent.reset_hint = CounterResetHint::Gauge;
        }
        let mut histogram = sent.check()?;
        histogram.compact();
        Ok(SampleValue::Histogram(Arc::new(histogram)))
    }
}

fn read_native(message: &[u8]) -> Result<SentHistogram, FieldError> {
    let mut fields = MessageFields::new("a histogram", message);
    let mut sent = SentHistogram::default();
    while let Some((number, value)) = fields.next()? {
        match (number, value) {
            (1, FieldValue::Varint(count)) => sent.count = count,
            (2, FieldValue::Fixed64(bits)) => sent.sum = f64::from_bits(bits),
            (4, FieldValue::Fixed64(bits)) => sent.float_count = f64::from_bits(bits),
            (5, FieldValue::Varint(code)) => sent.schema = unzigzag(code) as i32,
            (6, FieldValue::Fixed64(bits)) => sent.zero_threshold = f64::from_bits(bits),
            (7, FieldValue::Varint(count)) => sent.zero_count = count,
            (8, FieldValue::Fixed64(bits)) => sent.float_zero_count = f64::from_bits(bits),
            (9, FieldValue::Bytes(span)) => sent.negative.push_span(span)?,
            (10, value) => fields.signed_numbers(value, &mut sent.negative.deltas)?,
            (11, value) => fields.floats(value, &mut sent.negative.counts)?,
            (12, FieldValue::Bytes(span)) => sent.positive.push_span(span)?,
            (13, value) => fields.signed_numbers(value, &mut sent.positive.deltas)?,
            (14, value) => fields.floats(value, &mut sent.positive.counts)?,
            (4..=9 | 12, _) => return Err(fields.wrong_type()),
            _ => {}
        }
    }
    // If all counts are zero, only their field shows that they are floats.
    let has_float_buckets = !sent.positive.counts.is_empty() || !sent.negative.counts.is_empty();
    sent.is_float = sent.float_count > 0.0 || sent.float_zero_count > 0.0 || has_float_buckets;
    Ok(sent)
}
