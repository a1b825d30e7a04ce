//! Evaluates fragments of queries over blocks: the engine selects from the blocks in the request as if there were no
//! others.

use std::collections::BTreeSet;
use std::sync::Arc;

use async_trait::async_trait;
use block::{BlockSeries, SelectedSeries};
use model::BlockId;
use selection::{
    ExternalLabels, FormReport, PartSeries, SeriesSelector, choose, coarse_of, is_needed, merge_series,
};
use storage::{QueryMemory, SelectRequest, SeriesSet, StorageError};

use crate::block_errors::BlockErrorMapper;
use crate::blocks::OpenBlocks;
use crate::deletes::RequestedBlock;
use crate::select::SelectQuery;

/// Blocks of one request, as a source for the engine.
pub(crate) struct BlocksOfRequest {
    pub(crate) blocks: Arc<OpenBlocks>,
    pub(crate) error_mapper: BlockErrorMapper,
    pub(crate) requested: Vec<RequestedBlock>,
    pub(crate) external: Arc<ExternalLabels>,
    pub(crate) forms: Arc<FormReport>,
    pub(crate) series_max: usize,
    pub(crate) bytes_max: u64,
}

#[async_trait]
impl SeriesSelector for BlocksOfRequest {
    async fn select(&self, request: &SelectRequest, memory: &QueryMemory) -> Result<SeriesSet, StorageError> {
        let selection = SelectQuery {
            matchers: self.external.localize(&request.matchers),
            range: request.range,
            aggregate: request.aggregate,
            resolution: request.resolution,
            series_max: self.series_max,
            bytes_max: self.bytes_max,
        };
        // The request names the blocks of the whole fragment, and each selector needs only those of its range and resolution.
        let candidates = self
            .requested
            .iter()
            .filter(|requested| is_needed(&requested.meta, requested.only_copy, request));
        let choices = choose(candidates.map(|requested| &requested.meta), request.range, request.resolution);
        let coarse = coarse_of(&choices);
        let ids: BTreeSet<BlockId> = choices.iter().map(|choice| choice.meta.id).collect();
        let requested =
            self.requested.iter().filter(|requested| ids.contains(&requested.meta.id)).cloned().collect();
        let SelectedSeries { series, memory: mut reservation } =
            selection.run(&self.blocks, &self.error_mapper, requested, memory).await?;
        // The querier compares the forms from all peers, to detect a series of which another peer holds a part.
        if let Some(form) = self.external.form_of(series.iter().map(|series| &series.labels))? {
            self.forms.add(request, form)?;
        }
        let part = |BlockSeries { labels, chunks }| PartSeries { labels, chunks };
        let parts: Vec<PartSeries> = series.into_iter().map(part).collect();
        reservation.resize(parts.iter().map(PartSeries::size_bytes).sum())?;
        let series = merge_series(vec![parts], &self.external, &request.matchers, memory.work_pool()).await?;
        Ok(SeriesSet { series, warnings: Vec::new(), memory: Some(Arc::new(reservation)), coarse })
    }
}
