//! Keeps the sorted label sets of selectors that are used again. Dashboards and rules repeat the same selectors, and
//! would otherwise build and sort the same labels for each query.
//!
//! The matchers run for each query, so the cache never decides which series match. It only has the labels of those that
//! matched before; new series are sorted in. When a head removes series, once per window, its entries are built again.

mod lists;

use std::sync::Arc;

use memory::{MemoryCache, MemoryError, QueryMemory};
use model::labels::LabelPacker;
use model::lru::LruMap;
use model::varint::{push_bytes, push_unsigned};
use model::{LabelSet, Matcher, SeriesRef, TimeRange, TimestampMs};
use parking_lot::Mutex;
use roaring::RoaringBitmap;

use self::lists::ValuesVersion;
use crate::index::matching;
use crate::read::look::SteppedView as _;
use crate::read::selected_labels::{CopiedLabels, SelectedLabels};
use crate::{Head, HeadError, HeadSelection};

/// One selector takes at most one in this many bytes of the cache.
const SELECTOR_SHARE: u64 = 2;
/// The usual size of a cached series, by which a selector is found too large before its labels are built.
const SERIES_BYTES_USUAL: u64 = 300;
/// The size of a cached series besides the bytes of its labels.
const SERIES_OVERHEAD_BYTES: usize = size_of::<(LabelSet, SeriesRef)>() + 24;
/// The usual size of a selector's key.
const KEY_BYTES_USUAL: usize = 256;
/// The size of an entry besides its key and its series.
const ENTRY_OVERHEAD_BYTES: usize = 256;

/// The series of a selector in one head, strictly ascending by labels.
#[derive(Debug, Default)]
pub(crate) struct SortedSeries {
    pub(crate) series: Vec<(LabelSet, SeriesRef)>,
    slots: RoaringBitmap,
    /// The head's count of removals: the slots mean other series once it changes.
    removals: u64,
}

impl SortedSeries {
    /// Returns these series and more. `None` when the default labels make two of them equal, or the added ones alone exceed
    /// `bytes_max`.
    fn with(
        &self,
        mut added: CopiedLabels,
        slots: RoaringBitmap,
        removals: u64,
        bytes_max: u64,
        memory: &QueryMemory,
    ) -> Result<Option<Self>, MemoryError> {
        let count = self.series.len() + added.len();
        let mut bytes = (count * SERIES_OVERHEAD_BYTES) as u64;
        let mut reservation = memory.reserve(bytes)?;
        let mut series = Vec::with_capacity(count);
        series.extend_from_slice(&self.series);
        let mut sets = LabelPacker::with_capacity(added.len());
        for rank in 0..added.len() {
            let labels = added.labels(rank);
            bytes += labels.as_bytes().len() as u64;
            if bytes > bytes_max {
                return Ok(None);
            }
            reservation.grow_to(bytes)?;
            sets.push_valid(labels.as_bytes());
        }
        series.extend(sets.finish().into_iter().zip((0..added.len()).map(|rank| added.series_ref(rank))));
        // The stable sort merges the two runs.
        series.sort_by(|a, b| a.0.cmp(&b.0));
        let are_distinct = series.windows(2).all(|pair| pair[0].0 != pair[1].0);
        Ok(are_distinct.then(|| Self { series, slots: slots | &self.slots, removals }))
    }

    fn size_bytes(&self) -> u64 {
        let labels: usize = self.series.iter().map(|(labels, _)| labels.as_bytes().len()).sum();
        (labels + self.series.len() * SERIES_OVERHEAD_BYTES + self.slots.serialized_size()) as u64
    }
}

/// What the cache has of a selector.
#[derive(Clone, Debug)]
enum CachedSelector {
    /// Only that it was used: a selector that is used once must not evict those of dashboards.
    Seen,
    Sorted(Arc<SortedSeries>),
    /// It has too many series, or equal ones, as long as the head has this count of removals.
    Unfit {
        removals: u64,
    },
    /// All values of a label, ascending.
    Values(ValuesVersion, Arc<[String]>),
}

/// A head with default labels and matchers, or with a label name, as bytes. A matcher itself may hold megabytes of compiled pattern.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct SelectorKey(Arc<[u8]>);

impl SelectorKey {
    fn new(head: &Head, matchers: &[Matcher], defaults: &LabelSet) -> Self {
        let mut bytes = Vec::with_capacity(KEY_BYTES_USUAL);
        bytes.push(b's');
        push_unsigned(&mut bytes, head.id);
        push_bytes(&mut bytes, defaults.as_bytes());
        for matcher in matchers {
            for text in [&*matcher.name, matcher.op.as_str(), &*matcher.value] {
                push_bytes(&mut bytes, text.as_bytes());
            }
        }
        Self(bytes.into())
    }

    fn for_values(head: &Head, name: &str) -> Self {
        let mut bytes = vec![b'v'];
        push_unsigned(&mut bytes, head.id);
        bytes.extend_from_slice(name.as_bytes());
        Self(bytes.into())
    }
}

