//! Computes the totals of each interval: count, sum, minimum and maximum.
//!
//! If an interval has both floats and histograms, or histograms whose buckets cannot be added, the later ones win.

use std::sync::Arc;

use model::{FloatHistogram, TimestampMs};

use super::{IntervalColumns, point_time};

/// The totals of some floats of an interval.
#[derive(Clone, Copy, Debug)]
pub(super) struct FloatTotals {
    pub(super) count: u64,
    pub(super) sum: f64,
    pub(super) min: f64,
    pub(super) max: f64,
}

impl FloatTotals {
    /// Returns the totals of one sample.
    pub(super) fn one(value: f64) -> Self {
        Self { count: 1, sum: value, min: value, max: value }
    }
}

/// A compensated sum, after Neumaier.
#[derive(Clone, Copy, Debug)]
struct NeumaierSum {
    sum: f64,
    lost: f64,
}

impl NeumaierSum {
    fn add(&mut self, value: f64) {
        let sum = self.sum + value;
        self.lost += if !sum.is_finite() {
            0.0
        } else if self.sum.abs() >= value.abs() {
            (self.sum - sum) + value
        } else {
            (value - sum) + self.sum
        };
        self.sum = sum;
    }

    fn value(self) -> f64 {
        if self.sum.is_finite() { self.sum + self.lost } else { self.sum }
    }
}

enum IntervalTotal {
    None,
    Floats { count: u64, sum: NeumaierSum, min: f64, max: f64 },
    Histograms { count: u64, sum: FloatHistogram, lost: Option<Box<FloatHistogram>> },
}

/// The interval that is being added up.
pub(super) struct IntervalAdder {
    resolution_ms: i64,
    end_ms: TimestampMs,
    total: IntervalTotal,
}

impl IntervalAdder {
    pub(super) fn new(resolution_ms: i64) -> Self {
        Self { resolution_ms, end_ms: TimestampMs::MIN, total: IntervalTotal::None }
    }

    /// Adds floats to the interval that contains `time_ms`, which must not be before the previous time.
    pub(super) fn add_floats(
        &mut self,
        time_ms: TimestampMs,
        more: FloatTotals,
        intervals: &mut IntervalColumns,
    ) {
        self.go_to(time_ms, intervals);
        match &mut self.total {
            IntervalTotal::Floats { count, sum, min, max } => {
                *count += more.count;
                sum.add(more.sum);
                if more.min < *min || min.is_nan() {
                    *min = more.min;
                }
                if more.max > *max || max.is_nan() {
                    *max = more.max;
                }
            }
            other => {
                let FloatTotals { count, sum, min, max } = more;
                *other = IntervalTotal::Floats { count, sum: NeumaierSum { sum, lost: 0.0 }, min, max };
            }
        }
    }

    /// Adds a histogram, or a sum of histograms, to the interval that contains a time, which must not be before the
    /// previous time.
    pub(super) fn add_histogram(
        &mut self,
        time_ms: TimestampMs,
        more: u64,
        histogram: &Arc<FloatHistogram>,
        intervals: &mut IntervalColumns,
    ) {
        self.go_to(time_ms, intervals);
        if let IntervalTotal::Histograms { count, sum, lost } = &mut self.total
            && sum.add_compensated(histogram, lost).is_ok()
        {
            *count += more;
        } else {
            let sum = FloatHistogram::clone(histogram);
            self.total = IntervalTotal::Histograms { count: more, sum, lost: None };
        }
    }

    pub(super) fn finish(&mut self, intervals: &mut IntervalColumns) {
        let count = match std::mem::replace(&mut self.total, IntervalTotal::None) {
            IntervalTotal::None => return,
            IntervalTotal::Floats { count, sum, min, max } => {
                intervals.sum.push(self.end_ms, sum.value());
                intervals.min.push(self.end_ms, min);
                intervals.max.push(self.end_ms, max);
                count
            }
            IntervalTotal::Histograms { count, mut sum, lost } => {
                sum.settle(lost);
                if !sum.is_storable() {
                    // More buckets than a histogram may have: there is no sum, and an average needs both.
                    return;
                }
                intervals.sum.push_histogram(self.end_ms, Arc::new(sum));
                count
            }
        };
        intervals.count.push(self.end_ms, count as f64);
    }

    fn go_to(&mut self, time_ms: TimestampMs, intervals: &mut IntervalColumns) {
        let end_ms = point_time(time_ms, self.resolution_ms);
        if end_ms != self.end_ms {
            self.finish(intervals);
            self.end_ms = end_ms;
        }
    }
}
