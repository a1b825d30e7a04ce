//! Remote write 2.0: `io.prometheus.write.v2.Request`, whose series refer to a table of texts.
//!
//! The table differs in each request, but the writer recognises a series by the bytes of its labels. So the
//! labels are written out here in the format of remote write 1.0, one after the other. Each series carries the
//! metadata of its family; each family is passed on once per request.
//!
//! A series that refers to a missing symbol is left out and counted. Start timestamps come with each sample,
//! and from older senders with the series. Source: Prometheus `prompb/io/prometheus/write/v2/types.proto`.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::ops::Range;

use bytes::Bytes;
use model::labels::METRIC_NAME;
use model::protobuf::{FieldError, FieldValue, MessageFields};
use model::varint::{ByteCursor, push_bytes, push_unsigned, unsigned_len};
use model::{MetricMetadata, MetricType, TimestampMs};
use storage::{InvalidLabels, SeriesWrite, WriteRequest};

use super::BODY_BYTES_MAX;
use super::decode::{DecodedWrite, Invalid, Room, WriteError};
use super::labels::{LABELS, Pair, SeriesName, check_count, exemplar_labels, sent};
use super::points::{Points, metric_type};

/// Decodes a request.
pub(super) fn decode_within(bytes: &[u8], mut room: Room) -> Result<DecodedWrite, WriteError> {
    let symbols = read_symbols(bytes, &mut room)?;
    let mut reader = SeriesReader {
        symbols,
        room,
        labels: Vec::new(),
        families: BTreeMap::new(),
        families_bytes: 0,
        invalid: Invalid::default(),
    };
    let mut fields = MessageFields::new("the request", bytes);
    let mut series = Vec::new();
    while let Some(field) = fields.next()? {
        match field {
            (5, FieldValue::Bytes(message)) => series.extend(reader.series(message)?),
            (5, _) => return Err(fields.wrong_type().into()),
            _ => {}
        }
    }
    let SeriesReader { labels, families, invalid, .. } = reader;
    let labels = Bytes::from(labels);
    let series =
        series.into_iter().map(|(run, points)| points.into_series(sent(labels.slice(run)))).collect();
    let metadata = families.into_iter().map(|(family, reported)| reported.metadata(family)).collect();
    Ok(DecodedWrite { request: WriteRequest { series, metadata }, invalid: invalid.describe() })
}

/// Reads the table of texts, which may be anywhere in the message.
fn read_symbols<'a>(bytes: &'a [u8], room: &mut Room) -> Result<Vec<&'a [u8]>, WriteError> {
    let mut fields = MessageFields::new("the request", bytes);
    let mut symbols = Vec::new();
    while let Some(field) = fields.next()? {
        match field {
            (4, FieldValue::Bytes(symbol)) => {
                room.take(size_of::<&[u8]>())?;
                symbols.push(symbol);
            }
            (4, _) => return Err(fields.wrong_type().into()),
            _ => {}
        }
    }
    Ok(symbols)
}

/// The family metadata that a series carries.
#[derive(Clone, Copy, Default)]
struct SentMetadata<'a> {
    metric_type: MetricType,
    help: &'a [u8],
    unit: &'a [u8],
}

impl SentMetadata<'_> {
    fn is_nothing(&self) -> bool {
        self.metric_type == MetricType::Unknown && self.help.is_empty() && self.unit.is_empty()
    }

    fn metadata(self, family: &[u8]) -> MetricMetadata {
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
        MetricMetadata {
            family: text(family),
            metric_type: self.metric_type,
            help: text(self.help),
            unit: text(self.unit),
        }
    }
}

/// Reads series one after the other.
struct SeriesReader<'a> {
    symbols: Vec<&'a [u8]>,
    /// Label fields of all series.
    labels: Vec<u8>,
    families: BTreeMap<&'a [u8], SentMetadata<'a>>,
    /// How long the texts of `families` are together; many may refer to one long text.
    families_bytes: usize,
    invalid: Invalid,
    room: Room,
}

