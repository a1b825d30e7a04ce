//! Deltas become running totals, in which each of them counts once.

use batch::{AppendBatch, BatchBuilder, BatchOutcome, RefusalKind};
use model::histogram::{CUSTOM_BUCKETS_SCHEMA, HistogramSpan};
use model::{FloatHistogram, LabelSet, Samples, TimeRange, TimestampMs, stale_nan};
use proptest::prelude::*;

use crate::{Head, HeadConfig};

fn head() -> Head {
    Head::new(HeadConfig {
        out_of_order_window_ms: 1_000_000,
        future_ms_max: 0,
        series_max: 9,
        exemplars_max: 0,
    })
}

fn add(
    head: &Head,
    (start_ms, end_ms): (i64, i64),
    value: f64,
    histogram: Option<&FloatHistogram>,
) -> BatchOutcome {
    let mut builder = BatchBuilder::new();
    let index = builder.declare(&LabelSet::from_pairs([("__name__", "orders_total")]));
    builder.push_declared(index, TimestampMs(end_ms), value);
    builder.widen_last_as_delta(TimestampMs(start_ms), None, histogram);
    head.apply(
        TimestampMs(1_000_000),
        &AppendBatch::decode(&builder.finish()).expect("a builder writes batches"),
    )
}

fn stored(head: &Head) -> Samples {
    let selected = head.select(&[], TimeRange::ALL, TimestampMs::MIN, 10).expect("nothing is dropped");
    let mut samples = Samples::default();
    chunk::read_merged(&selected[0].chunks, TimestampMs::MIN, TimestampMs::MAX, &mut samples)
        .expect("undamaged");
    samples
}

fn floats(samples: &Samples) -> Vec<(i64, f64)> {
    samples.timestamps.iter().map(|time_ms| time_ms.0).zip(samples.floats.iter().copied()).collect()
}

/// Adds `(start, end, delta)` twice each, and compares the samples.
fn check(deltas: &[(i64, i64, f64)], expected: &[(i64, f64)]) {
    let head = head();
    for (start_ms, end_ms, value) in deltas {
        assert_eq!(add(&head, (*start_ms, *end_ms), *value, None).accepted, 1, "{end_ms}");
    }
    for (start_ms, end_ms, value) in deltas {
        assert_eq!(add(&head, (*start_ms, *end_ms), *value, None).duplicate, 1, "{end_ms}");
    }
    assert_eq!(floats(&stored(&head)), expected);
}

#[test]
fn a_total_starts_at_zero_and_has_a_baseline_after_a_pause() {
    check(&[(10, 20, 5.0), (20, 30, 2.0), (32, 40, 1.0)], &[(11, 0.0), (20, 5.0), (30, 7.0), (40, 8.0)]);
    check(&[(10, 20, 5.0), (90, 100, 2.0)], &[(11, 0.0), (20, 5.0), (91, 5.0), (100, 7.0)]);
    check(&[(19, 20, 5.0)], &[(20, 0.0), (21, 5.0)]);
    check(&[(1, 900_000, 5.0)], &[(300_001, 0.0), (900_000, 5.0)]);
}

#[test]
fn an_overtaken_delta_is_added_after_the_newest() {
    let expected = [(11, 0.0), (20, 5.0), (30, 5.0), (31, 5.0), (40, 6.0), (41, 8.0)];
    check(&[(10, 20, 5.0), (30, 40, 1.0), (20, 30, 2.0)], &expected);
    check(&[(20, 30, 2.0), (10, 20, 5.0)], &[(20, 0.0), (21, 0.0), (30, 2.0), (31, 7.0)]);
}

