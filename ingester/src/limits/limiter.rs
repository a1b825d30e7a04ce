//! Keeps the limits in a shard's log in line with the control state. Runs on every replica, but acts only while it is the leader.

use std::sync::Arc;
use std::time::Duration;

use consensus::ConsensusError;
use control::ControlFeed;
use tokio_util::sync::CancellationToken;
use tracing::{debug, info};

use crate::shard::command::ShardCommand;
use crate::shard::replica::ShardReplica;

/// How often the limits are compared.
const CHECK_INTERVAL: Duration = Duration::from_millis(500);

/// Runs until shutdown.
pub(crate) async fn run(
    replica: Arc<ShardReplica>,
    feed: Arc<ControlFeed>,
    shutdown: CancellationToken,
) -> Result<(), crate::IngesterError> {
    loop {
        tokio::select! {
            () = shutdown.cancelled() => return Ok(()),
            () = replica.group.ticks().next(CHECK_INTERVAL) => {}
        }
        if replica.group.is_leader()
            && let Err(error) = commit_changed_limits(&replica, &feed).await
        {
            debug!(shard = %replica.shard, %error, "cannot commit series limits; retrying");
        }
    }
}

/// Writes the shard's limits into its log, unless they are in force there already.
async fn commit_changed_limits(replica: &ShardReplica, feed: &ControlFeed) -> Result<(), ConsensusError> {
    let limits = feed.state().shard_limits(replica.shard);
    if limits == *replica.limits() {
        return Ok(());
    }
    // A new leader may have an entry with these limits that it has not applied.
    replica.group.read_barrier().await?;
    if limits == *replica.limits() {
        return Ok(());
    }
    let before = replica.limits();
    // The shard's share also changes with each split, which is not worth a line in the log.
    if limits.is_full != before.is_full || limits.limits != before.limits {
        info!(shard = %replica.shard, is_full = limits.is_full, "series limits changed");
    }
    let stamp_ms = replica.group.now_ms().await?;
    replica.group.propose(ShardCommand::Limit { stamp_ms, limits }.encode()).await.map(drop)
}
