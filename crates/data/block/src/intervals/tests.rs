//! Intervals against the samples that they are made of.

use std::sync::Arc;

use model::histogram::HistogramSpan;
use model::{FloatHistogram, IntervalAggregate, SampleValue, is_stale};
use proptest::prelude::*;

use super::*;
use chunk::EncodedChunk;

use crate::chunks::decode_value;

const FINE_MS: i64 = 10;
const COARSE_MS: i64 = 60;

fn histogram(count: u32) -> SampleValue {
    let count = f64::from(count);
    SampleValue::Histogram(Arc::new(FloatHistogram {
        count,
        sum: count * 2.0,
        positive_spans: vec![HistogramSpan { offset: 1, length: 1 }],
        positive_buckets: vec![count],
        ..FloatHistogram::default()
    }))
}

/// Creates a series of steps: how much later each sample is, and what it is.
fn series(steps: &[(i64, u32)], value: impl Fn(u32) -> SampleValue, stale: SampleValue) -> Samples {
    let mut samples = Samples::default();
    let mut time_ms = -200;
    for (gap, number) in steps {
        time_ms += gap;
        // A few numbers stand for a marker.
        let value = if *number % 17 == 3 { stale.clone() } else { value(*number) };
        samples.push_value(TimestampMs(time_ms), TimestampMs(0), value);
    }
    samples
}

fn floats(steps: &[(i64, u32)]) -> Samples {
    series(steps, |n| SampleValue::Float(f64::from(n)), SampleValue::Float(model::stale_nan()))
}

fn histograms(steps: &[(i64, u32)]) -> Samples {
    series(steps, histogram, SampleValue::Histogram(FloatHistogram::stale().into()))
}

fn steps() -> impl Strategy<Value = Vec<(i64, u32)>> {
    // Rising by little, as counters do, with resets here and there; gaps of several intervals.
    let step = (prop_oneof![8 => 1..6i64, 1 => 20..150i64], prop_oneof![6 => 0..9u32, 1 => Just(100u32)]);
    proptest::collection::vec(step, 0..120).prop_map(|steps| {
        let mut counter = 5;
        let next = |(gap, number): (i64, u32)| {
            counter = if number == 100 { counter % 5 } else { counter + number };
            (gap, counter)
        };
        steps.into_iter().map(next).collect()
    })
}

/// A sample as a counter sees it: time, value, resets that do not show.
fn points(samples: &Samples) -> Vec<(i64, f64, u32)> {
    let value = |at| match samples.value(at) {
        SampleValue::Float(value) => value,
        SampleValue::Histogram(histogram) => histogram.count,
    };
    let all = (0..samples.len()).filter(|at| !samples.value(*at).is_stale());
    all.map(|at| (samples.timestamps[at].0, value(at), samples.hidden(at))).collect()
}

/// Returns a counter's increase over some points, and its number of resets.
fn rise(points: &[(i64, f64, u32)]) -> (f64, u32) {
    let pairs = points.windows(2);
    pairs.fold((0.0, 0), |(rise, resets), pair| {
        let [(_, before, _), (_, after, hidden)] = [pair[0], pair[1]];
        if after < before {
            (rise + after, resets + 1 + hidden)
        } else {
            (rise + after - before, resets + hidden)
        }
    })
}

fn check_counter(raw: &Samples, intervals: &IntervalColumns, resolution_ms: i64) {
    let raw = points(raw);
    let thin = points(&view::thinned(intervals));
    assert_eq!(rise(&thin), rise(&raw), "of all: {thin:?} of {raw:?}");
    let ends: std::collections::BTreeSet<i64> =
        raw.iter().map(|(time_ms, _, _)| point_time(TimestampMs(*time_ms), resolution_ms).0).collect();
    for start in &ends {
        for end in ends.iter().filter(|end| *end >= start) {
            // From the last sample of one interval to the last of another.
            let between = |points: &[(i64, f64, u32)]| {
                let first = points.iter().rposition(|(time_ms, _, _)| time_ms <= start).expect("in a slot");
                let last = points.iter().rposition(|(time_ms, _, _)| time_ms <= end).expect("in a slot");
                rise(&points[first..=last])
            };
            assert_eq!(between(&thin), between(&raw), "{start} to {end}: {thin:?} of {raw:?}");
        }
    }
}

