//! The retention worker: holds the lease and runs rounds, or stands by while another member holds it.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use cluster::{BlockState, Catalogue, ClusterLevel, ControlCommand, ControlState, LeaseFence};
use futures::{FutureExt, StreamExt, stream};
use model::{BlockId, BlockMeta, TimestampMs};
use session::{ClusterSession, SessionError};
use tokio_util::sync::CancellationToken;
use tracing::{debug, info, warn};

use crate::error::cause;
use crate::metrics::CompactorMetrics;
use crate::{CompactorConfig, CompactorError, plan};

/// Lease for tombstoning and purging blocks.
pub(crate) const LEASE: &str = "compactor/retention";
/// Maximum number of blocks per command; a command is a log entry and a message to every member.
const COMMAND_BLOCKS_MAX: usize = 500;
/// Maximum number of concurrent deletions.
const DELETES_MAX: usize = 8;

/// Worker for retention and garbage collection.
pub(crate) struct RetentionWorker {
    pub(crate) config: CompactorConfig,
    pub(crate) session: Arc<ClusterSession>,
    pub(crate) metrics: CompactorMetrics,
}

/// Objects to delete.
enum GarbageObjects {
    Block(Box<BlockMeta>),
    /// A reserved name that never became a block; its objects may or may not exist.
    Orphan(BlockId),
}

impl RetentionWorker {
    /// Runs until shutdown. A failed round is logged and counted; the next one starts again.
    pub(crate) async fn run(self, shutdown: CancellationToken) -> Result<(), CompactorError> {
        tokio::select! {
            () = self.run_rounds() => {}
            // A round may be dropped at any point: committed steps stay, the others are planned again.
            () = shutdown.cancelled() => {}
        }
        self.metrics.lease_held.set(0);
        Ok(())
    }

    async fn run_rounds(&self) {
        self.session.wait_joined().await;
        loop {
            let held = self.session.hold_lease(LEASE).await;
            self.metrics.lease_held.set(1);
            info!(lease = LEASE, "retention active");
            tokio::select! {
                () = self.work(&held.fence) => {}
                _ = self.session.lease_lost(&held) => {}
            }
            self.metrics.lease_held.set(0);
            info!(lease = LEASE, "retention on standby");
        }
    }

    /// Runs one round after the other.
    async fn work(&self, fence: &LeaseFence) {
        loop {
            match self.round(fence, TimestampMs::now()).await {
                Ok(()) => {
                    self.metrics.last_success.set(TimestampMs::now().whole_seconds());
                }
                Err(error) => {
                    self.metrics.round_failures.inc();
                    warn!(%error, cause = error.cause(), "retention round failed; will retry");
                }
            }
            tokio::time::sleep(self.config.interval).await;
        }
    }

    async fn round(&self, fence: &LeaseFence, now_ms: TimestampMs) -> Result<(), CompactorError> {
        let state = self.session.state();
        self.metrics.rounds.inc();
        self.note(&state.catalogue);
        self.retain(&state, now_ms, fence).await?;
        self.collect(&state.catalogue, now_ms, fence).await
    }

    fn note(&self, catalogue: &Catalogue) {
        let active = catalogue.iter().filter(|entry| entry.state == BlockState::Active).count();
        self.metrics.blocks_active.set(active as i64);
        self.metrics.blocks_tombstoned.set((catalogue.iter().count() - active) as i64);
        self.metrics.blocks_retired.set(catalogue.iter().filter(|entry| entry.is_retired).count() as i64);
    }

    /// Revives the retired blocks that are kept now, discards those whose time is up, and retires expired ones.
    async fn retain(
        &self,
        state: &ControlState,
        now_ms: TimestampMs,
        fence: &LeaseFence,
    ) -> Result<(), CompactorError> {
        let expired = plan::expired(&state.catalogue, now_ms, self.config.retention);
        self.metrics.blocks_awaiting.set(expired.awaited.len() as i64);
        for ids in expired.revived.chunks(COMMAND_BLOCKS_MAX) {
            let command = ControlCommand::ReviveBlocks { ids: ids.to_vec(), fence: fence.clone() };
            self.commit("reviving blocks", &command).await?;
            self.metrics.revived.inc_by(ids.len() as u64);
            info!(blocks = ids.len(), first = %ids[0], "revived blocks that retention keeps now");
        }
        if expired.revived.is_empty() {
            let delay_ms = millis(self.config.deletion_delay);
            let ids = plan::discarded(&state.catalogue, now_ms, self.config.retention, delay_ms);
            self.discard(&ids, "retired for too long", now_ms, fence).await?;
        }
        let mut by_reason: BTreeMap<String, Vec<BlockId>> = BTreeMap::new();
        for (id, retention_ms) in expired.by_time {
            let length = model::time::format_duration_ms(retention_ms.max(0) as u64);
            by_reason.entry(format!("older than the retention of {length}")).or_default().push(id);
        }
        if let (false, Some(bytes)) = (expired.by_size.is_empty(), self.config.retention.size_bytes) {
            by_reason.insert(format!("beyond the {bytes} bytes that blocks may take"), expired.by_size);
        }
        for (reason, ids) in by_reason {
            if state.level >= ClusterLevel::RETIRED_BLOCKS {
                for ids in ids.chunks(COMMAND_BLOCKS_MAX) {
                    let command = ControlCommand::RetireBlocks {
                        ids: ids.to_vec(),
                        at_ms: now_ms,
                        reason: reason.clone(),
                        fence: fence.clone(),
                    };
                    self.commit("retiring blocks", &command).await?;
                }
            } else {
                self.discard(&ids, &reason, now_ms, fence).await?;
            }
            self.metrics.tombstoned.inc_by(ids.len() as u64);
            info!(blocks = ids.len(), first = %ids[0], reason, "tombstoned blocks");
        }
        Ok(())
    }

