//! Adapts a source that only selects series to the reading port, for evaluations next to the data.

use async_trait::async_trait;
use model::{ErrorKind, LabelSet, TenantScope};
use storage::{LabelRequest, LabelResponse, QueryMemory, Queryable, SelectRequest, SeriesSet, StorageError};

/// Selects series; the only part of [`Queryable`] that an evaluation next to the data needs.
#[async_trait]
pub trait SeriesSelector: Send + Sync {
    /// Like [`Queryable::select`].
    ///
    /// # Errors
    /// Fails like [`Queryable`].
    async fn select(&self, request: &SelectRequest, memory: &QueryMemory) -> Result<SeriesSet, StorageError>;
}

/// Storage for the engine that supports only selects.
pub struct SelectOnlyStorage<S>(pub S);

fn only_selects<T>() -> Result<T, StorageError> {
    Err(StorageError::new(ErrorKind::Internal, "this storage only selects series: queriers list labels"))
}

#[async_trait]
impl<S: SeriesSelector> Queryable for SelectOnlyStorage<S> {
    async fn select(&self, request: &SelectRequest, memory: &QueryMemory) -> Result<SeriesSet, StorageError> {
        self.0.select(request, memory).await
    }

    async fn label_names(&self, _: &LabelRequest) -> Result<LabelResponse<String>, StorageError> {
        only_selects()
    }

    async fn label_values(&self, _: &str, _: &LabelRequest) -> Result<LabelResponse<String>, StorageError> {
        only_selects()
    }

    async fn series(&self, _: &LabelRequest) -> Result<LabelResponse<LabelSet>, StorageError> {
        only_selects()
    }

    fn scope(&self) -> TenantScope {
        TenantScope::All
    }

    fn series_max(&self) -> usize {
        // The selector applies the limit of the request that it serves.
        usize::MAX
    }
}
