//! Log entries whose values are differences to samples of the head, whatever is applied between packing and unpacking.

use batch::{AppendBatch, BatchBuilder, BatchOutcome, pack_entry, unpack_entry};
use bytes::Bytes;
use model::{LabelSet, Samples, SeriesRef, TimeRange, TimestampMs};

use crate::{Head, HeadConfig};

const STAMP: TimestampMs = TimestampMs(1_000_000);

/// Returns a head with one series, whose sample at 1 ms is 1000.5.
fn head() -> (Head, SeriesRef) {
    let config = HeadConfig { out_of_order_window_ms: 0, future_ms_max: 0, series_max: 1, exemplars_max: 0 };
    let head = Head::new(config);
    let mut builder = BatchBuilder::new();
    let index = builder.declare(&LabelSet::from_pairs([("__name__", "a")]));
    builder.push_declared(index, TimestampMs(1), 1000.5);
    let outcome = head.apply(STAMP, &AppendBatch::decode(&builder.finish()).expect("a batch"));
    let series = outcome.declared_refs[0].expect("there is room");
    (head, series)
}

fn entry(head: &Head, series: SeriesRef, time_ms: i64, value: f64) -> Bytes {
    let mut builder = BatchBuilder::new();
    builder.push_ref(series, TimestampMs(time_ms), value);
    pack_entry(&[builder.finish()], head)
}

fn apply(head: &Head, entry: &[u8]) -> BatchOutcome {
    head.apply(STAMP, &unpack_entry(entry, 1, head).expect("an entry")[0])
}

fn values(head: &Head) -> Vec<f64> {
    let from_ms = head.dropped_until_ms();
    let series = head.select(&[], TimeRange::ALL, from_ms, 1).expect("it is fresh");
    let mut samples = Samples::default();
    chunk::read_merged(&series[0].chunks, from_ms, TimestampMs::MAX, &mut samples).expect("chunks");
    samples.floats
}

#[test]
fn a_base_is_found_after_later_samples_came() {
    // With 300 entries in flight, the base ends up in a sealed chunk.
    let (head, series) = head();
    let expected: Vec<f64> = (0..300).map(|step| 1000.5 + f64::from(step)).collect();
    let entries: Vec<Bytes> =
        (2..).zip(&expected[1..]).map(|(time_ms, value)| entry(&head, series, time_ms, *value)).collect();
    assert!(entries.iter().all(|entry| apply(&head, entry).accepted == 1));
    assert_eq!(values(&head), expected);
}

#[test]
fn a_sample_whose_base_was_dropped_is_asked_for_again() {
    let (head, series) = head();
    let late = entry(&head, series, 30, 1003.5);
    assert_eq!(apply(&head, &entry(&head, series, 20, 1002.5)).accepted, 1);
    head.drop_before(TimestampMs(10));
    let outcome = apply(&head, &late);
    assert_eq!((outcome.accepted, outcome.unknown_samples), (0, vec![0]));
    assert_eq!(values(&head), [1002.5]);
}
