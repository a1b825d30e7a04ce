//! Builds the label sets of rows from the index.
//!
//! Neighbouring rows mostly have the same names, and begin with the same labels. Keeping what the row before had
//! saves most searches for a pair's name.

use model::LabelSet;
use model::varint::push_bytes;

use super::read::{LabelIndex, NameEntry};
use crate::error::IndexError;

/// Reads the labels of rows in any order; quickest in that of the block, or of their labels.
pub(crate) struct RowLabels<'a> {
    index: &'a LabelIndex,
    /// The labels of the row before.
    labels: Vec<KeptLabel<'a>>,
    /// Its stored form.
    stored: Vec<u8>,
}

#[derive(Clone, Copy)]
struct KeptLabel<'a> {
    pair: u32,
    name: &'a NameEntry,
    /// Where it ends in the stored form.
    end: usize,
}

impl<'a> RowLabels<'a> {
    pub(super) fn new(index: &'a LabelIndex) -> Self {
        Self { index, labels: Vec::new(), stored: Vec::new() }
    }

    /// Returns the labels of a row.
    ///
    /// # Errors
    /// Fails when the row has two values of one label.
    pub(crate) fn for_row(&mut self, row: u32) -> Result<LabelSet, IndexError> {
        let mut count = 0;
        let mut end = 0;
        let mut is_same = true;
        for pair in self.index.pairs_of_row(row) {
            let before = self.labels.get(count).copied();
            let kept = before.filter(|before| is_same && before.pair == pair);
            is_same = kept.is_some();
            let label = kept.unwrap_or_else(|| self.write(end, pair, before.map(|before| before.name)));
            match self.labels.get_mut(count) {
                Some(entry) => *entry = label,
                None => self.labels.push(label),
            }
            count += 1;
            end = label.end;
        }
        self.labels.truncate(count);
        LabelSet::from_bytes(&self.stored[..end]).map_err(|source| IndexError::Row { row, source })
    }

    /// Replaces the stored form from `start` on by one label.
    fn write(&mut self, start: usize, pair: u32, likely_name: Option<&'a NameEntry>) -> KeptLabel<'a> {
        let name = likely_name.filter(|name| name.pairs.contains(&pair));
        let name = name.unwrap_or_else(|| self.index.entry_of(pair));
        self.stored.truncate(start);
        push_bytes(&mut self.stored, name.name.as_bytes());
        push_bytes(&mut self.stored, self.index.value(pair).as_bytes());
        KeptLabel { pair, name, end: self.stored.len() }
    }
}
