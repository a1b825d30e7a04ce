//! Runs the work of a read on heads, off the async threads where it is long, and turns its failures into responses.

use std::sync::Arc;

use futures::{StreamExt, TryStreamExt};
use head::{Head, HeadError};
use model::{ErrorKind, TimestampMs};
use proto::error::{large_read, mark_memory_busy, memory_short, status};
use service::WorkLength;
use storage::{MemoryError, ReaderClass, StorageError, WorkPool};
use tonic::Status;

use super::size::LargeRead;

/// How many heads one request reads at a time.
pub(crate) const HEADS_IN_FLIGHT_MAX: usize = 4;

/// One head to work on.
pub(crate) struct HeadTask {
    pub(crate) head: Arc<Head>,
    /// The first ms that the head answers for.
    pub(crate) from_ms: TimestampMs,
    pub(crate) size: WorkLength,
    /// Where long work runs.
    pub(crate) pool: WorkPool,
}

impl HeadTask {
    /// Creates a task for work on what a head holds now, regardless of blocks.
    pub(crate) fn for_all_samples(head: &Arc<Head>, reader: ReaderClass) -> Self {
        Self {
            head: Arc::clone(head),
            from_ms: TimestampMs::MAX,
            size: WorkLength::Long,
            pool: reader.work_pool(),
        }
    }

    /// Runs CPU-bound work on the head.
    ///
    /// # Errors
    /// Those of the work. It also fails when the head no longer holds all samples from `from_ms` on: a window that was dropped
    /// meanwhile is in blocks that the caller's view does not know.
    pub(crate) async fn run<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Head) -> Result<T, HeadError> + Send + 'static,
    ) -> Result<T, StorageError> {
        let head = Arc::clone(&self.head);
        let from_ms = self.from_ms;
        let read = self.size.run_in(self.pool, move || {
            let result = work(&head)?;
            let dropped_until_ms = head.dropped_until_ms();
            if dropped_until_ms > from_ms {
                Err(HeadError::Stale { from_ms, dropped_until_ms })
            } else {
                Ok(result)
            }
        });
        match read.await {
            Ok(Ok(result)) => Ok(result),
            Ok(Err(HeadError::Memory(error))) => Err(error.into()),
            Ok(Err(error)) => Err(StorageError::with_source(error.kind(), error.to_string(), error)),
            Err(panic) => Err(StorageError::with_source(
                ErrorKind::Internal,
                format!("reading the head failed: {panic}"),
                panic,
            )),
        }
    }
}

/// Runs the same work on each head, and returns the results in their order.
pub(crate) async fn run_on_heads<T: Send + 'static>(
    tasks: Vec<HeadTask>,
    work: impl Fn(&Head) -> Result<T, HeadError> + Send + Sync + 'static,
) -> Result<Vec<T>, StorageError> {
    let work = Arc::new(work);
    let mut runs = Vec::with_capacity(tasks.len());
    for task in tasks {
        let work = Arc::clone(&work);
        runs.push(async move { task.run(move |head| work(head)).await });
    }
    futures::stream::iter(runs).buffered(HEADS_IN_FLIGHT_MAX).try_collect().await
}

/// Returns the response to a read that failed.
pub(crate) fn refuse_read(reader: ReaderClass, error: &StorageError) -> Status {
    if error.source.as_ref().is_some_and(|source| source.is::<LargeRead>()) {
        return large_read();
    }
    let is_memory_short = error.kind == ErrorKind::Unavailable && MemoryError::caused(error);
    // The replicas hold the same heads, so a read that is too much for one would next fill the memory of the others. But an alert may
    // depend on a rule, so its querier asks them all the same.
    if is_memory_short && reader == ReaderClass::Dashboard {
        let refusal = memory_short(format!("an ingester refused the read: {error}"));
        let is_busy = MemoryError::find_in(error).is_some_and(MemoryError::is_due_to_others);
        return if is_busy { mark_memory_busy(refusal) } else { refusal };
    }
    status(error.kind, error.to_string())
}
