//! Reads a long window in slices, and keeps a summary of each series in place of its samples.
//!
//! The storage may return the summaries that blocks store for whole days. They are summarized again like any samples.

use std::collections::BTreeMap;
use std::sync::Arc;

use futures::TryFutureExt;
use model::{LabelSet, SummaryKind, SummaryRequest, TimeRange, TimestampMs};
use storage::{
    QuerySeries, Queryable, SampleSource, Samples, SelectRequest, SeriesSamples, SeriesSet, StorageError,
};

use super::reader::SliceReader;
use super::{Slicer, fold_on_workers, is_too_large, span_ms};
use crate::ast::{Expr, NodeId, NodeKind};
use crate::engine::EngineConfig;
use crate::error::QueryError;
use crate::exec::{EvalWorkers, FoldedSeries, Folding, QueryBudget, find_summary_kind, forget_first_hint};
use crate::plan::{NodePlan, PieceBorders, QueryPlan};

/// A summary keeps up to four samples for each step, decoded. That is less than the encoded ones if the steps span at most one in this
/// many parts of a window, or if a step stands for two of the shortest slices.
const STEPS_SHARE: i64 = 16;

/// A select whose function needs no more than a summary.
pub(crate) struct LongWindow {
    /// The index of the select in its plan.
    pub(crate) select: usize,
    /// The selectors that share it.
    pub(crate) selectors: Vec<NodeId>,
    pub(crate) request: SelectRequest,
    pub(crate) folding: Folding,
}

/// Returns the windows of a plan that are at least so long, in the order of their selects. A select counts only if all of its selectors need the same summary.
pub(crate) fn find(
    expr: &Expr,
    plan: &QueryPlan,
    range_ms_min: i64,
    config: &EngineConfig,
) -> Vec<LongWindow> {
    let mut windows: BTreeMap<usize, LongWindow> = BTreeMap::new();
    for (_, node) in expr.nodes() {
        let NodeKind::Call(function, args) = &node.kind else { continue };
        let Some((kind, arg)) = find_summary_kind(function.kind).zip(args.first()) else { continue };
        let NodeKind::Range(selector, _) = expr.node(expr.unwrap_parens(*arg)).kind else { continue };
        let Some(select) = plan[selector].select else { continue };
        // Such a selector finds resets between neighbouring histograms, and warns of them in a sum. Partial sums have other neighbours.
        if kind == SummaryKind::Sum && plan[selector].counts_only {
            continue;
        }
        let request = &plan.selects[select];
        if plan[selector].reference.range_ms < range_ms_min
            || !is_worth_a_summary(&plan[selector], request, config)
        {
            continue;
        }
        let folding = Folding { kind, borders: PieceBorders::from_windows(&plan[selector]) };
        let window = windows.entry(select).or_insert_with(|| LongWindow {
            select,
            selectors: Vec::new(),
            request: request.clone(),
            folding,
        });
        if window.folding == folding {
            window.selectors.push(selector);
        }
    }
    if !windows.is_empty() {
        let users = plan.count_users_of_selects();
        windows.retain(|select, window| users[*select] == window.selectors.len());
    }
    windows.into_values().collect()
}

fn is_worth_a_summary(selector: &NodePlan, request: &SelectRequest, config: &EngineConfig) -> bool {
    let NodePlan { grid, reference, .. } = selector;
    if reference.mode.is_some() || grid.steps == 0 {
        return false;
    }
    let steps_ms = span_ms(request.range).saturating_sub(reference.range_ms);
    steps_ms <= reference.range_ms / STEPS_SHARE
        || span_ms(request.range) / grid.steps as i64 / 2 >= config.slice_ms_min()
}

/// Makes the summaries of the series of one window.
pub(crate) struct WindowFolder<'a> {
    config: &'a EngineConfig,
    data: &'a dyn Queryable,
    budget: &'a Arc<QueryBudget>,
    window: &'a LongWindow,
    pub(crate) folded: FoldedSeries,
    /// Beyond this size, only the borders of the window itself are kept.
    bytes_max: u64,
    pub(crate) warnings: Vec<String>,
}

impl<'a> WindowFolder<'a> {
    pub(crate) fn new(
        config: &'a EngineConfig,
        data: &'a dyn Queryable,
        budget: &'a Arc<QueryBudget>,
        window: &'a LongWindow,
    ) -> Self {
        let folded = FoldedSeries::new(window.selectors[0], Some(window.folding), budget);
        Self { config, data, budget, window, folded, bytes_max: u64::MAX, warnings: Vec::new() }
    }

    /// Keeps further borders than those of the window, as long as the summaries are no larger than this.
    pub(crate) fn with_borders(mut self, borders: PieceBorders, bytes_max: u64) -> Self {
        self.folded.folding = Some(Folding { borders, ..self.window.folding });
        Self { bytes_max, ..self }
    }