#[test]
fn what_cannot_be_counted_is_refused_and_changes_nothing() {
    let head = head();
    add(&head, (10, 20), 5.0, None);
    head.cut(TimestampMs(100));
    for (interval, value, expected) in [
        ((10, 20), 5.0, None),
        ((10, 20), 6.0, Some(RefusalKind::Conflicting)),
        ((5, 10), 1.0, Some(RefusalKind::TooOld)),
        ((20, 30), 1.0, Some(RefusalKind::TooOld)),
        ((999_000, 1_000_001), 1.0, Some(RefusalKind::TooNew)),
    ] {
        assert_eq!(
            add(&head, interval, value, None).first_refusal.map(|(_, kind)| kind),
            expected,
            "{interval:?}"
        );
    }
    assert_eq!(floats(&stored(&head)), [(11, 0.0), (20, 5.0)]);
}

#[test]
fn a_total_continues_over_a_cut_and_starts_again_after_it_was_dropped_or_ended() {
    let head = head();
    add(&head, (10, 20), 5.0, None);
    head.drop_published(TimestampMs(100), TimestampMs(0));
    add(&head, (95, 105), 1.0, None);
    let since = |from_ms| {
        let selected = head.select(&[], TimeRange::ALL, TimestampMs(from_ms), 10).expect("it is not dropped");
        let mut samples = Samples::default();
        chunk::read_merged(&selected[0].chunks, TimestampMs(from_ms), TimestampMs::MAX, &mut samples)
            .expect("undamaged");
        floats(&samples)
    };
    assert_eq!(since(100), [(100, 5.0), (105, 6.0)]);
    head.drop_before(TimestampMs(200));
    add(&head, (195, 205), 9.0, None);
    assert_eq!(since(200), [(200, 0.0), (205, 9.0)]);
    add(&head, (205, 215), stale_nan(), None);
    add(&head, (215, 225), 10.0, None);
    assert_eq!(since(216), [(216, 0.0), (225, 10.0)]);
}

#[test]
fn histograms_are_added_in_their_common_layout() {
    let one = |schema, offset, length: u32| FloatHistogram {
        schema,
        count: f64::from(length),
        sum: 1.0,
        positive_spans: vec![HistogramSpan { offset, length }],
        positive_buckets: vec![1.0; length as usize],
        ..FloatHistogram::default()
    };
    let custom = |bound| FloatHistogram { custom_bounds: vec![bound], ..one(CUSTOM_BUCKETS_SCHEMA, 0, 2) };
    let head = head();
    let deltas = [one(8, 1, 200), one(8, 201, 200), one(3, 1, 1), custom(1.0), custom(1.0), custom(2.0)];
    for (end_ms, delta) in (20..).step_by(10).zip(&deltas) {
        assert_eq!(add(&head, (end_ms - 10, end_ms), 0.0, Some(delta)).accepted, 1);
        assert_eq!(add(&head, (end_ms - 10, end_ms), 0.0, Some(delta)).duplicate, 1);
    }
    let totals = stored(&head).histograms;
    let found: Vec<_> = totals.iter().map(|(_, total)| (total.schema, total.count)).collect();
    let custom = [0.0, 2.0, 4.0, 0.0, 2.0].map(|count| (CUSTOM_BUCKETS_SCHEMA, count));
    assert_eq!(found, [&[(8, 0.0), (8, 200.0), (7, 400.0), (3, 401.0)][..], &custom].concat());
    let resets = totals.windows(2).filter(|two| two[1].1.detect_reset(&two[0].1));
    assert_eq!(resets.map(|two| two[1].1.count).collect::<Vec<_>>(), [0.0, 0.0]);
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 64, ..ProptestConfig::default() })]

    #[test]
    fn in_any_order_and_with_any_retries_the_total_is_the_sum(sent in prop::collection::vec(1..200_i64, 1..300)) {
        let head = head();
        let value = |number: i64| (number % 7) as f64 / 4.0;
        for number in &sent {
            let outcome = add(&head, (number * 1000, number * 1000 + 1000), value(*number), None);
            prop_assert_eq!(outcome.refused(), 0);
        }
        let distinct: std::collections::BTreeSet<i64> = sent.into_iter().collect();
        let totals = stored(&head).floats;
        prop_assert!(totals.is_sorted() && totals[0] == 0.0, "{totals:?}");
        prop_assert_eq!(totals[totals.len() - 1], distinct.into_iter().map(value).sum::<f64>());
    }
}
