//! Encodes items as remote write requests, 1.0 and 2.0. Hand-written: one pass, one buffer.

use std::collections::HashMap;

use config::RemoteWriteMessage;
use model::varint::{push_bytes, push_unsigned};
use model::{Exemplar, LabelSet, MetricMetadata, MetricType, SampleValue, TimestampMs};
use prost::Message as _;
use proto::convert::histogram_to_prometheus;

use crate::{RemoteItem, RemoteValue};

/// Metadata of metric families, by name.
pub type MetadataByFamily = HashMap<String, MetricMetadata>;

/// The metric that probes name.
const PROBE_METRIC: &str = "norn_remote_write_probe";

/// What a request without samples holds in remote write 1.0. No single form is accepted by all receivers.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum ProbeForm {
    /// Only metadata, as Prometheus sends it.
    #[default]
    Metadata,
    Empty,
    /// One series without samples.
    Series,
}

impl ProbeForm {
    pub(super) const ALL: [Self; 3] = [Self::Metadata, Self::Empty, Self::Series];
}

/// Writes a request, in which adjacent items of a series share their labels. Only 2.0 carries metadata with them.
pub(super) fn request(
    message: RemoteWriteMessage,
    items: &[RemoteItem],
    families: &MetadataByFamily,
) -> Vec<u8> {
    match message {
        RemoteWriteMessage::V1 => first(items),
        RemoteWriteMessage::V2 => second(items, families),
    }
}

/// Writes a request without samples. In 2.0 it is always empty.
pub(super) fn probe(message: RemoteWriteMessage, form: ProbeForm) -> Vec<u8> {
    match (message, form) {
        (RemoteWriteMessage::V1, ProbeForm::Metadata) => metadata(&[MetricMetadata {
            family: PROBE_METRIC.to_owned(),
            metric_type: MetricType::Gauge,
            help: "Has no samples. Norn sends this text to test the way to a receiver.".to_owned(),
            unit: String::new(),
        }]),
        (RemoteWriteMessage::V1, ProbeForm::Series) => {
            let mut series = Vec::new();
            labels(&mut series, &LabelSet::from_pairs([("__name__", PROBE_METRIC)]));
            let mut out = Vec::new();
            bytes(&mut out, 1, &series);
            out
        }
        (RemoteWriteMessage::V1, ProbeForm::Empty) | (RemoteWriteMessage::V2, _) => {
            request(message, &[], &MetadataByFamily::new())
        }
    }
}

pub(super) fn has_custom_buckets(what: &RemoteValue) -> bool {
    matches!(what, RemoteValue::Sample { value: SampleValue::Histogram(histogram), .. } if histogram.uses_custom_buckets())
}

/// Type of a series' samples in a 2.0 request, which cannot mix them.
#[derive(Clone, Copy, PartialEq, Eq)]
enum SampleKind {
    Float,
    Histogram,
}

fn kind(what: &RemoteValue) -> Option<SampleKind> {
    match what {
        RemoteValue::Sample { value: SampleValue::Float(_), .. } => Some(SampleKind::Float),
        RemoteValue::Sample { value: SampleValue::Histogram(_), .. } => Some(SampleKind::Histogram),
        RemoteValue::Exemplar(_) => None,
    }
}

/// Splits items into those that make one series each: samples of one kind, and then exemplars.
fn groups(items: &[RemoteItem]) -> impl Iterator<Item = &[RemoteItem]> {
    let is_together = |before: &RemoteItem, next: &RemoteItem| {
        let of_before = kind(&before.what);
        let of_next = kind(&next.what);
        before.labels == next.labels && (of_next.is_none() || of_before == of_next)
    };
    items.chunk_by(is_together)
}

/// Writes a 1.0 request that holds only metadata.
pub(super) fn metadata(entries: &[MetricMetadata]) -> Vec<u8> {
    let mut out = Vec::new();
    for entry in entries {
        let mut message = Vec::new();
        varint(&mut message, 1, type_code(entry.metric_type));
        for (number, text) in [(2, &entry.family), (4, &entry.help), (5, &entry.unit)] {
            bytes(&mut message, number, text.as_bytes());
        }
        bytes(&mut out, 3, &message);
    }
    out
}

fn type_code(metric_type: MetricType) -> u64 {
    match metric_type {
        MetricType::Unknown => 0,
        MetricType::Counter => 1,
        MetricType::Gauge => 2,
        MetricType::Histogram => 3,
        MetricType::GaugeHistogram => 4,
        MetricType::Summary => 5,
        MetricType::Info => 6,
        MetricType::StateSet => 7,
    }
}

fn varint(out: &mut Vec<u8>, number: u64, value: u64) {
    push_unsigned(out, number << 3);
    push_unsigned(out, value);
}

