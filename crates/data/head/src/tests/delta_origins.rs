//! Deltas with an origin: only a retry is a retry, and a backlog counts while the head knows that it is new.

use std::collections::BTreeSet;

use batch::{AppendBatch, BatchBuilder, BatchOutcome, DeltaOrigin, RefusalKind};
use model::histogram::HistogramSpan;
use model::{DeltaMark, FloatHistogram, LabelSet, Samples, TimeRange, TimestampMs};
use proptest::prelude::*;

use crate::{Head, HeadConfig, RecentDeltas};

const NOW_MS: i64 = 10_000_000;

fn head(late_window_ms: i64) -> Head {
    let head = Head::new(HeadConfig {
        out_of_order_window_ms: 0,
        future_ms_max: 0,
        series_max: 9,
        exemplars_max: 0,
    });
    head.set_late_window(late_window_ms);
    head.enable_strict_rules();
    head
}

fn from_pod(hash: u64) -> Option<DeltaOrigin> {
    Some(DeltaOrigin { hash, is_movable: true, repeats_total: false })
}

/// Adds a delta of 1 for the second before `end_ms`.
fn add(head: &Head, origin: Option<DeltaOrigin>, end_ms: i64) -> BatchOutcome {
    add_value(head, origin, end_ms, None)
}

fn add_value(
    head: &Head,
    origin: Option<DeltaOrigin>,
    end_ms: i64,
    histogram: Option<&FloatHistogram>,
) -> BatchOutcome {
    let mut builder = BatchBuilder::new();
    let index = builder.declare(&LabelSet::from_pairs([("__name__", "orders_total")]));
    builder.push_declared(index, TimestampMs(end_ms), 1.0);
    builder.widen_last_as_delta(TimestampMs(end_ms - 1000), origin, histogram);
    head.apply(
        TimestampMs(NOW_MS),
        &AppendBatch::decode(&builder.finish()).expect("a builder writes batches"),
    )
}

fn read(head: &Head, range: TimeRange) -> Samples {
    let mut samples = Samples::default();
    for series in head.select(&[], TimeRange::ALL, head.published_until_ms(), 10).expect("it is not dropped")
    {
        chunk::read_merged(&series.chunks, range.start, range.end, &mut samples).expect("undamaged");
    }
    samples
}

/// Returns the samples of a range, as a block of it would have them.
fn stored(head: &Head, range: TimeRange) -> Vec<(i64, f64)> {
    let samples = read(head, range);
    samples.timestamps.iter().map(|time_ms| time_ms.0).zip(samples.floats.iter().copied()).collect()
}

#[test]
fn samples_at_other_times_than_the_ends_of_their_deltas_are_marked() {
    let (uneven, late) = (Some(DeltaMark::Uneven), Some(DeltaMark::Late));
    let expected = [
        (4101, uneven),
        (5000, None),
        (6000, None),
        (7000, None),
        (8000, None),
        (89_000, None),
        (89_001, uneven),
        (90_000, None),
        (90_001, uneven),
        (90_002, late),
    ];
    for origin in [from_pod(1), None] {
        let head = head(NOW_MS);
        for end_ms in [5000, 6000, 7000, 90_000, 89_000, 8000] {
            assert_eq!(add(&head, origin, end_ms).accepted, 1);
        }
        let samples = read(&head, TimeRange::ALL);
        let marks =
            (0..samples.len()).map(|at| (samples.timestamps[at].0, DeltaMark::from_start(samples.start(at))));
        // Logs of earlier levels replay without marks.
        assert_eq!(marks.collect::<Vec<_>>(), expected.map(|(time_ms, mark)| (time_ms, origin.and(mark))));
    }
}

#[test]
fn the_total_is_repeated_just_before_each_delta_raises_it() {
    let head = head(NOW_MS);
    let origin = Some(DeltaOrigin { hash: 1, is_movable: true, repeats_total: true });
    for end_ms in [5000, 6000, 90_000, 7000] {
        assert_eq!(add(&head, origin, end_ms).accepted, 1);
    }
    let all = read(&head, TimeRange::ALL);
    let repeated = (0..all.len()).filter(|at| all.is_previous_total(*at));
    let repeated: Vec<_> =
        repeated.map(|at| (all.timestamps[at].0, all.floats[at], all.start(at).0)).collect();
    // Only the second follows a delta, after one second.
    assert_eq!(repeated, [(4999, 0.0, -4), (5999, 1.0, -5), (89_999, 2.0, -4)]);
    assert_eq!((all.len(), all.floats.last()), (10, Some(&4.0)));
}

#[test]
fn a_delta_that_ends_at_the_cut_has_a_baseline_after_a_long_pause() {
    for (origin, expected) in
        [(from_pod(1), &[(100_000, 1.0), (100_001, 2.0)][..]), (None, &[(100_000, 2.0)][..])]
    {
        let head = head(NOW_MS);
        add(&head, origin, 5000);
        head.cut(TimestampMs(100_000));
        assert_eq!(add(&head, origin, 100_000).accepted, 1);
        assert_eq!(stored(&head, TimeRange::from_ms(100_000, NOW_MS)), expected);
    }
}

