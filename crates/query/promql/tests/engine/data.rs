//! Data for the engine: a function that answers selections, behind the reading port.

use std::sync::Arc;

use async_trait::async_trait;
use model::{LabelSet, TenantScope};
use storage::{LabelRequest, LabelResponse, QueryMemory, Queryable, SelectRequest, SeriesSet, StorageError};

/// Answers selections with a function. The engine asks for nothing else, so all other answers are empty.
struct SelectFn<F>(F);

/// Returns data that answers selections with a function.
pub(crate) fn responding<F, A>(select: F) -> Arc<dyn Queryable>
where
    F: Fn(&SelectRequest) -> A + Send + Sync + 'static,
    A: Future<Output = Result<SeriesSet, StorageError>> + Send + 'static,
{
    Arc::new(SelectFn(select))
}

#[async_trait]
impl<F, A> Queryable for SelectFn<F>
where
    F: Fn(&SelectRequest) -> A + Send + Sync + 'static,
    A: Future<Output = Result<SeriesSet, StorageError>> + Send + 'static,
{
    async fn select(&self, request: &SelectRequest, _: &QueryMemory) -> Result<SeriesSet, StorageError> {
        self.0(request).await
    }

    async fn label_names(&self, _: &LabelRequest) -> Result<LabelResponse<String>, StorageError> {
        Ok(LabelResponse::default())
    }

    async fn label_values(&self, _: &str, _: &LabelRequest) -> Result<LabelResponse<String>, StorageError> {
        Ok(LabelResponse::default())
    }

    async fn series(&self, _: &LabelRequest) -> Result<LabelResponse<LabelSet>, StorageError> {
        Ok(LabelResponse::default())
    }

    fn scope(&self) -> TenantScope {
        TenantScope::All
    }

    fn series_max(&self) -> usize {
        usize::MAX
    }
}
