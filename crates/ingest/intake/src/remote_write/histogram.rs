//! Native histograms of remote write: integer or float, with exponential or custom buckets.
//!
//! Both become float histograms with absolute counts. A hint that says "not reset" is dropped, as Prometheus
//! does: it refers to the sender's previous sample, which need not be the previous one here; "reset" and
//! "gauge" are kept. Field numbers: `proto/proto/prometheus/remote.proto`.

use model::histogram::{CounterResetHint, HistogramError, SentHistogram};
use model::protobuf::{FieldError, FieldValue, MessageFields};
use model::{FloatHistogram, TimestampMs};

/// A histogram at its time.
#[derive(Debug, PartialEq)]
pub(super) struct SentPoint {
    pub(super) time_ms: TimestampMs,
    /// The start timestamp, 0 for unknown.
    pub(super) start_ms: TimestampMs,
    pub(super) histogram: FloatHistogram,
}

/// Reads a histogram. The inner error says why it cannot be stored.
pub(super) fn decode_histogram(bytes: &[u8]) -> Result<Result<SentPoint, HistogramError>, FieldError> {
    let mut fields = MessageFields::new("a histogram", bytes);
    let mut sent = SentHistogram::default();
    let mut time_ms = TimestampMs::ZERO;
    let mut start_ms = TimestampMs::ZERO;
    while let Some((number, value)) = fields.next()? {
        match (number, value) {
            (1, FieldValue::Varint(count)) => (sent.count, sent.is_float) = (count, false),
            (2, FieldValue::Fixed64(bits)) => {
                (sent.float_count, sent.is_float) = (f64::from_bits(bits), true)
            }
            (3, FieldValue::Fixed64(bits)) => sent.sum = f64::from_bits(bits),
            (4, FieldValue::Varint(code)) => sent.schema = model::varint::unzigzag(code) as i32,
            (5, FieldValue::Fixed64(bits)) => sent.zero_threshold = f64::from_bits(bits),
            (6, FieldValue::Varint(count)) => sent.zero_count = count,
            (7, FieldValue::Fixed64(bits)) => sent.float_zero_count = f64::from_bits(bits),
            (8, FieldValue::Bytes(span)) => sent.negative.push_span(span)?,
            (9, value) => fields.signed_numbers(value, &mut sent.negative.deltas)?,
            (10, value) => fields.floats(value, &mut sent.negative.counts)?,
            (11, FieldValue::Bytes(span)) => sent.positive.push_span(span)?,
            (12, value) => fields.signed_numbers(value, &mut sent.positive.deltas)?,
            (13, value) => fields.floats(value, &mut sent.positive.counts)?,
            (14, FieldValue::Varint(hint)) => sent.reset_hint = reset_hint(hint),
            (15, FieldValue::Varint(ms)) => time_ms = TimestampMs(ms as i64),
            (16, value) => fields.floats(value, &mut sent.custom_bounds)?,
            (17, FieldValue::Varint(ms)) => start_ms = TimestampMs(ms as i64),
            (1..=17, _) => return Err(fields.wrong_type()),
            _ => {}
        }
    }
    Ok(sent.check().map(|histogram| SentPoint { time_ms, start_ms, histogram }))
}

/// Reads the enum `ResetHint`.
fn reset_hint(hint: u64) -> CounterResetHint {
    match hint {
        1 => CounterResetHint::Reset,
        3 => CounterResetHint::Gauge,
        _ => CounterResetHint::Unknown,
    }
}

#[cfg(test)]
pub(super) mod tests {
    use model::histogram::HistogramSpan;

    use super::*;

    pub(crate) fn varint(number: u8, value: u64) -> Vec<u8> {
        let mut out = Vec::new();
        model::varint::push_unsigned(&mut out, u64::from(number) << 3);
        model::varint::push_unsigned(&mut out, value);
        out
    }

    pub(crate) fn double(number: u8, value: f64) -> Vec<u8> {
        let mut out = Vec::new();
        model::varint::push_unsigned(&mut out, u64::from(number) << 3 | 1);
        out.extend_from_slice(&value.to_le_bytes());
        out
    }

    pub(crate) fn bytes(number: u8, bytes: &[u8]) -> Vec<u8> {
        let mut out = Vec::new();
        model::varint::push_unsigned(&mut out, u64::from(number) << 3 | 2);
        model::varint::push_bytes(&mut out, bytes);
        out
    }

    fn span(number: u8, offset: i64, length: u64) -> Vec<u8> {
        bytes(number, &[varint(1, model::varint::zigzag(offset)), varint(2, length)].concat())
    }

