//! Gathers rows in columns until they make a record batch.

use std::sync::Arc;

use arrow_array::builder::{Float64Builder, Int64Builder};
use arrow_array::{ArrayRef, Float64Array, RecordBatch, TimestampMillisecondArray};
use arrow_buffer::NullBufferBuilder;
use arrow_schema::{Field, Schema};
use model::{FloatHistogram, LabelSet, TimestampMs};

use crate::error::TableError;
use crate::histograms::HistogramColumn;
use crate::labels::{SeriesRun, json_columns, named_columns};
use crate::layout::{LabelLayout, TableLayout};

/// A batch ends with the row that brings it to this size: about 65,000 floats with four labels.
pub const BATCH_BYTES: usize = 2 << 20;

/// A raw sample, or an interval of downsampled data.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct TableRow {
    /// The time of the sample, or that of the interval's point.
    pub time_ms: TimestampMs,
    /// The float; of an interval, the last one.
    pub value: Option<f64>,
    /// The native histogram; of an interval, the last one.
    pub histogram: Option<Arc<FloatHistogram>>,
    /// `None` for a raw sample.
    pub interval: Option<IntervalTotals>,
}

/// The totals of the samples in an interval. An interval of histograms has only a count.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct IntervalTotals {
    /// The length of the interval.
    pub resolution_ms: i64,
    /// The number of samples.
    pub count: i64,
    /// The sum of the floats.
    pub sum: Option<f64>,
    /// The least of the floats.
    pub min: Option<f64>,
    /// The greatest of the floats.
    pub max: Option<f64>,
}

pub(crate) type Column = (Field, ArrayRef);

/// The rows of the next batch.
pub(crate) struct BatchBuilder {
    labels: LabelLayout,
    row_bytes: usize,
    bytes: usize,
    runs: Vec<SeriesRun>,
    times: Vec<i64>,
    values: Vec<f64>,
    value_nulls: NullBufferBuilder,
    histograms: Option<HistogramColumn>,
    intervals: Option<IntervalColumns>,
}

#[derive(Default)]
struct IntervalColumns {
    resolutions: Int64Builder,
    counts: Int64Builder,
    sums: Float64Builder,
    minima: Float64Builder,
    maxima: Float64Builder,
}

