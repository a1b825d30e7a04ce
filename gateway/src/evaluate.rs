//! Evaluates fragments of queries over blocks: the engine selects from the blocks in the request as if there were no
//! others.

use std::collections::BTreeSet;
use std::sync::Arc;

use async_trait::async_trait;
use block::{BlockSeries, SelectedSeries};
use model::BlockId;
use selection::{
    ExternalLabels, FormReport, PartSeries, SelectAttempts, SeriesSelector, choose, coarse_of, is_needed,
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
        let mut attempts = SelectAttempts::new(request);
        loop {
            if let Some(set) = self.try_select(&mut attempts, memory).await? {
                return Ok(set);
            }
        }
    }
}

impl BlocksOfRequest {
    /// Makes the current attempt of a select. Returns `None` if another one is needed.
    async fn try_select(
        &self,
        attempts: &mut SelectAttempts<'_>,
        memory: &QueryMemory,
    ) -> Result<Option<SeriesSet>, StorageError> {
        let request = attempts.request();
        let selection = SelectQuery {
            matchers: self.external.localize(&request.matchers),
            range: request.range,
            aggregate: request.aggregate,
            resolution: request.resolution,
            summaries: request.summaries.clone(),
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
            self.forms.add(request, form);
        }
        let part = |BlockSeries { labels, chunks }| PartSeries { labels, chunks };
        let parts: Vec<PartSeries> = series.into_iter().map(part).collect();
        reservation.resize(parts.iter().map(PartSeries::size_bytes).sum())?;
        let series = attempts.merge(vec![parts], &self.external, memory.work_pool()).await?;
        Ok(series.map(|series| SeriesSet {
            series,
            warnings: Vec::new(),
            memory: Some(Arc::new(reservation)),
            coarse,
        }))
    }
}
