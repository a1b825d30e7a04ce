//! Asks the heads and blocks of a plan, and collects the series that they send.

use std::collections::HashSet;

use model::{ErrorKind, TimeRange, TimestampMs};
use proto::connect::Channel;
use proto::convert::{matchers_to_wire, summaries_to_wire};
use proto::store as wire;
use proto::store::scope::Of;
use proto::store::store_client::StoreClient;
use selection::PartSeries;
use storage::{
    DownsampledSpan, MemoryReservation, QueryMemory, ResolutionRange, SelectRequest, StorageError,
    WantedSamples,
};

use super::view::ClusterView;
use super::{kept, late};
use crate::data_nodes::plan::ReadPlan;
use crate::data_nodes::select::{SelectedSeries, select};
use crate::data_nodes::{CallError, PartResponses, ServedResponse};

/// What a select reads.
pub(crate) struct SelectPlan {
    pub(crate) reads: ReadPlan,
    /// The span of the intervals among the blocks.
    pub(crate) coarse: Option<DownsampledSpan>,
    /// The resolution to ask gateways for.
    pub(crate) resolution: ResolutionRange,
    pub(crate) warnings: Vec<String>,
}

/// The series that heads and blocks returned for a selector.
pub(crate) struct FetchedSeries {
    /// One list per response, without external labels.
    pub(crate) lists: Vec<Vec<PartSeries>>,
    pub(crate) warnings: Vec<String>,
    pub(crate) memory: MemoryReservation,
    pub(crate) coarse: Option<DownsampledSpan>,
}

impl ClusterView {
    /// Reads the heads and blocks of a plan. A head keeps the end of its last published window, and where that covers `range`,
    /// the shard's blocks are left out, which saves a call to a gateway.
    pub(super) async fn read_preferring_heads<T, F, Fut>(
        &self,
        plan: &ReadPlan,
        range: TimeRange,
        call: F,
    ) -> Result<PartResponses<T>, StorageError>
    where
        T: Send + 'static,
        F: Fn(StoreClient<Channel>, wire::Scope) -> Fut + Sync,
        Fut: Future<Output = Result<ServedResponse<T>, CallError>> + Send,
    {
        let heads_only = kept::without_blocks(self, plan, range);
        let mut response = self.read_with_fallback(heads_only.as_ref().unwrap_or(plan), range, &call).await;
        if heads_only.is_some() && response.as_ref().is_err_and(|error| error.kind == ErrorKind::Conflict) {
            // The heads may only have kept less than expected, so the blocks are tried before the query is restarted.
            for head in &plan.heads {
                self.data_nodes.replicas.forget_head_start(head.shard);
            }
            response = self.read_with_fallback(plan, range, &call).await;
        } else if let Some(heads_only) = &heads_only
            && response.as_ref().is_ok_and(|response| !response.warnings.is_empty())
        {
            // A partial response should lose no more than a missing head's own time. Samples that come twice are merged.
            let read: HashSet<_> = heads_only.blocks.iter().map(|block| block.shard).collect();
            let blocks = plan.blocks.iter().copied().filter(|block| !read.contains(&block.shard)).collect();
            let left_out = ReadPlan { heads: Vec::new(), blocks };
            let blocks = self.data_nodes.read_plan(self.options(), &left_out, &call).await;
            response = blocks.and_then(|blocks| Ok(PartResponses::concat([blocks, response?])));
        }
        self.check_response(response).await
    }

