//! A frozen head is written as it was, whatever is applied meanwhile.

use std::io::{self, Write};
use std::sync::Arc;

use super::support::{
    HeadCommand, KnownRefs, SharedBuffer, WrittenSnapshot, check_equal, config, op, perform, snapshot,
};
use batch::{AppendBatch, BatchBuilder};
use model::{LabelSet, SeriesRef, TimestampMs};
use proptest::prelude::*;

use crate::{Head, HeadConfig};

/// Returns the head of a replica that applied these entries and no other.
fn replica(ops: &[(HeadCommand, bool)]) -> Arc<Head> {
    let head = Arc::new(Head::new(config(300)));
    let mut known = KnownRefs::new();
    ops.iter().for_each(|(op, _)| drop(perform(&head, op, &mut known)));
    head
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(60))]

    #[test]
    fn what_comes_after_a_freeze_is_not_in_it(ops in prop::collection::vec((op(), any::<bool>()), 1..30)) {
        let head = Arc::new(Head::new(config(300)));
        let mut known = KnownRefs::new();
        let mut freezes = Vec::new();
        for (at, (op, freezes_before)) in ops.iter().enumerate() {
            if *freezes_before {
                let stream = SharedBuffer::default();
                freezes.push((at, head.freeze(Box::new(stream.clone())), stream));
            }
            perform(&head, op, &mut known);
        }
        for (at, frozen, stream) in freezes {
            let written = WrittenSnapshot::finish(frozen, &stream);
            let expected = replica(&ops[..at]);
            check_equal(&written.read(config(300), None).expect("it was just written"), &expected)?;
            prop_assert_eq!(written.digest(), snapshot(&expected).digest());
        }
        check_equal(&head, &replica(&ops))?;
    }
}

const SERIES: usize = 1000;
const MANY: HeadConfig = HeadConfig {
    out_of_order_window_ms: 1000,
    future_ms_max: i64::MAX,
    series_max: u64::MAX,
    exemplars_max: 9,
};

fn apply(head: &Head, time_ms: i64, builder: BatchBuilder) -> Vec<Option<SeriesRef>> {
    head.apply(
        TimestampMs(time_ms),
        &AppendBatch::decode(&builder.finish()).expect("a builder writes batches"),
    )
    .declared_refs
}

/// Declares series of a generation, with a sample each.
fn declare(head: &Head, generation: usize, time_ms: i64) -> Vec<SeriesRef> {
    let mut builder = BatchBuilder::new();
    for number in 0..SERIES {
        let set = LabelSet::from_pairs([("g", generation.to_string()), ("i", number.to_string())]);
        let series = builder.declare(&set);
        builder.push_declared(series, TimestampMs(time_ms), number as f64);
    }
    apply(head, time_ms, builder).into_iter().map(|series| series.expect("there is no limit")).collect()
}

/// Adds a sample to some of the series, spread over all slots.
fn touch(head: &Head, series: &[SeriesRef], time_ms: i64) {
    let mut builder = BatchBuilder::new();
    series
        .iter()
        .skip(time_ms as usize % 7)
        .step_by(7)
        .for_each(|series| builder.push_ref(*series, TimestampMs(time_ms), 0.5));
    apply(head, time_ms, builder);
}

/// Fills a head so that half of its slots are free; returns the refs of the others.
fn half_full(head: &Head) -> Vec<SeriesRef> {
    let kept = declare(head, 0, 1000);
    declare(head, 1, 1);
    declare(head, 2, 1000);
    head.drop_before(TimestampMs(500));
    kept
}

#[test]
fn slots_change_before_and_after_their_turn() {
    let head = Arc::new(Head::new(MANY));
    let model = Arc::new(Head::new(MANY));
    let kept = half_full(&head);
    assert_eq!(half_full(&model), kept);
    let stream = SharedBuffer::default();
    let mut frozen = head.freeze(Box::new(stream.clone()));
    let mut time_ms = 1001;
    while frozen.step().expect("memory takes all bytes") {
        touch(&head, &kept, time_ms);
        time_ms += 1;
        if time_ms == 1004 {
            declare(&head, 3, time_ms);
        }
        if time_ms == 1010 {
            head.drop_before(TimestampMs(1002));
        }
    }
    assert!(time_ms >= 1010, "a snapshot takes many steps");
    let written = WrittenSnapshot::taken(&frozen, &stream);
    let read = written.read(MANY, None).expect("it was just written");
    check_equal(&read, &model).expect("as it was");
}

/// A disk that is full after some bytes.
struct FullDisk(usize);

impl Write for FullDisk {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0 = self.0.checked_sub(bytes.len()).ok_or(io::ErrorKind::StorageFull)?;
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[test]
fn a_stream_that_fails_ends_the_snapshot_and_nothing_else() {
    let head = Arc::new(Head::new(MANY));
    let kept = half_full(&head);
    let mut frozen = head.freeze(Box::new(FullDisk(1000)));
    let failed = loop {
        match frozen.step() {
            Ok(true) => touch(&head, &kept, 1001),
            Ok(false) => panic!("the snapshot is longer than that"),
            Err(error) => break error,
        }
    };
    assert_eq!(failed.kind(), io::ErrorKind::StorageFull);
    drop(frozen);
    touch(&head, &kept, 1008);
    check_equal(&super::support::restored(&head, MANY), &head).expect("the next one succeeds");
}
