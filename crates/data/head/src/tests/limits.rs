//! What a head still takes at its limits, and what it counts as its memory.

use std::sync::Arc;

use batch::{AppendBatch, BatchBuilder, BatchOutcome, RefusalKind};
use model::histogram::HistogramSpan;
use model::{Exemplar, FloatHistogram, LabelSet, MetricMetadata, TimestampMs};

use crate::{Head, HeadConfig, HeadLimits};

const CONFIG: HeadConfig =
    HeadConfig { out_of_order_window_ms: 0, future_ms_max: 1000, series_max: 10_000, exemplars_max: 100 };

fn full() -> HeadLimits {
    HeadLimits { is_full: true, ..HeadLimits::default() }
}

/// Returns a replica that starts from a snapshot of a full head.
fn full_replica(head: &Arc<Head>) -> Arc<Head> {
    let replica = super::support::restored(head, CONFIG);
    replica.set_limits(full());
    replica
}

fn apply(head: &Head, builder: BatchBuilder) -> BatchOutcome {
    head.apply(TimestampMs(0), &AppendBatch::decode(&builder.finish()).expect("a builder writes batches"))
}

fn describe(head: &Head, family: &str, help_bytes: usize) {
    let mut builder = BatchBuilder::new();
    let help = "h".repeat(help_bytes);
    builder.push_metadata(&MetricMetadata { family: family.to_owned(), help, ..MetricMetadata::default() });
    apply(head, builder);
}

fn append_with_exemplar(head: &Head, labels: &LabelSet, time_ms: i64) {
    let time_ms = TimestampMs(time_ms);
    let mut builder = BatchBuilder::new();
    let index = builder.declare(labels);
    builder.push_declared(index, time_ms, 1.0);
    builder.push_exemplar(labels, &Exemplar { labels: LabelSet::empty(), value: 1.0, time_ms });
    assert_eq!(apply(head, builder).accepted, 1);
}

#[test]
fn metadata_counts_and_cannot_keep_a_head_full() {
    let head = Arc::new(Head::new(CONFIG));
    describe(&head, "ordinary", 50);
    (0..2500).for_each(|at| describe(&head, &format!("long{at}"), 4000));
    assert!(head.held_bytes() > 10_000_000);
    head.set_limits(full());
    assert!(head.held_bytes() < 8_500_000);
    describe(&head, "late-and-long", 4000);
    assert_eq!((head.metadata(Some("ordinary")).len(), head.metadata(Some("late-and-long")).len()), (1, 0));
    assert!(full_replica(&head).metadata(None) == head.metadata(None));
    head.set_limits(HeadLimits::default());
    describe(&head, "late-and-long", 4000);
    assert_eq!(head.metadata(Some("late-and-long")).len(), 1);
}

#[test]
fn a_full_head_takes_ordinary_metadata() {
    let head = Head::new(CONFIG);
    head.set_limits(full());
    describe(&head, "late", 50);
    assert_eq!(head.metadata(Some("late")).len(), 1);
}

#[test]
fn exemplars_count_and_cannot_keep_a_head_full() {
    let head = Head::new(CONFIG);
    let long = LabelSet::from_pairs([("__name__", "x".repeat(20_000))]);
    (0..50).for_each(|time_ms| append_with_exemplar(&head, &long, time_ms));
    append_with_exemplar(&head, &LabelSet::from_pairs([("__name__", "stays")]), 500);
    head.drop_before(TimestampMs(100));
    assert!((20_000..40_000).contains(&head.held_bytes()), "the labels count once: {}", head.held_bytes());
    head.set_limits(full());
    assert!(head.held_bytes() < 20_000);
    assert_eq!((head.exemplar_stats().held, head.exemplar_stats().appended), (1, 51));
    head.drop_before(TimestampMs(600));
    assert_eq!(head.exemplar_stats().held, 0);
}

/// Appends a histogram, or a float for no buckets; returns why it was refused.
fn append(head: &Head, labels: &LabelSet, time_ms: i64, buckets: u32) -> Option<RefusalKind> {
    let histogram = (buckets > 0).then(|| FloatHistogram {
        count: f64::from(buckets),
        positive_spans: vec![HistogramSpan { offset: 0, length: buckets }],
        positive_buckets: vec![1.0; buckets as usize],
        ..FloatHistogram::default()
    });
    let mut builder = BatchBuilder::new();
    let index = builder.declare(labels);
    builder.push_declared(index, TimestampMs(time_ms), 1.0);
    builder.widen_last(TimestampMs::ZERO, histogram.as_ref());
    apply(head, builder).first_refusal.map(|(_, kind)| kind)
}

