//! Functions that read one number off each native histogram.

use model::FloatHistogram;

use crate::exec::histogram::native;
use crate::exec::vector::{ABSENT, VectorRows};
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
    for (index, series) in input.series.iter().enumerate() {
        let Some(cells) = input.cells(index) else { continue };
        let values = cells.iter().map(|cell| cell.as_deref().map_or(ABSENT, read));
        vector.push(series.clone(), &values.collect::<Vec<f64>>());
    }
    vector
}
