//! The strict rules of appends, and what writers and lists see of series that ended or were deleted.

use batch::{AppendBatch, BatchBuilder, BatchOutcome, RefusalKind};
use model::{LabelSet, Matcher, Samples, TimeRange, TimestampMs, stale_nan};
use proptest::prelude::*;

use crate::{Head, HeadConfig, SelectionCache, TimesFilter};

fn lenient_head() -> Head {
    let head = Head::new(HeadConfig {
        out_of_order_window_ms: 0,
        future_ms_max: 0,
        series_max: 9,
        exemplars_max: 0,
    });
    head.set_late_window(10_000_000);
    head
}

fn strict_head() -> Head {
    let head = lenient_head();
    head.enable_strict_rules();
    head
}

/// Appends a sample, or a delta if it has a start.
fn apply(head: &Head, name: &str, start_ms: Option<i64>, time_ms: i64, value: f64) -> BatchOutcome {
    let mut builder = BatchBuilder::new();
    let index = builder.declare(&LabelSet::from_pairs([("__name__", name), (name, "x")]));
    builder.push_declared(index, TimestampMs(time_ms), value);
    if let Some(start_ms) = start_ms {
        builder.widen_last_as_delta(TimestampMs(start_ms), None, None);
    }
    head.apply(
        TimestampMs(1_000_000),
        &AppendBatch::decode(&builder.finish()).expect("a builder writes batches"),
    )
}

fn refusal(outcome: BatchOutcome) -> Option<RefusalKind> {
    outcome.first_refusal.map(|(_, kind)| kind)
}

fn delete(head: &Head, name: &str, range: TimeRange) {
    head.delete(&[vec![Matcher::equal("__name__", name)]], None, range).expect("few ranges");
}

fn values(head: &Head) -> Vec<f64> {
    let selected = head.select(&[], TimeRange::ALL, TimestampMs::MIN, 10).expect("nothing is dropped");
    let mut samples = Samples::default();
    chunk::read_merged(&selected[0].chunks, TimestampMs::MIN, TimestampMs::MAX, &mut samples)
        .expect("undamaged");
    samples.floats
}

#[test]
fn a_marker_is_skipped_if_its_series_continues() {
    for (later, is_skipped) in [
        (&[][..], false),
        (&[(1000, 1.0)], true),
        (&[(1001, 1.0)], true),
        (&[(301_000, 1.0)], true),
        (&[(301_001, 1.0)], false),
        (&[(2000, stale_nan()), (3000, 1.0)], false),
        (&[(2000, 1.0), (3000, stale_nan())], true),
    ] {
        for (head, is_skipped) in [(strict_head(), is_skipped), (lenient_head(), false)] {
            apply(&head, "m", None, 500, 1.0);
            for (time_ms, value) in later {
                apply(&head, "m", None, *time_ms, *value);
            }
            let outcome = apply(&head, "m", None, 1000, stale_nan());
            assert_eq!(outcome.skipped_markers, u64::from(is_skipped), "{later:?}");
            assert_eq!(outcome.accepted + outcome.refused(), u64::from(!is_skipped), "{later:?}");
        }
    }
}

#[test]
fn a_deleted_sample_that_comes_again_is_refused() {
    for start_ms in [None, Some(5)] {
        for (head, expected) in [(strict_head(), Some(RefusalKind::Deleted)), (lenient_head(), None)] {
            apply(&head, "m", start_ms, 20, 4.0);
            delete(&head, "m", TimeRange::ALL);
            assert_eq!(refusal(apply(&head, "m", start_ms, 20, 4.0)), expected, "{start_ms:?}");
            assert_eq!(apply(&head, "m", start_ms, 30, 1.0).accepted, 1);
            if expected.is_some() {
                assert_eq!(values(&head).last(), Some(&1.0), "a deleted total starts again");
            }
        }
    }
}

#[test]
fn a_delta_that_may_have_been_counted_before_is_refused() {
    let head = lenient_head();
    apply(&head, "m", Some(5), 20, 1.0);
    head.enable_strict_rules();
    assert_eq!(refusal(apply(&head, "m", Some(7), 20, 1.0)), Some(RefusalKind::Conflicting));
    assert_eq!(apply(&head, "m", Some(7), 15, 1.0).accepted, 1, "no sample marks its end, so it is new");
    assert_eq!(values(&head).last(), Some(&2.0));
}

#[test]
fn a_delta_between_a_marker_and_the_next_total_counts() {
    let head = strict_head();
    apply(&head, "m", Some(5), 20, stale_nan());
    apply(&head, "m", Some(40), 50, 1.0);
    assert_eq!(apply(&head, "m", Some(25), 30, 2.0).accepted, 1);
    assert_eq!(values(&head).last(), Some(&3.0));
}

