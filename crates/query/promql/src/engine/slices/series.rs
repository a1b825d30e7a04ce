//! Evaluates the functions of a long select for a slice of its series at a time, where no summary can stand for the samples.
//!
//! 1. The newest samples show about how large the select is. Most are small, and are read at once.
//! 2. A large one is read in slices of time, only to learn its series and their sizes.
//! 3. Those are divided into [`super::ranges`] of labels. Each is selected for the whole range of time, evaluated and freed.
//! 4. The functions' results take the place of the samples, and the query goes on as usual.

use std::cell::LazyCell;
use std::collections::BTreeMap;
use std::sync::Arc;

use model::{LabelSet, TimeRange};
use parking_lot::Mutex;
use storage::{MemoryError, MemoryReservation, SelectRequest, SeriesSet, StorageError, WorkPool};

use super::ranges::SeriesShare;
use super::reader::SliceReader;
use super::windows::summarized;
use super::{MEMORY_SHARE, Slicer, is_too_large, span_ms};
use crate::annotation::QueryAnnotations;
use crate::ast::{NodeId, NodeKind};
use crate::engine::on_workers;
use crate::engine::reader::PlanReader;
use crate::error::QueryError;
use crate::exec::{EvalWorkers, FoldedSeries, QueryBudget, execute_call};
use crate::plan::{NodeTask, QueryPlan, ResultForm};

/// The size of a select is estimated from one in this many parts of its range.
const PROBE_PARTS: i64 = 32;
/// A slice that meets a limit is tried again in so many parts.
const RETRY_PARTS: u64 = 4;
/// What the result of a series at one step takes.
const RESULT_BYTES: u64 = 20;
/// What a known series takes besides its labels, also while it is divided.
const KNOWN_SERIES_BYTES: u64 = 128;
/// Dividing one series takes about as long as copying this many bytes.
const DIVIDE_BYTES: u64 = 50_000;

/// A long select that only range functions read.
pub(crate) struct LongSelect {
    /// The index of the select in its plan.
    pub(crate) select: usize,
    calls: Vec<WindowCall>,
}

/// The call of a function with a range selector.
#[derive(Clone, Copy)]
struct WindowCall {
    node: NodeId,
    selector: NodeId,
}

/// What was read for a long select.
pub(crate) enum LongSelection {
    Samples(SeriesSet),
    Results(CallResults),
}

/// The results of the functions of one select.
pub(crate) struct CallResults {
    /// For the selector of each call: its series, with the results as samples at the times of the steps.
    pub(crate) sets: Vec<(NodeId, SeriesSet)>,
    pub(crate) annotations: QueryAnnotations,
}

/// The results of one slice.
struct SliceResults {
    /// One for each call.
    folded: Vec<FoldedSeries>,
    /// How many series were selected.
    series: usize,
    annotations: QueryAnnotations,
    warnings: Vec<String>,
}

/// The series of the slices of time so far, each with about how many bytes it takes.
struct SeriesList {
    sizes: BTreeMap<LabelSet, u64>,
    memory: MemoryReservation,
}

/// Reads one long select.
struct SeriesSlicer<'a> {
    reader: PlanReader<'a>,
    budget: &'a Arc<QueryBudget>,
    request: &'a SelectRequest,
    /// Each call with a plan of its own.
    calls: Arc<[(WindowCall, QueryPlan)]>,
    /// A slice should take about this much.
    bytes_max: u64,
}

impl PlanReader<'_> {
    /// Returns, in their order, the selects of a plan that have long windows, or many steps that cannot be evaluated in slices of time.
    pub(crate) fn long_selects(&self, plan: &QueryPlan) -> Vec<LongSelect> {
        let range_ms_min = self.engine.config().long_range_ms();
        // Both look at the whole query, and most queries need neither.
        let may_slice_steps = LazyCell::new(|| self.has_separate_steps() && self.may_slice(plan));
        let mut by_select: BTreeMap<usize, Vec<WindowCall>> = BTreeMap::new();
        for (id, node) in self.expr.nodes() {
            let NodeKind::Call(_, args) = &node.kind else { continue };
            for arg in args {
                let NodeKind::Range(selector, _) = self.expr.node(self.expr.unwrap_parens(*arg)).kind else {
                    continue;
                };
                let Some(select) = plan[selector].select.filter(|_| plan[id].grid.steps > 0) else {
                    continue;
                };
                let is_long = plan[selector].reference.range_ms >= range_ms_min
                    || span_ms(plan.selects[select].range) > range_ms_min && !*may_slice_steps;
                if is_long && self.summarized.get(plan, select).is_none() {
                    by_select.entry(select).or_default().push(WindowCall { node: id, selector });
                }
            }
        }
        if !by_select.is_empty() {
            let users = plan.count_users_of_selects();
            by_select.retain(|select, calls| users[*select] == calls.len());
        }
        by_select.into_iter().map(|(select, calls)| LongSelect { select, calls }).collect()
    }

    /// Reads a long select at once if it is small, and else evaluates its functions in slices of series.
    pub(crate) async fn read_by_series(
        &self,
        plan: &QueryPlan,
        long: &LongSelect,
        budget: &Arc<QueryBudget>,
    ) -> Result<LongSelection, QueryError> {
        let config = self.engine.config();
        let request = &plan.selects[long.select];
        let mut calls = Vec::with_capacity(long.calls.len());
        for call in &long.calls {
            let steps = plan[call.node].grid.steps;
            let task = NodeTask { node: call.node, first: 0, steps, form: ResultForm::ClusterLocal };
            let part = plan.part(self.expr, &[task], config)?;
            // A slice has no series for the selectors in the other arguments.
            if part.nodes.iter().filter(|node| node.select.is_some()).count() > 1 {
                return Ok(LongSelection::Samples(self.data.select(request, &budget.memory).await?));
            }
            calls.push((*call, part));
        }
        let bytes_max = config.slice_bytes.min(config.memory_bytes_max / MEMORY_SHARE);
        let slicer = SeriesSlicer { reader: *self, budget, request, calls: calls.into(), bytes_max };
        match slicer.select_if_small().await {
            Ok(Some(set)) => Ok(LongSelection::Samples(set)),
            Err(error) if !is_too_large(&error) => Err(error),
            Ok(None) | Err(_) => slicer.evaluate().await.map(LongSelection::Results),
        }
    }
}

