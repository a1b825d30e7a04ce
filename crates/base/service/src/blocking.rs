//! Runs CPU-bound or blocking work off the async tasks.

use std::sync::Arc;

use tokio::runtime::{Handle, RuntimeFlavor};
use tokio::sync::{Semaphore, oneshot};
use tokio::task::{JoinError, spawn_blocking};
use work_pool::WorkPool;

/// Runs work on the runtime's blocking threads.
///
/// On a single-threaded runtime the work runs in place, so that the order of tasks is deterministic, as simulations
/// need. The work must not wait for tasks of the runtime.
///
/// # Errors
/// If the work panicked. In place, the panic continues.
pub async fn blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> Result<T, JoinError> {
    let (sender, mut receiver) = oneshot::channel();
    // Sending fails when the caller has gone.
    blocking_boxed(Box::new(move || drop(sender.send(work())))).await?;
    Ok(receiver.try_recv().expect("the work has ended without a panic"))
}

// Not generic, so that the runtime's code for a task is compiled once for all work.
async fn blocking_boxed(work: Box<dyn FnOnce() + Send>) -> Result<(), JoinError> {
    if Handle::current().runtime_flavor() == RuntimeFlavor::CurrentThread {
        work();
        return Ok(());
    }
    spawn_blocking(work).await
}

/// Limits how many blocking threads one kind of work uses.
#[derive(Debug)]
pub struct BlockingLimit(Arc<Semaphore>);

impl BlockingLimit {
    /// Allows this many threads at once.
    pub fn new(threads_max: usize) -> Self {
        Self(Arc::new(Semaphore::new(threads_max)))
    }

    /// Waits for a permit, and runs work as [`blocking`] does.
    ///
    /// # Errors
    /// If the work panicked on another thread.
    pub async fn run<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, JoinError> {
        let permit = Arc::clone(&self.0).acquire_owned().await.expect("the semaphore is never closed");
        blocking(move || {
            // The thread keeps it, since it goes on when the caller leaves.
            let _permit = permit;
            work()
        })
        .await
    }
}

/// How long some CPU-bound work takes, as far as is known beforehand.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WorkLength {
    /// A fraction of a millisecond at most, which is about what it takes to wake another thread.
    Short,
    /// Longer, or not known.
    Long,
}

impl WorkLength {
    /// Returns `Short` if the condition holds.
    pub fn short_if(is_short: bool) -> Self {
        if is_short { Self::Short } else { Self::Long }
    }

    /// Runs short work in place, and long work as [`blocking`] does.
    ///
    /// # Errors
    /// If the work panicked on another thread.
    pub async fn run<T: Send + 'static>(
        self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, JoinError> {
        match self {
            Self::Short => Ok(work()),
            Self::Long => blocking(work).await,
        }
    }

    /// Runs the work of a read as [`Self::run`] does, but long work runs in time slices of a pool.
    ///
    /// # Errors
    /// If the work panicked on another thread.
    pub async fn run_in<T: Send + 'static>(
        self,
        pool: WorkPool,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, JoinError> {
        if self == Self::Short || Handle::current().runtime_flavor() == RuntimeFlavor::CurrentThread {
            return Ok(work());
        }
        pool.run(work).await
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;

    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn work_keeps_its_turn_when_the_caller_leaves() {
        let limit = BlockingLimit::new(1);
        let (finish, finished) = oneshot::channel::<()>();
        assert!(limit.run(|| finished.blocking_recv()).now_or_never().is_none());
        assert_eq!(limit.0.available_permits(), 0);
        drop(finish);
        assert_eq!(limit.run(|| 7).await.unwrap(), 7);
    }
}
