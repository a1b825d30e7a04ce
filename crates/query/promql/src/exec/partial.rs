//! Evaluates a node over parts of the series, and merges the partial results into the result over all series.
//!
//! 1. Each evaluator evaluates the nodes of a fragment over its part ([`execute_part`]): rows stay rows,
//!    aggregations leave their states. All of it is a table, with one or more cells per step ([`cells_of`]).
//! 2. The tables travel as frames ([`frame`]).
//! 3. The caller merges the tables, always in the same order, and evaluates the nodes above.
//!
//! [`crate::pushdown`] chooses the nodes. After labels were removed or overwritten, a part cannot see whether one
//! of its rows equals a row of another part: it then reports that, and its result is not used.

mod floats;
mod frame;
pub(super) mod histogram;
mod merge;
mod sums;
mod union;
mod whole;

use storage::MemoryReservation;

pub(crate) use self::frame::{FrameError, decode, encode};
pub(super) use self::sums::SumRow;
pub(crate) use self::sums::is_order_sensitive;
pub(crate) use self::whole::{RemoteResult, decode_whole, encode_whole};
use super::aggregate::AggregateOutput;
use super::aggregate::state::{AggregateState, DeviationState, VarianceState};
use super::evaluator::Evaluator;
use super::kahan::{KahanSum, RunningMean};
use super::meter::Meter;
use super::operands::{NodeResult, Operands};
use super::step_values::StepValues;
use super::vector::{ABSENT, SeriesMeta, VectorRows, is_absent};
use super::{PlanInputs, QueryBudget};
use crate::annotation::QueryAnnotations;
use crate::ast::{AggregateOp, Expr, NodeId, NodeKind};
use crate::engine::EngineConfig;
use crate::error::QueryError;
use crate::function::FunctionKind;
use crate::plan::{NodeTask, ResultForm};
use crate::value::QueryStats;

/// The result of an evaluation over a part of the series.
#[derive(Debug, Default)]
pub(crate) struct PartialResult {
    /// One table per task.
    pub(crate) tables: Vec<PartialTable>,
    pub(crate) annotations: QueryAnnotations,
    /// How many series each select of the part's plan had.
    pub(crate) selected: Vec<u64>,
    /// The warnings of the storage.
    pub(crate) warnings: Vec<String>,
    pub(crate) stats: QueryStats,
    /// The tables must not be used: rows of this part may have got labels that rows of another part have, where that
    /// matters.
    pub(crate) unmergeable: bool,
    /// The memory reserved for the tables.
    pub(crate) memory: Option<MemoryReservation>,
}

impl PartialResult {
    /// Returns how many rows the tables have.
    pub(crate) fn rows(&self) -> u64 {
        self.tables.iter().map(|table| table.row_count() as u64).sum()
    }

    /// Returns the size of the tables in bytes.
    pub(crate) fn size_bytes(&self) -> u64 {
        self.memory.as_ref().map_or(0, MemoryReservation::bytes)
    }
}

/// A node's partial result over some of its steps and some of its series.
#[derive(Clone, Debug, Default)]
pub(crate) struct PartialTable {
    /// Rows, or the states of aggregations of floats.
    pub(super) rows: VectorRows,
    /// The states of `sum` and `avg` of histograms.
    pub(super) sums: Vec<SumRow>,
    /// Whether the labels of the rows are known to be strictly ascending.
    pub(super) is_ascending: bool,
}

impl PartialTable {
    pub(super) fn new(rows: VectorRows, sums: Vec<SumRow>) -> Self {
        Self { rows, sums, is_ascending: false }
    }

    pub(super) fn from_rows(rows: VectorRows) -> Self {
        Self::new(rows, Vec::new())
    }

