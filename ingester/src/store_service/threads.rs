//! Limits the threads of large reads for dashboards. The system divides processor time equally among threads, so a thread for each
//! read would leave too little for replication, writes and rules.
//!
//! [`service::BlockingLimit`] would not do: its work keeps a permit until it ends, even when the caller has left.

use std::num::NonZero;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use storage::ReaderClass;
use tokio::sync::Semaphore;
use tokio::task::JoinError;
use tokio_util::task::AbortOnDropHandle;

/// More than one, since reads also wait for the head's lock.
const THREADS_PER_CORE: usize = 2;
/// How long a read counts towards the limit. A costly pattern cannot be interrupted, and must not hold up everybody until it ends.
const PERMIT_TIME_MAX: Duration = Duration::from_secs(1);

/// The limit for one kind of reads. Clones share it.
#[derive(Clone)]
pub(crate) struct DashboardThreads(Arc<Semaphore>);

impl DashboardThreads {
    /// Creates a limit for the cores that this process may use.
    pub(crate) fn new() -> Self {
        let cores = std::thread::available_parallelism().map_or(1, NonZero::get);
        Self(Arc::new(Semaphore::new(cores * THREADS_PER_CORE)))
    }

    /// Returns the limit of a reader. Rules have none here, so that an alert never waits for the slow read of another.
    pub(crate) fn limit_for(&self, reader: ReaderClass) -> Option<Self> {
        (reader == ReaderClass::Dashboard).then(|| self.clone())
    }

    /// Starts a read in its turn. A caller that leaves frees its place.
    ///
    /// # Errors
    /// If the read panicked.
    pub(crate) async fn run<T: Send + 'static>(
        &self,
        read: impl Future<Output = T> + Send + 'static,
    ) -> Result<T, JoinError> {
        let permits = Arc::clone(&self.0);
        // A task holds the permit, because the caller may be a response that its client has stopped reading.
        let task = tokio::spawn(async move {
            let permit = permits.acquire().await.expect("the semaphore is never closed");
            let mut read = pin!(read);
            if let Ok(result) = tokio::time::timeout(PERMIT_TIME_MAX, &mut read).await {
                return result;
            }
            drop(permit);
            read.await
        });
        AbortOnDropHandle::new(task).await
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;
    use head::{Head, HeadConfig};
    use service::WorkSize;
    use tokio::sync::oneshot;
    use tokio::time::Instant;

    use super::*;
    use crate::store_service::work::HeadTask;

    async fn time_read(threads: &DashboardThreads, reader: ReaderClass, size: WorkSize) -> Duration {
        let head = Arc::new(Head::new(HeadConfig::LATE));
        let task = HeadTask { size, ..HeadTask::for_all_samples(&head, threads.limit_for(reader)) };
        let began = Instant::now();
        task.run(|_| Ok(())).await.unwrap();
        began.elapsed()
    }

    #[tokio::test(start_paused = true)]
    async fn a_slow_read_holds_up_only_large_reads_of_dashboards_and_only_for_a_second() {
        let threads = DashboardThreads(Arc::new(Semaphore::new(1)));
        let (finish, finished) = oneshot::channel();
        let mut slow = threads.run(finished).boxed();
        assert!((&mut slow).now_or_never().is_none());
        for (reader, size, wait) in [
            (ReaderClass::Rule, WorkSize::Large, Duration::ZERO),
            (ReaderClass::GrafanaRule, WorkSize::Large, Duration::ZERO),
            (ReaderClass::Dashboard, WorkSize::Small, Duration::ZERO),
            (ReaderClass::Dashboard, WorkSize::Large, PERMIT_TIME_MAX),
        ] {
            assert_eq!(time_read(&threads, reader, size).await, wait, "{reader:?}, {size:?}");
        }
        finish.send(7).unwrap();
        assert_eq!(slow.await.unwrap(), Ok(7));
    }

    #[tokio::test(start_paused = true)]
    async fn a_cancelled_read_holds_up_nobody() {
        let threads = DashboardThreads(Arc::new(Semaphore::new(1)));
        let endless = threads.run(std::future::pending::<()>());
        assert!(tokio::time::timeout(PERMIT_TIME_MAX / 10, endless).await.is_err());
        assert_eq!(time_read(&threads, ReaderClass::Dashboard, WorkSize::Large).await, Duration::ZERO);
    }
}
