//! The other end of a fragment: evaluates its nodes over the series that are here, or the whole query.
//!
//! An evaluator whose data is spread over several processes forwards the nodes: their operands are pushed down
//! further, and states are merged into states.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use storage::{Queryable, SeriesPartition};

use super::cluster_local::can_merge;
use super::fragment::{FragmentError, PushdownFragment, hash_of};
use super::mark::is_whole;
use super::{ClusterKeys, PushdownNode, choose_nodes};
use crate::ast::{Expr, NodeKind, ValueType};
use crate::engine::{
    Engine, PlanReader, PlannedQuery, PushdownChoice, QueryOptions, StopOnDrop, SummarizedSets, is_too_large,
    on_workers,
};
use crate::error::QueryError;
use crate::exec::{EvalWorkers, PartialResult, QueryBudget, StopReason, encode, encode_whole, execute_part};
use crate::parser::parse_with;
use crate::plan::{NodeTask, QueryPlan, ResultForm};

/// A fragment that can be evaluated here.
struct PlannedFragment {
    /// With the settings and limits of the fragment.
    engine: Engine,
    expr: Arc<Expr>,
    /// The plan of the whole query.
    whole: QueryPlan,
    /// The plan of the tasks.
    plan: Arc<QueryPlan>,
    fragment: PushdownFragment,
}

impl Engine {
    /// Evaluates a fragment of a query over a part of the series and returns the frames that answer it. `None` when
    /// this version does not evaluate it: the caller then evaluates it from samples.
    ///
    /// Limits are the smaller ones of this engine and of the fragment. Cancel-safe: dropping the future stops the
    /// evaluation.
    ///
    /// # Errors
    /// `Invalid` for bytes that are not a fragment; else as [`Engine::range`].
    pub fn evaluate_fragment<'a>(
        &'a self,
        data: Arc<dyn Queryable>,
        fragment: &'a [u8],
    ) -> BoxFuture<'a, Result<Option<Vec<Bytes>>, QueryError>> {
        Box::pin(async move {
            let fragment = match PushdownFragment::decode(fragment) {
                Ok(fragment) => fragment,
                Err(FragmentError::Version { .. }) => return Ok(None),
                Err(error) => return Err(QueryError::Invalid(error.to_string())),
            };
            let query = fragment.query.clone();
            let timeout = Duration::from_millis(fragment.timeout_ms);
            let planned = self.planned(&query, move |engine, _| engine.plan_fragment(fragment)).await?;
            let Some(planned) = planned else { return Ok(None) };
            self.observe(&planned.whole);
            if planned.fragment.tasks.is_empty() {
                return planned.run(data, timeout).await.map(Some);
            }
            let timeout = planned.engine.config().timeout.min(timeout);
            let budget = planned.engine.control(Some(timeout)).0;
            let _stop = StopOnDrop(Some(Arc::clone(&budget)));
            let work = async {
                let mut part = planned.evaluate(data.as_ref(), &budget).await?;
                part.stats.samples_read = part.stats.samples_read.saturating_add(budget.samples_read());
                self.report_cost(part.stats.samples_read);
                part.warnings.extend(data.warnings());
                on_workers(budget.work_pool(), EvalWorkers::for_bytes(part.size_bytes()), move || {
                    Ok(encode(&part))
                })
                .await
            };
            tokio::select! {
                // Frames that are ready at once need no timer.
                biased;
                frames = work => frames.map(Some),
                () = tokio::time::sleep(timeout) => {
                    budget.stop(StopReason::Timeout);
                    Err(budget.stopped().await)
                }
            }
        })
    }

    /// Plans a fragment. `None` when this version does not evaluate it.
    fn plan_fragment(&self, fragment: PushdownFragment) -> Result<Option<PlannedFragment>, QueryError> {
        let mut config = fragment.settings.applied_to(self.config());
        config.scope = fragment.scope.clone();
        config.samples_max = config.samples_max.min(fragment.samples_max);
        config.memory_bytes_max = config.memory_bytes_max.min(fragment.memory_bytes_max);
        let Ok(expr) = parse_with(&fragment.query, config.parser) else { return Ok(None) };
        if hash_of(&expr) != fragment.tree_hash || !fragment.filters.fit(&expr) {
            return Ok(None);
        }
        let own = (config.lookback_ms, fragment.settings.resolution);
        let mut whole = QueryPlan::new(&expr, fragment.grid, fragment.end_ms, own, &config)?;
        whole.set_filters(&expr, fragment.filters.clone());
        let engine = Self { config: Arc::new(config), ..self.clone() };
        if !fits(&expr, &whole, &fragment.tasks, &engine) {
            return Ok(None);
        }
        let plan = Arc::new(whole.part(&expr, &fragment.tasks, engine.config())?);
        Ok(Some(PlannedFragment { engine, expr: Arc::new(expr), whole, plan, fragment }))
    }
}

/// Reads for tasks and evaluates them. `plan` is that of the tasks; decoded samples count in the budget. The result cannot
/// be merged with that of others when a series has another value of an external label than the reader expects, or
/// when others may have samples of it.
pub(super) async fn evaluate_tasks(
    reader: PlanReader<'_>,
    plan: &Arc<QueryPlan>,
    tasks: &[NodeTask],
    budget: &Arc<QueryBudget>,
) -> Result<PartialResult, QueryError> {
    let (inputs, totals) = match reader.read(plan, budget).await {
        Err(QueryError::Storage(error)) if error.is_indivisible() => return Ok(unmergeable(plan)),
        read => read?,
    };
    if totals.has_other_labels {
        return Ok(unmergeable(plan));
    }
    let expr = Arc::clone(reader.expr);
    let tasks = tasks.to_vec();
    let config = Arc::clone(&reader.engine.config);
    let budget = Arc::clone(budget);
    let workers = inputs.workers(&expr);
    let mut part = on_workers(budget.work_pool(), workers, move || {
        execute_part(&expr, &tasks, inputs, &config, &budget)
    })
    .await?;
    // The caller limits the series of each select over all parts.
    part.selected = vec![0; plan.selects.len()];
    for (node, run) in plan.nodes.iter().zip(&totals.nodes) {
        let Some(select) = node.select else { continue };
        part.selected[select] =
            part.selected[select].max(run.selected.unwrap_or(0)).max(run.selected_elsewhere);
    }
    part.warnings = totals.warnings;
    part.annotations.extend(totals.annotations);
    part.stats.series = totals.series;
    part.stats.samples_read = totals.remote_samples_read;
    Ok(part)
}