    /// Returns the table repeated over this many steps, when it has one; a step has this many cells.
    fn spread(mut self, cells: usize, steps: usize, meter: &Meter<'_>) -> Result<Self, QueryError> {
        if self.rows.steps != cells || steps == 1 {
            return Ok(self);
        }
        if steps == 0 {
            return Ok(Self::from_rows(VectorRows::new(0)));
        }
        for row in &mut self.sums {
            meter.charge((row.size_bytes() as usize).saturating_mul(steps))?;
            row.sums = StepValues::filled(0..steps, row.sums.get(0).cloned().flatten());
        }
        meter.charge(self.rows.rows.len().saturating_mul(steps).saturating_mul(cells * size_of::<f64>()))?;
        for row in &mut self.rows.rows {
            row.floats = StepValues::from_values(0, row.floats.as_slice().repeat(steps));
        }
        self.rows.steps = steps * cells;
        Ok(self)
    }

    pub(super) fn row_count(&self) -> usize {
        self.rows.series.len() + self.sums.len()
    }

    pub(super) fn size_bytes(&self) -> u64 {
        self.rows.size_bytes() + self.sums.iter().map(SumRow::size_bytes).sum::<u64>()
    }
}

/// A table, and at which of the node's steps it begins.
#[derive(Clone, Debug)]
pub(crate) struct TablePiece {
    pub(crate) first: usize,
    pub(crate) table: PartialTable,
}

impl TablePiece {
    pub(crate) fn size_bytes(&self) -> u64 {
        self.table.size_bytes()
    }
}

/// A node that other processes have evaluated, piece by piece. Every step is covered for every series exactly once.
#[derive(Debug)]
pub(crate) struct NodePieces {
    pub(crate) node: NodeId,
    pub(crate) form: ResultForm,
    pub(crate) pieces: Vec<TablePiece>,
}

/// Returns how many cells a step of a node's table has.
pub(crate) fn cells_of(expr: &Expr, node: NodeId) -> usize {
    match &expr.node(node).kind {
        NodeKind::Aggregate(aggregate) => match aggregate.op {
            AggregateOp::Sum => KahanSum::CELLS,
            AggregateOp::Avg => RunningMean::CELLS,
            AggregateOp::Stdvar => VarianceState::CELLS,
            AggregateOp::Stddev => DeviationState::CELLS,
            _ => 1,
        },
        NodeKind::Call(function, _) if function.kind == FunctionKind::Scalar => SCALAR_CELLS,
        _ => 1,
    }
}

/// Returns how many cells a step of a task's table has.
fn cells_of_task(expr: &Expr, task: &NodeTask) -> usize {
    if task.form == ResultForm::ClusterLocal { 1 } else { cells_of(expr, task.node) }
}

/// Returns by node whether its rows have no equals in other parts, so that it does not matter which labels are overwritten.
fn cluster_local_nodes(expr: &Expr, tasks: &[NodeTask]) -> Vec<bool> {
    let mut cluster_local = vec![false; expr.nodes.len()];
    tasks
        .iter()
        .filter(|task| task.form != ResultForm::Merged)
        .for_each(|task| cluster_local[task.node.index()] = true);
    for (id, node) in expr.nodes().rev() {
        if cluster_local[id.index()] {
            node.for_each_child(|child| cluster_local[child.index()] = true);
        }
    }
    cluster_local
}

/// The value and the number of samples that `scalar` has seen.
const SCALAR_CELLS: usize = 2;

/// Evaluates nodes over a part whose series are selected, and some of whose nodes others have evaluated. The inputs are those of the
/// tasks.
pub(crate) fn execute_part(
    expr: &Expr,
    tasks: &[NodeTask],
    inputs: PlanInputs,
    config: &EngineConfig,
    budget: &QueryBudget,
) -> Result<PartialResult, QueryError> {
    let workers = inputs.workers(expr);
    let PlanInputs { plan, sets, pushed_down, subqueries } = inputs;
    let mut evaluator = Evaluator::new(expr, &plan, &sets, config, budget, workers, None);
    evaluator.subqueries = subqueries;
    let mut tables: Vec<Option<PartialTable>> = tasks.iter().map(|_| None).collect();
    let mut memory = budget.memory.empty();
    let cluster_local = cluster_local_nodes(expr, tasks);
    let mut pushed_down = pushed_down.into_iter().peekable();
    for (id, node) in expr.nodes() {
        let was_unmergeable = evaluator.is_unmergeable;
        let pushed_down = pushed_down.next_if(|pushed_down| pushed_down.node == id);
        let task = tasks.iter().position(|task| task.node == id);
        if let Some(index) = task {
            let (table, held) = evaluator.table(&tasks[index], pushed_down)?;
            memory.absorb(held);
            tables[index] = Some(table);
        } else {
            evaluator.evaluate(id, pushed_down)?;
        }
        // Rows of a task that got equal labels meet when the tables are merged.
        if cluster_local[id.index()] || task.is_some() && writes_labels(&node.kind) {
            evaluator.is_unmergeable = was_unmergeable;
        }
    }
    let tables = tables.into_iter().map(|table| table.expect("each task is a node")).collect();
    let unmergeable = evaluator.is_unmergeable;
    let annotations = evaluator.into_annotations();
    Ok(PartialResult { tables, annotations, unmergeable, memory: Some(memory), ..PartialResult::default() })
}

