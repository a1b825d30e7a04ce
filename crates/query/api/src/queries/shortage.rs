//! The permits of one lane, of which there are fewer while its queries are short of memory, in this process or in one that they read.
//!
//! A query that lacks memory because of others queues again, and its lane's limit falls to the number of queries that still run
//! there, so it starts when one of them has ended. Each further shortage lowers the limit again, down to one. Once all those queries
//! have left the lane, each query that ends raises the limit by one, and it is lifted when nobody waits.
//!
//! Other lanes keep their limits. Their queries need other sources, and must not wait for one that is slow.

use std::sync::Arc;

use parking_lot::Mutex;

use super::fair_semaphore::FairSemaphore;

/// The permits of one lane.
pub(super) struct LaneLimit {
    pub(super) permits: Arc<FairSemaphore>,
    /// How many queries run at once while memory is ample.
    size: usize,
    /// How many [`Shortage`]s exist. Locked while the limit changes.
    short_queries: Mutex<usize>,
}

/// Keeps a lane's limit from rising until it is dropped. The query that has lacked memory holds it.
pub(super) struct Shortage(Arc<LaneLimit>);

impl LaneLimit {
    pub(super) fn new(size: usize, waiting_max: usize) -> Arc<Self> {
        Arc::new(Self { permits: FairSemaphore::new(size, waiting_max), size, short_queries: Mutex::new(0) })
    }

    /// Returns the limit if a shortage has lowered it.
    pub(super) fn lowered(&self) -> Option<usize> {
        Some(self.permits.running_max()).filter(|limit| *limit < self.size)
    }

    /// Lowers the limit to the number of other queries that run here, and returns that number. `own_permits` is 1 if the query that
    /// lacks memory runs here. It must free that permit only afterwards, or a waiting query would start in its place.
    pub(super) fn lower(self: &Arc<Self>, own_permits: usize) -> (Shortage, usize) {
        let mut short_queries = self.short_queries.lock();
        let others = self.permits.count_running() - own_permits;
        if *short_queries == 0 && self.lowered().is_none() {
            tracing::info!(running = others, "queries are short of memory; large ones wait for each other");
        }
        *short_queries += 1;
        self.permits.set_running_max(self.permits.running_max().min(others.max(1)));
        (Shortage(Arc::clone(self)), others)
    }

    /// Raises the limit after a query has left the lane.
    pub(super) fn raise(&self) {
        let short_queries = self.short_queries.lock();
        if let Some(limit) = self.lowered().filter(|_| *short_queries == 0) {
            self.permits.set_running_max(if self.permits.has_waiters() { limit + 1 } else { self.size });
        }
    }
}

impl Drop for Shortage {
    fn drop(&mut self) {
        *self.0.short_queries.lock() -= 1;
        self.0.raise();
    }
}
