//! Selectors: samples read series by series and put on the grid.

mod counts;
mod smoothed;

use std::ops::Range;
use std::sync::Arc;

use model::{DeltaMark, SampleValue, TimeRange, TimestampMs, is_stale};
use storage::{QuerySeries, Samples};

use super::blocks::{SERIES_BLOCK, in_blocks};
use super::measure::StepSamples;
use super::meter::Meter;
use super::range::{extended, split};
use super::rows::vector_of_rows;
use super::step_values::StepValues;
use super::vector::{SeriesMeta, VectorRow, VectorRows, histogram_samples};
use crate::ast::{PositionRange, RangeMode};
use crate::error::QueryError;
use crate::plan::{IntervalBorders, NodePlan, StepGrid, TimeReference};
use crate::value::MatrixSeries;

/// The size of a decoded float: its time and its value.
const SAMPLE_BYTES: u64 = 16;
/// Hardly any chunk fits into a shorter gap between two windows.
const GAP_MS_MIN: i64 = 30 * 60_000;

/// The part of a sample that a selector yields.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum SelectorOutput {
    /// The value of the sample.
    Value,
    /// Its time in seconds.
    Timestamp,
    /// Its start timestamp in seconds; 0 if unknown.
    StartTimestamp,
}

/// What the marks of a total of deltas say. The samples that are read have no marks, and no previous totals.
pub(super) struct DeltaSamples {
    pub(super) greatest_mark: DeltaMark,
    /// The samples as they are stored, if they have a [`DeltaMark::PreviousTotal`].
    pub(super) with_previous_totals: Option<Samples>,
}

/// Reads the series of a selector for the steps of its node.
pub(super) struct SeriesScan<'a> {
    pub(super) series: &'a [QuerySeries],
    pub(super) plan: &'a NodePlan,
    /// The plan's time reference, completed with the resolution of the selected series.
    pub(super) reference: TimeReference,
    /// The times that the windows cover.
    pub(super) range: TimeRange,
    /// The position of the selector in the query.
    pub(super) span: PositionRange,
    pub(super) use_start_timestamps: bool,
    /// Where the samples that each step looks at are counted, if they are.
    pub(super) step_samples: Option<&'a StepSamples>,
    pub(super) meter: &'a Meter<'a>,
}

