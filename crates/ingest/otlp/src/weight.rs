//! Estimates the decoded size of a request. An empty message of two bytes becomes a struct of a hundred, so the length
//! of a body is not enough: it is checked before anything is allocated.

use std::mem::size_of;

use model::protobuf::FieldShape;

use crate::error::WeightError;
use crate::wire;

/// Maximum decoded size of one request: eight times the largest body.
const DECODED_BYTES_MAX: usize = 256 << 20;
/// Maximum decoded size of one object of the JSON form.
const OBJECT_BYTES: usize = 128;
/// Decoded size of a number in a list of the JSON form: serde buffers a whole metric, at 32 bytes for each value, before the
/// number gets its own eight.
const LIST_VALUE_BYTES: usize = 40;
/// Decoded size of a field of the JSON form. Serde buffers the fields of a message with a `oneof`, unknown ones too: 64 bytes
/// with the metric, and again with the point.
const FIELD_BYTES: usize = 128;
/// How many fields of an object [`OBJECT_BYTES`] stands for: an attribute has two, and most objects are attributes.
const OBJECT_FIELDS: u8 = 2;

static REQUEST: FieldShape = FieldShape::Message { bytes: 0, fields: &[(1, &RESOURCE_METRICS)] };
static RESOURCE_METRICS: FieldShape = FieldShape::Message {
    bytes: size_of::<wire::ResourceMetrics>(),
    fields: &[(1, &RESOURCE), (2, &SCOPE_METRICS)],
};
static RESOURCE: FieldShape = FieldShape::Message { bytes: 0, fields: &[(1, &ATTRIBUTE)] };
static SCOPE_METRICS: FieldShape =
    FieldShape::Message { bytes: size_of::<wire::ScopeMetrics>(), fields: &[(1, &SCOPE), (2, &METRIC)] };
static SCOPE: FieldShape = FieldShape::Message { bytes: 0, fields: &[(3, &ATTRIBUTE)] };
static METRIC: FieldShape = FieldShape::Message {
    bytes: size_of::<wire::Metric>(),
    fields: &[(5, &NUMBERS), (7, &NUMBERS), (9, &HISTOGRAMS), (10, &EXPONENTIALS), (11, &SUMMARIES)],
};
static NUMBERS: FieldShape = FieldShape::Message { bytes: 0, fields: &[(1, &NUMBER)] };
static NUMBER: FieldShape = FieldShape::Message {
    bytes: size_of::<wire::NumberDataPoint>(),
    fields: &[(5, &EXEMPLAR), (7, &ATTRIBUTE)],
};
static HISTOGRAMS: FieldShape = FieldShape::Message { bytes: 0, fields: &[(1, &HISTOGRAM)] };
static HISTOGRAM: FieldShape = FieldShape::Message {
    bytes: size_of::<wire::HistogramDataPoint>(),
    fields: &[(8, &EXEMPLAR), (9, &ATTRIBUTE)],
};
static EXPONENTIALS: FieldShape = FieldShape::Message { bytes: 0, fields: &[(1, &EXPONENTIAL)] };
static EXPONENTIAL: FieldShape = FieldShape::Message {
    bytes: size_of::<wire::ExponentialHistogramDataPoint>(),
    fields: &[(1, &ATTRIBUTE), (8, &BUCKETS), (9, &BUCKETS), (11, &EXEMPLAR)],
};
static BUCKETS: FieldShape = FieldShape::Message { bytes: 0, fields: &[(2, &COUNTS)] };
static COUNTS: FieldShape = FieldShape::Varints;
static SUMMARIES: FieldShape = FieldShape::Message { bytes: 0, fields: &[(1, &SUMMARY)] };
static SUMMARY: FieldShape = FieldShape::Message {
    bytes: size_of::<wire::SummaryDataPoint>(),
    fields: &[(6, &QUANTILE), (7, &ATTRIBUTE)],
};
static QUANTILE: FieldShape = FieldShape::Message { bytes: size_of::<wire::ValueAtQuantile>(), fields: &[] };
static EXEMPLAR: FieldShape =
    FieldShape::Message { bytes: size_of::<wire::Exemplar>(), fields: &[(7, &ATTRIBUTE)] };
