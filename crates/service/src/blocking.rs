//! Runs CPU-bound or blocking work off the async tasks.

use tokio::runtime::{Handle, RuntimeFlavor};
use tokio::sync::oneshot;
use tokio::task::{JoinError, spawn_blocking};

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

/// How long some CPU-bound work takes, as far as is known beforehand.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WorkSize {
    /// A fraction of a millisecond at most, which is about what it takes to wake another thread.
    Small,
    /// Longer, or not known.
    Large,
}

impl WorkSize {
    /// Returns `Small` if the condition holds.
    pub fn small_if(is_small: bool) -> Self {
        if is_small { Self::Small } else { Self::Large }
    }

    /// Runs small work in place, and large work as [`blocking`] does.
    ///
    /// # Errors
    /// As [`blocking`].
    pub async fn run<T: Send + 'static>(
        self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, JoinError> {
        match self {
            Self::Small => Ok(work()),
            Self::Large => blocking(work).await,
        }
    }
}