fn double(out: &mut Vec<u8>, number: u64, value: f64) {
    push_unsigned(out, number << 3 | 1);
    out.extend_from_slice(&value.to_le_bytes());
}

fn bytes(out: &mut Vec<u8>, number: u64, value: &[u8]) {
    push_unsigned(out, number << 3 | 2);
    push_bytes(out, value);
}

fn first(items: &[RemoteItem]) -> Vec<u8> {
    let mut out = Vec::new();
    let mut series = Vec::new();
    let mut part = Vec::new();
    for group in groups(items) {
        series.clear();
        labels(&mut series, &group[0].labels);
        for item in group {
            part.clear();
            let number = match &item.what {
                RemoteValue::Sample { time_ms, value: SampleValue::Float(value), .. } => {
                    sample(&mut part, *time_ms, *value);
                    2
                }
                RemoteValue::Sample { time_ms, value: SampleValue::Histogram(histogram), .. } => {
                    part = histogram_to_prometheus(time_ms.0, histogram).encode_to_vec();
                    4
                }
                RemoteValue::Exemplar(exemplar) => {
                    labels(&mut part, &exemplar.labels);
                    double(&mut part, 2, exemplar.value);
                    varint(&mut part, 3, exemplar.time_ms.0 as u64);
                    3
                }
            };
            bytes(&mut series, number, &part);
        }
        bytes(&mut out, 1, &series);
    }
    out
}

fn sample(out: &mut Vec<u8>, time_ms: TimestampMs, value: f64) {
    double(out, 1, value);
    varint(out, 2, time_ms.0 as u64);
}

/// Writes the labels of 1.0.
fn labels(out: &mut Vec<u8>, labels: &LabelSet) {
    let field_bytes = |text: &str| 1 + prost::length_delimiter_len(text.len()) + text.len();
    for (name, value) in labels.iter() {
        push_unsigned(out, 1 << 3 | 2);
        push_unsigned(out, (field_bytes(name) + field_bytes(value)) as u64);
        bytes(out, 1, name.as_bytes());
        bytes(out, 2, value.as_bytes());
    }
}

/// The symbol table of a 2.0 request.
struct RequestSymbols<'a> {
    indexes: HashMap<&'a str, u64>,
    out: Vec<u8>,
}

impl<'a> RequestSymbols<'a> {
    fn index_of(&mut self, text: &'a str) -> u64 {
        let next = self.indexes.len() as u64;
        *self.indexes.entry(text).or_insert_with(|| {
            bytes(&mut self.out, 4, text.as_bytes());
            next
        })
    }

    fn labels(&mut self, labels: &'a LabelSet) -> Vec<u8> {
        let mut indexes = Vec::new();
        for (name, value) in labels.iter() {
            push_unsigned(&mut indexes, self.index_of(name));
            push_unsigned(&mut indexes, self.index_of(value));
        }
        indexes
    }
}

fn second(items: &[RemoteItem], families: &MetadataByFamily) -> Vec<u8> {
    let mut symbols = RequestSymbols { indexes: HashMap::new(), out: Vec::new() };
    // The format wants the empty text first.
    symbols.index_of("");
    let mut all = Vec::new();
    let mut series = Vec::new();
    let mut part = Vec::new();
    for group in groups(items) {
        series.clear();
        bytes(&mut series, 1, &symbols.labels(&group[0].labels));
        for item in group {
            part.clear();
            let number = point(&mut part, &item.what, &mut symbols);
            bytes(&mut series, number, &part);
        }
        if let Some(family) = family_of(group[0].labels.metric_name(), families) {
            let mut reported = Vec::new();
            varint(&mut reported, 1, type_code(family.metric_type));
            varint(&mut reported, 3, symbols.index_of(&family.help));
            varint(&mut reported, 4, symbols.index_of(&family.unit));
            bytes(&mut series, 5, &reported);
        }
        bytes(&mut all, 5, &series);
    }
    let mut out = symbols.out;
    out.append(&mut all);
    out
}

/// Writes a value of a 2.0 series, and returns its field number.
fn point<'a>(out: &mut Vec<u8>, what: &'a RemoteValue, symbols: &mut RequestSymbols<'a>) -> u64 {
    match what {
        RemoteValue::Sample { time_ms, start_ms, value: SampleValue::Float(value) } => {
            sample(out, *time_ms, *value);
            varint(out, 3, start_ms.0 as u64);
            2
        }
        RemoteValue::Sample { time_ms, start_ms, value: SampleValue::Histogram(histogram) } => {
            out.extend(histogram_to_prometheus(time_ms.0, histogram).encode_to_vec());
            varint(out, 17, start_ms.0 as u64);
            3
        }
        RemoteValue::Exemplar(Exemplar { labels, value, time_ms }) => {
            bytes(out, 1, &symbols.labels(labels));
            double(out, 2, *value);
            varint(out, 3, time_ms.0 as u64);
            4
        }
    }
}

