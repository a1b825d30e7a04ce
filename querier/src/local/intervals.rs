//! Decides which resolutions a select reads, and adds the series that exist only downsampled.
//!
//! Blocks are chosen by time, so a finer block hides the intervals of its time. That is right unless the intervals are the only copy of
//! some samples, as after an import. Then the select is done in two steps:
//! 1. the chosen blocks and the heads answer, for a range that is widened to whole intervals;
//! 2. the hidden blocks answer, finest first, and each series keeps only the intervals in which it has no samples yet.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use model::{BlockId, BlockMeta, BlockRange, ErrorKind, LabelSet, TimeRange, TimeRanges, TimestampMs};
use selection::{
    ExternalLabels, PartSeries, choose, coarse_of, in_whole_intervals, intervals_beneath, is_needed,
};
use storage::{DownsampledSpan, QueryMemory, ResolutionRange, SelectRequest, StorageError, WantedSamples};

use super::fetch::{FetchedSeries, SelectPlan};
use super::late;
use super::view::ClusterView;
use crate::data_nodes::plan::{ReadPlan, ShardBlock, blocks_near};

const LATE_AMONG_INTERVALS: &str = "late samples for a time of which only downsampled data is left are not shown until they are downsampled too";

/// Returns the blocks of a view that a read of a range may need. Blocks next to the range matter too: where they have samples, no
/// intervals are needed.
fn blocks(view: &ClusterView, range: TimeRange) -> impl Iterator<Item = &BlockMeta> {
    let is_in_view =
        |meta: &&BlockMeta| view.shards.as_ref().is_none_or(|shards| shards.contains(&meta.shard));
    blocks_near(&view.state, range).filter(is_in_view)
}

/// Returns the blocks of intervals that finer blocks hide, although they may have other series.
pub(crate) fn hidden(view: &ClusterView, range: TimeRange, resolution: ResolutionRange) -> Vec<&BlockMeta> {
    let catalogue = &view.state.catalogue;
    if catalogue.extent().is_none_or(|extent| extent.resolution_ms == 0) {
        return Vec::new();
    }
    let near: Vec<&BlockMeta> = blocks(view, range).collect();
    intervals_beneath(&near, |meta| catalogue.only_copy(meta), range, resolution)
}

/// Returns whether intervals of a range lack samples of a finer block. They may wait for long, as for a delete that can be cancelled.
pub(crate) fn are_outdated(view: &ClusterView, range: TimeRange) -> bool {
    let catalogue = &view.state.catalogue;
    let is_late = |meta: &BlockMeta| catalogue.get(meta.id).is_some_and(|entry| entry.is_late);
    catalogue.extent().is_some_and(|extent| extent.resolution_ms > 0) && blocks(view, range).any(is_late)
}

/// Returns whether a select may get values of downsampled intervals.
pub(crate) fn are_read(view: &ClusterView, request: &SelectRequest) -> bool {
    blocks(view, request.range).any(|meta| meta.resolution_ms > 0)
        && (!hidden(view, request.range, request.resolution).is_empty()
            || plan_by_time(view, request).is_ok_and(|plan| plan.coarse.is_some()))
}

/// Keeps only the blocks that answer for their time. Gateways choose in the same way.
fn plan_by_time(view: &ClusterView, request: &SelectRequest) -> Result<SelectPlan, StorageError> {
    let mut reads = view.plan(request.range)?;
    let catalogue = &view.state.catalogue;
    let needed =
        blocks(view, request.range).filter(|meta| is_needed(meta, catalogue.only_copy(meta), request));
    let chosen = choose(needed, request.range, request.resolution);
    let ids: BTreeSet<BlockId> = chosen.iter().map(|chosen| chosen.meta.id).collect();
    reads.blocks.retain(|block| ids.contains(&block.id));
    Ok(SelectPlan { reads, coarse: coarse_of(&chosen), resolution: request.resolution, warnings: Vec::new() })
}

/// Returns whether late samples may be waiting in the time of a plan's intervals.
async fn misses_late_samples(view: &ClusterView, plan: &SelectPlan, range: TimeRange) -> bool {
    let Some(intervals) = plan.coarse else { return false };
    // The intervals may all be before the range.
    let end_ms = range.end.min(intervals.until_ms.saturating_sub(1)).max(range.start);
    !late::blocks_suffice(view, TimeRange::new(range.start, end_ms)).await
}

