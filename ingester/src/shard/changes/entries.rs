//! Translates the mark of another replica into this one's count, by the log entry that both have applied.
//!
//! A recovery from a surviving disk loses the end of a log, and uses its indexes again. So an entry is known by a hash of its index and
//! its bytes, which include the leader's clock. A result may also show entries after its mark, and those may be the lost ones. Every
//! recovery restarts the replicas, so a replica knows only the entries that came after it had first caught up.

use std::collections::VecDeque;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use tokio_util::sync::CancellationToken;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use crate::shard::replica::ShardReplica;

/// Almost half an hour of scrapes, in 128 KiB.
const ENTRIES_MAX: usize = 8192;
/// How often a replica that has started checks whether it has caught up.
const CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// The last log entries that changed samples.
#[derive(Default)]
pub(super) struct RecentEntries {
    pub(super) has_caught_up: bool,
    /// 0 before the first entry.
    pub(super) last_hash: u64,
    last_count: u64,
    /// The hash of each, and the count of changes after it; the oldest first.
    counts: VecDeque<(u64, u64)>,
}

impl RecentEntries {
    /// Notes an entry if it has raised the count of changes.
    pub(super) fn add(&mut self, index: u64, entry: &[u8], count: u64) {
        if std::mem::replace(&mut self.last_count, count) == count {
            return;
        }
        self.last_hash = xxh3_64_with_seed(entry, index);
        if self.counts.len() == ENTRIES_MAX {
            self.counts.pop_front();
        }
        if self.has_caught_up {
            self.counts.push_back((self.last_hash, count));
        }
    }

    pub(super) fn find_count(&self, entry_hash: u64) -> Option<u64> {
        self.counts.iter().rfind(|(hash, _)| *hash == entry_hash).map(|(_, count)| *count)
    }
}

/// Tells a replica's change log when it has caught up, and then waits for shutdown.
pub(crate) async fn watch_catching_up(
    replica: Arc<ShardReplica>,
    shutdown: CancellationToken,
) -> Result<(), Infallible> {
    while replica.group.staleness().is_none() {
        if shutdown.run_until_cancelled(tokio::time::sleep(CHECK_INTERVAL)).await.is_none() {
            return Ok(());
        }
    }
    replica.changes().caught_up();
    shutdown.cancelled().await;
    Ok(())
}
