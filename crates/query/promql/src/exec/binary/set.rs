//! `and`, `or`, `unless`: presence decides, values and labels stay; `or` adds the implied labels.

use super::external::note_mismatch;
use super::matching::match_groups;
use crate::ast::{BinaryExpr, BinaryOp, PositionRange};
use crate::engine::EngineConfig;
use crate::error::QueryError;
use crate::exec::meter::Meter;
use crate::exec::step_values::StepValues;
use crate::exec::vector::VectorRows;

/// Removes the samples at steps that are (or are not) marked.
fn mask(vector: &mut VectorRows, rows: &[u32], marks: &StepValues<bool>, keep: bool) {
    rows.iter().for_each(|row| vector.rows[*row as usize].retain(|step| marks.has(step) == keep));
}

/// Evaluates a set operator.
pub(super) fn evaluate(
    binary: &BinaryExpr,
    span: PositionRange,
    mut left: VectorRows,
    mut right: VectorRows,
    config: &EngineConfig,
    meter: &Meter<'_>,
) -> Result<VectorRows, QueryError> {
    let implied = &config.implied_labels;
    let groups = match_groups(&binary.matching, &left, &right, implied);
    note_mismatch(&groups, &config.external_names, span, meter);
    for group in groups {
        meter.check()?;
        match binary.op {
            BinaryOp::And => {
                let marks = right.presence(&group.right);
                mask(&mut left, &group.left, &marks, true);
            }
            BinaryOp::Unless => {
                let marks = right.presence(&group.right);
                mask(&mut left, &group.left, &marks, false);
            }
            _ => {
                let marks = left.presence(&group.left);
                mask(&mut right, &group.right, &marks, false);
            }
        }
    }
    left.remove_empty_rows();
    if binary.op == BinaryOp::Or {
        right.remove_empty_rows();
        left.extend(right);
        // Otherwise `sum by (cluster) (a or vector(0))` has two groups, which the next operator takes for duplicates.
        if !implied.is_empty() {
            for series in &mut left.series {
                series.labels = series.labels.with_defaults(implied);
            }
        }
        left.join_equal(meter)?;
    }
    Ok(left)
}
