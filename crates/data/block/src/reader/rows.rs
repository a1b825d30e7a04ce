//! Reads chosen rows of a raw block a few at a time, for callers that cannot hold all their samples.

use std::sync::Arc;

use model::{IntervalAggregate, TimeRange};

use super::open_block::fetches;
use super::{BlockReader, BlockSeries, by_row};
use crate::blocking::on_blocking_thread;
use crate::error::BlockError;
use crate::layout::ColumnContent;

impl BlockReader {
    /// Returns the hashes and rows of the wanted series that reach into a range, by row. CPU-bound: it looks at all series.
    ///
    /// # Errors
    /// Kind `Corrupt` when the index is damaged.
    pub fn find_rows(
        &self,
        range: TimeRange,
        is_wanted: &dyn Fn(u64) -> bool,
    ) -> Result<Vec<(u64, u32)>, BlockError> {
        let mut labels_of = self.block.row_labels();
        let mut rows = Vec::new();
        for row in self.block.rows_of_any(&[], &range)? {
            let hash = labels_of(row)?.stable_hash();
            if is_wanted(hash) {
                rows.push((hash, row));
            }
        }
        Ok(rows)
    }

    /// Returns the series of some rows, with their chunks that overlap a range. Cancel-safe.
    ///
    /// # Errors
    /// Kind `Corrupt` with column and rows; the errors of [`crate::RangeReader::read`].
    pub async fn read_rows(&self, rows: &[u32], range: TimeRange) -> Result<Vec<BlockSeries>, BlockError> {
        let rows: roaring::RoaringBitmap = rows.iter().copied().collect();
        let mut parts = Vec::new();
        for fetch in fetches(self.block.pages.pages_of(&rows, ColumnContent::for_resolution(0), &range)) {
            parts.push(self.pages.fetch(fetch, range, None).await?);
        }
        let block = Arc::clone(&self.block);
        on_blocking_thread(&self.block.meta.chunks_object.key, move || {
            let mut labels_of = block.row_labels();
            let mut series = Vec::new();
            for (row, columns) in by_row(parts) {
                let chunks = block.chunks_of(row, columns, IntervalAggregate::default())?;
                series.push(BlockSeries { labels: labels_of(row)?, chunks });
            }
            Ok(series)
        })
        .await
    }
}
