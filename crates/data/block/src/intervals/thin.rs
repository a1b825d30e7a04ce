//! Thins the samples of a series to the last one of each interval, and the points that a counter needs between two of
//! those.
//!
//! Between two points that are left the counter was not reset, or it was reset once and the later one is below: so the
//! sum of increases is the same as over all samples.

use model::{SampleValue, TimestampMs};
use storage::DownsampledSpan;

use super::{IntervalColumns, interval_end};

#[derive(Clone, Debug)]
struct TimedValue {
    time_ms: TimestampMs,
    value: SampleValue,
}

/// The two points that are kept for an interval's resets.
#[derive(Debug)]
struct CounterReset {
    /// The sample before the last reset, raised by the value lost at earlier resets.
    before: TimedValue,
    /// The sample after the last reset.
    after: TimedValue,
}

/// The thinning state of one series.
pub(super) struct IntervalThinner {
    resolution_ms: i64,
    /// The end of this interval and of the one before. A sample that stays apart is an interval of its own here.
    end_ms: TimestampMs,
    previous_end_ms: TimestampMs,
    is_new: bool,
    /// The last sample; none when it is of the other kind.
    sample: Option<TimedValue>,
    /// The value of `sample` when the interval began.
    before_interval: Option<SampleValue>,
    /// The interval's first sample, when its predecessor is unknown or the interval before is empty.
    first: Option<TimedValue>,
    reset: Option<CounterReset>,
    /// How many resets the interval had.
    resets: u64,
    has_samples: bool,
    /// The staleness marker that ends the interval.
    marker: Option<SampleValue>,
}

impl IntervalThinner {
    pub(super) fn new(resolution_ms: i64) -> Self {
        Self {
            resolution_ms,
            end_ms: TimestampMs::MIN,
            previous_end_ms: TimestampMs::MIN,
            is_new: true,
            sample: None,
            before_interval: None,
            first: None,
            reset: None,
            resets: 0,
            has_samples: false,
            marker: None,
        }
    }

    /// Moves on to the interval with this end, unless it is the present one.
    pub(super) fn go_to(&mut self, end_ms: TimestampMs, intervals: &mut IntervalColumns) {
        if end_ms != self.end_ms {
            self.finish(intervals);
            self.previous_end_ms = std::mem::replace(&mut self.end_ms, end_ms);
        }
    }

    /// Adds the next sample to the interval; `hidden` is the number of invisible resets between it and the previous one.
    pub(super) fn push(&mut self, time_ms: TimestampMs, value: SampleValue, hidden: u32) {
        if value.is_stale() {
            self.marker = Some(value);
            return;
        }
        let point = TimedValue { time_ms, value };
        (self.marker, self.has_samples) = (None, true);
        if self.sample.as_ref().is_some_and(|sample| !is_like(&sample.value, &point.value)) {
            // No function compares counters across kinds: the interval keeps the later kind.
            (self.sample, self.before_interval, self.reset, self.resets) = (None, None, None, 0);
            self.is_new = true;
        }
        // A rate has no interval to start from after an empty one.
        let previous_slot_ms = self.end_ms.saturating_sub(2 * self.resolution_ms);
        let follows_gap = self.sample.as_ref().is_some_and(|sample| sample.time_ms <= previous_slot_ms);
        if std::mem::take(&mut self.is_new) || follows_gap {
            self.first = Some(point.clone());
        }
        self.resets += u64::from(hidden);
        if let Some(sample) = self.sample.take().filter(|sample| is_reset(&sample.value, &point.value)) {
            self.resets += 1;
            // After a gap the first sample is kept, and shows the reset by itself.
            if !follows_gap {
                self.reset =
                    Some(CounterReset { before: self.raised(sample, &point.value), after: point.clone() });
            }
        }
        self.sample = Some(point);
    }

