//! Limits the bytes that a writer has in flight, in all and to each shard, so that a stuck shard leaves room for the others.

use std::collections::BTreeMap;
use std::sync::Arc;

use model::ShardId;
use parking_lot::Mutex;
use prometheus_client::metrics::gauge::Gauge;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, SemaphorePermit};

/// The budget is divided by at most this number: a share of the default budget then still fills a log entry.
const SHARES_MAX: usize = 64;

/// The room for batches in flight.
pub(crate) struct WriterBudget {
    bytes_max: usize,
    total: Semaphore,
    /// Each has `bytes_max` permits, and a byte costs one per shard of the cluster. So a split needs no resizing.
    shares: Mutex<BTreeMap<ShardId, Arc<Semaphore>>>,
    used_bytes: Gauge,
}

/// The room of one batch, until this is dropped.
pub(crate) struct BatchRoom<'a> {
    of_total: SemaphorePermit<'a>,
    _of_share: OwnedSemaphorePermit,
    used_bytes: &'a Gauge,
}

impl WriterBudget {
    pub(crate) fn new(bytes_max: usize, used_bytes: Gauge) -> Self {
        Self { bytes_max, total: Semaphore::new(bytes_max), shares: Mutex::default(), used_bytes }
    }

    /// Waits for room for a batch to one of `shards` shards. A batch that is larger than the share goes alone. Cancel-safe.
    pub(crate) async fn take(&self, shard: ShardId, shards: usize, bytes: usize) -> BatchRoom<'_> {
        let bytes = bytes.clamp(1, self.bytes_max);
        let cost = bytes.saturating_mul(shards.clamp(1, SHARES_MAX)).min(self.bytes_max);
        let new_share = || Arc::new(Semaphore::new(self.bytes_max));
        let share = Arc::clone(self.shares.lock().entry(shard).or_insert_with(new_share));
        // The share comes first, or a stuck shard's batches would queue for the total ahead of the others.
        let of_share = share.acquire_many_owned(cost as u32).await.expect("the semaphore is never closed");
        let of_total = self.total.acquire_many(bytes as u32).await.expect("the semaphore is never closed");
        self.used_bytes.inc_by(bytes as i64);
        BatchRoom { of_total, _of_share: of_share, used_bytes: &self.used_bytes }
    }
}

impl Drop for BatchRoom<'_> {
    fn drop(&mut self) {
        self.used_bytes.dec_by(self.of_total.num_permits() as i64);
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;

    use super::*;

    #[test]
    fn a_stuck_shard_takes_only_its_share() {
        let budget = WriterBudget::new(900, Gauge::default());
        let take = |shard, bytes| budget.take(ShardId(shard), 3, bytes).now_or_never();
        let stuck: Vec<_> = (0..9).filter_map(|_| take(1, 100)).collect();
        assert_eq!(stuck.len(), 3);
        let mut waiting = Box::pin(budget.take(ShardId(1), 3, 900));
        assert!(waiting.as_mut().now_or_never().is_none());
        let large = take(2, 500).expect("a batch above the share goes alone");
        assert!(take(2, 1).is_none());
        assert!(take(3, 101).is_none(), "the total holds");
        assert!(take(3, 100).is_some());
        assert_eq!(budget.used_bytes.get(), 800);
        drop((stuck, large));
        assert!(waiting.now_or_never().is_some());
        assert_eq!(budget.used_bytes.get(), 0);
    }
}