/// The sorted series of recent selectors, for any number of heads, within a limit of bytes.
#[derive(Debug)]
pub struct SelectionCache {
    selector_bytes_max: u64,
    selectors: Mutex<LruMap<SelectorKey, CachedSelector>>,
}

impl MemoryCache for SelectionCache {
    fn size_bytes(&self) -> u64 {
        Self::size_bytes(self)
    }

    fn evict(&self, bytes: u64) {
        let evicted = self.selectors.lock().evict(bytes);
        drop(evicted);
    }
}

impl SelectionCache {
    /// Creates an empty cache.
    pub fn new(bytes_max: u64) -> Self {
        Self { selector_bytes_max: bytes_max / SELECTOR_SHARE, selectors: Mutex::new(LruMap::new(bytes_max)) }
    }

    /// Returns how many bytes the cache holds.
    pub fn size_bytes(&self) -> u64 {
        self.selectors.lock().weight()
    }

    /// Like [`Head::selection`], but every series gets the labels of `defaults` whose names it lacks. They can change the order
    /// of series and make two equal, so a caller that gives any must sort. The matchers apply to the stored labels.
    ///
    /// # Errors
    /// Fails like [`Head::selection`]; [`HeadError::Memory`].
    pub fn selection(
        &self,
        head: &Head,
        matchers: &[Matcher],
        defaults: &LabelSet,
        range: TimeRange,
        from_ms: TimestampMs,
        memory: &QueryMemory,
    ) -> Result<HeadSelection, HeadError> {
        let labels = match self.sorted(head, matchers, defaults, memory) {
            Some(sorted) => SelectedLabels::Cached(sorted),
            None => {
                SelectedLabels::Copied(Box::new(CopiedLabels::matching(head, matchers, defaults, memory)?))
            }
        };
        HeadSelection::new(head, labels, range, from_ms, memory)
    }

    /// Returns the series that match now. `None` at a selector's first use, and when they cannot be cached.
    fn sorted(
        &self,
        head: &Head,
        matchers: &[Matcher],
        defaults: &LabelSet,
        memory: &QueryMemory,
    ) -> Option<Arc<SortedSeries>> {
        let key = SelectorKey::new(head, matchers, defaults);
        let cached = self.selectors.lock().get(&key).cloned();
        let Some(cached) = cached else {
            self.keep(key, CachedSelector::Seen, 0);
            return None;
        };
        let removals = head.state.read().removals;
        if matches!(cached, CachedSelector::Unfit { removals: then } if then == removals) {
            return None;
        }
        // Without memory for the entry, the read goes on without the cache, which needs less. The entry stays as it is.
        let sorted = self.update(head, matchers, defaults, &key, &cached, memory).ok()?;
        if sorted.is_none() {
            self.keep(key, CachedSelector::Unfit { removals }, 0);
        }
        sorted
    }

    /// Adds the series that match now to those that are cached. `None` when they cannot be cached.
    fn update(
        &self,
        head: &Head,
        matchers: &[Matcher],
        defaults: &LabelSet,
        key: &SelectorKey,
        cached: &CachedSelector,
        memory: &QueryMemory,
    ) -> Result<Option<Arc<SortedSeries>>, HeadError> {
        let copied = head.try_look(|look| {
            let mut slots = matching::select(look, matchers)?;
            if slots.len() * SERIES_BYTES_USUAL > self.selector_bytes_max {
                return Ok(None);
            }
            let removals = look.state().removals;
            let known = match cached {
                CachedSelector::Sorted(known) if known.removals == removals => Some(known),
                _ => None,
            };
            known.inspect(|known| slots -= &known.slots);
            let added = CopiedLabels::copy(look, &slots, memory)?;
            Ok(Some((known, slots, added, removals)))
        })?;
        let Some((known, slots, added, removals)) = copied else { return Ok(None) };
        if let Some(known) = known.filter(|_| slots.is_empty()) {
            return Ok(Some(Arc::clone(known)));
        }
        let added = CopiedLabels::sorted(added, defaults);
        let known = known.cloned().unwrap_or_default();
        let sorted = known.with(added, slots, removals, self.selector_bytes_max, memory)?.map(Arc::new);
        if let Some(sorted) = &sorted {
            self.keep(key.clone(), CachedSelector::Sorted(Arc::clone(sorted)), sorted.size_bytes());
        }
        Ok(sorted)
    }

    /// Replaces the entry of a selector; one that is too large is only removed.
    fn keep(&self, key: SelectorKey, cached: CachedSelector, content_bytes: u64) {
        let bytes = content_bytes + (key.0.len() + ENTRY_OVERHEAD_BYTES) as u64;
        let mut selectors = self.selectors.lock();
        let replaced = selectors.remove(&key);
        let evicted = (bytes <= self.selector_bytes_max).then(|| selectors.insert(key, cached, bytes));
        // Freeing many label sets takes milliseconds.
        drop(selectors);
        drop((replaced, evicted));
    }
}
