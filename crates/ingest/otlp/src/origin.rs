//! The origin of a delta: a hash of the fields that its sender gave and its series does not keep. The origin
//! distinguishes a retry from another delta with the same time and amount.
//!
//! Invariants:
//! 1. The same point has the same hash in every request, process and release. Otherwise its retry would count twice.
//! 2. A point is a retry as a whole or not at all. Shards judge each series of a classic histogram by itself, and know only the
//!    count and sum of a native one, so the origin of a histogram covers its whole value.

use crate::attributes::text;
use crate::wire::{Buckets, Exemplar, ExponentialHistogramDataPoint, HistogramDataPoint, KeyValue};

/// A hash of the resource, scope, metric, attributes, nanoseconds, value and exemplars of a point, as far as they were added.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct OriginHash(pub(crate) u64);

impl OriginHash {
    /// Adds a number, by one step of the generator SplitMix64.
    pub(crate) fn with_number(self, number: u64) -> Self {
        let mut bits = (self.0 ^ number).wrapping_add(0x9e37_79b9_7f4a_7c15);
        bits = (bits ^ (bits >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        bits = (bits ^ (bits >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        Self(bits ^ (bits >> 31))
    }

    pub(crate) fn with_text(self, text: &str) -> Self {
        self.with_bytes(text.as_bytes())
    }

    fn with_bytes(self, bytes: &[u8]) -> Self {
        let mut hash = self.with_number(bytes.len() as u64);
        for chunk in bytes.chunks(8) {
            hash = hash.with_number(chunk.iter().fold(0, |word, byte| (word << 8) | u64::from(*byte)));
        }
        hash
    }

    /// Adds attributes. Their order does not count, since a collector may change it.
    pub(crate) fn with_attributes(self, attributes: &[KeyValue]) -> Self {
        let hash =
            |one: &KeyValue| Self::default().with_text(&one.key).with_text(&text(one.value.as_ref())).0;
        self.with_number(attributes.iter().map(hash).fold(0, u64::wrapping_add))
    }

    /// Adds the times and traces of exemplars, which show that equal values count different events.
    pub(crate) fn with_exemplars(self, exemplars: &[Exemplar]) -> Self {
        exemplars.iter().fold(self, |hash, one| {
            hash.with_number(one.time_unix_nano).with_bytes(&one.trace_id).with_bytes(&one.span_id)
        })
    }

    /// Adds the value of a histogram with explicit bounds.
    pub(crate) fn with_explicit_histogram(self, point: &HistogramDataPoint) -> Self {
        self.with_number(point.count)
            .with_floats(point.sum.as_slice())
            .with_floats(point.min.as_slice())
            .with_floats(point.max.as_slice())
            .with_floats(&point.explicit_bounds)
            .with_counts(&point.bucket_counts)
    }

    /// Adds the value of an exponential histogram.
    pub(crate) fn with_exponential_histogram(self, point: &ExponentialHistogramDataPoint) -> Self {
        self.with_number(point.count)
            .with_floats(point.sum.as_slice())
            .with_floats(point.min.as_slice())
            .with_floats(point.max.as_slice())
            .with_number(i64::from(point.scale) as u64)
            .with_number(point.zero_count)
            .with_number(point.zero_threshold.to_bits())
            .with_buckets(point.positive.as_ref())
            .with_buckets(point.negative.as_ref())
    }

    /// Adds one side of an exponential histogram. A side that is left out equals an empty one.
    fn with_buckets(self, buckets: Option<&Buckets>) -> Self {
        let empty = Buckets::default();
        let buckets = buckets.unwrap_or(&empty);
        self.with_number(i64::from(buckets.offset) as u64).with_counts(&buckets.bucket_counts)
    }

    fn with_counts(self, counts: &[u64]) -> Self {
        counts.iter().copied().fold(self.with_number(counts.len() as u64), Self::with_number)
    }

    fn with_floats(self, floats: &[f64]) -> Self {
        floats
            .iter()
            .copied()
            .map(f64::to_bits)
            .fold(self.with_number(floats.len() as u64), Self::with_number)
    }
}
