//! Runs a planned query.
//!
//! 1. Select: the [`super::reader`] gets every distinct selector once, labels and encoded samples, and the pushed-down nodes.
//! 2. Execute, all but small queries on a thread of their own and the CPU pool: [`crate::exec`] reads and evaluates.
//! 3. Convert the root's result; annotations get their positions.
//!
//! A long graph takes the first two steps for each of its [`super::slices`].
//!
//! When the deadline passes, or the caller drops the future, a flag stops the workers at their next block of series.

use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::future::BoxFuture;
use storage::{ClusterLabels, MemoryReservation, Queryable, SeriesPartition};

use super::totals::PlanTotals;
use super::workers::on_workers;
use super::{Engine, PlanReader, PushdownChoice, QueryOptions, SummarizedSets, is_too_large};
use crate::ast::Expr;
use crate::error::QueryError;
use crate::exec::{self, EvalResult, EvalWorkers, FoldedSeries, QueryBudget, RowForms, StopReason};
use crate::plan::{QueryPlan, StepGrid};
use crate::pushdown::fragment::{FragmentSettings, PushdownFragment, hash_of};
use crate::pushdown::{self, ClusterKeys};
use crate::value::{QueryResult, QueryStats, QueryValue};

/// The part of a query's timeout that is kept back from other clusters, at most.
const SPARE_MAX: Duration = Duration::from_millis(500);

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

    /// Runs the query, for as long as it may take.
    pub(crate) fn run(self) -> BoxFuture<'a, Result<QueryResult, QueryError>> {
        Box::pin(async move {
            let Self { engine, options, .. } = self;
            let budget = options.control.clone().unwrap_or_else(|| engine.control(options.timeout)).0;
            budget.limit(options.cost.and(engine.cost_limits()));
            let timeout_max = engine.timeout();
            let timeout = options.timeout.unwrap_or(timeout_max).min(timeout_max);
            let run = QueryRun { query: self, budget: Arc::clone(&budget), timeout, began: Instant::now() };
            let stop = StopOnDrop(Some(Arc::clone(&budget)));
            tokio::select! {
                // A result that is ready at once needs no timer.
                biased;
                result = run.result() => {
                    stop.disarm();
                    result
                }
                error = budget.stopped() => Err(error),
                () = tokio::time::sleep(timeout) => {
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
    /// Leaves the query running state as it is: no worker is left, and the caller may run the query again.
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
    async fn result(&self) -> Result<QueryResult, QueryError> {
        let PlannedQuery { engine, data, expr, plan, options, .. } = &self.query;
        let data = data.as_ref();
        data.check_selects(&plan.selects)?;
        // A caller that sets the pushdown option, or counts the samples of steps, wants a real evaluation.
        let summarized = if options.use_cache && options.pushdown.is_none() && !options.count_steps {
            SummarizedSets::select(engine, data, expr, plan, &self.budget).await?
        } else {
            SummarizedSets::default()
        };
        if !summarized.is_empty() {
            let attempt =
                Self { query: self.query.clone(), budget: Arc::new(self.budget.for_attempt()), ..*self };
            match Box::pin(attempt.result_from(&summarized)).await {
                // Summaries take memory here that other processes would bear, and a cache must not decide whether a query is answered.
                Err(error) if is_too_large(&error) => {}
                result => return result,
            }
        }
        drop(summarized);
        self.result_from(&SummarizedSets::default()).await
    }

    async fn result_from(&self, summarized: &SummarizedSets) -> Result<QueryResult, QueryError> {
        let PlannedQuery { engine, data, expr, plan, options, .. } = &self.query;
        let data = data.as_ref();
        let cluster = &ClusterLabels::new();
        let reader = PlanReader { engine, data, expr, summarized, cluster, choice: None, depth: 0 };
        let is_pushed = options.pushdown.unwrap_or(engine.config.pushdown) && !plan.selects.is_empty();
        let partitions = if is_pushed { data.partitions_of(&plan.selects) } else { Vec::new() };
        if partitions.is_empty() {
            return self.evaluate(reader).await;
        }
        // Fragments do not carry implied labels, so such a query matches its vectors here.
        let keys =
            ClusterKeys::from_partitions(&partitions).filter(|_| engine.config.implied_labels.is_empty());
        let fragment = self.fragment(keys.is_some());
        let mut choice = PushdownChoice { partitions, nodes: Vec::new(), whole: plan, fragment };
        if let (Some(_), [SeriesPartition { spans, .. }]) = (&keys, choice.partitions.as_slice())
            && let [evaluator] = spans.as_slice()
        {
            let push = reader.pushdown(&choice, plan, &self.budget);
            if let Some(result) = self.elsewhere(&push, evaluator.as_ref()).await? {
                return Ok(result);
            }
        } else {
            choice.nodes = pushdown::choose_nodes(expr, plan, &engine.config, keys.as_ref());
            summarized.keep_here(expr, &mut choice.nodes);
        }
        self.evaluate(PlanReader { choice: Some(&choice), ..reader }).await
    }

    /// Evaluates the query here, at once or in slices.
    async fn evaluate(&self, reader: PlanReader<'_>) -> Result<QueryResult, QueryError> {
        let PlannedQuery { expr, plan, .. } = &self.query;
        let Some(mut sliced) = reader.sliced_steps(plan, expr.root())? else {
            return self.finish(self.execute(reader, Arc::clone(&self.budget)).await?);
        };
        // The rows of a single slice need not be collected.
        if sliced.slicer.is_last() {
            match self.execute(reader, Arc::new(self.budget.for_attempt())).await {
                Ok(evaluation) => return self.finish(evaluation),
                Err(error) => sliced.slicer.shorten(error)?,
            }
        }
        let preparation = self.began.elapsed();
        let (folded, totals) = Box::pin(reader.evaluate_slices(plan, sliced, &self.budget)).await?;
        let FoldedSeries { series, mut memory, samples, .. } = folded;
        self.budget.hold(samples)?;
        self.budget.release(samples);
        let workers = EvalWorkers::for_bytes(memory.bytes());
        let value = on_workers(workers, move || Ok(exec::folded_matrix(series))).await?;
        memory.resize(value.size_bytes())?;
        self.finish(Evaluation { value, memory, totals, step_samples: Vec::new(), preparation })
    }

    fn fragment(&self, is_for_clusters: bool) -> PushdownFragment {
        let PlannedQuery { engine, text, expr, plan, .. } = &self.query;
        let config = &engine.config;
        // Other clusters must return their errors before the deadline passes here.
        let spare = if is_for_clusters { (self.timeout / 10).min(SPARE_MAX) } else { Duration::ZERO };
        let timeout = self.timeout.saturating_sub(spare);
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
            row_forms: RowForms::All,
        }
    }

    /// Reads the inputs of all steps, and executes the plan over them.
    async fn execute(
        &self,
        reader: PlanReader<'_>,
        budget: Arc<QueryBudget>,
    ) -> Result<Evaluation, QueryError> {
        let (inputs, mut totals) = reader.read(&self.query.plan, &budget).await?;
        let preparation = self.began.elapsed();
        let expr = Arc::clone(&self.query.expr);
        let config = Arc::clone(&self.query.engine.config);
        let counts_steps = self.query.options.count_steps;
        let executed = on_workers(inputs.workers(&expr), move || {
            let mut executed = exec::execute(&expr, inputs, &config, &budget, counts_steps)?;
            // The inputs are gone, so the value does not share its labels any more.
            executed.memory.resize(executed.value.size_bytes())?;
            Ok(executed)
        });
        let EvalResult { value, memory, annotations, measures } = executed.await?;
        totals.annotations.extend(annotations);
        totals.add_stats(&measures.nodes);
        Ok(Evaluation { value, memory, totals, step_samples: measures.step_samples, preparation })
    }

    fn finish(&self, evaluation: Evaluation) -> Result<QueryResult, QueryError> {
        let Evaluation { value, memory, totals, step_samples, preparation } = evaluation;
        let PlanTotals { mut warnings, annotations, pushdown, series, remote_samples_read, nodes, .. } =
            totals;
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
        let (notes, infos) = annotations.into_texts(text, engine.config.annotations_max);
        warnings.extend(notes);
        let explanation = options.explain.then(|| Box::new(self.explained().with_run(&nodes)));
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
        })
    }
}
