//! Remembers where pushed series are stored, by a fingerprint of their encoded labels.
//!
//! The cache does not keep the labels, which would need most of the memory. So two series with equal fingerprints would be
//! confused. Fingerprints are 96 bits of XXH3 with a random seed per process: among ten million series, two are equal with a
//! probability below 10^-15.

use std::hash::{BuildHasher, RandomState};
use std::ops::RangeInclusive;

use hashbrown::HashTable;
use model::{SeriesRef, ShardId};
use storage::{InvalidLabels, SeriesLabels};
use xxhash_rust::xxh3::xxh3_128_with_seed;

use crate::forms::StoredForm;
use crate::handle::{SeriesHandle, SeriesLocation};

/// The number of series at which a generation may end, and at which it must.
const GENERATION_SERIES: RangeInclusive<usize> = 1_000_000..=7_000_000;
/// Between those bounds a generation lasts this many lookups for each of its series. Senders go through all their series
/// in turn, so a generation that ended sooner would forget them just before they come again.
const GENERATION_LOOKUPS_PER_SERIES: usize = 64;

/// Fingerprint of encoded labels, valid only in this process.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct LabelsFingerprint([u32; 3]);

impl LabelsFingerprint {
    /// As unlikely for a series as the fingerprint of another one.
    const REMOVED: Self = Self([0; 3]);

    fn from_hash(hash: u128) -> Self {
        Self([hash as u32, (hash >> 32) as u32, (hash >> 64) as u32])
    }

    fn table_hash(self) -> u64 {
        u64::from(self.0[0]) | u64::from(self.0[1]) << 32
    }
}

/// What the cache knows of one series.
#[derive(Clone, Copy, PartialEq, Debug)]
#[repr(C, packed(4))]
pub(crate) struct KnownLocation {
    /// Stable hash of the labels as they are stored.
    hash: u64,
    reference: SeriesRef,
    shard: ShardId,
}

const _: () = assert!(size_of::<(LabelsFingerprint, KnownLocation)>() == 32, "an entry is half a cache line");

impl KnownLocation {
    pub(crate) fn location(self) -> SeriesLocation {
        (self.shard, self.reference)
    }

    /// Creates the handle of a series, with its location if known.
    ///
    /// # Errors
    /// Why the labels of an unknown series cannot be stored.
    pub(crate) fn handle(
        known: Option<Self>,
        labels: SeriesLabels,
        form: &StoredForm,
        recoveries: u32,
    ) -> Result<SeriesHandle, InvalidLabels> {
        let hash = match known {
            Some(known) => known.hash,
            None => form.apply(labels.decode()?).stable_hash(),
        };
        Ok(SeriesHandle::with_location(labels, form.clone(), hash, known.map(Self::location), recoveries))
    }
}

/// Series in the order in which they first came. Senders repeat that order, so most lookups find the entry after the last one,
/// and need no table.
#[derive(Default)]
struct Generation {
    positions: HashTable<u32>,
    /// Also those that were removed, under a fingerprint that no series has.
    entries: Vec<(LabelsFingerprint, KnownLocation)>,
    /// The position after the one that was found last.
    next: usize,
}

impl Generation {
    fn get_mut(&mut self, fingerprint: LabelsFingerprint) -> Option<&mut KnownLocation> {
        let is_at =
            |position: usize| self.entries.get(position).is_some_and(|(known, _)| *known == fingerprint);
        let position = if is_at(self.next) {
            self.next
        } else {
            *self.positions.find(fingerprint.table_hash(), |position| is_at(*position as usize))? as usize
        };
        self.next = position + 1;
        Some(&mut self.entries[position].1)
    }

    /// Adds a series that is not there.
    fn push(&mut self, fingerprint: LabelsFingerprint, known: KnownLocation) {
        let position = self.entries.len() as u32;
        self.entries.push((fingerprint, known));
        let hash_at = |position: &u32| self.entries[*position as usize].0.table_hash();
        self.positions.insert_unique(fingerprint.table_hash(), position, hash_at);
    }

    fn remove(&mut self, fingerprint: LabelsFingerprint) -> Option<KnownLocation> {
        let is_same = |position: &u32| self.entries[*position as usize].0 == fingerprint;
        let (position, _) = self.positions.find_entry(fingerprint.table_hash(), is_same).ok()?.remove();
        let (removed, known) = &mut self.entries[position as usize];
        *removed = LabelsFingerprint::REMOVED;
        Some(*known)
    }
}

/// Two generations: a hit in the old one moves the entry to the young one; a full young one replaces the old one.
pub(crate) struct KnownSeries {
    seed: u64,
    young: Generation,
    old: Generation,
    /// Since the young generation began.
    lookups: usize,
    generation_series: RangeInclusive<usize>,
}

impl Default for KnownSeries {
    fn default() -> Self {
        Self {
            seed: RandomState::new().hash_one(()),
            young: Generation::default(),
            old: Generation::default(),
            lookups: 0,
            generation_series: GENERATION_SERIES,
        }
    }
}

impl KnownSeries {
    /// Returns the seed of the fingerprints.
    pub(crate) fn seed(&self) -> u64 {
        self.seed
    }

    /// Stores or removes the location of a series.
    pub(crate) fn learn(&mut self, fingerprint: LabelsFingerprint, handle: &SeriesHandle) {
        let Some((shard, reference)) = handle.location() else {
            self.young.remove(fingerprint);
            self.old.remove(fingerprint);
            return;
        };
        self.insert(fingerprint, KnownLocation { hash: handle.hash(), reference, shard });
    }

