//! Merges the tables of all parts into the result of a node.
//!
//! Pieces are merged in the order they come in, groups and rows end up in the order of their labels: so the result does
//! not depend on which evaluator answered first.

use std::ops::Range;
use std::slice::ChunksExact;

use model::LabelSet;

use super::{NodePieces, PartialTable, SCALAR_CELLS, SumRow, TablePiece, rows_of};
use crate::ast::{AggregateOp, NodeKind, PositionRange};
use crate::error::QueryError;
use crate::exec::aggregate::AggregateOutput;
use crate::exec::aggregate::histograms::{Sums, finish_sums};
use crate::exec::aggregate::state::{
    AggregateState, CountState, DeviationState, GroupState, GroupStates, MaxState, MinState, VarianceState,
};
use crate::exec::evaluator::Evaluator;
use crate::exec::kahan::{KahanSum, RunningMean};
use crate::exec::label_ids::LabelIds;
use crate::exec::meter::{BlockMemory, Meter};
use crate::exec::note::EvalNotes;
use crate::exec::operands::{NodeResult, Operands};
use crate::exec::vector::{ABSENT, Cell, SeriesMeta, VectorRow, VectorRows, is_absent};
use crate::function::FunctionKind;
use crate::plan::ResultForm;

/// The rows of a result, found by labels.
#[derive(Default)]
struct RowIndex {
    ids: LabelIds,
    series: Vec<SeriesMeta>,
}

impl RowIndex {
    /// Returns the row of a series.
    fn row(&mut self, series: SeriesMeta) -> usize {
        let row = self.ids.id(&series.labels) as usize;
        match self.series.get_mut(row) {
            Some(known) => known.drop_name |= series.drop_name,
            None => self.series.push(series),
        }
        row
    }
}

impl Evaluator<'_> {
    /// Returns the result of a node from the pieces that other processes have evaluated.
    pub(in super::super) fn merged(
        &self,
        pushed_down: NodePieces,
        operands: &mut Operands,
        meter: &Meter<'_>,
    ) -> Result<NodeResult, QueryError> {
        use {AggregateOp as A, FunctionKind as K};
        let NodePieces { node: id, form, pieces } = pushed_down;
        let merger = PieceMerger { steps: self.plan[id].grid.steps, meter };
        let vector = match &self.expr.node(id).kind {
            _ if form == ResultForm::ClusterLocal => merger.union(pieces)?,
            NodeKind::Call(function, _) if function.kind == K::Scalar => {
                return Ok(NodeResult::Scalar(only_samples(&pieces, merger.steps)));
            }
            NodeKind::Call(function, _) if matches!(function.kind, K::Absent | K::AbsentOverTime) => {
                absent_everywhere(pieces, merger.steps)
            }
            NodeKind::Aggregate(aggregate) if matches!(aggregate.op, A::TopK | A::BottomK | A::LimitK) => {
                // The series that are kept overall are among those that each part keeps.
                let kept = merger.union(pieces)?;
                let aggregation = self.aggregation(id, aggregate, AggregateOutput::Values, meter);
                aggregation.aggregate_table(operands.next(), kept)?.rows
            }
            NodeKind::Aggregate(aggregate) => {
                merger.groups(aggregate.op, self.argument_span(aggregate.expr), pieces)?
            }
            _ => merger.union(pieces)?,
        };
        Ok(NodeResult::Vector(vector))
    }

    /// Merges the pieces of a node into a table that can be merged again.
    pub(super) fn merged_table(
        &self,
        pushed_down: NodePieces,
        operands: &mut Operands,
        meter: &Meter<'_>,
    ) -> Result<PartialTable, QueryError> {
        let merger = PieceMerger { steps: self.plan[pushed_down.node].grid.steps, meter };
        match &self.expr.node(pushed_down.node).kind {
            NodeKind::Aggregate(aggregate) => match aggregate.op {
                op @ AggregateOp::Sum => return merger.states::<KahanSum>(op, pushed_down.pieces),
                op @ AggregateOp::Avg => return merger.states::<RunningMean>(op, pushed_down.pieces),
                op @ AggregateOp::Stdvar => return merger.states::<VarianceState>(op, pushed_down.pieces),
                op @ AggregateOp::Stddev => return merger.states::<DeviationState>(op, pushed_down.pieces),
                // For all other operators the state is the value.
                _ => {}
            },
            NodeKind::Call(function, _) if function.kind == FunctionKind::Scalar => {
                return Ok(PartialTable::from_rows(seen_together(&pushed_down.pieces, merger.steps)));
            }
            _ => {}
        }
        rows_of(Some(self.merged(pushed_down, operands, meter)?), meter)
    }
}

/// Merges the pieces of a node.
pub(super) struct PieceMerger<'a> {
    /// How many steps the node has.
    pub(super) steps: usize,
    pub(super) meter: &'a Meter<'a>,
}

