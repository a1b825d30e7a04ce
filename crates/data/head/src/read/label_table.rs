//! The labels of some series, copied out of the head: filled under the lock, sorted and made into label sets after, without it.
//!
//! A symbol stands for one label pair, each copied once however many series have it. Symbols are ranked when all are known,
//! so that series are sorted by comparing small numbers.

use std::collections::BTreeMap;

use hashbrown::HashMap;
use model::LabelSet;
use model::varint::ByteCursor;

use crate::index::HeadIndex;

/// How many bits the packed part of a sort key has.
const KEY_BITS: u32 = u128::BITS;
/// Maximum number of labels of a packed key: more are not worth the packing.
const PACKED_MAX: usize = 16;
/// What [`LabelTable::order`] needs for a series: its sort key, and its position in the result.
const SORT_SERIES_BYTES: usize = size_of::<(u128, u32)>() + size_of::<u32>();
/// What a symbol takes besides its text: its end, its entry in the map, and its sort key and rank while it is sorted.
const SYMBOL_OVERHEAD_BYTES: usize = 96;

/// The label pairs of the series in a table.
#[derive(Debug, Default)]
struct SymbolTable {
    /// The pairs' stored forms, one after the other.
    bytes: Vec<u8>,
    /// Where each ends.
    ends: Vec<usize>,
    /// By the index's pair id; true as long as the index has freed none since.
    of_pair: HashMap<u32, u32>,
    frees_seen: u64,
}

impl SymbolTable {
    /// Returns the symbol of a pair. Two symbols may stand for the same pair, when its id was freed in between.
    fn symbol(&mut self, index: &HeadIndex, pair: u32) -> u32 {
        *self.of_pair.entry(pair).or_insert_with(|| {
            self.bytes.extend_from_slice(index.pair_bytes(pair));
            self.ends.push(self.bytes.len());
            (self.ends.len() - 1) as u32
        })
    }

    fn bytes(&self, symbol: u32) -> &[u8] {
        let symbol = symbol as usize;
        let start = symbol.checked_sub(1).map_or(0, |before| self.ends[before]);
        &self.bytes[start..self.ends[symbol]]
    }

    /// Returns each symbol's rank in the order of labels, from 1; equal pairs have the same.
    fn ranks(&self) -> Vec<u32> {
        // Most pairs share a few names, so only values are compared often.
        let mut by_name: BTreeMap<&[u8], Vec<(&[u8], u32)>> = BTreeMap::new();
        for symbol in 0..self.ends.len() as u32 {
            let mut pair = ByteCursor::new(self.bytes(symbol));
            let name = pair.bytes().expect("a stored pair has a name");
            let value = pair.bytes().expect("a stored pair has a value");
            by_name.entry(name).or_default().push((value, symbol));
        }
        let mut ranks = vec![0; self.ends.len()];
        let mut rank = 0;
        for mut values in by_name.into_values() {
            values.sort_unstable_by_key(|(value, _)| *value);
            for equal in values.chunk_by(|a, b| a.0 == b.0) {
                rank += 1;
                equal.iter().for_each(|(_, symbol)| ranks[*symbol as usize] = rank);
            }
        }
        ranks
    }
}

/// Labels of some series, copied out of the head.
#[derive(Debug, Default)]
pub(crate) struct LabelTable {
    symbols: SymbolTable,
    /// The labels of all series, as symbols.
    labels: Vec<u32>,
    /// For each series, where its labels end.
    ends: Vec<usize>,
    scratch: Vec<u8>,
}

impl LabelTable {
    /// Prepares for more series of an index, which may have changed since.
    pub(crate) fn resume(&mut self, index: &HeadIndex) {
        if self.symbols.frees_seen != index.frees() {
            self.symbols.of_pair.clear();
            self.symbols.frees_seen = index.frees();
        }
    }

    /// Appends the labels of a series.
    pub(crate) fn push(&mut self, index: &HeadIndex, pairs: &[u32]) {
        self.labels.extend(pairs.iter().map(|pair| self.symbols.symbol(index, *pair)));
        self.ends.push(self.labels.len());
    }

    /// Returns how many series there are.
    pub(crate) fn len(&self) -> usize {
        self.ends.len()
    }

    /// Returns the most memory that the table takes while it is sorted, or while it grows, which copies the text of its symbols.
    pub(crate) fn peak_bytes(&self) -> u64 {
        let SymbolTable { bytes, ends, .. } = &self.symbols;
        let symbols = bytes.capacity() + bytes.len() + ends.len() * SYMBOL_OVERHEAD_BYTES;
        let labels = self.labels.capacity() * size_of::<u32>() + self.ends.capacity() * size_of::<usize>();
        (symbols + labels + self.len() * SORT_SERIES_BYTES) as u64
    }

    /// Returns the label set of a series, by its position.
    pub(crate) fn label_set(&mut self, index: usize) -> LabelSet {
        let mut scratch = std::mem::take(&mut self.scratch);
        let parts = self.symbols_of(index).iter().map(|symbol| self.symbols.bytes(*symbol));
        let labels = LabelSet::from_parts(parts, &mut scratch);
        self.scratch = scratch;
        labels
    }

    fn symbols_of(&self, index: usize) -> &[u32] {
        let start = index.checked_sub(1).map_or(0, |before| self.ends[before]);
        &self.labels[start..self.ends[index]]
    }

    /// Returns the positions of the series in the order of their labels. The ranks of the first labels are
    /// packed into one number, which is all that most comparisons need.
    pub(crate) fn order(&self) -> Vec<u32> {
        let ranks = self.symbols.ranks();
        let rank = |symbol: &u32| ranks[*symbol as usize];
        let bits = (u32::BITS - (ranks.len() as u32).leading_zeros()).max(1);
        let packed = ((KEY_BITS / bits) as usize).min(PACKED_MAX);
        let key = |symbols: &[u32]| {
            let at = |position| symbols.get(position).map_or(0, |symbol| u128::from(rank(symbol)));
            (0..packed).fold(0, |key, position| key << bits | at(position))
        };
        let keyed = |index: u32| (key(self.symbols_of(index as usize)), index);
        let mut order: Vec<(u128, u32)> = (0..self.len() as u32).map(keyed).collect();
        let rest = |index: u32| self.symbols_of(index as usize).iter().skip(packed).map(rank);
        order.sort_unstable_by(|a, b| a.0.cmp(&b.0).then_with(|| rest(a.1).cmp(rest(b.1))));
        order.into_iter().map(|(_, index)| index).collect()
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn the_order_is_that_of_label_sets(
            sets in prop::collection::vec(prop::collection::btree_map("[a-z]a?", "[ab]{1,2}", 0..20), 0..30),
            removed in prop::sample::select(vec![false, true]),
        ) {
            let mut index = HeadIndex::default();
            let mut table = LabelTable::default();
            let sets: Vec<LabelSet> = sets.into_iter().map(LabelSet::from_pairs).collect();
            for (slot, set) in sets.iter().enumerate() {
                let pairs = index.intern(set);
                index.add(slot as u32, &pairs);
                table.resume(&index);
                table.push(&index, &pairs);
                if removed && slot % 3 == 0 {
                    index.remove_all(&[slot as u32].into_iter().collect(), pairs.to_vec());
                }
            }
            let sorted: Vec<LabelSet> =
                table.order().into_iter().map(|position| table.label_set(position as usize)).collect();
            let mut expected = sets;
            expected.sort();
            prop_assert_eq!(sorted, expected);
        }
    }
}
