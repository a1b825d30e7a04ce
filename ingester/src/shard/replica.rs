//! The handle to one replica: what services use.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use batch::AppendBatch;
use bytes::Bytes;
use cluster::ShardLimits;
use consensus::RaftGroup;
use head::Head;
use model::{ErrorKind, ShardId, TimestampMs};
use proto::append::AppendError;
use proto::ingest::AppendRequest;
use tokio::sync::{Mutex, OwnedSemaphorePermit, Semaphore, mpsc, oneshot, watch};
use tokio_util::sync::CancellationToken;
use tracing::Span;

use super::changes::ChangeLog;
use super::digests::HeadDigests;
use super::late::LateHeads;
use super::machine::{SealedWindow, SharedState};
use super::positions::SendPositions;

/// How many bytes of batches may wait for one shard's log; above it, writers must retry later.
pub(crate) const QUEUE_BYTES_MAX: usize = 32 << 20;
/// How many batches may wait; the bytes are the real bound.
pub(crate) const QUEUE_BATCHES_MAX: usize = 4096;

/// One batch queued for the log.
pub(crate) struct BatchSubmission {
    pub(crate) batch: Bytes,
    /// The decoded batch, if it has samples and declares series.
    pub(crate) declaring: Option<AppendBatch>,
    /// The newest shard that its writer knew.
    pub(crate) newest: ShardId,
    /// Whether it was sent at a write tick.
    pub(crate) is_on_tick: bool,
    pub(crate) response: oneshot::Sender<Result<Bytes, AppendError>>,
    /// The append's span; disabled outside a trace.
    pub(crate) span: Span,
    /// Releases the batch's bytes from the queue limit when it is answered.
    pub(crate) _room: OwnedSemaphorePermit,
}

/// The receiving ends of a shard's queues.
pub(crate) struct BatchQueues {
    /// Batches that can be proposed.
    pub(super) ready: mpsc::Receiver<BatchSubmission>,
    /// Batches that first wait for the others of their write tick.
    pub(super) on_tick: mpsc::Receiver<BatchSubmission>,
}

/// A replica on this node.
pub(crate) struct ShardReplica {
    /// Locked while a delete copies the samples that it masks.
    pub(crate) copying: Mutex<()>,
    pub(crate) shard: ShardId,
    pub(crate) group: RaftGroup,
    shared: Arc<SharedState>,
    pub(super) ready_queue: mpsc::Sender<BatchSubmission>,
    tick_queue: mpsc::Sender<BatchSubmission>,
    room: Arc<Semaphore>,
    /// Cancelled when this node no longer holds the shard, or stops.
    over: CancellationToken,
}

impl ShardReplica {
    /// Makes the handle and the receiving ends of its queues.
    pub(crate) fn new(
        shard: ShardId,
        group: RaftGroup,
        shared: Arc<SharedState>,
        over: CancellationToken,
    ) -> (Arc<Self>, BatchQueues) {
        let (ready_queue, ready) = mpsc::channel(QUEUE_BATCHES_MAX);
        let (tick_queue, on_tick) = mpsc::channel(QUEUE_BATCHES_MAX);
        let room = Arc::new(Semaphore::new(QUEUE_BYTES_MAX));
        let replica =
            Self { shard, group, shared, ready_queue, tick_queue, room, over, copying: Mutex::new(()) };
        (Arc::new(replica), BatchQueues { ready, on_tick })
    }

    /// Returns the head as it is now; a snapshot may replace it later.
    pub(crate) fn head(&self) -> Arc<Head> {
        self.shared.head.load_full()
    }

    /// Returns the memory of the head, without waiting for its lock.
    pub(crate) fn head_bytes(&self) -> u64 {
        self.shared.head_bytes.load(Ordering::Relaxed)
    }

    /// Returns the size of the head's different labels, without waiting for its lock.
    pub(crate) fn label_bytes(&self) -> u64 {
        self.shared.label_bytes.load(Ordering::Relaxed)
    }

    /// Returns the memory of the late heads, without waiting for their locks.
    pub(crate) fn late_bytes(&self) -> u64 {
        self.shared.late_bytes.load(Ordering::Relaxed)
    }

