//! Maps each row of the output to its rows in the inputs. In memory: labels of all series as numbers
//! ([`LabelTable`]), and four bytes per input row.

use hashbrown::HashTable;
use model::ids::hash_within_shard;
use model::{LabelSet, SortRange, TimeRange};

use super::SplitLimits;
use crate::erase::BlockDeletions;
use crate::error::BlockError;
use crate::order::{LabelTable, LabelTableBuilder};
use crate::reader::BlockReader;
use crate::spool::BlockSpool;

/// Stands for the series of an input's row that the output does not get.
const LEFT_OUT: u32 = u32::MAX;

/// A row of an input.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct SourceRow {
    /// The position of the input block.
    pub(super) input: u16,
    /// The row within that block.
    pub(super) row: u32,
}

/// The series of the output.
pub(super) struct OutputRows {
    /// Labels of all, in the order of their first appearance.
    pub(super) table: LabelTable,
    /// The position of each row's series in `table`.
    pub(super) order: Vec<u32>,
    /// The kind bits of each series of `table`: the union over all inputs.
    pub(super) kinds: Vec<u8>,
    /// Names of labels, as they sort the rows.
    pub(super) sort_names: Vec<String>,
}

/// The source rows of each row of the output. Rows of all inputs are numbered through, input after input.
pub(super) struct RowSources {
    /// The number of each input's first row.
    firsts: Vec<u32>,
    sources: Vec<u32>,
    /// Where the sources of each row end.
    ends: Vec<u32>,
}

/// Joins the rows of inputs by their labels, one input after the other. Together they have less than 2^32 rows.
pub(super) struct RowJoiner {
    /// Positions in `table`, by the hash of the labels.
    numbers: HashTable<u32>,
    table: LabelTableBuilder,
    kinds: Vec<u8>,
    hashes: Vec<u64>,
    /// For each input, the position of each row's series in `table`, or [`LEFT_OUT`].
    series_of_rows: Vec<Vec<u32>>,
}

impl RowJoiner {
    /// Creates a joiner for inputs that have this many rows together.
    pub(super) fn new(rows: u32, spool: BlockSpool) -> Self {
        // Lists that grow leave their earlier copies resident for some seconds. Unused room is never touched.
        let series_max = u64::from(rows).min(SplitLimits::DEFAULT.series) as usize;
        let mut table = LabelTableBuilder::new(spool);
        table.reserve(series_max);
        Self {
            numbers: HashTable::new(),
            table,
            kinds: Vec::with_capacity(series_max),
            hashes: Vec::with_capacity(series_max),
            series_of_rows: Vec::new(),
        }
    }

    /// Adds the rows of the next input that are within a range of series, without rows whose samples are all
    /// erased. CPU-bound, linear in the number of labels of all rows.
    ///
    /// # Errors
    /// Kind `Corrupt` when the input's index is damaged; [`BlockError::Encode`] when the spool cannot be written.
    pub(super) fn add(
        &mut self,
        reader: &BlockReader,
        part: &SortRange,
        erase: &dyn BlockDeletions,
    ) -> Result<(), BlockError> {
        let file = reader.series_file();
        let mut series_of_rows = vec![LEFT_OUT; file.rows() as usize];
        let mut labels_of = reader.opened().row_labels();
        for (row, series) in series_of_rows.iter_mut().enumerate() {
            let labels = labels_of(row as u32)?;
            let hash = labels.stable_hash();
            if !part.contains(labels.metric_name(), || hash) {
                continue;
            }
            let held = TimeRange::new(file.first_ms[row], file.last_ms[row]);
            if !erase.is_nothing() && erase.erased(reader.meta().id, &labels).covers(&held) {
                continue;
            }
            *series = self.number(&labels, hash_within_shard(hash))?;
            self.kinds[*series as usize] |= file.kinds[row];
        }
        self.series_of_rows.push(series_of_rows);
        Ok(())
    }

    /// Returns the position of a series in the table, to which it is added if it is new.
    fn number(&mut self, labels: &LabelSet, hash: u64) -> Result<u32, BlockError> {
        let is_same = |number: &u32| self.table.are_labels_of(*number as usize, labels);
        if let Some(number) = self.numbers.find(hash, is_same) {
            return Ok(*number);
        }
        let number = self.kinds.len() as u32;
        self.table.push(labels)?;
        self.kinds.push(0);
        self.hashes.push(hash);
        self.numbers.insert_unique(hash, number, |number| self.hashes[*number as usize]);
        Ok(number)
    }

    /// Sorts the series into the order of a block. CPU-bound.
    pub(super) fn finish(self) -> (OutputRows, RowSources) {
        let Self { numbers, table, kinds, hashes, series_of_rows } = self;
        drop((numbers, hashes));
        let mut table = table.finish();
        let sort_labels = table.sort_labels();
        let (order, _) = table.rows(&sort_labels);
        let sort_names = sort_labels.iter().map(|name| table.names[*name as usize].to_string()).collect();
        let sources = RowSources::invert(&series_of_rows, &order);
        (OutputRows { table, order, kinds, sort_names }, sources)
    }
}

impl RowSources {
    /// Groups the inputs' rows by their series, with a counting sort: it needs no second copy of them.
    fn invert(series_of_rows: &[Vec<u32>], order: &[u32]) -> Self {
        let joined = || series_of_rows.iter().flatten().zip(0..).filter(|(series, _)| **series != LEFT_OUT);
        // For each series: first how many sources it has, then where its next one goes.
        let mut next = vec![0u32; order.len()];
        joined().for_each(|(series, _)| next[*series as usize] += 1);
        let mut ends = Vec::with_capacity(order.len());
        let mut end = 0;
        for series in order {
            let count = std::mem::replace(&mut next[*series as usize], end);
            end += count;
            ends.push(end);
        }
        let mut sources = vec![0; end as usize];
        for (series, source) in joined() {
            sources[next[*series as usize] as usize] = source;
            next[*series as usize] += 1;
        }
        let mut firsts = vec![0];
        for rows in series_of_rows {
            firsts.push(firsts[firsts.len() - 1] + rows.len() as u32);
        }
        firsts.pop();
        Self { firsts, sources, ends }
    }

    /// Returns how many rows the output has.
    pub(super) fn len(&self) -> usize {
        self.ends.len()
    }

    /// Returns the source rows of one row, by input.
    pub(super) fn for_row(&self, row: usize) -> impl Iterator<Item = SourceRow> {
        let start = row.checked_sub(1).map_or(0, |before| self.ends[before]);
        self.sources[start as usize..self.ends[row] as usize].iter().map(|source| {
            let input = self.firsts.partition_point(|first| first <= source) - 1;
            SourceRow { input: input as u16, row: source - self.firsts[input] }
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rows_find_their_sources_past_empty_inputs_and_rows_that_are_left_out() {
        let series_of_rows = [vec![], vec![0, LEFT_OUT, 1], vec![], vec![2, 0], vec![]];
        let sources = RowSources::invert(&series_of_rows, &[2, 0, 1]);
        let of_row = |row| sources.for_row(row).map(|source| (source.input, source.row)).collect();
        let found: Vec<Vec<(u16, u32)>> = (0..sources.len()).map(of_row).collect();
        assert_eq!(found, [vec![(3, 0)], vec![(1, 0), (3, 1)], vec![(1, 2)]]);
    }
}
