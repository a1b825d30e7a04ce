//! Runs a planned query within its deadline.
//!
//! 1. Cached summaries stand in for long windows, where there are any.
//! 2. The run decides what to push down: nothing, some nodes of the query, or all of it if one other cluster has all its data.
//! 3. The [`super::reader`] gathers the inputs: the results of those nodes, and the series of the other selectors.
//! 4. [`crate::exec`] evaluates the rest. All but small queries leave the async threads for that.
//! 5. The value gets its statistics and warnings.
//!
//! A long graph takes steps 3 and 4 for each of its [`super::slices`].
//!
//! The engine knows no replicas: the storage behind [`Queryable`] hedges and retries, and here a slow replica is only a slow
//! read. When the deadline passes, or the caller drops the future, the open reads are dropped, and a flag stops the workers at
//! their next block of series.

use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::future::BoxFuture;
use storage::{ClusterLabels, MemoryReservation, Queryable, SeriesPartition};

use super::totals::PlanTotals;
use super::workers::on_workers;
use super::{Engine, PlanReader, PushdownChoice, QueryOptions, SummarizedSets, is_too_large};
use crate::ast::Expr;
use crate::error::QueryError;
use crate::exec::{self, EvalResult, EvalWorkers, FoldedSeries, QueryBudget, StopReason};
use crate::plan::{QueryPlan, StepGrid};
use crate::pushdown::fragment::{FragmentSettings, PushdownFragment, hash_of};
use crate::pushdown::{self, ClusterKeys};
use crate::value::{QueryResult, QueryStats, QueryValue};

/// The part of a query's timeout that is kept back from other clusters, at most.
const TIMEOUT_MARGIN_MAX: Duration = Duration::from_millis(500);

/// A query that is parsed and planned, and its options.
#[derive(Clone)]
pub(crate) struct PlannedQuery<'a> {
    pub(crate) engine: &'a Engine,
    pub(crate) data: Arc<dyn Queryable>,
    pub(crate) text: &'a str,
    pub(crate) expr: Arc<Expr>,
    pub(crate) plan: Arc<QueryPlan>,
    pub(crate) options: &'a QueryOptions,
}

impl<'a> PlannedQuery<'a> {
    /// Returns the same query at other steps.
    pub(super) fn at_steps(&self, grid: StepGrid) -> Result<Self, QueryError> {
        let plan = self.engine.plan(&self.expr, grid, self.plan.query_end_ms, self.options)?;
        Ok(Self { plan: Arc::new(plan), ..self.clone() })
    }

    /// Runs the query until it has a result, is stopped, or times out.
    pub(crate) fn run(self) -> BoxFuture<'a, Result<QueryResult, QueryError>> {
        Box::pin(async move {
            let Self { engine, options, .. } = self;
            let budget = options.control.clone().unwrap_or_else(|| engine.control(options.timeout)).0;
            budget.limit(options.cost.and(engine.cost_limits()));
            let timeout_max = engine.timeout();
            let timeout = options.timeout.unwrap_or(timeout_max).min(timeout_max);
            // The caller may run the query again, and the samples that a failed run held must not count then.
            let attempt = Arc::new(budget.for_attempt());
            let run = QueryRun { query: self, budget: attempt, timeout, began: Instant::now() };
            let stop_guard = StopOnDrop(Some(Arc::clone(&budget)));
            tokio::select! {
                // A result that is ready at once needs no timer.
                biased;
                result = run.compute_result() => {
                    stop_guard.disarm();
                    result
                }
                // The query was stopped from outside, perhaps while it waits for a read that checks no flag.
                error = budget.stopped() => Err(error),
                () = tokio::time::sleep(timeout) => {
                    // Dropping the future does not stop the workers on other threads.
                    budget.stop(StopReason::Timeout);
                    Err(budget.stopped().await)
                }
            }
        })
    }
}

/// One run of a query.
pub(super) struct QueryRun<'a> {
    pub(super) query: PlannedQuery<'a>,
    pub(super) budget: Arc<QueryBudget>,
    timeout: Duration,
    pub(super) began: Instant,
}

/// Stops the workers of a query when the caller goes away.
pub(crate) struct StopOnDrop(pub(crate) Option<Arc<QueryBudget>>);

impl StopOnDrop {
    /// Drops the guard without stopping the query: no worker is left, and the caller may run it again with the same budget.
    pub(crate) fn disarm(mut self) {
        self.0 = None;
    }
}

impl Drop for StopOnDrop {
    fn drop(&mut self) {
        if let Some(budget) = &self.0 {
            budget.stop(StopReason::Cancelled);
        }
    }
}