#[test]
fn a_full_head_refuses_histograms_that_are_suddenly_wide() {
    let labels = LabelSet::from_pairs([("__name__", "latency")]);
    let refused = Some(RefusalKind::HeadsFull);
    for (before, buckets, expected) in [
        (0, 511, None),
        (0, 512, refused),
        (10, 320, None),
        (10, 5000, refused),
        (1000, 2001, None),
        (1000, 2002, refused),
    ] {
        let head = Arc::new(Head::new(CONFIG));
        assert_eq!(append(&head, &labels, 1, before), None);
        head.set_limits(full());
        for replica in [full_replica(&head), head] {
            assert_eq!(append(&replica, &labels, 2, buckets), expected, "{buckets} after {before}");
            assert_eq!(append(&replica, &labels, 3, 0), None, "floats go on");
        }
    }
}

fn team_series(team: &str, name: &str, instance: &str) -> LabelSet {
    LabelSet::from_pairs([("__name__", name), ("instance", instance), ("team", team)])
}

/// Adds series of one name until one is refused; returns how many were added, and the refusal.
fn fill(head: &Head, team: &str, name: &str) -> (u64, RefusalKind) {
    let refusal =
        |at: u64| append(head, &team_series(team, name, &at.to_string()), 1, 0).map(|kind| (at, kind));
    (0..=CONFIG.series_max).find_map(refusal).expect("a head has a limit of its own")
}

#[test]
fn reports_have_bounded_room_beyond_the_limit_of_a_team() {
    for (series_max, room) in [(10, 80), (1000, 100)] {
        let head = Head::new(CONFIG);
        head.set_limits(HeadLimits { label: "team".to_owned(), series_max, ..HeadLimits::default() });
        assert_eq!(fill(&head, "a", "requests"), (series_max, RefusalKind::OverLabelLimit));
        for name in ["scrape_timeout_seconds", "scrape_sample_limit", "scrape_body_size_bytes"] {
            assert_eq!(append(&head, &team_series("a", name, "new"), 1, 0), None, "{name}");
        }
        assert_eq!(fill(&head, "a", "up"), (room - 3, RefusalKind::OverLabelLimit));
        assert_eq!(append(&head, &team_series("b", "requests", "new"), 1, 0), None, "others do not notice");
    }
}

#[test]
fn reports_have_bounded_room_beyond_the_total() {
    let head = Head::new(CONFIG);
    head.set_limits(HeadLimits { total_max: 10, ..HeadLimits::default() });
    assert_eq!(fill(&head, "a", "requests"), (10, RefusalKind::OverTotal));
    assert_eq!(fill(&head, "b", "up"), (80, RefusalKind::OverTotal));
}

#[test]
fn a_full_head_has_bounded_room_for_up() {
    let head = Arc::new(Head::new(CONFIG));
    head.set_limits(full());
    let many = (0..32).map(|at| (format!("l{at}"), "v")).chain([("__name__".to_owned(), "up")]);
    for labels in [
        team_series("a", "scrape_series_added", "new"),
        team_series("a", "up", &"x".repeat(2048)),
        LabelSet::from_pairs(many),
    ] {
        assert_eq!(append(&head, &labels, 1, 0), Some(RefusalKind::HeadsFull));
    }
    assert_eq!(fill(&head, "a", "up"), (105, RefusalKind::HeadsFull));
    assert_eq!(fill(&full_replica(&head), "b", "up"), (0, RefusalKind::HeadsFull), "a restart gives no room");
}

