//! Aggregations that keep one state per group and step: `sum avg min max count group stddev stdvar`, and `quantile`.

use std::ops::Range;

use super::histograms::HistogramFold;
use super::state::{
    AggregateState, CountState, DeviationState, GroupState, MaxState, MinState, VarianceState,
};
use super::stream::add_row;
use super::{AggregateOutput, RowGroups};
use crate::ast::{AggregateOp, PositionRange};
use crate::error::QueryError;
use crate::exec::blocks::in_blocks;
use crate::exec::kahan::{KahanSum, RunningMean};
use crate::exec::meter::Meter;
use crate::exec::note::EvalNote;
use crate::exec::partial::PartialTable;
use crate::exec::quantile;
use crate::exec::vector::{ABSENT, VectorRows, is_absent};

/// How many cells of input a worker takes at a time, at least.
const CELLS_PER_TASK: usize = 1 << 14;

/// How many steps of a quantile are gathered in one pass over the rows: one cache line of each.
const COLUMNS_AT_ONCE: usize = 8;

/// A stretch of steps of a few groups.
struct FoldTask {
    groups: Range<usize>,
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
    let mut histograms = HistogramFold::new(op, input.steps);
    histograms.add(&groups.rows, &input.histograms, meter, |row| {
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
    per_group(input, groups, output.cells::<S>(), meter, |rows, steps, out| {
        let mut states: Vec<Option<S>> = vec![None; steps.len()];
        for row in rows {
            add_row(&mut states, &input.row(*row as usize)[steps.clone()]);
        }
        output.put(states, out);
    })
}

/// Returns the quantile of each group at each step.
pub(super) fn quantiles(
    q: &[f64],
    input: &VectorRows,
    groups: RowGroups,
    meter: &Meter<'_>,
) -> Result<VectorRows, QueryError> {
    let mut vector = per_group(input, groups, 1, meter, |rows, steps, out| {
        let mut columns = vec![0.0; rows.len() * steps.len().min(COLUMNS_AT_ONCE)];
        for (first, out) in steps.step_by(COLUMNS_AT_ONCE).zip(out.chunks_mut(COLUMNS_AT_ONCE)) {
            let mut lengths = [0; COLUMNS_AT_ONCE];
            for row in rows {
                let values = &input.row(*row as usize)[first..first + out.len()];
                for (column, (value, length)) in values.iter().zip(&mut lengths).enumerate() {
                    // An absent value is overwritten by the next one.
                    columns[column * rows.len() + *length] = *value;
                    *length += usize::from(!is_absent(*value));
                }
            }
            for (column, cell) in out.iter_mut().enumerate().filter(|(column, _)| lengths[*column] > 0) {
                let values = &mut columns[column * rows.len()..][..lengths[column]];
                *cell = quantile::quantile(q[first + column], values);
            }
        }
    })?;
    vector.remove_empty_rows();
    Ok(vector)
}

/// Computes one row for each group, empty ones too, of this many cells per step; `compute` gets the group's
/// rows, a stretch of steps and where the results go.
fn per_group(
    input: &VectorRows,
    groups: RowGroups,
    cells: usize,
    meter: &Meter<'_>,
    compute: impl Fn(&[u32], Range<usize>, &mut [f64]) + Sync,
) -> Result<VectorRows, QueryError> {
    let tasks = tasks(&groups, input.steps);
    let parts = in_blocks(tasks.len(), 1, meter, |index| {
        let task = &tasks[index.start];
        let width = task.steps.len() * cells;
        let mut out = vec![ABSENT; task.groups.len() * width];
        for (rows, out) in groups.rows[task.groups.clone()].iter().zip(out.chunks_exact_mut(width)) {
            compute(rows, task.steps.clone(), out);
        }
        Ok(out)
    })?;
    let mut vector = VectorRows::new(input.steps * cells);
    vector.values = vec![ABSENT; groups.series.len() * vector.steps];
    for (task, part) in tasks.iter().zip(parts) {
        for (group, values) in task.groups.clone().zip(part.chunks_exact(task.steps.len() * cells)) {
            let start = group * vector.steps + task.steps.start * cells;
            vector.values[start..start + values.len()].copy_from_slice(values);
        }
    }
    vector.series = groups.series;
    Ok(vector)
}

/// Cuts the work: several small groups to a task, several tasks to a large group.
fn tasks(groups: &RowGroups, steps: usize) -> Vec<FoldTask> {
    let mut tasks: Vec<FoldTask> = Vec::new();
    if steps == 0 {
        return tasks;
    }
    let mut start = 0;
    let mut cells = 0;
    for (group, rows) in groups.rows.iter().enumerate() {
        cells += rows.len() * steps;
        if cells < CELLS_PER_TASK && group + 1 < groups.rows.len() {
            continue;
        }
        let parts = if group == start { cells.div_ceil(CELLS_PER_TASK).min(steps) } else { 1 };
        let width = steps.div_ceil(parts.max(1));
        for from in (0..steps).step_by(width) {
            tasks.push(FoldTask { groups: start..group + 1, steps: from..(from + width).min(steps) });
        }
        (start, cells) = (group + 1, 0);
    }
    tasks
}