    /// Tombstones blocks or orphans for good. A retired block keeps the time and reason of its tombstone.
    async fn discard(
        &self,
        ids: &[BlockId],
        reason: &str,
        at_ms: TimestampMs,
        fence: &LeaseFence,
    ) -> Result<(), CompactorError> {
        for ids in ids.chunks(COMMAND_BLOCKS_MAX) {
            let reason = reason.to_owned();
            let command =
                ControlCommand::TombstoneBlocks { ids: ids.to_vec(), at_ms, reason, fence: fence.clone() };
            self.commit("tombstoning blocks", &command).await?;
        }
        Ok(())
    }

    /// Records new orphans, deletes the objects of old tombstones and orphans, and purges them.
    async fn collect(
        &self,
        catalogue: &Catalogue,
        now_ms: TimestampMs,
        fence: &LeaseFence,
    ) -> Result<(), CompactorError> {
        self.discard(&plan::unnoted_orphans(catalogue), "its job ended without it", now_ms, fence).await?;
        let delay_ms = millis(self.config.deletion_delay);
        let (blocks, waiting) =
            plan::deletable(catalogue, now_ms, delay_ms, self.session.oldest_version_read());
        self.metrics.blocks_read.set(waiting as i64);
        let blocks = blocks.into_iter().map(|meta| GarbageObjects::Block(Box::new(meta)));
        let orphans =
            plan::deletable_orphans(catalogue, now_ms, delay_ms).into_iter().map(GarbageObjects::Orphan);
        let due: Vec<GarbageObjects> = blocks.chain(orphans).collect();
        for garbage in due.chunks(COMMAND_BLOCKS_MAX) {
            if self.session.membership().is_none() {
                return Err(CompactorError::Commit {
                    step: "deleting blocks",
                    source: SessionError::NoMembership,
                });
            }
            let deletes: Vec<_> = garbage.iter().map(|garbage| self.delete(garbage).boxed()).collect();
            let deleted: Vec<_> = stream::iter(deletes).buffer_unordered(DELETES_MAX).collect().await;
            let ids: Vec<BlockId> = deleted.into_iter().flatten().collect();
            if ids.is_empty() {
                continue;
            }
            let count = ids.len();
            self.commit("purging blocks", &ControlCommand::PurgeBlocks { ids, fence: fence.clone() }).await?;
            info!(blocks = count, "deleted the objects of tombstoned blocks and of orphans");
        }
        Ok(())
    }

    /// Deletes the objects of a block or orphan; returns its id if they are gone.
    async fn delete(&self, garbage: &GarbageObjects) -> Option<BlockId> {
        let objects = self.config.objects.as_ref();
        let (id, bytes, deleted) = match garbage {
            GarbageObjects::Block(meta) => {
                let bytes = meta.series_object.size_bytes + meta.chunks_object.size_bytes;
                (meta.id, bytes, block::delete(objects, meta).await)
            }
            GarbageObjects::Orphan(id) => (*id, 0, block::delete_orphan(objects, *id).await),
        };
        match deleted {
            Ok(()) => {
                self.metrics.deleted.inc();
                self.metrics.deleted_bytes.inc_by(bytes);
                debug!(block = %id, "deleted a block");
                Some(id)
            }
            Err(error) => {
                self.metrics.delete_failures.inc();
                warn!(block = %id, %error, cause = cause(&error), "cannot delete a block; will retry");
                None
            }
        }
    }

    async fn commit(&self, step: &'static str, command: &ControlCommand) -> Result<(), CompactorError> {
        self.session
            .propose(command)
            .await
            .map(drop)
            .map_err(|source| CompactorError::Commit { step, source })
    }
}

fn millis(duration: Duration) -> i64 {
    i64::try_from(duration.as_millis()).unwrap_or(i64::MAX)
}
