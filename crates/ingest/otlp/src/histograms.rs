//! Histograms of OpenTelemetry as native ones.
//!
//! Exponential buckets are the same buckets, with indexes that count from another bound: there, bucket 0 begins at 1, here it
//! ends there. Finer ones than Prometheus has are merged. Explicit bounds become custom buckets.

use model::FloatHistogram;
use model::histogram::{
    CUSTOM_BUCKETS_SCHEMA, EXPONENTIAL_SCHEMA_MAX, EXPONENTIAL_SCHEMA_MIN, HISTOGRAM_BUCKETS_MAX,
    HistogramSpan, SentHistogram, SentSide,
};

use crate::error::PointError;
use crate::wire::{Buckets, ExponentialHistogramDataPoint, HistogramDataPoint};

/// The zero bucket's width, where a point names none.
const ZERO_THRESHOLD: f64 = 1e-128;
/// Up to this many empty buckets are stored as zeros; more start a new span.
const EMPTY_MAX: i64 = 2;

/// Returns the histogram that ends a series.
pub(crate) fn stale() -> FloatHistogram {
    FloatHistogram { sum: model::stale_nan(), ..FloatHistogram::default() }
}

/// Converts exponential buckets.
///
/// # Errors
/// The reason why it cannot be stored.
pub(crate) fn exponential(point: &ExponentialHistogramDataPoint) -> Result<FloatHistogram, PointError> {
    if point.scale < EXPONENTIAL_SCHEMA_MIN {
        let scale = point.scale;
        return Err(PointError::Scale { scale });
    }
    let merged = u32::try_from(point.scale - EXPONENTIAL_SCHEMA_MAX).unwrap_or(0);
    let zero_threshold = Some(point.zero_threshold).filter(|given| given.is_finite() && *given > 0.0);
    let sent = SentHistogram {
        count: point.count,
        zero_count: point.zero_count,
        sum: point.sum.unwrap_or(0.0),
        schema: point.scale.min(EXPONENTIAL_SCHEMA_MAX),
        zero_threshold: zero_threshold.unwrap_or(ZERO_THRESHOLD),
        positive: exponential_side(point.positive.as_ref(), merged)?,
        negative: exponential_side(point.negative.as_ref(), merged)?,
        ..SentHistogram::default()
    };
    Ok(sent.check()?)
}

/// Converts explicit bounds.
///
/// # Errors
/// The reason why it cannot be stored.
pub(crate) fn explicit(point: &HistogramDataPoint) -> Result<FloatHistogram, PointError> {
    let buckets = point.bucket_counts.iter().enumerate().map(|(index, count)| (index as i64, *count));
    let sent = SentHistogram {
        count: point.count,
        sum: point.sum.unwrap_or(0.0),
        schema: CUSTOM_BUCKETS_SCHEMA,
        positive: side(buckets)?,
        custom_bounds: point.explicit_bounds.clone(),
        ..SentHistogram::default()
    };
    Ok(sent.check()?)
}

/// Converts one side, with 2 to the power of `merged` buckets in one.
fn exponential_side(buckets: Option<&Buckets>, merged: u32) -> Result<SentSide, PointError> {
    let Some(buckets) = buckets else { return Ok(SentSide::default()) };
    let offset = i64::from(buckets.offset);
    // A shift by 63 leaves the sign, as any larger one would.
    let index = |at: usize| ((offset + at as i64) >> merged.min(63)) + 1;
    side(buckets.bucket_counts.iter().enumerate().map(|(at, count)| (index(at), *count)))
}

/// Lays buckets out; indexes ascend, and the counts of equal ones are added.
fn side(buckets: impl Iterator<Item = (i64, u64)>) -> Result<SentSide, PointError> {
    let mut filled: Vec<(i64, u64)> = Vec::new();
    for (index, count) in buckets.filter(|(_, count)| *count > 0) {
        match filled.last_mut().filter(|(last, _)| *last == index) {
            Some((_, sum)) => *sum = sum.wrapping_add(count),
            None => filled.push((index, count)),
        }
        if filled.len() > HISTOGRAM_BUCKETS_MAX {
            return Err(PointError::TooManyBuckets);
        }
    }
    let mut side = SentSide::default();
    let mut end = 0;
    let mut before = 0u64;
    for (index, count) in filled {
        let gap = index - end;
        if side.spans.is_empty() || gap > EMPTY_MAX {
            let offset = i32::try_from(gap).map_err(|_| PointError::BucketIndex { index })?;
            side.spans.push(HistogramSpan { offset, length: 0 });
        } else {
            for _ in 0..gap {
                push(&mut side, &mut before, 0);
            }
        }
        push(&mut side, &mut before, count);
        end = index + 1;
    }
    Ok(side)
}

