//! The scrub: reads every active block once per interval, so that damage is found while a backup or an older version of the object
//! still exists.
//!
//! It runs on the compactor with the retention lease, one block at a time. A block's name decides when in the interval it is due, so
//! the work is spread evenly and needs no stored progress. A block that is due while no compactor runs waits for the next interval.
//! A damaged block is quarantined, which raises an alert and hands it to the repair worker.

use std::collections::BTreeSet;

use cluster::{BadBlock, BlockState, ControlCommand, HistoryChange, LeaseFence};
use model::{BlockId, BlockMeta, TimestampMs};
use session::KnownSession;
use tokio_util::sync::CancellationToken;
use tracing::{error, warn};

use crate::metrics::ScrubMetrics;
use crate::retention::held_fence;
use crate::{CompactorConfig, CompactorError};

/// Worker that verifies blocks in the background.
pub(crate) struct ScrubWorker {
    pub(crate) config: CompactorConfig,
    pub(crate) session: KnownSession,
    /// When the compactor started. Blocks that were due before it knew them are not left for a whole interval.
    pub(crate) started_ms: TimestampMs,
    pub(crate) metrics: ScrubMetrics,
}

impl ScrubWorker {
    /// Runs until shutdown.
    pub(crate) async fn run(self, shutdown: CancellationToken) -> Result<(), CompactorError> {
        // The loop only ends by cancellation.
        let _ = shutdown.run_until_cancelled(self.run_rounds()).await;
        Ok(())
    }

    async fn run_rounds(&self) {
        let Some(interval) = self.config.scrub_interval else { return std::future::pending().await };
        let interval_ms = i64::try_from(interval.as_millis()).unwrap_or(i64::MAX).max(1);
        let mut last_ms = self.started_ms;
        // Bounded by the number of active blocks.
        let mut due: BTreeSet<BlockId> = BTreeSet::new();
        self.session.wait_joined().await;
        loop {
            tokio::time::sleep(self.config.interval.min(interval)).await;
            let now_ms = TimestampMs::now();
            let state = self.session.state();
            let ids = state.catalogue.active().map(|meta| meta.id);
            due.extend(ids.filter(|id| is_due(*id, last_ms, now_ms, interval_ms)));
            last_ms = now_ms;
            for id in std::mem::take(&mut due) {
                let state = self.session.state();
                let Some(fence) = held_fence(&self.session, &state) else { break };
                let entry = state.catalogue.get(id).filter(|entry| entry.state == BlockState::Active);
                let Some(entry) = entry.filter(|entry| entry.quarantined.is_none()) else { continue };
                if let Err(failure) = self.scrub(&entry.meta, fence).await {
                    self.metrics.failures.inc();
                    warn!(block = %id, error = service::chain(&failure), "cannot scrub a block; retrying");
                    due.insert(id);
                }
            }
            self.metrics.overdue.set(due.len() as i64);
        }
    }

    async fn scrub(&self, meta: &BlockMeta, fence: LeaseFence) -> Result<(), CompactorError> {
        let reader = self.config.open_reader();
        let found = block::verify(&reader, meta, &|_| {}).await;
        let found =
            found.map_err(|source| CompactorError::Assess { block: meta.id, source: Box::new(source) })?;
        self.metrics.blocks.inc();
        self.metrics.bytes.inc_by(found.bytes);
        let Some(error) = found.errors.first() else { return Ok(()) };
        self.metrics.damaged.inc();
        error!(block = %meta.id, error_count = found.errors.len(), %error, "the scrub found a damaged block; restore its objects");
        let change =
            HistoryChange::Quarantine { bad: BadBlock { id: meta.id, reason: error.to_string() }, fence };
        let reported = self.session.propose(&ControlCommand::ChangeHistory { change }).await;
        reported.map(drop).map_err(|source| CompactorError::Commit { step: "quarantining a block", source })
    }
}

/// Returns whether a block's scheduled check lies after `last_ms`, and no later than `now_ms`.
fn is_due(id: BlockId, last_ms: TimestampMs, now_ms: TimestampMs, interval_ms: i64) -> bool {
    // The low bits of a name are a hash.
    let phase_ms = (id.0 as i64).rem_euclid(interval_ms);
    let rounds = |time_ms: TimestampMs| time_ms.saturating_sub(phase_ms).0.div_euclid(interval_ms);
    rounds(now_ms) > rounds(last_ms)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_block_is_due_once_per_interval() {
        for id in [0, 1, 999, 1000, u128::MAX, 0x1234_5678_9abc_def0] {
            let rounds = (5000..8000).step_by(10);
            let due = rounds.filter(|ms| is_due(BlockId(id), TimestampMs(*ms), TimestampMs(ms + 10), 1000));
            assert_eq!(due.count(), 3, "block {id}");
        }
    }
}