impl SeriesScan<'_> {
    /// Returns the selector's output at each step.
    pub(super) fn vector(&self, output: SelectorOutput) -> Result<VectorRows, QueryError> {
        vector_of_rows(
            self.series.len(),
            self.plan.grid.steps,
            self.meter,
            |index| SeriesMeta::new(self.series[index].labels.clone()),
            |index, buffer| self.row(&self.series[index], output, buffer),
        )
    }

    /// Returns the selector's output for a series.
    pub(super) fn row(
        &self,
        series: &QuerySeries,
        output: SelectorOutput,
        buffer: &mut Samples,
    ) -> Result<VectorRow, QueryError> {
        self.read(series, buffer)?;
        let grid = &self.plan.grid;
        if self.reference.mode != Some(RangeMode::Smoothed) || output != SelectorOutput::Value {
            return Ok(instant_row(buffer, &self.reference, grid, output));
        }
        let mut row = VectorRow::default();
        let notes = smoothed::fill(buffer, &self.reference, grid, &mut row);
        self.meter.notes(self.span, notes, series.labels.metric_name());
        Ok(row)
    }

    /// Returns the times, in seconds, of the samples of an info series, which must be floats.
    pub(super) fn info_row(
        &self,
        series: &QuerySeries,
        buffer: &mut Samples,
    ) -> Result<VectorRow, QueryError> {
        self.read(series, buffer)?;
        let row = |output| instant_row(buffer, &self.reference, &self.plan.grid, output);
        if !buffer.histograms.is_empty() && row(SelectorOutput::Value).cells.is_some() {
            let labels = &series.labels;
            let message = format!("this should be an info metric, with float samples: {labels}");
            return Err(QueryError::Execution(message));
        }
        Ok(row(SelectorOutput::Timestamp))
    }

    /// Returns the row of a series that holds a function's results at the steps of a grid.
    pub(super) fn result_row(
        &self,
        series: &QuerySeries,
        grid: &StepGrid,
        buffer: &mut Samples,
    ) -> Result<VectorRow, QueryError> {
        buffer.clear();
        series.samples.read(TimeRange::ALL, buffer)?;
        let mut row = VectorRow::default();
        for (at, result_ms) in buffer.timestamps.iter().enumerate() {
            let step = grid.steps_while(|time_ms| time_ms < *result_ms);
            match buffer.value(at) {
                SampleValue::Float(value) => row.set(step, value),
                SampleValue::Histogram(histogram) => row.put(step, histogram),
            }
        }
        Ok(row)
    }

    /// Reads the samples of a series that the steps look at. Returns more of a total of deltas.
    pub(super) fn read(
        &self,
        series: &QuerySeries,
        out: &mut Samples,
    ) -> Result<Option<DeltaSamples>, QueryError> {
        // The newest whole interval of a step, and the one before it, may end before the step's window.
        let slack_ms = self.reference.coarse.map_or(0, |coarse| 2 * coarse.resolution_ms);
        self.read_within(
            series,
            TimeRange { start: self.range.start.saturating_sub(slack_ms), ..self.range },
            out,
        )
    }

    /// Returns whether the steps are so far apart that whole chunks may lie between their windows.
    fn skips_samples(&self) -> bool {
        let TimeReference { range_ms, mode, coarse, .. } = self.reference;
        // These look at the neighbours of a window's samples too.
        let needs_neighbours = mode.is_some() || coarse.is_some() || self.plan.counts_only;
        !needs_neighbours
            && self.plan.grid.steps > 1
            && self.plan.grid.step_ms.saturating_sub(range_ms) > GAP_MS_MIN
    }

    fn read_within(
        &self,
        series: &QuerySeries,
        range: TimeRange,
        out: &mut Samples,
    ) -> Result<Option<DeltaSamples>, QueryError> {
        out.clear();
        let more = series.samples.sample_count_max().saturating_sub(out.timestamps.capacity());
        if more > 0 {
            // There must be room for the decoded samples; the worker holds the buffer's bytes.
            self.meter.block_memory().grow(more as u64 * SAMPLE_BYTES)?;
        }
        if self.skips_samples() {
            let grid = &self.plan.grid;
            let is_needed =
                |times: TimeRange| !self.reference.steps_near(&[times.start, times.end], grid).is_empty();
            series.samples.read_needed(range, &is_needed, out)?;
        } else {
            series.samples.read(range, out)?;
        }
        let mut with_previous_totals = out.remove_previous_totals();
        if let Some(all) = &mut with_previous_totals {
            self.meter.block_memory().grow(all.size_bytes() as u64)?;
            if self.plan.counts_only {
                counts::without_buckets(all);
            }
        }
        let mark =
            out.take_delta_marks().or(with_previous_totals.as_ref().map(|_| DeltaMark::previous_total(0)));
        if !self.use_start_timestamps {
            out.start_timestamps.clear();
        }
        if self.plan.counts_only {
            counts::without_buckets(out);
        }
        if let Some(step_samples) = self.step_samples {
            step_samples.count(self.plan, out);
        }
        let histograms = out.histograms.iter().map(|(_, histogram)| histogram_samples(histogram));
        self.meter.count_read(out.len() + histograms.sum::<usize>())?;
        Ok(mark.map(|greatest_mark| DeltaSamples { greatest_mark, with_previous_totals }))
    }

    /// Returns the samples of a range selector that is the whole query, without staleness markers.
    pub(super) fn stored_range(&self) -> Result<Vec<MatrixSeries>, QueryError> {
        let parts = in_blocks(self.series.len(), SERIES_BLOCK, self.meter, |block| {
            let mut buffer = Samples::default();
            let mut kept = self.meter.block_memory();
            let mut part = Vec::new();
            for series in &self.series[block] {
                self.read_within(series, self.range, &mut buffer)?;
                let histograms = split(&mut buffer);
                if let Some(mode) = self.reference.mode.filter(|_| !histograms.times.is_empty()) {
                    let message = format!("{} modifier is not supported with histograms", mode.as_str());
                    return Err(QueryError::Execution(message));
                }
                let points = range_points(&buffer, &self.reference, &self.plan.grid);
                let histograms: Vec<_> = histograms.times.into_iter().zip(histograms.values).collect();
                let samples = histograms.iter().map(|(_, histogram)| histogram_samples(histogram));
                self.meter.hold(points.len() + samples.sum::<usize>())?;
                if !points.is_empty() || !histograms.is_empty() {
                    let one = MatrixSeries { labels: series.labels.clone(), points, histograms };
                    kept.grow(one.size_bytes())?;
                    part.push(one);
                }
            }
            self.meter.keep_block(kept);
            Ok(part)
        })?;
        Ok(parts.into_iter().flatten().collect())
    }
}

