//! Builds the first state of a recovered shard from its shipped log, and the HA pairs that go with the recovered samples.
//!
//! Each first voter of the group does so by itself. The control state fixes where the log ends, and apply is deterministic, so they
//! all reach the same state. Nothing is stored before the state is complete: a first voter that is killed starts over.

use std::collections::BTreeSet;
use std::io;
use std::time::Instant;

use cluster::{ControlState, ShippedLogEnd};
use consensus::{GroupId, RaftHost, StateMachine};
use model::{NodeId, ShardId, TimestampMs};
use tracing::{info, warn};

use super::chain::LogChain;
use super::transfer::{blocking, download};
use super::{ShippedLogs, ShippingError, encoding, list};
use crate::bucket::ClusterBucket;
use crate::bucket::ha_spans::{self, HaPairs};
use crate::shard::command::ShardCommand;
use crate::shard::machine::SharedState;

/// Stores the first state of a shard if the cluster was recovered and this node bootstraps the group now. Returns the machine.
pub(crate) async fn seed(
    bucket: &ClusterBucket,
    host: &RaftHost,
    (shard, first_voters): (ShardId, &BTreeSet<NodeId>),
    mut machine: Box<dyn StateMachine>,
    shared: &SharedState,
) -> Result<Box<dyn StateMachine>, ShippingError> {
    let state = bucket.feed.state();
    let group = GroupId(shard.0);
    let seed = state.recovery.as_ref().and_then(|origin| origin.shards.get(&shard));
    let Some(seed) = seed.filter(|_| !first_voters.is_empty() && !host.has_log(group)) else {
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
    let machine = host.seed_group(group, machine, index, first_voters).await?;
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

/// Returns the HA pairs for a recovery: those that were shipped with the last entries. If a snapshot or a block is later, the
/// manifest has the spans of its samples, and they are cut where the recovered samples end.
pub(crate) async fn ha_pairs(
    bucket: &ClusterBucket,
    manifest: &ControlState,
    shipped: &ShippedLogs,
) -> Result<HaPairs, ShippingError> {
    let published = manifest.shard_ids().map(|shard| manifest.catalogue.published_until_ms(shard));
    let until_ms = published.chain(shipped.shards_at_ms.values().copied()).max().unwrap_or(TimestampMs::MIN);
    let last =
        shipped.last_entries.iter().find(|object| object.last_modified.timestamp_millis() == until_ms.0);
    if let Some(object) = last {
        let read = |file| encoding::read_entries(file, &mut |_, _| Ok(()));
        match download(&*bucket.objects, object, &bucket.spool_dir, read).await {
            Ok(Some(pairs)) => return Ok(pairs),
            Ok(None) => {}
            // It stops only its own shard, whose replay names the remedy.
            Err(ShippingError::Damaged { object, reason }) => {
                warn!(%object, error = reason.as_str(), "cannot read the shipped HA pairs; using those of the manifest");
            }
            Err(error) => return Err(error),
        }
    }
    Ok(ha_spans::cut((*manifest.ha_pairs).clone(), until_ms))
}
