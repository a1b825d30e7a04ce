//! `norn recover bucket --from-blocks`: rebuilds the control state from the blocks' own metadata and labels.

use std::collections::BTreeSet;
use std::io::Write;
use std::sync::Arc;

use block::{BlockError, BlockReader, NoDeletions, ObjectStoreReader};
use cluster::{ControlState, SurveyedBlock};
use futures::{StreamExt, stream};
use ingester::bucket_content;
use model::{BlockId, HashSlot, TimeRange, TimestampMs};
use object_store::path::Path;
use object_store::{ObjectStore, ObjectStoreExt};
use server::fatal::FatalError;

use crate::tools::EarlyStop;
use crate::tools::inventory::BucketInventory;

/// How many blocks are open at once; each holds its index and its labels in memory.
const BLOCKS_AT_ONCE: usize = 4;

/// Returns a state with all readable blocks and a version after every manifest's. Prints what it leaves out; writes nothing.
pub(super) async fn rebuild(
    objects: &Arc<dyn ObjectStore>,
    out: &mut dyn Write,
) -> Result<ControlState, EarlyStop> {
    let manifests = bucket_content::manifests(&**objects).await;
    let manifests = manifests.map_err(|error| FatalError::from_error("listing manifests", &error))?;
    let inventory = BucketInventory::from_store(&**objects).await?;
    let ids: BTreeSet<BlockId> =
        inventory.keys().filter_map(|key| key.rsplit('/').nth(1)?.parse().ok()).collect();
    let surveys = stream::iter(ids).map(|id| async move { (id, survey(objects, id).await) });
    let mut surveys = surveys.buffered(BLOCKS_AT_ONCE);
    let mut blocks = Vec::new();
    while let Some((id, surveyed)) = surveys.next().await {
        match surveyed {
            Ok(block) => blocks.push(block),
            Err(error) if error.damage().is_some() => {
                writeln!(out, "{id}  LEFT OUT: {}", service::chain(&error))?
            }
            Err(error) => return Err(error.into()),
        }
    }
    let version = manifests.last().map_or(0, |(version, _)| *version) + 1;
    let state = ControlState::from_blocks(&blocks, version, TimestampMs::now());
    let state =
        state.map_err(|reason| FatalError::failed(format!("cannot rebuild from this bucket: {reason}")))?;
    writeln!(out, "Rebuilt from {} blocks. Deleted samples that are still in them come back.", blocks.len())?;
    Ok(state)
}

/// Stores a rebuilt state as the newest manifest.
pub(super) async fn store(objects: &dyn ObjectStore, state: &ControlState) -> Result<(), FatalError> {
    bucket_content::write_manifest(objects, state)
        .await
        .map_err(|error| FatalError::from_error("writing the manifest", &error))
}

async fn survey(objects: &Arc<dyn ObjectStore>, id: BlockId) -> Result<SurveyedBlock, BlockError> {
    let (series, chunks) = block::object_keys(id);
    let size_bytes = match objects.head(&Path::from(series.as_str())).await {
        Ok(object) => object.size,
        Err(object_store::Error::NotFound { .. }) => return Err(BlockError::NotFound { object: series }),
        Err(source) => return Err(BlockError::Store { operation: "reading", object: series, source }),
    };
    let reader = Arc::new(ObjectStoreReader::new(Arc::clone(objects)));
    let mut meta = block::describe(&*reader, &series, &chunks, size_bytes).await?;
    block::sum_up(&*reader, &mut meta).await?;
    let labels =
        BlockReader::open(reader, meta.clone()).await?.series(&[], &TimeRange::ALL, None, &NoDeletions)?;
    let slots: BTreeSet<HashSlot> =
        labels.iter().map(|labels| HashSlot::from_hash(labels.stable_hash())).collect();
    Ok(SurveyedBlock { meta, slots: slots.first().zip(slots.last()).map(|(first, last)| *first..=*last) })
}