fn writes_labels(kind: &NodeKind) -> bool {
    use FunctionKind as K;
    matches!(kind, NodeKind::Call(function, _) if matches!(function.kind, K::LabelReplace | K::LabelJoin))
}

impl Evaluator<'_> {
    /// Returns a task's table and its memory reservation; other processes may have evaluated its node.
    fn table(
        &mut self,
        task: &NodeTask,
        pushed_down: Option<NodePieces>,
    ) -> Result<(PartialTable, MemoryReservation), QueryError> {
        let (meter, mut operands) = self.begin(task.node)?;
        let table = match (pushed_down, task.form) {
            (Some(pushed_down), ResultForm::ClusterLocal) => {
                rows_of(Some(self.merged(pushed_down, &mut operands, &meter)?), &meter)?
            }
            (Some(pushed_down), _) => self.merged_table(pushed_down, &mut operands, &meter)?,
            (None, ResultForm::ClusterLocal) => {
                rows_of(self.node(task.node, &mut operands, &meter)?, &meter)?
            }
            (None, _) => self.states(task.node, &mut operands, &meter)?,
        };
        let memory = self.end(meter, operands, table.size_bytes())?;
        Ok((table, memory))
    }

    /// Evaluates a node to states that are merged with those of other parts.
    fn states(
        &self,
        id: NodeId,
        operands: &mut Operands,
        meter: &Meter<'_>,
    ) -> Result<PartialTable, QueryError> {
        match &self.expr.node(id).kind {
            NodeKind::Aggregate(aggregate) if aggregate.op.folds() => {
                let output = AggregateOutput::States;
                let table = self.aggregate(id, aggregate, output, operands, meter)?;
                table.spread(cells_of(self.expr, id), self.plan[id].grid.steps, meter)
            }
            NodeKind::Call(function, _) if function.kind == FunctionKind::Scalar => {
                Ok(PartialTable::from_rows(seen(&operands.vector())))
            }
            _ => rows_of(self.node(id, operands, meter)?, meter),
        }
    }
}

/// Returns the table of a node whose rows are put next to those of other parts.
pub(super) fn rows_of(data: Option<NodeResult>, meter: &Meter<'_>) -> Result<PartialTable, QueryError> {
    let Some(NodeResult::Vector(vector)) = data else {
        unreachable!("only nodes that yield vectors are pushed down as rows")
    };
    // The table is about to be sent, but counts like any other result.
    let samples = vector.samples();
    meter.hold(samples)?;
    meter.release(samples);
    Ok(PartialTable::from_rows(vector))
}

/// Returns for each step some sample, and how many there are; one row without labels, or none.
fn seen(vector: &VectorRows) -> VectorRows {
    let mut row = vec![ABSENT; vector.steps * SCALAR_CELLS];
    for (step, value) in vector.rows.iter().flat_map(|row| row.floats.iter()) {
        let cells = &mut row[step * SCALAR_CELLS..][..SCALAR_CELLS];
        let count = if is_absent(cells[0]) { 0.0 } else { cells[1] };
        cells.copy_from_slice(&[*value, count + 1.0]);
    }
    let mut table = VectorRows::new(row.len());
    table.push_floats(SeriesMeta::new(model::LabelSet::empty()), &row);
    table
}