/// Computes each interval's totals in the simplest way.
fn naive(raw: &Samples, resolution_ms: i64) -> Vec<(i64, [f64; 4])> {
    let mut intervals = std::collections::BTreeMap::<i64, Vec<f64>>::new();
    for (time_ms, value) in raw.timestamps.iter().zip(&raw.floats).filter(|(_, value)| !is_stale(**value)) {
        intervals.entry(point_time(*time_ms, resolution_ms).0).or_default().push(*value);
    }
    let total = |(end_ms, values): (i64, Vec<f64>)| {
        let min = values.iter().copied().fold(f64::NAN, f64::min);
        let max = values.iter().copied().fold(f64::NAN, f64::max);
        (end_ms, [values.len() as f64, values.iter().sum(), min, max])
    };
    intervals.into_iter().map(total).collect()
}

fn totals(intervals: &IntervalColumns) -> Vec<(i64, [f64; 4])> {
    let columns = [&intervals.count, &intervals.sum, &intervals.min, &intervals.max];
    assert!(columns.iter().all(|column| column.timestamps == intervals.count.timestamps));
    let total = |at: usize| (intervals.count.timestamps[at].0, columns.map(|column| column.floats[at]));
    (0..intervals.count.len()).map(total).collect()
}

fn last_of_intervals(raw: &Samples, resolution_ms: i64) -> Vec<(i64, SampleValue)> {
    let ends = (0..raw.len()).map(|at| (point_time(raw.timestamps[at], resolution_ms).0, raw.value(at)));
    ends.collect::<std::collections::BTreeMap<_, _>>().into_iter().collect()
}

/// Checks that two results are equal, comparing times only by their interval: for a counter's point that ends a finer interval,
/// only that interval's end is known.
fn same(intervals: &IntervalColumns, other: &IntervalColumns) {
    let ends = |column: &Samples| -> Vec<i64> {
        column.timestamps.iter().map(|time_ms| interval_end(*time_ms, COARSE_MS).0).collect()
    };
    for (column, other) in intervals.columns().into_iter().zip(other.columns()) {
        assert_eq!(ends(column), ends(other));
        assert!((0..column.len()).all(|at| column.value(at).is_same(&other.value(at))));
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(500))]

    #[test]
    fn intervals_of_floats_are_what_their_samples_are(steps in steps()) {
        let raw = floats(&steps);
        let fine = from_samples(&raw, FINE_MS);
        for (intervals, resolution_ms) in [(&fine, FINE_MS), (&from_samples(&raw, COARSE_MS), COARSE_MS)] {
            prop_assert_eq!(totals(intervals), naive(&raw, resolution_ms));
            let last: Vec<_> = (0..intervals.last.len()).map(|at| (intervals.last.timestamps[at], intervals.last.value(at))).collect();
            let expected = last_of_intervals(&raw, resolution_ms);
            prop_assert_eq!(last.len(), expected.len());
            prop_assert!(last.iter().zip(&expected).all(|(a, b)| a.0 == TimestampMs(b.0) && a.1.is_same(&b.1)));
            check_counter(&raw, intervals, resolution_ms);
        }
        same(&from_intervals(&fine, COARSE_MS), &from_samples(&raw, COARSE_MS));
    }

    #[test]
    fn intervals_of_histograms_are_what_their_samples_are(steps in steps()) {
        let raw = histograms(&steps);
        let fine = from_samples(&raw, FINE_MS);
        for (intervals, resolution_ms) in [(&fine, FINE_MS), (&from_samples(&raw, COARSE_MS), COARSE_MS)] {
            let counted = naive(&floats(&steps), resolution_ms);
            let sums: Vec<(i64, [f64; 2])> = (0..intervals.sum.len())
                .map(|at| {
                    let sum = intervals.sum.histogram(at).expect("a histogram");
                    assert_eq!(sum.positive_buckets, [sum.count]);
                    (intervals.sum.timestamps[at].0, [intervals.count.floats[at], sum.count])
                })
                .collect();
            let expected: Vec<_> = counted.into_iter().map(|(end, [count, sum, ..])| (end, [count, sum])).collect();
            prop_assert_eq!(sums, expected);
            prop_assert!(intervals.min.is_empty() && intervals.max.is_empty());
            check_counter(&raw, intervals, resolution_ms);
        }
        same(&from_intervals(&fine, COARSE_MS), &from_samples(&raw, COARSE_MS));
    }

    #[test]
    fn gauges_of_any_sign_lose_no_reset(values in proptest::collection::vec(-5..5i32, 0..80)) {
        let mut raw = Samples::default();
        values.iter().enumerate().for_each(|(at, value)| raw.push(TimestampMs(at as i64 * 3), f64::from(*value)));
        let fine = from_samples(&raw, FINE_MS);
        for intervals in [from_intervals(&fine, COARSE_MS), fine] {
            let (_, resets) = rise(&points(&view::thinned(&intervals)));
            prop_assert_eq!(resets, rise(&points(&raw)).1);
        }
    }
}

