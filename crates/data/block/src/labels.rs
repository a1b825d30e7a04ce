//! Lists the label names and values of selected series in a block.
//!
//! Results borrow their text from the index, so that a caller that merges many blocks copies only what is new.
//! A request for all series is answered from the index's lists, without looking at any series.

use std::ops::Range;
use std::sync::Arc;

use model::{Matcher, TimeRange};
use roaring::RoaringBitmap;

use crate::error::{BlockError, IndexError};
use crate::index::LabelIndex;
use crate::reader::{BlockReader, OpenBlock};

/// After this many rows the search for label names checks whether it has found all of them.
const ROWS_BETWEEN_LOOKS: usize = 4096;
/// With more rows than this for each value of a label, the values' lists of rows are read rather than the rows.
const ROWS_OF_A_VALUE: u64 = 4;

/// Names or values of labels, ascending, each once. Holds the block's index.
pub struct BlockLabels {
    block: Arc<OpenBlock>,
    /// One pair that has each name, or each value.
    pairs: SelectedPairs,
    part: PairPart,
}

#[derive(Clone, Copy)]
enum PairPart {
    Name,
    Value,
}

enum SelectedPairs {
    All(Range<u32>),
    Some(Vec<u32>),
}

impl BlockLabels {
    /// Returns the texts.
    pub fn iter(&self) -> impl Iterator<Item = &str> {
        let index = &self.block.series.index;
        let (all, some) = match &self.pairs {
            SelectedPairs::All(pairs) => (pairs.clone(), [].as_slice()),
            SelectedPairs::Some(pairs) => (0..0, pairs.as_slice()),
        };
        let part = self.part;
        all.chain(some.iter().copied()).map(move |pair| match part {
            PairPart::Name => index.name_of(pair),
            PairPart::Value => index.value(pair),
        })
    }
}

impl BlockReader {
    /// Returns the names of all labels that the selected series have.
    ///
    /// CPU-bound, like the other look-ups: call it from a worker.
    ///
    /// # Errors
    /// Kind `Corrupt` when the index is damaged.
    pub fn label_names(
        &self,
        selectors: &[Vec<Matcher>],
        range: &TimeRange,
    ) -> Result<BlockLabels, BlockError> {
        let block = Arc::clone(self.opened());
        let rows = block.rows_of_any(selectors, range)?;
        let pairs = SelectedPairs::Some(first_pairs(&block.series.index, &rows));
        Ok(BlockLabels { block, pairs, part: PairPart::Name })
    }

    /// Returns the values that one label has among the selected series; without series that lack it.
    ///
    /// # Errors
    /// Kind `Corrupt` when the index is damaged.
    pub fn label_values(
        &self,
        name: &str,
        selectors: &[Vec<Matcher>],
        range: &TimeRange,
    ) -> Result<BlockLabels, BlockError> {
        let block = Arc::clone(self.opened());
        let rows = block.rows_of_any(selectors, range)?;
        let index = &block.series.index;
        let wanted = index.pairs_of(name);
        let pairs = if rows.len() == u64::from(index.rows()) {
            SelectedPairs::All(wanted)
        } else {
            SelectedPairs::Some(values_of(index, &rows, wanted).map_err(|e| block.corrupt_index(e))?)
        };
        Ok(BlockLabels { block, pairs, part: PairPart::Value })
    }
}

/// Pairs by number, as bits.
struct PairSet(Vec<u64>);

impl PairSet {
    fn new(pairs: u32) -> Self {
        Self(vec![0; (pairs as usize).div_ceil(64)])
    }

    /// Adds a pair; returns whether it is new.
    fn insert(&mut self, pair: u32) -> bool {
        let word = &mut self.0[pair as usize / 64];
        let bit = 1 << (pair % 64);
        let is_new = *word & bit == 0;
        *word |= bit;
        is_new
    }

    /// Returns the first pair of a range.
    fn first_of(&self, range: &Range<u32>) -> Option<u32> {
        let mut from = range.start;
        while from < range.end {
            let rest = self.0[from as usize / 64] >> (from % 64);
            if rest != 0 {
                return Some(from + rest.trailing_zeros()).filter(|pair| *pair < range.end);
            }
            from = (from / 64 + 1) * 64;
        }
        None
    }
}

/// Returns, for each name that any of the rows has, one pair of it.
fn first_pairs(index: &LabelIndex, rows: &RoaringBitmap) -> Vec<u32> {
    if rows.len() == u64::from(index.rows()) {
        return index.name_pairs().map(|pairs| pairs.start).collect();
    }
    let mut found = PairSet::new(index.pairs());
    let firsts = |found: &PairSet| index.name_pairs().filter_map(|pairs| found.first_of(&pairs)).collect();
    let mut left = rows.iter();
    loop {
        let mut batch = left.by_ref().take(ROWS_BETWEEN_LOOKS).peekable();
        let is_last = batch.peek().is_none();
        for pair in batch.flat_map(|row| index.pairs_of_row(row)) {
            found.insert(pair);
        }
        let names: Vec<u32> = firsts(&found);
        if is_last || names.len() == index.name_pairs().count() {
            return names;
        }
    }
}

/// Returns which of one label's pairs any of the rows has, ascending.
///
/// # Errors
/// The error names the value when postings are damaged.
fn values_of(index: &LabelIndex, rows: &RoaringBitmap, wanted: Range<u32>) -> Result<Vec<u32>, IndexError> {
    if rows.len() > u64::from(wanted.end - wanted.start) * ROWS_OF_A_VALUE {
        let mut found = Vec::new();
        for pair in wanted {
            let mut is_held = false;
            index.for_each_run(pair, |run| is_held = is_held || rows.range_cardinality(run) > 0)?;
            found.extend(is_held.then_some(pair));
        }
        return Ok(found);
    }
    let mut found = PairSet::new(wanted.end - wanted.start);
    let mut left = wanted.end - wanted.start;
    for row in rows {
        if left == 0 {
            break;
        }
        if let Some(pair) = index.pair_of_row(row, &wanted)
            && found.insert(pair - wanted.start)
        {
            left -= 1;
        }
    }
    let all = 0..wanted.end - wanted.start;
    let next = |from: &u32| found.first_of(&(*from + 1..all.end));
    Ok(std::iter::successors(found.first_of(&all), next).map(|pair| pair + wanted.start).collect())
}