    /// Reads the heads and blocks of a plan. If a partial response lacks the blocks, the heads are read once more, with what they
    /// have kept of them within `range`.
    async fn read_with_fallback<T, F, Fut>(
        &self,
        plan: &ReadPlan,
        range: TimeRange,
        call: &F,
    ) -> Result<PartResponses<T>, StorageError>
    where
        T: Send + 'static,
        F: Fn(StoreClient<Channel>, wire::Scope) -> Fut + Sync,
        Fut: Future<Output = Result<ServedResponse<T>, CallError>> + Send,
    {
        let [blocks, mut heads] =
            Box::pin(self.data_nodes.read_blocks_and_heads(self.options(), plan, call)).await?;
        if !blocks.warnings.is_empty()
            && let Some(longer) = kept::in_place_of_blocks(self, plan, range)
        {
            // Blocks are missing all together, and this response replaces the first one, so no sample comes twice. If it fails,
            // the first one stands, with another warning.
            match Box::pin(self.data_nodes.read_blocks_and_heads(self.options(), &longer, call)).await {
                Ok([_, response]) => heads = response,
                Err(error) => {
                    let problem = "cannot read what heads have kept of missing blocks";
                    tracing::warn!(error = service::chain(&error), "{problem}");
                    heads.warnings.push(format!("partial result: {problem}: {error}"));
                }
            }
        }
        Ok(PartResponses::concat([blocks, heads]))
    }

    /// Returns how many series a select may match.
    pub(super) fn select_max(&self, request: &SelectRequest) -> usize {
        request.series_limit.unwrap_or(usize::MAX).min(self.series_max)
    }

    /// Fetches the series that match a selector from what a plan names, and from the heads with late samples.
    pub(crate) async fn fetch(
        &self,
        request: &SelectRequest,
        mut plan: SelectPlan,
        memory: &QueryMemory,
    ) -> Result<FetchedSeries, StorageError> {
        plan.warnings.extend(late::add_heads(self, &mut plan.reads, request.range).await?);
        self.fetch_planned(request, plan, memory).await
    }

    /// Fetches the series that match a selector from what a plan names.
    pub(crate) async fn fetch_planned(
        &self,
        request: &SelectRequest,
        plan: SelectPlan,
        memory: &QueryMemory,
    ) -> Result<FetchedSeries, StorageError> {
        let SelectPlan { reads: plan, coarse, resolution, warnings: plan_warnings } = plan;
        let template = wire::SelectRequest {
            scope: None,
            matchers: matchers_to_wire(&self.external.localize(&request.matchers)),
            start_ms: request.range.start.0,
            end_ms: request.range.end.0,
            series_limit: self.select_max(request) as u64,
            newest_only: request.wanted == WantedSamples::Newest,
            aggregate: request.aggregate.code(),
            skips_markers: request.aggregate == model::IntervalAggregate::LastValue,
            resolution_wish_ms: resolution.preferred_ms,
            resolution_most_ms: resolution.coarsest_ms,
            summaries: request.summaries.as_ref().and_then(summaries_to_wire),
        };
        let call = |client: StoreClient<Channel>, scope: wire::Scope| {
            let start_ms = template.start_ms.max(first_sample_ms(&scope, coarse).0);
            select(
                client,
                wire::SelectRequest { scope: Some(scope), start_ms, ..template.clone() },
                memory.clone(),
            )
        };
        let PartResponses { parts, mut warnings } = match coarse {
            None => self.read_preferring_heads(&plan, request.range, call).await?,
            // Heads have no downsampled intervals, so they can stand in for these blocks only after the last one.
            Some(intervals) => {
                let after = TimeRange::new(request.range.start.max(intervals.until_ms), request.range.end);
                self.check_response(self.read_with_fallback(&plan, after, &call).await).await?
            }
        };
        warnings.extend(plan_warnings);
        let mut reservation = memory.empty();
        let mut lists = Vec::with_capacity(parts.len());
        for SelectedSeries { series, memory } in parts {
            reservation.absorb(memory);
            lists.push(series);
        }
        Ok(FetchedSeries { lists, warnings, memory: reservation, coarse })
    }
}

/// Returns the time from which a peer may send samples. A head's late samples among intervals would be taken for intervals.
fn first_sample_ms(scope: &wire::Scope, coarse: Option<DownsampledSpan>) -> TimestampMs {
    let head = match &scope.of {
        Some(Of::Shard(head)) => Some(head),
        Some(Of::Shards(heads)) => heads.shards.first(),
        _ => None,
    };
    match (head, coarse) {
        (Some(head), Some(coarse)) => TimestampMs(head.from_ms).min(coarse.until_ms),
        _ => TimestampMs::MIN,
    }
}
