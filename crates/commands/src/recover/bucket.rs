//! `norn recover bucket`: a new cluster takes over the blocks of one whose ingesters' disks are all lost.

use std::io::Write;

use cluster::ControlState;
use ingester::founding::{self, BucketState};
use model::{ShardId, TimestampMs};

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
    let looked = founding::look(&*objects).await;
    let found = looked.map_err(|error| FatalError::failed(format!("object store: {error}")))?;
    let BucketState::Lost { state, .. } = found else {
        return Err(FatalError::failed(
            "the object store holds no manifest of a cluster: there is nothing to recover",
        )
        .into());
    };
    describe(&state, out)?;
    if !flags.yes {
        writeln!(out, "Nothing was changed. Add --yes when every ingester's disk is permanently lost.")?;
        return Ok(());
    }
    let approved = founding::approve(&*objects, state.version).await;
    approved.map_err(|error| FatalError::failed(format!("object store: {error}")))?;
    writeln!(
        out,
        "Approved. Start the ingesters with empty data directories: they found the cluster on these blocks."
    )?;
    Ok(())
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
    match state.catalogue.published_until_ms(shard) {
        TimestampMs::MIN => "everything".to_owned(),
        until_ms => time(until_ms),
    }
}
