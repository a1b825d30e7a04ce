//! Connects a running query with the gate that admitted it.
//!
//! Only the code that reads knows whether a query needs the bucket or another system, and it is many calls below the gate. So
//! the admission belongs to the query's task. Outside a query, nothing here has an effect.

use std::sync::Arc;

use model::ErrorKind;

use crate::StorageError;

tokio::task_local! {
    static CURRENT: Arc<dyn QueryAdmission>;
}

/// The place of a running query.
pub trait QueryAdmission: Send + Sync {
    /// Returns whether the query is a rule's.
    fn is_for_rule(&self) -> bool;

    /// Exchanges the place for one of those that may wait for remote data; `false` when none is free.
    fn allow_remote_reads(&self) -> bool;
}

/// Runs a query under its admission.
pub async fn admitted<T>(admission: Arc<dyn QueryAdmission>, query: impl Future<Output = T>) -> T {
    CURRENT.scope(admission, query).await
}

/// Returns whether the current query is a rule's.
pub fn is_for_rule() -> bool {
    CURRENT.try_with(|admission| admission.is_for_rule()).unwrap_or(false)
}

/// Must be called before the current query waits for a gateway, another cluster or another system.
///
/// # Errors
/// When no place for such queries is free. The gate then discards the attempt, and runs the query again when one is.
pub fn before_remote_read() -> Result<(), StorageError> {
    if CURRENT.try_with(|admission| admission.allow_remote_reads()).unwrap_or(true) {
        return Ok(());
    }
    Err(StorageError::new(ErrorKind::LimitExceeded, "too many concurrent queries read remote data"))
}
