//! Runs the work of a read on heads, off the async threads where it is large, and turns its failures into responses.

use std::num::NonZero;
use std::sync::Arc;

use futures::{StreamExt, TryStreamExt};
use head::{Head, HeadError};
use model::{ErrorKind, TimestampMs};
use proto::error::{memory_short, status};
use service::{BlockingLimit, WorkSize};
use storage::{MemoryError, ReaderClass, StorageError};
use tonic::Status;

/// How many heads one request reads at a time.
pub(crate) const HEADS_IN_FLIGHT_MAX: usize = 4;

/// More than one, so that a slow read or two leave threads for the others.
const DASHBOARD_THREADS_PER_CORE: usize = 2;

/// Limits the threads of one kind of large reads for dashboards. The system divides processor time equally among threads, so a thread
/// for each read would leave too little for replication, writes and rules.
pub(crate) struct DashboardThreads(Arc<BlockingLimit>);

impl DashboardThreads {
    /// Creates a limit for the cores that this process may use.
    pub(crate) fn new() -> Self {
        Self::for_cores(std::thread::available_parallelism().map_or(1, NonZero::get))
    }

    fn for_cores(cores: usize) -> Self {
        Self(Arc::new(BlockingLimit::new(cores * DASHBOARD_THREADS_PER_CORE)))
    }

    /// Returns the limit of a reader. Rules have none here, so that an alert never waits for the slow read of another.
    pub(crate) fn limit_for(&self, reader: ReaderClass) -> Option<Arc<BlockingLimit>> {
        (reader == ReaderClass::Dashboard).then(|| Arc::clone(&self.0))
    }
}

/// One head to work on.
pub(crate) struct HeadTask {
    pub(crate) head: Arc<Head>,
    /// The first ms that the head answers for.
    pub(crate) from_ms: TimestampMs,
    pub(crate) size: WorkSize,
    /// Where large work waits for a thread; with `None` it gets one at once.
    pub(crate) threads: Option<Arc<BlockingLimit>>,
}

impl HeadTask {
    /// Creates a task for work on what a head holds now, regardless of blocks.
    pub(crate) fn for_all_samples(head: &Arc<Head>, threads: Option<Arc<BlockingLimit>>) -> Self {
        Self { head: Arc::clone(head), from_ms: TimestampMs::MAX, size: WorkSize::Large, threads }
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
        let read = move || {
            let result = work(&head)?;
            let dropped_until_ms = head.dropped_until_ms();
            if dropped_until_ms > from_ms {
                Err(HeadError::Stale { from_ms, dropped_until_ms })
            } else {
                Ok(result)
            }
        };
        let outcome = match &self.threads {
            Some(threads) if self.size == WorkSize::Large => threads.run(read).await,
            _ => self.size.run(read).await,
        };
        match outcome {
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
    let is_memory_short = error.kind == ErrorKind::Unavailable && MemoryError::caused(error);
    // The replicas hold the same heads, so a read that is too much for one would next fill the memory of the others. But an alert may
    // depend on a rule, so its querier asks them all the same.
    if is_memory_short && reader == ReaderClass::Dashboard {
        return memory_short(format!("an ingester refused the read: {error}"));
    }
    status(error.kind, error.to_string())
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;
    use head::HeadConfig;
    use tokio::sync::oneshot;

    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn only_large_reads_of_dashboards_wait_for_a_thread() {
        let head = Arc::new(Head::new(HeadConfig::LATE));
        let threads = DashboardThreads::for_cores(1);
        let task_of = |reader| HeadTask::for_all_samples(&head, threads.limit_for(reader));
        let dashboard = task_of(ReaderClass::Dashboard);
        let slow_reads = [(); DASHBOARD_THREADS_PER_CORE].map(|()| {
            let (finish, finished) = oneshot::channel::<()>();
            assert!(dashboard.run(|_| Ok(finished.blocking_recv())).now_or_never().is_none());
            finish
        });
        let (report, has_run) = oneshot::channel();
        assert!(dashboard.run(|_| Ok(report.send(()))).now_or_never().is_none());
        assert!(has_run.await.is_err(), "it still waited when its reader left");

        let small = HeadTask { size: WorkSize::Small, ..task_of(ReaderClass::Dashboard) };
        for task in [small, task_of(ReaderClass::Rule), task_of(ReaderClass::GrafanaRule)] {
            assert_eq!(task.run(|_| Ok(1)).await.unwrap(), 1);
        }
        drop(slow_reads);
        assert_eq!(dashboard.run(|_| Ok(2)).await.unwrap(), 2);
    }
}
