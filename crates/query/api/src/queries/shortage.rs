//! Lets fewer large queries run while memory is short, in this process or in one that they read.
//!
//! There is no limit until a query lacks memory because of others. That query queues again, and the limit falls to the number of
//! large queries that still run, so it starts when one of them has ended. Each further shortage lowers the limit again, down to one.
//! Once all those queries have ended, each large query that ends raises the limit by one, and it is lifted when nobody waits.

use std::sync::Arc;

use parking_lot::Mutex;

use super::fair_semaphore::{FairSemaphore, NoPermit, Permit, QueueOptions};

/// The limit that memory sets on the large queries of all lanes.
pub(super) struct ShortageLimit {
    permits: Arc<FairSemaphore>,
    /// How many queries have lacked memory, and not ended yet. Locked while the limit changes.
    short_queries: Mutex<usize>,
}

impl ShortageLimit {
    pub(super) fn new() -> Self {
        // Whoever waits here holds the permit of a lane, so the lanes bound this queue.
        Self { permits: FairSemaphore::new(usize::MAX, usize::MAX), short_queries: Mutex::new(0) }
    }

    /// Waits for a permit. Cancel-safe.
    pub(super) async fn take(&self, options: &QueueOptions) -> Result<Permit, NoPermit> {
        self.permits.take(&options.without_limits()).await
    }

    pub(super) fn try_take(&self, options: &QueueOptions) -> Option<Permit> {
        self.permits.try_take(&options.without_limits())
    }

    /// Returns the limit, if there is one.
    pub(super) fn current(&self) -> Option<usize> {
        Some(self.permits.running_max()).filter(|limit| *limit < usize::MAX)
    }

    /// Keeps the limit from rising until the query that has lacked memory calls [`Self::end_short_query`].
    pub(super) fn begin_short_query(&self) {
        *self.short_queries.lock() += 1;
    }

    pub(super) fn end_short_query(&self) {
        *self.short_queries.lock() -= 1;
    }

    /// Lowers the limit to the number of other large queries that run, and returns that number. `own` is the permit of the query
    /// that lacks memory, if it was large. It is freed only now, or a waiting query would start in its place.
    pub(super) fn lower(&self, own: Option<Permit>) -> usize {
        let _changing = self.short_queries.lock();
        let others = self.permits.count_running() - usize::from(own.is_some());
        if self.current().is_none() {
            tracing::info!(running = others, "queries are short of memory; large ones wait for each other");
        }
        self.permits.set_running_max(self.permits.running_max().min(others.max(1)));
        drop(own);
        others
    }

    /// Raises the limit after a large query has ended.
    pub(super) fn raise(&self) {
        let short_queries = self.short_queries.lock();
        if let Some(limit) = self.current().filter(|_| *short_queries == 0) {
            self.permits.set_running_max(if self.permits.has_waiters() { limit + 1 } else { usize::MAX });
        }
    }
}
