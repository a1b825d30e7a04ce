//! Evaluates one slice: a node at some of its steps, or a range function for some of its series. The rows are kept as samples.

use model::LabelSet;
use storage::{Samples, SeriesSet};

use super::evaluator::Evaluator;
use super::fold::FoldedSeries;
use super::function::single;
use super::meter::Meter;
use super::operands::NodeResult;
use super::range::without_hint;
use super::vector::VectorRow;
use super::{EvalWorkers, NodeStats, PlanInputs, QueryBudget};
use crate::annotation::QueryAnnotations;
use crate::ast::{Expr, NodeId, NodeKind};
use crate::engine::EngineConfig;
use crate::error::QueryError;
use crate::plan::{QueryPlan, StepGrid};

/// What the rows of all slices are for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum RowsUse {
    Answer,
    /// They are the samples of a subquery, which a function reads.
    Windows,
}

/// What the evaluation of a slice yields besides its rows.
pub(crate) struct SliceOutcome {
    pub(crate) annotations: QueryAnnotations,
    pub(crate) nodes: Vec<Option<NodeStats>>,
    /// See [`super::PartialResult::unmergeable`].
    pub(crate) is_unmergeable: bool,
}

/// Evaluates the node of `folded` at the steps of `grid`, for which the inputs were read.
pub(crate) fn execute_slice(
    expr: &Expr,
    mut inputs: PlanInputs,
    grid: StepGrid,
    rows_use: RowsUse,
    folded: &mut FoldedSeries,
    config: &EngineConfig,
    budget: &QueryBudget,
) -> Result<SliceOutcome, QueryError> {
    let workers = inputs.workers(expr);
    let mut evaluator = Evaluator::new(expr, &inputs.plan, &inputs.sets, config, budget, workers, None);
    evaluator.subqueries = std::mem::take(&mut inputs.subqueries);
    let nodes = evaluator.evaluate_all(std::mem::take(&mut inputs.pushed_down))?;
    let held = evaluator.take_result(folded.node);
    let meter = Meter::new(folded.node, budget, workers);
    let vector = match held.data.spread(grid.steps, &meter)? {
        NodeResult::Vector(vector) => vector,
        NodeResult::Scalar(values) => single(&values),
        _ => unreachable!("only vectors and scalars have many steps"),
    };
    let labels: Vec<&LabelSet> = vector.series.iter().map(|series| &series.labels).collect();
    folded.append(&labels, &meter, &|index, out| {
        push_row(&vector.rows[index], &grid, rows_use, out);
        Ok(())
    })?;
    let is_unmergeable = evaluator.is_unmergeable;
    Ok(SliceOutcome { annotations: evaluator.into_annotations(), nodes, is_unmergeable })
}

/// Evaluates the call of a range function for some series. `plan` is that of the call alone, which has one select. Metric names stay.
pub(crate) fn execute_call(
    expr: &Expr,
    plan: &QueryPlan,
    node: NodeId,
    set: &SeriesSet,
    config: &EngineConfig,
    budget: &QueryBudget,
) -> Result<(FoldedSeries, QueryAnnotations), QueryError> {
    let NodeKind::Call(function, args) = &expr.node(node).kind else {
        unreachable!("only calls are evaluated in slices of series")
    };
    let sets = std::slice::from_ref(set);
    let mut evaluator = Evaluator::new(expr, plan, sets, config, budget, EvalWorkers::Pool, None);
    for (id, _) in expr.nodes().take(node.index()) {
        evaluator.evaluate(id, None)?;
    }
    let (meter, mut operands) = evaluator.begin(node)?;
    let call = evaluator.range_call(node, function, args, &mut operands, &meter)?;
    let labels: Vec<&LabelSet> = set.series.iter().map(|series| &series.labels).collect();
    let mut folded = FoldedSeries::new(node, None, budget);
    folded.append(&labels, &meter, &|index, out| {
        let row = call.row(index, out)?;
        out.clear();
        push_row(&row, &call.grid, RowsUse::Answer, out);
        Ok(())
    })?;
    drop(call);
    evaluator.end(meter, operands, 0)?;
    Ok((folded, evaluator.into_annotations()))
}

fn push_row(row: &VectorRow, grid: &StepGrid, rows_use: RowsUse, out: &mut Samples) {
    for step in row.steps() {
        match (row.floats.get(step), row.histogram(step), rows_use) {
            (Some(value), ..) => out.push(grid.time(step), *value),
            (_, Some(histogram), RowsUse::Answer) => out.push_histogram(grid.time(step), histogram.clone()),
            (_, Some(histogram), RowsUse::Windows) => {
                out.push_histogram(grid.time(step), without_hint(histogram))
            }
            (None, None, _) => {}
        }
    }
}