impl SeriesSlicer<'_> {
    async fn select(&self, request: &SelectRequest) -> Result<SeriesSet, QueryError> {
        Ok(self.reader.data.select(request, &self.budget.memory).await?)
    }

    /// Returns all series, unless slices would take less memory.
    async fn select_if_small(&self) -> Result<Option<SeriesSet>, QueryError> {
        let config = self.reader.engine.config();
        let range = self.request.range;
        if !Slicer::new(range, config).is_last() {
            let newest = TimeRange::new(range.end.saturating_sub(span_ms(range) / PROBE_PARTS), range.end);
            let probe = self.select(&SelectRequest { range: newest, ..self.request.clone() }).await?;
            let bytes = size_bytes(&probe).saturating_mul(PROBE_PARTS as u64);
            // With many steps, the results of all series may be larger than their encoded samples.
            let steps: usize = self.calls.iter().map(|(call, plan)| plan[call.node].grid.steps).sum();
            let result_bytes = (probe.series.len() as u64).saturating_mul(steps as u64 * RESULT_BYTES);
            if bytes > self.bytes_max && result_bytes < bytes.max(config.memory_bytes_max / MEMORY_SHARE) {
                return Ok(None);
            }
        }
        self.select(self.request).await.map(Some)
    }

    /// Returns all series with their sizes, and the memory of that list.
    async fn list_series(&self) -> Result<(SeriesShare, MemoryReservation), QueryError> {
        let list =
            Arc::new(Mutex::new(SeriesList { sizes: BTreeMap::new(), memory: self.budget.memory.empty() }));
        let slicer = Slicer::new(self.request.range, self.reader.engine.config());
        let mut slices = SliceReader::new(slicer, |range| {
            Box::pin(async move { self.select(&SelectRequest { range, ..self.request.clone() }).await })
        });
        while let Some(set) = slices.next().await? {
            let shared = Arc::clone(&list);
            let workers = EvalWorkers::for_reading(&set);
            slices
                .evaluate(on_workers(self.budget.work_pool(), workers, move || shared.lock().add(&set)))
                .await?;
            let series = list.lock().sizes.len();
            let series_max = self.reader.data.series_max();
            if series > series_max {
                return Err(StorageError::too_many_series(series_max).into());
            }
            self.budget.within_cost(series as u64, 0)?;
        }
        let SeriesList { sizes, memory } = &mut *list.lock();
        let series = std::mem::take(sizes).into_iter().collect();
        Ok((
            SeriesShare { matchers: Vec::new(), series },
            std::mem::replace(memory, self.budget.memory.empty()),
        ))
    }

    /// Evaluates all slices.
    async fn evaluate(&self) -> Result<CallResults, QueryError> {
        let (all, _memory) = self.list_series().await?;
        let mut waiting = vec![all];
        let mut slices = Vec::new();
        let mut bytes_max = self.bytes_max;
        while let Some(mut share) = waiting.pop() {
            let mut parts = Vec::new();
            if share.bytes() > bytes_max {
                (share, parts) = divide(self.budget.work_pool(), share, bytes_max).await?;
            }
            if parts.is_empty() {
                match self.evaluate_slice(&share).await {
                    Ok(slice) => slices.push(slice),
                    Err(error) if is_too_large(&error) && !are_results_to_blame(&error, &slices, &share) => {
                        bytes_max = bytes_max.min(share.bytes() / RETRY_PARTS);
                        (_, parts) = divide(self.budget.work_pool(), share, bytes_max).await?;
                        if parts.is_empty() {
                            return Err(error);
                        }
                    }
                    Err(error) => return Err(error),
                }
            }
            waiting.extend(parts.into_iter().rev());
        }
        let selectors: Vec<NodeId> = self.calls.iter().map(|(call, _)| call.selector).collect();
        let bytes = slices.iter().flat_map(|slice| &slice.folded).map(|folded| folded.memory.bytes()).sum();
        let budget = Arc::clone(self.budget);
        on_workers(self.budget.work_pool(), EvalWorkers::for_bytes(bytes), move || {
            Ok(join_slices(&selectors, slices, &budget))
        })
        .await
    }

    async fn evaluate_slice(&self, share: &SeriesShare) -> Result<SliceResults, QueryError> {
        let mut request = self.request.clone();
        request.matchers.extend(share.matchers.iter().cloned());
        let mut set = self.select(&request).await?;
        let warnings = std::mem::take(&mut set.warnings);
        let expr = Arc::clone(self.reader.expr);
        let config = Arc::clone(&self.reader.engine.config);
        let calls = Arc::clone(&self.calls);
        let budget = self.budget.for_attempt();
        // How long windows take does not follow from the size of their samples, so they never run on an async thread.
        on_workers(self.budget.work_pool(), EvalWorkers::Pool, move || {
            let annotations = QueryAnnotations::default();
            let mut slice =
                SliceResults { folded: Vec::new(), series: set.series.len(), annotations, warnings };
            for (call, plan) in calls.iter() {
                let (folded, annotations) = execute_call(&expr, plan, call.node, &set, &config, &budget)?;
                slice.folded.push(folded);
                slice.annotations.extend(annotations);
            }
            Ok(slice)
        })
        .await
    }
}

