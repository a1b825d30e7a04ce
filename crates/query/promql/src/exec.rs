//! Execution: nodes in arena order, each from the results of its children.
//!
//! [`evaluator`] walks over the plan and calls the operators. An operator is a function or a type that gets what it reads (the
//! results of its operands, the series that were selected for it) and a [`meter`]; its signature says all that it can touch.
//!
//! Labels first: a node knows the labels, groups and matches of its result before it touches a sample, so the inner
//! loops run along rows of floats. Work on series is cut into blocks ([`blocks`]); a worker takes a block, reads and
//! evaluates it in buffers of its own, and checks once whether the query was stopped. The order of results, and of floating
//! point sums, does not depend on how many workers there are.

mod accumulate;
mod aggregate;
mod binary;
mod blocks;
mod budget;
mod call;
mod evaluator;
mod fold;
mod function;
mod histogram;
mod kahan;
mod label_ids;
mod measure;
mod meter;
mod note;
mod operands;
mod partial;
mod quantile;
mod range;
mod repeats;
mod result;
mod rows;
mod selector;
mod slice;
mod step_values;
mod vector;
mod workers;

use std::sync::Arc;

use storage::{MemoryReservation, SeriesSet};

pub(crate) use self::budget::{QueryBudget, StopReason};
use self::evaluator::Evaluator;
pub(crate) use self::fold::{FoldedSeries, Folding, forget_first_hint};
pub(crate) use self::histogram::RaisedSteps;
pub use self::measure::NodeStats;
pub(crate) use self::measure::QueryMeasurements;
use self::measure::StepSamples;
pub(crate) use self::partial::{
    FrameError, NodePieces, PartialResult, RemoteResult, TablePiece, decode, decode_whole, encode,
    encode_whole, execute_part, is_order_sensitive,
};
pub(crate) use self::range::summary::find_summary_kind;
pub(crate) use self::result::folded_matrix;
pub(crate) use self::slice::{RowsUse, execute_call, execute_slice};
pub(crate) use self::workers::EvalWorkers;
use crate::annotation::QueryAnnotations;
use crate::ast::{Expr, NodeId};
use crate::engine::EngineConfig;
use crate::error::QueryError;
use crate::plan::QueryPlan;
use crate::value::QueryValue;

/// All that a plan is evaluated from.
pub(crate) struct PlanInputs {
    /// What is left to evaluate.
    pub(crate) plan: Arc<QueryPlan>,
    /// One for each of its selects.
    pub(crate) sets: Vec<SeriesSet>,
    /// The nodes that other processes have evaluated, in the order of the arena.
    pub(crate) pushed_down: Vec<NodePieces>,
    pub(crate) subqueries: Vec<FoldedSubquery>,
}

/// A subquery that was evaluated in slices.
pub(crate) struct FoldedSubquery {
    pub(crate) node: NodeId,
    pub(crate) folded: FoldedSeries,
    /// See [`PartialResult::unmergeable`].
    pub(crate) is_unmergeable: bool,
}

impl PlanInputs {
    /// Returns the threads that evaluate the plan.
    pub(crate) fn workers(&self, expr: &Expr) -> EvalWorkers {
        EvalWorkers::for_plan(expr, &self.plan, &self.sets, &self.pushed_down)
    }

    /// Returns the size of the selected series and of the pushed-down nodes.
    pub(crate) fn size_bytes(&self) -> u64 {
        let sets = self.sets.iter().filter_map(|set| set.memory.as_ref()).map(|memory| memory.bytes());
        sets.chain(self.pushed_down.iter().flat_map(|node| &node.pieces).map(TablePiece::size_bytes)).sum()
    }
}

/// The result of a query whose series are selected.
pub(crate) struct EvalResult {
    pub(crate) value: QueryValue,
    /// The memory reserved for the value.
    pub(crate) memory: MemoryReservation,
    pub(crate) annotations: QueryAnnotations,
    pub(crate) measures: QueryMeasurements,
}

/// Evaluates a query whose series are selected, and some of whose nodes other processes have evaluated. `counts_steps` says
/// whether the samples of each step are counted.
pub(crate) fn execute(
    expr: &Expr,
    inputs: PlanInputs,
    config: &EngineConfig,
    budget: &QueryBudget,
    counts_steps: bool,
) -> Result<EvalResult, QueryError> {
    let workers = inputs.workers(expr);
    let PlanInputs { plan, sets, pushed_down, subqueries } = inputs;
    let step_samples = counts_steps.then(|| StepSamples::new(plan.query));
    let mut evaluator = Evaluator::new(expr, &plan, &sets, config, budget, workers, step_samples.as_ref());
    evaluator.subqueries = subqueries;
    let nodes = evaluator.evaluate_all(pushed_down)?;
    let (value, memory) = evaluator.value()?;
    let annotations = evaluator.into_annotations();
    let step_samples = step_samples.map_or_else(Vec::new, StepSamples::into_counts);
    Ok(EvalResult { value, memory, annotations, measures: QueryMeasurements { nodes, step_samples } })
}
