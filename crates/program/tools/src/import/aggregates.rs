//! Turns the aggregates of Thanos into what intervals are made of, and merges those of replicas. Pure.
//!
//! Count, sum, minimum and maximum are the same in both. But Norn keeps the last sample of an interval, where Thanos keeps a
//! counter's total as if it had never been reset. From that total follows the increase in each interval, and from the increase
//! and the extremes the last sample: exactly for counters, and for gauges that fell at most once. Other gauges get the
//! interval's average, which is what Thanos shows for them. Whatever the last sample is, points before it make the increase exact.

use std::collections::BTreeSet;
use std::sync::Arc;

use block::SeriesAggregates;
use model::histogram::CounterResetHint;
use model::{BlockRange, FloatHistogram, SampleValue, Samples, TimestampMs};
use tsdb::AggregateChunk;

/// The relative error of a total that was added up sample by sample.
const ROUNDING_SHARE: f64 = 1e-12;

/// One interval of floats.
#[derive(Clone, Copy)]
struct FloatInterval {
    average: f64,
    min: f64,
    max: f64,
    /// As a counter, since the previous interval.
    increase: f64,
    /// How far `increase` may be off.
    rounding: f64,
}

impl FloatInterval {
    fn from_chunk(chunk: &AggregateChunk, at: usize) -> Self {
        let total = chunk.counter.floats[at];
        let min = chunk.min.floats[at];
        let before = at.checked_sub(1).map_or(first_value(chunk), |before| chunk.counter.floats[before]);
        let average = chunk.sum.floats[at] / chunk.count.floats[at];
        let rounding = total.abs() * ROUNDING_SHARE;
        Self { average, min, max: chunk.max.floats[at], increase: total - before, rounding }
    }

    /// Returns whether the value never fell since the previous interval, as far as the interval alone shows: the increase
    /// after a reset is at least the value that follows it.
    fn surely_rose(&self) -> bool {
        self.min >= 0.0 && (0.0..self.min - self.rounding).contains(&self.increase)
    }

    fn rose_from(&self, previous: f64) -> bool {
        self.min >= previous && (self.max - previous - self.increase).abs() <= self.rounding
    }

    /// Returns the last sample, given that of the previous interval.
    fn last(&self, previous: f64, next: Option<Self>) -> f64 {
        if self.min == self.max || self.surely_rose() {
            return self.max;
        }
        let is_possible = |value: &f64| {
            self.min >= 0.0 && (self.min - self.rounding..=self.max + self.rounding).contains(value)
        };
        // If the next interval only rose, it began here. A start of zero is what a reset in it looks like, too.
        let before_next = next.and_then(|next| {
            let start = next.max - next.increase;
            (start > next.rounding && start <= next.min.min(self.increase) + next.rounding).then_some(start)
        });
        let before_next = before_next.or(next.filter(Self::surely_rose).map(|next| next.max - next.increase));
        let after_rise = self.rose_from(previous).then_some(self.max);
        let after_one_fall = self.increase - (self.max - previous).max(0.0);
        let exact = before_next.into_iter().chain(after_rise).chain([after_one_fall]).find(is_possible);
        match exact {
            Some(value) => value.max(self.min).min(self.max),
            // After a reset, a counter cannot be above its increase.
            None if self.min >= 0.0 && self.increase >= self.min => self.average.min(self.increase),
            None => self.average,
        }
    }
}

/// Returns the first raw value of a chunk of floats; where that is unknown, the best guess for a counter.
fn first_value(chunk: &AggregateChunk) -> f64 {
    chunk.first.map_or(chunk.min.floats[0], |(_, value)| value)
}

/// Appends a point, unless one is at its time or later.
fn push(points: &mut Samples, time_ms: TimestampMs, value: SampleValue) {
    if points.timestamps.last().is_none_or(|last_ms| *last_ms < time_ms) {
        points.push_value(time_ms, TimestampMs::ZERO, value);
    }
}

