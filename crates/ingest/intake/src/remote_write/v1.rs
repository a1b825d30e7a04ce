//! Remote write 1.0: `prometheus.WriteRequest`. Field numbers: `proto/proto/prometheus/remote.proto`.

use bytes::Bytes;
use model::protobuf::{FieldError, FieldValue, MessageFields, read_label};
use model::varint::push_bytes;
use model::{MetricMetadata, TimestampMs};
use storage::{SeriesWrite, WriteRequest};

use super::decode::{DecodedWrite, Invalid, Room, WriteError};
use super::labels::{LABELS, SeriesName, check_count, exemplar_labels, sent, visit_labels};
use super::points::{Points, metric_type};

/// Decodes a request.
pub(super) fn decode_within(bytes: &Bytes, mut room: Room) -> Result<DecodedWrite, WriteError> {
    let mut fields = MessageFields::new("the request", bytes);
    let mut request = WriteRequest::default();
    let mut invalid = Invalid::default();
    while let Some(field) = fields.next()? {
        match field {
            (1, FieldValue::Bytes(series)) => {
                request.series.extend(decode_series(bytes, series, &mut invalid, &mut room)?)
            }
            (3, FieldValue::Bytes(bytes)) => {
                room.take(size_of::<MetricMetadata>() + bytes.len())?;
                request.metadata.push(decode_metadata(bytes)?);
            }
            (1 | 3, _) => return Err(fields.wrong_type().into()),
            _ => {}
        }
    }
    Ok(DecodedWrite { request, invalid: invalid.describe() })
}

/// Decodes one series, `message`, which is a slice of `body`; `None` when it has no samples.
fn decode_series(
    body: &Bytes,
    message: &[u8],
    invalid: &mut Invalid,
    room: &mut Room,
) -> Result<Option<SeriesWrite>, WriteError> {
    room.begin_series(message)?;
    let mut fields = MessageFields::new("a series", message);
    let labels = fields.run_of(LABELS)?;
    let mut are_scattered = false;
    let mut points = Points::default();
    while let Some(field) = fields.next()? {
        match field {
            (LABELS, FieldValue::Bytes(_)) => are_scattered = true,
            (2, FieldValue::Bytes(bytes)) => points.push_sample(bytes, room)?,
            (3, FieldValue::Bytes(bytes)) => push_exemplar(bytes, &mut points, room)?,
            (4, FieldValue::Bytes(bytes)) => points.push_histogram(bytes, invalid, room)?,
            (1..=4, _) => return Err(fields.wrong_type().into()),
            _ => {}
        }
    }
    if invalid.lacks_series {
        let mut name = SeriesName::default();
        // Labels that cannot be read are left out of the name.
        let _is_read = visit_labels(message, |pair, _| {
            name.add(pair);
            Some(())
        });
        invalid.name_series(&name.format());
    }
    if points.is_empty() {
        return Ok(None);
    }
    room.take(size_of::<SeriesWrite>())?;
    let bytes = if are_scattered { gather_labels(message)? } else { body.slice_ref(labels) };
    Ok(Some(points.into_series(sent(bytes))))
}

/// Gathers the label fields of a series into one run; nearly every sender already writes them that way.
fn gather_labels(message: &[u8]) -> Result<Bytes, FieldError> {
    let mut fields = MessageFields::new("a series", message);
    let mut gathered = Vec::new();
    while let Some(field) = fields.next()? {
        if let (LABELS, FieldValue::Bytes(label)) = field {
            gathered.push((LABELS as u8) << 3 | 2);
            push_bytes(&mut gathered, label);
        }
    }
    Ok(gathered.into())
}

/// Reads an exemplar, and skips it if its labels are invalid: as in Prometheus, that does not make the request fail.
fn push_exemplar(bytes: &[u8], points: &mut Points, room: &mut Room) -> Result<(), WriteError> {
    let mut fields = MessageFields::new("an exemplar", bytes);
    let mut pairs = Vec::new();
    let mut value = 0.0;
    let mut time_ms = TimestampMs::ZERO;
    while let Some(field) = fields.next()? {
        match field {
            (1, FieldValue::Bytes(bytes)) => {
                pairs.push(read_label(bytes)?);
                if check_count(pairs.len()).is_err() {
                    return Ok(());
                }
            }
            (2, FieldValue::Fixed64(bits)) => value = f64::from_bits(bits),
            (3, FieldValue::Varint(ms)) => time_ms = TimestampMs(ms as i64),
            (1..=3, _) => return Err(fields.wrong_type().into()),
            _ => {}
        }
    }
    points.push_exemplar(exemplar_labels(pairs), value, time_ms, room)
}

