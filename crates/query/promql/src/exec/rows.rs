//! Tables that are filled row by row, in parallel: rows without a sample are left out.

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use model::{FloatHistogram, TimestampMs};
use storage::Samples;

use super::blocks::{count_block_rows, in_blocks};
use super::meter::{BlockMemory, Meter};
use super::vector::{SeriesMeta, VectorRow, VectorRows};
use crate::error::QueryError;
use crate::value;

/// Builds a vector of up to `count` rows. `fill` gets a row's index and a buffer for samples.
pub(super) fn vector_of_rows(
    count: usize,
    steps: usize,
    meter: &Meter<'_>,
    meta: impl Fn(usize) -> SeriesMeta,
    fill: impl Fn(usize, &mut Samples) -> Result<VectorRow, QueryError> + Sync,
) -> Result<VectorRows, QueryError> {
    let FilledRows { indexes, rows } = FilledRows::fill(0..count, steps, meter, fill)?;
    Ok(VectorRows { series: indexes.into_iter().map(meta).collect(), steps, rows })
}

/// Rows that are not empty, and the indexes they were filled for.
#[derive(Default)]
pub(super) struct FilledRows {
    pub(super) indexes: Vec<usize>,
    pub(super) rows: Vec<VectorRow>,
}

impl FilledRows {
    /// Fills one row for each index, in parallel blocks with one buffer each. Charges the size of each row.
    pub(super) fn fill(
        indexes: Range<usize>,
        steps: usize,
        meter: &Meter<'_>,
        fill: impl Fn(usize, &mut Samples) -> Result<VectorRow, QueryError> + Sync,
    ) -> Result<Self, QueryError> {
        let cells = AtomicUsize::new(0);
        let parts = in_blocks(indexes.len(), count_block_rows(steps), meter, |block| {
            let mut part =
                Self { indexes: Vec::with_capacity(block.len()), rows: Vec::with_capacity(block.len()) };
            let mut buffer = Samples::default();
            let mut kept = BlockMemory::new(meter);
            let mut passing = meter.block_memory();
            for index in block.clone().map(|index| indexes.start + index) {
                let mut row = fill(index, &mut buffer)?;
                passing.resize(samples_bytes(&buffer))?;
                row.trim();
                if !row.is_empty() {
                    kept.grow(row.size_bytes())?;
                    part.indexes.push(index);
                    part.rows.push(row);
                }
            }
            kept.keep();
            let more: usize = part.rows.iter().map(|row| row.steps().len()).sum();
            meter.check_cells(cells.fetch_add(more, Ordering::Relaxed) + more)?;
            Ok(part)
        })?;
        let mut parts = parts.into_iter();
        let mut all = parts.next().unwrap_or_default();
        let rest = parts.as_slice().iter().map(|part| part.rows.len()).sum();
        all.indexes.reserve_exact(rest);
        all.rows.reserve_exact(rest);
        for part in parts {
            all.indexes.extend(part.indexes);
            all.rows.extend(part.rows);
        }
        Ok(all)
    }
}

/// Returns the size of decoded samples in bytes.
fn samples_bytes(samples: &Samples) -> u64 {
    let columns =
        samples.timestamps.capacity() + samples.floats.capacity() + samples.start_timestamps.capacity();
    let entries = samples.histograms.capacity() * size_of::<(u32, Arc<FloatHistogram>)>();
    let histograms: usize =
        samples.histograms.iter().map(|(_, histogram)| value::unshared_bytes(histogram)).sum();
    (columns * size_of::<TimestampMs>() + entries + histograms) as u64
}