/// The merged groups of an aggregation.
struct MergedGroups<S> {
    series: Vec<SeriesMeta>,
    /// The float states, by group and step.
    states: Vec<GroupStates<S>>,
    /// The histogram sums, by group; the last groups may have none.
    sums: Vec<Sums>,
}

impl PieceMerger<'_> {
    /// Returns the results of an aggregation's groups; `span` is the operand's.
    fn groups(
        &self,
        op: AggregateOp,
        span: PositionRange,
        pieces: Vec<TablePiece>,
    ) -> Result<VectorRows, QueryError> {
        match op {
            AggregateOp::Sum => self.values::<KahanSum>(op, span, pieces),
            AggregateOp::Avg => self.values::<RunningMean>(op, span, pieces),
            AggregateOp::Min => self.values::<MinState>(op, span, pieces),
            AggregateOp::Max => self.values::<MaxState>(op, span, pieces),
            // Each value's rows are counts.
            AggregateOp::Count | AggregateOp::CountValues => self.values::<CountState>(op, span, pieces),
            AggregateOp::Group => self.values::<GroupState>(op, span, pieces),
            AggregateOp::Stdvar => self.values::<VarianceState>(op, span, pieces),
            AggregateOp::Stddev => self.values::<DeviationState>(op, span, pieces),
            AggregateOp::LimitRatio => self.union(pieces),
            op => Err(QueryError::Internal(format!("{op} has no states"))),
        }
    }

    fn values<S: AggregateState>(
        &self,
        op: AggregateOp,
        span: PositionRange,
        pieces: Vec<TablePiece>,
    ) -> Result<VectorRows, QueryError> {
        let MergedGroups { series, states, sums } = self.merged_groups::<S>(op, pieces)?;
        let mut vector = self.table(series, states, AggregateOutput::Values)?;
        let mut notes = EvalNotes::default();
        for (row, sums) in vector.rows.iter_mut().zip(sums).filter(|(_, sums)| !sums.is_empty()) {
            self.meter.charge(sums.steps().len() * size_of::<Cell>())?;
            finish_sums(op, sums, row, &mut notes);
        }
        self.meter.notes(span, notes, "");
        vector.remove_empty_rows();
        Ok(vector.sorted())
    }

    /// Returns the groups of an aggregation as states.
    fn states<S: AggregateState>(
        &self,
        op: AggregateOp,
        pieces: Vec<TablePiece>,
    ) -> Result<PartialTable, QueryError> {
        let MergedGroups { series, states, sums } = self.merged_groups::<S>(op, pieces)?;
        let sums = sums.into_iter().zip(&series).filter(|(sums, _)| !sums.is_empty());
        let sums = sums.map(|(sums, series)| SumRow { series: series.clone(), sums }).collect();
        Ok(PartialTable::new(self.table(series, states, AggregateOutput::States)?, sums))
    }

    /// Returns a row for each group, empty ones too.
    fn table<S: AggregateState>(
        &self,
        series: Vec<SeriesMeta>,
        states: Vec<GroupStates<S>>,
        output: AggregateOutput,
    ) -> Result<VectorRows, QueryError> {
        let cells = output.cells::<S>();
        let stored: usize = states.iter().map(|states| states.steps().len()).sum();
        self.meter.charge(stored * cells * size_of::<f64>() + states.len() * size_of::<VectorRow>())?;
        let rows = states.into_iter().map(|states| output.row(&states)).collect();
        Ok(VectorRows { series, steps: self.steps * cells, rows })
    }

    fn merged_groups<S: AggregateState>(
        &self,
        op: AggregateOp,
        mut pieces: Vec<TablePiece>,
    ) -> Result<MergedGroups<S>, QueryError> {
        let mut index = RowIndex::default();
        let mut states = self.merged_states::<S>(&mut pieces, &mut index)?;
        let sums = self.merged_sums(op, pieces, &mut index)?;
        // Groups of histograms only have no states yet.
        states.resize_with(index.series.len(), GroupStates::default);
        Ok(MergedGroups { series: index.series, states, sums })
    }

    /// Merges the states of floats, and takes their rows out of the pieces.
    fn merged_states<S: AggregateState>(
        &self,
        pieces: &mut [TablePiece],
        index: &mut RowIndex,
    ) -> Result<Vec<GroupStates<S>>, QueryError> {
        let mut states: Vec<GroupStates<S>> = Vec::new();
        let mut stored = 0;
        let mut memory = BlockMemory::new(self.meter);
        for TablePiece { first, table } in pieces {
            let VectorRows { series, rows, .. } = std::mem::take(&mut table.rows);
            for (series, row) in series.into_iter().zip(rows) {
                let group = index.row(series);
                states.resize_with(index.series.len(), GroupStates::default);
                let (steps, cells) = whole_steps(&row, S::CELLS);
                let steps = *first + steps.start..*first + steps.end;
                let known = &mut states[group];
                let bytes = known.widening_bytes(steps.clone());
                if bytes > 0 {
                    stored += bytes / size_of::<Option<S>>();
                    self.meter.check_cells(stored)?;
                    memory.grow(bytes)?;
                    known.widen(steps.clone());
                }
                for (state, cells) in known.slice_mut(steps).iter_mut().zip(cells) {
                    match state {
                        _ if is_absent(cells[0]) => {}
                        Some(state) => state.merge(S::unship(cells)),
                        None => *state = Some(S::unship(cells)),
                    }
                }
            }
        }
        memory.keep();
        Ok(states)
    }

    /// Merges the sums of histograms, by row.
    fn merged_sums(
        &self,
        op: AggregateOp,
        pieces: Vec<TablePiece>,
        index: &mut RowIndex,
    ) -> Result<Vec<Sums>, QueryError> {
        let mut merged: Vec<Sums> = Vec::new();
        for TablePiece { first, table } in pieces {
            for SumRow { series, mut sums } in table.sums {
                self.meter.check()?;
                let group = index.row(series);
                merged.resize_with(index.series.len(), Sums::default);
                sums.shift(first);
                let known = &mut merged[group];
                self.meter.charge(known.widening_bytes(sums.steps()))?;
                known.widen(sums.steps());
                for (step, sum) in sums.into_steps() {
                    match (known.entry(step), sum) {
                        (_, None) => {}
                        (Some(known), Some(sum)) if op == AggregateOp::Avg => known.merge_mean(*sum),
                        (Some(known), Some(sum)) => known.merge(*sum),
                        (known, sum) => *known = sum,
                    }
                }
            }
        }
        Ok(merged)
    }
}

