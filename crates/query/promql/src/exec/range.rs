//! Functions of range vectors: a window of samples at each step.
//!
//! A series is read once into a buffer; the windows of all steps are slices of it. Windows are open at their start and
//! closed at their end, and hold no staleness markers. Those of `anchored` and `smoothed` ranges also hold the samples
//! next to the borders. Over downsampled data they are whole intervals (`intervals`, `estimates`).

mod counter;
mod cursor;
mod deltas;
mod estimates;
pub(super) mod extended;
mod histogram;
mod integral;
mod intervals;
mod mixed;
mod over_time;
mod pace;
mod regression;
mod rolling;
mod samples;
mod series_index;
mod start_time;
pub(super) mod summary;
mod transitions;

use model::{LabelSet, TimestampMs};
use parking_lot::Mutex;
use storage::Samples;

use self::cursor::WindowCursor;
use self::intervals::{CoveredIntervals, IntervalWindows};
use self::pace::BudgetCheck;
use self::samples::{HistogramSeries, HistogramsSeen, row_histograms};
pub(super) use self::samples::{split, without_hint};
use self::series_index::{SeriesIndex, WindowIndex};
use super::blocks::{SERIES_BLOCK, in_blocks};
use super::meter::Meter;
use super::quantile;
use super::rows::vector_of_rows;
use super::selector::SeriesScan;
use super::step_values::{StepValues, hull};
use super::vector::{SeriesMeta, VectorRow, VectorRows};
use crate::ast::PositionRange;
use crate::error::QueryError;
use crate::function::FunctionKind;
use crate::plan::{StepGrid, TimeReference};

/// The samples of one step: floats, histograms or both, but at least one.
pub(super) struct RangeWindow<'a> {
    /// The times of the floats: milliseconds, ascending.
    pub(super) times: &'a [TimestampMs],
    pub(super) values: &'a [f64],
    /// What is known of the floats without a look at each.
    index: WindowIndex<'a>,
    /// The start timestamp of each sample, 0 if unknown; empty when all are unknown or not used.
    pub(super) starts: &'a [TimestampMs],
    /// How many hidden samples each float stands for besides itself; empty when there are none.
    pub(super) hidden: &'a [u32],
    /// The histograms, whose times differ from those of the floats.
    pub(super) histograms: HistogramsSeen<'a>,
    /// The start of the window, which does not belong to it.
    pub(super) start_ms: TimestampMs,
    /// The end of the window, which belongs to it.
    pub(super) end_ms: TimestampMs,
    /// How far before the start a sample may stand in for it.
    pub(super) before_ms: i64,
    /// The intervals that stand in for the window, where the series is downsampled.
    pub(super) intervals: Option<CoveredIntervals>,
    /// The factor from the change between its samples to its own, where that does not follow from their times.
    known_growth: Option<f64>,
    /// The step's time; differs from `end_ms` by offset and `@`.
    pub(super) step_time: TimestampMs,
    /// The scalar arguments at this step, in order.
    pub(super) params: [f64; 2],
}

/// A function of windows that hold floats only.
type WindowFn = fn(&RangeWindow<'_>) -> Option<f64>;

/// A range vector, as a function reads it.
pub(super) struct RangeVector<'a> {
    pub(super) samples: RangeSamples<'a>,
    /// How the windows follow from the steps.
    pub(super) reference: TimeReference,
    /// Its position in the query.
    pub(super) span: PositionRange,
}

/// Where the samples of a range vector come from.
pub(super) enum RangeSamples<'a> {
    Stored(SeriesScan<'a>),
    /// A subquery's result and its grid.
    Computed(VectorRows, StepGrid),
    /// What the function needs of a subquery that was evaluated in slices.
    Folded(Vec<(LabelSet, Samples)>),
}

/// What is read of a series besides its floats.
struct ReadSeries {
    histograms: HistogramSeries,
    /// The windows, where the series is downsampled.
    intervals: Option<IntervalWindows>,
    /// All samples of a total of deltas, for a function that adds those up.
    deltas: Option<Samples>,
}