    /// Returns the memory that the largest block of the heads would need to be built, without waiting for their locks.
    pub(crate) fn build_bytes(&self) -> u64 {
        self.shared.build_bytes.load(Ordering::Relaxed)
    }

    /// Returns the least memory that the head has had since a node of this shard became full; `None` if none is full.
    pub(crate) fn bytes_when_full(&self) -> Option<u64> {
        Some(self.shared.bytes_when_full.load(Ordering::Relaxed)).filter(|bytes| *bytes < u64::MAX)
    }

    /// Returns the late heads as they are now.
    pub(crate) fn late(&self) -> LateHeads {
        self.shared.late.borrow().clone()
    }

    /// Waits until all late heads that were cut before an entry are in the catalogue.
    pub(crate) async fn late_published_before(&self, index: u64) {
        let is_done = |late: &LateHeads| late.frozen.as_ref().is_none_or(|frozen| frozen.cut.index > index);
        self.shared.late.subscribe().wait_for(is_done).await.map(drop).expect("its sender is here");
    }

    /// Ends the workers of this replica, and its group here.
    pub(crate) async fn end(&self) {
        self.over.cancel();
        self.group.stop().await;
    }

    /// Returns an upper bound on the log index that reads of the head have seen so far.
    pub(crate) fn seen_index(&self) -> u64 {
        // Entries from a snapshot never count as begun, and a begun entry may not count as applied yet.
        let applied = self.group.applied_index().unwrap_or(0);
        applied.max(self.shared.begun_index.load(Ordering::Acquire))
    }

    /// Returns a receiver of the frozen window.
    pub(crate) fn sealed(&self) -> watch::Receiver<Option<SealedWindow>> {
        self.shared.sealed.subscribe()
    }

    /// Returns a receiver that wakes after each dropped window.
    pub(crate) fn drops(&self) -> watch::Receiver<u64> {
        self.shared.drops.subscribe()
    }

    /// Returns the limits of series that the head has.
    pub(crate) fn limits(&self) -> Arc<ShardLimits> {
        self.shared.limits.load_full()
    }

    /// Returns the first split of this shard that a shard map lacks whose last shard is `newest`: the new shard, and its border.
    pub(crate) fn unknown_split(&self, newest: ShardId) -> Option<(ShardId, TimestampMs)> {
        self.shared.handed_over.load().first_unknown(newest)
    }

    /// Returns the digests of the head at entries of the log.
    pub(crate) fn digests(&self) -> &HeadDigests {
        &self.shared.digests
    }

    /// Returns what the log has changed.
    pub(crate) fn changes(&self) -> &ChangeLog {
        &self.shared.changes
    }

    /// Returns the positions of receivers. Apply waits while they are borrowed.
    pub(crate) fn positions(&self) -> &watch::Sender<SendPositions> {
        &self.shared.positions
    }

    /// Queues a batch and returns where its outcome will arrive; waits only for room in the queue.
    ///
    /// # Errors
    /// An [`AppendError`] when the shard's queue is full.
    pub(crate) async fn submit(
        &self,
        batch: Bytes,
        decoded: AppendBatch,
        request: &AppendRequest,
        span: Span,
    ) -> Result<oneshot::Receiver<Result<Bytes, AppendError>>, AppendError> {
        let declaring =
            Some(decoded).filter(|batch| !batch.declared().is_empty() && !batch.samples().is_empty());
        let full = || {
            AppendError::failed(
                ErrorKind::LimitExceeded,
                format!("{QUEUE_BYTES_MAX} bytes wait for shard {}", self.shard),
            )
        };
        let size = batch.len().clamp(1, QUEUE_BYTES_MAX) as u32;
        let room = self.room.clone().try_acquire_many_owned(size).map_err(|_| full())?;
        let (response, outcome) = oneshot::channel();
        let newest = ShardId(request.newest_shard);
        let is_on_tick = request.is_on_tick;
        let submission =
            BatchSubmission { batch, declaring, newest, is_on_tick, response, span, _room: room };
        let queue = if is_on_tick { &self.tick_queue } else { &self.ready_queue };
        queue
            .send(submission)
            .await
            .map_err(|_| AppendError::failed(ErrorKind::Unavailable, "this node is stopping"))?;
        Ok(outcome)
    }
}