/// Returns the steps for which a row of states has all of their cells, and those cells, step by step.
fn whole_steps(row: &VectorRow, cells: usize) -> (Range<usize>, ChunksExact<'_, f64>) {
    let stored = row.floats.steps();
    let first = stored.start.div_ceil(cells);
    let steps = first..first.max(stored.end / cells);
    let values = row.floats.slice(steps.start * cells..steps.end * cells);
    (steps, values.chunks_exact(cells))
}

/// Iterates over the states of `scalar` in all pieces: a step, some sample, and how many samples there are.
fn scalar_states(pieces: &[TablePiece]) -> impl Iterator<Item = (usize, f64, f64)> {
    pieces.iter().flat_map(|TablePiece { first, table }| {
        // The row without labels.
        let rows = table.rows.rows.first().map(|row| whole_steps(row, SCALAR_CELLS));
        let states = rows.into_iter().flat_map(|(steps, cells)| steps.zip(cells));
        states
            .filter(|(_, cells)| !is_absent(cells[0]))
            .map(move |(step, cells)| (first + step, cells[0], cells[1]))
    })
}

/// Returns the sample of each step that has exactly one, else NaN.
fn only_samples(pieces: &[TablePiece], steps: usize) -> Vec<f64> {
    let mut values = vec![f64::NAN; steps];
    let mut counts = vec![0.0; steps];
    for (step, value, count) in scalar_states(pieces) {
        counts[step] += count;
        values[step] = if counts[step] == 1.0 { value } else { f64::NAN };
    }
    values
}

/// Returns the merged state of `scalar` over all pieces: a value and the number of samples at each step.
fn seen_together(pieces: &[TablePiece], steps: usize) -> VectorRows {
    let mut row = vec![ABSENT; steps * SCALAR_CELLS];
    for (step, value, count) in scalar_states(pieces) {
        let all = &mut row[step * SCALAR_CELLS..][..SCALAR_CELLS];
        let before = if is_absent(all[0]) { 0.0 } else { all[1] };
        all.copy_from_slice(&[value, before + count]);
    }
    let mut table = VectorRows::new(steps * SCALAR_CELLS);
    table.push_floats(SeriesMeta::new(LabelSet::empty()), &row);
    table
}

/// Returns a row for the steps at which every part says that there is nothing.
fn absent_everywhere(pieces: Vec<TablePiece>, steps: usize) -> VectorRows {
    let mut row = vec![1.0; steps];
    let mut meta = None;
    for TablePiece { first, table } in pieces {
        let mut table = table.rows;
        for (step, cell) in row[first..first + table.steps].iter_mut().enumerate() {
            if !table.rows.first().is_some_and(|absent| absent.has(step)) {
                *cell = ABSENT;
            }
        }
        meta = table.series.pop().or(meta);
    }
    let mut vector = VectorRows::new(steps);
    if let Some(meta) = meta {
        vector.push_floats(meta, &row);
    }
    vector
}