static ATTRIBUTE: FieldShape =
    FieldShape::Message { bytes: size_of::<wire::KeyValue>(), fields: &[(2, &VALUE)] };
static VALUE: FieldShape =
    FieldShape::Message { bytes: size_of::<wire::AnyValue>(), fields: &[(5, &VALUES), (6, &ATTRIBUTES)] };
static VALUES: FieldShape = FieldShape::Message { bytes: 0, fields: &[(1, &VALUE)] };
static ATTRIBUTES: FieldShape = FieldShape::Message { bytes: 0, fields: &[(1, &ATTRIBUTE)] };

/// Returns the decoded size of a protobuf request, without the texts that are copied from it.
///
/// # Errors
/// Fails when the request is too large, or when it cannot be weighed to its end: the decoder skips
/// groups, which OTLP does not use, and would decode whatever follows them.
pub(crate) fn check_protobuf(bytes: &[u8]) -> Result<usize, WeightError> {
    let total =
        REQUEST.weigh(bytes, DECODED_BYTES_MAX).map_err(|source| WeightError::Malformed { source })?;
    check(total)
}

/// Returns the decoded size of a JSON request, without the texts that are copied from it.
///
/// # Errors
/// Fails when the request is too large.
pub(crate) fn check_json(text: &[u8]) -> Result<usize, WeightError> {
    let objects_bytes = json_messages(text) * OBJECT_BYTES + json_further_fields(text) * FIELD_BYTES;
    check(objects_bytes + json_list_values(text) * LIST_VALUE_BYTES)
}

/// Counts what may become a message: objects, and lists within lists, since serde reads a struct from a list too.
/// A list that is the value of a field is part of its object.
fn json_messages(text: &[u8]) -> usize {
    let mut messages = 0;
    let mut previous = b' ';
    for &byte in text {
        match (previous, byte) {
            (_, b' ' | b'\t' | b'\n' | b'\r') => continue,
            (_, b'{') | (b'[' | b',', b'[') => messages += 1,
            _ => {}
        }
        previous = byte;
    }
    messages
}

/// Counts the fields that objects have beyond their first [`OBJECT_FIELDS`].
fn json_further_fields(text: &[u8]) -> usize {
    let mut further = 0;
    // The number of fields so far of each open object, up to `OBJECT_FIELDS`.
    let mut open: Vec<u8> = Vec::new();
    let mut bytes = text.iter();
    while let Some(&byte) = bytes.next() {
        match byte {
            b'{' => open.push(0),
            b'}' => {
                open.pop();
            }
            b':' => match open.last_mut() {
                Some(fields) if *fields < OBJECT_FIELDS => *fields += 1,
                _ => further += 1,
            },
            b'"' => skip_string(&mut bytes),
            _ => {}
        }
    }
    further
}

/// Counts the items of lists that are neither objects nor lists. Numbers may be written as strings.
fn json_list_values(text: &[u8]) -> usize {
    let mut values = 0;
    // Whether a value is there since the last punctuation, and whether that was the colon of a field.
    let mut has_value = false;
    let mut is_field = false;
    let mut bytes = text.iter();
    while let Some(&byte) = bytes.next() {
        match byte {
            b' ' | b'\t' | b'\n' | b'\r' => {}
            b',' | b']' | b'[' | b'{' | b'}' | b':' => {
                values += usize::from(has_value && !is_field && byte != b':');
                has_value = false;
                is_field = byte == b':';
            }
            b'"' => {
                skip_string(&mut bytes);
                has_value = true;
            }
            _ => has_value = true,
        }
    }
    values
}

/// Skips the rest of a JSON string, with its closing quote.
fn skip_string(bytes: &mut std::slice::Iter<'_, u8>) {
    while bytes.find(|byte| matches!(**byte, b'"' | b'\\')) == Some(&b'\\') {
        bytes.next();
    }
}

