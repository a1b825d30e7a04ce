//! Selects the series of one long window: its summary, updated if need be, and the samples after it.

use std::ops::Range;
use std::sync::Arc;

use futures::future::try_join;
use model::{LabelSet, TimeRange, TimestampMs};
use storage::{
    DataChanges, MemoryError, QuerySeries, Queryable, ReadBy, SampleSource, Samples, SelectRequest,
    SeriesSet, StorageError,
};

use super::cache::Summary;
use super::windows::LongWindow;
use crate::ast::NodeId;
use crate::engine::{Engine, on_workers};
use crate::error::QueryError;
use crate::exec::{
    EvalWorkers, NoSummary, QueryBudget, SummaryBuilder, SummaryLayout, SummaryPoint, SummaryPoints,
    SummarySources,
};

/// Joining one series with its summary takes about as long as copying this many bytes.
const JOIN_BYTES: u64 = 200;

/// The select of one long window.
pub(super) struct SummarySelect<'a> {
    pub(super) engine: &'a Engine,
    pub(super) data: &'a dyn Queryable,
    pub(super) budget: &'a Arc<QueryBudget>,
    pub(super) window: LongWindow,
    /// The summary that an earlier query made.
    pub(super) summary: Option<Arc<Summary>>,
}

impl SummarySelect<'_> {
    /// Returns the window's selectors and their series; `None` if they must be selected as usual.
    pub(super) async fn run(
        self,
        changes: DataChanges,
    ) -> Result<Option<(Vec<NodeId>, SeriesSet)>, QueryError> {
        let cache = &self.engine.summaries;
        let holds = |summary: &&Arc<Summary>| {
            self.window.fits(&summary.layout) && summary.layout.end_ms <= changes.unchanged_until_ms
        };
        let found = if let Some(summary) = self.summary.as_ref().filter(holds) {
            cache.count_hit();
            cache.keep(&self.window, changes.now, Arc::clone(summary));
            Some((
                Arc::clone(summary),
                self.select(summary.layout.end_ms, self.window.request.range.end).await?,
            ))
        } else {
            match self.update(changes).await {
                // The processes that hold the samples may still be able to evaluate the window.
                Err(error) if lacks_memory(&error) => {
                    cache.refuse(&self.window, NoSummary::TooLarge);
                    None
                }
                updated => updated?,
            }
        };
        let Some((summary, recent)) = found.filter(|(_, recent)| recent.coarse.is_none()) else {
            return Ok(None);
        };
        let start_ms = self.window.request.range.start;
        let workers =
            EvalWorkers::for_bytes((summary.series.len() + recent.series.len()) as u64 * JOIN_BYTES);
        let set = on_workers(workers, move || Ok(joined(&summary, recent, start_ms))).await?;
        if set.series.len() > self.data.series_max() {
            return Err(StorageError::too_many_series(self.data.series_max()).into());
        }
        Ok(Some((self.window.selectors, set)))
    }

    /// Selects the samples of a closed range.
    async fn select(&self, start_ms: TimestampMs, end_ms: TimestampMs) -> Result<SeriesSet, QueryError> {
        if end_ms < start_ms {
            return Ok(SeriesSet::default());
        }
        let request =
            SelectRequest { range: TimeRange::new(start_ms, end_ms), ..self.window.request.clone() };
        Ok(self.data.select(&request, &self.budget.memory).await?)
    }

    /// Makes a new summary from what still holds of the earlier one. Returns it with the samples from its end on.
    async fn update(&self, changes: DataChanges) -> Result<Option<(Arc<Summary>, SeriesSet)>, QueryError> {
        let cache = &self.engine.summaries;
        let layout = self.window.layout();
        let kept = self
            .summary
            .as_ref()
            .map(|summary| kept_times(&summary.layout, &layout, changes.unchanged_until_ms));
        let kept = kept.filter(|kept| !kept.is_empty()).unwrap_or(layout.start_ms..layout.start_ms);
        let before = self.select(layout.start_ms, kept.start.saturating_sub(1));
        let (before, mut after) =
            try_join(before, self.select(kept.end, self.window.request.range.end)).await?;
        if before.coarse.is_some() || after.coarse.is_some() {
            return Ok(None);
        }
        after.warnings.extend(before.warnings.iter().cloned());
        let earlier = self.summary.clone().filter(|_| !kept.is_empty());
        let is_hit = earlier.is_some();
        let selector = self.window.selectors[0];
        let budget = Arc::clone(self.budget);
        let use_start_timestamps = self.engine.config.use_start_timestamps;
        let bytes_max = cache.summary_bytes_max();
        let (built, after) = on_workers(EvalWorkers::Pool, move || {
            let builder = SummaryBuilder { layout, kept, use_start_timestamps, bytes_max, budget: &budget };
            let (labels, sources): (Vec<_>, Vec<_>) = sources(&before, earlier.as_deref(), &after).unzip();
            let built = builder.build(selector, &sources)?.map(|points| {
                Summary::new(
                    layout,
                    labels.into_iter().zip(points).filter(|(_, points)| !points.is_empty()).collect(),
                )
            });
            Ok((built, after))
        })
        .await?;
        let summary = match built {
            Ok(summary) => Arc::new(summary),
            Err(reason) => {
                cache.refuse(&self.window, reason);
                return Ok(None);
            }
        };
        if is_hit {
            cache.count_hit();
        }
        let is_stale = self.data.reads().iter().any(|read| matches!(read.by, ReadBy::Stale { .. }));
        // What is missing now must not be missing from later answers.
        if after.warnings.is_empty() && !is_stale {
            cache.keep(&self.window, changes.now, Arc::clone(&summary));
        }
        Ok(Some((summary, after)))
    }
}

