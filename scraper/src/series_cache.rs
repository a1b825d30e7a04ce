//! Maps the text of a series to its handle, without computing labels again.
//!
//! Targets send the same series in the same order, scrape after scrape. So each line remembers its successor, whose key
//! is compared first before any search.
//!
//! The cache also detects series that disappear. A series is current if the last successful scrape had it; a current
//! series gets one staleness marker if the next successful scrape lacks it, or if a scrape fails. As in Prometheus,
//! series with their own timestamps get no marker, unless the job tracks them.
//!
//! Memory is proportional to the last successful body: other lines are dropped. Keys are compared byte by byte, so two series are
//! never confused.

mod content;
pub(crate) mod series_room;

use std::collections::HashSet;
use std::hash::BuildHasher;
use std::sync::Arc;

use hashbrown::{DefaultHashBuilder, HashTable};
use scrape::SampleExemplar;
use writer::SeriesHandle;

use self::content::LineContent;
pub(crate) use self::content::LineSeries;
use self::series_room::{SeriesRoom, SeriesShare};

/// Marks a line that no scrape has seen.
const NEVER: u32 = 0;
/// Minimum number of free entries before the lines are compacted.
const FREE_MIN: usize = 64;
/// The list of lines grows by one in this many. Doubling would leave a quarter of it unused on average.
const GROWTH_SHARE: usize = 8;
/// The size of a line without its texts: the line itself, its index entry, and the handle of its series.
const LINE_BYTES: usize = 256;

/// Index of a line, valid until the scrape ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct LineId(u32);

/// Before the first line, and after the last one.
const NONE: LineId = LineId(u32::MAX);

pub(crate) struct SeriesCache {
    /// Lines in order of their first appearance.
    lines: Vec<CacheLine>,
    free: Vec<LineId>,
    index: HashTable<LineId>,
    hasher: DefaultHashBuilder,
    /// First line of the last scrape, and last line of the current one.
    first: LineId,
    last: LineId,
    /// Number of the current or last scrape, counted from 1.
    scrape: u32,
    /// Number of the last successful scrape.
    good: u32,
    /// Number of lines seen in the current scrape.
    touched: usize,
    /// Whether the current series already got their markers.
    marked: bool,
    /// Grows when exemplars may have been lost, so that they are sent again.
    losses: u32,
    share: SeriesShare,
}

struct CacheLine {
    content: LineContent,
    next: LineId,
    seen: u32,
    /// Last scrape before the current one that had the line.
    seen_before: u32,
    /// Whether the series has its own timestamps, so that it gets no staleness marker.
    timed: bool,
    /// Hash of the last exemplars; 0 if there were none.
    exemplars: u64,
}

/// Whether a line occurred earlier in the same scrape.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum LineOccurrence {
    First,
    Again,
}

impl SeriesCache {
    /// Creates an empty cache whose lines count against `room`.
    pub(crate) fn new(room: Arc<SeriesRoom>) -> Self {
        Self {
            lines: Vec::new(),
            free: Vec::new(),
            index: HashTable::new(),
            hasher: DefaultHashBuilder::default(),
            first: NONE,
            last: NONE,
            scrape: NEVER,
            good: NEVER,
            touched: 0,
            marked: false,
            losses: 0,
            share: SeriesShare::new(room),
        }
    }

    /// Returns the memory budget that all targets share.
    pub(crate) fn room(&self) -> &SeriesRoom {
        self.share.room()
    }

    /// Starts a scrape.
    pub(crate) fn begin(&mut self) {
        self.scrape += 1;
        self.touched = 0;
        self.last = NONE;
    }

    /// Returns how many lines there are.
    pub(crate) fn len(&self) -> usize {
        self.index.len()
    }

    /// Returns the line that followed in the last scrape, with the parts of its key.
    #[inline]
    pub(crate) fn expected(&self) -> Option<(LineId, [&[u8]; 3])> {
        let id = self.lines.get(self.last.0 as usize).map_or(self.first, |last| last.next);
        let line = self.lines.get(id.0 as usize)?;
        (line.content.key_bytes() > 0).then(|| (id, line.content.key_parts()))
    }

