//! A series' samples for windows: staleness markers gone, floats and histograms apart.

use std::ops::Range;
use std::sync::Arc;

use model::histogram::CounterResetHint;
use model::{FloatHistogram, TimestampMs, is_stale};
use storage::Samples;

use super::start_time;
use crate::exec::vector::VectorRow;
use crate::plan::StepGrid;

/// The native histograms of a series, in time order.
#[derive(Debug, Default)]
pub(in super::super) struct HistogramSeries {
    pub(in super::super) times: Vec<TimestampMs>,
    pub(in super::super) values: Vec<Arc<FloatHistogram>>,
    /// The start timestamp of each, 0 if unknown; empty when all are unknown.
    pub(super) starts: Vec<TimestampMs>,
    /// How many hidden samples each stands for besides itself; empty when there are none.
    hidden: Vec<u32>,
    /// Whether each follows a counter reset after the one before it; empty when not computed.
    resets: Vec<bool>,
}

/// The histograms in one window.
#[derive(Clone, Copy, Debug, Default)]
pub(in super::super) struct HistogramsSeen<'a> {
    pub(in super::super) times: &'a [TimestampMs],
    pub(in super::super) values: &'a [Arc<FloatHistogram>],
    pub(in super::super) starts: &'a [TimestampMs],
    /// How many hidden samples each stands for besides itself; empty when there are none.
    pub(in super::super) hidden: &'a [u32],
    /// Whether each follows a counter reset after the one before it, seen or not; empty when not computed.
    pub(in super::super) resets: &'a [bool],
}

impl HistogramsSeen<'_> {
    pub(super) fn part(self, range: Range<usize>) -> Self {
        Self {
            times: &self.times[range.clone()],
            values: &self.values[range.clone()],
            starts: self.starts.get(range.clone()).unwrap_or_default(),
            hidden: self.hidden.get(range.clone()).unwrap_or_default(),
            resets: self.resets.get(range).unwrap_or_default(),
        }
    }
}

impl HistogramSeries {
    pub(super) fn is_empty(&self) -> bool {
        self.times.is_empty()
    }

    pub(super) fn seen(&self, range: Range<usize>) -> HistogramsSeen<'_> {
        let Self { times, values, starts, hidden, resets } = self;
        HistogramsSeen { times, values, starts, hidden, resets }.part(range)
    }

    /// Looks for counter resets between neighbours, once for all windows.
    pub(super) fn find_resets(&mut self) {
        let is_reset = |index: usize| {
            index > 0
                && (start_time::is_reset(&self.times, &self.starts, index)
                    || self.values[index].detect_reset(&self.values[index - 1]))
        };
        self.resets = (0..self.times.len()).map(is_reset).collect();
    }
}

/// Removes staleness markers and takes the histograms out; `samples` keeps the floats.
pub(in super::super) fn split(samples: &mut Samples) -> HistogramSeries {
    let found = std::mem::take(&mut samples.histograms);
    let mut histograms = HistogramSeries::default();
    // Most series have no marker, or one at their end, and the samples before it stay where they are.
    let first_histogram = found.first().map_or(samples.floats.len(), |(position, _)| *position as usize);
    let in_place = before_first_nan(&samples.floats[..first_histogram]);
    let mut kept = in_place;
    let mut found = found.into_iter().peekable();
    for index in in_place..samples.floats.len() {
        let time_ms = samples.timestamps[index];
        let start_ms = samples.start_timestamps.get(index).copied();
        let hidden = samples.hidden.get(index).copied();
        if let Some((_, histogram)) = found.next_if(|(position, _)| *position as usize == index) {
            if !histogram.is_stale() {
                histograms.times.push(time_ms);
                histograms.values.push(histogram);
                histograms.starts.extend(start_ms);
                histograms.hidden.extend(hidden);
            }
        } else if !is_stale(samples.floats[index]) {
            samples.timestamps[kept] = time_ms;
            samples.floats[kept] = samples.floats[index];
            if let Some(start_ms) = start_ms {
                samples.start_timestamps[kept] = start_ms;
            }
            if let Some(hidden) = hidden {
                samples.hidden[kept] = hidden;
            }
            kept += 1;
        }
    }
    samples.timestamps.truncate(kept);
    samples.floats.truncate(kept);
    samples.start_timestamps.truncate(kept);
    samples.hidden.truncate(kept);
    histograms
}

