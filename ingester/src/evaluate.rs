//! Fragments of queries, evaluated over the heads here: the engine selects from the shards that the request names as
//! if they were all there is.

use std::sync::Arc;

use async_trait::async_trait;
use head::HeadSeries;
use proto::error::kind_of_status;
use selection::{ExternalLabels, PartSeries, SeriesSelector, merge_series};
use service::WorkSize;
use storage::{QueryMemory, SelectRequest, SeriesSet, StorageError, WantedSamples};
use tonic::Status;

use crate::reads::HeadRead;
use crate::store_service::on_head;

/// The heads of one request.
pub(crate) struct HeadsOfRequest {
    pub(crate) heads: Arc<Vec<HeadRead>>,
    pub(crate) external: Arc<ExternalLabels>,
    pub(crate) series_max: usize,
}

#[async_trait]
impl SeriesSelector for HeadsOfRequest {
    async fn select(&self, request: &SelectRequest, memory: &QueryMemory) -> Result<SeriesSet, StorageError> {
        let mut parts = Vec::with_capacity(self.heads.len());
        let mut held = memory.empty();
        for HeadRead { head, from_ms, .. } in self.heads.iter() {
            let matchers = self.external.localize(&request.matchers);
            let from_ms = *from_ms;
            let range = request.range;
            let wanted = request.wanted;
            let series_max = self.series_max;
            let size = WorkSize::small_if(head.selects_quickly(&matchers));
            let series = on_head(head, from_ms, size, move |head| {
                let selection = head.selection(&matchers, range, from_ms)?;
                match wanted {
                    WantedSamples::All => selection.all(head, series_max),
                    WantedSamples::Newest => selection.newest_only().all(head, series_max),
                }
            });
            let part = |HeadSeries { labels, chunks }| PartSeries { labels, chunks };
            let part: Vec<PartSeries> = series.await.map_err(storage_error)?.into_iter().map(part).collect();
            held.grow(part.iter().map(PartSeries::size_bytes).sum())?;
            parts.push(part);
        }
        let series = merge_series(parts, &self.external, &request.matchers).await?;
        Ok(SeriesSet { series, warnings: Vec::new(), memory: Some(Arc::new(held)), coarse: None })
    }
}

fn storage_error(status: Status) -> StorageError {
    StorageError::with_source(kind_of_status(&status), status.message().to_owned(), status)
}