    /// Finds a line by its key.
    pub(crate) fn find(&self, key: &[u8]) -> Option<LineId> {
        let is_it = |id: &LineId| self.lines[id.0 as usize].content.has_key(key);
        if let Some((id, _)) = self.expected()
            && is_it(&id)
        {
            return Some(id);
        }
        self.index.find(self.hasher.hash_one(key), is_it).copied()
    }

    /// Records that a line is present, and returns its series.
    #[inline]
    pub(crate) fn touch(&mut self, id: LineId, timed: bool) -> (LineSeries, LineOccurrence) {
        match self.lines.get_mut(self.last.0 as usize) {
            Some(last) => last.next = id,
            None => self.first = id,
        }
        self.last = id;
        let line = &mut self.lines[id.0 as usize];
        line.timed = timed;
        if line.seen == self.scrape {
            return (line.content.meaning(), LineOccurrence::Again);
        }
        (line.seen_before, line.seen) = (line.seen, self.scrape);
        self.touched += 1;
        (line.content.meaning(), LineOccurrence::First)
    }

    /// Adds a new line. It must still be touched.
    pub(crate) fn insert(&mut self, key: &[u8], meaning: LineSeries) -> LineId {
        let content = LineContent::new(key, meaning);
        self.share.take(budget_bytes(&content));
        let line =
            CacheLine { content, next: NONE, seen: NEVER, seen_before: NEVER, timed: false, exemplars: 0 };
        let id = match self.free.pop() {
            Some(id) => {
                self.lines[id.0 as usize] = line;
                id
            }
            None => {
                if self.lines.len() == self.lines.capacity() {
                    self.lines.reserve_exact(self.lines.len() / GROWTH_SHARE + 1);
                }
                self.lines.push(line);
                LineId(self.lines.len() as u32 - 1)
            }
        };
        let lines = &self.lines;
        let hasher = &self.hasher;
        self.index
            .insert_unique(hasher.hash_one(key), id, |id| lines[id.0 as usize].content.hash_key(hasher));
        id
    }

    /// Ends a successful scrape and returns the series that disappeared.
    pub(crate) fn end_good(&mut self) -> Vec<SeriesHandle> {
        let mut vanished = Vec::new();
        if self.touched < self.index.len() {
            let scrape = self.scrape;
            let good = self.good;
            let marked = self.marked;
            self.forget(|line| {
                if line.seen == good && !line.timed && !marked {
                    vanished.extend(line.content.series().cloned());
                }
                line.seen != scrape
            });
        }
        // Most targets never have more series than at first.
        if self.good == NEVER {
            self.lines.shrink_to_fit();
        }
        (self.good, self.marked) = (self.scrape, false);
        if !vanished.is_empty() {
            self.keep_written_otherwise(&mut vanished);
        }
        vanished
    }

    /// Ends a failed scrape and returns all series that were current.
    pub(crate) fn end_bad(&mut self) -> Vec<SeriesHandle> {
        if self.touched > 0 {
            let scrape = self.scrape;
            self.forget(|line| {
                if line.seen == scrape {
                    line.seen = line.seen_before;
                }
                line.seen == NEVER
            });
        }
        let current = self.current();
        self.marked = true;
        current
    }

    /// Returns the series that need a staleness marker when scraping ends.
    pub(crate) fn current(&self) -> Vec<SeriesHandle> {
        if self.marked || self.good == NEVER {
            return Vec::new();
        }
        let current = self.lines.iter().filter(|line| line.seen == self.good && !line.timed);
        current.filter_map(|line| line.content.series().cloned()).collect()
    }

    /// Forgets the lines whose meaning may change with the list of dropped series, so that the next scrape labels them again.
    /// Returns the current series that are dropped from now on.
    pub(crate) fn forget_dropped(&mut self, is_dropped: impl Fn(&SeriesHandle) -> bool) -> Vec<SeriesHandle> {
        let mut ended = self.current();
        ended.retain(&is_dropped);
        self.forget(|line| {
            let meaning = line.content.meaning();
            meaning.is_dropped || meaning.part.is_some() || meaning.series.as_ref().is_some_and(&is_dropped)
        });
        ended
    }

