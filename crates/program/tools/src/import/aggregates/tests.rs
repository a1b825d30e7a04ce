//! Converted aggregates against the raw samples that they were made of.

use model::histogram::HistogramSpan;
use seeded_random::RandomNumbers;

use super::*;

const INTERVAL_MS: i64 = 100;
const RANGE: BlockRange = BlockRange { start: TimestampMs(0), end: TimestampMs(1_000_000) };

/// Aggregates floats by the rules of Thanos's format.
fn chunk_of(raw: &[(i64, f64)]) -> AggregateChunk {
    let (last_ms, last) = raw[raw.len() - 1];
    let first = Some((TimestampMs(raw[0].0), raw[0].1));
    let mut chunk = AggregateChunk { first, last: Some(last), ..AggregateChunk::default() };
    let mut seen = 0;
    for interval in raw.chunk_by(|a, b| a.0 / INTERVAL_MS == b.0 / INTERVAL_MS) {
        seen += interval.len();
        let time_ms = TimestampMs((interval[0].0 / INTERVAL_MS * INTERVAL_MS + INTERVAL_MS - 1).min(last_ms));
        let values = || interval.iter().map(|(_, value)| *value);
        chunk.count.push(time_ms, interval.len() as f64);
        chunk.sum.push(time_ms, values().sum());
        chunk.min.push(time_ms, values().fold(f64::MAX, f64::min));
        chunk.max.push(time_ms, values().fold(f64::MIN, f64::max));
        chunk.counter.push(time_ms, raw[0].1 + increase(&raw[..seen], i64::MAX));
    }
    chunk
}

/// Returns a counter's increase before a time.
fn increase(points: &[(i64, f64)], until_ms: i64) -> f64 {
    let pairs = points.windows(2).filter(|pair| pair[1].0 < until_ms);
    pairs.map(|pair| if pair[1].1 < pair[0].1 { pair[1].1 } else { pair[1].1 - pair[0].1 }).sum()
}

fn plain(samples: &Samples) -> Vec<(i64, f64)> {
    let value = |at| samples.histogram(at).map_or(samples.floats[at], |histogram| histogram.count);
    (0..samples.len()).map(|at| (samples.timestamps[at].0, value(at))).collect()
}

fn last_before(points: &[(i64, f64)], until_ms: i64) -> Option<f64> {
    points.iter().rfind(|(time_ms, _)| *time_ms < until_ms).map(|(_, value)| *value)
}

#[test]
fn a_counter_keeps_its_increase_in_every_interval() {
    for seed in 0..300u64 {
        let mut random = RandomNumbers::new(seed);
        let mut raw = vec![(3, 500.0)];
        for _ in 0..200 {
            let (time_ms, value) = raw[raw.len() - 1];
            let gap_ms = if random.below(50) == 0 { 300 } else { 20 };
            let base = if random.below(5 + seed as usize) == 0 { 0.0 } else { value };
            raw.push((time_ms + gap_ms, base + random.below(9) as f64));
        }
        let chunks = raw.chunk_by(|a, b| a.0 / 1000 == b.0 / 1000).map(chunk_of).collect();
        let points = plain(&from_chunks(chunks, INTERVAL_MS, RANGE).points);
        for border_ms in (0..raw[200].0 + INTERVAL_MS).step_by(INTERVAL_MS as usize) {
            assert_eq!(increase(&points, border_ms), increase(&raw, border_ms), "seed {seed} at {border_ms}");
        }
    }
}

