//! Remembers the deltas that a head counted last, to tell a retry from another worker's delta with the same end.
//!
//! Invariant: a counted delta is remembered, or it ends no later than `forgotten_until_ms`. The bytes are specified in
//! `docs/formats/shard-log.md`.

use std::collections::VecDeque;
use std::io::{self, Read, Write};

use hashbrown::HashSet;
use model::{SampleValue, TimeRange, TimestampMs};
use xxhash_rust::xxh3::xxh3_64;

/// How many deltas are remembered: 9 to 14 MB. All replicas must use the same value.
const DELTAS_MAX: usize = 1 << 18;

/// The fingerprints of the deltas that a head counted last.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RecentDeltas {
    /// Fingerprints with the ends of their deltas, in the order of the log.
    order: VecDeque<(u64, TimestampMs)>,
    fingerprints: HashSet<u64>,
    forgotten_until_ms: TimestampMs,
}

/// Returns the fingerprint of a delta of the series with a stable hash.
pub(crate) fn fingerprint(series_hash: u64, interval: TimeRange, delta: &SampleValue) -> u64 {
    let (amount, sum) = match delta {
        SampleValue::Float(float) => (*float, 0.0),
        SampleValue::Histogram(histogram) => (histogram.count, histogram.sum),
    };
    let words =
        [series_hash, interval.start.0 as u64, interval.end.0 as u64, amount.to_bits(), sum.to_bits()];
    xxh3_64(words.map(u64::to_le_bytes).as_flattened())
}

/// Returns the fingerprint of a delta with an origin, from the one that it would have without.
pub(crate) fn fingerprint_with_origin(fingerprint: u64, origin_hash: u64) -> u64 {
    xxh3_64([fingerprint, origin_hash].map(u64::to_le_bytes).as_flattened())
}

impl RecentDeltas {
    /// Creates an empty memory for a head that may have counted deltas up to a time.
    pub(crate) fn new(forgotten_until_ms: TimestampMs) -> Self {
        Self { order: VecDeque::new(), fingerprints: HashSet::new(), forgotten_until_ms }
    }

    pub(crate) fn contains(&self, fingerprint: u64) -> bool {
        self.fingerprints.contains(&fingerprint)
    }

    /// Returns whether a delta with this end may have been counted although it is not remembered.
    pub(crate) fn may_have_forgotten(&self, end_ms: TimestampMs) -> bool {
        end_ms <= self.forgotten_until_ms
    }

    /// Remembers a delta, and forgets the oldest one if there are too many.
    pub(crate) fn insert(&mut self, fingerprint: u64, end_ms: TimestampMs) {
        if self.order.len() == DELTAS_MAX
            && let Some((oldest, oldest_end_ms)) = self.order.pop_front()
        {
            self.fingerprints.remove(&oldest);
            self.forgotten_until_ms = self.forgotten_until_ms.max(oldest_end_ms);
        }
        self.order.push_back((fingerprint, end_ms));
        self.fingerprints.insert(fingerprint);
    }

    /// Returns how much heap memory it holds.
    pub fn size_bytes(&self) -> usize {
        self.order.capacity() * size_of::<(u64, TimestampMs)>() + self.fingerprints.allocation_size()
    }

    /// Writes its bytes for a snapshot.
    ///
    /// # Errors
    /// The errors of the stream.
    pub fn write(&self, out: &mut dyn Write) -> io::Result<()> {
        let mut bytes = Vec::with_capacity(16 * (1 + self.order.len()));
        let header = (self.order.len() as u64, self.forgotten_until_ms);
        for (number, time_ms) in std::iter::once(&header).chain(&self.order) {
            bytes.extend_from_slice(&number.to_le_bytes());
            bytes.extend_from_slice(&time_ms.0.to_le_bytes());
        }
        out.write_all(&bytes)
    }

    /// Reads what [`RecentDeltas::write`] wrote.
    ///
    /// # Errors
    /// The errors of the stream, and one for more deltas than a head remembers.
    pub fn read(input: &mut dyn Read) -> io::Result<Self> {
        let (count, forgotten_until_ms) = read_pair(input)?;
        if count > DELTAS_MAX as u64 {
            return Err(io::Error::other(format!("a shard snapshot with {count} recent deltas")));
        }
        let mut recent = Self::new(forgotten_until_ms);
        for _ in 0..count {
            let (fingerprint, end_ms) = read_pair(input)?;
            recent.insert(fingerprint, end_ms);
        }
        Ok(recent)
    }
}

fn read_pair(input: &mut dyn Read) -> io::Result<(u64, TimestampMs)> {
    let mut words = [[0; 8]; 2];
    input.read_exact(words.as_flattened_mut())?;
    Ok((u64::from_le_bytes(words[0]), TimestampMs(i64::from_le_bytes(words[1]))))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_oldest_delta_is_forgotten_also_after_a_snapshot() {
        let mut recent = RecentDeltas::new(TimestampMs(5));
        for number in 0..DELTAS_MAX as u64 {
            recent.insert(number, TimestampMs(10 + number as i64));
        }
        assert!(recent.contains(0) && !recent.may_have_forgotten(TimestampMs(10)));
        let mut bytes = Vec::new();
        recent.write(&mut bytes).expect("memory takes it");
        let mut restored = RecentDeltas::read(&mut bytes.as_slice()).expect("as written");
        assert!(restored == recent);
        restored.insert(u64::MAX, TimestampMs(7));
        assert!(!restored.contains(0) && restored.contains(1));
        assert!(
            restored.may_have_forgotten(TimestampMs(10)) && !restored.may_have_forgotten(TimestampMs(11))
        );
        assert!(RecentDeltas::read(&mut &bytes[..40]).is_err());
    }
}