#[test]
fn a_census_finds_what_grew_and_what_has_ended_by_memory() {
    let head = Head::new(CONFIG);
    let write = |name: &str, count: usize, value_bytes: usize, time_ms: i64| {
        let mut builder = BatchBuilder::new();
        for number in 0..count {
            let id = format!("{number:0value_bytes$}");
            let index =
                builder.declare(&LabelSet::from_pairs([("__name__", name), ("id", &id), ("job", "cart")]));
            builder.push_declared(index, TimestampMs(time_ms), 1.0);
        }
        assert_eq!(apply(&head, builder).accepted, count as u64);
    };
    write("steady", 3000, 4, 10);
    write("exploding", 500, 2000, 100);
    write("modest", 500, 5, 100);
    write("steady", 3000, 4, 200);
    let grown = head.growth_since(TimestampMs(50), 20);
    let named: Vec<_> = grown.iter().map(|one| (&*one.metric, &*one.job, &*one.label)).collect();
    assert_eq!(named, [("exploding", "cart", "id")]);
    assert_eq!(head.ended_percent(TimestampMs(100)), 0);
    assert!((40..80).contains(&head.ended_percent(TimestampMs(101))));
    assert!(head.stats().label_bytes > 1_000_000);
    head.drop_before(TimestampMs(101));
    assert!(head.stats().label_bytes < 30_000);
    assert_eq!(head.growth_since(TimestampMs(50), 20), []);
}

#[test]
fn deleted_series_leave_alike_on_a_replica_from_a_snapshot() {
    let head = Arc::new(Head::new(CONFIG));
    let labels = |name: &str| LabelSet::from_pairs([("__name__", name), ("job", "cart")]);
    append_with_exemplar(&head, &labels("published"), 5);
    head.drop_published(TimestampMs(10), TimestampMs(0));
    append_with_exemplar(&head, &labels("gone"), 11);
    append_with_exemplar(&head, &labels("resumed"), 20);
    head.delete(&[vec![model::Matcher::equal("job", "cart")]], None, model::TimeRange::ALL)
        .expect("few series");
    append_with_exemplar(&head, &labels("resumed"), 30);
    assert!((20..50).contains(&head.deleted_percent()), "{}", head.deleted_percent());
    for head in [super::support::restored(&head, CONFIG), head] {
        head.remove_deleted();
        let held = ["published", "gone", "resumed"].map(|name| head.has_series(&labels(name)));
        assert_eq!(held, [true, false, true]);
        let stats = head.stats();
        assert_eq!((stats.samples, stats.min_ms, head.deleted_percent()), (3, Some(TimestampMs(20)), 0));
        let visible = head.select(&[], model::TimeRange::ALL, TimestampMs(0), 10).expect("few series");
        assert_eq!(
            visible.iter().flat_map(|series| &series.chunks).map(|chunk| chunk.samples).sum::<u32>(),
            1
        );
    }
}

/// Sends a value for the ten series of a pod; returns how many were accepted.
fn scrape_pod(head: &Head, pod: &str, time_ms: i64, value: f64) -> u64 {
    let mut builder = BatchBuilder::new();
    for metric in 0..10 {
        let index = builder.declare(&team_series("a", &format!("m{metric}"), pod));
        builder.push_declared(index, TimestampMs(time_ms), value);
    }
    apply(head, builder).accepted
}

#[test]
fn ended_series_leave_a_limit_within_bounds() {
    let marker = FloatHistogram::stale().sum;
    let by_team = HeadLimits { label: "team".to_owned(), series_max: 10, ..HeadLimits::default() };
    for earlier in [by_team, HeadLimits { total_max: 10, ..HeadLimits::default() }] {
        let head = Arc::new(Head::new(CONFIG));
        head.set_limits(earlier.clone());
        assert_eq!([scrape_pod(&head, "first", 1, 1.0), scrape_pod(&head, "first", 2, marker)], [10, 10]);
        assert_eq!(scrape_pod(&head, "second", 3, 1.0), 0, "logs of earlier releases replay as they were");
        let limits = HeadLimits { exempts_ended: true, ..earlier };
        head.set_limits(limits.clone());
        assert_eq!([scrape_pod(&head, "second", 3, 1.0), scrape_pod(&head, "second", 4, marker)], [10, 10]);
        let restored = super::support::restored(&head, CONFIG);
        restored.set_limits(limits);
        for replica in [restored, head] {
            for (pod, time_ms, value, accepted) in [
                // A series that begins again counts again.
                ("second", 5, 1.0, 10),
                ("third", 5, 1.0, 0),
                ("second", 6, marker, 10),
                ("third", 7, 1.0, 10),
                ("third", 8, marker, 10),
                // The head has three times the limit.
                ("fourth", 9, 1.0, 0),
            ] {
                assert_eq!(scrape_pod(&replica, pod, time_ms, value), accepted, "{pod} at {time_ms}");
            }
            replica.drop_before(TimestampMs(7));
            assert_eq!(
                [scrape_pod(&replica, "fourth", 9, 1.0), scrape_pod(&replica, "fifth", 9, 1.0)],
                [10, 0]
            );
            assert_eq!(replica.counted_series(), 10);
        }
    }
}

