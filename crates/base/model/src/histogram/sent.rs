//! Histograms as clients and other servers send them: integer or float counts, integers as differences.
//!
//! Remote write and the exposition format differ only in field numbers; both decode into these types.

use super::{
    CounterResetHint, EXPONENTIAL_SCHEMA_MAX, FloatHistogram, HISTOGRAM_BUCKETS_MAX, HistogramError,
    HistogramSpan,
};
use crate::protobuf::{FieldError, FieldValue, MessageFields};
use crate::varint::unzigzag;

/// The finest schema that may be sent. Those above [`EXPONENTIAL_SCHEMA_MAX`] are reduced to it, as in Prometheus from 3.7 on.
const RESERVED_SCHEMA_MAX: i32 = 52;

/// One side of a sent histogram: differences of integer counts, or counts.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct SentSide {
    /// Positions of the buckets.
    pub spans: Vec<HistogramSpan>,
    /// Each count minus the previous one, when counts are integers.
    pub deltas: Vec<i64>,
    /// The counts, when they are floats.
    pub counts: Vec<f64>,
}

/// A histogram as sent. Either the integer or the float counts have a meaning.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct SentHistogram {
    /// Whether the counts are floats.
    pub is_float: bool,
    /// All observations, as an integer.
    pub count: u64,
    /// Observations in the zero bucket, as an integer.
    pub zero_count: u64,
    /// All observations, as a float.
    pub float_count: f64,
    /// Observations in the zero bucket, as a float.
    pub float_zero_count: f64,
    /// Sum of all observations.
    pub sum: f64,
    /// Resolution of the buckets, see [`FloatHistogram::schema`].
    pub schema: i32,
    /// Width of the zero bucket, see [`FloatHistogram::zero_threshold`].
    pub zero_threshold: f64,
    /// Whether the histogram follows a counter reset.
    pub reset_hint: CounterResetHint,
    /// Buckets above the zero bucket.
    pub positive: SentSide,
    /// Buckets below the zero bucket.
    pub negative: SentSide,
    /// Bounds of custom buckets, see [`FloatHistogram::custom_bounds`].
    pub custom_bounds: Vec<f64>,
}

impl SentHistogram {
    /// Makes counts absolute and checks that it is a histogram which can be stored.
    ///
    /// # Errors
    /// Returns the first problem found.
    pub fn check(self) -> Result<FloatHistogram, HistogramError> {
        let found = self.positive.len(self.is_float) + self.negative.len(self.is_float);
        if found > HISTOGRAM_BUCKETS_MAX {
            return Err(HistogramError::TooManyBuckets { found });
        }
        let (positive_buckets, positive) = self.positive.absolute(self.is_float);
        let (negative_buckets, negative) = self.negative.absolute(self.is_float);
        let (count, zero_count) = match self.is_float {
            true => (self.float_count, self.float_zero_count),
            false => (self.count as f64, self.zero_count as f64),
        };
        let is_too_fine = (EXPONENTIAL_SCHEMA_MAX + 1..=RESERVED_SCHEMA_MAX).contains(&self.schema);
        let mut histogram = FloatHistogram {
            reset_hint: self.reset_hint,
            // Its spans are checked before they are merged, and that does not depend on the schema.
            schema: if is_too_fine { EXPONENTIAL_SCHEMA_MAX } else { self.schema },
            zero_threshold: self.zero_threshold,
            zero_count,
            count,
            sum: self.sum,
            positive_spans: self.positive.spans,
            negative_spans: self.negative.spans,
            positive_buckets,
            negative_buckets,
            custom_bounds: self.custom_bounds,
        };
        histogram.validate()?;
        check_reach(&histogram.positive_spans)?;
        check_reach(&histogram.negative_spans)?;
        if !self.is_float {
            let found = positive.wrapping_add(negative).wrapping_add(self.zero_count);
            if histogram.sum.is_nan() && found > self.count {
                return Err(HistogramError::CountNotBigEnough { found, count: self.count });
            }
            if !histogram.sum.is_nan() && found != self.count {
                return Err(HistogramError::CountMismatch { found, count: self.count });
            }
        }
        if is_too_fine {
            histogram.schema = self.schema;
            histogram.reduce_resolution(EXPONENTIAL_SCHEMA_MAX);
        }
        Ok(histogram)
    }
}

/// Checks that all buckets of a side have valid indexes.
fn check_reach(spans: &[HistogramSpan]) -> Result<(), HistogramError> {
    let mut next = 0;
    for (number, span) in (1..).zip(spans) {
        next += i64::from(span.offset) + i64::from(span.length);
        if next - 1 > i64::from(i32::MAX) {
            return Err(HistogramError::IndexOutOfRange { number, index: next - 1 });
        }
    }
    Ok(())
}

impl SentSide {
    /// Adds a run of buckets, the message `BucketSpan`: its offset and length.
    ///
    /// # Errors
    /// When the bytes are not such a message.
    pub fn push_span(&mut self, message: &[u8]) -> Result<(), FieldError> {
        let mut fields = MessageFields::new("a span", message);
        let mut span = HistogramSpan { offset: 0, length: 0 };
        while let Some(field) = fields.next()? {
            match field {
                (1, FieldValue::Varint(code)) => span.offset = unzigzag(code) as i32,
                (2, FieldValue::Varint(length)) => span.length = length as u32,
                (1 | 2, _) => return Err(fields.wrong_type()),
                _ => {}
            }
        }
        self.spans.push(span);
        Ok(())
    }

    fn len(&self, is_float: bool) -> usize {
        if is_float { self.counts.len() } else { self.deltas.len() }
    }

    /// Returns the counts, and the sum of integer ones.
    fn absolute(&self, is_float: bool) -> (Vec<f64>, u64) {
        if is_float {
            return (self.counts.clone(), 0);
        }
        let mut count = 0i64;
        let mut sum = 0u64;
        let counts = self.deltas.iter().map(|delta| {
            count = count.wrapping_add(*delta);
            sum = sum.wrapping_add(count as u64);
            count as f64
        });
        (counts.collect(), sum)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_schema_above_8_is_reduced() {
        let sent = |schema, length| {
            let spans = vec![HistogramSpan { offset: 1, length }];
            let positive = SentSide { spans, deltas: vec![1, 0, 0, 0, 0], counts: Vec::new() };
            SentHistogram { schema, count: 5, positive, ..SentHistogram::default() }.check()
        };
        for (schema, expected) in [(10, vec![4.0, 1.0]), (52, vec![5.0])] {
            let histogram = sent(schema, 5).expect("it is valid");
            assert_eq!((histogram.schema, histogram.positive_buckets), (8, expected));
        }
        assert_eq!(sent(53, 5), Err(HistogramError::InvalidSchema(53)));
        assert!(sent(10, 6).is_err());
    }
}