/// Plans a select, without the series that only hidden intervals have.
async fn plan(view: &ClusterView, request: &SelectRequest) -> Result<SelectPlan, StorageError> {
    let plan = plan_by_time(view, request)?;
    let is_outdated = plan.coarse.is_some() && are_outdated(view, request.range);
    if !is_outdated && !misses_late_samples(view, &plan, request.range).await {
        return Ok(plan);
    }
    // Intervals lack the late samples, or count them already: only raw samples can be merged with them.
    let resolution = ResolutionRange { preferred_ms: 0, ..request.resolution };
    let mut plan = plan_by_time(view, &SelectRequest { resolution, ..request.clone() })?;
    if plan.coarse.is_some_and(|intervals| late::is_known_before(view, request.range, intervals.until_ms)) {
        plan.warnings.push(LATE_AMONG_INTERVALS.to_owned());
    }
    Ok(plan)
}

/// Fetches the series that match a selector.
pub(crate) async fn find(
    view: &ClusterView,
    request: &SelectRequest,
    memory: &QueryMemory,
) -> Result<FetchedSeries, StorageError> {
    view.admission.note_steps(request.steps);
    view.admission.note_range(request.range);
    let first = plan(view, request).await?;
    let mut by_resolution: BTreeMap<i64, Vec<&BlockMeta>> = BTreeMap::new();
    for meta in hidden(view, request.range, first.resolution) {
        by_resolution.entry(meta.resolution_ms).or_default().push(meta);
    }
    let Some(longest_ms) = by_resolution.keys().next_back().copied() else {
        return view.fetch(request, first, memory).await;
    };
    Box::pin(async move {
        // Gateways read two intervals before a range.
        let start_ms = request.range.start.max(TimestampMs::MIN.saturating_add(4 * longest_ms));
        let reached =
            BlockRange::new(start_ms.saturating_sub(2 * longest_ms), request.range.end.saturating_add(1));
        let range = in_whole_intervals(reached, longest_ms).closed();
        let wide = SelectRequest {
            range,
            wanted: WantedSamples::All,
            resolution: first.resolution,
            // A summary does not say which of its intervals have samples.
            summaries: None,
            ..request.clone()
        };
        let mut found = view.fetch(&wide, plan(view, &wide).await?, memory).await?;
        for (interval_ms, blocks) in by_resolution {
            let intervals = view.fetch_planned(request, only(&blocks, interval_ms), memory).await?;
            add_missing(&mut found, intervals, interval_ms, range, &view.external)?;
        }
        Ok(found)
    })
    .await
}

/// Returns the plan that reads some blocks of one resolution and nothing else.
fn only(blocks: &[&BlockMeta], interval_ms: i64) -> SelectPlan {
    let blocks = blocks.iter().map(|meta| ShardBlock { shard: meta.shard, id: meta.id }).collect();
    SelectPlan {
        reads: ReadPlan { heads: Vec::new(), blocks },
        coarse: Some(DownsampledSpan::new(interval_ms, TimestampMs::MAX)),
        resolution: ResolutionRange { preferred_ms: interval_ms, coarsest_ms: interval_ms },
        warnings: Vec::new(),
    }
}

/// Adds the intervals in which their series has no samples yet. `known` is the range in which `found` has all samples.
fn add_missing(
    found: &mut FetchedSeries,
    intervals: FetchedSeries,
    interval_ms: i64,
    known: TimeRange,
    external: &ExternalLabels,
) -> Result<(), StorageError> {
    let before = TimeRange::new(TimestampMs::MIN, known.start.saturating_sub(1));
    let after = TimeRange::new(known.end.saturating_add(1), TimestampMs::MAX);
    let unknown: TimeRanges = [before, after].into_iter().collect();
    let mut answered: HashMap<LabelSet, TimeRanges> = HashMap::new();
    for series in found.lists.iter().flatten() {
        let times = answered.entry(external.attach(&series.labels)).or_insert_with(|| unknown.clone());
        for chunk in &series.chunks {
            let held = BlockRange::new(chunk.start_ms, chunk.end_ms.saturating_add(1));
            times.insert(in_whole_intervals(held, interval_ms).closed());
        }
    }
    for list in intervals.lists {
        let mut missing = Vec::new();
        for PartSeries { labels, chunks } in list {
            let times = answered.get(&external.attach(&labels)).unwrap_or(&unknown);
            let chunks = chunk::without(chunks, times).map_err(|error| {
                StorageError::with_source(
                    ErrorKind::Corrupt,
                    format!("a chunk of {labels} is damaged"),
                    error,
                )
            })?;
            let Some(last_ms) = chunks.iter().map(|chunk| chunk.end_ms).max() else { continue };
            let span = DownsampledSpan::new(interval_ms, BlockRange::window_of(last_ms, interval_ms).end);
            found.coarse = Some(found.coarse.map_or(span, |known| known.hull(span)));
            missing.push(PartSeries { labels, chunks });
        }
        found.lists.push(missing);
    }
    found.warnings.extend(intervals.warnings);
    found.memory.absorb(intervals.memory);
    Ok(())
}
