//! Moves CPU-bound work off the async threads.

use tokio::runtime::{Handle, RuntimeFlavor};

use crate::error::BlockError;

/// Runs CPU-bound work on a blocking thread; in place where the runtime has only one thread, so that simulations
/// repeat.
pub(crate) async fn on_blocking_thread<T: Send + 'static>(
    object: &str,
    work: impl FnOnce() -> Result<T, BlockError> + Send + 'static,
) -> Result<T, BlockError> {
    if Handle::current().runtime_flavor() == RuntimeFlavor::CurrentThread {
        return work();
    }
    let ended =
        |e: tokio::task::JoinError| BlockError::Task { object: object.to_owned(), reason: e.to_string() };
    tokio::task::spawn_blocking(work).await.map_err(ended)?
}

/// Runs small work in place, and other work as [`on_blocking_thread`] does.
pub(crate) async fn in_place_if<T: Send + 'static>(
    is_small: bool,
    object: &str,
    work: impl FnOnce() -> Result<T, BlockError> + Send + 'static,
) -> Result<T, BlockError> {
    if is_small { work() } else { on_blocking_thread(object, work).await }
}
