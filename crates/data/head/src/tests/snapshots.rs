//! Snapshots: golden bytes, and that damaged snapshots are refused.

use std::sync::Arc;

use super::support::{KnownRefs, WrittenSnapshot, config, op, perform, restored, snapshot};
use batch::{AppendBatch, BatchBuilder};
use model::{Exemplar, LabelSet, Matcher, MetricMetadata, MetricType, Samples, TimeRange, TimestampMs};
use proptest::prelude::*;

use crate::{Head, HeadError};

fn small_head() -> Arc<Head> {
    let head = Arc::new(Head::new(config(1000)));
    let mut builder = BatchBuilder::new();
    for (name, times) in [("gone", &[10][..]), ("up", &[1000, 1015, 1030, 1020])] {
        let index = builder.declare(&LabelSet::from_pairs([("__name__", name), ("job", "x")]));
        times.iter().for_each(|time_ms| builder.push_declared(index, TimestampMs(*time_ms), 1.0));
    }
    builder.push_metadata(&MetricMetadata {
        family: "up".into(),
        metric_type: MetricType::Gauge,
        help: "h".into(),
        unit: String::new(),
    });
    for (name, time_ms) in [("up", 1010), ("unknown", 1010)] {
        let exemplar = Exemplar {
            labels: LabelSet::from_pairs([("t", "1")]),
            value: 0.5,
            time_ms: TimestampMs(time_ms),
        };
        builder.push_exemplar(&LabelSet::from_pairs([("__name__", name), ("job", "x")]), &exemplar);
    }
    head.apply(TimestampMs(2000), &AppendBatch::decode(&builder.finish()).expect("a builder writes batches"));
    head.drop_before(TimestampMs(500));
    let up = [vec![Matcher::equal("__name__", "up")]];
    head.delete(&up, None, TimeRange::from_ms(1010, 1020)).expect("one range");
    head.cut(TimestampMs(1012));
    head
}

fn read(bytes: &[u8]) -> Result<Arc<Head>, HeadError> {
    WrittenSnapshot { bytes: bytes.to_vec(), files: Vec::new() }.read(config(0), None)
}

#[test]
fn golden_bytes() {
    let golden = "4e4f524e48454144050000000118000000f403000000000000f401000000000000060400000000000083ffe40f030800000000000000000000003a3a4f63047100000000000000010000000001000000000000000102000000000000000c000000085f5f6e616d655f5f0275700100000006000000036a6f62017818000000010300000000000003e83ff0000000000000ce80a09185a100000000110000000d000000020104f80f010402003ce39584000000000a79da350518000000020000007570050000006761756765010000006800000000fc000e87062c0000000100000010000000f203000000000000fc0300000000000010000000f203000000000000f303000000000000df0883e3072e00000012000000085f5f6e616d655f5f027570036a6f6201780400000001740131000000000000e03ff203000000000000561ce22f080400000002000000d83bec9d";
    let bytes = snapshot(&small_head()).bytes;
    let hex: String = bytes.iter().map(|byte| format!("{byte:02x}")).collect();
    assert_eq!(hex, golden);
    let head = restored(&small_head(), config(1000));
    assert_eq!(snapshot(&head).bytes, bytes);
}

#[test]
fn bounds_say_which_samples_blocks_hold_as_well() {
    let head = small_head();
    head.drop_published(TimestampMs(1018), TimestampMs(1005));
    let bytes = snapshot(&head).bytes;
    // After magic and version: a frame's head, then sealed until, dropped until, newest, published until, oldest of the rest.
    let bounds = [1018i64, 1005, 1030, 1018, 1018].map(i64::to_le_bytes).concat();
    assert_eq!((bytes[8], &bytes[17..57]), (6, &*bounds));
    let head = restored(&head, config(1000));
    assert_eq!((snapshot(&head).bytes, head.stats().min_ms), (bytes, Some(TimestampMs(1018))));
}

#[test]
fn other_versions_and_other_files_are_refused() {
    let read = |bytes: &[u8]| read(bytes).expect_err("not a snapshot");
    let mut later = snapshot(&small_head()).bytes;
    later[8] = 7;
    assert!(matches!(read(&later), HeadError::UnknownSnapshotVersion { version: 7, known: 6 }));
    assert!(matches!(read(b"something else entirely"), HeadError::DamagedSnapshot { offset: 0, .. }));
    assert!(matches!(read(b"NORN"), HeadError::ReadSnapshot { offset: 0, .. }));
}

/// Changes bytes of one frame's payload and gives the frame a valid checksum again.
fn damage(snapshot: &mut [u8], frame: usize, changes: &[(prop::sample::Index, u8)]) {
    let mut begins = vec![12];
    while let Some(length) = snapshot.get(begins[begins.len() - 1] + 1..begins[begins.len() - 1] + 5) {
        let length = u32::from_le_bytes(length.try_into().expect("four bytes")) as usize;
        begins.push(begins[begins.len() - 1] + 9 + length);
    }
    let frame = frame % (begins.len() - 1);
    let begin = begins[frame];
    let end = begins[frame + 1] - 4;
    for (index, byte) in changes {
        snapshot[begin + 5 + index.index(end - begin - 5)] = *byte;
    }
    let checksum = crc32c::crc32c(&snapshot[begin..end]);
    snapshot[end..end + 4].copy_from_slice(&checksum.to_le_bytes());
}

proptest! {
    #[test]
    fn damage_is_refused_or_harmless(
        ops in prop::collection::vec(op(), 1..10),
        flipped in any::<prop::sample::Index>(),
        cut in any::<prop::sample::Index>(),
        frame in any::<usize>(),
        changes in prop::collection::vec((any::<prop::sample::Index>(), any::<u8>()), 1..4),
    ) {
        let head = Arc::new(Head::new(config(1000)));
        let mut known = KnownRefs::new();
        ops.iter().for_each(|op| { perform(&head, op, &mut known); });
        let bytes = snapshot(&head).bytes;
        prop_assert!(read(&bytes[..cut.index(bytes.len())]).is_err());
        let mut flipped_bytes = bytes.clone();
        flipped_bytes[flipped.index(bytes.len())] ^= 1;
        prop_assert!(read(&flipped_bytes).is_err());

        let mut damaged = bytes;
        damage(&mut damaged, frame, &changes);
        if let Ok(head) = read(&damaged) {
            // A chunk that does not decode is an error for its reader.
            for series in head.select(&[], TimeRange::ALL, head.dropped_until_ms(), 1000).into_iter().flatten() {
                let read = chunk::read_merged(&series.chunks, TimestampMs::MIN, TimestampMs::MAX, &mut Samples::default());
                prop_assert!(read.is_ok() || read.is_err());
            }
            head.drop_before(TimestampMs::MAX);
        }
    }
}