    /// Returns what is known of a series. Most of the cost is memory latency, so several lookups in a row cost less
    /// than separate ones.
    pub(crate) fn find(&mut self, fingerprint: LabelsFingerprint) -> Option<KnownLocation> {
        self.lookups += 1;
        if let Some(known) = self.young.get_mut(fingerprint) {
            return Some(*known);
        }
        let known = self.old.remove(fingerprint)?;
        self.insert(fingerprint, known);
        Some(known)
    }

    fn insert(&mut self, fingerprint: LabelsFingerprint, known: KnownLocation) {
        if let Some(earlier) = self.young.get_mut(fingerprint) {
            *earlier = known;
            return;
        }
        let series = self.young.entries.len();
        let has_seen_all = self.lookups >= series * GENERATION_LOOKUPS_PER_SERIES;
        let series_max =
            if has_seen_all { self.generation_series.start() } else { self.generation_series.end() };
        if series >= *series_max {
            self.lookups = 0;
            self.old = std::mem::take(&mut self.young);
        }
        self.young.push(fingerprint, known);
    }
}

/// Returns the fingerprint of labels; label sets and encoded labels have different fingerprints.
pub(crate) fn fingerprint(labels: &SeriesLabels, seed: u64) -> LabelsFingerprint {
    LabelsFingerprint::from_hash(match labels {
        SeriesLabels::Set(set) => xxh3_128_with_seed(set.as_bytes(), seed),
        SeriesLabels::Sent(sent) => xxh3_128_with_seed(&sent.bytes, !seed),
    })
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use model::LabelSet;
    use storage::{InvalidLabels, SentLabels};

    use super::*;

    fn sent(name: &str) -> SeriesLabels {
        let decode = |bytes: &[u8]| match bytes {
            b"bad" => Err(InvalidLabels("bad labels".to_owned())),
            name => Ok(LabelSet::from_pairs([("__name__", String::from_utf8_lossy(name))])),
        };
        SeriesLabels::Sent(SentLabels { bytes: Bytes::copy_from_slice(name.as_bytes()), decode })
    }

    /// Creates the handle, sets its location, and stores that in the cache.
    fn push(known: &mut KnownSeries, name: &str, location: Option<SeriesLocation>) -> Option<SeriesLocation> {
        let fingerprint = fingerprint(&sent(name), known.seed());
        let handle = KnownLocation::handle(known.find(fingerprint), sent(name), &StoredForm::default(), 0)
            .expect("the labels decode");
        let before = handle.location();
        assert_eq!(handle.hash(), handle.labels().stable_hash(), "the hash is that of the labels");
        handle.set_location(location);
        known.learn(fingerprint, &handle);
        before
    }

    #[test]
    fn remembers_where_a_series_is_until_it_is_forgotten() {
        let mut known = KnownSeries::default();
        let location = |reference| Some((ShardId(3), SeriesRef(reference)));
        assert_eq!(push(&mut known, "up", location(7)), None);
        assert_eq!(push(&mut known, "down", location(8)), None);
        assert_eq!(push(&mut known, "up", location(9)), location(7));
        known.old = std::mem::take(&mut known.young);
        assert_eq!(push(&mut known, "up", None), location(9), "the older generation is asked as well");
        assert_eq!(push(&mut known, "up", None), None);
        assert_eq!(push(&mut known, "down", None), location(8));
        assert!(known.young.positions.is_empty() && known.old.positions.is_empty());
    }

    #[test]
    fn a_forgotten_series_is_not_found_after_its_neighbour() {
        let mut known = KnownSeries::default();
        let location = Some((ShardId(3), SeriesRef(7)));
        for (name, location) in [("a", location), ("b", location), ("b", None), ("a", location)] {
            push(&mut known, name, location);
        }
        assert_eq!(push(&mut known, "b", None), None);
    }

    #[test]
    fn what_is_used_stays_and_the_number_is_bounded() {
        let known_at =
            |number| KnownLocation { hash: number, reference: SeriesRef(number), shard: ShardId(1) };
        let mut known = KnownSeries { generation_series: 100..=700, ..KnownSeries::default() };
        for number in 1..5000u64 {
            assert!(
                number == 1 || known.find(LabelsFingerprint::from_hash(1)).is_some(),
                "used all the time"
            );
            known.insert(LabelsFingerprint::from_hash(number.into()), known_at(number));
        }
        assert!(known.young.entries.len() + known.old.entries.len() <= 2 * 700);
        assert_eq!(known.find(LabelsFingerprint::from_hash(2)), None, "forgotten");
    }

    #[test]
    fn many_series_that_come_in_turn_stay_known_while_others_come_and_go() {
        let mut known = KnownSeries { generation_series: 100..=700, ..KnownSeries::default() };
        let location = Some((ShardId(1), SeriesRef(1)));
        for round in 0..200 {
            for series in 0..500 {
                assert_eq!(push(&mut known, &format!("s{series}"), location).is_some(), round > 0);
            }
            push(&mut known, &format!("once{round}"), location);
        }
        assert_eq!(push(&mut known, "once0", None), None, "forgotten");
    }

    #[test]
    fn labels_that_do_not_decode_have_no_handle() {
        let reason = KnownLocation::handle(None, sent("bad"), &StoredForm::default(), 0)
            .err()
            .map(|error| error.to_string());
        assert_eq!(reason.as_deref(), Some("bad labels"));
    }

    #[test]
    fn sent_bytes_and_label_sets_have_fingerprints_of_their_own() {
        let set = LabelSet::from_pairs([("a", "b")]);
        let bytes = Bytes::copy_from_slice(set.as_bytes());
        let sent =
            SeriesLabels::Sent(SentLabels { bytes, decode: |_| Err(InvalidLabels("not asked".to_owned())) });
        assert_ne!(fingerprint(&sent, 1), fingerprint(&SeriesLabels::Set(set), 1));
        assert_ne!(fingerprint(&sent, 1), fingerprint(&sent, 2));
    }
}
