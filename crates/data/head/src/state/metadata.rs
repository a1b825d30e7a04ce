//! Metadata of metric families: type, help and unit, of a bounded number of families.
//!
//! Targets may disagree, so a family may have several entries; the oldest makes room for new ones. Families beyond the limit
//! and texts that are too long are ignored: metadata is a help to people, and no sample depends on it.
//!
//! Each replica notes when an entry was last sent. Snapshots lack those times, so apply never reads them: the leader names the entries
//! that have expired in its log.
//!
//! A family that is marked with an owner ([`batch::owners`]) is a family of its own, so no tenant replaces the entries of another.

use std::cmp::Reverse;
use std::collections::{BTreeMap, HashSet};
use std::ops::Bound;
use std::sync::Arc;

use batch::owners::{OWNER_SEPARATOR, split_family};
use model::{MetricMetadata, TimestampMs};

use crate::Head;

/// Maximum number of families that are remembered.
const FAMILIES_MAX: usize = 65_536;
/// Maximum number of families of one owner.
const OWNER_FAMILIES_MAX: usize = FAMILIES_MAX / 10;
/// Maximum number of entries of one family that are remembered.
const FAMILY_ENTRIES_MAX: usize = 4;
/// The longest entry that is remembered, its texts together. With the limits above, hostile input can take 1 GiB.
const ENTRY_BYTES_MAX: usize = 4096;
/// The memory of an entry besides its texts. Not taken from `size_of`, since replicas of different builds must drop the
/// same families.
const ENTRY_OVERHEAD_BYTES: usize = 320;

/// The metadata of metric families. Its content is a function of the batches applied.
#[derive(Clone, Debug, Default)]
pub(crate) struct MetadataTable {
    families: BTreeMap<Box<str>, Vec<MetricMetadata>>,
    families_by_owner: BTreeMap<Box<str>, usize>,
    size_bytes: usize,
    /// When each entry was last sent, by its fingerprint. Those from a snapshot are absent until they are sent again.
    sent_ms: BTreeMap<u64, TimestampMs>,
}

impl Head {
    /// Returns the fingerprints of the metadata that is known not to have been sent since a time. Replicas may differ in that.
    pub fn find_unsent_metadata(&self, since_ms: TimestampMs) -> Vec<u64> {
        let state = self.state.read();
        let table = Arc::clone(&state.metadata);
        let Some(first_stamp_ms) = state.first_stamp_ms else { return Vec::new() };
        drop(state);
        let fingerprints = table.iter().map(compute_fingerprint);
        fingerprints.filter(|entry| *table.sent_ms.get(entry).unwrap_or(&first_stamp_ms) < since_ms).collect()
    }

    /// Removes the metadata with these fingerprints. Deterministic.
    pub fn remove_metadata(&self, fingerprints: &[u64]) {
        let removed: HashSet<u64> = fingerprints.iter().copied().collect();
        let mut state = self.state.write();
        let mut table = MetadataTable::default();
        for entry in state.metadata.iter() {
            let fingerprint = compute_fingerprint(entry);
            if !removed.contains(&fingerprint) {
                table.insert(entry);
                table.sent_ms.extend(state.metadata.sent_ms.get_key_value(&fingerprint));
            }
        }
        state.metadata = Arc::new(table);
    }
}

/// Names an entry in the log, as `docs/formats/shard-log.md` specifies.
fn compute_fingerprint(entry: &MetricMetadata) -> u64 {
    let texts = [entry.family.as_str(), entry.metric_type.as_str(), &entry.help, &entry.unit];
    xxhash_rust::xxh3::xxh3_64(&texts.map(str::as_bytes).join(&0xff))
}

/// Returns roughly how much memory an entry takes; the name of its family is also a key.
fn held_bytes(entry: &MetricMetadata) -> usize {
    ENTRY_OVERHEAD_BYTES + 2 * entry.family.len() + entry.help.len() + entry.unit.len()
}

impl MetadataTable {
    /// Returns whether an entry changes nothing: it is known, too long, or one family too many.
    fn ignores(&self, metadata: &MetricMetadata) -> bool {
        let entry_bytes = metadata.family.len() + metadata.help.len() + metadata.unit.len();
        let of_owner = split_family(&metadata.family).1.and_then(|owner| self.families_by_owner.get(owner));
        let is_full =
            self.families.len() >= FAMILIES_MAX || of_owner.is_some_and(|count| *count >= OWNER_FAMILIES_MAX);
        let entries = self.families.get(&*metadata.family);
        entry_bytes > ENTRY_BYTES_MAX || entries.map_or(is_full, |entries| entries.contains(metadata))
    }

    pub(crate) fn insert(&mut self, metadata: &MetricMetadata) {
        if self.ignores(metadata) {
            return;
        }
        let entries = self.families.entry(metadata.family.as_str().into()).or_default();
        if let Some(owner) = split_family(&metadata.family).1.filter(|_| entries.is_empty()) {
            *self.families_by_owner.entry(owner.into()).or_default() += 1;
        }
        if entries.len() >= FAMILY_ENTRIES_MAX {
            let oldest = entries.remove(0);
            self.size_bytes -= held_bytes(&oldest);
            self.sent_ms.remove(&compute_fingerprint(&oldest));
        }
        entries.push(metadata.clone());
        self.size_bytes += held_bytes(metadata);
    }

