//! Moves CPU-bound work off the async threads.

use model::ErrorReason;
use service::WorkSize;

use crate::error::BlockError;

/// Runs CPU-bound work on an object as [`service::blocking`] does.
pub(crate) async fn on_blocking_thread<T: Send + 'static>(
    object: &str,
    work: impl FnOnce() -> Result<T, BlockError> + Send + 'static,
) -> Result<T, BlockError> {
    run(WorkSize::Large, object, work).await
}

/// Runs CPU-bound work on an object as [`WorkSize::run`] does.
pub(crate) async fn run<T: Send + 'static>(
    size: WorkSize,
    object: &str,
    work: impl FnOnce() -> Result<T, BlockError> + Send + 'static,
) -> Result<T, BlockError> {
    size.run(work).await.map_err(|error| BlockError::Task {
        object: object.to_owned(),
        reason: ErrorReason::from_cause(error),
    })?
}
