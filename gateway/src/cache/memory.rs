//! Pages in memory, and a history of pages used once.
//!
//! A new page is on trial in an eighth of the memory, where the oldest is evicted first. Its second use, during
//! the trial or soon after its eviction, moves it to the main part, where the least recently used is evicted
//! first, and signals that the caller should store it on disk too. So data that is read only once, however
//! much, evicts nothing that is used repeatedly, and writes nothing.
//!
//! A page that is used again in the main part is unpacked there, so that further uses cost only the samples that they need.

use std::collections::{HashSet, VecDeque};

use block::{CachedPage, UnpackedPage};
use bytes::Bytes;
use model::lru::LruMap;
use parking_lot::Mutex;

use super::entry::EntryName;

/// One in this many bytes is for pages on trial.
const TRIAL_SHARE: u64 = 8;
/// Number of pages remembered after their first use: 8 to 16 GiB of pages take 5 MiB of memory.
const REMEMBERED_MAX: usize = 128 << 10;

/// Number of uses of a page, including this one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum PageUse {
    /// The first use, as far as is known.
    First,
    /// The second use: store the page on disk.
    Second,
}

/// Cached pages, bounded by size.
pub(crate) struct PageMemory {
    bytes_max: u64,
    state: Mutex<PageMemoryState>,
}

struct PageMemoryState {
    trial: LruMap<EntryName, Bytes>,
    kept: LruMap<EntryName, CachedPage>,
    remembered: NameHistory,
}

/// Fingerprints of names by age, bounded; the oldest is dropped.
#[derive(Default)]
struct NameHistory {
    set: HashSet<u64>,
    order: VecDeque<u64>,
}

impl NameHistory {
    /// Adds a name; returns whether it was there before.
    fn insert(&mut self, name: EntryName) -> bool {
        let print = name.fingerprint();
        if !self.set.insert(print) {
            return true;
        }
        if self.order.len() == REMEMBERED_MAX {
            let oldest = self.order.pop_front();
            oldest.map(|oldest| self.set.remove(&oldest));
        }
        self.order.push_back(print);
        false
    }
}

impl PageMemory {
    /// Creates a cache with this size limit; with 0, only names are remembered.
    pub(crate) fn new(bytes_max: u64) -> Self {
        let trial = bytes_max / TRIAL_SHARE;
        let state = PageMemoryState {
            trial: LruMap::new(trial),
            kept: LruMap::new(bytes_max - trial),
            remembered: NameHistory::default(),
        };
        Self { bytes_max, state: Mutex::new(state) }
    }

    /// Returns a page; [`CachedPage::Packed`] at its second use.
    pub(crate) fn get(&self, name: EntryName) -> Option<CachedPage> {
        let mut state = self.state.lock();
        if let Some(page) = state.kept.get(&name) {
            return Some(page.clone());
        }
        let bytes = state.trial.remove(&name)?;
        state.keep(name, bytes.clone());
        Some(CachedPage::Packed(bytes))
    }

    /// Replaces a page of the main part by its values.
    pub(crate) fn keep_unpacked(&self, name: EntryName, page: UnpackedPage) {
        let weight = page.size_bytes() as u64;
        let mut state = self.state.lock();
        if state.kept.contains(&name) {
            state.kept.insert(name, CachedPage::Unpacked(page), weight);
        }
    }

    /// Adds a page from the object store; returns its number of uses. Copies it, since `bytes` may be part of a much
    /// longer read.
    pub(crate) fn admit(&self, name: EntryName, bytes: &Bytes) -> PageUse {
        let copy = (self.bytes_max > 0).then(|| Bytes::copy_from_slice(bytes));
        let mut state = self.state.lock();
        let usage = if state.remembered.insert(name) { PageUse::Second } else { PageUse::First };
        if let Some(copy) = copy {
            let weight = copy.len() as u64;
            match usage {
                PageUse::First => drop(state.trial.insert(name, copy, weight)),
                PageUse::Second => state.keep(name, copy),
            }
        }
        usage
    }

    /// Adds a page from the disk cache, which was used repeatedly. Does not copy it.
    pub(crate) fn keep(&self, name: EntryName, bytes: Bytes) {
        if self.bytes_max > 0 {
            self.state.lock().keep(name, bytes);
        }
    }

    /// Removes a page, if it exists.
    pub(crate) fn forget(&self, name: EntryName) {
        let mut state = self.state.lock();
        state.trial.remove(&name);
        state.kept.remove(&name);
    }

    /// Evicts at least this many bytes, or all pages: first those on trial.
    pub(crate) fn evict(&self, bytes: u64) {
        let mut state = self.state.lock();
        let trial_bytes = state.trial.weight();
        state.trial.evict(bytes);
        state.kept.evict(bytes.saturating_sub(trial_bytes));
    }

    /// Returns the size of all pages.
    pub(crate) fn bytes(&self) -> u64 {
        let state = self.state.lock();
        state.trial.weight() + state.kept.weight()
    }
}

impl PageMemoryState {
    fn keep(&mut self, name: EntryName, bytes: Bytes) {
        let weight = bytes.len() as u64;
        self.kept.insert(name, CachedPage::Reused(bytes), weight);
    }
}

#[cfg(test)]
mod tests {
    use super::super::entry::EntryKey;
    use super::*;

    fn name(page: u64) -> EntryName {
        EntryKey::new("object", page * 100..(page + 1) * 100).name()
    }

    fn page() -> Bytes {
        Bytes::from_static(&[7; 100])
    }

    #[test]
    fn a_scan_evicts_nothing_that_is_used_again() {
        let memory = PageMemory::new(8000);
        for hot in 0..50 {
            assert_eq!(memory.admit(name(hot), &page()), PageUse::First);
            assert_eq!(memory.get(name(hot)), Some(CachedPage::Packed(page())));
            assert_eq!(memory.get(name(hot)), Some(CachedPage::Reused(page())));
        }
        for scanned in 1000..3000 {
            assert_eq!(memory.admit(name(scanned), &page()), PageUse::First);
        }
        assert!((0..50).all(|hot| memory.get(name(hot)) == Some(CachedPage::Reused(page()))));
        assert_eq!(memory.bytes(), 5000 + 1000);
        assert_eq!(memory.get(name(1000)), None);
        assert_eq!(memory.admit(name(1000), &page()), PageUse::Second, "it is remembered by its name");
        let held = memory.bytes();
        memory.forget(name(1));
        assert_eq!((memory.bytes(), memory.get(name(1))), (held - 100, None));
    }

    #[test]
    fn without_room_pages_are_still_told_apart() {
        let memory = PageMemory::new(0);
        assert_eq!(memory.admit(name(1), &page()), PageUse::First);
        assert_eq!((memory.get(name(1)), memory.bytes()), (None, 0));
        assert_eq!(memory.admit(name(1), &page()), PageUse::Second);
        memory.keep(name(1), page());
        assert_eq!(memory.bytes(), 0);
    }

    #[test]
    fn names_are_forgotten_in_order() {
        let mut names = NameHistory::default();
        assert!((0..REMEMBERED_MAX as u64 + 10).all(|page| !names.insert(name(page))));
        assert_eq!((names.set.len(), names.order.len()), (REMEMBERED_MAX, REMEMBERED_MAX));
        assert!(names.insert(name(10)) && !names.insert(name(9)));
    }
}
