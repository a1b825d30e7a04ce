//! Runs work that would block an async thread. A panic in it becomes an error of its query alone.

use std::panic::{AssertUnwindSafe, catch_unwind};

use storage::WorkPool;

use crate::error::QueryError;
use crate::exec::EvalWorkers;

/// Runs an evaluation here, or in a pool. A panic becomes an error.
pub(crate) async fn on_workers<T: Send + 'static>(
    pool: WorkPool,
    workers: EvalWorkers,
    work: impl FnOnce() -> Result<T, QueryError> + Send + 'static,
) -> Result<T, QueryError> {
    if workers == EvalWorkers::Caller { caught(work) } else { on_pool(pool, work).await }
}

/// Runs work that waits for nothing in a pool. A panic becomes an error.
pub(crate) async fn on_pool<T: Send + 'static>(
    pool: WorkPool,
    work: impl FnOnce() -> Result<T, QueryError> + Send + 'static,
) -> Result<T, QueryError> {
    // The job fails only when the runtime stops.
    pool.run(move || caught(work)).await.map_err(|_| QueryError::Cancelled)?
}

fn caught<T>(work: impl FnOnce() -> Result<T, QueryError>) -> Result<T, QueryError> {
    catch_unwind(AssertUnwindSafe(work)).unwrap_or_else(|panic| Err(panic_error(&*panic)))
}

fn panic_error(panic: &(dyn std::any::Any + Send)) -> QueryError {
    let text = panic.downcast_ref::<&str>().map(|text| (*text).to_owned());
    let text = text.or_else(|| panic.downcast_ref::<String>().cloned());
    QueryError::Internal(text.unwrap_or_else(|| "panic".to_owned()))
}
