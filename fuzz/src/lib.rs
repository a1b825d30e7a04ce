//! What several fuzz targets share.

use std::sync::LazyLock;

use async_trait::async_trait;
use model::LabelSet;
use storage::{
    LabelRequest, LabelResponse, QueryMemory, Queryable, SelectRequest, SeriesPartition, SeriesSet,
    StorageError,
};
use tokio::runtime::Runtime;

/// Runs the queries of a target.
pub static RUNTIME: LazyLock<Runtime> =
    LazyLock::new(|| tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime"));

/// Lets the product catch the panics of the library that reads a block's label values. Uncaught ones still end the run.
pub fn allow_caught_panics() {
    let abort = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |panic| {
        if !panic.location().is_some_and(|location| location.file().contains("/fst-")) {
            abort(panic);
        }
    }));
}

/// Data without any series.
#[derive(Default)]
pub struct EmptyData {
    /// Makes the divisions to which parts of queries are sent.
    pub divisions: Option<Box<dyn Fn() -> Vec<SeriesPartition> + Send + Sync>>,
}

#[async_trait]
impl Queryable for EmptyData {
    fn divisions(&self) -> Vec<SeriesPartition> {
        self.divisions.as_ref().map_or_else(Vec::new, |divisions| divisions())
    }

    async fn select(&self, _: &SelectRequest, _: &QueryMemory) -> Result<SeriesSet, StorageError> {
        Ok(SeriesSet::default())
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
}
