//! `norn backup`: copies one version of the catalogue and its blocks to another bucket, from which a cluster can be recovered.
//!
//! 1. Pin a version, so that the cluster deletes none of its blocks meanwhile (`pin`).
//! 2. Check that the destination is empty, or a backup of the same cluster or of one that it was recovered from (`lineage`), and
//!    number the backup there (`destination`).
//! 3. Copy the objects that it lacks, checking their checksums (`copy`).
//! 4. Write the manifest. Until then the destination is the previous backup, so the command may be killed at any time.
//! 5. Remove earlier backups whose time is up.
//!
//! Nothing else is copied: the marks of a running cluster, and its logs, are no part of a backup.

mod copy;
mod destination;
mod lineage;
mod pin;

use std::io::Write;
use std::sync::Arc;

use cluster::{BlockState, ControlState};
use futures::{StreamExt, stream};
use ingester::bucket_content;
use model::{BlockId, BlockMeta, TimestampMs};
use object_store::ObjectStore;
use server::fatal::FatalError;

use crate::cli::{BackupFlags, BlockSourceFlags};
use crate::tools::inventory::{BucketInventory, needed, objects_of};
use crate::tools::table::time;
use crate::tools::{EarlyStop, open_objects, ownership, print};
use copy::CopyError;
use destination::BackupDestination;
use lineage::BackupOrigin;
use pin::PinnedState;

/// How many blocks are copied at once; each has one part of an object in memory.
const BLOCKS_AT_ONCE: usize = 8;

/// What copying the blocks of a state came to.
#[derive(Default)]
struct CopiedBlocks {
    blocks: usize,
    bytes: u64,
    /// Active blocks that the source does not have whole.
    damaged: usize,
    /// Blocks that no query reads and that the source does not have whole: the cluster may have deleted them meanwhile.
    gone: Vec<BlockId>,
}

/// Runs `norn backup`.
///
/// # Errors
/// One line: a bucket or the cluster cannot be reached, the destination holds something else, or blocks are damaged.
pub(crate) fn run(flags: &BackupFlags) -> Result<(), FatalError> {
    print(async |out| {
        let advice = "missing source bucket: give --objstore.dir or --objstore.config-file";
        let source = open_objects(&flags.source)?.ok_or_else(|| FatalError::usage(advice))?;
        let destination = BackupDestination::new(open_destination(flags)?);
        if flags.source.addresses.is_empty() {
            let state = stored_state(&*source, flags.manifest).await?;
            return back_up(&*source, &destination, state, flags, out).await;
        }
        let pinned = PinnedState::take(flags).await?;
        let done = async {
            // A drill would pass for the recovered cluster, and the destination would refuse the real one from then on.
            ownership::check(&source, pinned.state()).await?;
            back_up(&*source, &destination, pinned.state().clone(), flags, out).await
        };
        let done = done.await;
        pinned.release().await;
        done
    })
}

fn open_destination(flags: &BackupFlags) -> Result<Arc<dyn ObjectStore>, EarlyStop> {
    if let Some(dir) = &flags.to_dir {
        let failed = |error| FatalError::usage(format!("--to.dir {}: {error}", dir.display()));
        std::fs::create_dir_all(dir).map_err(failed)?;
    }
    let source = BlockSourceFlags {
        objstore_dir: flags.to_dir.clone(),
        objstore_file: flags.to_file.clone(),
        ..BlockSourceFlags::default()
    };
    Ok(open_objects(&source)?.expect("one of the two flags is required"))
}

async fn stored_state(source: &dyn ObjectStore, version: Option<u64>) -> Result<ControlState, FatalError> {
    let state = match version {
        Some(version) => bucket_content::read_manifest(source, version).await.map(Some),
        None => bucket_content::newest_manifest(source).await,
    };
    let state = state.map_err(|error| FatalError::from_error("reading the manifest", &error))?;
    state.ok_or_else(|| {
        FatalError::failed("the source has no manifest: correct --objstore.dir or --objstore.config-file")
    })
}