    /// Notes that a writer has sent an entry, if the table has it.
    pub(crate) fn note_sent(&mut self, metadata: &MetricMetadata, stamp_ms: TimestampMs) {
        if self.families.get(&*metadata.family).is_some_and(|entries| entries.contains(metadata)) {
            self.sent_ms.insert(compute_fingerprint(metadata), stamp_ms);
        }
    }

    /// Returns whether it would take at most `bytes_max` with one more entry.
    pub(crate) fn has_room(&self, metadata: &MetricMetadata, bytes_max: usize) -> bool {
        self.size_bytes + held_bytes(metadata) <= bytes_max
    }

    /// Drops the largest families until the rest takes at most `bytes_max`.
    pub(crate) fn shrink_to(&mut self, bytes_max: usize) {
        let mut largest_first: Vec<(Reverse<usize>, Box<str>)> = Vec::new();
        for (family, entries) in &self.families {
            largest_first.push((Reverse(entries.iter().map(held_bytes).sum()), family.clone()));
        }
        largest_first.sort_unstable();
        for (Reverse(bytes), family) in largest_first {
            if self.size_bytes <= bytes_max {
                break;
            }
            for entry in self.families.remove(&family).unwrap_or_default() {
                self.sent_ms.remove(&compute_fingerprint(&entry));
            }
            self.size_bytes -= bytes;
            if let Some(count) =
                split_family(&family).1.and_then(|owner| self.families_by_owner.get_mut(owner))
            {
                *count -= 1;
            }
        }
        self.families_by_owner.retain(|_, count| *count > 0);
    }

    /// Returns roughly how much memory it takes.
    pub(crate) fn size_bytes(&self) -> usize {
        self.size_bytes
    }

    /// Returns the entries of one family with all its owners, or of all families, in order.
    pub(crate) fn get(&self, family: Option<&str>) -> Vec<MetricMetadata> {
        let Some(family) = family else { return self.iter().cloned().collect() };
        let marked = format!("{family}{OWNER_SEPARATOR}");
        let from_family = self.families.range::<str, _>((Bound::Included(family), Bound::Unbounded));
        let found = from_family.take_while(|(name, _)| name.as_ref() == family || name.starts_with(&marked));
        found.flat_map(|(_, entries)| entries).cloned().collect()
    }

    /// Iterates over all entries: families in order, the entries of each from old to new.
    pub(crate) fn iter(&self) -> impl Iterator<Item = &MetricMetadata> {
        self.families.values().flatten()
    }
}

#[cfg(test)]
mod tests {
    use model::MetricType;

    use super::*;

    fn entry(family: &str, help: &str) -> MetricMetadata {
        let metric_type = MetricType::Gauge;
        let unit = String::new();
        MetricMetadata { family: family.into(), metric_type, help: help.into(), unit }
    }

    #[test]
    fn targets_may_disagree_up_to_a_limit() {
        let mut table = MetadataTable::default();
        for help in ["1", "2", "1", "3", "4", "5"] {
            table.insert(&entry("up", help));
        }
        table.insert(&entry("a", &"x".repeat(ENTRY_BYTES_MAX)));
        let help: Vec<String> = table.get(Some("up")).into_iter().map(|entry| entry.help).collect();
        assert_eq!(help, ["2", "3", "4", "5"]);
        assert_eq!(table.get(None).len(), 4, "a text that is too long is ignored");
        assert!(table.get(Some("down")).is_empty());
        assert_eq!(table.size_bytes(), 4 * held_bytes(&entry("up", "1")));
    }

    #[test]
    fn an_owner_neither_replaces_nor_crowds_out_another() {
        let mut table = MetadataTable::default();
        table.insert(&entry("up\0b", "of b"));
        (0..9).for_each(|help| table.insert(&entry("up\0a", &help.to_string())));
        (0..FAMILIES_MAX).for_each(|i| table.insert(&entry(&format!("up{i}\0a"), "")));
        table.insert(&entry("new\0b", "of b"));
        let help: Vec<String> = table.get(Some("up")).into_iter().map(|entry| entry.help).collect();
        assert_eq!(help, ["5", "6", "7", "8", "of b"]);
        assert_eq!((table.get(Some("new")).len(), table.families.len()), (1, OWNER_FAMILIES_MAX + 2));
    }

    #[test]
    fn families_beyond_the_limit_are_ignored() {
        let mut table = MetadataTable::default();
        (0..=FAMILIES_MAX).for_each(|i| table.insert(&entry(&format!("f{i}"), "")));
        assert_eq!(table.iter().count(), FAMILIES_MAX);
        table.insert(&entry("f0", "a known family is still heard"));
        assert_eq!(table.get(Some("f0")).len(), 2);
    }
}