fn decode_metadata(bytes: &[u8]) -> Result<MetricMetadata, FieldError> {
    let mut fields = MessageFields::new("metadata", bytes);
    let mut metadata = MetricMetadata::default();
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    while let Some(field) = fields.next()? {
        match field {
            (1, FieldValue::Varint(kind)) => metadata.metric_type = metric_type(kind),
            (2, FieldValue::Bytes(bytes)) => metadata.family = text(bytes),
            (4, FieldValue::Bytes(bytes)) => metadata.help = text(bytes),
            (5, FieldValue::Bytes(bytes)) => metadata.unit = text(bytes),
            (1 | 2 | 4 | 5, _) => return Err(fields.wrong_type()),
            _ => {}
        }
    }
    Ok(metadata)
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use model::{Exemplar, LabelSet, MetricType};
    use proptest::prelude::*;
    use storage::RequestMemory;

    use super::super::decode::{DECODED_BYTES_MAX, Message, decode};
    use super::super::histogram::tests::integer;
    use super::*;

    /// Writes a field of wire type 2.
    fn nested(number: u8, bytes: &[u8]) -> Vec<u8> {
        let mut out = vec![number << 3 | 2];
        model::varint::push_bytes(&mut out, bytes);
        out
    }

    fn label(name: &[u8], value: &[u8]) -> Vec<u8> {
        nested(1, &[nested(1, name), nested(2, value)].concat())
    }

    fn sample(time_ms: u8, value: f64) -> Vec<u8> {
        let mut bytes = vec![1 << 3 | 1];
        bytes.extend_from_slice(&value.to_le_bytes());
        bytes.extend_from_slice(&[2 << 3, time_ms]);
        nested(2, &bytes)
    }

    fn exemplar(labels: &[Vec<u8>], value: f64, time_ms: u8) -> Vec<u8> {
        let value = [&[2 << 3 | 1][..], &value.to_le_bytes(), &[3 << 3, time_ms]].concat();
        nested(3, &[labels.concat(), value].concat())
    }

    fn series(parts: &[Vec<u8>]) -> Vec<u8> {
        nested(1, &parts.concat())
    }

    fn decode_bytes(bytes: &[u8]) -> Result<DecodedWrite, WriteError> {
        decode_request(&Bytes::copy_from_slice(bytes))
    }

    /// Decodes the labels of every series.
    fn resolved(mut decoded: DecodedWrite) -> DecodedWrite {
        for series in &mut decoded.request.series {
            series.labels = series.labels.decode().unwrap().into();
        }
        decoded
    }

    fn decode_request(bytes: &Bytes) -> Result<DecodedWrite, WriteError> {
        decode_within(bytes, Room::new(DECODED_BYTES_MAX, &RequestMemory::default()))
    }

    #[test]
    fn reads_series_and_metadata() {
        let (message, histogram) = integer(8, 6);
        let metadata = [vec![1 << 3, 1], nested(2, b"up"), nested(4, b"Is up."), nested(5, b"s")].concat();
        let bytes = [
            series(&[
                label(b"__name__", b"up"),
                label(b"job", b"a"),
                label(b"x", b""),
                sample(7, 1.5),
                sample(9, -0.0),
                nested(4, &message),
            ]),
            series(&[label(b"job", b"b"), label(b"__name__", b"up"), sample(7, 2.0)]),
            series(&[label(b"__name__", b"no_samples")]),
            series(&[
                label(b"__name__", b"only_exemplars"),
                exemplar(&[label(b"b", b"2"), label(b"a", b"1"), label(b"c", b"")], 0.5, 7),
                exemplar(&[label(b"a", b"1"), label(b"a", b"2")], 0.5, 7),
                exemplar(&[label(b"a", b"\xff")], 0.5, 7),
            ]),
            nested(3, &metadata),
            nested(9, b"of a later version"),
        ];
        let decoded = resolved(decode_bytes(&bytes.concat()).unwrap());
        let expected = WriteRequest {
            series: vec![
                SeriesWrite {
                    samples: vec![(TimestampMs(7), 1.5), (TimestampMs(9), -0.0)],
                    histograms: vec![(TimestampMs(8), Arc::new(histogram))],
                    ..SeriesWrite::new(LabelSet::from_pairs([("__name__", "up"), ("job", "a")]))
                },
                SeriesWrite {
                    samples: vec![(TimestampMs(7), 2.0)],
                    ..SeriesWrite::new(LabelSet::from_pairs([("__name__", "up"), ("job", "b")]))
                },
                SeriesWrite {
                    exemplars: vec![Exemplar {
                        labels: LabelSet::from_pairs([("a", "1"), ("b", "2")]),
                        value: 0.5,
                        time_ms: TimestampMs(7),
                    }],
                    ..SeriesWrite::new(LabelSet::from_pairs([("__name__", "only_exemplars")]))
                },
            ],
            metadata: vec![MetricMetadata {
                family: "up".into(),
                metric_type: MetricType::Counter,
                help: "Is up.".into(),
                unit: "s".into(),
            }],
        };
        assert_eq!(decoded, DecodedWrite { request: expected, invalid: None });
    }

    #[test]
    fn labels_are_decoded_on_demand_or_say_why_not() {
        for (labels, reason) in [
            (vec![label(b"job", b"a")], r#"invalid metric name or labels, got {job="a"}"#),
            (vec![label(b"__name__", b"")], r#"invalid metric name or labels, got {__name__=""}"#),
            (
                vec![label(b"", b"a"), label(b"__name__", b"up")],
                r#"invalid metric name or labels, got {="a", __name__="up"}"#,
            ),
            (
                vec![label(b"__name__", b"up"), label(b"a", b"\xff")],
                "invalid metric name or labels, got {__name__=\"up\", a=\"\u{fffd}\"}",
            ),
            (
                vec![label(b"a", b"1"), label(b"__name__", b"up"), label(b"a", b"1")],
                r#"invalid labels for series, labels {__name__="up", a="1", a="1"}, duplicated label a"#,
            ),
            (
                vec![nested(1, &[1 << 3, 1])],
                "not a protobuf of the message that the content type names: a label has a field of the wrong wire type, 0 bytes before its end",
            ),
        ] {
            let bytes = series(&[labels, vec![sample(7, 1.0)]].concat());
            let decoded = decode_bytes(&bytes).unwrap();
            assert_eq!(
                decoded.request.series[0].labels.decode(),
                Err(storage::InvalidLabels(reason.to_owned()))
            );
        }
    }

    #[test]
    fn labels_after_samples_are_brought_together() {
        let bytes = series(&[label(b"job", b"a"), sample(7, 1.0), label(b"__name__", b"up")]);
        let decoded = decode_bytes(&bytes).unwrap();
        let labels = decoded.request.series[0].labels.decode().unwrap();
        assert_eq!(labels, LabelSet::from_pairs([("__name__", "up"), ("job", "a")]));
    }

    #[test]
    fn names_the_histogram_that_it_leaves_out() {
        let schema = nested(4, &[4 << 3, 106]);
        let good = nested(4, &integer(9, 6).0);
        let bytes = series(&[label(b"__name__", b"up"), schema.clone(), good, schema]);
        let decoded = decode_bytes(&bytes).unwrap();
        let reason = "histogram has an invalid schema, which must be between -4 and 8 for exponential buckets, or -53 for \
                      custom buckets, got schema 53: series {__name__=\"up\"} (2 histograms refused)";
        let invalid = decoded.invalid.unwrap();
        assert_eq!((invalid.samples, invalid.example.as_str()), (2, reason));
        assert_eq!(decoded.request.series[0].histograms.len(), 1);
    }

    #[test]
    fn refuses_what_is_no_request() {
        assert!(matches!(
            decode(Message::V1, b"\x0f{\"a\":1}", &RequestMemory::default()),
            Err(WriteError::Snappy { .. })
        ));
        let huge = [0x80, 0x80, 0x80, 0x80, 0x01];
        assert_eq!(
            decode(Message::V1, &huge, &RequestMemory::default()),
            Err(WriteError::TooLarge { bytes: 1 << 28 })
        );
        let cut = series(&[label(b"__name__", b"up")]);
        let error = decode_bytes(&cut[..cut.len() - 1]).unwrap_err();
        assert_eq!(
            error.to_string(),
            "not a protobuf of the message that the content type names: the request has a length past its end, 15 bytes before its end"
        );
        assert!(decode_bytes(&[1 << 3, 1]).is_err(), "a series must be a message");
    }

    #[test]
    fn empty_messages_count_with_their_decoded_size() {
        let empty = |number: u8, count: usize| nested(number, &[]).repeat(count);
        for (what, bytes) in [
            ("series", series(&[empty(2, 1)]).repeat(100)),
            ("samples", series(&[empty(2, 400)])),
            ("exemplars", series(&[empty(3, 400)])),
            ("histograms", series(&[empty(4, 100)])),
            ("metadata", empty(3, 200)),
        ] {
            let bytes = Bytes::from(bytes);
            assert_eq!(
                decode_within(&bytes, Room::new(10_000, &RequestMemory::default())),
                Err(WriteError::DecodedTooLarge),
                "{what}"
            );
            assert!(decode_request(&bytes).is_ok(), "{what}");
        }
    }

    #[test]
    fn ordinary_series_have_room_in_a_body_of_any_size() {
        let labels = [label(b"__name__", b"up"), label(b"job", b"a")].concat();
        let floats = series(&[labels.clone(), sample(7, 1.0)]);
        let histograms = series(&[labels, nested(4, &integer(8, 6).0)]);
        for bytes in [floats, histograms] {
            let share = DECODED_BYTES_MAX / super::super::BODY_BYTES_MAX * bytes.len();
            assert!(decode_within(&Bytes::from(bytes), Room::new(share, &RequestMemory::default())).is_ok());
        }
    }

    proptest! {
        #[test]
        fn no_bytes_are_too_strange(bytes in prop::collection::vec(any::<u8>(), 0..200)) {
            let direct = decode_bytes(&bytes);
            let packed = snap::raw::Encoder::new().compress_vec(&bytes).unwrap();
            prop_assert_eq!(decode(Message::V1, &packed, &RequestMemory::default()), direct);
            prop_assert!(decode(Message::V1, &bytes, &RequestMemory::default()).is_err() || !bytes.is_empty());
        }
    }
}