impl<'a> SeriesReader<'a> {
    /// Reads one series; `None` when it has no samples or cannot be stored. The range is that of its label fields.
    fn series(&mut self, message: &[u8]) -> Result<Option<(Range<usize>, Points)>, WriteError> {
        self.room.begin_series(message)?;
        let mut fields = MessageFields::new("a series", message);
        let mut references = Vec::new();
        let mut points = Points::default();
        let mut created_ms = TimestampMs::ZERO;
        let mut reported = SentMetadata::default();
        while let Some(field) = fields.next()? {
            match field {
                (1, value) => push_references(&fields, value, &mut references)?,
                (2, FieldValue::Bytes(bytes)) => points.push_sample(bytes, &mut self.room)?,
                (3, FieldValue::Bytes(bytes)) => {
                    points.push_histogram(bytes, &mut self.invalid, &mut self.room)?
                }
                (4, FieldValue::Bytes(bytes)) => self.exemplar(bytes, &mut points)?,
                (5, FieldValue::Bytes(bytes)) => reported = self.metadata(bytes)?,
                (6, FieldValue::Varint(ms)) => created_ms = TimestampMs(ms as i64),
                (2..=6, _) => return Err(fields.wrong_type().into()),
                _ => {}
            }
        }
        if self.invalid.lacks_series {
            let mut name = SeriesName::default();
            self.pairs(&references).into_iter().flatten().for_each(|pair| name.add(pair));
            self.invalid.name_series(&name.format());
        }
        if points.is_empty() {
            return Ok(None);
        }
        points.start_all(created_ms);
        let pairs = match self.pairs(&references) {
            Ok(pairs) => pairs,
            Err(InvalidLabels(reason)) => {
                self.invalid.series(reason, points.sample_count());
                return Ok(None);
            }
        };
        self.room.take(size_of::<SeriesWrite>())?;
        if let Some((_, name)) = pairs.iter().find(|(name, _)| *name == METRIC_NAME.as_bytes()) {
            self.note_family(family_of(name, reported.metric_type), reported)?;
        }
        Ok(Some((self.write_labels(&pairs)?, points)))
    }

    /// Records a family's metadata, unless it is known or empty, or all texts together become too long.
    fn note_family(&mut self, family: &'a [u8], reported: SentMetadata<'a>) -> Result<(), WriteError> {
        let bytes = family.len() + reported.help.len() + reported.unit.len();
        if reported.is_nothing() || self.families_bytes + bytes > BODY_BYTES_MAX {
            return Ok(());
        }
        if let Entry::Vacant(entry) = self.families.entry(family) {
            self.room.take(size_of::<MetricMetadata>() + bytes)?;
            entry.insert(reported);
            self.families_bytes += bytes;
        }
        Ok(())
    }