    /// Raises the sample before a reset by the value lost at the interval's earlier resets, provided that the
    /// result is not below the preceding sample and the following sample still reads as a reset.
    fn raised(&self, sample: TimedValue, after: &SampleValue) -> TimedValue {
        let Some(earlier) = &self.reset else { return sample };
        let follows = self.first.as_ref().map(|first| &first.value).or(self.before_interval.as_ref());
        let fits = |raised: &SampleValue| {
            is_reset(raised, after) && follows.is_none_or(|before| !is_reset(before, raised))
        };
        match sum(&sample.value, &earlier.before.value).filter(fits) {
            Some(value) => TimedValue { value, ..sample },
            None => sample,
        }
    }

    /// Ends the interval and writes its remaining points.
    pub(super) fn finish(&mut self, intervals: &mut IntervalColumns) {
        let has_samples = std::mem::take(&mut self.has_samples);
        let marker = self.marker.take();
        if let Some(sample) = self.sample.clone().filter(|_| has_samples) {
            let reset = self.reset.take().map(|reset| [reset.before, reset.after]);
            let points = self.first.take().into_iter().chain(reset.into_iter().flatten()).chain([sample]);
            // A reset at an interval's first sample drops from the last sample of an earlier interval.
            let before_ms = self.previous_end_ms;
            self.write(
                points.filter(|point| point.time_ms > before_ms).collect(),
                marker.is_none(),
                intervals,
            );
        }
        if let Some(marker) = marker {
            intervals.last.push_value(self.end_ms, TimestampMs::ZERO, marker);
        }
        self.before_interval = self.sample.as_ref().map(|sample| sample.value.clone());
    }

    /// Writes points, of which the last one is the interval's last sample, and how many resets they do not show.
    fn write(&mut self, mut points: Vec<TimedValue>, lives: bool, intervals: &mut IntervalColumns) {
        points.dedup_by_key(|point| point.time_ms);
        let values = self.before_interval.iter().chain(points.iter().map(|point| &point.value));
        let pairs = values.clone().zip(values.skip(1));
        let visible = pairs.filter(|(before, after)| is_reset(before, after)).count() as u64;
        let last = points.pop().expect("the slot has a sample");
        for TimedValue { time_ms, value } in points {
            intervals.counter.push_value(time_ms, TimestampMs::ZERO, value);
        }
        // A long interval tells, to five minutes, when a series without a staleness marker ended.
        let seen_ms =
            interval_end(last.time_ms, self.resolution_ms.min(DownsampledSpan::FINE_MS)).min(self.end_ms);
        let (column, time_ms) =
            if lives { (&mut intervals.last, seen_ms) } else { (&mut intervals.counter, last.time_ms) };
        column.push_value(time_ms, TimestampMs::ZERO, last.value);
        let hidden = std::mem::take(&mut self.resets).saturating_sub(visible);
        if hidden > 0 {
            intervals.resets.push(time_ms, hidden as f64);
        }
    }
}

/// Returns whether both are floats, or both are histograms.
fn is_like(a: &SampleValue, b: &SampleValue) -> bool {
    std::mem::discriminant(a) == std::mem::discriminant(b)
}

/// Returns whether a counter was reset between two samples.
fn is_reset(before: &SampleValue, after: &SampleValue) -> bool {
    match (before, after) {
        (SampleValue::Float(before), SampleValue::Float(after)) => after < before,
        (SampleValue::Histogram(before), SampleValue::Histogram(after)) => after.detect_reset(before),
        _ => false,
    }
}

/// Adds two values of one kind; `None` when they cannot be added.
fn sum(a: &SampleValue, b: &SampleValue) -> Option<SampleValue> {
    match (a, b) {
        (SampleValue::Float(a), SampleValue::Float(b)) => Some(SampleValue::Float(a + b)),
        (SampleValue::Histogram(a), SampleValue::Histogram(b)) => {
            let mut sum = model::FloatHistogram::clone(a);
            sum.add(b).ok()?;
            sum.is_storable().then(|| SampleValue::Histogram(sum.into()))
        }
        _ => None,
    }
}
