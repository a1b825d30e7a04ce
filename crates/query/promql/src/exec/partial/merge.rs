//! Merges the tables of all parts into the result of a node.
//!
//! Pieces are merged in the order they come in, groups and rows end up in the order of their labels: so the result does
//! not depend on which evaluator answered first.

use hashbrown::HashMap;
use model::LabelSet;

use super::{PartialTable, PushedNode, SCALAR_CELLS, SumRow, TablePiece, rows_of};
use crate::ast::{AggregateOp, NodeKind, PositionRange};
use crate::error::QueryError;
use crate::exec::accumulate::HistogramTotal;
use crate::exec::aggregate::AggregateOutput;
use crate::exec::aggregate::histograms::{Sums, finish_sums};
use crate::exec::aggregate::state::{
    AggregateState, CountState, DeviationState, GroupState, MaxState, MinState, VarianceState,
};
use crate::exec::evaluator::Evaluator;
use crate::exec::kahan::{KahanSum, RunningMean};
use crate::exec::meter::Meter;
use crate::exec::note::EvalNotes;
use crate::exec::operands::{NodeResult, Operands};
use crate::exec::vector::{ABSENT, Cell, SeriesMeta, VectorRows, is_absent};
use crate::function::FunctionKind;
use crate::plan::ResultForm;

/// The rows of a result, found by labels.
#[derive(Default)]
struct RowIndex {
    of_labels: HashMap<LabelSet, usize>,
    series: Vec<SeriesMeta>,
}

