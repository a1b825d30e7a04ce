//! Limits how many blocks a node builds at a time, by cores and by memory.

use std::sync::Arc;
use std::time::Duration;

use block::LastTestWrite;
use head::HeadStats;
use storage::{MemoryAccount, PriorityReservation};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::Instant;

/// How many blocks a node builds at a time. The windows of all shards end together, and writes need cores too.
const BUILDS_MAX: u32 = 2;
/// All builds together may take this percentage of the heads' memory limit in addition.
const HEADS_PERCENT: u64 = 40;
/// How long a build waits for running queries and requests to release its memory, and how often it checks.
const MEMORY_TIMEOUT: Duration = Duration::from_secs(10);
const MEMORY_CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// Estimates the most memory that building the block of a head takes.
pub(crate) fn estimate_bytes(head: &HeadStats) -> u64 {
    block::build_memory_bytes(head.series, head.labels, head.label_bytes)
}

/// The permits of a node's cutters to build a block.
#[derive(Clone)]
pub(crate) struct BlockBuilds {
    permits: Arc<Semaphore>,
    /// The memory that one permit stands for.
    permit_bytes: u64,
    memory: Arc<MemoryAccount>,
    /// No block is built while it has failed.
    pub(crate) last_test_write: LastTestWrite,
}

/// The right to build one block, with its memory.
pub(crate) struct BuildPermit {
    _permit: OwnedSemaphorePermit,
    _memory: PriorityReservation,
}

impl BlockBuilds {
    /// Creates the permits of a node whose heads have this memory limit.
    pub(crate) fn new(heads_bytes_max: u64, memory: Arc<MemoryAccount>) -> Self {
        let permit_bytes = heads_bytes_max / 100 * HEADS_PERCENT / u64::from(BUILDS_MAX);
        Self {
            permits: Arc::new(Semaphore::new(BUILDS_MAX as usize)),
            permit_bytes,
            memory,
            last_test_write: LastTestWrite::default(),
        }
    }

    /// Makes builds depend on the test writes to the bucket.
    pub(crate) fn following(self, last_test_write: LastTestWrite) -> Self {
        Self { last_test_write, ..self }
    }

    /// Waits until a head's block may be built. A large build runs alone, however large: only publishing frees a head.
    pub(crate) async fn admit(&self, head: &HeadStats) -> BuildPermit {
        let bytes = estimate_bytes(head);
        let permits = if bytes <= self.permit_bytes { 1 } else { BUILDS_MAX };
        let permit =
            self.permits.clone().acquire_many_owned(permits).await.expect("the semaphore is never closed");
        let memory = self.memory.reserve_with_priority(bytes);
        let deadline = Instant::now() + MEMORY_TIMEOUT;
        while !memory.is_available() {
            if Instant::now() >= deadline {
                // The heads themselves hold the memory, so waiting longer would free nothing.
                tracing::warn!(bytes, "memory is short for a block; building it anyway");
                break;
            }
            tokio::time::sleep(MEMORY_CHECK_INTERVAL).await;
        }
        BuildPermit { _permit: permit, _memory: memory }
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;
    use head::{Head, HeadConfig};

    use super::*;

    #[test]
    fn a_large_build_runs_alone() {
        let builds = BlockBuilds::new(256 << 20, MemoryAccount::new(512 << 20, || 0));
        let small = Head::new(HeadConfig::LATE).stats();
        let large = HeadStats { series: 500_000, ..small };
        let first = builds.admit(&small).now_or_never().expect("nothing is being built");
        assert!(builds.admit(&small).now_or_never().is_some());
        assert!(builds.admit(&large).now_or_never().is_none());
        drop(first);
        let _alone = builds.admit(&large).now_or_never().expect("nothing is being built");
        assert!(builds.admit(&small).now_or_never().is_none());
    }
}