    /// Finds the texts of labels.
    fn pairs(&self, references: &[u64]) -> Result<Vec<Pair<'a>>, InvalidLabels> {
        let (pairs, rest) = references.as_chunks::<2>();
        if !rest.is_empty() {
            return Err(InvalidLabels(format!("invalid labelRefs length {}", references.len())));
        }
        check_count(pairs.len())?;
        let text = |at: usize, what: &str, reference: u64| {
            self.symbol(reference).ok_or_else(|| {
                let size = self.symbols.len();
                InvalidLabels(format!(
                    "labelRefs {at} ({what}) = {reference} outside of symbols table (size {size})"
                ))
            })
        };
        let pair = |(at, [name, value]): (usize, &[u64; 2])| {
            Ok((text(2 * at, "name", *name)?, text(2 * at + 1, "value", *value)?))
        };
        pairs.iter().enumerate().map(pair).collect()
    }

    fn symbol(&self, reference: u64) -> Option<&'a [u8]> {
        self.symbols.get(usize::try_from(reference).ok()?).copied()
    }

    /// Writes labels in the format of remote write 1.0.
    fn write_labels(&mut self, pairs: &[Pair<'_>]) -> Result<Range<usize>, WriteError> {
        let field_len = |text: &[u8]| 1 + unsigned_len(text.len() as u64) + text.len();
        let start = self.labels.len();
        for (name, value) in pairs {
            let length = field_len(name) + field_len(value);
            if self.labels.len() + length > BODY_BYTES_MAX {
                return Err(WriteError::TooManyLabels);
            }
            self.room.labels.grow_to(self.labels.len() + length)?;
            self.labels.push((LABELS as u8) << 3 | 2);
            push_unsigned(&mut self.labels, length as u64);
            for (number, text) in [(1, name), (2, value)] {
                self.labels.push(number << 3 | 2);
                push_bytes(&mut self.labels, text);
            }
        }
        Ok(start..self.labels.len())
    }

    /// Reads an exemplar, and skips it if its labels are invalid; that does not make the request fail.
    fn exemplar(&mut self, bytes: &[u8], points: &mut Points) -> Result<(), WriteError> {
        let mut fields = MessageFields::new("an exemplar", bytes);
        let mut references = Vec::new();
        let mut value = 0.0;
        let mut time_ms = TimestampMs::ZERO;
        while let Some(field) = fields.next()? {
            match field {
                (1, value) => push_references(&fields, value, &mut references)?,
                (2, FieldValue::Fixed64(bits)) => value = f64::from_bits(bits),
                (3, FieldValue::Varint(ms)) => time_ms = TimestampMs(ms as i64),
                (2 | 3, _) => return Err(fields.wrong_type().into()),
                _ => {}
            }
        }
        let labels = self.pairs(&references).ok().and_then(exemplar_labels);
        points.push_exemplar(labels, value, time_ms, &mut self.room)
    }

    /// Reads the family metadata of a series. A missing symbol reads as empty.
    fn metadata(&self, bytes: &[u8]) -> Result<SentMetadata<'a>, FieldError> {
        let mut fields = MessageFields::new("metadata", bytes);
        let mut reported = SentMetadata::default();
        while let Some(field) = fields.next()? {
            match field {
                (1, FieldValue::Varint(kind)) => reported.metric_type = metric_type(kind),
                (3, FieldValue::Varint(reference)) => {
                    reported.help = self.symbol(reference).unwrap_or_default()
                }
                (4, FieldValue::Varint(reference)) => {
                    reported.unit = self.symbol(reference).unwrap_or_default()
                }
                (1 | 3 | 4, _) => return Err(fields.wrong_type()),
                _ => {}
            }
        }
        Ok(reported)
    }
}

/// Appends the numbers of a repeated `uint32` field: one, or packed.
fn push_references(
    fields: &MessageFields<'_>,
    value: FieldValue<'_>,
    out: &mut Vec<u64>,
) -> Result<(), FieldError> {
    match value {
        FieldValue::Varint(reference) => out.push(reference),
        FieldValue::Bytes(bytes) => {
            let mut packed = ByteCursor::new(bytes);
            while !packed.is_at_end() {
                out.push(packed.unsigned().map_err(|_| fields.error("references that end early"))?);
            }
        }
        _ => return Err(fields.wrong_type()),
    }
    Ok(())
}

