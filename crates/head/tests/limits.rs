//! What a head still takes at its limits, and what it counts as its memory.

mod support;

use std::sync::Arc;

use batch::{AppendBatch, BatchBuilder, BatchOutcome};
use head::{Head, HeadConfig, HeadLimits};
use model::{Exemplar, LabelSet, MetricMetadata, TimestampMs};

const CONFIG: HeadConfig =
    HeadConfig { out_of_order_window_ms: 0, future_ms_max: 1000, series_max: 10_000, exemplars_max: 100 };

fn full() -> HeadLimits {
    HeadLimits { is_full: true, ..HeadLimits::default() }
}

/// Returns a replica that starts from a snapshot of a full head.
fn full_replica(head: &Arc<Head>) -> Arc<Head> {
    let replica = support::restored(head, CONFIG);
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
    describe(&head, "late", 50);
    assert_eq!((head.metadata(Some("ordinary")).len(), head.metadata(Some("late")).len()), (1, 0));
    assert!(full_replica(&head).metadata(None) == head.metadata(None));
    head.set_limits(HeadLimits::default());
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