/// Returns the family that a series belongs to: it has the series' name, or that name without its type's suffix.
fn family_of<'a>(name: &str, families: &'a MetadataByFamily) -> Option<&'a MetricMetadata> {
    families.get(name).or_else(|| {
        let (family, suffix) = name.rsplit_once('_')?;
        families.get(family).filter(|known| suffixes(known.metric_type).contains(&suffix))
    })
}

/// Returns the suffixes of a family's series names.
fn suffixes(metric_type: MetricType) -> &'static [&'static str] {
    match metric_type {
        MetricType::Counter => &["total", "created"],
        MetricType::Info => &["info"],
        MetricType::Histogram => &["bucket", "count", "sum", "created"],
        MetricType::GaugeHistogram => &["bucket", "gcount", "gsum"],
        MetricType::Summary => &["count", "sum", "created"],
        MetricType::Unknown | MetricType::Gauge | MetricType::StateSet => &[],
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use model::FloatHistogram;

    use super::*;

    fn items() -> Vec<RemoteItem> {
        let labels = LabelSet::from_pairs([("__name__", "up"), ("a", "b")]);
        let item = |what| RemoteItem { labels: labels.clone(), what };
        let histogram = Arc::new(FloatHistogram { count: 2.0, zero_count: 2.0, ..FloatHistogram::default() });
        vec![
            item(RemoteValue::Sample {
                time_ms: TimestampMs(7),
                start_ms: TimestampMs(3),
                value: SampleValue::Float(1.5),
            }),
            item(RemoteValue::Sample {
                time_ms: TimestampMs(8),
                start_ms: TimestampMs(0),
                value: SampleValue::Histogram(histogram),
            }),
            item(RemoteValue::Exemplar(Exemplar {
                labels: LabelSet::from_pairs([("id", "x")]),
                value: 0.5,
                time_ms: TimestampMs(9),
            })),
        ]
    }

    #[test]
    fn the_first_message_is_that_of_the_protocol() {
        let bytes = request(RemoteWriteMessage::V1, &items(), &MetadataByFamily::new());
        let read = proto::prometheus::WriteRequest::decode(&*bytes).expect("it is such a message");
        let [sample, histogram] = &*read.timeseries else { panic!("{read:?}") };
        let displayed: Vec<_> = sample.labels.iter().map(|label| (&*label.name, &*label.value)).collect();
        assert_eq!(displayed, [("__name__", "up"), ("a", "b")]);
        assert_eq!((sample.samples[0].timestamp, sample.samples[0].value), (7, 1.5));
        assert_eq!((histogram.histograms[0].timestamp, histogram.histograms[0].schema), (8, 0));
        assert_eq!(
            (histogram.exemplars[0].labels[0].value.as_str(), histogram.exemplars[0].timestamp),
            ("x", 9)
        );
    }

    #[test]
    fn the_second_message_refers_to_texts() {
        let family = MetricMetadata {
            family: "up".into(),
            metric_type: MetricType::Gauge,
            help: "Is up.".into(),
            unit: String::new(),
        };
        let families = MetadataByFamily::from([("up".to_owned(), family)]);
        let bytes = request(RemoteWriteMessage::V2, &items()[..1], &families);
        let expected = b"\x22\x00\x22\x08__name__\x22\x02up\x22\x01a\x22\x01b\x22\x06Is up.\x2a\x1d\
                         \x0a\x04\x01\x02\x03\x04\x12\x0d\x09\0\0\0\0\0\0\xf8\x3f\x10\x07\x18\x03\x2a\x06\x08\x02\x18\x05\x20\x00";
        assert_eq!(bytes, expected);
    }

    #[test]
    fn series_know_their_family() {
        let types = [
            ("a", MetricType::Counter),
            ("b", MetricType::Info),
            ("c", MetricType::GaugeHistogram),
            ("d", MetricType::Histogram),
            ("e", MetricType::Gauge),
            ("f_total", MetricType::Counter),
        ];
        let reported = |(name, metric_type): (&str, MetricType)| {
            let metadata =
                MetricMetadata { family: name.to_owned(), metric_type, ..MetricMetadata::default() };
            (name.to_owned(), metadata)
        };
        let families: MetadataByFamily = types.into_iter().map(reported).collect();
        for (name, expected) in [
            ("a_total", Some("a")),
            ("b_info", Some("b")),
            ("c_gsum", Some("c")),
            ("c_gcount", Some("c")),
            ("c_bucket", Some("c")),
            ("d_sum", Some("d")),
            ("e", Some("e")),
            ("e_total", None),
            ("f_total", Some("f_total")),
            ("g_total", None),
        ] {
            assert_eq!(family_of(name, &families).map(|known| &*known.family), expected, "{name}");
        }
    }
}
