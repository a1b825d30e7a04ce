//! Moves CPU-bound work off the async threads.

use model::ErrorReason;
use service::WorkLength;
use work_pool::WorkPool;

use crate::error::BlockError;

/// Runs CPU-bound work on an object as [`service::blocking`] does.
pub(crate) async fn on_blocking_thread<T: Send + 'static>(
    object: &str,
    work: impl FnOnce() -> Result<T, BlockError> + Send + 'static,
) -> Result<T, BlockError> {
    run(WorkLength::Long, None, object, work).await
}

/// Runs CPU-bound work on an object as [`WorkLength::run`] does; that of a query has a pool.
pub(crate) async fn run<T: Send + 'static>(
    size: WorkLength,
    pool: Option<WorkPool>,
    object: &str,
    work: impl FnOnce() -> Result<T, BlockError> + Send + 'static,
) -> Result<T, BlockError> {
    let outcome = match pool {
        Some(pool) => size.run_in(pool, work).await,
        None => size.run(work).await,
    };
    outcome.map_err(|error| BlockError::Task {
        object: object.to_owned(),
        reason: ErrorReason::from_cause(error),
    })?
}