fn lacks_memory(error: &QueryError) -> bool {
    match error {
        QueryError::Memory(_) => true,
        QueryError::Storage(error) => MemoryError::caused(error),
        _ => false,
    }
}

/// Returns the times for which a new summary can take the pieces of an earlier one.
fn kept_times(
    earlier: &SummaryLayout,
    new: &SummaryLayout,
    unchanged_until_ms: TimestampMs,
) -> Range<TimestampMs> {
    let first_ms = earlier.complete_until_ms.max(new.complete_until_ms);
    let start_ms = first_ms.saturating_add(new.piece_ms - 1).align_down(new.piece_ms);
    let valid_until_ms = unchanged_until_ms.min(new.end_ms).max(start_ms);
    start_ms..if earlier.end_ms <= valid_until_ms {
        earlier.end_ms
    } else {
        valid_until_ms.align_down(new.piece_ms)
    }
}

/// Iterates over the series of two lists that are sorted by labels, with what each list has of them.
fn side_by_side<A, B>(
    first: impl Iterator<Item = (LabelSet, A)>,
    second: impl Iterator<Item = (LabelSet, B)>,
) -> impl Iterator<Item = (LabelSet, (Option<A>, Option<B>))> {
    let mut first = first.peekable();
    let mut second = second.peekable();
    std::iter::from_fn(move || {
        let order = match (first.peek(), second.peek()) {
            (Some((a, _)), Some((b, _))) => a.cmp(b),
            (Some(_), None) => std::cmp::Ordering::Less,
            (None, _) => std::cmp::Ordering::Greater,
        };
        let (labels_a, a) = first.next_if(|_| order.is_le()).unzip();
        let (labels_b, b) = second.next_if(|_| order.is_ge()).unzip();
        Some((labels_a.or(labels_b)?, (a, b)))
    })
}

fn sources<'a>(
    before: &'a SeriesSet,
    earlier: Option<&'a Summary>,
    after: &'a SeriesSet,
) -> impl Iterator<Item = (LabelSet, SummarySources)> {
    let selected =
        |set: &'a SeriesSet| set.series.iter().map(|one| (one.labels.clone(), Arc::clone(&one.samples)));
    let earlier = earlier.into_iter().flat_map(|summary| summary.series.iter().cloned());
    side_by_side(side_by_side(selected(before), earlier), selected(after)).map(|(labels, (old, after))| {
        let (before, earlier) = old.unwrap_or_default();
        (labels, SummarySources { before, earlier, after })
    })
}

/// Returns the series of a summary and of the samples after it, but for those that end before a time.
fn joined(summary: &Summary, recent: SeriesSet, start_ms: TimestampMs) -> SeriesSet {
    let is_seen = |points: &[SummaryPoint]| points.last().is_some_and(|last| last.time_ms >= start_ms);
    let summarized = summary.series.iter().filter(|(_, points)| is_seen(points)).cloned();
    let selected = recent.series.into_iter().map(|one| (one.labels, one.samples));
    let mut series = Vec::with_capacity(summary.series.len());
    for (labels, (points, recent)) in side_by_side(summarized, selected) {
        let samples = Arc::new(SummarizedSamples { points, end_ms: summary.layout.end_ms, recent });
        series.push(QuerySeries { labels, samples });
    }
    SeriesSet { series, ..recent }
}

/// The summary of a series up to a time, and its samples from then on.
struct SummarizedSamples {
    points: Option<SummaryPoints>,
    end_ms: TimestampMs,
    recent: Option<Arc<dyn SampleSource>>,
}

impl SampleSource for SummarizedSamples {
    fn read(&self, range: TimeRange, out: &mut Samples) -> Result<(), StorageError> {
        let points = self.points.as_deref().unwrap_or_default();
        let points = &points[..points.partition_point(|point| point.time_ms <= range.end)];
        let points = &points[points.partition_point(|point| point.time_ms < range.start)..];
        out.hidden.resize(out.len(), 0);
        out.hidden.extend(points.iter().map(|point| point.hidden));
        out.timestamps.extend(points.iter().map(|point| point.time_ms));
        out.floats.extend(points.iter().map(|point| point.value));
        out.complete_columns();
        let recent_range = TimeRange::new(range.start.max(self.end_ms), range.end);
        self.recent.as_ref().map_or(Ok(()), |recent| recent.read(recent_range, out))
    }

    fn sample_count_max(&self) -> usize {
        let points = self.points.as_ref().map_or(0, |points| points.len());
        points + self.recent.as_ref().map_or(0, |recent| recent.sample_count_max())
    }
}