/// Returns the response that says that the parts cannot be merged.
fn unmergeable(plan: &QueryPlan) -> PartialResult {
    PartialResult { unmergeable: true, selected: vec![0; plan.selects.len()], ..PartialResult::default() }
}

impl PlannedFragment {
    /// Evaluates the whole query.
    async fn run(self, data: Arc<dyn Queryable>, timeout: Duration) -> Result<Vec<Bytes>, QueryError> {
        let query = PlannedQuery {
            engine: &self.engine,
            data: Arc::clone(&data),
            text: &self.fragment.query,
            expr: self.expr,
            plan: Arc::new(self.whole),
            options: &QueryOptions { timeout: Some(timeout), use_cache: true, ..QueryOptions::default() },
        };
        let mut result = query.run().await?;
        // The warnings of the storage come first.
        result.warnings.splice(0..0, data.warnings());
        self.engine.report_cost(result.stats.samples_read);
        on_workers(result.memory.work_pool(), EvalWorkers::for_bytes(result.memory.bytes()), move || {
            Ok(encode_whole(&result))
        })
        .await
    }

    /// Evaluates the tasks, with the help of the evaluators that hold the data.
    async fn evaluate(
        &self,
        data: &dyn Queryable,
        budget: &Arc<QueryBudget>,
    ) -> Result<PartialResult, QueryError> {
        let Self { engine, expr, plan, .. } = self;
        let partitions =
            if engine.config().pushdown { data.partitions_of(&plan.selects) } else { Vec::new() };
        if !partitions.is_empty()
            && let summarized = SummarizedSets::select(engine, data, expr, plan, budget).await?
            && !summarized.is_empty()
        {
            let attempt = Arc::new(budget.for_attempt());
            let partitions = data.partitions_of(&plan.selects);
            match Box::pin(self.evaluate_from(data, partitions, &summarized, &attempt)).await {
                // A cache must not decide whether a query is answered.
                Err(error) if is_too_large(&error) => {}
                result => return result,
            }
        }
        self.evaluate_from(data, partitions, &SummarizedSets::default(), budget).await
    }

    async fn evaluate_from(
        &self,
        data: &dyn Queryable,
        partitions: Vec<SeriesPartition>,
        summarized: &SummarizedSets,
        budget: &Arc<QueryBudget>,
    ) -> Result<PartialResult, QueryError> {
        let Self { engine, expr, whole, plan, fragment } = self;
        let mut choice = None;
        if !partitions.is_empty() {
            let keys = ClusterKeys::from_partitions(&partitions);
            let mut nodes = choose_nodes(expr, plan, engine.config(), keys.as_ref());
            summarized.keep_here(expr, &mut nodes);
            nodes.iter_mut().for_each(|chosen| self.leave_states(chosen));
            let fragment = PushdownFragment { tasks: Vec::new(), ..fragment.clone() };
            choice = Some(PushdownChoice { partitions, nodes, whole, fragment });
        }
        let cluster = &fragment.cluster;
        let reader = PlanReader {
            engine,
            data,
            expr,
            summarized,
            cluster,
            choice: choice.as_ref(),
            depth: 0,
            cached_query: None,
        };
        evaluate_tasks(reader, plan, &fragment.tasks, budget).await
    }

    /// Asks other evaluators for a node's states when states are needed here, even though its rows are kept apart
    /// there.
    fn leave_states(&self, chosen: &mut PushdownNode) {
        let task = self.fragment.tasks.iter().find(|task| task.node == chosen.node);
        let is_merged = task.is_some_and(|task| task.form != ResultForm::ClusterLocal);
        if chosen.form == ResultForm::ClusterLocal
            && is_merged
            && can_merge(&self.expr.node(chosen.node).kind)
        {
            chosen.form = ResultForm::MergedClusterLocal;
        }
    }
}

/// Returns whether tasks are of nodes that this version evaluates for others, within their steps, each once.
fn fits(expr: &Expr, plan: &QueryPlan, tasks: &[NodeTask], engine: &Engine) -> bool {
    let merged = choose_nodes(expr, plan, engine.config(), None);
    tasks.iter().enumerate().all(|(index, task)| {
        let Some(node) = expr.nodes.get(task.node.index()) else { return false };
        let is_known = match task.form {
            ResultForm::Merged => merged.iter().any(|chosen| chosen.node == task.node),
            ResultForm::MergedClusterLocal => can_merge(&node.kind) && is_whole(expr, plan, task.node),
            ResultForm::ClusterLocal => {
                expr.type_of(task.node) == ValueType::Vector && is_whole(expr, plan, task.node)
            }
        };
        let steps = plan[task.node].grid.steps;
        let is_again = tasks[..index].iter().any(|other| other.node == task.node);
        let is_range = matches!(node.kind, NodeKind::Range(..) | NodeKind::Subquery(_));
        is_known && !is_again && !is_range && task.steps > 0 && {
            task.first.checked_add(task.steps).is_some_and(|end| end <= steps)
        }
    })
}