/// Returns the points of a range selector that is the whole query.
fn range_points(samples: &Samples, reference: &TimeReference, grid: &StepGrid) -> Vec<(TimestampMs, f64)> {
    match reference.mode {
        None => samples.timestamps.iter().copied().zip(samples.floats.iter().copied()).collect(),
        Some(mode) => extended::points(samples, reference, grid.start_ms, mode),
    }
}

/// Puts the newest sample of each step's window on the step, unless it is a staleness marker.
fn instant_row(
    samples: &Samples,
    reference: &TimeReference,
    grid: &StepGrid,
    what: SelectorOutput,
) -> VectorRow {
    if !samples.histograms.is_empty() {
        return mixed_row(samples, reference, grid, what);
    }
    let near = reference.steps_near(&samples.timestamps, grid);
    let mut floats = StepValues::new(near.clone());
    let values = floats.as_mut_slice();
    each_newest(samples, reference, grid, near.clone(), |step, newest| {
        let value = samples.floats[newest];
        if !is_stale(value) {
            values[step - near.start] = time_of(samples, newest, what).unwrap_or(value);
        }
    });
    VectorRow::from_floats(floats)
}

/// Puts the newest sample on each step, for a series that has histograms.
fn mixed_row(
    samples: &Samples,
    reference: &TimeReference,
    grid: &StepGrid,
    what: SelectorOutput,
) -> VectorRow {
    let mut row = VectorRow::default();
    let near = reference.steps_near(&samples.timestamps, grid);
    each_newest(samples, reference, grid, near, |step, newest| {
        let found = samples.histograms.binary_search_by_key(&(newest as u32), |(position, _)| *position);
        let histogram = found.ok().map(|index| &samples.histograms[index].1);
        let value = samples.floats[newest];
        if histogram.map_or_else(|| is_stale(value), |histogram| histogram.is_stale()) {
            return;
        }
        match (time_of(samples, newest, what), histogram) {
            (Some(time), _) => row.set(step, time),
            (None, Some(histogram)) => row.put(step, Arc::clone(histogram)),
            (None, None) => row.set(step, value),
        }
    });
    row
}

/// Returns a sample's timestamp or start timestamp, if the selector yields one of those.
fn time_of(samples: &Samples, index: usize, what: SelectorOutput) -> Option<f64> {
    let time_ms = match what {
        SelectorOutput::Value => return None,
        SelectorOutput::Timestamp => samples.timestamps[index],
        SelectorOutput::StartTimestamp => {
            samples.start_timestamps.get(index).copied().unwrap_or(TimestampMs::ZERO)
        }
    };
    Some(time_ms.seconds())
}

/// Calls `visit` with each of some steps whose window has a sample, and the index of the newest one.
fn each_newest(
    samples: &Samples,
    reference: &TimeReference,
    grid: &StepGrid,
    steps: Range<usize>,
    mut visit: impl FnMut(usize, usize),
) {
    let borders = IntervalBorders::from_times(reference.coarse, &samples.timestamps);
    let mut next = 0;
    for step in steps {
        let end = reference.window_end(grid.time(step));
        while next < samples.timestamps.len() && samples.timestamps[next] <= end {
            next += 1;
        }
        let Some(newest) = next.checked_sub(1) else {
            continue;
        };
        let time_ms = samples.timestamps[newest];
        // Within an interval, the state at its start is the newest that is known.
        let was_newest_at_border = |borders: IntervalBorders| {
            let border_ms = borders.at_or_before(end.saturating_add(1));
            border_ms.saturating_sub(reference.range_ms) < time_ms && time_ms <= border_ms && border_ms < end
        };
        if time_ms > end.saturating_sub(reference.range_ms) || borders.is_some_and(was_newest_at_border) {
            visit(step, newest);
        }
    }
}
