//! The port for admin operations that change stored data, or block queries.

use async_trait::async_trait;
use config::norn::BlockedQuery;
use model::{Matcher, TimeRange, TimestampMs};
use storage::StorageError;

/// A delete whose samples are still stored.
#[derive(Clone, Debug)]
pub struct DeleteStatus {
    /// The id by which it is cancelled.
    pub id: String,
    /// `undoable`, `final`, or `incomplete` if it may not have reached all shards.
    pub state: &'static str,
    /// Its selectors, in PromQL.
    pub selectors: Vec<String>,
    /// The times that it deletes.
    pub range: TimeRange,
    /// When it was requested.
    pub requested_ms: TimestampMs,
    /// When it becomes final; `None` if it is.
    pub undo_until_ms: Option<TimestampMs>,
    /// The intervals in which downsampled data keeps its samples, because they also hold others and cannot be made again.
    pub kept: Vec<TimeRange>,
}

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

    /// Returns the deletes whose samples are still stored, oldest first.
    ///
    /// # Errors
    /// Kind `Unavailable` when the cluster is not known yet.
    fn deletes(&self) -> Result<Vec<DeleteStatus>, StorageError>;

    /// Takes a delete back. Once it returns, every query that begins sees the samples again.
    ///
    /// # Errors
    /// Kind `Invalid` for a malformed id or a final delete, `NotFound` for an unknown one; `Unavailable` when the cluster does not
    /// answer.
    async fn cancel_delete(&self, id: &str) -> Result<(), StorageError>;

    /// Makes all deletes final, and requests that their samples be removed from disk soon.
    ///
    /// # Errors
    /// Kind `Unavailable` when the cluster does not answer.
    async fn clean_tombstones(&self) -> Result<(), StorageError>;

    /// Makes all queriers of the cluster refuse some queries. It replaces a block with the same pattern.
    ///
    /// # Errors
    /// Kind `LimitExceeded` when there are too many blocks; `Unavailable` when the cluster does not answer.
    async fn block_query(&self, block: BlockedQuery) -> Result<(), StorageError>;

    /// Removes a block that [`Admin::block_query`] added. `key` is its pattern, dashboard and panel.
    ///
    /// # Errors
    /// Kind `NotFound` when none has that key; `Unavailable` when the cluster does not answer.
    async fn unblock_query(&self, key: [&str; 3]) -> Result<(), StorageError>;
}
