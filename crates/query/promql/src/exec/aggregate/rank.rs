//! Aggregations that keep whole series: `topk bottomk limitk`. Ties go to the series whose labels sort first.

use std::cmp::Ordering;

use super::RowGroups;
use crate::ast::AggregateOp;
use crate::error::QueryError;
use crate::exec::blocks::in_blocks;
use crate::exec::function::nan_last;
use crate::exec::meter::Meter;
use crate::exec::step_values::StepValues;
use crate::exec::vector::{RowIndexes, VectorRows};

/// About how many cells a worker ranks at a time. Joins often rank thousands of groups of one series.
const BLOCK_CELLS: usize = 4096;

/// Keeps the `count` best samples of one step, best first; ties keep the order that they have.
fn rank(op: AggregateOp, count: usize, candidates: &mut Vec<(f64, u32)>) {
    let descending = |a: f64, b: f64| if a.is_nan() || b.is_nan() { nan_last(a, b) } else { nan_last(b, a) };
    let order = |a: &(f64, u32), b: &(f64, u32)| match op {
        AggregateOp::TopK => descending(a.0, b.0),
        AggregateOp::BottomK => nan_last(a.0, b.0),
        _ => Ordering::Equal,
    };
    if count < candidates.len() {
        // Selecting is not stable, so it only finds the threshold; ties at the threshold stay for the sort.
        let bar = *candidates.clone().select_nth_unstable_by(count, order).1;
        candidates.retain(|candidate| order(candidate, &bar).is_le());
    }
    candidates.sort_by(order);
    candidates.truncate(count);
}

fn check_counts(counts: &[f64]) -> Result<(), QueryError> {
    let fail = |message: String| Err(QueryError::Execution(message));
    if counts.iter().any(|k| k.is_nan()) {
        return fail("Parameter value is NaN".to_owned());
    }
    let bound = i64::MAX as f64;
    if let Some(k) = counts.iter().find(|k| **k <= -bound) {
        return fail(format!("Scalar value {} underflows int64", model::float::format_general(*k)));
    }
    if let Some(k) = counts.iter().find(|k| **k >= bound) {
        return fail(format!("Scalar value {} overflows int64", model::float::format_general(*k)));
    }
    Ok(())
}

/// Appends the step and the row of each sample that ranks best among some rows.
fn rank_group(
    op: AggregateOp,
    counts: &[f64],
    input: &VectorRows,
    mut rows: RowIndexes,
    meter: &Meter<'_>,
    kept: &mut Vec<(u32, u32)>,
) -> Result<(), QueryError> {
    let labels = |row: u32| &input.series[row as usize].labels;
    rows.sort_by(|a, b| labels(*a).cmp(labels(*b)));
    let mut candidates = Vec::with_capacity(rows.len());
    for (steps, rows) in input.stretches(&rows) {
        meter.check()?;
        for step in steps {
            candidates.clear();
            for index in &rows {
                let row = &input.rows[*index as usize];
                // Only `limitk` still has histograms, and it does not look at values.
                let value = row.floats.get(step).copied().or_else(|| row.histogram(step).map(|_| 0.0));
                candidates.extend(value.map(|value| (value, *index)));
            }
            rank(op, if counts[step] < 1.0 { 0 } else { counts[step] as usize }, &mut candidates);
            kept.extend(candidates.iter().map(|(_, row)| (step as u32, *row)));
        }
    }
    Ok(())
}

/// Keeps the samples that rank best in each group. `orders_result` says that rows are returned by rank.
pub(super) fn evaluate(
    op: AggregateOp,
    counts: &[f64],
    mut input: VectorRows,
    groups: &RowGroups,
    orders_result: bool,
    meter: &Meter<'_>,
) -> Result<VectorRows, QueryError> {
    check_counts(counts)?;
    let group_cells = input.rows.len().div_ceil(groups.rows.len().max(1)) * input.steps;
    // By block of groups: the rows kept at each step, as pairs of step and row.
    let kept = in_blocks(groups.rows.len(), BLOCK_CELLS.div_ceil(group_cells.max(1)), meter, |block| {
        let mut kept = Vec::new();
        for rows in &groups.rows[block] {
            rank_group(op, counts, &input, rows.clone(), meter, &mut kept)?;
        }
        Ok(kept)
    })?;
    if orders_result {
        let mut vector = VectorRows::new(1);
        for (_, row) in kept.into_iter().flatten() {
            vector.push(input.series[row as usize].clone(), std::mem::take(&mut input.rows[row as usize]));
        }
        return Ok(vector);
    }
    let mut marks = vec![StepValues::default(); input.rows.len()];
    kept.into_iter().flatten().for_each(|(step, row)| *marks[row as usize].entry(step as usize) = true);
    input.retain_samples(|row, step| marks[row].has(step));
    Ok(input)
}