impl BatchBuilder {
    pub(crate) fn new(layout: TableLayout) -> Self {
        let histograms = match layout.labels {
            LabelLayout::Json => HistogramColumn::json,
            LabelLayout::Columns(_) => HistogramColumn::structs,
        };
        Self {
            row_bytes: layout.row_bytes(),
            labels: layout.labels,
            bytes: 0,
            runs: Vec::new(),
            times: Vec::new(),
            values: Vec::new(),
            value_nulls: NullBufferBuilder::new(0),
            histograms: layout.has_histograms.then(histograms),
            intervals: layout.has_intervals.then(IntervalColumns::default),
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.times.is_empty()
    }

    /// Returns how many more floats fill the batch.
    pub(crate) fn rows_free(&self) -> usize {
        BATCH_BYTES.saturating_sub(self.bytes).div_ceil(self.row_bytes)
    }

    pub(crate) fn push(&mut self, labels: &LabelSet, row: &TableRow) -> Result<(), TableError> {
        if row.histogram.is_some() && self.histograms.is_none() {
            return Err(TableError::MissingColumn("histograms".to_owned()));
        }
        if row.interval.is_some() && self.intervals.is_none() {
            return Err(TableError::MissingColumn("downsampled data".to_owned()));
        }
        self.push_labels(labels, 1)?;
        self.times.push(row.time_ms.0);
        self.values.push(row.value.unwrap_or_default());
        self.value_nulls.append(row.value.is_some());
        if let Some(histograms) = &mut self.histograms {
            match &row.histogram {
                Some(histogram) => self.bytes += histograms.push(histogram),
                None => histograms.push_nulls(1),
            }
        }
        if let Some(intervals) = &mut self.intervals {
            intervals.push(row.interval);
        }
        Ok(())
    }

    pub(crate) fn push_floats(
        &mut self,
        labels: &LabelSet,
        points: &[(TimestampMs, f64)],
    ) -> Result<(), TableError> {
        self.push_labels(labels, points.len())?;
        for (time_ms, value) in points {
            self.times.push(time_ms.0);
            self.values.push(*value);
        }
        self.value_nulls.append_n_non_nulls(points.len());
        if let Some(histograms) = &mut self.histograms {
            histograms.push_nulls(points.len());
        }
        if let Some(intervals) = &mut self.intervals {
            points.iter().for_each(|_| intervals.push(None));
        }
        Ok(())
    }

    fn push_labels(&mut self, labels: &LabelSet, rows: usize) -> Result<(), TableError> {
        if let Some(run) = self.runs.last_mut().filter(|run| run.labels == *labels) {
            run.rows += rows;
        } else {
            self.check_labels(labels)?;
            self.runs.push(SeriesRun { labels: labels.clone(), rows });
            self.bytes += labels.as_bytes().len();
        }
        self.bytes += rows * self.row_bytes;
        Ok(())
    }

    fn check_labels(&self, labels: &LabelSet) -> Result<(), TableError> {
        let LabelLayout::Columns(names) = &self.labels else { return Ok(()) };
        for (name, _) in labels.iter() {
            if names.binary_search_by(|known| known.as_str().cmp(name)).is_err() {
                return Err(TableError::MissingColumn(format!("the label {name:?}")));
            }
        }
        Ok(())
    }

    /// Returns the rows, and starts again without any. All batches have the same schema, an empty one too.
    pub(crate) fn take(&mut self) -> RecordBatch {
        let values = Float64Array::new(std::mem::take(&mut self.values).into(), self.value_nulls.finish());
        let mut samples =
            vec![time_column(std::mem::take(&mut self.times)), column("value", Arc::new(values))];
        samples.extend(self.histograms.as_mut().map(|histograms| column("histogram", histograms.take())));
        samples.extend(self.intervals.iter_mut().flat_map(IntervalColumns::take));
        let runs = std::mem::take(&mut self.runs);
        self.bytes = 0;
        record_batch(match &self.labels {
            LabelLayout::Json => [json_columns(&runs), samples].concat(),
            // SQL ignores case and renames the later of two equal names, so a label `Value` must follow `value`.
            LabelLayout::Columns(names) => [samples, named_columns(names, &runs)].concat(),
        })
    }
}

impl IntervalColumns {
    fn push(&mut self, interval: Option<IntervalTotals>) {
        self.resolutions.append_value(interval.map_or(0, |interval| interval.resolution_ms));
        self.counts.append_option(interval.map(|interval| interval.count));
        self.sums.append_option(interval.and_then(|interval| interval.sum));
        self.minima.append_option(interval.and_then(|interval| interval.min));
        self.maxima.append_option(interval.and_then(|interval| interval.max));
    }

    fn take(&mut self) -> [Column; 5] {
        [
            column("resolution_ms", Arc::new(self.resolutions.finish())),
            column("count", Arc::new(self.counts.finish())),
            column("sum", Arc::new(self.sums.finish())),
            column("min", Arc::new(self.minima.finish())),
            column("max", Arc::new(self.maxima.finish())),
        ]
    }
}

pub(crate) fn column(name: &str, array: ArrayRef) -> Column {
    (Field::new(name, array.data_type().clone(), true), array)
}

pub(crate) fn time_column(times_ms: Vec<i64>) -> Column {
    column("time", Arc::new(TimestampMillisecondArray::from(times_ms).with_timezone("UTC")))
}

pub(crate) fn record_batch(columns: Vec<Column>) -> RecordBatch {
    let (fields, arrays): (Vec<Field>, Vec<ArrayRef>) = columns.into_iter().unzip();
    RecordBatch::try_new(Arc::new(Schema::new(fields)), arrays).expect("each row has a cell in each column")
}
