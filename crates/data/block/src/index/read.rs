//! The index in memory.

use std::ops::Range;
use std::panic::{AssertUnwindSafe, catch_unwind};

use model::varint::ByteCursor;

use super::row_labels::RowLabels;
use super::row_pairs::{RowPairs, RunVisitor};
use super::{IndexVersion, postings};
use crate::error::IndexError;
use crate::spool::{BlockSpool, SpooledText};

/// The minimum size of a name's entry: its length, how many values it has, and the lengths of the two lists.
pub(super) const NAME_BYTES_MIN: usize = 4;

/// A label name with the range of its pairs; a pair is a name with one of its values.
pub(super) struct NameEntry {
    pub(super) name: String,
    pub(super) pairs: Range<u32>,
}

/// The labels of all rows, searchable. Pairs are numbered by name, then by value, both ascending.
pub(crate) struct LabelIndex {
    /// The version in which it was stored.
    version: IndexVersion,
    rows: u32,
    names: Vec<NameEntry>,
    /// Texts of all values, one after the other.
    text: SpooledText,
    /// Where the value of each pair starts in `text`; one more at the end.
    text_starts: Vec<u32>,
    /// Postings of all pairs, encoded.
    postings: Vec<u8>,
    /// Where the list of each pair starts in `postings`.
    posting_starts: Vec<u32>,
    row_pairs: RowPairs,
}

impl LabelIndex {
    /// Reads an index. Linear in the number of labels of all rows.
    ///
    /// # Errors
    /// Fails when the bytes are damaged, or are of another number of rows.
    pub(crate) fn decode(
        bytes: &[u8],
        version: IndexVersion,
        rows: u32,
        spool: &BlockSpool,
    ) -> Result<Self, IndexError> {
        let mut cursor = ByteCursor::new(bytes);
        let stored_rows = cursor.u32()?;
        if stored_rows != rows {
            return Err(IndexError::RowCount { stored_rows, rows });
        }
        let mut index = Self {
            version,
            rows,
            names: Vec::new(),
            text: SpooledText::new(spool.clone()),
            text_starts: Vec::new(),
            postings: Vec::new(),
            posting_starts: Vec::new(),
            row_pairs: RowPairs::default(),
        };
        let names = cursor.count(NAME_BYTES_MIN)?;
        for _ in 0..names {
            let name = cursor.text()?;
            let values = cursor.u32()?;
            let encoded = cursor.bytes()?;
            let lists = cursor.bytes()?;
            index.add_name(name, values, encoded, lists).map_err(|source| IndexError::DecodeLabel {
                name: name.to_owned(),
                source: Box::new(source),
            })?;
        }
        if !cursor.is_at_end() {
            return Err(IndexError::TrailingBytes { offset: cursor.offset() });
        }
        index.text_starts.push(u32::try_from(index.text.len()).map_err(|_| IndexError::ValuesTooLarge)?);
        index.text.shrink_to_fit();
        index.row_pairs = RowPairs::invert(rows, |visit| index.visit_runs(visit))?;
        Ok(index)
    }

    fn add_name(&mut self, name: &str, values: u32, encoded: &[u8], lists: &[u8]) -> Result<(), IndexError> {
        if self.names.last().is_some_and(|last| last.name.as_str() >= name) {
            return Err(IndexError::UnsortedNames);
        }
        if values as usize > lists.len() {
            return Err(IndexError::ShortPostings { values, bytes: lists.len() });
        }
        let first = self.posting_starts.len() as u32;
        // The FST library trusts whatever has the right checksum. After a panic the index is dropped.
        let added = catch_unwind(AssertUnwindSafe(|| self.add_values(values, encoded, lists)));
        added.map_err(|_| IndexError::MalformedValues)??;
        let end = u32::try_from(self.posting_starts.len()).map_err(|_| IndexError::TooManyValues)?;
        if end - first != values {
            return Err(IndexError::ValueCount { actual: end - first, expected: values });
        }
        self.names.push(NameEntry { name: name.to_owned(), pairs: first..end });
        Ok(())
    }

    fn add_values(&mut self, values: u32, encoded: &[u8], lists: &[u8]) -> Result<(), IndexError> {
        let end = self.posting_starts.len() + values as usize;
        let base = self.postings.len();
        self.version.read_values(encoded, |value, offset| {
            // A few bytes can stand for any number of values.
            if self.posting_starts.len() == end {
                return Err(IndexError::ExtraValues { expected: values });
            }
            let value = std::str::from_utf8(value).map_err(|_| IndexError::NotUtf8)?;
            if value.is_empty() || offset >= lists.len() as u64 {
                return Err(IndexError::EmptyValue { value: value.to_owned() });
            }
            self.text_starts.push(u32::try_from(self.text.len()).map_err(|_| IndexError::ValuesTooLarge)?);
            self.text.push_str(value);
            let start = u32::try_from(base + offset as usize).map_err(|_| IndexError::PostingsTooLarge)?;
            self.posting_starts.push(start);
            Ok(())
        })?;
        self.postings.extend_from_slice(lists);
        Ok(())
    }