/// A scalar argument at each step, and its position in the query.
pub(super) type ScalarArgument = (PositionRange, Vec<f64>);

/// A call of a function with a range vector.
pub(super) struct RangeCall<'a> {
    pub(super) kind: FunctionKind,
    pub(super) grid: StepGrid,
    compute: WindowFn,
    range: RangeVector<'a>,
    scalars: Vec<ScalarArgument>,
    meter: &'a Meter<'a>,
}

impl<'a> RangeCall<'a> {
    pub(super) fn new(
        kind: FunctionKind,
        range: RangeVector<'a>,
        mut scalars: Vec<ScalarArgument>,
        grid: StepGrid,
        meter: &'a Meter<'a>,
    ) -> Result<Self, QueryError> {
        if kind == FunctionKind::Integral && scalars.is_empty() {
            scalars.push((PositionRange::default(), vec![integral::TRAPEZOIDS; grid.steps]));
        }
        let compute = match range.reference.mode.and_then(|mode| extended::function(kind, mode)) {
            Some(compute) => compute,
            None => window_fn(kind)?,
        };
        Ok(Self { kind, grid, compute, range, scalars, meter })
    }

    /// Returns the scan of the series, unless a subquery has computed them.
    pub(super) fn scan(&self) -> Option<&SeriesScan<'a>> {
        match &self.range.samples {
            RangeSamples::Stored(scan) => Some(scan),
            RangeSamples::Computed(..) | RangeSamples::Folded(_) => None,
        }
    }

    /// Returns the scan of the function's results, if it was evaluated in slices.
    fn results(&self) -> Option<&SeriesScan<'a>> {
        self.scan().filter(|scan| scan.plan.has_results)
    }

    /// Evaluates the function for all series. Metric names stay.
    pub(super) fn table(&self) -> Result<VectorRows, QueryError> {
        let samples = &self.range.samples;
        let vector = vector_of_rows(
            samples.len(),
            self.grid.steps,
            self.meter,
            |index| samples.meta(index),
            |index, buffer| self.row(index, buffer),
        )?;
        let floats = vector.series.iter().zip(&vector.rows).filter(|(_, row)| !row.floats.is_empty());
        self.annotate(floats.map(|(series, _)| series.labels.metric_name()));
        Ok(vector)
    }

    /// Returns the row of a series.
    pub(super) fn row(&self, index: usize, buffer: &mut Samples) -> Result<VectorRow, QueryError> {
        if let Some(scan) = self.results() {
            return scan.result_row(&scan.series[index], &self.grid, buffer);
        }
        let ReadSeries { histograms, intervals, deltas } = self.read(index, buffer)?;
        let mut row = self.evaluate_series(index, buffer, histograms, intervals)?;
        // Intervals hold the whole change of their time already.
        if let Some(all) = deltas.filter(|_| intervals.is_none()) {
            self.add_up_deltas(self.range.samples.metric_name(index), all, &mut row)?;
        }
        Ok(row)
    }

    /// Returns the row of a series whose floats are in `buffer`.
    fn evaluate_series(
        &self,
        index: usize,
        buffer: &Samples,
        histograms: HistogramSeries,
        intervals: Option<IntervalWindows>,
    ) -> Result<VectorRow, QueryError> {
        self.check_factors(buffer, &histograms)?;
        if !histograms.is_empty() || intervals.is_some() && estimates::is_estimated(self.kind) {
            let mut row = VectorRow::default();
            self.fill_mixed(self.range.samples.metric_name(index), buffer, histograms, intervals, &mut row)?;
            return Ok(row);
        }
        // Most queries ask for a rate or an increase: each gets a loop of its own, into which it is inlined.
        let floats = if self.kind == FunctionKind::Rate && self.range.reference.mode.is_none() {
            self.floats(buffer, intervals, |window, _| counter::rate(window))?
        } else if self.kind == FunctionKind::Increase && self.range.reference.mode.is_none() {
            self.floats(buffer, intervals, |window, _| counter::increase(window))?
        } else if self.can_roll(&buffer.floats) {
            self.roll(buffer, intervals)?
        } else if self.kind == FunctionKind::SumOverTime && self.range.reference.mode.is_none() {
            let mut sums = over_time::GrowingSum::default();
            self.floats(buffer, intervals, |window, _| Some(sums.advance(window)))?
        } else {
            self.floats(buffer, intervals, |window, _| (self.compute)(window))?
        };
        if matches!(self.kind, FunctionKind::Rate | FunctionKind::Increase)
            && self.has_overlap(&buffer.timestamps, &buffer.start_timestamps)
        {
            self.warn_of_overlap(self.range.samples.metric_name(index));
        }
        Ok(VectorRow::from_floats(floats))
    }

    /// Reads all samples of a series, without staleness markers, and puts the floats into `out`.
    fn read(&self, index: usize, out: &mut Samples) -> Result<ReadSeries, QueryError> {
        let computed = |histograms| Ok(ReadSeries { histograms, intervals: None, deltas: None });
        match &self.range.samples {
            RangeSamples::Stored(scan) => {
                let deltas = scan.read(&scan.series[index], out)?;
                let deltas = deltas.and_then(|deltas| self.take_deltas(deltas, out));
                if scan.reference.coarse.is_some() && counts_gaps(self.kind) {
                    // Intervals hide resets, which are not samples.
                    out.hidden.clear();
                }
                let intervals =
                    IntervalWindows::for_series(self.kind, &scan.reference, &self.grid, &out.timestamps);
                Ok(ReadSeries { histograms: split(out), intervals, deltas })
            }
            RangeSamples::Computed(vector, grid) => {
                out.clear();
                let row = &vector.rows[index];
                row.floats.iter().for_each(|(step, value)| out.push(grid.time(step), *value));
                computed(row_histograms(row, grid))
            }
            RangeSamples::Folded(series) => {
                let (_, samples) = &series[index];
                out.clear();
                out.extend_from(samples, 0..samples.len());
                computed(split(out))
            }
        }
    }

    /// Returns the steps whose windows may hold one of a series' floats or histograms, given their times.
    fn steps_near(&self, floats: &[TimestampMs], histograms: &[TimestampMs]) -> std::ops::Range<usize> {
        let reference = self.scan().map_or(&self.range.reference, |scan| &scan.reference);
        hull(reference.steps_near(floats, &self.grid), reference.steps_near(histograms, &self.grid))
    }

    /// Returns the results for a series without histograms. `compute` gets each window, and the positions of its samples.
    fn floats(
        &self,
        samples: &Samples,
        intervals: Option<IntervalWindows>,
        mut compute: impl FnMut(&RangeWindow<'_>, std::ops::Range<usize>) -> Option<f64>,
    ) -> Result<StepValues<f64>, QueryError> {
        let reference = &self.range.reference;
        let mut pace = BudgetCheck::new(self.meter);
        let mut cursor = WindowCursor::new(&samples.timestamps, reference);
        let series_index = SeriesIndex::new(self.kind, samples);
        let _memory = series_index.reserve(self.meter)?;
        let near = self.steps_near(&samples.timestamps, &[]);
        let mut floats = StepValues::new(near.clone());
        for (step, result) in near.zip(floats.as_mut_slice()) {
            let step_time = self.grid.time(step);
            let found = cursor.advance_over(intervals.as_ref(), reference.window_end(step_time));
            let Some((seen, intervals)) = found else { continue };
            if !pace.goes_on(seen.len(), 0) {
                break;
            }
            let index = series_index.part(&seen);
            let window = window_of(samples, seen.clone(), reference, step_time);
            if let Some(value) =
                compute(&RangeWindow { index, intervals, params: self.params(step), ..window }, seen)
            {
                *result = value;
            }
        }
        pace.end().map(|()| floats)
    }

    /// Returns the scalar arguments at a step.
    fn params(&self, step: usize) -> [f64; 2] {
        [0, 1].map(|index| self.scalars.get(index).map_or(0.0, |(_, values)| values[step]))
    }

    fn has_overlap(&self, times: &[TimestampMs], starts: &[TimestampMs]) -> bool {
        start_time::overlap_within(times, starts, &self.range.reference, &self.grid)
    }

    fn warn_of_overlap(&self, metric: &str) {
        let name = model::labels::quote(metric);
        let text = "sample has start time that overlaps with previous sample timestamp for metric";
        self.meter.warn(self.range.span, format!("{text} {name}"));
    }

    /// Refuses factors of smoothing that are not between 0 and 1, where there is something to smooth.
    fn check_factors(&self, samples: &Samples, histograms: &HistogramSeries) -> Result<(), QueryError> {
        if self.kind != FunctionKind::DoubleExponentialSmoothing {
            return Ok(());
        }
        let mut problem = None;
        self.each_window(samples, histograms, None, |_, window| {
            problem = problem.take().or_else(|| regression::invalid_factor(&window.params));
        });
        problem.map_or(Ok(()), |problem| Err(QueryError::Execution(problem)))
    }

    /// Adds the annotations of a call, given the metric names of the series that have a float for a result.
    pub(super) fn annotate<'n>(&self, names: impl Iterator<Item = &'n str>) {
        let mut names = names.peekable();
        if names.peek().is_none() {
            return;
        }
        match self.kind {
            FunctionKind::QuantileOverTime => {
                let (span, values) = &self.scalars[0];
                quantile::warn_of_unusual(values, *span, self.meter);
            }
            FunctionKind::Integral => {
                let (span, rules) = &self.scalars[0];
                for rule in rules.iter().filter(|rule| !integral::is_rule(**rule)) {
                    self.meter.warn(*span, integral::warning(*rule));
                }
            }
            FunctionKind::Rate | FunctionKind::Increase => {
                let mut last = None;
                for name in names {
                    if last != Some(name) && !counter::is_counter_name(name) {
                        let name = model::labels::quote(name);
                        let hint =
                            "metric might not be a counter, name does not end in _total/_sum/_count/_bucket:";
                        self.meter.info(self.range.span, format!("{hint} {name}"));
                    }
                    last = Some(name);
                }
            }
            _ => {}
        }
    }

    /// Marks the steps whose windows hold a sample of any series.
    pub(super) fn presence(&self) -> Result<Vec<bool>, QueryError> {
        let steps = self.grid.steps;
        let present = Mutex::new(vec![false; steps]);
        in_blocks(self.range.samples.len(), SERIES_BLOCK, self.meter, |block| {
            let mut room = self.meter.block_memory();
            room.grow(steps as u64)?;
            let mut seen = vec![false; steps];
            let mut buffer = Samples::default();
            for index in block {
                if self.results().is_some() {
                    self.row(index, &mut buffer)?.sampled_steps().for_each(|step| seen[step] = true);
                    continue;
                }
                let ReadSeries { histograms, intervals, .. } = self.read(index, &mut buffer)?;
                self.each_window(&buffer, &histograms, intervals, |step, _| seen[step] = true);
            }
            present.lock().iter_mut().zip(seen).for_each(|(present, seen)| *present |= seen);
            Ok(())
        })?;
        Ok(present.into_inner())
    }

    /// Calls `visit` with each step whose window holds a sample.
    fn each_window(
        &self,
        samples: &Samples,
        histograms: &HistogramSeries,
        intervals: Option<IntervalWindows>,
        mut visit: impl FnMut(usize, &RangeWindow<'_>),
    ) {
        let reference = &self.range.reference;
        let mut cursor = WindowCursor::new(&samples.timestamps, reference);
        let mut histogram_cursor = WindowCursor::new(&histograms.times, reference);
        let series_index = SeriesIndex::new(self.kind, samples);
        for step in self.steps_near(&samples.timestamps, &histograms.times) {
            let step_time = self.grid.time(step);
            let end_ms = reference.window_end(step_time);
            let (seen, of_floats) = cursor.advance_over(intervals.as_ref(), end_ms).unzip();
            let (histograms_seen, of_histograms) =
                histogram_cursor.advance_over(intervals.as_ref(), end_ms).unzip();
            if seen.is_none() && histograms_seen.is_none() {
                continue;
            }
            let seen = seen.unwrap_or_default();
            let window = RangeWindow {
                index: series_index.part(&seen),
                intervals: of_floats.or(of_histograms).flatten(),
                histograms: histograms.seen(histograms_seen.unwrap_or_default()),
                params: self.params(step),
                ..window_of(samples, seen, reference, step_time)
            };
            visit(step, &window);
        }
    }
}