#[test]
fn equal_deltas_of_two_pods_count_and_their_retries_do_not() {
    let head = head(NOW_MS);
    for pod in [1, 2] {
        assert_eq!(add(&head, from_pod(pod), 5000).accepted, 1);
        let retry = add(&head, from_pod(pod), 5000);
        assert_eq!((retry.accepted, retry.duplicate, retry.repeated_deltas), (0, 1, 1));
    }
    assert_eq!(stored(&head, TimeRange::ALL), [(4101, 0.0), (5000, 1.0), (5001, 2.0)]);
}

#[test]
fn a_retry_counts_once_across_the_raise_of_the_level() {
    let head = head(NOW_MS);
    assert_eq!(add(&head, None, 5000).accepted, 1);
    assert_eq!(add(&head, None, 5000).repeated_deltas, 0, "only deltas with an origin are counted");
    assert_eq!(add(&head, from_pod(1), 5000).duplicate, 1);
    head.cut(TimestampMs(10_000));
    assert_eq!(add(&head, from_pod(1), 5000).duplicate, 1);
}

#[test]
fn a_backlog_is_added_at_the_cut() {
    for (keep_from_ms, total) in [(0, 1.0), (10_000, 0.0)] {
        let head = head(NOW_MS);
        add(&head, from_pod(1), 5000);
        head.drop_published(TimestampMs(10_000), TimestampMs(keep_from_ms));
        for end_ms in [6000, 7000, 6000, 5000, 11_000] {
            assert_eq!(add(&head, from_pod(1), end_ms).refused(), 0, "{end_ms}");
        }
        let rises = [(10_000, 0.0), (10_001, 1.0), (10_002, 2.0), (11_000, 3.0)];
        let expected = rises.map(|(time_ms, rise)| (time_ms, total + rise));
        assert_eq!(stored(&head, TimeRange::from_ms(10_000, NOW_MS)), expected);
    }
}

#[test]
fn a_backlog_that_may_not_be_counted_is_refused() {
    let unmovable = Some(DeltaOrigin { hash: 1, is_movable: false, repeats_total: false });
    for (origin, late_window_ms, forgotten_until_ms, is_counted) in [
        (from_pod(1), 4000, 5999, true),
        (from_pod(1), 3999, 5999, false),
        (from_pod(1), 4000, 6000, false),
        (unmovable, 4000, 5999, false),
        (None, 4000, 5999, false),
    ] {
        let head = head(late_window_ms);
        head.restore_strict_state(RecentDeltas::new(TimestampMs(forgotten_until_ms)));
        head.cut(TimestampMs(10_000));
        let refusal = add(&head, origin, 6000).first_refusal.map(|(_, kind)| kind);
        let expected = (!is_counted).then_some(RefusalKind::TooOld);
        assert_eq!(refusal, expected, "{origin:?}, {late_window_ms}, {forgotten_until_ms}");
    }
}

#[test]
fn a_coarse_total_starts_again_in_the_next_period() {
    for (origin, expected) in [(from_pod(1), (5, 2.0)), (None, (0, 4.0))] {
        let head = head(NOW_MS);
        for (end_ms, schema) in [(7_198_000, 0), (7_199_000, 5), (7_200_000, 5), (7_201_000, 5)] {
            let delta = FloatHistogram {
                schema,
                count: 1.0,
                positive_spans: vec![HistogramSpan { offset: 1, length: 1 }],
                positive_buckets: vec![1.0],
                ..FloatHistogram::default()
            };
            assert_eq!(add_value(&head, origin, end_ms, Some(&delta)).accepted, 1);
        }
        let selected = head.select(&[], TimeRange::ALL, TimestampMs::MIN, 10).expect("nothing is dropped");
        let mut totals = Samples::default();
        chunk::read_merged(&selected[0].chunks, TimestampMs::MIN, TimestampMs::MAX, &mut totals)
            .expect("undamaged");
        assert_eq!(totals.histograms.last().map(|(_, total)| (total.schema, total.count)), Some(expected));
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 64, ..ProptestConfig::default() })]

    #[test]
    fn each_event_counts_once_through_retries_queues_and_cuts(
        sent in prop::collection::vec((0..4_u64, 2..60_i64, 0..40_u8), 1..300),
    ) {
        let head = head(NOW_MS);
        let mut totals = Vec::new();
        let mut cut_ms = 0;
        for (pod, second, step) in &sent {
            // Now and then a window is published, and either kept in the head or dropped.
            if *step < 2 {
                totals.extend(stored(&head, TimeRange::from_ms(cut_ms, cut_ms + 4999)));
                cut_ms += 5000;
                head.drop_published(TimestampMs(cut_ms), TimestampMs(cut_ms - 5000 * i64::from(*step)));
            }
            prop_assert_eq!(add(&head, from_pod(*pod), second * 1000).refused(), 0);
        }
        totals.extend(stored(&head, TimeRange::from_ms(cut_ms, NOW_MS)));
        let rise = |pair: &[(i64, f64)]| if pair[1].1 < pair[0].1 { pair[1].1 } else { pair[1].1 - pair[0].1 };
        let events: BTreeSet<_> = sent.iter().map(|(pod, second, _)| (pod, second)).collect();
        prop_assert_eq!(totals.windows(2).map(rise).sum::<f64>(), events.len() as f64, "{:?}", totals);
    }
}
