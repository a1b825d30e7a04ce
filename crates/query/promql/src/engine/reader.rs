//! Gathers the inputs of a plan, for a whole query, a fragment or a slice alike.
//!
//! 1. Other processes evaluate the pushed-down nodes, while the short ranges of the other nodes are selected.
//! 2. Long windows, and then long subqueries, are read in [`super::slices`]. They take turns, since a slice that turns out too large
//!    holds all of the query's memory for a moment.

use std::sync::Arc;

use futures::future::{BoxFuture, try_join, try_join_all};
use storage::{ClusterLabels, Queryable, SeriesPartition, SeriesSet};

use super::slices::series::{CallResults, LongSelect, LongSelection};
use super::slices::windows::{self, LongWindow, WindowFolder};
use super::totals::PlanTotals;
use super::{Engine, SummarizedSets};
use crate::ast::{Expr, NodeId};
use crate::error::QueryError;
use crate::exec::{FoldedSubquery, PlanInputs, QueryBudget};
use crate::plan::QueryPlan;
use crate::pushdown::fragment::PushdownFragment;
use crate::pushdown::{PushdownNode, PushdownResults, QueryPushdown};

/// The nodes of a query that other processes evaluate, and how they are asked.
pub(crate) struct PushdownChoice<'a> {
    pub(crate) partitions: Vec<SeriesPartition>,
    pub(crate) nodes: Vec<PushdownNode>,
    /// The plan of the whole query.
    pub(crate) whole: &'a QueryPlan,
    /// The fields that all fragments share.
    pub(crate) fragment: PushdownFragment,
}

/// Reads for the plans of one query.
#[derive(Clone, Copy)]
pub(crate) struct PlanReader<'a> {
    pub(crate) engine: &'a Engine,
    pub(crate) data: &'a dyn Queryable,
    pub(crate) expr: &'a Arc<Expr>,
    pub(crate) summarized: &'a SummarizedSets,
    /// The external labels that all series are expected to have.
    pub(crate) cluster: &'a ClusterLabels,
    pub(crate) choice: Option<&'a PushdownChoice<'a>>,
    /// Within how many slices it reads.
    pub(crate) depth: usize,
    /// The text of the query, if the steps of its subqueries may be cached under it.
    pub(crate) cached_query: Option<&'a str>,
}