impl RangeSamples<'_> {
    fn len(&self) -> usize {
        match self {
            Self::Stored(scan) => scan.series.len(),
            Self::Computed(vector, _) => vector.series.len(),
            Self::Folded(series) => series.len(),
        }
    }

    fn meta(&self, index: usize) -> SeriesMeta {
        match self {
            Self::Stored(scan) => SeriesMeta::new(scan.series[index].labels.clone()),
            Self::Computed(vector, _) => vector.series[index].clone(),
            Self::Folded(series) => SeriesMeta::new(series[index].0.clone()),
        }
    }

    fn metric_name(&self, index: usize) -> &str {
        match self {
            Self::Stored(scan) => scan.series[index].labels.metric_name(),
            Self::Computed(vector, _) => vector.series[index].labels.metric_name(),
            Self::Folded(series) => series[index].0.metric_name(),
        }
    }
}

/// Returns a window of floats, for a function without further arguments.
#[inline(always)]
fn window_of<'a>(
    samples: &'a Samples,
    seen: std::ops::Range<usize>,
    reference: &TimeReference,
    step_time: TimestampMs,
) -> RangeWindow<'a> {
    let end_ms = reference.window_end(step_time);
    RangeWindow {
        times: &samples.timestamps[seen.clone()],
        values: &samples.floats[seen.clone()],
        index: WindowIndex::default(),
        starts: samples.start_timestamps.get(seen.clone()).unwrap_or_default(),
        hidden: samples.hidden.get(seen).unwrap_or_default(),
        histograms: HistogramsSeen::default(),
        start_ms: end_ms.saturating_sub(reference.range_ms),
        end_ms,
        before_ms: reference.before_ms,
        intervals: None,
        known_growth: None,
        step_time,
        params: [0.0; 2],
    }
}

