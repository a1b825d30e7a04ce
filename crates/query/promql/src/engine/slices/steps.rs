//! Evaluates the expression of a long subquery or graph for a slice of its steps at a time.
//!
//! A slice is read and pushed down like a query of its own, so tables, chunks and the work of other processes all have its size.
//! Between slices a series costs only its samples, however far apart they are.

use std::sync::Arc;

use model::TimeRange;

use super::reader::SliceReader;
use super::{Slicer, fold_on_workers, span_ms, windows};
use crate::ast::{NodeId, NodeKind};
use crate::engine::reader::PlanReader;
use crate::engine::totals::PlanTotals;
use crate::error::QueryError;
use crate::exec::{
    FoldedSeries, Folding, PlanInputs, QueryBudget, RowsUse, execute_slice, find_summary_kind,
};
use crate::function::FunctionKind;
use crate::plan::{NodeTask, PieceBorders, QueryPlan, ResultForm, StepGrid};

/// With one step, operators would behave as in an instant query. The last slice may have half as many.
const SLICE_STEPS_MIN: i64 = 4;
/// Within a slice, a row also stores the steps between its samples.
const SLICE_STEPS_MAX: i64 = 2048;
/// A summary keeps up to four samples of each series for each step. A slice of long windows has this many steps, if that is
/// within the next two limits.
const SUMMARY_STEPS: i64 = 256;
/// Such a slice is at least one in this many parts of its window. Without stored summaries, each slice reads a whole window.
const WINDOW_PARTS_MAX: i64 = 4;
/// It also has at least this many days, since the days at the ends of its windows are read from chunks.
const SUMMARY_DAYS_MIN: i64 = 3;
/// How deep slices may be nested. Each level takes some of the stack, and multiplies the retries.
const DEPTH_MAX: usize = 3;
/// About what an encoded sample takes in the process that reads it.
const REMOTE_SAMPLE_BYTES: u64 = 4;

/// An expression that is evaluated in slices.
#[derive(Clone)]
pub(crate) struct SlicedSteps {
    pub(in crate::engine) node: NodeId,
    pub(in crate::engine) slicer: Slicer,
    pub(in crate::engine) folding: Option<Folding>,
    rows_use: RowsUse,
}

/// What was read for the steps of one slice.
struct SliceInputs {
    grid: StepGrid,
    inputs: PlanInputs,
    totals: PlanTotals,
    /// The samples that it holds are forgotten with it.
    budget: Arc<QueryBudget>,
}

/// The subqueries of a plan that are evaluated in slices. None is within another.
#[derive(Default)]
pub(crate) struct LongSubqueries {
    pub(crate) found: Vec<(NodeId, SlicedSteps)>,
    /// By node: whether it is within one of them. Empty if there are none.
    is_within: Vec<bool>,
}

impl LongSubqueries {
    pub(crate) fn contain(&self, node: NodeId) -> bool {
        self.is_within.get(node.index()).is_some_and(|is_within| *is_within)
    }
}