#[test]
fn the_end_of_an_interval_is_that_of_thanos() {
    for (time_ms, end_ms) in [(0, 299_999), (299_999, 299_999), (300_000, 599_999), (-1, -1), (-300_000, -1)]
    {
        assert_eq!(interval_end(TimestampMs(time_ms), 300_000), TimestampMs(end_ms), "{time_ms}");
    }
}

#[test]
fn an_interval_of_both_kinds_is_about_the_later_one() {
    let mut raw = Samples::default();
    raw.push(TimestampMs(1), 50.0);
    raw.push_value(TimestampMs(2), TimestampMs(0), histogram(3));
    raw.push_value(TimestampMs(3), TimestampMs(0), histogram(4));
    raw.push(TimestampMs(11), 1.0);
    let intervals = from_samples(&raw, FINE_MS);
    assert_eq!(
        (&intervals.count.timestamps[..], &intervals.count.floats[..]),
        (&[9, 19].map(TimestampMs)[..], &[2.0, 1.0][..])
    );
    assert_eq!(intervals.sum.histogram(0).map(|sum| sum.count), Some(7.0));
    assert_eq!(
        (&intervals.min.timestamps[..], &intervals.min.floats[..]),
        (&[19].map(TimestampMs)[..], &[1.0][..])
    );
    assert_eq!(intervals.counter.timestamps, [2].map(TimestampMs));
    assert_eq!(intervals.last.timestamps, [9, 19].map(TimestampMs));
}

#[test]
fn numbers_that_are_none_count_and_hide_no_other() {
    let mut raw = Samples::default();
    [f64::NAN, 2.0, -1.0, f64::NAN]
        .iter()
        .enumerate()
        .for_each(|(at, value)| raw.push(TimestampMs(at as i64 + 1), *value));
    raw.push(TimestampMs(11), f64::INFINITY);
    raw.push(TimestampMs(12), 1.0);
    raw.push(TimestampMs(21), 1e100);
    raw.push(TimestampMs(22), 1.0);
    raw.push(TimestampMs(23), -1e100);
    let intervals = from_samples(&raw, FINE_MS);
    assert_eq!(
        (intervals.count.floats[0], intervals.min.floats[0], intervals.max.floats[0]),
        (4.0, -1.0, 2.0)
    );
    assert!(intervals.sum.floats[0].is_nan());
    assert_eq!(intervals.sum.floats[1..], [f64::INFINITY, 1.0]);
}

