//! Aggregations that keep one state per group and step: `sum avg min max count group stddev stdvar`, and `quantile`.

use std::ops::Range;

use super::histograms::HistogramFold;
use super::state::{
    AggregateState, CountState, DeviationState, GroupState, GroupStates, MaxState, MinState, VarianceState,
    add_row,
};
use super::{AggregateOutput, RowGroups};
use crate::ast::{AggregateOp, PositionRange};
use crate::error::QueryError;
use crate::exec::blocks::in_blocks;
use crate::exec::kahan::{KahanSum, RunningMean};
use crate::exec::meter::Meter;
use crate::exec::note::EvalNote;
use crate::exec::partial::PartialTable;
use crate::exec::quantile;
use crate::exec::step_values::{StepValues, overlap};
use crate::exec::vector::{VectorRow, VectorRows, is_absent};

/// How many cells of input a worker takes at a time, at least.
const CELLS_PER_TASK: usize = 1 << 14;

/// Into how many stretches a group's steps are cut at most: each stretch looks at all rows of the group.
const STRETCHES_MAX: usize = 64;

/// How many steps of a quantile are gathered in one pass over the rows: one cache line of each.
const COLUMNS_AT_ONCE: usize = 8;

/// Some steps of one group.
struct GroupStretch {
    group: usize,
    steps: Range<usize>,
}

/// Folds a table; `span` is the operand's.
pub(super) fn evaluate(
    op: AggregateOp,
    span: PositionRange,
    input: &VectorRows,
    groups: RowGroups,
    output: AggregateOutput,
    meter: &Meter<'_>,
) -> Result<PartialTable, QueryError> {
    let mut histograms = HistogramFold::new(op);
    histograms.add(&groups.rows, &input.rows, meter, |row| {
        meter.note(span, EvalNote::MixedBuckets, input.series[row].labels.metric_name());
    })?;
    let mut rows = match op {
        AggregateOp::Sum => fold::<KahanSum>(input, groups, output, meter),
        AggregateOp::Avg => fold::<RunningMean>(input, groups, output, meter),
        AggregateOp::Min => fold::<MinState>(input, groups, output, meter),
        AggregateOp::Max => fold::<MaxState>(input, groups, output, meter),
        AggregateOp::Count => fold::<CountState>(input, groups, output, meter),
        AggregateOp::Group => fold::<GroupState>(input, groups, output, meter),
        AggregateOp::Stdvar => fold::<VarianceState>(input, groups, output, meter),
        AggregateOp::Stddev => fold::<DeviationState>(input, groups, output, meter),
        other => Err(QueryError::Internal(format!("{other} does not fold"))),
    }?;
    let sums = histograms.finish(span, output, &mut rows, meter);
    rows.remove_empty_rows();
    Ok(PartialTable::new(rows, sums))
}

fn fold<S: AggregateState>(
    input: &VectorRows,
    groups: RowGroups,
    output: AggregateOutput,
    meter: &Meter<'_>,
) -> Result<VectorRows, QueryError> {
    per_group(input, groups, output.cells::<S>(), meter, |rows, steps| {
        let mut states = GroupStates::<S>::new(steps.clone());
        for row in rows {
            add_row(states.as_mut_slice(), steps.start, &input.rows[*row as usize].floats);
        }
        output.row(&states)
    })
}

/// Returns the quantile of each group at each step.
pub(super) fn quantiles(
    q: &[f64],
    input: &VectorRows,
    groups: RowGroups,
    meter: &Meter<'_>,
) -> Result<VectorRows, QueryError> {
    let mut vector = per_group(input, groups, 1, meter, |rows, steps| {
        let mut quantiles = StepValues::new(steps.clone());
        let mut columns = vec![0.0; rows.len() * steps.len().min(COLUMNS_AT_ONCE)];
        let outs = quantiles.as_mut_slice().chunks_mut(COLUMNS_AT_ONCE);
        for (first, out) in steps.step_by(COLUMNS_AT_ONCE).zip(outs) {
            let mut lengths = [0; COLUMNS_AT_ONCE];
            for row in rows {
                let floats = &input.rows[*row as usize].floats;
                let steps = overlap(floats.steps(), first..first + out.len());
                for (column, value) in (steps.start - first..).zip(floats.slice(steps)) {
                    // An absent value is overwritten by the next one.
                    columns[column * rows.len() + lengths[column]] = *value;
                    lengths[column] += usize::from(!is_absent(*value));
                }
            }
            for (column, cell) in out.iter_mut().enumerate().filter(|(column, _)| lengths[*column] > 0) {
                let values = &mut columns[column * rows.len()..][..lengths[column]];
                *cell = quantile::quantile(q[first + column], values);
            }
        }
        VectorRow::from_floats(quantiles)
    })?;
    vector.remove_empty_rows();
    Ok(vector)
}

/// Computes one row for each group, empty ones too, of this many cells per step; `compute` gets the group's
/// rows and a stretch of steps.
fn per_group(
    input: &VectorRows,
    groups: RowGroups,
    cells: usize,
    meter: &Meter<'_>,
    compute: impl Fn(&[u32], Range<usize>) -> VectorRow + Sync,
) -> Result<VectorRows, QueryError> {
    let tasks = tasks(input, &groups);
    let steps: usize = tasks.iter().flatten().map(|stretch| stretch.steps.len()).sum();
    meter.charge(steps.saturating_mul(cells * size_of::<f64>()))?;
    let parts = in_blocks(tasks.len(), 1, meter, |index| {
        let part = |stretch: &GroupStretch| compute(&groups.rows[stretch.group], stretch.steps.clone());
        Ok(tasks[index.start].iter().map(part).collect::<Vec<_>>())
    })?;
    let mut rows = vec![VectorRow::default(); groups.series.len()];
    for (stretch, part) in tasks.iter().flatten().zip(parts.into_iter().flatten()) {
        let row = &mut rows[stretch.group];
        if row.is_empty() {
            *row = part;
        } else {
            row.absorb(part)?;
        }
    }
    Ok(VectorRows { series: groups.series, steps: input.steps * cells, rows })
}

/// Cuts the work: several small groups to a task, several tasks to a large group.
fn tasks(input: &VectorRows, groups: &RowGroups) -> Vec<Vec<GroupStretch>> {
    let mut tasks = Vec::new();
    let mut task = Vec::new();
    let mut task_cells = 0;
    for (group, rows) in groups.rows.iter().enumerate() {
        let steps = input.steps_of(rows);
        let cells: usize = rows.iter().map(|row| input.rows[*row as usize].floats.steps().len()).sum();
        if cells == 0 {
            continue;
        }
        let parts = cells.div_ceil(CELLS_PER_TASK).min(STRETCHES_MAX);
        let width = steps.len().div_ceil(parts);
        for first in steps.clone().step_by(width) {
            task.push(GroupStretch { group, steps: first..steps.end.min(first + width) });
            task_cells += cells / parts;
            if parts > 1 || task_cells >= CELLS_PER_TASK {
                tasks.push(std::mem::take(&mut task));
                task_cells = 0;
            }
        }
    }
    tasks.push(task);
    tasks
}