impl PlanReader<'_> {
    /// Returns the slices of a node whose rows are the answer; `None` if it is evaluated at once.
    pub(crate) fn sliced_steps(
        &self,
        plan: &QueryPlan,
        node: NodeId,
    ) -> Result<Option<SlicedSteps>, QueryError> {
        let config = self.engine.config();
        let grid = plan[node].grid;
        let range = TimeRange::new(grid.start_ms, grid.end_ms());
        let is_long =
            grid.steps > 1 && span_ms(range) > config.long_range_ms() && !plan[node].is_step_invariant;
        if !is_long || !self.has_separate_steps() || !self.may_slice(plan) {
            return Ok(None);
        }
        // Each slice reads the windows of its first step, so a shorter one would mostly read what the one before it has read.
        let first_step = self.plan_first_steps(plan, node, 1)?;
        let reach_ms = first_step.selects.iter().map(|select| span_ms(select.range)).max().unwrap_or(0);
        let slicer = Slicer::new(range, config)
            .within(
                reach_ms.max(grid.step_ms.saturating_mul(SLICE_STEPS_MIN)),
                grid.step_ms.saturating_mul(SLICE_STEPS_MAX),
            )
            .falling_back_to(self.find_length_within_windows(plan, node, &first_step, reach_ms)?);
        let is_divided = slicer.fallback_ms.unwrap_or(slicer.length_ms_min) < span_ms(range);
        Ok(is_divided.then_some(SlicedSteps { node, slicer, folding: None, rows_use: RowsUse::Answer }))
    }

    fn plan_first_steps(
        &self,
        plan: &QueryPlan,
        node: NodeId,
        steps: usize,
    ) -> Result<QueryPlan, QueryError> {
        let task = NodeTask { node, first: 0, steps, form: ResultForm::ClusterLocal };
        plan.part(self.expr, &[task], self.engine.config())
    }

    /// Returns the length of slices that are shorter than the longest window, `reach_ms`. They read the same days again and again,
    /// so they are only for a query that has met a limit. The memory of summaries grows with the steps, so there are such slices
    /// if a window has many steps, and all longer windows than a slice have summaries.
    fn find_length_within_windows(
        &self,
        plan: &QueryPlan,
        node: NodeId,
        first_step: &QueryPlan,
        reach_ms: i64,
    ) -> Result<Option<i64>, QueryError> {
        let config = self.engine.config();
        let grid = plan[node].grid;
        let days_ms = config.slice_ms.unwrap_or(i64::MAX).saturating_mul(SUMMARY_DAYS_MIN);
        let length_ms =
            grid.step_ms.saturating_mul(SUMMARY_STEPS).max(reach_ms / WINDOW_PARTS_MAX).max(days_ms);
        if length_ms >= reach_ms {
            return Ok(None);
        }
        let long_selects =
            first_step.selects.iter().filter(|select| span_ms(select.range) > length_ms).count();
        let slice = self.plan_first_steps(plan, node, grid.steps.min((length_ms / grid.step_ms) as usize))?;
        let summarized = windows::find(self.expr, &slice, length_ms.saturating_add(1), config).len();
        Ok((summarized >= long_selects).then_some(length_ms))
    }

    /// Returns whether the result of a step is the same whichever other steps are evaluated with it.
    pub(super) fn has_separate_steps(&self) -> bool {
        // Whether a name is removed at the end is decided for a whole row, and `info` chooses its series for all steps.
        let calls_info = self.expr.nodes().any(
            |(_, node)| matches!(&node.kind, NodeKind::Call(function, _) if function.kind == FunctionKind::Info),
        );
        self.depth < DEPTH_MAX && !self.engine.config.delayed_name_removal && !calls_info
    }

    /// Finds the long subqueries among the nodes that `rest` leaves of a plan.
    pub(crate) fn long_subqueries(
        &self,
        plan: &QueryPlan,
        rest: &QueryPlan,
    ) -> Result<LongSubqueries, QueryError> {
        let expr = self.expr;
        let mut subqueries = LongSubqueries::default();
        for (id, node) in expr.nodes().rev() {
            let mut covers = subqueries.contain(id);
            if let NodeKind::Subquery(subquery) = &node.kind
                && rest[id].is_wanted
                && !covers
                && let Some(sliced) = self.sliced_steps(plan, subquery.expr)?
            {
                subqueries.found.push((id, self.for_its_function(plan, id, sliced)));
                subqueries.is_within.resize(expr.nodes.len(), false);
                covers = true;
            }
            if covers {
                node.for_each_child(|child| subqueries.is_within[child.index()] = true);
            }
        }
        // Errors come in the order of evaluation.
        subqueries.found.reverse();
        Ok(subqueries)
    }

    /// Keeps no more of a subquery's rows than the function around it needs, if there is one.
    fn for_its_function(&self, plan: &QueryPlan, subquery: NodeId, sliced: SlicedSteps) -> SlicedSteps {
        for (_, node) in self.expr.nodes().skip(subquery.index()) {
            if let NodeKind::Call(function, args) = &node.kind
                && args.iter().any(|arg| self.expr.unwrap_parens(*arg) == subquery)
            {
                let borders = PieceBorders::from_windows(&plan[subquery]);
                let folding = find_summary_kind(function.kind).map(|kind| Folding { kind, borders });
                return SlicedSteps { folding, rows_use: RowsUse::Windows, ..sliced };
            }
        }
        sliced
    }

    /// Evaluates all slices of an expression.
    pub(crate) async fn evaluate_slices(
        &self,
        plan: &QueryPlan,
        sliced: SlicedSteps,
        budget: &QueryBudget,
    ) -> Result<(FoldedSeries, PlanTotals), QueryError> {
        let folded = FoldedSeries::new(sliced.node, sliced.folding, budget);
        self.append_slices(plan, sliced, folded, budget).await
    }

    /// Evaluates the slices of an expression that come after those in `folded`.
    pub(in crate::engine) async fn append_slices(
        &self,
        plan: &QueryPlan,
        SlicedSteps { node, slicer, rows_use, .. }: SlicedSteps,
        mut folded: FoldedSeries,
        budget: &QueryBudget,
    ) -> Result<(FoldedSeries, PlanTotals), QueryError> {
        let inner = PlanReader { depth: self.depth + 1, cached_query: None, ..*self };
        let mut totals = PlanTotals::new(self.expr);
        let mut slices =
            SliceReader::new(slicer, |range| Box::pin(inner.read_slice(plan, node, range, budget)));
        while let Some(slice) = slices.next().await? {
            // Shorter slices cannot help if the earlier ones already have too many samples.
            budget.for_attempt().hold(folded.samples)?;
            slices.evaluate(self.evaluate_slice(slice, rows_use, &mut folded, &mut totals)).await?;
            budget.within_cost(0, budget.samples_read().saturating_add(totals.remote_samples_read))?;
        }
        Ok((folded, totals))
    }

    /// Reads the inputs of a node's steps within a closed range.
    async fn read_slice(
        self,
        plan: &QueryPlan,
        node: NodeId,
        range: TimeRange,
        budget: &QueryBudget,
    ) -> Result<SliceInputs, QueryError> {
        let grid = plan[node].grid;
        let first = grid.steps_while(|time_ms| time_ms < range.start);
        let steps = grid.steps_while(|time_ms| time_ms <= range.end) - first;
        let task = NodeTask { node, first, steps, form: ResultForm::ClusterLocal };
        let plan = Arc::new(plan.part(self.expr, &[task], self.engine.config())?);
        let budget = Arc::new(budget.for_attempt());
        let (inputs, totals) = self.read(&plan, &budget).await?;
        Ok(SliceInputs { grid: plan[node].grid, inputs, totals, budget })
    }

    /// Evaluates one slice, and appends its rows and its totals. Returns about how many bytes it took, in all processes.
    async fn evaluate_slice(
        &self,
        SliceInputs { grid, inputs, mut totals, budget }: SliceInputs,
        rows_use: RowsUse,
        folded: &mut FoldedSeries,
        all_totals: &mut PlanTotals,
    ) -> Result<u64, QueryError> {
        budget.hold(folded.samples)?;
        let read_bytes = totals
            .remote_samples_read
            .saturating_mul(REMOTE_SAMPLE_BYTES)
            .saturating_add(inputs.size_bytes());
        let workers = inputs.workers(self.expr);
        let expr = Arc::clone(self.expr);
        let config = Arc::clone(&self.engine.config);
        let own_budget = Arc::clone(&budget);
        let outcome = fold_on_workers(workers, folded, &budget, move |folded| {
            execute_slice(&expr, inputs, grid, rows_use, folded, &config, &own_budget)
        })
        .await?;
        let table_bytes = outcome.nodes.iter().flatten().map(|stats| stats.memory_bytes).max().unwrap_or(0);
        totals.add_stats(&outcome.nodes);
        totals.annotations.extend(outcome.annotations);
        totals.is_unmergeable |= outcome.is_unmergeable;
        all_totals.add_slice(totals);
        Ok(read_bytes.saturating_add(table_bytes))
    }
}
