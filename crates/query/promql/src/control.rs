//! Watching a query from outside, and stopping it.

use std::sync::Arc;

use storage::MemoryReservation;

use crate::error::QueryError;
use crate::exec::{QueryBudget, StopReason};

/// The progress of one query, and a way to stop it. Clones refer to the same query.
#[derive(Clone, Debug)]
pub struct QueryControl(pub(crate) Arc<QueryBudget>);

impl QueryControl {
    /// Returns how many samples were decoded so far.
    pub fn samples_read(&self) -> u64 {
        self.0.samples_read()
    }

    /// Returns how many bytes the query holds now.
    pub fn memory_bytes(&self) -> u64 {
        self.0.memory.used()
    }

    /// Returns the peak number of bytes that the query has held at once.
    pub fn memory_bytes_peak(&self) -> u64 {
        self.0.memory.peak()
    }

    /// Waits until the query is stopped; returns the error that it ends with.
    pub async fn stopped(&self) -> QueryError {
        self.0.stopped().await
    }

    /// Reserves memory for the query.
    ///
    /// # Errors
    /// If the query, its tenant or the process has no more.
    pub fn reserve(&self, bytes: u64) -> Result<MemoryReservation, QueryError> {
        Ok(self.0.memory.reserve(bytes)?)
    }

    /// Stops the query: it ends with [`QueryError::Cancelled`], and its workers stop at their next block of series.
    pub fn cancel(&self) {
        self.0.stop(StopReason::Cancelled);
    }
}