    fn deltas(number: u8, deltas: &[i64]) -> Vec<u8> {
        let mut packed = Vec::new();
        deltas.iter().for_each(|delta| model::varint::push_signed(&mut packed, *delta));
        bytes(number, &packed)
    }

    fn floats(number: u8, floats: &[f64]) -> Vec<u8> {
        bytes(number, &floats.iter().flat_map(|float| float.to_le_bytes()).collect::<Vec<_>>())
    }

    /// An integer histogram with 2 + 3 + 1 observations, as bytes and as what they mean.
    pub(crate) fn integer(time_ms: u64, count: u64) -> (Vec<u8>, FloatHistogram) {
        let message = [
            varint(1, count),
            double(3, 12.5),
            varint(4, model::varint::zigzag(-1)),
            double(5, 0.25),
            varint(6, 2),
            span(8, 2, 1),
            deltas(9, &[1]),
            span(11, -1, 1),
            span(11, 3, 1),
            deltas(12, &[1, 1]),
            varint(15, time_ms),
        ];
        let histogram = FloatHistogram {
            schema: -1,
            count: count as f64,
            sum: 12.5,
            zero_threshold: 0.25,
            zero_count: 2.0,
            negative_spans: vec![HistogramSpan { offset: 2, length: 1 }],
            negative_buckets: vec![1.0],
            positive_spans: vec![
                HistogramSpan { offset: -1, length: 1 },
                HistogramSpan { offset: 3, length: 1 },
            ],
            positive_buckets: vec![1.0, 2.0],
            ..FloatHistogram::default()
        };
        (message.concat(), histogram)
    }

    fn read(message: &[u8]) -> (i64, FloatHistogram) {
        let point = decode_histogram(message).unwrap().unwrap();
        (point.time_ms.0, point.histogram)
    }

    #[test]
    fn integer_histograms_become_absolute() {
        let (message, histogram) = integer(7, 6);
        assert_eq!(read(&message), (7, histogram.clone()));
        for (hint, expected) in [
            (0, CounterResetHint::Unknown),
            (1, CounterResetHint::Reset),
            (2, CounterResetHint::Unknown),
            (3, CounterResetHint::Gauge),
        ] {
            let hinted = [message.clone(), varint(14, hint)].concat();
            let found = read(&hinted).1;
            assert_eq!(found, FloatHistogram { reset_hint: expected, ..histogram.clone() });
        }
    }

    #[test]
    fn float_histograms_with_custom_buckets() {
        let unpacked = [double(13, 0.5), double(13, 1.5)].concat();
        for counts in [floats(13, &[0.5, 1.5]), unpacked] {
            let message = [
                double(2, 2.0),
                double(3, -1.0),
                varint(4, model::varint::zigzag(-53)),
                span(11, 0, 2),
                counts,
                varint(15, 9),
                floats(16, &[5.0, 10.0]),
            ];
            let expected = FloatHistogram {
                schema: -53,
                count: 2.0,
                sum: -1.0,
                positive_spans: vec![HistogramSpan { offset: 0, length: 2 }],
                positive_buckets: vec![0.5, 1.5],
                custom_bounds: vec![5.0, 10.0],
                ..FloatHistogram::default()
            };
            assert_eq!(read(&message.concat()), (9, expected));
        }
    }

    #[test]
    fn a_staleness_marker_is_one() {
        let (_, found) = read(&double(3, model::stale_nan()));
        assert!(found.is_plain_stale());
    }

    #[test]
    fn refuses_in_the_words_of_prometheus() {
        let refused = |message: &[u8]| decode_histogram(message).unwrap().unwrap_err().to_string();
        assert_eq!(
            refused(&integer(7, 4).0),
            "6 observations found in buckets, but the Count field is 4: histogram's observation count should equal the number \
             of observations found in the buckets (in absence of NaN)"
        );
        let nan = [integer(7, 4).0, double(3, f64::NAN)].concat();
        assert_eq!(
            refused(&nan),
            "6 observations found in buckets, but the Count field is 4: histogram's observation count should be at least the \
             number of observations found in the buckets"
        );
        assert!(decode_histogram(&[integer(7, 8).0, double(3, f64::NAN)].concat()).unwrap().is_ok());
        assert_eq!(
            refused(&[span(11, 0, 1), deltas(12, &[-1])].concat()),
            "positive side: bucket number 1 has observation count of -1: histogram has a bucket whose observation count is negative"
        );
        assert_eq!(
            refused(&[span(11, 0, 70_000), deltas(12, &[0; 70_000])].concat()),
            "histogram has 70000 buckets, more than the 65536 that are stored"
        );
        let error = decode_histogram(&varint(3, 1)).unwrap_err().to_string();
        assert!(error.contains("a histogram has a field of the wrong wire type"), "{error}");
    }
}