/// Returns the points of a chunk of floats.
fn float_points(chunk: &AggregateChunk, interval_ms: i64) -> Samples {
    let times = &chunk.count.timestamps;
    let mut points = Samples::default();
    let mut previous = first_value(chunk);
    let first_ms = chunk.first.map_or(times[0].align_down(interval_ms), |(time_ms, _)| time_ms);
    if first_ms < times[0] {
        points.push(first_ms, previous);
    }
    for (at, time_ms) in times.iter().copied().enumerate() {
        let interval = FloatInterval::from_chunk(chunk, at);
        let next = (at + 1 < times.len()).then(|| FloatInterval::from_chunk(chunk, at + 1));
        let last = chunk.last.filter(|_| next.is_none()).unwrap_or_else(|| interval.last(previous, next));
        let mut push_before = |before_ms: i64, value: f64| {
            let point_ms = time_ms.saturating_sub(before_ms).max(time_ms.align_down(interval_ms));
            if point_ms < time_ms {
                push(&mut points, point_ms, SampleValue::Float(value));
            }
        };
        // Above `previous` by what the counter gained before its resets.
        let peak = previous + interval.increase - last;
        let follows_gap =
            at > 0 && time_ms.ms_since(times[at - 1].align_down(interval_ms)) >= 2 * interval_ms;
        if peak > interval.rounding && peak >= previous - interval.rounding {
            if peak > previous + interval.rounding {
                push_before(2, peak);
            }
            push_before(
                1,
                if interval.min < peak - interval.rounding { interval.min } else { interval.min.min(0.0) },
            );
        } else if follows_gap && interval.min >= previous {
            push_before(1, interval.min);
        }
        push(&mut points, time_ms, SampleValue::Float(last));
        previous = last;
    }
    points
}

/// Returns the points of a chunk of histograms. Thanos keeps no raw values of them, so its totals are held against the
/// averages, and lowered until they are not above the raw values: the next chunk begins with one, which would look like a reset.
///
/// - An average below the previous value shows a reset. The counter begins again at the end of that interval.
/// - A value above the next average, without a reset, is Thanos's error: when it makes hours, it takes the start of the
///   chunk after a reset for another one. The counter continues from the interval's average.
/// - So it does when it is below that average, which would look like a reset after an interval of another replica.
fn histogram_points(chunk: &AggregateChunk, interval_ms: i64) -> Samples {
    let average_count = |at: usize| Some(chunk.sum.histogram(at)?.count / chunk.count.floats[at]);
    let is_below =
        |count: Option<f64>, other: f64| count.is_some_and(|count| count < other * (1.0 - ROUNDING_SHARE));
    let mut points = Samples::default();
    let mut add = |time_ms: TimestampMs, mut histogram: FloatHistogram, reset_hint: CounterResetHint| {
        histogram.reset_hint = reset_hint;
        histogram.compact();
        push(&mut points, time_ms, SampleValue::Histogram(Arc::new(histogram)));
    };
    let mut excess: Option<FloatHistogram> = None;
    let mut previous_count = 0.0;
    for (at, time_ms) in chunk.count.timestamps.iter().copied().enumerate() {
        let Some((total, sum)) = chunk.counter.histogram(at).zip(chunk.sum.histogram(at)) else { continue };
        let mut average = FloatHistogram::clone(sum);
        average.divide(chunk.count.floats[at]);
        if total.reset_hint == CounterResetHint::Gauge {
            add(time_ms, average, CounterResetHint::Gauge);
            continue;
        }
        let mut value = FloatHistogram::clone(total);
        // Buckets of another kind are a reset already.
        excess.take_if(|excess| value.sub(excess).is_err());
        let next_count = average_count(at + 1);
        let falls_next = is_below(next_count, average.count)
            || next_count.is_some_and(|next| is_below(average_count(at + 2), next));
        if is_below(Some(average.count), previous_count) && time_ms.phase_ms(interval_ms) > 0 {
            add(time_ms.saturating_sub(1), value.clone(), CounterResetHint::Unknown);
            value.scale(0.0);
            excess = Some(FloatHistogram::clone(total));
        } else if is_below(next_count, value.count) && !falls_next
            || is_below(Some(value.count), average.count)
        {
            let mut above = FloatHistogram::clone(total);
            excess = above.sub(&average).is_ok().then_some(above);
            value = average;
        }
        previous_count = value.count;
        add(time_ms, value, CounterResetHint::Unknown);
    }
    points
}

