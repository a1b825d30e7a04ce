//! Lists of exemplars, statistics and sample times reserve their memory as they grow.

use batch::{AppendBatch, BatchBuilder};
use memory::{MemoryPool, MemoryReservation};
use model::{Exemplar, LabelSet, TimeRange, TimestampMs};

use crate::{Head, HeadConfig, HeadError, TimesFilter};

const SERIES: usize = 1000;
const VALUE_BYTES: usize = 100;

fn fill_head() -> Head {
    let head = Head::new(HeadConfig {
        out_of_order_window_ms: 0,
        future_ms_max: 10,
        series_max: 10_000,
        exemplars_max: 10_000,
    });
    let time_ms = TimestampMs(1);
    let mut builder = BatchBuilder::new();
    for number in 0..SERIES {
        let labels = LabelSet::from_pairs([("id", format!("{number:0VALUE_BYTES$}"))]);
        let declared = builder.declare(&labels);
        builder.push_declared(declared, time_ms, 1.0);
        builder.push_exemplar(&labels, &Exemplar { labels: labels.clone(), value: 1.0, time_ms });
    }
    head.apply(time_ms, &AppendBatch::decode(&builder.finish()).expect("a builder writes batches"));
    head
}

/// Checks that a list of all series needs more memory than their text, and keeps it reserved.
fn check_list(count_entries: impl Fn(&Head, &mut MemoryReservation) -> Result<usize, HeadError>) {
    let head = fill_head();
    let pool = MemoryPool::new(u64::MAX);
    let text_bytes = (SERIES * VALUE_BYTES) as u64;
    let refused = count_entries(&head, &mut pool.query(text_bytes).empty());
    assert!(matches!(refused, Err(HeadError::Memory(_))), "{refused:?}");
    let mut memory = pool.query(10 * text_bytes).empty();
    assert_eq!(count_entries(&head, &mut memory).expect("the list fits"), SERIES);
    assert!(memory.bytes() > text_bytes);
}

#[test]
fn exemplars_are_reserved() {
    check_list(|head, memory| Ok(head.exemplars(&[Vec::new()], TimeRange::ALL, memory)?.len()));
}

#[test]
fn statistics_are_reserved() {
    check_list(|head, memory| Ok(head.cardinality(SERIES, memory)?.pairs.len()));
}

#[test]
fn sample_times_are_reserved() {
    let filter = TimesFilter { range: TimeRange::ALL, only_idle: false, times_max: 1 };
    check_list(|head, memory| Ok(head.sample_times(&[Vec::new()], filter, memory)?.len()));
}
