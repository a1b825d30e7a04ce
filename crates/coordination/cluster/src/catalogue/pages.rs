//! The blocks of a catalogue, in pages that its versions share: a change copies one page, a query reads the pages of its time, and a
//! manifest uploads the pages that are new.
//!
//! A page holds consecutive ids, and ids sort by time. A hash of the id says whether a page begins there, so equal catalogues have
//! equal pages whatever their history.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};

use model::{BlockId, BlockMeta, BlockRange, TimeRange, TimestampMs};
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use xxhash_rust::xxh3::{xxh3_64, xxh3_128};

use super::{BlockEntry, BlockState};
use crate::error::{FormatError, decode_json};

/// The mean number of blocks in a page. Stored manifests depend on it.
const PAGE_BLOCKS: u64 = 64;
/// The key of the page with the blocks before the first that begins one.
const FIRST_PAGE: BlockId = BlockId(0);

type Entries = BTreeMap<BlockId, Arc<BlockEntry>>;

fn begins_page(id: BlockId) -> bool {
    id == FIRST_PAGE || xxh3_64(&id.0.to_be_bytes()).is_multiple_of(PAGE_BLOCKS)
}

/// What follows from other fields: computed when it is first needed, and of no account for equality.
#[derive(Clone, Debug)]
struct Derived<T>(OnceLock<T>);

impl<T> Default for Derived<T> {
    fn default() -> Self {
        Self(OnceLock::new())
    }
}

impl<T> PartialEq for Derived<T> {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl<T> Eq for Derived<T> {}

/// Some blocks with consecutive ids.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct BlockPage {
    entries: Entries,
    extent: Derived<Option<BlockExtent>>,
    digest: Derived<u128>,
}

/// What some active blocks cover.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BlockExtent {
    /// From the first start to the last end.
    pub range: BlockRange,
    /// The first start of a raw block; `TimestampMs::MAX` without one.
    pub raw_start_ms: TimestampMs,
    /// The coarsest resolution.
    pub resolution_ms: i64,
}

impl BlockExtent {
    fn from_meta(meta: &BlockMeta) -> Self {
        let raw_start_ms = if meta.resolution_ms == 0 { meta.range.start } else { TimestampMs::MAX };
        Self { range: meta.range, raw_start_ms, resolution_ms: meta.resolution_ms }
    }

    fn hull(self, other: Self) -> Self {
        Self {
            range: BlockRange {
                start: self.range.start.min(other.range.start),
                end: self.range.end.max(other.range.end),
            },
            raw_start_ms: self.raw_start_ms.min(other.raw_start_ms),
            resolution_ms: self.resolution_ms.max(other.resolution_ms),
        }
    }
}

impl BlockPage {
    /// Encodes the page as JSON, like the blocks of a state.
    pub fn encode(&self) -> Vec<u8> {
        serde_json::to_vec(&self.entries).expect("all keys are text")
    }

    /// Returns the hash of the encoding. The first call is CPU-bound.
    pub fn digest(&self) -> u128 {
        *self.digest.0.get_or_init(|| xxh3_128(&self.encode()))
    }

    /// Decodes a page; `None` if the bytes do not have this digest.
    ///
    /// # Errors
    /// If they have it and are malformed.
    pub fn decode(bytes: &[u8], digest: u128) -> Result<Option<Self>, FormatError> {
        let decode = || Ok(Self { entries: decode_json(bytes, "a page of blocks")?, ..Self::default() });
        (xxh3_128(bytes) == digest).then(decode).transpose()
    }

    fn active(&self) -> impl Iterator<Item = &BlockMeta> {
        self.entries.values().filter(|entry| entry.state == BlockState::Active).map(|entry| &entry.meta)
    }

    fn extent(&self) -> Option<BlockExtent> {
        *self.extent.0.get_or_init(|| self.active().map(BlockExtent::from_meta).reduce(BlockExtent::hull))
    }

    fn edit(page: &mut Arc<Self>) -> &mut Entries {
        let page = Arc::make_mut(page);
        (page.extent, page.digest) = Default::default();
        &mut page.entries
    }
}

/// The pages with active blocks, the one that ends last first.
#[derive(Debug)]
struct TimeIndex {
    pages: Vec<(BlockRange, BlockId)>,
    extent: Option<BlockExtent>,
}

/// A map from ids to blocks.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct PagedBlocks {
    /// None is empty.
    pages: BTreeMap<BlockId, Arc<BlockPage>>,
    index: Derived<Arc<TimeIndex>>,
}

impl PagedBlocks {
    /// Returns the blocks of pages; `None` unless they are the pages of those blocks, in order.
    pub(super) fn from_pages(pages: Vec<Arc<BlockPage>>) -> Option<Self> {
        let mut blocks = Self::default();
        let mut last = None;
        for page in pages {
            let mut ids = page.entries.keys().copied();
            let first =
                ids.next().filter(|first| last.is_none_or(|last| last < *first && begins_page(*first)))?;
            if ids.any(begins_page) {
                return None;
            }
            last = page.entries.keys().next_back().copied();
            blocks.pages.insert(if begins_page(first) { first } else { FIRST_PAGE }, page);
        }
        Some(blocks)
    }

