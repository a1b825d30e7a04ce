//! Takes a snapshot after each dropped window: the log before it is then no longer needed on this replica. Computes digests,
//! which are snapshots that are not kept.

use std::sync::Arc;

use tokio_util::sync::CancellationToken;
use tracing::{info, warn};

use super::replica::ShardReplica;

/// Runs until shutdown.
pub(crate) async fn run(
    replica: Arc<ShardReplica>,
    shutdown: CancellationToken,
) -> Result<(), crate::IngesterError> {
    tokio::join!(replica.digests().run(shutdown.clone()), take_snapshots(&replica, shutdown)).1
}

async fn take_snapshots(
    replica: &ShardReplica,
    shutdown: CancellationToken,
) -> Result<(), crate::IngesterError> {
    let mut drops = replica.drops();
    loop {
        tokio::select! {
            () = shutdown.cancelled() => return Ok(()),
            changed = drops.changed() => if changed.is_err() { return Ok(()) },
        }
        match replica.group.snapshot().await {
            Ok(()) => info!(shard = %replica.shard, "snapshot taken, log truncated"),
            // The log stays as it is; the next window tries again.
            Err(error) => warn!(shard = %replica.shard, %error, "snapshot failed; the log is kept"),
        }
    }
}