fn check(bytes: usize) -> Result<usize, WeightError> {
    if bytes <= DECODED_BYTES_MAX {
        return Ok(bytes);
    }
    Err(WeightError::TooLarge { bytes_max: DECODED_BYTES_MAX })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A field with a message, six million times within each of the ones around it.
    fn nested(path: &[u8]) -> Vec<u8> {
        let mut bytes = [path[path.len() - 1] << 3 | 2, 0].repeat(6_000_000);
        for field in path.iter().rev().skip(1) {
            let mut outer = vec![field << 3 | 2];
            model::varint::push_bytes(&mut outer, &bytes);
            bytes = outer;
        }
        bytes
    }

    #[test]
    fn many_small_messages_are_too_much_wherever_they_are() {
        for path in [&[1][..], &[1, 2], &[1, 2, 2], &[1, 2, 2, 5, 1], &[1, 2, 2, 9, 1, 9], &[1, 1, 1]] {
            let bytes = nested(path);
            let refusal = crate::from_protobuf(&bytes, &Default::default()).unwrap_err().message;
            assert!(refusal.contains("send smaller batches"), "{path:?}: {refusal}");
            assert!(check_protobuf(&bytes[bytes.len() - 2000..]).is_ok(), "{path:?}");
        }
        let text = format!("{{\"resourceMetrics\":[{}{{}}]}}", "{},".repeat(3_000_000));
        assert!(
            crate::from_json(text.as_bytes(), &Default::default())
                .is_err_and(|refusal| refusal.message.contains("send smaller batches"))
        );
        assert!(crate::from_json(b"{\"resourceMetrics\":[{},{}]}", &Default::default()).is_ok());
    }

    #[test]
    fn what_cannot_be_weighed_is_refused() {
        // An empty group as field 15: before a resource, and within one.
        for bytes in [[0x7b, 0x7c, 0x0a, 0], [0x0a, 2, 0x7b, 0x7c]] {
            let refusal = crate::from_protobuf(&bytes, &Default::default()).unwrap_err().message;
            assert!(refusal.contains("an unknown wire type"), "{bytes:?}: {refusal}");
        }
    }

    #[test]
    fn a_list_in_place_of_an_object_is_weighed() {
        assert_eq!(json_messages(br#"{"resourceMetrics": [{}, {"scopeMetrics": []}]}"#), 3);
        assert_eq!(json_messages(br#"{"resourceMetrics": [ [],[], []]}"#), 4);
    }

    #[test]
    fn counts_of_exponential_buckets_are_weighed() {
        let buckets = |bucket_counts: Vec<u64>| Some(wire::Buckets { offset: 3, bucket_counts });
        let point = wire::ExponentialHistogramDataPoint {
            positive: buckets(vec![1; 100]),
            negative: buckets(vec![300; 10]),
            ..Default::default()
        };
        let bytes = prost::Message::encode_to_vec(&point);
        assert_eq!(EXPONENTIAL.weigh(&bytes, DECODED_BYTES_MAX), Ok(bytes.len() + 110 * 7));
    }

    #[test]
    fn unknown_json_fields_are_weighed() {
        assert_eq!(json_further_fields(br#"{"key": "a:b:c", "value": {"stringValue": "}"}}"#), 0);
        assert_eq!(json_further_fields(br#"{"a": {}, "b": {"c": 1}, "d": {}, "e": 0}"#), 2);
        // Objects take all of the limit but for the room of 9 further fields.
        let objects = "{".repeat(DECODED_BYTES_MAX / OBJECT_BYTES - 9);
        assert!(check_json(format!("{objects}{}", r#""":0,"#.repeat(11)).as_bytes()).is_ok());
        assert!(check_json(format!("{objects}{}", r#""":0,"#.repeat(12)).as_bytes()).is_err());
    }

    #[test]
    fn numbers_in_json_lists_are_weighed() {
        assert_eq!(
            json_list_values(br#"{"a": 1, "b": [1, "2" ,3.5], "c": [{"d": "1,2]"}, []], "e": "x"}"#),
            3
        );
        assert_eq!(json_list_values(br#"{"a\"": "\\", "b": [0,0]}"#), 2);
        // Objects take all of the limit but for the room of 32 numbers.
        let objects = "{".repeat(DECODED_BYTES_MAX / OBJECT_BYTES - 10);
        assert!(check_json(format!("{objects}[{}0]", "0,".repeat(31)).as_bytes()).is_ok());
        assert!(check_json(format!("{objects}[{}0]", "0,".repeat(32)).as_bytes()).is_err());
    }
}
