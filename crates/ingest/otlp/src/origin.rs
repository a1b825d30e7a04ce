//! The origin of a delta: a hash of the fields that its sender gave and its series does not keep. The origin
//! distinguishes a retry from another delta with the same time and amount.
//!
//! Invariant: the same point has the same hash in every request, process and release. Otherwise its retry would count twice.

use crate::attributes::text;
use crate::wire::KeyValue;

/// A hash of the resource, scope, metric, attributes and nanoseconds of a point, as far as they were added.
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
        let mut hash = self.with_number(text.len() as u64);
        for bytes in text.as_bytes().chunks(8) {
            hash = hash.with_number(bytes.iter().fold(0, |word, byte| (word << 8) | u64::from(*byte)));
        }
        hash
    }

    /// Adds attributes. Their order does not count, since a collector may change it.
    pub(crate) fn with_attributes(self, attributes: &[KeyValue]) -> Self {
        let hash =
            |one: &KeyValue| Self::default().with_text(&one.key).with_text(&text(one.value.as_ref())).0;
        self.with_number(attributes.iter().map(hash).fold(0, u64::wrapping_add))
    }
}
