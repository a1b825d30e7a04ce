//! The plan: on which grid of steps each node is evaluated, and which samples each selector needs.
//!
//! All of it is known before any data is: a subquery's grid follows from its parent's, and a node that does not
//! depend on time (`@` below, nothing time-dependent above) has a grid of one step, whose result the parent
//! repeats. Grids go from the root down, evaluation from the leaves up; both are loops over the arena.

mod counts;
mod implied_labels;
pub(crate) mod info;
mod interval_borders;
mod intervals;
mod modifier;
mod narrowing;
mod node;
mod pieces;
mod repeats;
mod selects;

use std::ops::{Index, IndexMut};

use model::{TenantScope, TimeRange, TimestampMs};
use storage::{DownsampledSpan, SelectRequest};

pub use self::implied_labels::compares_across_label;
pub(crate) use self::interval_borders::{IntervalBorders, without_overhang};
pub(crate) use self::narrowing::JoinFilters;
pub use self::narrowing::ORIGIN_LABEL;
pub(crate) use self::node::NodePlan;
pub(crate) use self::pieces::{PieceBorders, SummaryLayout};
pub(crate) use self::selects::{MatcherTexts, matcher_texts};
use crate::ast::{AtModifier, DurationSpec, Expr, ExprNode, NodeId, NodeKind, RangeMode, SubqueryExpr};
use crate::engine::{EngineConfig, SourceResolution};
use crate::error::QueryError;

/// Maximum number of steps of a subquery.
const SUBQUERY_STEPS_MAX: i64 = 10_000_000;

/// Times at which something is evaluated: `start, start + step, ...`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct StepGrid {
    pub(crate) start_ms: TimestampMs,
    /// 0 only when there is one step.
    pub(crate) step_ms: i64,
    pub(crate) steps: usize,
}

impl StepGrid {
    pub(crate) fn time(&self, step: usize) -> TimestampMs {
        self.start_ms.saturating_add(self.step_ms.saturating_mul(step as i64))
    }

    pub(crate) fn end_ms(&self) -> TimestampMs {
        self.time(self.steps.saturating_sub(1))
    }

    /// Returns how many steps satisfy a condition that holds up to some time and not after it.
    pub(crate) fn steps_while(&self, holds: impl Fn(TimestampMs) -> bool) -> usize {
        let mut open = 0..self.steps;
        while !open.is_empty() {
            let middle = open.start.midpoint(open.end);
            open = if holds(self.time(middle)) { middle + 1..open.end } else { open.start..middle };
        }
        open.start
    }
}

/// A node to be evaluated at a stretch of its steps.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct NodeTask {
    pub(crate) node: NodeId,
    /// The first step, counted from that of the node's grid in the whole query.
    pub(crate) first: usize,
    pub(crate) steps: usize,
    pub(crate) form: ResultForm,
}

/// The form of a node's partial result, which says how results of several parts are combined.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) enum ResultForm {
    /// Rows, or the states of an aggregation over rows. Rows of other parts may have got the same labels.
    #[default]
    Merged,
    /// Like `Merged`, for rows that cannot equal rows of other parts.
    MergedClusterLocal,
    /// Values, to be put next to those of others.
    ClusterLocal,
}

/// How the evaluation time of a selector or subquery follows from the time of a step.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct TimeReference {
    pub(crate) at_ms: Option<TimestampMs>,
    pub(crate) offset_ms: i64,
    /// How far back: the lookback, or the range.
    pub(crate) range_ms: i64,
    /// How the borders are read.
    pub(crate) mode: Option<RangeMode>,
    /// How far before the window a sample may stand in for its start; the window is open there, too.
    pub(crate) before_ms: i64,
    /// How far after the window a sample may stand in for its end.
    pub(crate) after_ms: i64,
    /// Which samples come from downsampled blocks; known when they are selected.
    pub(crate) coarse: Option<DownsampledSpan>,
}

impl TimeReference {
    /// Returns the end of a step's window; the window is open at `end - range_ms` and closed here.
    pub(crate) fn window_end(&self, time_ms: TimestampMs) -> TimestampMs {
        self.at_ms.unwrap_or(time_ms).saturating_sub(self.offset_ms)
    }

    /// Returns the steps that may see one of these times, which ascend; all other steps see none.
    pub(crate) fn steps_near(&self, times: &[TimestampMs], grid: &StepGrid) -> std::ops::Range<usize> {
        let Some((first, last)) = times.first().zip(times.last()) else { return 0..0 };
        let back_ms = self.range_ms.saturating_add(self.coarse.map_or(0, |coarse| 2 * coarse.resolution_ms));
        let early = grid.steps_while(|time| self.window_end(time).saturating_add(self.after_ms) < *first);
        early..grid.steps_while(|time| self.window_end(time).saturating_sub(back_ms) < *last)
    }

