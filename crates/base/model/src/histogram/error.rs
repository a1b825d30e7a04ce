//! Histogram errors, worded as in Prometheus (`model/histogram/generic.go`).

use super::{CUSTOM_BUCKETS_SCHEMA, EXPONENTIAL_SCHEMA_MAX, EXPONENTIAL_SCHEMA_MIN, HISTOGRAM_BUCKETS_MAX};
use crate::float::format_general;

/// Why histograms cannot be combined, or why one is not valid.
#[derive(Clone, Debug, PartialEq, thiserror::Error)]
pub enum HistogramError {
    /// One has exponential buckets, the other custom ones.
    #[error("cannot apply this operation on histograms with a mix of exponential and custom bucket schemas")]
    MixedSchemas,
    /// There is no such schema.
    #[error(
        "histogram has an invalid schema, which must be between {EXPONENTIAL_SCHEMA_MIN} and {EXPONENTIAL_SCHEMA_MAX} \
         for exponential buckets, or {CUSTOM_BUCKETS_SCHEMA} for custom buckets, got schema {0}"
    )]
    InvalidSchema(i32),
    /// One of the sides is invalid.
    #[error("{side}: {problem}")]
    Side {
        /// `positive side`, `negative side` or `custom buckets`.
        side: &'static str,
        /// Problem on that side.
        problem: Box<HistogramError>,
    },
    /// A run begins before the end of the previous one.
    #[error("span number {number} with offset {offset}: histogram has a span whose offset is negative")]
    NegativeOffset {
        /// Position of the span, from 1.
        number: usize,
        /// Offset of the span.
        offset: i32,
    },
    /// A run ends beyond the last bucket that has a number.
    #[error(
        "span number {number} ends at bucket index {index}: histogram has a span whose bucket index is out of range"
    )]
    IndexOutOfRange {
        /// Position of the span, from 1.
        number: usize,
        /// Index that its last bucket would have.
        index: i64,
    },
    /// The runs hold more or fewer buckets than there are counts.
    #[error(
        "spans need {needed} buckets, have {found} buckets: histogram spans specify different number of buckets than provided"
    )]
    BucketsMismatch {
        /// Number of buckets in the spans.
        needed: u64,
        /// Number of counts.
        found: usize,
    },
    /// A bucket has a negative count.
    #[error(
        "bucket number {number} has observation count of {}: histogram has a bucket whose observation count is negative",
        format_general(*count)
    )]
    NegativeBucket {
        /// Position of the bucket, from 1.
        number: usize,
        /// Negative number of observations.
        count: f64,
    },
    /// The zero bucket has a negative count.
    #[error(
        "zero bucket has observation count of {}: histogram has a bucket whose observation count is negative",
        format_general(*.0)
    )]
    NegativeZeroBucket(f64),
    /// The count is negative.
    #[error("observation count is  {}: histogram's observation count is negative", format_general(*.0))]
    NegativeCount(f64),
    /// The histogram has custom bounds and an exponential schema.
    #[error("histogram with exponential schema must not have custom bounds")]
    BoundsWithExponentialSchema,
    /// The histogram has custom buckets and a zero bucket.
    #[error("custom buckets: must have zero count of 0")]
    CustomZeroCount,
    /// The histogram has custom buckets and a zero threshold.
    #[error("custom buckets: must have zero threshold of 0")]
    CustomZeroThreshold,
    /// The histogram has custom buckets and negative spans.
    #[error("custom buckets: must not have negative spans")]
    CustomNegativeSpans,
    /// The histogram has custom buckets and negative counts.
    #[error("custom buckets: must not have negative buckets")]
    CustomNegativeBuckets,
    /// A custom bound is NaN.
    #[error("histogram custom bounds must not be NaN")]
    BoundNan,
    /// The last custom bound is infinite, which is implied.
    #[error("last +Inf bound must not be explicitly defined: histogram custom bounds must be finite")]
    BoundInfinite,
    /// Custom bounds do not ascend.
    #[error(
        "previous bound is {previous:.6} and current is {current:.6}: histogram custom bounds must be in strictly increasing order"
    )]
    BoundsNotAscending {
        /// Bound that should be the smaller one.
        previous: f64,
        /// Bound that follows it.
        current: f64,
    },
    /// The buckets hold more observations than the total count (which may include some that are in no bucket).
    #[error(
        "{found} observations found in buckets, but the Count field is {count}: histogram's observation count should be at \
         least the number of observations found in the buckets"
    )]
    CountNotBigEnough {
        /// Number of observations in the buckets.
        found: u64,
        /// Number of observations in the `Count` field.
        count: u64,
    },
    /// The buckets hold more or fewer observations than the total count.
    #[error(
        "{found} observations found in buckets, but the Count field is {count}: histogram's observation count should equal \
         the number of observations found in the buckets (in absence of NaN)"
    )]
    CountMismatch {
        /// Number of observations in the buckets.
        found: u64,
        /// Number of observations in the `Count` field.
        count: u64,
    },
    /// There are more buckets than custom bounds allow.
    #[error(
        "only {bounds} custom bounds defined which is insufficient to cover total span length of {length}: histogram custom bounds are too few"
    )]
    TooFewBounds {
        /// Number of custom bounds.
        bounds: usize,
        /// Number of buckets that the spans cover.
        length: u64,
    },
    /// The histogram has more buckets than can be stored.
    #[error("histogram has {found} buckets, more than the {HISTOGRAM_BUCKETS_MAX} that are stored")]
    TooManyBuckets {
        /// Number of buckets in the histogram.
        found: usize,
    },
}
