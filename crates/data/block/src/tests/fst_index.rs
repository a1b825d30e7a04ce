//! A stored block whose index has version 1 is read, verified, merged and adopted.
//!
//! Nothing writes that version, so the folder `fst_index` holds the block of `golden` with such an index.

use std::sync::Arc;

use bytes::Bytes;
use model::{BlockId, BlockMeta, MatchOp, Matcher, ObjectMeta, SortRange, TimeRange};
use object_store::memory::InMemory;

use super::golden::{small_block, small_series};
use super::support::{MemoryReader, open, scan, select_plain};
use crate::{BlockReader, BuiltBlock, MergeOutput, NoDeletions, ObjectStoreReader, RangeReader};

fn stored_block() -> BuiltBlock {
    let mut block = small_block();
    block.series_bytes = Bytes::from_static(include_bytes!("fst_index/series.parquet"));
    block.chunks_bytes = Bytes::from_static(include_bytes!("fst_index/chunks.parquet"));
    block.meta.chunks_object =
        ObjectMeta { size_bytes: 583, tail_bytes: 448, crc32c: 2_823_800_596, ..block.meta.chunks_object };
    block.meta.series_object =
        ObjectMeta { size_bytes: 2452, tail_bytes: 1641, crc32c: 2_454_239_781, ..block.meta.series_object };
    block
}

/// Checks that a block is intact, has an index of this version, and answers like a scan of its series.
async fn check(objects: &dyn RangeReader, block: &BlockReader, version: u8) {
    let found = crate::verify(objects, block.meta(), &|_| {}).await.expect("memory answers");
    assert!(found.errors.is_empty(), "{:?}", found.errors);
    let found = crate::inspect(objects, block.meta()).await.expect("undamaged");
    let (_, location) = found.series.key_values.iter().find(|(key, _)| key == "norn.index").expect("present");
    assert!(location.ends_with(&format!(r#""version":{version}}}"#)), "{location}");
    let regex = Matcher::new(MatchOp::Regex, "instance", "b.*|").expect("a valid pattern");
    for matchers in [vec![], vec![Matcher::equal("job", "node")], vec![regex]] {
        let selected = select_plain(block, &matchers, TimeRange::ALL).await.expect("undamaged");
        assert_eq!(selected, scan(&small_series(), &matchers, TimeRange::ALL));
    }
}

#[tokio::test]
async fn it_is_read() {
    let stored = stored_block();
    check(&MemoryReader::from_block(&stored), &open(&stored).await, 1).await;
}

#[tokio::test]
async fn a_merge_of_it_has_sorted_lists() {
    let output = MergeOutput { id: BlockId(9), level: 1, sort_range: SortRange::ALL };
    let inputs = vec![open(&stored_block()).await];
    let merged = crate::merge(&output, inputs, Arc::new(NoDeletions), &std::env::temp_dir()).await;
    let merged = merged.expect("undamaged");
    let store = Arc::new(InMemory::new());
    crate::upload_merged(&*store, &merged).await.expect("the store is empty");
    let objects = Arc::new(ObjectStoreReader::new(store));
    let block = BlockReader::open(objects.clone(), merged.meta).await.expect("undamaged");
    check(&*objects, &block, 2).await;
}

#[tokio::test]
async fn a_new_build_of_its_window_adopts_it() {
    let stored = stored_block();
    let store = Arc::new(InMemory::new());
    crate::upload(&*store, &stored).await.expect("the store is empty");
    let built = BlockMeta { series_object: small_block().meta.series_object, ..stored.meta.clone() };
    assert_ne!(built, stored.meta);
    let adopted = crate::adopt(store, built, std::env::temp_dir()).await;
    assert_eq!(adopted.expect("it has the same samples"), stored.meta);
}
