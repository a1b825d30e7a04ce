//! The port for admin operations that change stored data.

use async_trait::async_trait;
use model::{Matcher, TimeRange};
use storage::StorageError;

/// Changes stored data.
#[async_trait]
pub trait Admin: Send + Sync {
    /// Deletes all samples in a closed range of the series that satisfy all matchers of one of the selectors. Once it returns,
    /// no query that begins then or later sees them.
    ///
    /// # Errors
    /// Kind `Invalid` for selectors that are too long; `Unavailable` when a part of the cluster does not answer, or too many
    /// deletes wait to be folded into blocks: the request may then be done in part, and can be sent again.
    async fn delete_series(&self, selectors: Vec<Vec<Matcher>>, range: TimeRange)
    -> Result<(), StorageError>;

    /// Requests that deleted samples be removed from disk soon.
    ///
    /// # Errors
    /// Kind `Unavailable` when the cluster does not answer.
    async fn clean_tombstones(&self) -> Result<(), StorageError>;
}
