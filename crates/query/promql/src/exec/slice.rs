//! Evaluates a node at one slice of its steps, and appends its rows to those of the slices before.

use model::LabelSet;
use storage::Samples;

use super::evaluator::Evaluator;
use super::fold::FoldedSeries;
use super::function::single;
use super::meter::Meter;
use super::operands::NodeResult;
use super::range::without_hint;
use super::vector::VectorRow;
use super::{NodeStats, PlanInputs, QueryBudget};
use crate::annotation::QueryAnnotations;
use crate::ast::Expr;
use crate::engine::EngineConfig;
use crate::error::QueryError;
use crate::plan::StepGrid;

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
    let nodes = evaluator.evaluate_all(std::mem::take(&mut inputs.pushed))?;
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