    fn visit_runs(&self, visit: RunVisitor<'_>) -> Result<(), IndexError> {
        (0..self.pairs()).try_for_each(|pair| self.for_each_run(pair, |run| visit(pair, run)))
    }

    /// Hands each run of rows that have a pair to `visit`.
    pub(crate) fn for_each_run(&self, pair: u32, visit: impl FnMut(Range<u32>)) -> Result<(), IndexError> {
        let bytes = &self.postings[self.posting_starts[pair as usize] as usize..];
        let read = postings::for_each_run(bytes, self.rows, visit);
        read.map(|_| ()).map_err(|source| IndexError::Postings { value: self.value(pair).to_owned(), source })
    }

    /// Returns how many runs of rows have a pair; `None` when its postings are damaged.
    pub(super) fn run_count(&self, pair: u32) -> Option<u64> {
        ByteCursor::new(&self.postings[self.posting_starts[pair as usize] as usize..]).unsigned().ok()
    }

    /// Returns how many rows there are.
    pub(crate) fn rows(&self) -> u32 {
        self.rows
    }

    /// Returns all label names, ascending.
    pub(crate) fn names(&self) -> impl Iterator<Item = &str> {
        self.names.iter().map(|entry| entry.name.as_str())
    }

    /// Returns the pairs of each name, in the order of names; none is empty.
    pub(crate) fn name_pairs(&self) -> impl Iterator<Item = Range<u32>> {
        self.names.iter().map(|entry| entry.pairs.clone()).filter(|pairs| !pairs.is_empty())
    }

    /// Returns how many pairs there are.
    pub(crate) fn pairs(&self) -> u32 {
        self.posting_starts.len() as u32
    }

    /// Returns the entry of a name, if any row has it.
    pub(super) fn entry(&self, name: &str) -> Option<&NameEntry> {
        let position = self.names.binary_search_by(|entry| entry.name.as_str().cmp(name)).ok()?;
        Some(&self.names[position])
    }

    /// Returns the pairs of a name, as a range of positions for [`LabelIndex::value`]; empty for an unknown name.
    pub(crate) fn pairs_of(&self, name: &str) -> Range<u32> {
        self.entry(name).map_or(0..0, |entry| entry.pairs.clone())
    }

    /// Returns the value of a pair.
    pub(crate) fn value(&self, pair: u32) -> &str {
        let pair = pair as usize;
        &self.text[self.text_starts[pair] as usize..self.text_starts[pair + 1] as usize]
    }

    /// Iterates over the pairs of a row, ascending.
    pub(crate) fn pairs_of_row(&self, row: u32) -> impl Iterator<Item = u32> {
        self.row_pairs.for_row(row)
    }

    /// Returns the pair that a row has among those of one name.
    pub(crate) fn pair_of_row(&self, row: u32, of_name: &Range<u32>) -> Option<u32> {
        self.pairs_of_row(row).find(|pair| *pair >= of_name.start).filter(|pair| *pair < of_name.end)
    }

    /// Orders two rows as their label sets are ordered: pairs are numbered by name, then by value.
    pub(crate) fn compare_rows(&self, a: u32, b: u32) -> std::cmp::Ordering {
        self.row_pairs.compare(a, b)
    }

    /// Sorts rows as [`LabelIndex::compare_rows`] orders them.
    pub(crate) fn sort_rows(&self, rows: &mut [u32]) {
        self.row_pairs.sort(rows);
    }

    /// Returns the entry of a pair's name.
    pub(super) fn entry_of(&self, pair: u32) -> &NameEntry {
        &self.names[self.names.partition_point(|entry| entry.pairs.end <= pair)]
    }

    /// Returns the name of a pair.
    pub(crate) fn name_of(&self, pair: u32) -> &str {
        &self.entry_of(pair).name
    }

    /// Returns a reader of the rows' label sets.
    pub(crate) fn row_labels(&self) -> RowLabels<'_> {
        RowLabels::new(self)
    }

    /// Returns about how many bytes the index takes in memory.
    pub(crate) fn memory_bytes(&self) -> usize {
        let names: usize = self.names.iter().map(|entry| size_of::<NameEntry>() + entry.name.len()).sum();
        let starts = size_of_val(&*self.text_starts) + size_of_val(&*self.posting_starts);
        names + self.text.memory_bytes() + self.postings.len() + starts + self.row_pairs.memory_bytes()
    }
}