/// Converts the chunks of a series, given by their start, and keeps what lies in a range.
pub(super) fn from_chunks(
    chunks: Vec<AggregateChunk>,
    interval_ms: i64,
    range: BlockRange,
) -> SeriesAggregates {
    let mut all = SeriesAggregates::default();
    for chunk in chunks.into_iter().filter(|chunk| !chunk.count.is_empty()) {
        let has_floats = chunk.min.len() == chunk.count.len();
        let points = if has_floats {
            float_points(&chunk, interval_ms)
        } else {
            histogram_points(&chunk, interval_ms)
        };
        let AggregateChunk { count, sum, min, max, .. } = chunk;
        append(&mut all, &SeriesAggregates { points, count, sum, min, max }, range);
    }
    all
}

/// Returns raw samples as aggregates of one sample each.
pub(super) fn from_samples(points: Samples) -> SeriesAggregates {
    let AggregateChunk { count, sum, min, max, .. } = AggregateChunk::from_samples(&points);
    SeriesAggregates { points, count, sum, min, max }
}

/// Returns the positions of a column's times in a range.
fn positions(column: &Samples, range: BlockRange) -> std::ops::Range<usize> {
    let before = |border_ms| column.timestamps.partition_point(|time_ms| *time_ms < border_ms);
    before(range.start)..before(range.end.max(range.start))
}

/// Appends what lies in a range and after the last point.
fn append(all: &mut SeriesAggregates, more: &SeriesAggregates, range: BlockRange) {
    let start = all.points.timestamps.last().map_or(range.start, |last_ms| range.start.max(*last_ms + 1));
    let SeriesAggregates { points, count, sum, min, max } = all;
    let pairs =
        [(points, &more.points), (count, &more.count), (sum, &more.sum), (min, &more.min), (max, &more.max)];
    for (column, more) in pairs {
        column.extend_from(more, positions(more, BlockRange { start, ..range }));
    }
}

/// Merges the parts of a series, each with the replica that it is from.
///
/// Parts of one replica that follow one another are joined. Of all others, each interval comes from one: the same as before,
/// until another has clearly more samples there.
pub(super) fn merged<R: PartialEq>(
    mut parts: Vec<(R, SeriesAggregates)>,
    interval_ms: i64,
) -> SeriesAggregates {
    const ALL: BlockRange = BlockRange { start: TimestampMs::MIN, end: TimestampMs::MAX };
    parts.retain(|(_, part)| !part.points.is_empty());
    parts.sort_by_key(|(_, part)| part.points.timestamps[0]);
    let mut tracks: Vec<(R, SeriesAggregates)> = Vec::new();
    for (replica, part) in parts {
        let precedes = |(other, track): &&mut (R, SeriesAggregates)| {
            *other == replica && track.points.timestamps.last() < part.points.timestamps.first()
        };
        match tracks.iter_mut().find(precedes) {
            Some((_, track)) => append(track, &part, ALL),
            None => tracks.push((replica, part)),
        }
    }
    if tracks.len() <= 1 {
        return tracks.pop().map(|(_, track)| track).unwrap_or_default();
    }
    let times = tracks.iter().flat_map(|(_, track)| &track.points.timestamps);
    let intervals: BTreeSet<BlockRange> =
        times.map(|time_ms| BlockRange::window_of(*time_ms, interval_ms)).collect();
    let mut all = SeriesAggregates::default();
    let mut current = 0;
    for interval in intervals {
        let samples = |track: usize| {
            let count = &tracks[track].1.count;
            count.floats[positions(count, interval)].iter().sum::<f64>() as u64
        };
        let fullest = (0..tracks.len()).max_by_key(|track| samples(*track)).unwrap_or(current);
        // The timing of scrapes alone makes a difference of one.
        if samples(fullest) > samples(current) + u64::from(samples(current) > 0) {
            current = fullest;
        }
        append(&mut all, &tracks[current].1, interval);
    }
    all
}

#[cfg(test)]
mod tests;
