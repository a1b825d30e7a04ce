//! The blocks that a merge takes. It opens them itself, so that it need not hold all their indexes at once.

use std::sync::Arc;

use async_trait::async_trait;
use model::BlockMeta;

use crate::error::BlockError;
use crate::range::RangeReader;
use crate::reader::BlockReader;

/// A block to be merged or downsampled.
#[async_trait]
pub trait MergeInput: Send {
    /// Returns the block's entry in the catalogue.
    fn meta(&self) -> &BlockMeta;

    /// Opens the block, unless it is open.
    ///
    /// # Errors
    /// Fails like [`BlockReader::open`].
    async fn into_reader(self) -> Result<BlockReader, BlockError>;
}

/// A block that is not opened yet.
#[derive(Clone)]
pub struct StoredBlock {
    /// Where its bytes come from.
    pub reader: Arc<dyn RangeReader>,
    /// The block's catalogue entry.
    pub meta: BlockMeta,
}

#[async_trait]
impl MergeInput for StoredBlock {
    fn meta(&self) -> &BlockMeta {
        &self.meta
    }

    async fn into_reader(self) -> Result<BlockReader, BlockError> {
        BlockReader::open(self.reader, self.meta).await
    }
}

#[async_trait]
impl MergeInput for BlockReader {
    fn meta(&self) -> &BlockMeta {
        BlockReader::meta(self)
    }

    async fn into_reader(self) -> Result<BlockReader, BlockError> {
        Ok(self)
    }
}