    pub(super) fn pages(&self) -> impl Iterator<Item = &Arc<BlockPage>> {
        self.pages.values()
    }

    pub(super) fn len(&self) -> usize {
        self.pages.values().map(|page| page.entries.len()).sum()
    }

    pub(super) fn get(&self, id: &BlockId) -> Option<&Arc<BlockEntry>> {
        self.pages.range(..=id).next_back()?.1.entries.get(id)
    }

    pub(super) fn contains_key(&self, id: &BlockId) -> bool {
        self.get(id).is_some()
    }

    pub(super) fn values(&self) -> impl Iterator<Item = &Arc<BlockEntry>> {
        self.pages.values().flat_map(|page| page.entries.values())
    }

    /// Returns the active blocks that overlap a closed range, in the order of their ids.
    pub(super) fn active_in(&self, range: TimeRange) -> impl Iterator<Item = &BlockMeta> {
        let later = self.index().pages.iter().take_while(|(covered, _)| covered.end >= range.start);
        let mut keys: Vec<BlockId> =
            later.filter(|(covered, _)| covered.start <= range.end).map(|(_, key)| *key).collect();
        keys.sort_unstable();
        keys.into_iter()
            .flat_map(|key| self.pages[&key].active())
            .filter(move |meta| meta.range.overlaps(&range))
    }

    /// Returns the active blocks that another map lacks.
    pub(super) fn active_beyond<'a>(&'a self, other: &'a Self) -> impl Iterator<Item = &'a BlockMeta> {
        let active = self.unshared_with(other).filter(|entry| entry.state == BlockState::Active);
        active.map(|entry| &entry.meta).filter(|meta| !other.contains_key(&meta.id))
    }

    /// Returns the blocks of the pages that another map does not share.
    pub(super) fn unshared_with<'a>(&'a self, other: &'a Self) -> impl Iterator<Item = &'a Arc<BlockEntry>> {
        let differs = |(key, page): &(&BlockId, &Arc<BlockPage>)| {
            other.pages.get(key).is_none_or(|known| !Arc::ptr_eq(known, page))
        };
        self.pages.iter().filter(differs).flat_map(|(_, page)| page.entries.values())
    }

    pub(super) fn extent(&self) -> Option<BlockExtent> {
        self.index().extent
    }

    fn index(&self) -> &TimeIndex {
        self.index.0.get_or_init(|| {
            let extents = || self.pages.iter().filter_map(|(key, page)| Some((page.extent()?, *key)));
            let mut pages: Vec<_> = extents().map(|(extent, key)| (extent.range, key)).collect();
            pages.sort_by_key(|(range, _)| Reverse(range.end));
            Arc::new(TimeIndex {
                pages,
                extent: extents().map(|(extent, _)| extent).reduce(BlockExtent::hull),
            })
        })
    }

    /// Returns the entries of the page to which an id belongs as the pages are now.
    fn edit_page_of(&mut self, id: BlockId) -> &mut Entries {
        self.index = Derived::default();
        let key = self.pages.range(..=id).next_back().map_or(FIRST_PAGE, |(key, _)| *key);
        BlockPage::edit(self.pages.entry(key).or_default())
    }

    pub(super) fn get_mut(&mut self, id: &BlockId) -> Option<&mut Arc<BlockEntry>> {
        self.get(id)?;
        self.edit_page_of(*id).get_mut(id)
    }

    /// Returns the blocks that a test accepts, in the order of their ids. Copies only their pages.
    pub(super) fn matching_mut(
        &mut self,
        accepts: impl Fn(&BlockEntry) -> bool + Copy,
    ) -> impl Iterator<Item = &mut Arc<BlockEntry>> {
        self.index = Derived::default();
        let pages =
            self.pages.values_mut().filter(move |page| page.entries.values().any(|entry| accepts(entry)));
        pages.flat_map(|page| BlockPage::edit(page).values_mut()).filter(move |entry| accepts(entry))
    }

    pub(super) fn insert(&mut self, id: BlockId, entry: Arc<BlockEntry>) {
        if begins_page(id) && !self.pages.contains_key(&id) {
            let entries = self.edit_page_of(id).split_off(&id);
            self.remove_empty_first_page();
            self.pages.insert(id, Arc::new(BlockPage { entries, ..BlockPage::default() }));
        }
        self.edit_page_of(id).insert(id, entry);
    }

    pub(super) fn remove(&mut self, id: BlockId) {
        self.edit_page_of(id).remove(&id);
        if let Some(page) = self.pages.remove(&id) {
            self.edit_page_of(id).append(&mut Arc::unwrap_or_clone(page).entries);
        }
        self.remove_empty_first_page();
    }

    fn remove_empty_first_page(&mut self) {
        if self.pages.get(&FIRST_PAGE).is_some_and(|page| page.entries.is_empty()) {
            self.pages.remove(&FIRST_PAGE);
        }
    }
}

impl Serialize for PagedBlocks {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_map(self.pages.values().flat_map(|page| &page.entries))
    }
}

impl<'de> Deserialize<'de> for PagedBlocks {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let mut blocks = Self::default();
        Entries::deserialize(deserializer)?.into_iter().for_each(|(id, entry)| blocks.insert(id, entry));
        Ok(blocks)
    }
}

#[cfg(test)]
mod tests;