/// The value of a query, and what its evaluation has reported.
struct Evaluation {
    value: QueryValue,
    memory: MemoryReservation,
    totals: PlanTotals,
    step_samples: Vec<u64>,
    /// How long it took until all inputs were there.
    preparation: Duration,
}

impl QueryRun<'_> {
    fn may_use_caches(&self) -> bool {
        let options = self.query.options;
        // A caller that sets the pushdown option, or counts the samples of steps, wants a real evaluation.
        options.use_cache && options.pushdown.is_none() && !options.count_steps
    }

    /// Evaluates the query with the cached summaries of its long windows, and without them if they make it too large.
    async fn compute_result(&self) -> Result<QueryResult, QueryError> {
        let PlannedQuery { engine, data, expr, plan, .. } = &self.query;
        let data = data.as_ref();
        data.check_selects(&plan.selects)?;
        let summarized = if self.may_use_caches() {
            SummarizedSets::select(engine, data, expr, plan, &self.budget).await?
        } else {
            SummarizedSets::default()
        };
        if !summarized.is_empty() {
            let attempt =
                Self { query: self.query.clone(), budget: Arc::new(self.budget.for_attempt()), ..*self };
            match Box::pin(attempt.distribute_and_evaluate(&summarized)).await {
                // Summaries take memory here that other processes would bear, and a cache must not decide whether a query is answered.
                Err(error) if is_too_large(&error) => {}
                result => return result,
            }
        }
        drop(summarized);
        self.distribute_and_evaluate(&SummarizedSets::default()).await
    }

    /// Decides which parts of the query other processes evaluate, and evaluates the rest.
    async fn distribute_and_evaluate(&self, summarized: &SummarizedSets) -> Result<QueryResult, QueryError> {
        let PlannedQuery { engine, data, expr, plan, options, .. } = &self.query;
        let data = data.as_ref();
        let cluster = &ClusterLabels::new();
        let cached_query = self.may_use_caches().then_some(self.query.text);
        let reader =
            PlanReader { engine, data, expr, summarized, cluster, choice: None, depth: 0, cached_query };
        let may_push_down = options.pushdown.unwrap_or(engine.config.pushdown) && !plan.selects.is_empty();
        let partitions = if may_push_down { data.partitions_of(&plan.selects) } else { Vec::new() };
        // Pushdown is off, or the storage has no other process to evaluate in, as within an ingester.
        if partitions.is_empty() {
            return self.evaluate_here(reader).await;
        }
        // Fragments do not carry implied labels, so such a query matches its vectors here.
        let cluster_keys =
            ClusterKeys::from_partitions(&partitions).filter(|_| engine.config.implied_labels.is_empty());
        let fragment = self.build_fragment(cluster_keys.is_some());
        let mut choice = PushdownChoice { partitions, nodes: Vec::new(), whole: plan, fragment };
        if cluster_keys.is_some()
            && let [SeriesPartition { spans, .. }] = choice.partitions.as_slice()
            && let [evaluator] = spans.as_slice()
        {
            // One cluster has all the data, so there is nothing to merge. If it cannot evaluate the query, no node is pushed down.
            let pushdown = reader.prepare_pushdown(&choice, plan, &self.budget);
            if let Some(result) = self.evaluate_elsewhere(&pushdown, evaluator.as_ref()).await? {
                return Ok(result);
            }
        } else {
            choice.nodes = pushdown::choose_nodes(expr, plan, &engine.config, cluster_keys.as_ref());
            // The summaries are in this process, and another would have to read the whole window.
            summarized.keep_here(expr, &mut choice.nodes);
        }
        self.evaluate_here(PlanReader { choice: Some(&choice), ..reader }).await
    }

    /// Evaluates the query here, at once or in slices.
    async fn evaluate_here(&self, reader: PlanReader<'_>) -> Result<QueryResult, QueryError> {
        let PlannedQuery { expr, plan, .. } = &self.query;
        let Some(mut slices) = reader.sliced_steps(plan, expr.root())? else {
            return self.build_result(self.read_and_execute(reader, Arc::clone(&self.budget)).await?);
        };
        // The rows of a single slice need not be collected.
        if slices.slicer.is_last() {
            match self.read_and_execute(reader, Arc::new(self.budget.for_attempt())).await {
                Ok(evaluation) => return self.build_result(evaluation),
                // A query that was too large goes on in shorter slices. Any other error ends it.
                Err(error) => slices.slicer.shorten(error)?,
            }
        }
        let preparation = self.began.elapsed();
        let (folded, totals) = Box::pin(reader.evaluate_slices(plan, slices, &self.budget)).await?;
        let FoldedSeries { series, mut memory, samples, .. } = folded;
        // Each slice was within the limit of samples. This checks the limit for all of them together.
        self.budget.hold(samples)?;
        self.budget.release(samples);
        let workers = EvalWorkers::for_bytes(memory.bytes());
        let value =
            on_workers(self.budget.work_pool(), workers, move || Ok(exec::folded_matrix(series))).await?;
        memory.resize(value.size_bytes())?;
        self.build_result(Evaluation { value, memory, totals, step_samples: Vec::new(), preparation })
    }

    /// Returns what all fragments of this query share. The tasks are filled in for each evaluator.
    fn build_fragment(&self, is_for_clusters: bool) -> PushdownFragment {
        let PlannedQuery { engine, text, expr, plan, .. } = &self.query;
        let config = &engine.config;
        // Other clusters must return their errors before the deadline passes here.
        let margin =
            if is_for_clusters { (self.timeout / 10).min(TIMEOUT_MARGIN_MAX) } else { Duration::ZERO };
        let timeout = self.timeout.saturating_sub(margin);
        PushdownFragment {
            query: (*text).to_owned(),
            settings: FragmentSettings::from_config(config, plan.lookback_ms, plan.resolution),
            grid: plan.query,
            end_ms: plan.query_end_ms,
            tasks: Vec::new(),
            cluster: ClusterLabels::new(),
            scope: plan.scope.clone(),
            filters: plan.filters.clone(),
            tree_hash: hash_of(expr),
            samples_max: config.samples_max,
            memory_bytes_max: config.memory_bytes_max,
            timeout_ms: u64::try_from(timeout.as_millis()).unwrap_or(u64::MAX),
        }
    }

    /// Reads the inputs of all steps, and executes the plan over them.
    async fn read_and_execute(
        &self,
        reader: PlanReader<'_>,
        budget: Arc<QueryBudget>,
    ) -> Result<Evaluation, QueryError> {
        let (inputs, mut totals) = reader.read(&self.query.plan, &budget).await?;
        let preparation = self.began.elapsed();
        let expr = Arc::clone(&self.query.expr);
        let config = Arc::clone(&self.query.engine.config);
        let counts_steps = self.query.options.count_steps;
        let execution = on_workers(self.budget.work_pool(), inputs.workers(&expr), move || {
            let mut execution = exec::execute(&expr, inputs, &config, &budget, counts_steps)?;
            // The inputs are gone, so the value does not share its labels any more.
            execution.value.unpack_labels();
            execution.memory.resize(execution.value.size_bytes())?;
            Ok(execution)
        });
        let EvalResult { value, memory, annotations, measures } = execution.await?;
        totals.annotations.extend(annotations);
        totals.add_stats(&measures.nodes);
        Ok(Evaluation { value, memory, totals, step_samples: measures.step_samples, preparation })
    }

    /// Checks the cost of the whole query, and adds statistics, warnings and the explanation to its value.
    fn build_result(&self, evaluation: Evaluation) -> Result<QueryResult, QueryError> {
        let Evaluation { value, memory, totals, step_samples, preparation } = evaluation;
        let PlanTotals {
            mut warnings, mut annotations, pushdown, series, remote_samples_read, nodes, ..
        } = totals;
        let PlannedQuery { engine, text, options, .. } = self.query;
        let stats = QueryStats {
            series,
            samples_read: self.budget.samples_read().saturating_add(remote_samples_read),
            samples_peak: self.budget.samples_peak(),
            memory_bytes_peak: self.budget.memory.peak(),
            preparation,
            evaluation: self.began.elapsed().saturating_sub(preparation),
        };
        // The series and samples that other processes read are known only now.
        self.budget.within_cost(stats.series, stats.samples_read)?;
        warnings.sort();
        warnings.dedup();
        let mut raised = std::mem::take(&mut annotations.raised);
        raised.retain(|(location, _)| self.query.plan[location.node].grid == self.query.plan.query);
        let (evaluation_warnings, infos) = annotations.into_texts(text, engine.config.annotations_max);
        warnings.extend(evaluation_warnings);
        let explanation = options.explain.then(|| Box::new(self.explain().with_run(&nodes)));
        let memory = Arc::new(memory);
        Ok(QueryResult {
            value,
            warnings,
            infos,
            stats,
            step_samples,
            explanation,
            pushdown,
            reused_steps: 0,
            memory,
            raised,
        })
    }
}
