//! A head whose sealed chunks are stored in files answers like one that keeps them in memory.

use std::io::ErrorKind;
use std::sync::Arc;

use super::support::{config, snapshot};
use batch::{AppendBatch, BatchBuilder, BatchOutcome};
use model::{BlockRange, LabelSet, SeriesRef, TimeRange, TimestampMs};
use seeded_random::RandomNumbers;

use crate::{Head, HeadError, SealedFile};

const SERIES: usize = 5;
/// Enough samples of eight random bytes to fill some segments.
const SAMPLES: i64 = 130_000;

fn apply(head: &Head, stamp_ms: i64, builder: BatchBuilder) -> BatchOutcome {
    head.apply(
        TimestampMs(stamp_ms),
        &AppendBatch::decode(&builder.finish()).expect("a builder writes batches"),
    )
}

/// Fills a head with floats that do not compress.
fn fill(head: &Head) -> Vec<SeriesRef> {
    let mut builder = BatchBuilder::new();
    for number in 0..SERIES {
        builder.declare(&LabelSet::from_pairs([("i", &number.to_string())]));
    }
    let refs = apply(head, 0, builder).declared_refs;
    let refs: Vec<SeriesRef> = refs.into_iter().map(|known| known.expect("below the limit")).collect();
    let mut random = RandomNumbers::new(1);
    for time_ms in 0..SAMPLES {
        let mut builder = BatchBuilder::new();
        for series in &refs {
            builder.push_ref(*series, TimestampMs(time_ms), f64::from_bits(random.bits() >> 2));
        }
        assert_eq!(apply(head, time_ms, builder).accepted, SERIES as u64);
    }
    refs
}

#[test]
fn files_hold_what_memory_held() {
    let directory = tempfile::tempdir().expect("the system has a directory for temporary files");
    let files = Arc::new(Head::in_directory(config(1000), directory.path()));
    let memory = Arc::new(Head::new(config(1000)));
    assert_eq!(fill(&files), fill(&memory));
    let stats = files.stats();
    assert!(stats.spooled_bytes > 2 << 20 && stats.spool_failures == 0, "{stats:?}");
    assert!(stats.bytes + stats.spooled_bytes / 2 < memory.stats().bytes, "files are not memory: {stats:?}");
    let all =
        |head: &Head| head.select(&[], TimeRange::ALL, head.dropped_until_ms(), 10).expect("few series");
    let window = |head: &Head| head.window(BlockRange::from_ms(0, SAMPLES / 2)).collect::<Vec<_>>();
    assert!(all(&files) == all(&memory) && window(&files) == window(&memory));
    let mut written = snapshot(&files);
    let in_memory = snapshot(&memory);
    assert!(written.bytes == in_memory.bytes, "equal heads write equal bytes");
    assert!(written.bytes.len() < 2 << 20, "sealed chunks are not copied: {}", written.bytes.len());
    assert_eq!(written.digest(), in_memory.digest());
    let links = tempfile::tempdir().expect("the system has a directory for temporary files");
    for file in &mut written.files {
        let link = links.path().join(format!("{:032x}", file.hash));
        std::fs::hard_link(file.path().expect("it lies in a file"), &link).expect("one file system");
        *file = SealedFile::open(&link).expect("it was just linked");
    }
    let restored = written.read(config(1000), Some(directory.path())).expect("just written");
    links.close().expect("nobody needs the names any more");
    assert!(all(&restored) == all(&memory));
    let kept = all(&files);
    for head in [&files, &memory] {
        head.drop_before(TimestampMs(SAMPLES - 10));
    }
    assert!(
        files.stats().spooled_bytes < 4 << 20,
        "files go when nothing in them is needed: {:?}",
        files.stats()
    );
    assert!(all(&files) == all(&memory));
    assert!(kept == all(&restored), "what a reader took stays readable");
}

#[test]
fn a_missing_or_damaged_file_is_named() {
    let memory = Arc::new(Head::new(config(1000)));
    fill(&memory);
    let good = snapshot(&memory);
    let wanted = good.files[1].hash;
    let mut bytes = good.files[1].bytes.to_vec();
    bytes[12_345] ^= 1;
    let damaged = SealedFile::in_memory(bytes.into());
    for (found, what) in [(None, ErrorKind::NotFound), (Some(damaged), ErrorKind::InvalidData)] {
        let file = |hash| if hash == wanted { found.clone().ok_or(what.into()) } else { good.file(hash) };
        match Head::read_snapshot(config(1000), None, &mut &*good.bytes, &file) {
            Err(HeadError::SnapshotFile { hash, source }) => {
                assert_eq!((hash, source.kind()), (wanted, what))
            }
            other => panic!("{other:?}"),
        }
    }
}