async fn back_up(
    source: &dyn ObjectStore,
    destination: &BackupDestination,
    mut state: ControlState,
    flags: &BackupFlags,
    out: &mut dyn Write,
) -> Result<(), EarlyStop> {
    let origin =
        if flags.source.addresses.is_empty() { BackupOrigin::Manifest } else { BackupOrigin::RunningCluster };
    let lineage = lineage::read(source, &state)
        .await
        .map_err(|error| FatalError::from_error("reading the source", &error))?;
    state.version = destination.claim(&state, &lineage, origin).await?;
    let copied = copy_blocks(source, destination.objects(), &state, out).await?;
    if copied.damaged > 0 && copied.damaged == state.catalogue.active().count() {
        return Err(FatalError::failed(
            "the source has none of the active blocks: is it the bucket of this cluster?",
        )
        .into());
    }
    Arc::make_mut(&mut state.catalogue).leave_out(&copied.gone);
    let written = bucket_content::write_manifest(destination.objects(), &state).await;
    written.map_err(|error| FatalError::from_error("writing the manifest", &error))?;
    let CopiedBlocks { blocks, bytes, damaged, .. } = copied;
    let all = needed(&state.catalogue).count();
    writeln!(out, "manifest {}: {all} blocks; copied {blocks} blocks, {bytes} bytes", state.version)?;
    writeln!(out, "The backup lacks the samples that are in no block yet: {}.", unpublished(&state))?;
    if damaged > 0 {
        let text = format!(
            "the backup lacks {damaged} damaged blocks: restore them, or exclude them with norn bucket forget"
        );
        return Err(FatalError::failed(text).into());
    }
    destination.prune(flags.keep, out).await
}

/// Says which samples may be in no block of a state.
fn unpublished(state: &ControlState) -> String {
    // Before a shard began, another one had its series.
    let ends = state.shard_ids().map(|shard| {
        let begun_ms = state.shard_map.begun_ms(shard).unwrap_or(TimestampMs::MIN);
        (state.catalogue.published_until_ms(shard).max(begun_ms), shard)
    });
    match ends.min() {
        None => "all that were written".to_owned(),
        Some((TimestampMs::MIN, shard)) => {
            format!("all that were written to shard {shard}, and the newest and the late ones of any other")
        }
        Some((until_ms, _)) => {
            format!("those from {} on, and earlier ones that arrived late", time(until_ms))
        }
    }
}

async fn copy_blocks(
    source: &dyn ObjectStore,
    destination: &dyn ObjectStore,
    state: &ControlState,
    out: &mut dyn Write,
) -> Result<CopiedBlocks, EarlyStop> {
    let inventory = &BucketInventory::from_store(destination).await?;
    let copy_block = async |meta: &BlockMeta| {
        let mut bytes = 0;
        for object in objects_of(meta).into_iter().filter(|object| inventory.error(object).is_some()) {
            copy::copy(source, destination, object).await?;
            bytes += object.size_bytes;
        }
        Ok(bytes)
    };
    let copy_block = &copy_block;
    let copies =
        stream::iter(needed(&state.catalogue)).map(|meta| async move { (meta.id, copy_block(meta).await) });
    let mut copies = copies.buffer_unordered(BLOCKS_AT_ONCE);
    let mut copied = CopiedBlocks::default();
    while let Some((id, result)) = copies.next().await {
        let is_active = state.catalogue.get(id).is_some_and(|entry| entry.state == BlockState::Active);
        match result {
            Ok(bytes) => {
                copied.blocks += usize::from(bytes > 0);
                copied.bytes += bytes;
            }
            Err(error @ CopyError::Damaged { .. }) if is_active => {
                writeln!(out, "{id}  DAMAGED: {error}")?;
                copied.damaged += 1;
            }
            Err(error @ CopyError::Damaged { .. }) => {
                writeln!(out, "{id}  skipped, not used by queries: {error}")?;
                copied.gone.push(id);
            }
            Err(error) => {
                return Err(FatalError::from_error("backup not finished; run it again", &error).into());
            }
        }
    }
    Ok(copied)
}
