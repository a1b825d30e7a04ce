//! Takes over a block that an earlier leader has uploaded, but not published.
//!
//! Every replica writes the same `chunks.parquet` for a window. Their `series.parquet` may differ: it has the metadata of metrics as
//! the head knew it at the time, and its encoding depends on the release. Any of them is right.

use std::path::PathBuf;
use std::sync::Arc;

use model::BlockMeta;
use object_store::{ObjectStore, ObjectStoreExt, path::Path};

use crate::{BlockError, BlockReader, ObjectStoreReader, describe, sum_up};

/// Returns the catalogue entry of the stored block with the name of `built`, once its upload has found `chunks.parquet` equal byte by byte.
/// The checksum of that file cannot show this, since its values end in checksums of their own.
///
/// # Errors
/// [`BlockError::Conflict`] when the stored `series.parquet` describes another block, and `Corrupt` when it cannot be opened.
pub async fn adopt(
    store: Arc<dyn ObjectStore>,
    built: BlockMeta,
    spool_dir: PathBuf,
) -> Result<BlockMeta, BlockError> {
    let key = built.series_object.key.clone();
    let object = store.head(&Path::from(key.as_str())).await;
    let object = object.map_err(|error| BlockError::store("comparing", &key, error))?;
    let reader = Arc::new(ObjectStoreReader::with_spool(store, spool_dir));
    let mut stored = describe(&*reader, &key, &built.chunks_object.key, object.size).await?;
    if stored != (BlockMeta { series_object: stored.series_object.clone(), ..built }) {
        return Err(BlockError::Conflict { object: key, reason: "it describes another block".to_owned() });
    }
    sum_up(&*reader, &mut stored).await?;
    // The heads drop their samples once the block is published, so it must be readable.
    BlockReader::open(reader, stored.clone()).await?;
    Ok(stored)
}