    /// Returns whether the summaries have become too large for the further borders.
    pub(crate) fn is_too_large(&self) -> bool {
        self.folded.folding == Some(self.window.folding)
    }

    /// Returns the series of the whole window; `None` if it has downsampled data, or if even its summaries are too large.
    pub(crate) async fn select(mut self) -> Result<Option<SeriesSet>, QueryError> {
        match self.read(self.window.request.range).await {
            Ok(true) => {}
            Err(error) if !is_too_large(&error) => return Err(error),
            Ok(false) | Err(_) => return Ok(None),
        }
        let FoldedSeries { series, memory, .. } = self.folded;
        let series = series.into_iter().map(|(labels, summary)| summarized(labels, Arc::new(summary)));
        Ok(Some(SeriesSet {
            series: series.collect(),
            warnings: self.warnings,
            memory: Some(Arc::new(memory)),
            coarse: None,
        }))
    }

    /// Adds the samples of a closed range. Returns `false` at downsampled data, whose windows have other borders and depend on
    /// all points of a series.
    pub(crate) async fn read(&mut self, range: TimeRange) -> Result<bool, QueryError> {
        let Self { config, data, budget, window, .. } = *self;
        // The borders may become fewer meanwhile, and a summary within one of these pieces is within one of those too.
        let Folding { kind, borders } = self.folded.folding.unwrap_or(window.folding);
        let mut slices = SliceReader::new(Slicer::new(range, config).taking_whole_days(), |range| {
            let pieces = borders.find_long_pieces(range, config.long_range_ms());
            let summaries =
                (kind.code().is_some() && !pieces.is_empty()).then_some(SummaryRequest { kind, pieces });
            let request = SelectRequest { range, summaries, ..window.request.clone() };
            Box::pin(async move { Ok((range, data.select(&request, &budget.memory).await?)) })
        });
        while let Some((range, set)) = slices.next().await? {
            if set.coarse.is_some() {
                return Ok(false);
            }
            let bytes = set.memory.as_ref().map_or(0, |memory| memory.bytes());
            slices.evaluate(self.append(set, range).map_ok(|()| bytes)).await?;
        }
        Ok(true)
    }

    /// Adds the samples that some series have in a closed range.
    pub(crate) async fn append(&mut self, mut set: SeriesSet, range: TimeRange) -> Result<(), QueryError> {
        let warnings = std::mem::take(&mut set.warnings);
        let workers = EvalWorkers::for_reading(&set);
        let keeps_starts = self.config.use_start_timestamps;
        let budget = Arc::clone(self.budget);
        fold_on_workers(workers, &mut self.folded, self.budget, move |folded| {
            // The whole set moves here, so that its memory stays reserved while its chunks are read.
            let set = set;
            folded.append_selected(&set.series, range, keeps_starts, &budget, workers)
        })
        .await?;
        self.warnings.extend(warnings);
        self.warnings.dedup();
        if self.folded.memory.bytes() > self.bytes_max {
            self.folded.folding = Some(self.window.folding);
        }
        if self.folded.series.len() > self.data.series_max() {
            return Err(StorageError::too_many_series(self.data.series_max()).into());
        }
        Ok(())
    }
}

/// Returns a series that consists of its summary.
pub(crate) fn summarized(labels: LabelSet, summary: Arc<Samples>) -> QuerySeries {
    QuerySeries {
        labels,
        samples: SeriesSamples::new(SummarizedSamples { summary: Some(summary), recent: None }),
    }
}

/// The summary of a series, and its samples after that.
pub(crate) struct SummarizedSamples {
    pub(crate) summary: Option<Arc<Samples>>,
    pub(crate) recent: Option<RecentSamples>,
}

/// The samples of a series from the end of its summary on.
pub(crate) struct RecentSamples {
    pub(crate) kind: SummaryKind,
    pub(crate) start_ms: TimestampMs,
    pub(crate) source: SeriesSamples,
}

impl SampleSource for SummarizedSamples {
    fn read(&self, range: TimeRange, out: &mut Samples) -> Result<(), StorageError> {
        if let Some(summary) = &self.summary {
            let first = summary.timestamps.partition_point(|time_ms| *time_ms < range.start);
            let end = summary.timestamps.partition_point(|time_ms| *time_ms <= range.end);
            out.extend_from(summary, first..end.max(first));
        }
        let Some(RecentSamples { kind, start_ms, source }) = &self.recent else { return Ok(()) };
        let summarized = out.len();
        source.read(TimeRange::new(range.start.max(*start_ms), range.end), out)?;
        if kind.finds_resets() {
            forget_first_hint(out, summarized);
        }
        Ok(())
    }

    fn sample_count_max(&self) -> usize {
        let summarized = self.summary.as_ref().map_or(0, |summary| summary.len());
        summarized + self.recent.as_ref().map_or(0, |recent| recent.source.sample_count_max())
    }
}
