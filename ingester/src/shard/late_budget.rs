//! Bounds the late heads by back-pressure. The leader decides before a batch reaches the log, so apply never refuses a sample
//! for lack of room, and replicas need not agree on sizes.

use std::sync::Arc;

use batch::AppendBatch;
use model::TimestampMs;
use prometheus_client::metrics::counter::Counter;
use proto::append::AppendError;

use super::HostedShards;
use super::replica::ShardReplica;

/// The late heads of a node may take one in this many bytes of what its main heads may.
const HEADS_PART: u64 = 2;
/// Main and late heads together may exceed the limit of the main ones by one in this many bytes. The rest is for publishing.
const TOGETHER_PART: u64 = 5;
/// The smallest budget of a shard: with less, a catch-up would make very small blocks.
const SHARD_BYTES_MIN: u64 = 4 << 20;
/// Batches that also have current samples wait only at this many times the budget.
const MIXED_FACTOR: u64 = 2;

/// The room for late samples on this node.
#[derive(Clone)]
pub(crate) struct LateBudget {
    /// The memory limit of the main heads.
    pub(crate) heads_bytes_max: u64,
    pub(crate) shards: Arc<HostedShards>,
    /// Counts the batches that found no room.
    pub(crate) deferred: Counter,
}

/// Returns how large all late heads of a node may be beside its main heads.
fn node_bytes_max(heads_bytes_max: u64, heads_bytes: u64) -> u64 {
    let together_bytes_max = heads_bytes_max.saturating_add(heads_bytes_max / TOGETHER_PART);
    (heads_bytes_max / HEADS_PART).min(together_bytes_max.saturating_sub(heads_bytes))
}

impl LateBudget {
    /// Returns how large the late heads of one shard may be, their files included.
    pub(crate) fn shard_bytes_max(&self) -> u64 {
        let shards = self.shards.list().len().max(1) as u64;
        (node_bytes_max(self.heads_bytes_max, self.shards.heads_bytes()) / shards).max(SHARD_BYTES_MIN)
    }

    /// Checks that a shard has room for the late samples of a batch.
    ///
    /// # Errors
    /// An [`AppendError`] that asks the sender of the samples to retry.
    pub(crate) fn admit(&self, replica: &ShardReplica, batch: &AppendBatch) -> Result<(), AppendError> {
        let late = replica.late();
        let Some(window_ms) = late.window_ms.filter(|_| late.heads().next().is_some()) else { return Ok(()) };
        let times = batch.samples().iter().map(|sample| sample.time_ms);
        let factor = budget_factor(times, replica.head().sealed_until_ms(), window_ms);
        // Other batches must not wait for the lock of a late head, which a catch-up keeps busy.
        let Some(factor) = factor else { return Ok(()) };
        let bytes = late.size_bytes();
        if bytes < self.shard_bytes_max().saturating_mul(factor) {
            return Ok(());
        }
        self.deferred.inc();
        let text = format!(
            "shard {} has no room for late samples until it has written {bytes} bytes of them to blocks: retry later",
            replica.shard
        );
        Err(AppendError::NoRoom(text))
    }
}

/// Returns at how many times the budget a batch waits; `None` if it has no late sample.
fn budget_factor(
    mut times: impl Iterator<Item = TimestampMs> + Clone,
    cut_ms: TimestampMs,
    window_ms: i64,
) -> Option<u64> {
    let late = cut_ms.saturating_sub(window_ms)..cut_ms;
    let has_late = times.clone().any(|time_ms| late.contains(&time_ms));
    has_late.then(|| if times.any(|time_ms| time_ms >= cut_ms) { MIXED_FACTOR } else { 1 })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn late_heads_get_less_beside_full_main_ones() {
        assert_eq!(
            [0, 700, 1000, 1300].map(|heads_bytes| node_bytes_max(1000, heads_bytes)),
            [500, 500, 200, 0]
        );
    }

    #[test]
    fn only_batches_with_late_samples_wait() {
        for (times, expected) in [
            (&[][..], None),
            (&[1000, 2000], None),
            (&[899, 1000], None),
            (&[900, 999], Some(1)),
            (&[0, 999], Some(1)),
            (&[999, 1000], Some(MIXED_FACTOR)),
        ] {
            let factor = budget_factor(times.iter().copied().map(TimestampMs), TimestampMs(1000), 100);
            assert_eq!(factor, expected, "{times:?}");
        }
    }
}
