//! `norn bucket forget`: gives up lost blocks, so that queries over their time succeed without them.

use std::io::Write;

use cluster::{ControlCommand, HistoryChange};
use model::{BlockId, TimestampMs};
use server::fatal::FatalError;

use super::EarlyStop;
use super::table::{resolution, time};
use crate::cli::ForgetFlags;
use crate::contact::ClusterContact;

pub(super) async fn run(flags: &ForgetFlags, out: &mut dyn Write) -> Result<(), EarlyStop> {
    let ids = flags.blocks.iter().map(|id| id.parse::<BlockId>().map_err(FatalError::usage));
    let ids: Vec<BlockId> = ids.collect::<Result<_, _>>()?;
    let contact = ClusterContact::from_flags(&flags.cluster)?;
    let state = contact.state().await?;
    let (change, done) = match flags.undo {
        true => (HistoryChange::UnforgetBlocks { ids: ids.clone() }, "is read again"),
        false => {
            (HistoryChange::ForgetBlocks { ids: ids.clone(), at_ms: TimestampMs::now() }, "is forgotten")
        }
    };
    contact.propose(&state, &ControlCommand::ChangeHistory { change }).await?;
    for meta in ids.iter().filter_map(|id| state.catalogue.get(*id)).map(|entry| &entry.meta) {
        writeln!(
            out,
            "{} {done}: shard {}, {}, {} to {}, {} samples",
            meta.id,
            meta.shard,
            resolution(meta.resolution_ms),
            time(meta.range.start),
            time(meta.range.end),
            meta.samples
        )?;
    }
    Ok(())
}
