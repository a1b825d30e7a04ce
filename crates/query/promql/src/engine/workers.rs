//! Runs work that would block an async thread. A panic in it becomes an error of its query alone.

use std::panic::{AssertUnwindSafe, catch_unwind};

use tokio::sync::oneshot;

use crate::error::QueryError;
use crate::exec::EvalWorkers;

/// Runs an evaluation here, or on a thread of its own, so that the system shares the processors between a small query and a
/// big one; its blocks of series go to the CPU pool besides. A panic becomes an error.
pub(crate) async fn on_workers<T: Send + 'static>(
    workers: EvalWorkers,
    work: impl FnOnce() -> Result<T, QueryError> + Send + 'static,
) -> Result<T, QueryError> {
    if workers == EvalWorkers::Caller {
        return caught(work);
    }
    elsewhere(|job| drop(tokio::task::spawn_blocking(job)), work).await
}

/// Runs work that waits for nothing on the CPU pool. A panic becomes an error.
pub(crate) async fn on_pool<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, QueryError> + Send + 'static,
) -> Result<T, QueryError> {
    elsewhere(rayon::spawn, work).await
}

/// Hands work to other threads as a box, so that their code for a job is compiled once.
async fn elsewhere<T: Send + 'static>(
    spawn: fn(Box<dyn FnOnce() + Send>),
    work: impl FnOnce() -> Result<T, QueryError> + Send + 'static,
) -> Result<T, QueryError> {
    let (sender, receiver) = oneshot::channel();
    // Sending fails when the caller has dropped the future.
    spawn(Box::new(move || drop(sender.send(caught(work)))));
    receiver.await.map_err(|_| QueryError::Cancelled)?
}

fn caught<T>(work: impl FnOnce() -> Result<T, QueryError>) -> Result<T, QueryError> {
    catch_unwind(AssertUnwindSafe(work)).unwrap_or_else(|panic| Err(panic_error(&*panic)))
}

fn panic_error(panic: &(dyn std::any::Any + Send)) -> QueryError {
    let text = panic.downcast_ref::<&str>().map(|text| (*text).to_owned());
    let text = text.or_else(|| panic.downcast_ref::<String>().cloned());
    QueryError::Internal(text.unwrap_or_else(|| "panic".to_owned()))
}