    /// Records the exemplars of a line and returns whether they changed: targets repeat them.
    pub(crate) fn note_exemplars(&mut self, id: LineId, exemplars: &[SampleExemplar]) -> bool {
        let parts = |exemplar: &SampleExemplar| {
            (exemplar.labels.clone(), exemplar.value.to_bits(), exemplar.time_ms, self.losses)
        };
        let fingerprint = self.hasher.hash_one(exemplars.iter().map(parts).collect::<Vec<_>>()).max(1);
        std::mem::replace(&mut self.lines[id.0 as usize].exemplars, fingerprint) != fingerprint
    }

    /// Drops the recorded exemplars, so that they are sent again.
    pub(crate) fn forget_sent(&mut self) {
        self.losses += 1;
    }

    /// Drops the lines that match a condition.
    fn forget(&mut self, mut is_gone: impl FnMut(&mut CacheLine) -> bool) {
        for at in 0..self.lines.len() {
            let line = &mut self.lines[at];
            if line.content.is_free() || !is_gone(line) {
                continue;
            }
            let id = LineId(at as u32);
            let entry = self.index.find_entry(line.content.hash_key(&self.hasher), |known| *known == id);
            entry.expect("each line is in the index").remove();
            self.share.give_back(budget_bytes(&line.content));
            line.content = LineContent::Free;
            self.free.push(id);
        }
        if self.free.len() > FREE_MIN.max(self.lines.len() / 2) {
            self.move_together();
        }
    }

    /// Compacts the lines, which frees memory.
    fn move_together(&mut self) {
        self.free = Vec::new();
        self.lines.retain(|line| !line.content.is_free());
        self.lines.shrink_to_fit();
        let lines = &self.lines;
        let hasher = &self.hasher;
        let hash = |id: &LineId| lines[id.0 as usize].content.hash_key(hasher);
        self.index = HashTable::with_capacity(lines.len());
        for id in (0..lines.len() as u32).map(LineId) {
            self.index.insert_unique(hash(&id), id, hash);
        }
        for (at, line) in self.lines.iter_mut().enumerate() {
            line.next = LineId(at as u32 + 1);
        }
        (self.first, self.last) = (LineId(0), NONE);
    }

    /// Removes series from `vanished` that another line of this scrape has, with the labels written differently.
    fn keep_written_otherwise(&self, vanished: &mut Vec<SeriesHandle>) {
        let gone: HashSet<u64> = vanished.iter().map(SeriesHandle::hash).collect();
        let there = self.lines.iter().filter_map(|line| line.content.series()).map(SeriesHandle::hash);
        let kept: HashSet<u64> = there.filter(|hash| gone.contains(hash)).collect();
        let mut reported = HashSet::new();
        vanished.retain(|series| !kept.contains(&series.hash()) && reported.insert(series.hash()));
    }
}

/// Returns a line's share of the memory for series. Its labels count in full, as they do in a head.
fn budget_bytes(content: &LineContent) -> usize {
    LINE_BYTES + content.key_bytes() + content.series().map_or(0, SeriesHandle::labels_bytes)
}

#[cfg(test)]
mod tests {
    use model::LabelSet;
    use writer::TextSharing;

    use super::*;

    fn unlimited() -> SeriesCache {
        SeriesCache::new(SeriesRoom::new(usize::MAX))
    }

    fn series(name: &str) -> SeriesHandle {
        let labels = LabelSet::from_pairs([("__name__", name.trim())]);
        SeriesHandle::scraped(&labels, name.as_bytes(), &mut TextSharing::new(&LabelSet::empty()))
    }

    /// Scrapes lines, `!` before a name for a timestamp of its own, and returns the marked series' names.
    fn scrape(cache: &mut SeriesCache, lines: &str, good: bool) -> Vec<String> {
        cache.begin();
        for line in lines.split(',').filter(|line| !line.is_empty()) {
            let (line, timed) = line.strip_prefix('!').map_or((line, false), |line| (line, true));
            let id = cache.find(line.as_bytes()).unwrap_or_else(|| {
                cache.insert(
                    line.as_bytes(),
                    LineSeries { series: Some(series(line)), ..LineSeries::default() },
                )
            });
            cache.touch(id, timed);
        }
        let marked = if good { cache.end_good() } else { cache.end_bad() };
        let mut names: Vec<String> = marked.iter().map(|series| series.labels().to_string()).collect();
        names.sort();
        names
    }

    fn nothing() -> Vec<String> {
        Vec::new()
    }