#[test]
fn the_count_of_a_team_leaves_out_its_ended_histograms() {
    let head = Head::new(CONFIG);
    head.set_limits(HeadLimits {
        label: "team".to_owned(),
        series_max: 20,
        exempts_ended: true,
        ..HeadLimits::default()
    });
    for pod in ["old", "new"] {
        assert_eq!(append(&head, &team_series("a", "m0", pod), 1, 3), None);
    }
    scrape_pod(&head, "old", 2, FloatHistogram::stale().sum);
    assert_eq!(head.value_counts("team", 1)[0].series, 1);
}

#[test]
fn a_series_with_only_late_samples_is_outside_the_limits() {
    let head = Head::new(CONFIG);
    let late = Head::new(HeadConfig::LATE);
    head.set_late_window(500);
    head.drop_before(TimestampMs(100));
    let send = |name: &str, times_ms: &[i64]| {
        let mut builder = BatchBuilder::new();
        let index = builder.declare(&team_series("a", name, "pod"));
        times_ms.iter().for_each(|time_ms| builder.push_declared(index, TimestampMs(*time_ms), 1.0));
        let batch = AppendBatch::decode(&builder.finish()).expect("a builder writes batches");
        let mut outcome = head.apply(TimestampMs(0), &batch);
        head.hand_off(&late, &mut outcome);
        if outcome.accepted > 0 {
            let changed = head.metrics_changed_before(&batch, &outcome, TimestampMs::MAX);
            assert_eq!(changed, [(name.to_owned(), TimestampMs(times_ms[0]))], "cached results must end");
        }
        outcome.first_refusal.map(|(_, kind)| kind)
    };
    let earlier = HeadLimits { total_max: 2, ..HeadLimits::default() };
    head.set_limits(earlier.clone());
    assert_eq!(send("replayed", &[1]), None);
    assert_eq!(head.counted_series(), 1, "logs of earlier releases replay as they were");
    head.set_limits(HeadLimits { exempts_late: true, ..earlier });
    for (name, times_ms, refusal) in [
        ("dead", &[1, 99][..], None),
        ("ancient", &[-501], Some(RefusalKind::TooOld)),
        ("live", &[50], None),
        ("live", &[99, 100], None),
        ("dead_at_the_limit", &[1], None),
        // Its late samples have earned it no place.
        ("dead", &[100, 2], Some(RefusalKind::OverTotal)),
    ] {
        assert_eq!(send(name, times_ms), refusal, "{name} at {times_ms:?}");
    }
    assert_eq!((head.stats().series, late.stats().series, late.stats().samples), (2, 4, 6));
}

#[test]
fn a_backlog_meets_the_limits_as_it_would_have_in_real_time() {
    const HOUR_MS: i64 = 3_600_000;
    let limits = HeadLimits {
        label: "team".to_owned(),
        series_max: 3,
        exempts_ended: true,
        exempts_late: true,
        ..HeadLimits::default()
    };
    let send = |head: &Head, pod: i64, hour: i64| {
        let mut builder = BatchBuilder::new();
        let index = builder.declare(&team_series("a", "work", &pod.to_string()));
        builder.push_declared(index, TimestampMs(hour * HOUR_MS), 1.0);
        let batch = AppendBatch::decode(&builder.finish()).expect("a builder writes batches");
        let outcome = head.apply(TimestampMs(13 * HOUR_MS), &batch);
        (outcome.over_limit, head.list_refused_activations(&batch, &outcome).len())
    };
    let head = Arc::new(Head::new(CONFIG));
    head.set_limits(limits.clone());
    // One pod stays, and the other is replaced every two hours without a staleness marker. No window is published meanwhile.
    for hour in 0..=13 {
        assert_eq!([send(&head, 100, hour), send(&head, hour / 2, hour)], [(0, 0); 2], "hour {hour}");
    }
    let replica = super::support::restored(&head, CONFIG);
    replica.set_limits(limits);
    for head in [head, replica] {
        assert_eq!(send(&head, 0, 13), (0, 0), "an inactive series takes the last place");
        assert_eq!(send(&head, 1, 13), (1, 1), "another one is judged like a new series");
        assert_eq!(send(&head, 101, 13), (1, 0));
        assert_eq!((head.stats().series, head.counted_series()), (8, 3));
    }
}
