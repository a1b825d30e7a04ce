//! Dense ids of label sets: groups of aggregations, match groups of binary operators, equal rows.
//!
//! Ids count from 0 in the order of first appearance. A set is only made when it is new: the remaining labels
//! of a series are looked up as bytes.

use hashbrown::HashTable;
use model::LabelSet;
use model::labels::{LabelPacker, NameFilter};
use xxhash_rust::xxh3::xxh3_64;

/// How many rows ahead of a loop their labels are loaded.
pub(super) const PREFETCHED_ROWS: usize = 4;

/// Iterates over rows whose labels are about to be read. Those of a large table are not in the processor's cache.
pub(super) fn with_prefetch<T>(rows: &[T], labels: impl Fn(&T) -> &LabelSet) -> impl Iterator<Item = &T> {
    rows.iter().enumerate().map(move |(index, row)| {
        rows.get(index + PREFETCHED_ROWS).inspect(|later| labels(later).prefetch());
        row
    })
}

/// Label sets with their ids.
#[derive(Default)]
pub(super) struct LabelIds {
    ids: HashTable<u32>,
    sets: LabelPacker,
    /// The hash of each set, so that the table grows without reading the sets again.
    hashes: Vec<u64>,
    scratch: Vec<u8>,
    /// The id found last: rows are sorted, so neighbours are often in one group.
    last: u32,
}

impl LabelIds {
    /// Creates a table with room for this many sets.
    pub(super) fn with_capacity(sets: usize) -> Self {
        Self {
            ids: HashTable::with_capacity(sets),
            sets: LabelPacker::with_capacity(sets),
            ..Self::default()
        }
    }

    /// Returns the id of those labels of a set whose names are kept.
    pub(super) fn project(&mut self, labels: &LabelSet, filter: &NameFilter<'_>) -> u32 {
        let mut scratch = std::mem::take(&mut self.scratch);
        let bytes = filter.read(labels, &mut scratch);
        let id = if bytes.len() == labels.as_bytes().len() {
            self.id(labels)
        } else {
            self.find(bytes, |sets| sets.push_valid(bytes))
        };
        self.scratch = scratch;
        id
    }

    /// Returns the id of a set.
    pub(super) fn id(&mut self, labels: &LabelSet) -> u32 {
        self.find(labels.as_bytes(), |sets| sets.push_shared(labels.clone()))
    }

    fn find(&mut self, bytes: &[u8], push: impl FnOnce(&mut LabelPacker)) -> u32 {
        if self.sets.get(self.last as usize) == Some(bytes) {
            return self.last;
        }
        let sets = &mut self.sets;
        let hash = xxh3_64(bytes);
        let found = self.ids.find(hash, |id| sets.get(*id as usize) == Some(bytes));
        self.last = match found {
            Some(id) => *id,
            None => {
                let id = self.hashes.len() as u32;
                push(sets);
                self.hashes.push(hash);
                self.ids.insert_unique(hash, id, |id| self.hashes[*id as usize]);
                id
            }
        };
        self.last
    }

    /// Returns how many different sets there were.
    pub(super) fn len(&self) -> usize {
        self.hashes.len()
    }

    /// Returns the sets by id.
    pub(super) fn into_sets(self) -> Vec<LabelSet> {
        self.sets.finish()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ids_count_different_sets_in_order() {
        let set = |pairs: &[(&str, &str)]| LabelSet::from_pairs(pairs.iter().copied());
        let mut ids = LabelIds::default();
        let by_job = &NameFilter::only(["job"]);
        assert_eq!(ids.project(&set(&[("__name__", "up"), ("job", "a")]), by_job), 0);
        assert_eq!(ids.project(&set(&[("job", "b"), ("pod", "x")]), by_job), 1);
        assert_eq!(ids.project(&set(&[("pod", "x")]), by_job), 2);
        assert_eq!(ids.project(&set(&[("job", "a"), ("pod", "x")]), by_job), 0);
        assert_eq!(ids.id(&set(&[("job", "b")])), 1);
        assert_eq!(ids.len(), 3);
        let sets: Vec<String> = ids.into_sets().iter().map(ToString::to_string).collect();
        assert_eq!(sets, [r#"{job="a"}"#, r#"{job="b"}"#, "{}"]);
    }
}