impl SeriesList {
    /// Adds the series of a slice, all or none. Returns about how many bytes the slice takes.
    fn add(&mut self, set: &SeriesSet) -> Result<u64, QueryError> {
        let new = set.series.iter().filter(|series| !self.sizes.contains_key(&series.labels));
        self.memory
            .grow(new.map(|series| KNOWN_SERIES_BYTES + series.labels.as_bytes().len() as u64).sum())?;
        let bytes = size_bytes(set);
        let sample_bytes = bytes as f64 / sample_count_max(set).max(1) as f64;
        for series in &set.series {
            let more = series.samples.sample_count_max() as f64 * sample_bytes;
            *self.sizes.entry(series.labels.clone().unpack()).or_default() += more as u64;
        }
        Ok(bytes)
    }
}

/// Returns whether a share has met a limit on memory because of the results so far. Dividing it would then free little, and the
/// query would only read again and again before it fails.
fn are_results_to_blame(error: &QueryError, done: &[SliceResults], share: &SeriesShare) -> bool {
    let is_local =
        error.find_memory_error().is_some_and(|error| !matches!(error, MemoryError::Remote { .. }));
    let folded = || done.iter().flat_map(|slice| &slice.folded);
    let kept_bytes: u64 = folded().map(|folded| folded.memory.bytes()).sum();
    let kept_series: usize = done.iter().map(|slice| slice.series).sum();
    let result_bytes = kept_bytes / kept_series.max(1) as u64 * share.series.len() as u64;
    is_local && share.bytes().saturating_add(result_bytes) < kept_bytes / RETRY_PARTS
}

/// Returns a share and its parts.
async fn divide(
    pool: WorkPool,
    share: SeriesShare,
    bytes_max: u64,
) -> Result<(SeriesShare, Vec<SeriesShare>), QueryError> {
    let workers = EvalWorkers::for_bytes(share.series.len() as u64 * DIVIDE_BYTES);
    on_workers(pool, workers, move || share.divide(bytes_max).map(|parts| (share, parts))).await
}

fn join_slices(selectors: &[NodeId], mut slices: Vec<SliceResults>, budget: &QueryBudget) -> CallResults {
    let mut annotations = QueryAnnotations::default();
    let mut warnings = Vec::new();
    for slice in &mut slices {
        annotations.extend(std::mem::take(&mut slice.annotations));
        warnings.append(&mut slice.warnings);
    }
    warnings.sort();
    warnings.dedup();
    let mut sets = Vec::with_capacity(selectors.len());
    for selector in selectors.iter().rev() {
        let mut memory = budget.memory.empty();
        let mut series = Vec::new();
        for folded in slices.iter_mut().filter_map(|slice| slice.folded.pop()) {
            memory.absorb(folded.memory);
            series.extend(
                folded.series.into_iter().map(|(labels, results)| summarized(labels, Arc::new(results))),
            );
        }
        series.sort_by(|a, b| a.labels.cmp(&b.labels));
        let set =
            SeriesSet { series, warnings: warnings.clone(), memory: Some(Arc::new(memory)), coarse: None };
        sets.push((*selector, set));
    }
    CallResults { sets, annotations }
}

fn sample_count_max(set: &SeriesSet) -> u64 {
    set.series.iter().map(|series| series.samples.sample_count_max() as u64).sum()
}

/// Returns about what selected series take. Where the storage does not count its memory, a sample is taken for a byte.
fn size_bytes(set: &SeriesSet) -> u64 {
    set.memory.as_ref().map_or_else(|| sample_count_max(set), |memory| memory.bytes())
}