impl RowIndex {
    /// Returns the row of a series.
    fn row(&mut self, series: SeriesMeta) -> usize {
        let next = self.series.len();
        let row = *self.of_labels.entry(series.labels.clone()).or_insert(next);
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
        pushed: PushedNode,
        operands: &mut Operands,
        meter: &Meter<'_>,
    ) -> Result<NodeResult, QueryError> {
        use {AggregateOp as A, FunctionKind as K};
        let PushedNode { node: id, form, pieces } = pushed;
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
        pushed: PushedNode,
        operands: &mut Operands,
        meter: &Meter<'_>,
    ) -> Result<PartialTable, QueryError> {
        let merger = PieceMerger { steps: self.plan[pushed.node].grid.steps, meter };
        match &self.expr.node(pushed.node).kind {
            NodeKind::Aggregate(aggregate) => match aggregate.op {
                op @ AggregateOp::Sum => return merger.states::<KahanSum>(op, pushed.pieces),
                op @ AggregateOp::Avg => return merger.states::<RunningMean>(op, pushed.pieces),
                op @ AggregateOp::Stdvar => return merger.states::<VarianceState>(op, pushed.pieces),
                op @ AggregateOp::Stddev => return merger.states::<DeviationState>(op, pushed.pieces),
                // For all other operators the state is the value.
                _ => {}
            },
            NodeKind::Call(function, _) if function.kind == FunctionKind::Scalar => {
                return Ok(PartialTable::from_rows(seen_together(&pushed.pieces, merger.steps)));
            }
            _ => {}
        }
        rows_of(Some(self.merged(pushed, operands, meter)?), meter)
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
    states: Vec<Option<S>>,
    /// The histogram sums, by group; the last groups may have none.
    sums: Vec<Option<Sums>>,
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
        // Charge twice: for the values, and for their sorted copy.
        self.meter.charge(2 * states.len() * size_of::<f64>())?;
        let values = vec![ABSENT; states.len()];
        let mut vector = VectorRows { series, steps: self.steps, values, histograms: Vec::new() };
        AggregateOutput::Values.put(states, &mut vector.values);
        let mut notes = EvalNotes::default();
        for (row, sums) in sums.into_iter().enumerate() {
            let Some(sums) = sums else { continue };
            self.meter.charge(self.steps * size_of::<Cell>())?;
            let cells = finish_sums(op, sums, vector.row_mut(row), &mut notes);
            vector.histograms.resize(vector.series.len(), None);
            vector.histograms[row] = Some(cells);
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
        let row =
            |(sums, series): (Option<_>, &SeriesMeta)| Some(SumRow { series: series.clone(), sums: sums? });
        let sums = sums.into_iter().zip(&series).filter_map(row).collect();
        let cells = states.len() * S::CELLS;
        self.meter.charge(cells * size_of::<f64>())?;
        let steps = self.steps * S::CELLS;
        let mut rows = VectorRows { series, steps, values: vec![ABSENT; cells], histograms: Vec::new() };
        AggregateOutput::States.put(states, &mut rows.values);
        Ok(PartialTable::new(rows, sums))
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
        states.resize(index.series.len() * self.steps, None);
        Ok(MergedGroups { series: index.series, states, sums })
    }

    /// Merges the states of floats, and takes their rows out of the pieces.
    fn merged_states<S: AggregateState>(
        &self,
        pieces: &mut [TablePiece],
        index: &mut RowIndex,
    ) -> Result<Vec<Option<S>>, QueryError> {
        let steps = self.steps;
        let mut states: Vec<Option<S>> = Vec::new();
        for TablePiece { first, table } in pieces {
            let mut table = std::mem::take(&mut table.rows);
            for (from, series) in std::mem::take(&mut table.series).into_iter().enumerate() {
                let row = index.row(series);
                if states.len() < index.series.len() * steps {
                    self.meter.check_cells(index.series.len(), steps)?;
                    self.meter.charge(steps * size_of::<Option<S>>())?;
                    states.resize(index.series.len() * steps, None);
                }
                let cells = table.row(from).chunks_exact(S::CELLS);
                for (state, cells) in states[row * steps + *first..].iter_mut().zip(cells) {
                    if is_absent(cells[0]) {
                        continue;
                    }
                    match state {
                        Some(state) => state.merge(S::unship(cells)),
                        None => *state = Some(S::unship(cells)),
                    }
                }
            }
        }
        Ok(states)
    }

    /// Merges the sums of histograms, by row.
    fn merged_sums(
        &self,
        op: AggregateOp,
        pieces: Vec<TablePiece>,
        index: &mut RowIndex,
    ) -> Result<Vec<Option<Sums>>, QueryError> {
        let steps = self.steps;
        let mut merged: Vec<Option<Sums>> = Vec::new();
        for TablePiece { first, table } in pieces {
            for SumRow { series, sums } in table.sums {
                self.meter.check()?;
                let row = index.row(series);
                if merged.len() <= row {
                    self.meter.check_cells(index.series.len(), steps)?;
                    self.meter.charge(steps * size_of::<Option<Box<HistogramTotal>>>())?;
                    merged.resize(row + 1, None);
                }
                let known = merged[row].get_or_insert_with(|| vec![None; steps]);
                for (known, sum) in known[first..].iter_mut().zip(sums) {
                    match (known, sum) {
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

/// Returns the sample of each step that has exactly one, else NaN.
fn only_samples(pieces: &[TablePiece], steps: usize) -> Vec<f64> {
    let mut values = vec![f64::NAN; steps];
    let mut counts = vec![0.0; steps];
    for TablePiece { first, table } in pieces {
        let table = &table.rows;
        if table.series.is_empty() {
            continue;
        }
        // The row without labels.
        for (step, cells) in table.row(0).chunks_exact(SCALAR_CELLS).enumerate() {
            if !is_absent(cells[0]) {
                let step = first + step;
                counts[step] += cells[1];
                values[step] = if counts[step] == 1.0 { cells[0] } else { f64::NAN };
            }
        }
    }
    values
}

/// Returns the merged state of `scalar` over all pieces: a value and the number of samples at each step.
fn seen_together(pieces: &[TablePiece], steps: usize) -> VectorRows {
    let mut row = vec![ABSENT; steps * SCALAR_CELLS];
    for TablePiece { first, table } in pieces.iter().filter(|piece| !piece.table.rows.series.is_empty()) {
        let all = row[first * SCALAR_CELLS..].chunks_exact_mut(SCALAR_CELLS);
        for (all, cells) in all.zip(table.rows.row(0).chunks_exact(SCALAR_CELLS)) {
            if !is_absent(cells[0]) {
                let count = if is_absent(all[0]) { 0.0 } else { all[1] };
                all.copy_from_slice(&[cells[0], count + cells[1]]);
            }
        }
    }
    let mut table = VectorRows::new(steps * SCALAR_CELLS);
    table.push(SeriesMeta::new(LabelSet::empty()), &row);
    table
}

/// Returns a row for the steps at which every part says that there is nothing.
fn absent_everywhere(pieces: Vec<TablePiece>, steps: usize) -> VectorRows {
    let mut row = vec![1.0; steps];
    let mut meta = None;
    for TablePiece { first, table } in pieces {
        let mut table = table.rows;
        let covered = &mut row[first..first + table.steps];
        if table.series.is_empty() {
            covered.fill(ABSENT);
            continue;
        }
        for (cell, value) in covered.iter_mut().zip(table.row(0)) {
            if is_absent(*value) {
                *cell = ABSENT;
            }
        }
        meta = table.series.pop();
    }
    let mut vector = VectorRows::new(steps);
    if let Some(meta) = meta {
        vector.push(meta, &row);
    }
    vector
}
