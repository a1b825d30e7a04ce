//! The other end of a fragment: evaluates its nodes over the series that are here, or the whole query.
//!
//! An evaluator whose data is spread over several processes forwards the nodes: their operands are pushed down
//! further, and states are merged into states.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use futures::future::try_join;
use storage::{ClusterLabels, Queryable, SeriesSet};

use super::cluster_local::can_merge;
use super::fragment::{FragmentError, PushdownFragment, hash_of};
use super::mark::is_whole;
use super::{ClusterKeys, NodeToPush, PushdownResults, QueryPushdown, pushable};
use crate::ast::{Expr, NodeKind, ValueType};
use crate::engine::{
    Engine, PlannedQuery, QueryOptions, SelectedSets, StopOnDrop, SummarizedSets, on_workers, select,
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
                let mut part = planned.evaluate(Arc::clone(&data), &budget).await?;
                part.stats.samples_read = part.stats.samples_read.saturating_add(budget.samples_read());
                part.warnings.extend(data.warnings());
                let forms = planned.fragment.row_forms;
                on_workers(EvalWorkers::for_bytes(part.size_bytes()), move || Ok(encode(&part, forms))).await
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

    /// Selects and evaluates tasks. `plan` is that of the tasks; decoded samples count in the budget. The result cannot
    /// be merged with that of others when a series has another value of an external label than `cluster` says, or
    /// when others may have samples of it.
    pub(super) async fn evaluate_part(
        &self,
        data: Arc<dyn Queryable>,
        expr: Arc<Expr>,
        plan: Arc<QueryPlan>,
        tasks: Vec<NodeTask>,
        cluster: &ClusterLabels,
        budget: Arc<QueryBudget>,
    ) -> Result<PartialResult, QueryError> {
        let SelectedSets { sets, warnings, series } =
            match select(data.as_ref(), &plan, &SummarizedSets::default(), &budget).await {
                Err(QueryError::Storage(error)) if error.is_indivisible() => return Ok(unmergeable(&plan)),
                selected => selected?,
            };
        if !has_labels(&sets, cluster) {
            return Ok(unmergeable(&plan));
        }
        let config = Arc::clone(&self.config);
        let selected = sets.iter().map(|set| set.series.len() as u64).collect();
        let workers = EvalWorkers::for_plan(&expr, &plan, &sets, &[]);
        let execute = move || execute_part(&expr, &plan, &tasks, &sets, Vec::new(), &config, &budget);
        let mut part = on_workers(workers, execute).await?;
        part.warnings = warnings;
        part.selected = selected;
        part.stats.series = series;
        Ok(part)
    }
}

/// Returns the response that says that the parts cannot be merged.
fn unmergeable(plan: &QueryPlan) -> PartialResult {
    PartialResult { unmergeable: true, selected: vec![0; plan.selects.len()], ..PartialResult::default() }
}

/// Returns whether all series have the external labels that the caller relies on.
fn has_labels(sets: &[SeriesSet], cluster: &ClusterLabels) -> bool {
    let mut series = sets.iter().flat_map(|set| &set.series);
    cluster.is_empty()
        || series.all(|series| cluster.iter().all(|(name, values)| values.contains(series.labels.get(name))))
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
        on_workers(EvalWorkers::for_bytes(result.memory.bytes()), move || Ok(encode_whole(&result))).await
    }

    /// Evaluates the tasks, with the help of the evaluators that hold the data.
    async fn evaluate(
        &self,
        data: Arc<dyn Queryable>,
        budget: &Arc<QueryBudget>,
    ) -> Result<PartialResult, QueryError> {
        if self.engine.config().pushdown
            && let Some(part) = self.hand_on(data.as_ref(), budget).await?
        {
            return Ok(part);
        }
        let expr = Arc::clone(&self.expr);
        let plan = Arc::clone(&self.plan);
        let budget = Arc::clone(budget);
        let PushdownFragment { tasks, cluster, .. } = &self.fragment;
        self.engine.evaluate_part(data, expr, plan, tasks.clone(), cluster, budget).await
    }

    /// Evaluates the tasks from the results of other evaluators. `None` when they cannot help.
    async fn hand_on(
        &self,
        data: &dyn Queryable,
        budget: &Arc<QueryBudget>,
    ) -> Result<Option<PartialResult>, QueryError> {
        let partitions = data.partitions_of(&self.plan.selects);
        if partitions.is_empty() {
            return Ok(None);
        }
        let keys = ClusterKeys::from_partitions(&partitions);
        let mut chosen = pushable(&self.expr, &self.plan, self.engine.config(), keys.as_ref());
        let summarized = SummarizedSets::select(&self.engine, data, &self.expr, &self.plan, budget).await?;
        summarized.keep_here(&self.expr, &mut chosen);
        if chosen.is_empty() && summarized.is_empty() {
            return Ok(None);
        }
        chosen.iter_mut().for_each(|chosen| self.leave_states(chosen));
        let mut rest = QueryPlan::clone(&self.plan);
        rest.leave_out(&self.expr, &chosen.iter().map(|chosen| chosen.node).collect::<Vec<_>>());
        let push = QueryPushdown {
            engine: &self.engine,
            expr: &self.expr,
            plan: &self.plan,
            whole: &self.whole,
            budget,
            series_max: data.series_max(),
            fragment: PushdownFragment { tasks: Vec::new(), ..self.fragment.clone() },
        };
        let selected = select(data, &rest, &summarized, budget);
        let (responses, selected) = try_join(push.run(partitions, &chosen), selected).await?;
        let Some(PushdownResults { nodes, parts, selected: pushed, .. }) = responses else { return Ok(None) };
        let SelectedSets { sets, warnings, series } = selected;
        if !has_labels(&sets, &self.fragment.cluster) {
            return Ok(Some(unmergeable(&self.plan)));
        }
        let selected = self.count_selected(&pushed, &rest, &sets);
        let expr = Arc::clone(&self.expr);
        let tasks = self.fragment.tasks.clone();
        let config = Arc::clone(&self.engine.config);
        let budget = Arc::clone(budget);
        let workers = EvalWorkers::for_plan(&expr, &rest, &sets, &nodes);
        let execute = move || execute_part(&expr, &rest, &tasks, &sets, nodes, &config, &budget);
        let mut whole = on_workers(workers, execute).await?;
        whole.warnings = warnings;
        whole.stats.series = series;
        whole.selected = selected;
        for part in parts {
            whole.stats.series = whole.stats.series.saturating_add(part.stats.series);
            whole.stats.samples_read = whole.stats.samples_read.saturating_add(part.stats.samples_read);
            whole.warnings.extend(part.warnings);
            whole.annotations.extend(part.annotations);
        }
        Ok(Some(whole))
    }

    /// Returns how many series each select matched, so that the caller can limit the total of all clusters. `pushed` counts by
    /// node what other evaluators selected; `sets` are the selects of `rest`.
    fn count_selected(&self, pushed: &[u64], rest: &QueryPlan, sets: &[SeriesSet]) -> Vec<u64> {
        let mut selected = vec![0; self.plan.selects.len()];
        for ((node, left), pushed) in self.plan.nodes.iter().zip(&rest.nodes).zip(pushed) {
            let Some(select) = node.select else { continue };
            let here = left.select.map_or(0, |index| sets[index].series.len() as u64);
            selected[select] = here.max(*pushed).max(selected[select]);
        }
        selected
    }

    /// Asks other evaluators for a node's states when states are needed here, even though its rows are kept apart
    /// there.
    fn leave_states(&self, chosen: &mut NodeToPush) {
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
    let merged = pushable(expr, plan, engine.config(), None);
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
