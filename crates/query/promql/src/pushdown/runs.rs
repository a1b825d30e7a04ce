//! Cuts the steps of nodes at boundaries: before the first one, across it, after it, and so on. Where the side after a boundary
//! is needed anyway and has the samples of the earlier steps too, it gets them all: each side that is asked selects the
//! series again.
//!
//! The samples that a step needs follow from the plan of that step alone. They move forward with the steps, or stay, so
//! the steps that need nothing beyond a boundary come first, and the steps that need nothing before it come last.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use model::TimeRange;
use storage::Boundary;

use super::mark::PushdownNode;
use super::needed;
use crate::ast::Expr;
use crate::engine::EngineConfig;
use crate::error::QueryError;
use crate::plan::{NodeTask, QueryPlan, ResultForm};

/// The tasks between two boundaries, or across one, and their plan.
pub(super) struct SpanPlan {
    pub(super) tasks: Vec<NodeTask>,
    pub(super) plan: Arc<QueryPlan>,
}

/// By the boundaries of a partition: the steps before the first one, across it, after it, and so on for each further
/// one; `None` where there is no such step. Steps that cross two at once count with the first.
pub(super) type Cuts = BTreeMap<Vec<Boundary>, Vec<Option<SpanPlan>>>;

/// Cuts nodes at the boundaries of all partitions.
pub(super) fn cut(
    expr: &Expr,
    plan: &QueryPlan,
    config: &EngineConfig,
    partitions: BTreeSet<Vec<Boundary>>,
    nodes: &[PushdownNode],
) -> Result<Cuts, QueryError> {
    let mut cuts = Cuts::new();
    for boundaries in partitions {
        let run = |tasks: Vec<NodeTask>| {
            if tasks.is_empty() {
                return Ok(None);
            }
            let plan = Arc::new(plan.part(expr, &tasks, config)?);
            Ok::<_, QueryError>(Some(SpanPlan { tasks, plan }))
        };
        let runs: Result<_, _> =
            tasks_at(expr, plan, config, &boundaries, nodes)?.into_iter().map(run).collect();
        cuts.insert(boundaries, runs?);
    }
    Ok(cuts)
}

fn tasks_at(
    expr: &Expr,
    plan: &QueryPlan,
    config: &EngineConfig,
    boundaries: &[Boundary],
    nodes: &[PushdownNode],
) -> Result<Vec<Vec<NodeTask>>, QueryError> {
    let needed_at = |node, step| {
        let task = NodeTask { node, first: step, steps: 1, form: ResultForm::Merged };
        plan.part(expr, &[task], config).map(|part| needed(&part))
    };
    let mut cut = vec![Vec::new(); 2 * boundaries.len() + 1];
    for PushdownNode { node, form } in nodes {
        let steps = plan[*node].grid.steps;
        let mut ends = Vec::with_capacity(cut.len());
        let mut end = 0;
        for boundary in boundaries {
            let crossing =
                first(end, steps, |step| needed_at(*node, step), |needed| needed.end >= boundary.end_ms)?;
            let is_divided = end < crossing && crossing < steps;
            if !is_divided || needed_at(*node, end)?.start < boundary.begin_ms {
                end = crossing;
            }
            ends.push(end);
            end =
                first(end, steps, |step| needed_at(*node, step), |needed| needed.start >= boundary.begin_ms)?;
            ends.push(end);
        }
        ends.push(steps);
        let mut first = 0;
        for (tasks, end) in cut.iter_mut().zip(ends) {
            if end > first {
                tasks.push(NodeTask { node: *node, first, steps: end - first, form: *form });
            }
            first = end;
        }
    }
    Ok(cut)
}

/// Returns the first step of `from..to` from which on a condition holds for what is needed, `to` when it never does.
fn first(
    mut from: usize,
    mut to: usize,
    needed_at: impl Fn(usize) -> Result<TimeRange, QueryError>,
    holds: impl Fn(TimeRange) -> bool,
) -> Result<usize, QueryError> {
    while from < to {
        let middle = from + (to - from) / 2;
        if holds(needed_at(middle)?) {
            to = middle;
        } else {
            from = middle + 1;
        }
    }
    Ok(from)
}
