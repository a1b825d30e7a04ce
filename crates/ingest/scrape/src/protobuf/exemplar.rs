//! Exemplars and timestamps of the protobuf format.

use model::protobuf::{FieldError, FieldValue, MessageFields, read_label};
use model::sample::NORMAL_NAN_BITS;
use model::{LabelSetBuilder, TimestampMs};

use crate::entry::SampleExemplar;
use crate::limits::LABELS_MAX;

/// Reads an exemplar; `None` when it is malformed, which is no reason to refuse the sample.
pub(super) fn read(message: &[u8]) -> Option<SampleExemplar> {
    let mut fields = MessageFields::new("an exemplar", message);
    let mut labels = LabelSetBuilder::default();
    let mut value = 0.0;
    let mut time_ms = None;
    let mut labels_left = LABELS_MAX;
    while let Some(field) = fields.next().ok()? {
        match field {
            (1, FieldValue::Bytes(label)) => {
                labels_left = labels_left.checked_sub(1)?;
                let (name, value) = read_label(label).ok()?;
                labels.set(std::str::from_utf8(name).ok()?, std::str::from_utf8(value).ok()?);
            }
            (2, FieldValue::Fixed64(bits)) => value = f64::from_bits(bits),
            (3, FieldValue::Bytes(time)) => time_ms = Some(timestamp_ms(time).ok()?),
            _ => {}
        }
    }
    let value = if value.is_nan() { f64::from_bits(NORMAL_NAN_BITS) } else { value };
    Some(SampleExemplar { labels: labels.build(), value, time_ms })
}

/// Reads the exemplars of a native histogram: its own, or where it has none, those of its classic buckets.
/// Without a timestamp they cannot be distinguished from those of the scrape before, and are left out.
pub(super) fn read_all(histogram: &[u8]) -> Vec<SampleExemplar> {
    let mut own = Vec::new();
    let mut of_buckets = Vec::new();
    let mut fields = MessageFields::new("a histogram", histogram);
    while let Ok(Some(field)) = fields.next() {
        match field {
            (16, FieldValue::Bytes(exemplar)) => own.push(exemplar),
            (3, FieldValue::Bytes(bucket)) => of_buckets.extend(from_bucket(bucket)),
            _ => {}
        }
    }
    let meant = if own.is_empty() { of_buckets } else { own };
    let mut read: Vec<SampleExemplar> =
        meant.into_iter().filter_map(read).filter(|exemplar| exemplar.time_ms.is_some()).collect();
    read.sort_by(|a, b| a.time_ms.cmp(&b.time_ms).then(a.value.total_cmp(&b.value)));
    read
}

fn from_bucket(bucket: &[u8]) -> Option<&[u8]> {
    let mut fields = MessageFields::new("a bucket", bucket);
    while let Some(field) = fields.next().ok()? {
        if let (3, FieldValue::Bytes(exemplar)) = field {
            return Some(exemplar);
        }
    }
    None
}

/// Reads a `google.protobuf.Timestamp` as milliseconds since the epoch.
pub(super) fn timestamp_ms(message: &[u8]) -> Result<TimestampMs, FieldError> {
    let mut fields = MessageFields::new("a timestamp", message);
    let mut seconds = 0i64;
    let mut nanos = 0i64;
    while let Some(field) = fields.next()? {
        match field {
            (1, FieldValue::Varint(number)) => seconds = number as i64,
            (2, FieldValue::Varint(number)) => nanos = i64::from(number as i32),
            (1 | 2, _) => return Err(fields.wrong_type()),
            _ => {}
        }
    }
    Ok(TimestampMs(seconds.saturating_mul(1000).saturating_add(nanos / 1_000_000)))
}