impl<'a> PlanReader<'a> {
    /// Returns the inputs of a plan, and what was reported while they were read.
    pub(crate) fn read(
        self,
        plan: &'a Arc<QueryPlan>,
        budget: &'a Arc<QueryBudget>,
    ) -> BoxFuture<'a, Result<(PlanInputs, PlanTotals), QueryError>> {
        Box::pin(async move {
            match self.try_read(plan, budget).await? {
                Some(inputs) => Ok(inputs),
                // Without pushdown there is nothing to merge, so this second attempt is the last.
                None => Self { choice: None, ..self }.read(plan, budget).await,
            }
        })
    }

    /// Returns whether a series has the same labels in every select. Over several clusters they may depend on the range.
    pub(super) fn may_slice(&self, plan: &QueryPlan) -> bool {
        self.data.cluster_reads(&plan.selects).iter().filter(|read| read.left_out.is_none()).count() <= 1
    }

    /// Like [`Self::read`]; `None` when the results of other processes cannot be merged.
    async fn try_read(
        &self,
        plan: &Arc<QueryPlan>,
        budget: &Arc<QueryBudget>,
    ) -> Result<Option<(PlanInputs, PlanTotals)>, QueryError> {
        let mut nodes = self.choice.map_or_else(Vec::new, |choice| choice.nodes.clone());
        nodes.retain(|candidate| plan[candidate.node].is_wanted && plan[candidate.node].grid.steps > 0);
        // The local plan is what remains without the pushed-down nodes and the long subqueries.
        let mut local_plan = Arc::clone(plan);
        self.leave_out(&mut local_plan, &nodes.iter().map(|candidate| candidate.node).collect::<Vec<_>>());
        let long = self.long_subqueries(plan, &local_plan)?;
        // These are pushed down slice by slice.
        nodes.retain(|candidate| !long.contain(candidate.node));
        let subquery_ids: Vec<NodeId> = long.found.iter().map(|(id, _)| *id).collect();
        self.leave_out(&mut local_plan, &subquery_ids);
        subquery_ids.iter().for_each(|id| Arc::make_mut(&mut local_plan)[*id].is_wanted = true);

        let long_selects = self.long_selects(&local_plan);
        let selects = self.select_short(&local_plan, &long_selects, budget);
        let (responses, mut sets) = try_join(self.push_down(plan, &nodes, budget), selects).await?;
        let Some(PushdownResults { nodes: pushed_down, parts, report, selected }) = responses else {
            return Ok(None);
        };
        let windows = if long_selects.is_empty() { Vec::new() } else { self.long_windows(&local_plan) };
        let mut results = Vec::new();
        for long in &long_selects {
            let window = windows
                .binary_search_by_key(&long.select, |window| window.select)
                .ok()
                .map(|at| &windows[at]);
            match Box::pin(self.read_long(&local_plan, long, window, budget)).await? {
                LongSelection::Samples(set) => sets[long.select] = set,
                LongSelection::Results(of_calls) => {
                    // The totals count each select once, however many functions read it.
                    sets[long.select] = of_calls.sets[0].1.clone();
                    results.push(of_calls);
                }
            }
        }
        let mut totals = PlanTotals { pushdown: report, ..self.count_selected(&local_plan, &sets) };
        for CallResults { sets: of_calls, annotations } in results {
            totals.annotations.extend(annotations);
            for (selector, set) in of_calls {
                Arc::make_mut(&mut local_plan).select_results(selector);
                sets.push(set);
            }
        }
        budget.within_cost(totals.series, 0)?;
        parts.into_iter().for_each(|part| totals.add_part(part));
        pushed_down.iter().for_each(|pushed_down| totals.nodes[pushed_down.node.index()].is_merged = true);
        totals.nodes.iter_mut().zip(selected).for_each(|(node, series)| node.selected_elsewhere = series);

        let mut subqueries = Vec::with_capacity(subquery_ids.len());
        for (node, sliced) in long.found {
            let (folded, mut slice_totals) = Box::pin(self.evaluate_subquery(plan, sliced, budget)).await?;
            // The evaluator knows whether that matters at this node.
            let is_unmergeable = std::mem::take(&mut slice_totals.is_unmergeable);
            subqueries.push(FoldedSubquery { node, folded, is_unmergeable });
            totals.add_nodes(slice_totals);
        }
        Ok(Some((PlanInputs { plan: local_plan, sets, pushed_down, subqueries }, totals)))
    }

    /// Leaves nodes out of a plan, which is copied only if there are any.
    fn leave_out(&self, plan: &mut Arc<QueryPlan>, nodes: &[NodeId]) {
        if !nodes.is_empty() {
            Arc::make_mut(plan).leave_out(self.expr, nodes);
        }
    }

    /// Returns the long windows of a plan for which summaries can stand.
    fn long_windows(&self, plan: &QueryPlan) -> Vec<LongWindow> {
        let config = self.engine.config();
        let windows = windows::find(self.expr, plan, config.long_range_ms(), config);
        if windows.is_empty() || self.may_slice(plan) { windows } else { Vec::new() }
    }

    /// Reads a long select in slices of time if it is such a window, and else in slices of series.
    async fn read_long(
        &self,
        plan: &QueryPlan,
        long: &LongSelect,
        window: Option<&LongWindow>,
        budget: &Arc<QueryBudget>,
    ) -> Result<LongSelection, QueryError> {
        let config = self.engine.config();
        if let Some(window) = window
            && let Some(set) = WindowFolder::new(config, self.data, budget, window).select().await?
        {
            return Ok(LongSelection::Samples(set));
        }
        self.read_by_series(plan, long, budget).await
    }

    /// Runs the selects of a plan concurrently. The long ones get an empty set.
    async fn select_short(
        &self,
        plan: &QueryPlan,
        long_selects: &[LongSelect],
        budget: &QueryBudget,
    ) -> Result<Vec<SeriesSet>, QueryError> {
        let mut selects = Vec::with_capacity(plan.selects.len());
        for (index, request) in plan.selects.iter().enumerate() {
            let is_long = long_selects.binary_search_by_key(&index, |long| long.select).is_ok();
            selects.push(match self.summarized.get(plan, index).cloned() {
                None if !is_long => self.data.select(request, &budget.memory),
                set => Box::pin(std::future::ready(Ok(set.unwrap_or_default()))),
            });
        }
        Ok(try_join_all(selects).await?)
    }

    /// Has other processes evaluate `nodes`; `None` when their results cannot be merged.
    async fn push_down(
        &self,
        plan: &Arc<QueryPlan>,
        nodes: &[PushdownNode],
        budget: &Arc<QueryBudget>,
    ) -> Result<Option<PushdownResults>, QueryError> {
        let Some(choice) = self.choice.filter(|_| !nodes.is_empty()) else {
            return Ok(Some(PushdownResults::default()));
        };
        self.prepare_pushdown(choice, plan, budget).evaluate_nodes(&choice.partitions, nodes).await
    }

    pub(super) fn prepare_pushdown<'p>(
        &'p self,
        choice: &'p PushdownChoice<'p>,
        plan: &'p Arc<QueryPlan>,
        budget: &'p Arc<QueryBudget>,
    ) -> QueryPushdown<'p> {
        let Self { engine, expr, data, .. } = *self;
        let PushdownChoice { whole, fragment, .. } = choice;
        QueryPushdown { engine, expr, plan, whole, budget, series_max: data.series_max(), fragment }
    }

    /// Returns the totals of the selects of a plan.
    fn count_selected(&self, plan: &QueryPlan, sets: &[SeriesSet]) -> PlanTotals {
        let mut totals = PlanTotals::new(self.expr);
        for (run, node) in totals.nodes.iter_mut().zip(&plan.nodes) {
            run.is_here = node.is_wanted;
            run.selected = node.select.map(|select| sets[select].series.len() as u64);
        }
        for set in sets {
            totals.series += set.series.len() as u64;
            totals.warnings.extend(set.warnings.iter().cloned());
            totals.has_other_labels |= self.cluster.iter().any(|(name, values)| {
                set.series.iter().any(|series| !values.contains(series.labels.get(name)))
            });
        }
        totals
    }
}
