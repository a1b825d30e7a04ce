//! Keeps the summaries of long windows within a budget of bytes. Evicts the least recently used first.

use std::sync::Arc;

use model::lru::LruMap;
use model::{LabelSet, TimestampMs};
use parking_lot::Mutex;
use storage::DataMark;
use tracing::{info, warn};

use super::windows::{LongWindow, SummaryKey};
use crate::exec::{NoSummary, SummaryLayout, SummaryPoints};

/// One summary takes at most one in this many bytes of the budget.
const SUMMARY_SHARE: u64 = 2;
/// A window follows an earlier one if their ends are at most one in this many of their range apart.
const NEAR_SHARE: i64 = 8;
/// What an entry takes besides its key and its summary: the map's own memory, and a mark of some shards.
const ENTRY_BYTES: usize = 1024;

/// The summaries of all series of a selector.
#[derive(Debug)]
pub(super) struct Summary {
    pub(super) layout: SummaryLayout,
    /// Sorted by labels; each has a point.
    pub(super) series: Vec<(LabelSet, SummaryPoints)>,
    bytes: u64,
}

impl Summary {
    pub(super) fn new(layout: SummaryLayout, series: Vec<(LabelSet, SummaryPoints)>) -> Self {
        let sizes = series.iter().map(|(labels, points)| labels.as_bytes().len() + size_of_val(&**points));
        let bytes = (size_of_val(series.as_slice()) + sizes.sum::<usize>()) as u64;
        Self { layout, series, bytes }
    }
}

#[derive(Clone, Debug, Default)]
struct Entry {
    /// Where the window ended when it was last evaluated.
    used_ms: TimestampMs,
    /// Where the window ended when it turned out to have no summary.
    refused_ms: Option<TimestampMs>,
    /// All changes up to here show in the summary.
    mark: DataMark,
    summary: Option<Arc<Summary>>,
}

/// What the summaries of an engine take, and how often they helped.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SummaryStats {
    /// The size of all summaries.
    pub bytes: u64,
    /// How many selects used a summary that an earlier query had made.
    pub hits: u64,
    /// How many summaries were not kept for their size.
    pub too_large: u64,
    /// How many were not made because of native histograms or start timestamps.
    pub unsupported: u64,
}

/// Cache of summaries. Shared by all queries of an engine.
#[derive(Debug)]
pub(crate) struct SummaryCache {
    bytes_max: u64,
    entries: Mutex<LruMap<SummaryKey, Entry>>,
    stats: Mutex<SummaryStats>,
}

impl SummaryCache {
    /// Creates a cache of this many bytes; 0 keeps nothing.
    pub(crate) fn new(bytes_max: u64) -> Self {
        Self { bytes_max, entries: Mutex::new(LruMap::new(bytes_max)), stats: Mutex::default() }
    }

    pub(super) fn is_on(&self) -> bool {
        self.bytes_max > 0
    }

    pub(crate) fn stats(&self) -> SummaryStats {
        let bytes = self.entries.lock().weight();
        SummaryStats { bytes, ..*self.stats.lock() }
    }

    pub(super) fn summary_bytes_max(&self) -> u64 {
        self.bytes_max / SUMMARY_SHARE
    }

    /// Notes that a window is evaluated. If it is worth a summary, returns the one that it has so far, and its mark.
    pub(super) fn note_use(&self, window: &LongWindow) -> Option<(DataMark, Option<Arc<Summary>>)> {
        let end_ms = window.request.range.end;
        let is_near =
            |time_ms: TimestampMs| end_ms.0.abs_diff(time_ms.0) <= (window.key.range_ms / NEAR_SHARE) as u64;
        let known = self.entries.lock().get(&window.key).cloned();
        let is_repeated = known.as_ref().is_some_and(|known| is_near(known.used_ms));
        let entry = Entry { used_ms: end_ms, ..known.unwrap_or_default() };
        let is_worth_it = is_repeated && !entry.refused_ms.is_some_and(is_near);
        let found = is_worth_it.then(|| (entry.mark.clone(), entry.summary.clone()));
        self.put(window, entry);
        found
    }

    /// Keeps the summary of a window in place of an earlier one, unless it is too large.
    pub(super) fn keep(&self, window: &LongWindow, mark: DataMark, summary: Arc<Summary>) {
        if summary.bytes > self.summary_bytes_max() {
            return self.refuse(window, NoSummary::TooLarge);
        }
        self.put(
            window,
            Entry { used_ms: window.request.range.end, refused_ms: None, mark, summary: Some(summary) },
        );
    }

    /// Notes that a window has no summary, so that those that follow it do not try again.
    pub(super) fn refuse(&self, window: &LongWindow, reason: NoSummary) {
        let matchers = &window.request.matchers;
        let range_ms = window.key.range_ms;
        match reason {
            NoSummary::TooLarge => {
                self.stats.lock().too_large += 1;
                warn!(
                    ?matchers,
                    range_ms,
                    "a long window is read whole at each evaluation, because its summary is too large; raise \
                     --query.summary-cache-size, or the memory of queries"
                );
            }
            NoSummary::NotPlainFloats => {
                self.stats.lock().unsupported += 1;
                info!(
                    ?matchers,
                    range_ms,
                    "a long window is read whole at each evaluation, because it has native histograms or start timestamps"
                );
            }
        }
        let used_ms = window.request.range.end;
        self.put(window, Entry { used_ms, refused_ms: Some(used_ms), ..Entry::default() });
    }

    pub(super) fn count_hit(&self) {
        self.stats.lock().hits += 1;
    }

    fn put(&self, window: &LongWindow, entry: Entry) {
        let summary_bytes = entry.summary.as_ref().map_or(0, |summary| summary.bytes);
        let bytes = (ENTRY_BYTES + window.key.size_bytes()) as u64 + summary_bytes;
        let mut entries = self.entries.lock();
        let replaced = entries.remove(&window.key);
        let evicted = entries.insert(window.key.clone(), entry, bytes);
        drop(entries);
        // Freeing a large summary takes a while, and other queries wait for the lock.
        drop((replaced, evicted));
    }
}
