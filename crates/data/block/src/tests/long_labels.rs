//! Blocks whose labels are too large for the heap.

use std::sync::Arc;

use model::{BlockRange, LabelSet, Samples, TimeRange};
use object_store::memory::InMemory;
use xxhash_rust::xxh3::xxh3_64;

use super::support::{labels, spec};
use crate::{BlockInput, BlockReader, NoDeletions, ObjectStoreReader};

/// Returns a series with a label of 1 KiB that hardly compresses.
fn make_series(number: u64) -> LabelSet {
    let words = (0..64u64).map(|word| xxh3_64(&(number << 8 | word).to_le_bytes()));
    let statement: String = words.map(|word| format!("{word:016x}")).collect();
    labels(&[("__name__", "queries"), ("statement", &statement)])
}

#[tokio::test]
async fn long_labels_are_read_back_from_files_or_without_a_disk() {
    let range = BlockRange::from_ms(0, 1000);
    let mut samples = Samples::default();
    samples.push(range.start, 1.0);
    let mut series: Vec<LabelSet> = (0..17_000).map(make_series).collect();
    series.sort();
    let dir = tempfile::tempdir().expect("a directory");
    let inputs = series.iter().map(|labels| BlockInput { labels, samples: &samples });
    let built = crate::build_in_files(&spec(range), inputs, dir.path()).expect("valid");
    assert!(crate::divide_object(&built.meta.series_object).len() > 1);
    let store = Arc::new(InMemory::new());
    crate::upload_merged(&*store, &built).await.expect("the store is empty");

    for (spool_dir, is_on_heap) in [(dir.path().to_owned(), false), (dir.path().join("missing"), true)] {
        let objects = Arc::new(ObjectStoreReader::with_spool(store.clone(), spool_dir));
        let reader = BlockReader::open(objects, built.meta.clone()).await.expect("undamaged");
        assert_eq!(reader.memory_bytes() > 8 << 20, is_on_heap);
        assert!(reader.series(&[], &TimeRange::ALL, None, &NoDeletions).expect("undamaged") == series);
    }
    // Only a verification reads the column, whose values go on after its dictionary has ended.
    let objects = ObjectStoreReader::with_spool(store, dir.path().to_owned());
    let verification = crate::verify(&objects, &built.meta, &|_| {}).await.expect("the store answers");
    assert!(verification.errors.is_empty(), "{:?}", verification.errors);
}
