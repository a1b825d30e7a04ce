//! `norn recover bucket`: a new cluster takes over the blocks and shipped logs of one whose ingesters' disks are all lost.

use std::io::Write;

use cluster::ControlState;
use ingester::bootstrap::{self, BucketState};
use ingester::bucket::owner::BucketOwner;
use ingester::shipping::{self, ShippedLogs};
use model::{ShardId, TimestampMs};
use object_store::ObjectStore;
use server::fatal::FatalError;

use super::{from_blocks, missing};
use crate::cli::{BlockSourceFlags, RecoverBucketFlags};
use crate::tools::table::{TextTable, time};
use crate::tools::{EarlyStop, open_objects};

pub(super) async fn run(flags: &RecoverBucketFlags, out: &mut dyn Write) -> Result<(), EarlyStop> {
    let source = BlockSourceFlags {
        objstore_dir: flags.objstore_dir.clone(),
        objstore_file: flags.objstore_file.clone(),
        ..BlockSourceFlags::default()
    };
    let objects = open_objects(&source)?
        .ok_or_else(|| FatalError::usage("missing object store: give --objstore.dir"))?;
    if flags.keep_disks {
        return keep_disks(flags, &*objects, out).await;
    }
    let state = match flags.from_blocks {
        true => from_blocks::rebuild(&objects, out).await?,
        false => manifest(&*objects).await?,
    };
    let mut shipped = shipping::survey(&*objects, &state).await.map_err(store_error)?;
    if let Some(shard) = shipped.ahead.first() {
        let text = format!(
            "manifest {} is older than the shipped log of shard {shard}, and lacks its last blocks: restore the later manifests, \
             or use --from-blocks",
            state.version
        );
        return Err(FatalError::failed(text).into());
    }
    let owner = BucketOwner::read_with_heartbeat(&*objects).await.map_err(store_error)?;
    let is_copy = owner.is_some_and(|owner| correct_times_of_copies(&mut shipped, &owner));
    describe(&state, &shipped, out)?;
    if is_copy {
        writeln!(
            out,
            "The objects are newer than the cluster's last heartbeat, so they are copies. The times above are that heartbeat's; \
             the last shipment may be earlier."
        )?;
    }
    missing::check(&*objects, &state, flags, out).await?;
    if !flags.yes {
        writeln!(out, "Nothing was changed. Add --yes when every ingester's disk is permanently lost.")?;
        return Ok(());
    }
    announce_wait(&*objects, out).await?;
    let approved = bootstrap::approve(&*objects, state.version).await;
    approved.map_err(|error| FatalError::failed(error.to_string()))?;
    // Only now is the owner known to be dead.
    if flags.from_blocks {
        from_blocks::store(&*objects, &state).await?;
    }
    writeln!(
        out,
        "Approved. Start the ingesters with empty data directories: they restore the cluster from this bucket."
    )?;
    Ok(())
}

async fn manifest(objects: &dyn ObjectStore) -> Result<ControlState, FatalError> {
    let looked = bootstrap::look(objects).await;
    match looked.map_err(store_error)? {
        BucketState::Lost { state, .. } => Ok(*state),
        BucketState::Nothing => Err(FatalError::failed(
            "the object store holds no manifest of a cluster: if it has blocks, add --from-blocks",
        )),
    }
}

/// Lets a cluster go on with disks that are older than the bucket, or whose bucket another one took.
async fn keep_disks(
    flags: &RecoverBucketFlags,
    objects: &dyn ObjectStore,
    out: &mut dyn Write,
) -> Result<(), EarlyStop> {
    if !flags.yes {
        writeln!(
            out,
            "Nothing was changed. With --yes, blocks and samples unknown to the ingesters' disks are discarded."
        )?;
        return Ok(());
    }
    announce_wait(objects, out).await?;
    let prefix = bootstrap::release(objects).await.map_err(|error| FatalError::failed(error.to_string()))?;
    writeln!(
        out,
        "Manifests and shipped logs were moved to {prefix}/. Start the ingesters: they take ownership of the bucket."
    )?;
    Ok(())
}

async fn announce_wait(objects: &dyn ObjectStore, out: &mut dyn Write) -> Result<(), EarlyStop> {
    let owner = BucketOwner::read_with_heartbeat(objects).await.map_err(store_error)?;
    let seconds = owner.map_or(0, |owner| owner.heartbeat_timeout(TimestampMs::now()).as_secs());
    if seconds > 0 {
        writeln!(out, "Waiting for {seconds} s without a heartbeat of the cluster that owns the bucket.")?;
        out.flush()?;
    }
    Ok(())
}

fn store_error(error: object_store::Error) -> FatalError {
    FatalError::failed(format!("object store: {error}"))
}

/// Replaces the times at which the owner cannot have shipped any more by that of its last heartbeat; returns whether there were any.
///
/// The time of a shipment is that of its object, which a copy changes. A heartbeat has its time in its content.
fn correct_times_of_copies(shipped: &mut ShippedLogs, owner: &BucketOwner) -> bool {
    let timeout_ms = owner.heartbeat_timeout(owner.heartbeat_ms).as_millis() as i64;
    let mut is_copy = false;
    for at_ms in shipped.shards_at_ms.values_mut().chain(&mut shipped.alerts_at_ms) {
        if at_ms.ms_since(owner.heartbeat_ms) > timeout_ms {
            *at_ms = owner.heartbeat_ms;
            is_copy = true;
        }
    }
    is_copy
}

/// Prints what the bucket holds, and the time from which samples are lost.
fn describe(state: &ControlState, shipped: &ShippedLogs, out: &mut dyn Write) -> Result<(), EarlyStop> {
    let name = state.settings.as_ref().map_or("", |settings| settings.name.as_str());
    let catalogue = &state.catalogue;
    writeln!(out, "cluster {name:?}, control state version {}", state.version)?;
    let mut table = TextTable::new(&["SHARD", "BLOCKS", "SAMPLES", "BYTES", "LOST AFTER"]);
    for shard in state.shard_ids() {
        let of_shard = || catalogue.active().filter(move |meta| meta.shard == shard);
        let bytes =
            of_shard().map(|meta| meta.series_object.size_bytes + meta.chunks_object.size_bytes).sum::<u64>();
        table.row([
            shard.to_string(),
            of_shard().count().to_string(),
            of_shard().map(|meta| meta.samples).sum::<u64>().to_string(),
            bytes.to_string(),
            lost_after(state, shipped, shard),
        ]);
    }
    table.print(out)?;
    if state.shard_ids().any(|shard| !shipped.shards_at_ms.contains_key(&shard)) {
        writeln!(out, "Shards without a shipped log also lose the late samples that were in no block yet.")?;
    }
    match shipped.alerts_at_ms {
        Some(at_ms) => writeln!(out, "Silences and alert states were last shipped at {}.", time(at_ms))?,
        None => writeln!(out, "Silences and alert states were not shipped, and are lost.")?,
    }
    Ok(())
}

fn lost_after(state: &ControlState, shipped: &ShippedLogs, shard: ShardId) -> String {
    let shipped_ms = shipped.shards_at_ms.get(&shard).copied().unwrap_or(TimestampMs::MIN);
    let ends_ms = state.catalogue.active().filter(|meta| meta.shard == shard).map(|meta| meta.range.end);
    match state.catalogue.published_until_ms(shard).max(shipped_ms) {
        // A shard may have imported blocks only.
        TimestampMs::MIN => ends_ms.max().map_or_else(|| "everything".to_owned(), time),
        until_ms => time(until_ms),
    }
}