    /// Returns all times that the windows of a grid cover, closed.
    fn covered(&self, grid: &StepGrid) -> TimeRange {
        let start = self.window_end(grid.start_ms).saturating_sub(self.range_ms);
        let end = self.window_end(grid.end_ms());
        TimeRange::new(
            start.saturating_sub(self.before_ms).saturating_add(1),
            end.saturating_add(self.after_ms),
        )
    }
}

/// The plan of a query. A node's own plan is found by its id.
#[derive(Clone, Debug)]
pub(crate) struct QueryPlan {
    pub(crate) nodes: Vec<NodePlan>,
    /// The selects of the wanted nodes; equal requests are merged.
    pub(crate) selects: Vec<SelectRequest>,
    /// The whole query's grid.
    pub(crate) query: StepGrid,
    /// The end that was asked for; the last step may be before it.
    pub(crate) query_end_ms: TimestampMs,
    /// How far back instant selectors look.
    pub(crate) lookback_ms: i64,
    pub(crate) resolution: SourceResolution,
    /// Added to each select. The text stays as it is: `info` selects series that it does not name, and `absent` takes its labels
    /// from it.
    pub(crate) scope: TenantScope,
    /// The matchers that nodes get from the other side of a join.
    pub(crate) filters: JoinFilters,
}

impl Index<NodeId> for QueryPlan {
    type Output = NodePlan;

    fn index(&self, id: NodeId) -> &NodePlan {
        &self.nodes[id.index()]
    }
}

impl IndexMut<NodeId> for QueryPlan {
    fn index_mut(&mut self, id: NodeId) -> &mut NodePlan {
        &mut self.nodes[id.index()]
    }
}

impl QueryPlan {
    pub(crate) fn new(
        expr: &Expr,
        query: StepGrid,
        query_end_ms: TimestampMs,
        (lookback_ms, resolution): (i64, SourceResolution),
        config: &EngineConfig,
    ) -> Result<Self, QueryError> {
        let nodes = node::plans(expr, query, query_end_ms);
        let scope = config.scope.clone();
        let filters = JoinFilters::default();
        let mut plan =
            Self { nodes, selects: Vec::new(), query, query_end_ms, lookback_ms, resolution, scope, filters };
        for (id, node) in expr.nodes().rev() {
            modifier::check(expr, node)?;
            plan.reference(expr, id, node)?;
            plan.give_grids(expr, id, node, config)?;
        }
        let infos = info::InfoCalls::find(expr);
        infos.data_selectors.iter().for_each(|id| plan[*id].is_inlined = true);
        for (id, args) in &infos.calls {
            plan[*id].reference = infos.reference(expr, args[0], &plan);
        }
        plan.select_wanted(expr);
        plan.mark_repeats(expr);
        Ok(plan)
    }

    /// Returns the plan of some nodes alone, each at a stretch of its steps, and of the nodes under them.
    ///
    /// # Errors
    /// Fails like [`QueryPlan::new`].
    pub(crate) fn part(
        &self,
        expr: &Expr,
        tasks: &[NodeTask],
        config: &EngineConfig,
    ) -> Result<Self, QueryError> {
        let mut part = Self {
            nodes: self.nodes.clone(),
            selects: Vec::new(),
            scope: self.scope.clone(),
            filters: self.filters.clone(),
            ..*self
        };
        part.nodes.iter_mut().for_each(|node| node.is_wanted = false);
        for task in tasks {
            let NodePlan { grid, is_wanted, .. } = &mut part[task.node];
            *grid = StepGrid { start_ms: grid.time(task.first), steps: task.steps, ..*grid };
            *is_wanted = true;
        }
        for (id, node) in expr.nodes().rev() {
            if part[id].is_wanted {
                node.for_each_child(|child| part[child].is_wanted = true);
                part.give_grids(expr, id, node, config)?;
            }
        }
        part.select_wanted(expr);
        Ok(part)
    }

    /// Leaves out nodes that other processes evaluate, with everything below them.
    pub(crate) fn leave_out(&mut self, expr: &Expr, nodes: &[NodeId]) {
        let mut under = vec![false; expr.nodes.len()];
        nodes.iter().for_each(|node| under[node.index()] = true);
        for (id, node) in expr.nodes().rev() {
            if !under[id.index()] {
                continue;
            }
            node.for_each_child(|child| under[child.index()] = true);
            self[id].is_wanted = false;
            if let NodeKind::Aggregate(aggregate) = &node.kind
                && nodes.contains(&id)
            {
                // A ranking is repeated over what the others kept, and needs its parameter.
                aggregate.param.iter().for_each(|param| under[param.index()] = false);
            }
        }
        self.select_wanted(expr);
    }

    fn resolve(&self, duration: &DurationSpec) -> Result<i64, QueryError> {
        let range_ms = self.query_end_ms.ms_since(self.query.start_ms);
        duration.resolve(self.query.step_ms, range_ms).map_err(|error| QueryError::Invalid(error.to_string()))
    }

