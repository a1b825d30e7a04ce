//! Tables that are filled row by row, in parallel: rows without a sample are left out.

use std::sync::Arc;

use model::{FloatHistogram, TimestampMs};
use storage::{MemoryReservation, Samples};

use super::blocks::{SERIES_BLOCK, in_blocks};
use super::meter::Meter;
use super::vector::{Cells, SeriesMeta, VectorRow, VectorRows, cells_bytes};
use crate::error::QueryError;
use crate::value;

/// Builds a vector of up to `count` rows. `fill` gets a row's index, a buffer for samples, and the empty row.
pub(super) fn vector_of_rows(
    count: usize,
    steps: usize,
    meter: &Meter<'_>,
    meta: impl Fn(usize) -> SeriesMeta,
    fill: impl Fn(usize, &mut Samples, &mut VectorRow) -> Result<(), QueryError> + Sync,
) -> Result<VectorRows, QueryError> {
    meter.check_cells(count, steps)?;
    let filled = FilledRows::fill(count, steps, meter, fill)?;
    let series = filled.indexes.into_iter().map(|index| meta(index as usize)).collect();
    Ok(VectorRows { series, steps, values: filled.values, histograms: filled.histograms })
}

/// Rows that are not empty, and the indexes they were filled for.
#[derive(Default)]
struct FilledRows {
    indexes: Vec<u32>,
    values: Vec<f64>,
    /// One per row, or empty when no row has a histogram.
    histograms: Vec<Cells>,
}

impl FilledRows {
    /// Fills one row for each index below `count`, in parallel blocks with one buffer each.
    fn fill(
        count: usize,
        steps: usize,
        meter: &Meter<'_>,
        fill: impl Fn(usize, &mut Samples, &mut VectorRow) -> Result<(), QueryError> + Sync,
    ) -> Result<Self, QueryError> {
        let parts = in_blocks(count, SERIES_BLOCK, meter, |block| {
            let mut part = Self { indexes: Vec::with_capacity(block.len()), ..Self::default() };
            let mut buffer = Samples::default();
            let mut kept = meter.block_memory();
            let mut passing = meter.block_memory();
            let mut row = VectorRow::new(steps);
            for index in block {
                row.clear();
                fill(index, &mut buffer, &mut row)?;
                passing.resize(samples_bytes(&buffer))?;
                part.push(index, &mut row, &mut kept)?;
            }
            meter.keep_block(kept);
            Ok(part)
        })?;
        let mut parts = parts.into_iter();
        let mut all = parts.next().unwrap_or_default();
        let rest = parts.as_slice().iter().map(|part| part.values.len()).sum::<usize>();
        meter.charge(rest * size_of::<f64>())?;
        all.values.reserve_exact(rest);
        for part in parts {
            let freed = part.values.capacity() * size_of::<f64>();
            all.append(part);
            meter.give_back(freed);
        }
        Ok(all)
    }

    /// Appends a row, unless it is empty, after its bytes are reserved.
    fn push(
        &mut self,
        index: usize,
        row: &mut VectorRow,
        memory: &mut MemoryReservation,
    ) -> Result<(), QueryError> {
        if row.is_empty() {
            return Ok(());
        }
        memory.make_room(&mut self.values, row.values.len())?;
        let cells = row.cells.take();
        memory.grow(cells_bytes(&cells))?;
        if cells.is_some() || !self.histograms.is_empty() {
            self.histograms.resize(self.indexes.len(), None);
            self.histograms.push(cells);
        }
        self.indexes.push(index as u32);
        self.values.extend_from_slice(&row.values);
        Ok(())
    }

    fn append(&mut self, other: Self) {
        let any = !self.histograms.is_empty() || !other.histograms.is_empty();
        if any {
            self.histograms.resize(self.indexes.len(), None);
            self.histograms.extend(other.histograms);
        }
        self.indexes.extend(other.indexes);
        self.values.extend(other.values);
        if any {
            self.histograms.resize(self.indexes.len(), None);
        }
    }
}

/// Returns the size of decoded samples in bytes.
pub(super) fn samples_bytes(samples: &Samples) -> u64 {
    let columns =
        samples.timestamps.capacity() + samples.floats.capacity() + samples.start_timestamps.capacity();
    let entries = samples.histograms.capacity() * size_of::<(u32, Arc<FloatHistogram>)>();
    let histograms: usize =
        samples.histograms.iter().map(|(_, histogram)| value::unshared_bytes(histogram)).sum();
    (columns * size_of::<TimestampMs>() + entries + histograms) as u64
}