/// Returns the name of the family that a series belongs to.
fn family_of(name: &[u8], metric_type: MetricType) -> &[u8] {
    let suffixes: &[&[u8]] = match metric_type {
        MetricType::Histogram => &[b"_bucket", b"_count", b"_sum"],
        MetricType::GaugeHistogram => &[b"_bucket", b"_gcount", b"_gsum"],
        MetricType::Summary => &[b"_count", b"_sum"],
        _ => &[],
    };
    suffixes.iter().find_map(|suffix| name.strip_suffix(*suffix)).unwrap_or(name)
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use model::{Exemplar, LabelSet};
    use proptest::prelude::*;
    use storage::RequestMemory;

    use super::super::decode::{DECODED_BYTES_MAX, Message, decode};
    use super::super::histogram::tests::{bytes, double, integer, varint};
    use super::*;

    const SYMBOLS: [&str; 13] = [
        "",
        "__name__",
        "up",
        "job",
        "a",
        "seconds_bucket",
        "le",
        "1",
        "How long.",
        "seconds",
        "trace_id",
        "x",
        "rate",
    ];

    fn symbols() -> Vec<u8> {
        SYMBOLS.iter().flat_map(|text| bytes(4, text.as_bytes())).collect()
    }

    fn series(parts: &[Vec<u8>]) -> Vec<u8> {
        bytes(5, &parts.concat())
    }

    fn sample(time_ms: u64, value: f64) -> Vec<u8> {
        bytes(2, &[double(1, value), varint(2, time_ms)].concat())
    }

    fn resolved(mut decoded: DecodedWrite) -> DecodedWrite {
        for series in &mut decoded.request.series {
            series.labels = series.labels.decode().unwrap().into();
        }
        decoded
    }

    fn decode_request(bytes: &[u8]) -> Result<DecodedWrite, WriteError> {
        decode_within(bytes, Room::new(DECODED_BYTES_MAX, &RequestMemory::default()))
    }

    #[test]
    fn reads_series_with_all_they_can_have() {
        let (histogram, expected_histogram) = integer(8, 6);
        let exemplar = [bytes(1, &[10, 11]), double(2, 0.5), varint(3, 7)].concat();
        let request = [
            // Older senders send one start for all samples.
            series(&[bytes(1, &[3, 4, 1, 2]), sample(7, 1.5), sample(9, 2.5), varint(6, 3)]),
            series(&[
                bytes(1, &[1, 5, 6, 7]),
                bytes(2, &[double(1, 4.0), varint(2, 7), varint(3, 2)].concat()),
                bytes(4, &exemplar),
                bytes(5, &[varint(1, 3), varint(3, 8), varint(4, 9)].concat()),
            ]),
            series(&[varint(1, 1), varint(1, 12), bytes(3, &[histogram, varint(17, 4)].concat())]),
            series(&[bytes(1, &[1, 2])]),
            // The table may come last.
            symbols(),
        ];
        let decoded = resolved(decode_request(&request.concat()).unwrap());
        let expected = WriteRequest {
            series: vec![
                SeriesWrite {
                    samples: vec![(TimestampMs(7), 1.5), (TimestampMs(9), 2.5)],
                    starts: vec![(TimestampMs(7), TimestampMs(3)), (TimestampMs(9), TimestampMs(3))],
                    ..SeriesWrite::new(LabelSet::from_pairs([("__name__", "up"), ("job", "a")]))
                },
                SeriesWrite {
                    samples: vec![(TimestampMs(7), 4.0)],
                    starts: vec![(TimestampMs(7), TimestampMs(2))],
                    exemplars: vec![Exemplar {
                        labels: LabelSet::from_pairs([("trace_id", "x")]),
                        value: 0.5,
                        time_ms: TimestampMs(7),
                    }],
                    ..SeriesWrite::new(LabelSet::from_pairs([("__name__", "seconds_bucket"), ("le", "1")]))
                },
                SeriesWrite {
                    histograms: vec![(TimestampMs(8), Arc::new(expected_histogram))],
                    starts: vec![(TimestampMs(8), TimestampMs(4))],
                    ..SeriesWrite::new(LabelSet::from_pairs([("__name__", "rate")]))
                },
            ],
            metadata: vec![MetricMetadata {
                family: "seconds".into(),
                metric_type: MetricType::Histogram,
                help: "How long.".into(),
                unit: "seconds".into(),
            }],
        };
        assert_eq!(decoded, DecodedWrite { request: expected, invalid: None });
    }

    #[test]
    fn labels_have_the_bytes_that_remote_write_1_gives_them() {
        let request = [symbols(), series(&[bytes(1, &[1, 2, 3, 4]), sample(7, 1.0)])].concat();
        let decoded = decode_request(&request).unwrap();
        let storage::SeriesLabels::Sent(labels) = &decoded.request.series[0].labels else {
            panic!("not sent")
        };
        assert_eq!(&labels.bytes[..], b"\x0a\x0e\x0a\x08__name__\x12\x02up\x0a\x08\x0a\x03job\x12\x01a");
    }

    #[test]
    fn a_refused_histogram_names_its_series() {
        let bad = series(&[bytes(3, &[4 << 3, 106]), bytes(1, &[1, 2, 3, 4])]);
        let example = decode_request(&[symbols(), bad].concat()).unwrap().invalid.unwrap().example;
        assert!(example.contains(r#"schema 53: series {__name__="up", job="a"}"#), "{example}");
    }

    #[test]
    fn series_that_refer_to_nothing_are_left_out() {
        let good = series(&[bytes(1, &[1, 2]), sample(7, 1.0)]);
        for (references, reason) in [
            (&[1, 2, 3][..], "invalid labelRefs length 3 (1 series refused)"),
            (&[99, 2], "labelRefs 0 (name) = 99 outside of symbols table (size 13) (1 series refused)"),
            (&[1, 13], "labelRefs 1 (value) = 13 outside of symbols table (size 13) (1 series refused)"),
        ] {
            let bad = series(&[bytes(1, references), sample(7, 1.0)]);
            let decoded = decode_request(&[symbols(), bad, good.clone()].concat()).unwrap();
            let invalid = decoded.invalid.unwrap();
            assert_eq!((invalid.samples, invalid.example.as_str()), (1, reason));
            assert_eq!(decoded.request.series.len(), 1);
        }
    }

    #[test]
    fn a_text_cannot_be_multiplied_without_end() {
        let symbols = [bytes(4, b"__name__"), bytes(4, &vec![b'x'; 1 << 20])].concat();
        let one = series(&[bytes(1, &[0, 1]), sample(7, 1.0)]);
        let request = [symbols, one.repeat(33)].concat();
        assert_eq!(decode_request(&request), Err(WriteError::TooManyLabels));
    }

    #[test]
    fn exemplars_that_are_too_long_are_not_copied() {
        let longest = "\u{1f600}".repeat(model::exemplar::LABEL_CHARS_MAX - "job".len());
        let symbols = [symbols(), bytes(4, &vec![b'x'; 1 << 16]), bytes(4, longest.as_bytes())].concat();
        let exemplar = |name: u8, value: u8| bytes(4, &bytes(1, &[name, value]));
        let one = series(&[bytes(1, &[1, 2]), exemplar(3, 13), exemplar(13, 0), exemplar(3, 14)]);
        let decoded = decode_request(&[symbols, one].concat()).unwrap();
        let labels = LabelSet::from_pairs([("job", longest.as_str())]);
        let expected = Exemplar { labels, value: 0.0, time_ms: TimestampMs::ZERO };
        assert_eq!(decoded.request.series[0].exemplars, [expected]);
    }

    #[test]
    fn empty_messages_count_with_their_decoded_size() {
        let empty = |number: u8, count: usize| bytes(number, &[]).repeat(count);
        for (what, request) in [
            ("series", series(&[empty(2, 1)]).repeat(100)),
            ("histograms", series(&[empty(3, 100)])),
            ("exemplars", series(&[empty(4, 400)])),
            ("symbols", empty(4, 1000)),
        ] {
            assert_eq!(
                decode_within(&request, Room::new(10_000, &RequestMemory::default())),
                Err(WriteError::DecodedTooLarge),
                "{what}"
            );
            assert!(decode_request(&request).is_ok(), "{what}");
        }
    }

    proptest! {
        #[test]
        fn no_bytes_are_too_strange(tail in prop::collection::vec(any::<u8>(), 0..200)) {
            let bytes = [symbols(), tail].concat();
            let packed = snap::raw::Encoder::new().compress_vec(&bytes).unwrap();
            prop_assert_eq!(decode(Message::V2, &packed, &RequestMemory::default()), decode_request(&bytes));
        }
    }
}
