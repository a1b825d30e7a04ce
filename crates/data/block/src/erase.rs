//! Samples that were deleted after a block was cut, which merges and listings leave out.

use std::sync::Arc;

use model::{BlockId, LabelSet, TimeRanges};

use crate::blocking::on_blocking_thread;
use crate::error::BlockError;
use crate::location::ObjectLocation;
use crate::reader::{BlockReader, BlockSeries};

/// Reports which samples of a block were deleted. The block does not know the selectors behind the deletions.
pub trait BlockDeletions: Send + Sync {
    /// Returns at which times samples of a series are deleted from a block.
    fn erased(&self, block: BlockId, labels: &LabelSet) -> TimeRanges;

    /// Returns whether nothing is deleted at all, so that series need not be checked.
    fn is_nothing(&self) -> bool;
}

/// Reports no deletions for any block.
#[derive(Clone, Copy, Debug, Default)]
pub struct NoDeletions;

impl BlockDeletions for NoDeletions {
    fn erased(&self, _block: BlockId, _labels: &LabelSet) -> TimeRanges {
        TimeRanges::default()
    }

    fn is_nothing(&self) -> bool {
        true
    }
}

impl BlockReader {
    /// Leaves erased samples out of selected series; a series with no samples left is dropped. Cancel-safe.
    ///
    /// # Errors
    /// Kind `Corrupt` with the series when a chunk that must be decoded is damaged.
    pub async fn leave_out(
        &self,
        mut series: Vec<BlockSeries>,
        erase: Arc<dyn BlockDeletions>,
    ) -> Result<Vec<BlockSeries>, BlockError> {
        if series.is_empty() || erase.is_nothing() {
            return Ok(series);
        }
        let block = self.meta().id;
        let object = self.meta().chunks_object.key.clone();
        let leave_out = move || {
            for BlockSeries { labels, chunks } in &mut series {
                let erased = erase.erased(block, labels);
                let left = chunk::without(std::mem::take(chunks), &erased);
                *chunks = left.map_err(|e| {
                    BlockError::corrupt(&object, ObjectLocation::Series(labels.to_string()), e)
                })?;
            }
            series.retain(|series| !series.chunks.is_empty());
            Ok(series)
        };
        on_blocking_thread(&self.meta().chunks_object.key, leave_out).await
    }
}
