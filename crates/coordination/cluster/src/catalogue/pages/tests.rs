//! Pages against a plain map.

use proptest::collection::vec;
use proptest::prelude::*;

use super::*;

fn entry(id: u16, start_ms: i64) -> Arc<BlockEntry> {
    let range = BlockRange::from_ms(start_ms, start_ms + 10);
    Arc::new(BlockEntry::active(BlockMeta { id: BlockId(id.into()), range, ..BlockMeta::default() }))
}

fn in_order(ids: std::ops::Range<u16>) -> PagedBlocks {
    let mut blocks = PagedBlocks::default();
    ids.for_each(|id| blocks.insert(BlockId(id.into()), entry(id, i64::from(id) * 10)));
    blocks
}

#[test]
fn a_change_copies_one_page() {
    let before = in_order(1..5000);
    let mut after = before.clone();
    after.get_mut(&BlockId(2500)).expect("it is there");
    let copied = before.pages().zip(after.pages()).filter(|(one, other)| !Arc::ptr_eq(one, other));
    assert_eq!(copied.count(), 1);
    assert!((50..110).contains(&before.pages().count()));
}

#[test]
fn the_changes_between_two_versions_are_found_in_few_blocks() {
    let before = in_order(1..20_000);
    let mut after = before.clone();
    assert_eq!(before.unshared_with(&after).count(), 0);
    after.remove(BlockId(2500));
    after.insert(BlockId(30_000), entry(30_000, 0));
    let read: Vec<BlockId> = before.unshared_with(&after).map(|entry| entry.meta.id).collect();
    assert!(read.contains(&BlockId(2500)) && read.len() < 600, "{} blocks", read.len());
    assert_eq!(Vec::from_iter(after.active_beyond(&before).map(|meta| meta.id)), [BlockId(30_000)]);
}

#[test]
fn only_its_own_pages_make_a_catalogue() {
    let blocks = in_order(1..500);
    let decoded =
        |page: &Arc<BlockPage>| Arc::new(BlockPage::decode(&page.encode(), page.digest()).unwrap().unwrap());
    let mut pages: Vec<_> = blocks.pages().map(decoded).collect();
    assert_eq!(PagedBlocks::from_pages(pages.clone()), Some(blocks));
    assert_eq!(BlockPage::decode(&pages[0].encode(), pages[1].digest()).unwrap(), None);
    pages.swap(1, 2);
    assert_eq!(PagedBlocks::from_pages(pages), None);
}

proptest! {
    #[test]
    fn pages_behave_like_one_map_and_do_not_depend_on_history(
        changes in vec((0..400u16, 0..3u8, 0..4000i64), 0..600),
        (start_ms, length_ms) in (0..4000i64, 0..100i64),
    ) {
        let range = TimeRange::from_ms(start_ms, start_ms + length_ms);
        let mut blocks = in_order(100..300);
        let mut map: Entries = blocks.values().map(|entry| (entry.meta.id, Arc::clone(entry))).collect();
        for (number, change, start_ms) in changes {
            let id = BlockId(number.into());
            // Fills the caches that the change must empty.
            blocks.extent();
            let tombstone = |entry: &mut Arc<BlockEntry>| {
                Arc::make_mut(entry).state = BlockState::Tombstoned { at_ms: TimestampMs(0), reason: String::new(), version: 0 };
            };
            match change {
                0 => {
                    blocks.insert(id, entry(number, start_ms));
                    map.insert(id, entry(number, start_ms));
                }
                1 => {
                    blocks.remove(id);
                    map.remove(&id);
                }
                _ => blocks.get_mut(&id).into_iter().chain(map.get_mut(&id)).for_each(tombstone),
            }
        }
        let json = serde_json::to_vec(&map).unwrap();
        prop_assert_eq!(&serde_json::to_vec(&blocks).unwrap(), &json);
        prop_assert!(serde_json::from_slice::<PagedBlocks>(&json).unwrap() == blocks);
        let active = map.values().filter(|entry| entry.state == BlockState::Active).map(|entry| &entry.meta);
        prop_assert_eq!(blocks.extent(), active.clone().map(BlockExtent::from_meta).reduce(BlockExtent::hull));
        prop_assert!(blocks.active_in(range).eq(active.filter(|meta| meta.range.overlaps(&range))));
    }
}
