//! Evaluates functions over windows that hold histograms.

use std::ops::Range;
use std::sync::Arc;

use model::{FloatHistogram, TimestampMs};
use storage::Samples;

use super::intervals::IntervalWindows;
use super::over_time::total;
use super::pace::BudgetCheck;
use super::samples::{HistogramSeries, HistogramsSeen};
use super::transitions::{self, StartedSample};
use super::{RangeCall, RangeWindow, histogram};
use crate::error::QueryError;
use crate::exec::note::{EvalNote, EvalNotes};
use crate::exec::vector::VectorRow;
use crate::function::FunctionKind as K;

/// The result of a function of a window.
pub(super) enum WindowResult {
    Float(f64),
    Histogram(Arc<FloatHistogram>),
}

/// One of a window's samples.
#[derive(Clone, Copy)]
pub(super) enum WindowSample<'a> {
    Float(f64),
    Histogram(&'a Arc<FloatHistogram>),
}

impl WindowSample<'_> {
    fn sample(self) -> WindowResult {
        match self {
            Self::Float(value) => WindowResult::Float(value),
            Self::Histogram(histogram) => WindowResult::Histogram(Arc::clone(histogram)),
        }
    }
}

impl<'a> RangeWindow<'a> {
    /// Returns all samples with their start timestamps, in time order.
    pub(super) fn started(&self) -> Vec<StartedSample<'a>> {
        self.some_started(|len| 0..len)
    }

    /// Returns the first sample of each kind.
    fn first_started(&self) -> Vec<StartedSample<'a>> {
        self.some_started(|len| 0..len.min(1))
    }

    /// Returns the last two samples of each kind.
    fn last_started(&self) -> Vec<StartedSample<'a>> {
        self.some_started(|len| len.saturating_sub(2)..len)
    }

    /// Returns a range of the floats and of the histograms, given how many there are.
    fn some_started(&self, range: impl Fn(usize) -> Range<usize>) -> Vec<StartedSample<'a>> {
        let start =
            |starts: &[TimestampMs], index: usize| starts.get(index).copied().unwrap_or(TimestampMs::ZERO);
        let floats = range(self.values.len()).map(|index| StartedSample {
            time_ms: self.times[index],
            start_ms: start(self.starts, index),
            point: WindowSample::Float(self.values[index]),
        });
        let HistogramsSeen { times, values, starts, .. } = self.histograms;
        let histograms = range(values.len()).map(|index| StartedSample {
            time_ms: times[index],
            start_ms: start(starts, index),
            point: WindowSample::Histogram(&values[index]),
        });
        let mut points: Vec<_> = floats.chain(histograms).collect();
        points.sort_by_key(|point| point.time_ms);
        points
    }
}

impl RangeCall<'_> {
    /// Fills the row of a series that has histograms, or intervals over which the function is estimated.
    pub(super) fn fill_mixed(
        &self,
        metric: &str,
        floats: &Samples,
        mut histograms: HistogramSeries,
        intervals: Option<IntervalWindows>,
        row: &mut VectorRow,
    ) -> Result<(), QueryError> {
        let mut notes = EvalNotes::default();
        let mut pace = BudgetCheck::new(self.meter);
        if self.range.reference.mode.is_some() {
            self.fill_extended(floats, &histograms, row, &mut notes, &mut pace);
            self.meter.notes(self.range.span, notes, metric);
            return pace.end();
        }
        if matches!(self.kind, K::Rate | K::Increase) || self.kind == K::Irate && intervals.is_some() {
            histograms.find_resets();
        }
        self.each_window(floats, &histograms, intervals, |step, window| {
            if !pace.goes_on(window.values.len(), window.histograms.values.len()) {
                return;
            }
            let sample = match window.intervals {
                Some(covered) => self.estimate(window, covered, &mut notes),
                None => self.evaluate(window, &mut notes),
            };
            match sample {
                Some(WindowResult::Float(value)) => row.set(step, value),
                Some(WindowResult::Histogram(histogram)) => row.put(step, histogram),
                None => {}
            }
        });
        pace.end()?;
        let span = match self.kind {
            K::QuantileOverTime => self.scalars[0].0,
            _ => self.range.span,
        };
        self.meter.notes(span, notes, metric);
        if matches!(self.kind, K::Rate | K::Increase)
            && (self.has_overlap(&floats.timestamps, &floats.start_timestamps)
                || self.has_overlap(&histograms.times, &histograms.starts))
        {
            self.warn_of_overlap(metric);
        }
        Ok(())
    }

    /// Evaluates the function for the samples of a window as they are.
    pub(super) fn evaluate(&self, window: &RangeWindow<'_>, notes: &mut EvalNotes) -> Option<WindowResult> {
        if window.histograms.values.is_empty() {
            (self.compute)(window).map(WindowResult::Float)
        } else {
            self.sample(window, notes)
        }
    }

    /// Evaluates the function for a window that holds a histogram.
    fn sample(&self, window: &RangeWindow<'_>, notes: &mut EvalNotes) -> Option<WindowResult> {
        let seconds = |time_ms: TimestampMs| Some(WindowResult::Float(time_ms.seconds()));
        match self.kind {
            K::Rate | K::Increase | K::Delta => histogram::extrapolated(self.kind, window, notes),
            K::Irate | K::Idelta => match window.last_started().last_chunk()? {
                [
                    StartedSample { point: WindowSample::Float(_), .. },
                    StartedSample { point: WindowSample::Float(_), .. },
                ] => (self.compute)(window).map(WindowResult::Float),
                pair => histogram::instant(self.kind, pair, notes),
            },
            K::SumOverTime | K::AvgOverTime => histogram::accumulated(self.kind, window, notes),
            K::CountOverTime => {
                let count = window.values.len() + window.histograms.values.len();
                Some(WindowResult::Float(
                    count as f64 + total(window.hidden) + total(window.histograms.hidden),
                ))
            }
            K::Resets => {
                let hidden = |hidden: &[u32]| total(hidden.get(1..).unwrap_or_default());
                let hidden = hidden(window.hidden) + hidden(window.histograms.hidden);
                Some(WindowResult::Float(transitions::count(self.kind, &window.started()) + hidden))
            }
            K::Changes => Some(WindowResult::Float(transitions::count(self.kind, &window.started()))),
            K::PresentOverTime | K::AbsentOverTime => Some(WindowResult::Float(1.0)),
            K::FirstOverTime => window.first_started().first().map(|first| first.point.sample()),
            K::LastOverTime => window.last_started().last().map(|last| last.point.sample()),
            K::TsOfFirstOverTime => seconds(window.first_started().first()?.time_ms),
            K::TsOfLastOverTime => seconds(window.last_started().last()?.time_ms),
            _ if window.values.is_empty() => None,
            _ => {
                notes.add(EvalNote::IgnoredInWindow);
                (self.compute)(window).map(WindowResult::Float)
            }
        }
    }
}
