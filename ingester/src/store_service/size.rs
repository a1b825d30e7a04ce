//! Refuses a read that was admitted as small once it turns out to be large, so that its querier admits it again.
//!
//! The querier says how many series a small read may match, which is fewer for many steps or a long range.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use model::{ErrorKind, Matcher};
use proto::store::Scope;
use storage::StorageError;

use super::work::HeadTask;

/// The source of the error by which a read is refused.
#[derive(Debug, thiserror::Error)]
#[error("the read is large")]
pub(super) struct LargeRead;

/// Counts the series of one request, over all its heads and selectors.
pub(crate) struct ReadSize {
    /// 0 if the request may be large.
    series_max: u64,
    series: AtomicU64,
}

impl ReadSize {
    pub(super) fn from_scope(scope: Option<&Scope>) -> Self {
        Self { series_max: scope.map_or(0, |scope| scope.small_series_max), series: AtomicU64::new(0) }
    }

    /// Counts the series of a selector in a head. Call it before they are read.
    pub(crate) async fn check(&self, task: &HeadTask, matchers: &Arc<[Matcher]>) -> Result<(), StorageError> {
        if self.series_max == 0 {
            return Ok(());
        }
        let matchers = Arc::clone(matchers);
        let series = task.run(move |head| Ok(head.count_matches(&matchers))).await?;
        if self.series.fetch_add(series, Ordering::Relaxed) + series <= self.series_max {
            return Ok(());
        }
        // The engine would answer an exceeded limit with shorter slices.
        Err(StorageError::with_source(ErrorKind::Cancelled, LargeRead.to_string(), LargeRead))
    }
}