/// Returns whether a function extrapolates by the mean time between samples.
fn counts_gaps(kind: FunctionKind) -> bool {
    matches!(kind, FunctionKind::Rate | FunctionKind::Increase | FunctionKind::Delta)
}

fn window_fn(kind: FunctionKind) -> Result<WindowFn, QueryError> {
    use FunctionKind as K;
    Ok(match kind {
        K::Rate => counter::rate,
        K::Increase => counter::increase,
        K::Delta => counter::delta,
        K::Irate => counter::irate,
        K::Idelta => counter::idelta,
        K::Resets => counter::resets,
        K::Changes => counter::changes,
        K::Deriv => regression::deriv,
        K::PredictLinear => regression::predict_linear,
        K::DoubleExponentialSmoothing => regression::double_exponential_smoothing,
        K::AvgOverTime => over_time::avg,
        K::SumOverTime => over_time::sum,
        K::MinOverTime => over_time::min,
        K::MaxOverTime => over_time::max,
        K::CountOverTime => over_time::count,
        K::LastOverTime => over_time::last,
        K::FirstOverTime => over_time::first,
        K::PresentOverTime | K::AbsentOverTime => |_| Some(1.0),
        K::StdvarOverTime => over_time::stdvar,
        K::StddevOverTime => over_time::stddev,
        K::QuantileOverTime => over_time::quantile,
        K::Integral => integral::integral,
        K::MadOverTime => over_time::mad,
        K::TsOfMinOverTime => over_time::ts_of_min,
        K::TsOfMaxOverTime => over_time::ts_of_max,
        K::TsOfFirstOverTime => over_time::ts_of_first,
        K::TsOfLastOverTime => over_time::ts_of_last,
        other => return Err(QueryError::Internal(format!("{other:?} is not a function of range vectors"))),
    })
}
