//! Remote write: the leader of each shard sends what the shard has stored (`docs/design/ingestion.md#remote-write`).
//!
//! The shard's log says what each of the [`receivers`] lacks ([`crate::shard::positions`]). [`supervisor`] runs one [`sender`] for each
//! while this replica leads, and a second one for the resends that operators ask for through [`orders`].
//!
//! 1. A sender divides a round into slices of time. [`shard_order`] keeps it from running far ahead of the other shards.
//! 2. [`mod@slice`] reads a slice from each [`source`], and [`mod@batch`] decodes a few requests at a time, with their [`exemplars`].
//! 3. [`delivery`] repeats each request, with its [`metadata`], until the receiver has answered for every sample.
//!
//! Nothing else waits for a sender: heads are dropped and blocks are deleted as usual, and a sender that loses its source reads the slice again.

mod batch;
mod delivery;
mod exemplars;
mod metadata;
mod metrics;
pub(crate) mod orders;
mod receivers;
mod sender;
mod shard_order;
mod slice;
mod source;
pub(crate) mod supervisor;
mod upgrade;

use cluster::ClusterLevel;
use consensus::ConsensusError;

pub(crate) use self::metrics::SendingMetrics;
pub(crate) use self::receivers::ConfiguredReceivers;
use crate::shard::command::ShardCommand;
use crate::shard::positions::PositionChange;
use crate::shard::replica::ShardReplica;

/// Lets a position keep its skipped spans apart. Call it before an entry that changes them.
async fn separate_skips(replica: &ShardReplica, receiver: &str) -> Result<(), ConsensusError> {
    let is_separate =
        replica.positions().borrow().0.get(receiver).is_some_and(|position| position.skipped.is_separate);
    if !is_separate {
        propose_change(replica, receiver, PositionChange::SeparateSkips).await?;
    }
    Ok(())
}

/// Commits a change, and returns its log index. [`PositionChange::Mark`] and [`PositionChange::Inherit`] need [`ClusterLevel::SEND_MARKS`].
async fn propose_change(
    replica: &ShardReplica,
    receiver: &str,
    change: PositionChange,
) -> Result<u64, ConsensusError> {
    let command = ShardCommand::Position { receiver: receiver.to_owned(), change };
    replica.group.propose(command.encode()).await.map(|applied| applied.index)
}

/// Returns whether 0.9.0 may still run in a cluster. Its ingesters know no marks, and its scrapers and rulers send their samples themselves.
fn admits_last_release(level: ClusterLevel) -> bool {
    level < ClusterLevel::SEND_MARKS
}
