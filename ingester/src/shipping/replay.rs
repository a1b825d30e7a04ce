//! Builds the first state of a recovered shard from its shipped log.
//!
//! Each founder of the group does so by itself. The control state fixes where the log ends, and apply is deterministic, so they
//! all reach the same state. Nothing is stored before the state is complete: a founder that is killed starts over.

use std::collections::BTreeSet;
use std::io;
use std::time::Instant;

use cluster::ShippedLogEnd;
use consensus::{GroupId, RaftHost, StateMachine};
use model::{NodeId, ShardId};
use tracing::info;

use super::chain::LogChain;
use super::transfer::{blocking, download};
use super::{ShippingError, encoding, list};
use crate::bucket::ClusterBucket;
use crate::shard::command::ShardCommand;
use crate::shard::machine::SharedState;

/// Stores the first state of a shard if the cluster was recovered and this node founds the group now. Returns the machine.
pub(crate) async fn seed(
    bucket: &ClusterBucket,
    host: &RaftHost,
    (shard, founders): (ShardId, &BTreeSet<NodeId>),
    mut machine: Box<dyn StateMachine>,
    shared: &SharedState,
) -> Result<Box<dyn StateMachine>, ShippingError> {
    let state = bucket.feed.state();
    let group = GroupId(shard.0);
    let seed = state.recovery.as_ref().and_then(|origin| origin.shards.get(&shard));
    let Some(seed) = seed.filter(|_| !founders.is_empty() && !host.has_log(group)) else {
        return Ok(machine);
    };
    let began = Instant::now();
    if let Some(log) = &seed.log {
        machine = replay(bucket, shard, log, machine).await?;
    }
    let index = cluster::recovery::first_index(state.recoveries());
    let end_ms = seed.published_until_ms;
    // The manifest is newer than the log: blocks have these samples, and the head only some of them.
    if shared.head.load().sealed_until_ms() < end_ms {
        let command = ShardCommand::Drop { end_ms, keep_from_ms: end_ms }.encode();
        machine = blocking(move || machine.apply(index, &command).map(|_| machine).map_err(io::Error::other))
            .await?;
    }
    let samples = shared.head.load().stats().samples;
    let machine = host.seed_group(group, machine, index, founders).await?;
    info!(%shard, samples, took = ?began.elapsed(), "shard recovered from the bucket");
    Ok(machine)
}

async fn replay(
    bucket: &ClusterBucket,
    shard: ShardId,
    log: &ShippedLogEnd,
    mut machine: Box<dyn StateMachine>,
) -> Result<Box<dyn StateMachine>, ShippingError> {
    let ClusterBucket { objects, spool_dir, .. } = bucket;
    let last_index = log.index;
    let listed = list(&**objects, &shard.to_string()).await?;
    let chain =
        LogChain::find(&listed, &log.uuid, last_index).filter(|chain| chain.end.last_index >= last_index);
    let chain = chain.ok_or(ShippingError::Incomplete(last_index))?;
    info!(%shard, objects = chain.entries.len() + 1, "replaying the shipped log");
    let directory = spool_dir.clone();
    let restore = move |file| encoding::read_snapshot(file, &mut *machine, &directory).map(|()| machine);
    let mut machine = download(&**objects, &chain.snapshot, spool_dir, restore).await?;
    let mut applied = chain.end.snapshot_index;
    for object in &chain.entries {
        let apply = move |file| {
            encoding::read_entries(file, &mut |index, command| {
                if applied < index && index <= last_index {
                    machine.apply(index, command).map_err(io::Error::other)?;
                    applied = index;
                }
                Ok(())
            })?;
            Ok((machine, applied))
        };
        (machine, applied) = download(&**objects, object, spool_dir, apply).await?;
    }
    Ok(machine)
}