    fn resolve_positive(&self, duration: &DurationSpec) -> Result<i64, QueryError> {
        match self.resolve(duration)? {
            ms if ms > 0 => Ok(ms),
            _ => Err(QueryError::Invalid(crate::ast::DurationError::NotPositive.to_string())),
        }
    }

    fn at(&self, at: Option<AtModifier>) -> Option<TimestampMs> {
        at.map(|at| match at {
            AtModifier::Time(ms) => ms,
            AtModifier::Start => self.query.start_ms,
            AtModifier::End => self.query_end_ms,
        })
    }

    fn reference(&mut self, expr: &Expr, id: NodeId, node: &ExprNode) -> Result<(), QueryError> {
        let lookback_ms = self.lookback_ms;
        let (selector, range_ms) = match &node.kind {
            // A selector under a range was given the range's window before, since parents come first here.
            NodeKind::Selector(_) if self[id].is_ranged => return Ok(()),
            NodeKind::Selector(_) => (id, lookback_ms),
            NodeKind::Range(selector, range) => (*selector, self.resolve_positive(range)?),
            NodeKind::Subquery(subquery) => {
                let offset_ms = subquery.offset.as_ref().map_or(Ok(0), |offset| self.resolve(offset))?;
                let range_ms = self.resolve_positive(&subquery.range)?;
                let at_ms = self.at(subquery.at);
                self[id].reference = TimeReference { at_ms, offset_ms, range_ms, ..TimeReference::default() };
                return Ok(());
            }
            _ => return Ok(()),
        };
        let NodeKind::Selector(inner) = &expr.node(selector).kind else {
            unreachable!("a range stands on a selector");
        };
        let offset_ms = inner.offset.as_ref().map_or(Ok(0), |offset| self.resolve(offset))?;
        let is_range = selector != id;
        let (before_ms, after_ms) = match inner.mode {
            Some(_) if is_range => {
                (lookback_ms, if inner.mode == Some(RangeMode::Smoothed) { lookback_ms } else { 0 })
            }
            Some(RangeMode::Smoothed) => (0, lookback_ms),
            _ => (0, 0),
        };
        let at_ms = self.at(inner.at);
        let reference =
            TimeReference { at_ms, offset_ms, range_ms, mode: inner.mode, before_ms, after_ms, coarse: None };
        self[id].reference = reference;
        self[selector].reference = reference;
        Ok(())
    }

    fn give_grids(
        &mut self,
        expr: &Expr,
        id: NodeId,
        node: &ExprNode,
        config: &EngineConfig,
    ) -> Result<(), QueryError> {
        let NodePlan { grid, end_ms, .. } = self[id];
        self[id].operand_grid = grid;
        if let NodeKind::Subquery(subquery) = &node.kind {
            let mut inner = self.subquery_grid(subquery, &self[id].reference, &grid, config)?;
            self[id].operand_grid = inner;
            if self[subquery.expr].is_step_invariant {
                // One evaluation, repeated at each step of the subquery.
                inner.steps = inner.steps.min(1);
            }
            self[subquery.expr].grid = inner;
            self[subquery.expr].end_ms = self[id].reference.window_end(grid.end_ms());
            return Ok(());
        }
        let once = StepGrid { steps: 1, ..grid };
        node.for_each_child(|child| {
            let inner = &expr.node(expr.unwrap_parens(child)).kind;
            let is_range = matches!(inner, NodeKind::Range(..) | NodeKind::Subquery(_));
            let child = &mut self[child];
            child.grid = if child.is_step_invariant && !is_range { once } else { grid };
            child.end_ms = end_ms;
        });
        Ok(())
    }

    /// Returns all steps of a subquery that any window of its parent's steps looks at.
    fn subquery_grid(
        &self,
        subquery: &SubqueryExpr,
        reference: &TimeReference,
        parent: &StepGrid,
        config: &EngineConfig,
    ) -> Result<StepGrid, QueryError> {
        let step_ms = match &subquery.step {
            Some(step) => self.resolve_positive(step)?,
            None => config.subquery_step_ms,
        };
        let open = reference.window_end(parent.start_ms).saturating_sub(reference.range_ms);
        let end = reference.window_end(parent.end_ms());
        // The first multiple of the step after the open end.
        let start_ms = open.saturating_add(step_ms - open.phase_ms(step_ms));
        if start_ms > end {
            return Ok(StepGrid { start_ms, step_ms, steps: 0 });
        }
        let steps = end.ms_since(start_ms) / step_ms + 1;
        if steps > SUBQUERY_STEPS_MAX {
            let text = "query processing would load too many samples into memory in query execution: a subquery may have";
            return Err(QueryError::Execution(format!("{text} {SUBQUERY_STEPS_MAX} steps at most")));
        }
        Ok(StepGrid { start_ms, step_ms, steps: steps as usize })
    }
}