/// Adds a bucket to the last span.
fn push(side: &mut SentSide, before: &mut u64, count: u64) {
    side.spans.last_mut().expect("a span is begun first").length += 1;
    side.deltas.push(count.wrapping_sub(*before) as i64);
    *before = count;
}

#[cfg(test)]
mod tests {
    use super::*;

    fn point(scale: i32, offset: i32, counts: &[u64]) -> ExponentialHistogramDataPoint {
        ExponentialHistogramDataPoint {
            scale,
            count: counts.iter().sum::<u64>() + 2,
            zero_count: 2,
            sum: Some(1.5),
            positive: Some(Buckets { offset, bucket_counts: counts.to_vec() }),
            ..ExponentialHistogramDataPoint::default()
        }
    }

    #[test]
    fn the_zero_bucket_has_the_width_that_was_sent() {
        for (zero_threshold, expected) in
            [(0.02, 0.02), (0.0, ZERO_THRESHOLD), (-1.0, ZERO_THRESHOLD), (f64::NAN, ZERO_THRESHOLD)]
        {
            let sent = ExponentialHistogramDataPoint { zero_threshold, ..point(0, 0, &[1]) };
            assert_eq!(exponential(&sent).expect("valid").zero_threshold, expected);
        }
    }

    fn check(scale: i32, offset: i32, counts: &[u64], schema: i32, spans: &[(i32, u32)], buckets: &[f64]) {
        let found = exponential(&point(scale, offset, counts)).unwrap();
        let found_spans: Vec<_> =
            found.positive_spans.iter().map(|span| (span.offset, span.length)).collect();
        assert_eq!((found.schema, &*found_spans, &*found.positive_buckets), (schema, spans, buckets));
        assert_eq!((found.zero_count, found.sum), (2.0, 1.5));
    }

    #[test]
    fn exponential_buckets_keep_their_bounds() {
        check(3, 0, &[1, 2, 3], 3, &[(1, 3)], &[1.0, 2.0, 3.0]);
        check(3, -5, &[0, 2, 0, 0, 3], 3, &[(-3, 4)], &[2.0, 0.0, 0.0, 3.0]);
        check(0, 0, &[1, 0, 0, 0, 4], 0, &[(1, 1), (3, 1)], &[1.0, 4.0]);
        // Four buckets become one; those at -1 and 0 are on different sides of a bound.
        check(10, -1, &[1, 2, 3, 4, 5, 6], 8, &[(0, 3)], &[1.0, 14.0, 6.0]);
        check(80, 5, &[1, 1], 8, &[(1, 1)], &[2.0]);
    }

    #[test]
    fn what_cannot_be_stored_says_why() {
        let reason = exponential(&point(-5, 0, &[1])).unwrap_err().to_string();
        assert_eq!(reason, "cannot convert exponential to native histogram. Scale must be >= -4, was -5");
        let reason = exponential(&point(0, i32::MAX, &[1, 1])).unwrap_err().to_string();
        assert_eq!(reason, "a bucket has the index 2147483648, out of range");
        let miscounted = ExponentialHistogramDataPoint { count: 1, ..point(0, 0, &[1]) };
        assert!(exponential(&miscounted).unwrap_err().to_string().contains("observation"));
    }

    #[test]
    fn explicit_bounds_are_custom_buckets() {
        let point = HistogramDataPoint {
            count: 6,
            sum: Some(7.5),
            bucket_counts: vec![0, 2, 1, 3],
            explicit_bounds: vec![0.5, 1.0, 5.0],
            ..HistogramDataPoint::default()
        };
        let found = explicit(&point).unwrap();
        assert_eq!((found.schema, found.custom_bounds), (-53, vec![0.5, 1.0, 5.0]));
        assert_eq!((found.positive_spans[0].offset, found.positive_buckets), (1, vec![2.0, 1.0, 3.0]));
    }

    #[test]
    fn too_many_buckets_are_not_laid_out() {
        let buckets = |count: usize| (0..count as i64).map(|index| (index, 1));
        assert_eq!(side(buckets(HISTOGRAM_BUCKETS_MAX)).unwrap().deltas.len(), HISTOGRAM_BUCKETS_MAX);
        assert!(
            side(buckets(HISTOGRAM_BUCKETS_MAX + 1)).unwrap_err().to_string().contains("send fewer buckets")
        );
    }
}