#[test]
fn a_query_gets_what_it_asked_for() {
    let raw = floats(&[(201, 5), (1, 6), (1, 1), (1, 4), (1, 2), (11, 2), (1, 9)]);
    let intervals = from_samples(&raw, FINE_MS);
    let bounds = [0, 10, 30].map(TimestampMs);
    let values = intervals.values(&bounds);
    let columns = |aggregate: IntervalAggregate| -> Vec<(ColumnContent, Vec<EncodedChunk>)> {
        let column = |content: &ColumnContent| {
            let at = ColumnContent::for_resolution(FINE_MS)
                .iter()
                .position(|other| other == content)
                .expect("a column");
            let decoded = (0..2).flat_map(|window| {
                decode_value(bounds[window], &values[at * 2 + window], &model::TimeRange::ALL)
                    .expect("undamaged")
            });
            (*content, decoded.collect())
        };
        contents_of(aggregate).iter().map(column).collect()
    };
    let check = |aggregate, expected: &[(i64, f64)], hidden: &[u32]| {
        let mut samples = Samples::default();
        let chunks = view(aggregate, columns(aggregate)).expect("undamaged");
        chunk::read_merged(&chunks, TimestampMs::MIN, TimestampMs::MAX, &mut samples).expect("undamaged");
        let read: Vec<(i64, f64)> =
            samples.timestamps.into_iter().map(|time| time.0).zip(samples.floats).collect();
        assert_eq!((read.as_slice(), samples.hidden.as_slice()), (expected, hidden), "{aggregate:?}");
    };
    check(IntervalAggregate::Last, &[(9, 2.0), (19, 9.0)], &[]);
    let thinned = [(1, 5.0), (4, 10.0), (9, 2.0), (19, 9.0)];
    check(IntervalAggregate::Counter, &thinned, &[]);
    check(IntervalAggregate::Resets, &thinned, &[0, 0, 1, 0]);
    check(IntervalAggregate::Count, &[(9, 5.0), (19, 2.0)], &[4, 1]);
    check(IntervalAggregate::Sum, &[(9, 18.0), (19, 11.0)], &[]);
    check(IntervalAggregate::Average, &[(9, 18.0), (19, 11.0)], &[4, 1]);
    check(IntervalAggregate::Min, &[(9, 1.0), (19, 2.0)], &[]);
    check(IntervalAggregate::Max, &[(9, 6.0), (19, 9.0)], &[]);
}

#[test]
fn an_interval_that_a_marker_ends_has_its_last_value_and_no_raised_one() {
    let mut raw = Samples::default();
    let stale = model::stale_nan();
    // Two resets raise a point of the first interval. The second has only a marker, and the third ends with one.
    for (time_ms, value) in
        [(1, 5.0), (2, 1.0), (3, 4.0), (4, 2.0), (5, 3.0), (12, stale), (21, 7.0), (22, 8.0), (23, stale)]
    {
        raw.push(TimestampMs(time_ms), value);
    }
    let intervals = from_samples(&raw, FINE_MS);
    let columns = [(ColumnContent::Last, &intervals.last), (ColumnContent::Counter, &intervals.counter)];
    let columns = columns.map(|(content, samples)| (content, crate::chunks::seal_chunks(samples)));
    let chunks = view(IntervalAggregate::LastValue, columns.into()).expect("undamaged");
    let mut values = Samples::default();
    chunk::read_merged(&chunks, TimestampMs::MIN, TimestampMs::MAX, &mut values).expect("undamaged");
    assert_eq!((values.timestamps, values.floats), ([9, 29].map(TimestampMs).into(), vec![3.0, 8.0]));
}

#[test]
fn a_sample_on_a_border_stays_apart_unless_finer_intervals_have_counted_it() {
    let mut raw = Samples::default();
    [(55, 1.0), (60, 2.0), (65, 3.0), (70, 4.0)]
        .iter()
        .for_each(|(at, value)| raw.push(TimestampMs(*at), *value));
    let fine = from_samples(&raw, FINE_MS);
    let sums = |intervals: &IntervalColumns| -> Vec<(i64, f64)> {
        intervals.sum.timestamps.iter().map(|time| time.0).zip(intervals.sum.floats.clone()).collect()
    };
    assert_eq!(sums(&fine), [(59, 1.0), (60, 2.0), (69, 3.0), (70, 4.0)]);
    assert_eq!(sums(&from_intervals(&fine, COARSE_MS)), [(59, 1.0), (60, 2.0), (119, 7.0)]);

    // As releases before 0.4.0 wrote it.
    let mut earlier = IntervalColumns::default();
    earlier.counter.push(TimestampMs(60), 2.0);
    for (column, value) in [(&mut earlier.last, 3.0), (&mut earlier.count, 2.0), (&mut earlier.sum, 5.0)] {
        column.push(TimestampMs(69), value);
    }
    let hours = from_intervals(&earlier, COARSE_MS);
    assert_eq!(sums(&hours), [(119, 5.0)]);
    assert_eq!((&hours.counter.timestamps[..], hours.last.len()), (&[TimestampMs(60)][..], 1));
}