    #[test]
    fn what_vanishes_is_marked_once() {
        let mut cache = unlimited();
        assert_eq!(scrape(&mut cache, "a,b,c", true), nothing());
        assert_eq!(scrape(&mut cache, "a", true), ["b", "c"]);
        assert_eq!(scrape(&mut cache, "a", true), nothing());
        assert_eq!(scrape(&mut cache, "a,b", true), nothing());
        assert_eq!(scrape(&mut cache, "", true), ["a", "b"]);
        assert_eq!(cache.len(), 0);
    }

    #[test]
    fn a_failure_marks_everything_once() {
        let mut cache = unlimited();
        scrape(&mut cache, "a,b", true);
        assert_eq!(scrape(&mut cache, "a,new", false), ["a", "b"], "whatever the failed scrape had seen");
        assert_eq!(scrape(&mut cache, "", false), nothing());
        assert_eq!(scrape(&mut cache, "a", true), nothing(), "b got its marker before");
        assert_eq!(scrape(&mut cache, "", false), ["a"]);
    }

    #[test]
    fn failures_before_the_first_success_mark_nothing() {
        let mut cache = unlimited();
        assert_eq!(scrape(&mut cache, "a", false), nothing());
        assert_eq!(cache.len(), 0);
        assert_eq!(scrape(&mut cache, "a", true), nothing());
        assert_eq!(cache.current().len(), 1);
    }

    #[test]
    fn series_with_their_own_time_are_not_marked() {
        let mut cache = unlimited();
        scrape(&mut cache, "!a,b", true);
        assert_eq!(scrape(&mut cache, "", true), ["b"]);
    }

    #[test]
    fn the_same_series_written_otherwise_has_not_vanished() {
        let mut cache = unlimited();
        scrape(&mut cache, "a,b", true);
        assert_eq!(scrape(&mut cache, "a ", true), ["b"]);
        scrape(&mut cache, "c,c ", true);
        assert_eq!(scrape(&mut cache, "", true), ["c"], "one marker for a series that was written twice");
    }

    #[test]
    fn the_order_of_the_last_scrape_is_expected() {
        let mut cache = unlimited();
        let mut foreseen = |lines: &str| {
            cache.begin();
            let mut count = 0;
            for line in lines.split(',') {
                count +=
                    usize::from(cache.expected().is_some_and(|(_, key)| key.concat() == line.as_bytes()));
                let id = cache.find(line.as_bytes());
                let id = id.unwrap_or_else(|| cache.insert(line.as_bytes(), LineSeries::default()));
                cache.touch(id, false);
            }
            cache.end_good();
            count
        };
        assert_eq!([foreseen("a,b,c,d"), foreseen("a,b,c,d")], [0, 4]);
        assert_eq!(foreseen("a,x,c,d"), 2, "a and d; after x nothing is known");
        assert_eq!(foreseen("a,x,c,d"), 4);
        assert_eq!([foreseen("c,d"), foreseen("c,d")], [1, 2]);
    }

    #[test]
    fn lines_take_room_while_they_are_there() {
        let room = SeriesRoom::new(2 * LINE_BYTES);
        let mut cache = SeriesCache::new(room.clone());
        let mut other = SeriesCache::new(room.clone());
        scrape(&mut cache, "a", true);
        assert!(!room.is_full());
        scrape(&mut other, "b", true);
        assert!(room.is_full());
        scrape(&mut cache, "", true);
        assert!(!room.is_full());
        scrape(&mut cache, "a", true);
        drop(other);
        assert!(!room.is_full());
    }

    #[test]
    fn free_permits_are_given_back() {
        let mut cache = unlimited();
        let many: Vec<String> = (0..1000).map(|number| format!("s{number}")).collect();
        scrape(&mut cache, &many.join(","), true);
        assert_eq!(scrape(&mut cache, "s5,s7,new", true).len(), 998);
        assert_eq!((cache.len(), cache.lines.len()), (3, 3));
        assert_eq!(scrape(&mut cache, "s7,new", true), ["s5"]);
    }

    #[test]
    fn a_line_takes_little_beside_its_handle() {
        let mut cache = unlimited();
        let many: Vec<String> = (0..1025).map(|number| format!("s{number}")).collect();
        scrape(&mut cache, &many.join(","), true);
        assert!(cache.lines.capacity() * size_of::<CacheLine>() <= 40 * many.len());
    }
}