#[test]
fn a_total_starts_after_the_deltas_of_workers_in_another_form_of_its_series() {
    let head = strict_head();
    for worker in 0..20 {
        apply(&head, "old_form", Some(worker), 10_000, 1.0);
    }
    apply(&head, "new_form", Some(10_000), 20_000, 1.0);
    let selected = head.select(&[], TimeRange::ALL, TimestampMs::MIN, 10).expect("nothing is dropped");
    let chunks: Vec<_> = selected.into_iter().flat_map(|series| series.chunks).collect();
    let mut merged = Samples::default();
    chunk::read_merged(&chunks, TimestampMs::MIN, TimestampMs::MAX, &mut merged).expect("undamaged");
    let rise = |pair: &[f64]| if pair[1] < pair[0] { pair[1] } else { pair[1] - pair[0] };
    assert_eq!(merged.floats.windows(2).map(rise).sum::<f64>(), 21.0, "{:?}", merged.floats);
}

#[test]
fn deleted_series_leave_the_lists_until_they_are_written_again() {
    let head = strict_head();
    let cache = SelectionCache::new(1 << 20);
    let lists = || {
        let values = cache
            .label_values(
                &head,
                "__name__",
                &[],
                TimeRange::ALL,
                None,
                &mut memory::QueryMemory::unlimited().empty(),
            )
            .expect("few values");
        (values.join(" "), head.label_names(&[], TimeRange::ALL, None).expect("few names").join(" "))
    };
    head.cut(TimestampMs(10));
    for (name, time_ms) in [("gone", 20), ("part", 20), ("part", 30), ("late", 5)] {
        apply(&head, name, None, time_ms, 1.0);
    }
    head.hand_off(&Head::new(HeadConfig::LATE), &mut BatchOutcome::default());
    assert_eq!(lists().0, "gone late part");
    for name in ["gone", "part", "late"] {
        delete(&head, name, TimeRange::from_ms(0, 25));
    }
    assert_eq!(lists(), ("part".to_owned(), "__name__ part".to_owned()));
    apply(&head, "gone", None, 40, 1.0);
    apply(&head, "late", None, 40, 1.0);
    assert_eq!(lists().0, "gone late part");
    // Without selectors, a delete does not make the times of other series count.
    apply(&head, "new", None, 50, 1.0);
    let early = head.label_values("__name__", &[], TimeRange::from_ms(0, 45), None).expect("few values");
    assert_eq!(early, ["gone", "late", "new", "part"]);
    assert_eq!(head.select(&[], TimeRange::ALL, TimestampMs::MIN, 10).expect("few series").len(), 4);
}

#[test]
fn writers_learn_which_series_were_left_open() {
    let head = strict_head();
    for (name, samples) in [
        ("open", &[(10, 1.0), (20, 1.0), (30, 1.0)][..]),
        ("ended", &[(10, 1.0), (20, stale_nan())]),
        ("back", &[(10, 1.0), (20, stale_nan()), (30, 1.0)]),
        ("continued", &[(30, 1.0), (40, 1.0)]),
        ("old", &[(1, 1.0)]),
    ] {
        for (time_ms, value) in samples {
            apply(&head, name, None, *time_ms, *value);
        }
    }
    let found = |only_idle| {
        let filter = TimesFilter { range: TimeRange::from_ms(5, 39), only_idle, times_max: 2 };
        let found = head
            .sample_times(&[Vec::new()], filter, &mut memory::QueryMemory::unlimited().empty())
            .expect("few series");
        found
            .iter()
            .map(|series| format!("{} {:?}", series.labels.metric_name(), series.times_ms))
            .collect::<Vec<_>>()
    };
    assert_eq!(found(true), ["open [20, 30]", "back [30]"]);
    assert_eq!(found(false), ["open [20, 30]", "back [30]", "continued [30]"]);
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 64, ..ProptestConfig::default() })]

    #[test]
    fn deltas_of_many_workers_count_once_each(sent in prop::collection::vec((1..5_i64, 10..40_i64), 1..200)) {
        let head = strict_head();
        for (start_ms, end_ms) in &sent {
            prop_assert_eq!(refusal(apply(&head, "m", Some(*start_ms), *end_ms, 1.0)), None);
        }
        let distinct: std::collections::BTreeSet<_> = sent.into_iter().collect();
        let totals = values(&head);
        prop_assert!(totals.is_sorted(), "{totals:?}");
        prop_assert_eq!(totals[totals.len() - 1], distinct.len() as f64);
    }
}
