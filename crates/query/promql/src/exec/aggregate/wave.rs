//! The rows of one wave of a streamed aggregation.
//!
//! A row keeps only the steps from its first float to its last: over a long range, most series of pods that come and go cover
//! a small part of it. Rows stay in the blocks that filled them.

use std::ops::Range;

use model::Samples;
use storage::MemoryReservation;

use crate::error::QueryError;
use crate::exec::blocks::{SERIES_BLOCK, in_blocks};
use crate::exec::meter::Meter;
use crate::exec::rows::samples_bytes;
use crate::exec::vector::{ABSENT, Cells, VectorRow, cells_bytes, histogram_samples};

/// The rows of some series, in series order, without the empty ones.
pub(super) struct WaveRows {
    blocks: Vec<RowBlock>,
    /// One per row, or empty when no row has a histogram.
    pub(super) histograms: Vec<Cells>,
}

/// The floats of one series.
pub(super) struct WaveRow<'a> {
    pub(super) series: usize,
    /// The step of the first value.
    pub(super) first_step: usize,
    /// Empty when the series has histograms only.
    pub(super) values: &'a [f64],
}

#[derive(Default)]
struct RowBlock {
    /// The series of each row, and the steps that it has in `values`.
    rows: Vec<(usize, Range<usize>)>,
    values: Vec<f64>,
    histograms: Vec<Cells>,
}

impl WaveRows {
    /// Fills one row for each series of a range, in parallel blocks with one buffer each.
    pub(super) fn fill(
        series: Range<usize>,
        steps: usize,
        meter: &Meter<'_>,
        fill: impl Fn(usize, &mut Samples, &mut VectorRow) -> Result<(), QueryError> + Sync,
    ) -> Result<Self, QueryError> {
        let mut blocks = in_blocks(series.len(), SERIES_BLOCK, meter, |indexes| {
            let mut block = RowBlock::default();
            let mut buffer = Samples::default();
            let mut kept = meter.block_memory();
            let mut passing = meter.block_memory();
            let mut row = VectorRow::new(steps);
            for index in indexes.map(|index| series.start + index) {
                fill(index, &mut buffer, &mut row)?;
                passing.resize(samples_bytes(&buffer))?;
                block.take(index, &mut row, &mut kept)?;
            }
            meter.keep_block(kept);
            Ok(block)
        })?;
        let mut histograms = Vec::new();
        if blocks.iter().flat_map(|block| &block.histograms).any(Option::is_some) {
            blocks.iter_mut().for_each(|block| histograms.append(&mut block.histograms));
        }
        Ok(Self { blocks, histograms })
    }

    pub(super) fn rows(&self) -> Vec<WaveRow<'_>> {
        let mut rows = Vec::with_capacity(self.len());
        for block in &self.blocks {
            let mut rest = block.values.as_slice();
            for (series, steps) in &block.rows {
                let values = rest.split_off(..steps.len()).expect("a block holds the values of its rows");
                rows.push(WaveRow { series: *series, first_step: steps.start, values });
            }
        }
        rows
    }

    fn len(&self) -> usize {
        self.blocks.iter().map(|block| block.rows.len()).sum()
    }

    /// Returns how many samples the rows count as: each step, as in a table, and histograms by their size.
    pub(super) fn samples(&self, steps: usize) -> usize {
        let cells = self.histograms.iter().flatten().flat_map(|cells| cells.iter().flatten());
        self.len() * steps + cells.map(|histogram| histogram_samples(histogram)).sum::<usize>()
    }

    /// Returns the bytes charged for the rows.
    pub(super) fn charged_bytes(&self) -> usize {
        let floats: usize = self.blocks.iter().map(|block| block.values.capacity()).sum();
        floats * size_of::<f64>() + self.histograms.iter().map(cells_bytes).sum::<u64>() as usize
    }
}

impl RowBlock {
    /// Moves the samples of a row into the block, after their bytes are reserved; leaves the row empty.
    fn take(
        &mut self,
        series: usize,
        row: &mut VectorRow,
        memory: &mut MemoryReservation,
    ) -> Result<(), QueryError> {
        let steps = filled_steps(&row.values);
        if steps.is_empty() && row.cells.is_none() {
            return Ok(());
        }
        memory.make_room(&mut self.values, steps.len())?;
        memory.grow(cells_bytes(&row.cells))?;
        self.values.extend_from_slice(&row.values[steps.clone()]);
        row.values[steps.clone()].fill(ABSENT);
        self.histograms.push(row.cells.take());
        self.rows.push((series, steps));
        Ok(())
    }
}

/// How many steps are checked for floats at a time.
const STRIDE_STEPS: usize = 32;

/// Returns the steps from the first float to the last, widened to whole strides; none without a float.
fn filled_steps(values: &[f64]) -> Range<usize> {
    // No early exit, so that several are compared at a time.
    let is_filled = |stride: &[f64]| {
        stride.iter().fold(0, |bits, value| bits | (value.to_bits() ^ ABSENT.to_bits())) != 0
    };
    let Some(first) = values.chunks(STRIDE_STEPS).position(is_filled) else { return 0..0 };
    let last = values.chunks(STRIDE_STEPS).rposition(is_filled).unwrap_or(first);
    first * STRIDE_STEPS..values.len().min((last + 1) * STRIDE_STEPS)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_strides_at_the_ends_are_left_out() {
        let cases: [(&[usize], Range<usize>); 5] =
            [(&[], 0..0), (&[0], 0..32), (&[31, 32], 0..64), (&[99], 96..100), (&[40, 97], 32..100)];
        for (floats, expected) in cases {
            let mut values = [ABSENT; 100];
            floats.iter().for_each(|step| values[*step] = f64::NAN);
            assert_eq!(filled_steps(&values), expected, "{floats:?}");
        }
    }
}