#[test]
fn the_last_sample_is_exact_where_the_aggregates_tell_it() {
    let check = |values: &[f64], expected: &[f64]| {
        let raw: Vec<(i64, f64)> = (0..).step_by(25).zip(values.iter().copied()).collect();
        let points = plain(&from_chunks(vec![chunk_of(&raw)], INTERVAL_MS, RANGE).points);
        let found: Vec<f64> =
            (1..=3).filter_map(|interval| last_before(&points, interval * INTERVAL_MS)).collect();
        assert_eq!(found, expected, "{values:?}");
    };
    check(&[90.0, 91.0, 93.0, 97.0, 98.0, 1.0, 2.0, 5.0, 6.0], &[97.0, 5.0, 6.0]);
    check(&[1.0, 1.0, 0.0, 0.0, 0.0, 1.0, 1.0, 1.0, 0.0], &[0.0, 1.0, 0.0]);
    check(&[50.0, 40.0, 60.0, 30.0, -1.0, -5.0, -3.0, -3.0, 7.0], &[45.0, -3.0, 7.0]);
}

#[test]
fn a_reset_within_a_chunk_of_histograms_is_no_reset_at_its_end() {
    let histogram = |count: f64| {
        let positive_spans = vec![HistogramSpan { offset: 1, length: 1 }];
        Arc::new(FloatHistogram {
            count,
            positive_spans,
            positive_buckets: vec![count],
            ..FloatHistogram::default()
        })
    };
    let chunk = |intervals: &[(i64, f64, f64)]| {
        let mut chunk = AggregateChunk::default();
        for (time_ms, sum, total) in intervals {
            chunk.count.push(TimestampMs(*time_ms), 2.0);
            chunk.sum.push_histogram(TimestampMs(*time_ms), histogram(*sum));
            chunk.counter.push_histogram(TimestampMs(*time_ms), histogram(*total));
        }
        chunk
    };
    // The raw counts are 900 910, 920 0, 10 20, and 30 40.
    let chunks = vec![
        chunk(&[(99, 1810.0, 910.0), (199, 920.0, 920.0), (299, 30.0, 940.0)]),
        chunk(&[(399, 70.0, 40.0)]),
    ];
    let points = plain(&from_chunks(chunks, INTERVAL_MS, RANGE).points);
    assert_eq!(points, [(99, 910.0), (198, 920.0), (199, 0.0), (299, 20.0), (399, 40.0)]);
    // The raw counts are 10 20, 30 40, 50 60, and Thanos has added 20 in the second interval.
    let raised = chunk(&[(99, 30.0, 20.0), (199, 70.0, 60.0), (299, 110.0, 80.0)]);
    assert_eq!(
        plain(&from_chunks(vec![raised], INTERVAL_MS, RANGE).points),
        [(99, 20.0), (199, 35.0), (299, 55.0)]
    );
}

#[test]
fn a_replica_fills_the_gaps_of_another() {
    let replica = |phase_ms: i64, gap: std::ops::Range<i64>| {
        let times = (phase_ms..1000).step_by(20).filter(|time_ms| !gap.contains(time_ms));
        let raw: Vec<(i64, f64)> = times.map(|time_ms| (time_ms, time_ms as f64)).collect();
        from_chunks(vec![chunk_of(&raw)], INTERVAL_MS, RANGE)
    };
    let both = merged(vec![("a", replica(1, 250..500)), ("b", replica(7, 700..1000))], INTERVAL_MS);
    assert_eq!(both.count.floats, [5.0; 10]);
    assert_eq!(increase(&plain(&both.points), 1000), 980.0);
    let halves = merged(vec![("a", replica(1, 250..1000)), ("a", replica(1, 0..250))], INTERVAL_MS);
    assert_eq!(halves.count.floats.iter().sum::<f64>(), 50.0);
}

#[test]
fn an_interval_without_a_total_shows_its_average() {
    let mut chunk =
        chunk_of(&[(3, 1.0), (110, 2.0), (120, 4.0), (210, f64::INFINITY), (220, 1.0), (310, 7.0)]);
    chunk.counter.floats[1..].fill(f64::NAN);
    let points = plain(&from_chunks(vec![chunk], INTERVAL_MS, RANGE).points);
    assert_eq!(points, [(3, 1.0), (99, 1.0), (199, 3.0), (299, f64::INFINITY), (310, 7.0)]);
}
