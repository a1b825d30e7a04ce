//! Converts tables to query results.

use model::{LabelSet, TimestampMs};
use storage::Samples;

use super::range::split;
use super::vector::VectorRows;
use crate::plan::StepGrid;
use crate::value::{MatrixSeries, QueryValue, VectorSample};

/// Returns the size in bytes of a table's result.
pub(super) fn size_bytes(vector: &VectorRows) -> usize {
    let points = vector.samples() * size_of::<(TimestampMs, f64)>();
    points + vector.series.len() * size_of::<MatrixSeries>().max(size_of::<VectorSample>())
}

/// Returns the result of an instant query, in the table's order.
pub(super) fn vector(vector: VectorRows, time_ms: TimestampMs) -> QueryValue {
    let mut samples = Vec::with_capacity(vector.rows.len());
    for (series, row) in vector.series.into_iter().zip(vector.rows).filter(|(_, row)| row.has(0)) {
        let value = row.floats.get(0).copied().unwrap_or(0.0);
        samples.push(VectorSample {
            labels: series.labels,
            time_ms,
            value,
            histogram: row.histogram(0).cloned(),
        });
    }
    QueryValue::Vector(samples)
}

/// Returns the result of a range query, sorted by labels.
pub(super) fn matrix(vector: VectorRows, grid: StepGrid) -> QueryValue {
    let mut series = Vec::with_capacity(vector.rows.len());
    for (meta, row) in vector.series.into_iter().zip(vector.rows) {
        let mut points = Vec::with_capacity(row.floats.iter().count());
        points.extend(row.floats.iter().map(|(step, value)| (grid.time(step), *value)));
        let histograms =
            row.histograms().map(|(step, histogram)| (grid.time(step), histogram.clone())).collect();
        series.push(MatrixSeries { labels: meta.labels, points, histograms });
    }
    series.sort_by(|a, b| a.labels.cmp(&b.labels));
    QueryValue::Matrix(series)
}

/// Returns the result of a graph or a subquery from the series of its slices, which are sorted.
pub(crate) fn folded_matrix(folded: impl IntoIterator<Item = (LabelSet, Samples)>) -> QueryValue {
    let mut series = Vec::new();
    for (labels, mut samples) in folded {
        let histograms = split(&mut samples);
        series.push(MatrixSeries {
            labels,
            points: samples.timestamps.into_iter().zip(samples.floats).collect(),
            histograms: histograms.times.into_iter().zip(histograms.values).collect(),
        });
    }
    QueryValue::Matrix(series)
}

/// Returns the result of a range query over a scalar.
pub(super) fn scalar_matrix(values: &[f64], grid: StepGrid) -> QueryValue {
    let points = values.iter().enumerate().map(|(step, value)| (grid.time(step), *value)).collect();
    QueryValue::Matrix(vec![MatrixSeries { labels: LabelSet::empty(), points, histograms: Vec::new() }])
}
