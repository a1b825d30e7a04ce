//! Runs a planned query.
//!
//! 1. Select: every distinct selector once, all at the same time, labels and encoded samples.
//! 2. Execute, all but small queries on a thread of their own and the CPU pool: [`crate::exec`] reads and evaluates.
//! 3. Convert the root's result; annotations get their positions.
//!
//! When the deadline passes, or the caller drops the future, a flag stops the workers at their next block of series.

use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::future::BoxFuture;
use storage::{ClusterLabels, Queryable, SeriesPartition, SeriesSet};

use super::workers::on_workers;
use super::{Engine, QueryOptions, SummarizedSets};
use crate::ast::Expr;
use crate::error::QueryError;
use crate::exec::{self, EvalResult, EvalWorkers, QueryBudget, RowForms, StopReason};
use crate::plan::{QueryPlan, StepGrid};
use crate::pushdown::fragment::{FragmentSettings, PushdownFragment, hash_of};
use crate::pushdown::{self, ClusterKeys, QueryPushdown};
use crate::value::{QueryResult, QueryStats};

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

/// Series of all selectors of a plan.
pub(crate) struct SelectedSets {
    pub(crate) sets: Vec<SeriesSet>,
    pub(crate) warnings: Vec<String>,
    pub(crate) series: u64,
}

impl QueryRun<'_> {
    async fn result(&self) -> Result<QueryResult, QueryError> {
        let PlannedQuery { engine, data, expr, plan, options, .. } = &self.query;
        // A caller that sets the pushdown option, or counts the samples of steps, wants a real evaluation.
        let summarized = &if options.use_cache && options.pushdown.is_none() && !options.count_steps {
            SummarizedSets::select(engine, data.as_ref(), expr, plan, &self.budget).await?
        } else {
            SummarizedSets::default()
        };
        if options.pushdown.unwrap_or(engine.config.pushdown)
            && let Some(result) = self.pushed(summarized).await?
        {
            return Ok(result);
        }
        let selected = select(data.as_ref(), plan, summarized, &self.budget).await?;
        self.execute(Arc::clone(plan), selected, pushdown::PushdownResults::default()).await
    }

    /// Evaluates the query with the help of the evaluators that hold the data. `None` when they cannot help.
    async fn pushed(&self, summarized: &SummarizedSets) -> Result<Option<QueryResult>, QueryError> {
        let PlannedQuery { engine, data, expr, plan, .. } = &self.query;
        let partitions = if plan.selects.is_empty() { Vec::new() } else { data.partitions_of(&plan.selects) };
        // Fragments do not carry implied labels, so such a query matches its vectors here.
        let is_cluster_local = !partitions.is_empty() && engine.config.implied_labels.is_empty();
        let keys = ClusterKeys::from_partitions(&partitions).filter(|_| is_cluster_local);
        let push = QueryPushdown {
            engine,
            expr,
            plan,
            whole: plan,
            budget: &self.budget,
            series_max: data.series_max(),
            fragment: self.fragment(keys.is_some()),
        };
        if let (Some(_), [SeriesPartition { spans, .. }]) = (&keys, partitions.as_slice())
            && let [evaluator] = spans.as_slice()
        {
            return self.elsewhere(&push, evaluator.as_ref()).await;
        }
        let mut nodes = if partitions.is_empty() {
            Vec::new()
        } else {
            pushdown::pushable(expr, plan, &engine.config, keys.as_ref())
        };
        summarized.keep_here(expr, &mut nodes);
        if nodes.is_empty() {
            return Ok(None);
        }
        let mut rest = QueryPlan::clone(plan);
        rest.leave_out(expr, &nodes.iter().map(|chosen| chosen.node).collect::<Vec<_>>());
        let selected = select(data.as_ref(), &rest, summarized, &self.budget);
        let (responses, selected) = futures::future::try_join(push.run(partitions, &nodes), selected).await?;
        match responses {
            Some(responses) => self.execute(Arc::new(rest), selected, responses).await.map(Some),
            None => Ok(None),
        }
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

    /// Executes a plan over the selected series and the nodes that other processes have evaluated.
    async fn execute(
        &self,
        plan: Arc<QueryPlan>,
        selected: SelectedSets,
        responses: pushdown::PushdownResults,
    ) -> Result<QueryResult, QueryError> {
        let SelectedSets { sets, mut warnings, series } = selected;
        let pushdown::PushdownResults { nodes, parts, report, .. } = responses;
        let PlannedQuery { engine, text, options, .. } = self.query;
        let expr = Arc::clone(&self.query.expr);
        let config = Arc::clone(&engine.config);
        let budget = Arc::clone(&self.budget);
        let preparation = self.began.elapsed();
        let counts_steps = options.count_steps;
        let explanation = options.explain.then(|| self.explained());
        let workers = EvalWorkers::for_plan(&expr, &plan, &sets, &nodes);
        let (executed, explanation, parts) = on_workers(workers, move || {
            let merged: Vec<_> = nodes.iter().map(|pushed| pushed.node).collect();
            let selected: Vec<u64> = sets.iter().map(|set| set.series.len() as u64).collect();
            let mut executed = exec::execute(&expr, &plan, &sets, nodes, &config, &budget, counts_steps)?;
            // From here on the value does not share its labels any more.
            drop(sets);
            executed.memory.resize(executed.value.size_bytes())?;
            let measures = &executed.measures;
            let explanation =
                explanation.map(|one| Box::new(one.with_run(&plan, &merged, &selected, measures)));
            Ok((executed, explanation, parts))
        })
        .await?;
        let EvalResult { value, memory, mut annotations, measures } = executed;
        let mut stats = QueryStats {
            series,
            samples_read: self.budget.samples_read(),
            samples_peak: self.budget.samples_peak(),
            memory_bytes_peak: self.budget.memory.peak(),
            preparation,
            evaluation: self.began.elapsed().saturating_sub(preparation),
        };
        for part in parts {
            // Numbers of peers are not trusted.
            stats.series = stats.series.saturating_add(part.stats.series);
            stats.samples_read = stats.samples_read.saturating_add(part.stats.samples_read);
            warnings.extend(part.warnings);
            annotations.extend(part.annotations);
        }
        // The series and samples that other processes read are known only now.
        self.budget.within_cost(stats.series, stats.samples_read)?;
        warnings.sort();
        warnings.dedup();
        let (notes, infos) = annotations.into_texts(text, engine.config.annotations_max);
        warnings.extend(notes);
        let memory = Arc::new(memory);
        let step_samples = measures.step_samples;
        Ok(QueryResult {
            value,
            warnings,
            infos,
            stats,
            step_samples,
            explanation,
            pushed: report,
            reused_steps: 0,
            memory,
        })
    }
}

/// Runs all selects of a plan concurrently, but for those that summaries have answered.
pub(crate) async fn select(
    data: &dyn Queryable,
    plan: &QueryPlan,
    summarized: &SummarizedSets,
    budget: &QueryBudget,
) -> Result<SelectedSets, QueryError> {
    let selects = plan.selects.iter().enumerate().map(|(index, request)| match summarized.get(plan, index) {
        Some(set) => Box::pin(std::future::ready(Ok(set.clone()))),
        None => data.select(request, &budget.memory),
    });
    let sets: Vec<SeriesSet> = futures::future::try_join_all(selects).await?;
    let series = sets.iter().map(|set| set.series.len() as u64).sum();
    budget.within_cost(series, 0)?;
    let warnings = sets.iter().flat_map(|set| set.warnings.iter().cloned()).collect();
    Ok(SelectedSets { sets, warnings, series })
}
