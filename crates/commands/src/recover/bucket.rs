//! `norn recover bucket`: a new cluster takes over the blocks of one whose ingesters' disks are all lost.

use std::io::Write;

use cluster::ControlState;
use ingester::founding::{self, BucketState};
use model::{ShardId, TimestampMs};

use super::{from_blocks, missing};
use crate::cli::{PlaceFlags, RecoverBucketFlags};
use crate::fault::FatalError;
use crate::tools::table::{TextTable, time};
use crate::tools::{EarlyStop, open_objects};

pub(super) async fn run(flags: &RecoverBucketFlags, out: &mut dyn Write) -> Result<(), EarlyStop> {
    let place = PlaceFlags {
        objstore_dir: flags.objstore_dir.clone(),
        objstore_file: flags.objstore_file.clone(),
        ..PlaceFlags::default()
    };
    let objects =
        open_objects(&place)?.ok_or_else(|| FatalError::usage("say where the blocks are: --objstore.dir"))?;
    let state = match flags.from_blocks {
        true => from_blocks::rebuild(&objects, out).await?,
        false => manifest(&*objects).await?,
    };
    describe(&state, out)?;
    missing::check(&*objects, &state, flags, out).await?;
    if !flags.yes {
        writeln!(out, "Nothing was changed. Add --yes when every ingester's disk is permanently lost.")?;
        return Ok(());
    }
    if flags.from_blocks {
        from_blocks::store(&*objects, &state).await?;
    }
    let approved = founding::approve(&*objects, state.version).await;
    approved.map_err(|error| FatalError::failed(format!("object store: {error}")))?;
    writeln!(
        out,
        "Approved. Start the ingesters with empty data directories: they found the cluster on these blocks."
    )?;
    Ok(())
}

async fn manifest(objects: &dyn object_store::ObjectStore) -> Result<ControlState, FatalError> {
    let looked = founding::look(objects).await;
    match looked.map_err(|error| FatalError::failed(format!("object store: {error}")))? {
        BucketState::Lost { state, .. } => Ok(*state),
        BucketState::Nothing => Err(FatalError::failed(
            "the object store holds no manifest of a cluster: if it has blocks, add --from-blocks",
        )),
    }
}

/// Prints what the bucket holds, and the time from which samples are lost.
fn describe(state: &ControlState, out: &mut dyn Write) -> Result<(), EarlyStop> {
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
            lost_after(state, shard),
        ]);
    }
    table.print(out)?;
    Ok(())
}

fn lost_after(state: &ControlState, shard: ShardId) -> String {
    let ends_ms = state.catalogue.active().filter(|meta| meta.shard == shard).map(|meta| meta.range.end);
    match state.catalogue.published_until_ms(shard) {
        // A shard may have imported blocks only.
        TimestampMs::MIN => ends_ms.max().map_or_else(|| "everything".to_owned(), time),
        until_ms => time(until_ms),
    }
}
