//! Functions that read one number off each native histogram.

use model::FloatHistogram;

use crate::exec::histogram::native;
use crate::exec::step_values::StepValues;
use crate::exec::vector::{ABSENT, VectorRow, VectorRows};
use crate::function::FunctionKind as K;

/// Evaluates such a function; floats are ignored.
pub(in super::super) fn evaluate(kind: K, input: &VectorRows) -> VectorRows {
    let read: fn(&FloatHistogram) -> f64 = match kind {
        K::HistogramCount => |histogram| histogram.count,
        K::HistogramSum => |histogram| histogram.sum,
        K::HistogramStddev => native::deviation,
        K::HistogramStdvar => native::variance,
        _ => |histogram| histogram.sum / histogram.count,
    };
    let mut vector = VectorRows::new(input.steps);
    for (series, row) in input.series.iter().zip(&input.rows) {
        let Some(cells) = &row.cells else { continue };
        let values = cells.as_slice().iter().map(|cell| cell.as_deref().map_or(ABSENT, read));
        vector.push(
            series.clone(),
            VectorRow::from_floats(StepValues::from_values(cells.steps().start, values)),
        );
    }
    vector
}