/// Returns how many values precede the first NaN, which a staleness marker is.
fn before_first_nan(values: &[f64]) -> usize {
    // No early exit within a block, so that several are compared at a time.
    let has_none = |block: &&[f64; 32]| !block.iter().fold(false, |any, value| any | value.is_nan());
    let skipped = values.as_chunks().0.iter().take_while(has_none).map(|block| block.len()).sum();
    skipped + values[skipped..].iter().take_while(|value| !value.is_nan()).count()
}

/// Returns the histograms of a subquery's row. Steps may skip samples, so the reset hints between neighbours no
/// longer hold.
pub(super) fn row_histograms(row: &VectorRow, grid: &StepGrid) -> HistogramSeries {
    HistogramSeries {
        times: row.histograms().map(|(step, _)| grid.time(step)).collect(),
        values: row.histograms().map(|(_, histogram)| without_hint(histogram)).collect(),
        ..HistogramSeries::default()
    }
}

pub(in super::super) fn without_hint(histogram: &Arc<FloatHistogram>) -> Arc<FloatHistogram> {
    if matches!(histogram.reset_hint, CounterResetHint::Reset | CounterResetHint::NotReset) {
        let mut histogram = FloatHistogram::clone(histogram);
        histogram.reset_hint = CounterResetHint::Unknown;
        return Arc::new(histogram);
    }
    Arc::clone(histogram)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn histogram(sum: f64) -> Arc<FloatHistogram> {
        Arc::new(FloatHistogram { sum, ..FloatHistogram::default() })
    }

    #[test]
    fn markers_of_both_kinds_go_and_times_stay() {
        let mut samples = Samples::default();
        samples.push(TimestampMs(1), 1.0);
        samples.push_histogram(TimestampMs(2), histogram(2.0));
        samples.push(TimestampMs(3), model::stale_nan());
        samples.push_histogram(TimestampMs(4), histogram(model::stale_nan()));
        samples.push(TimestampMs(5), 5.0);
        samples.start_last(TimestampMs(3));
        samples.push_histogram(TimestampMs(6), histogram(6.0));
        let histograms = split(&mut samples);
        assert_eq!((samples.timestamps, samples.floats), ([1, 5].map(TimestampMs).to_vec(), vec![1.0, 5.0]));
        assert_eq!(samples.start_timestamps, [0, 3].map(TimestampMs));
        let sums: Vec<f64> = histograms.values.iter().map(|histogram| histogram.sum).collect();
        assert_eq!(
            (histograms.times, sums, histograms.starts),
            ([2, 6].map(TimestampMs).to_vec(), vec![2.0, 6.0], [0, 0].map(TimestampMs).to_vec())
        );
    }

    #[test]
    fn a_marker_goes_wherever_it_is_and_another_nan_stays() {
        for (marker, nan) in (0..70).flat_map(|marker| [0, 31, 32, 69].map(|nan| (marker, nan))) {
            let mut samples = Samples::default();
            for index in 0..70 {
                let value = if index == nan { f64::NAN } else { 1.0 };
                samples.push(TimestampMs(index), if index == marker { model::stale_nan() } else { value });
            }
            assert!(split(&mut samples).is_empty());
            let expected: Vec<_> = (0..70).filter(|index| *index != marker).map(TimestampMs).collect();
            assert_eq!(samples.timestamps, expected);
            assert_eq!(
                samples.floats.iter().filter(|value| value.is_nan()).count(),
                usize::from(marker != nan)
            );
        }
    }

    #[test]
    fn a_subquery_forgets_resets_but_not_gauges() {
        let mut row = VectorRow::default();
        for (step, reset_hint) in [(0, CounterResetHint::Reset), (2, CounterResetHint::Gauge)] {
            row.put(step, Arc::new(FloatHistogram { reset_hint, ..FloatHistogram::default() }));
        }
        let histograms = row_histograms(&row, &StepGrid { start_ms: TimestampMs(10), step_ms: 5, steps: 3 });
        let hints: Vec<_> = histograms.values.iter().map(|histogram| histogram.reset_hint).collect();
        assert_eq!(histograms.times, [10, 20].map(TimestampMs));
        assert_eq!(hints, [CounterResetHint::Unknown, CounterResetHint::Gauge]);
    }
}
