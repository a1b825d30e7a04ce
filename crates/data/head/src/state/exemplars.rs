//! The exemplars of one head: a ring in which a new one evicts the oldest of the owner that holds the most.
//!
//! Without tenants all have the same owner ([`batch::owners`]), so the oldest of any series goes.
//!
//! Exemplars of one series are linked in the order in which they came, which is that of their times. A series is known here
//! as long as it has an exemplar, also when it has left the head. Like everything in the head, the content is a function of
//! the batches applied; the rules are those of Prometheus (`tsdb/exemplar.go`).
//!
//! Not here: blocks. An exemplar is gone once it is evicted.

mod blocks;
mod queues;

use std::collections::{HashMap, HashSet};

use batch::owners::{exemplar_owner, unmarked_exemplar};
use model::{Exemplar, LabelSet, SeriesExemplars, TimeRange};

use self::blocks::SharedBlocks;
use self::queues::OwnerQueues;

/// How many exemplars of a series are compared with one that is out of order, since apply must stay quick.
const SEARCHED_MAX: usize = 64;

/// Counts of exemplars since the process started.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ExemplarStats {
    /// Exemplars stored since the head was created.
    pub appended: u64,
    /// Refused: older than the newest one of their series, or an earlier one sent again.
    pub out_of_order: u64,
    /// Exemplars that the head holds now.
    pub held: u64,
    /// Series that have one now.
    pub series: u64,
    /// Maximum number of exemplars that the head holds.
    pub max: u64,
}

/// One entry of the ring.
#[derive(Clone, Debug)]
struct ExemplarSlot {
    /// Shares its bytes with the key in `by_series`: labels may be far longer than an exemplar.
    series: LabelSet,
    /// With the mark of its owner, which snapshots keep.
    exemplar: Exemplar,
    /// Grows with each exemplar that is stored.
    sequence: u64,
    /// The position of the next exemplar of the same series.
    next: Option<u32>,
}

/// The exemplars of one series: positions in the ring.
#[derive(Clone, Copy, Debug)]
struct ExemplarChain {
    oldest: u32,
    newest: u32,
}

/// The exemplars alone; a clone keeps them as they are and costs next to nothing.
#[derive(Clone, Debug)]
pub(crate) struct ExemplarRing {
    /// Grows to the maximum number of entries.
    entries: SharedBlocks<ExemplarSlot>,
}

impl ExemplarRing {
    /// Iterates over all exemplars with the labels of their series, from old to new.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (&LabelSet, &Exemplar)> {
        let mut entries: Vec<_> = (0..self.entries.len()).filter_map(|at| self.entries.get(at)).collect();
        entries.sort_by_key(|entry| entry.sequence);
        entries.into_iter().map(|entry| (&entry.series, &entry.exemplar))
    }
}

/// The exemplars of a head and the series that they belong to.
#[derive(Debug)]
pub(crate) struct ExemplarStore {
    max: u32,
    ring: ExemplarRing,
    by_series: HashMap<LabelSet, ExemplarChain>,
    queues: OwnerQueues,
    sequence: u64,
    appended: u64,
    out_of_order: u64,
    size_bytes: usize,
}

fn exemplar_bytes(exemplar: &Exemplar) -> usize {
    size_of::<ExemplarSlot>() + exemplar.labels.as_bytes().len()
}

fn series_bytes(series: &LabelSet) -> usize {
    size_of::<(LabelSet, ExemplarChain)>() + series.as_bytes().len()
}

impl ExemplarStore {
    /// Creates a ring for at most `max` exemplars; 0 keeps none.
    pub(crate) fn new(max: u32) -> Self {
        let ring = ExemplarRing { entries: SharedBlocks::new() };
        Self {
            max,
            ring,
            by_series: HashMap::new(),
            queues: OwnerQueues::default(),
            sequence: 0,
            appended: 0,
            out_of_order: 0,
            size_bytes: 0,
        }
    }

    /// Stores an exemplar, unless its labels are too long, it is there already, or its series has a later one.
    pub(crate) fn push(&mut self, series: &LabelSet, exemplar: &Exemplar) {
        if self.max == 0 || !unmarked_exemplar(exemplar).has_short_labels() {
            return;
        }
        let newest = self.by_series.get(series).and_then(|ends| self.ring.entries.get(ends.newest as usize));
        if let Some(ExemplarSlot { exemplar: newest, .. }) = newest {
            if newest == exemplar {
                return;
            }
            // Exemplars with equal times belong to the buckets of one histogram; they arrive sorted.
            let order = (newest.time_ms.cmp(&exemplar.time_ms))
                .then(newest.value.total_cmp(&exemplar.value))
                .then_with(|| newest.labels.cmp(&exemplar.labels));
            if order.is_ge() {
                self.out_of_order += 1;
                return;
            }
        }
        self.appended += 1;
        self.put(series, exemplar.clone());
    }

    /// Returns whether an exemplar that was just pushed is known not to be stored. Returns `false` if it may have been
    /// stored earlier, since senders repeat their exemplars, and would treat a reported drop as a loss.
    pub(crate) fn has_dropped(&self, series: &LabelSet, exemplar: &Exemplar) -> bool {
        if !unmarked_exemplar(exemplar).has_short_labels() {
            return true;
        }
        let Some(ends) = self.by_series.get(series) else { return false };
        let slot = |at: u32| self.ring.entries.get(at as usize);
        let may_have_evicted = self.ring.entries.len() >= self.max as usize;
        if slot(ends.newest).is_some_and(|newest| newest.exemplar == *exemplar)
            || may_have_evicted
                && slot(ends.oldest).is_some_and(|oldest| exemplar.time_ms <= oldest.exemplar.time_ms)
        {
            return false;
        }
        let chain = std::iter::successors(slot(ends.oldest), |known| slot(known.next?));
        let mut searched = chain.take(SEARCHED_MAX);
        let last = searched.find(|known| {
            known.exemplar == *exemplar || known.exemplar.time_ms > exemplar.time_ms || known.next.is_none()
        });
        last.is_some_and(|known| known.exemplar != *exemplar)
    }

    fn put(&mut self, series: &LabelSet, exemplar: Exemplar) {
        let series = self.by_series.get_key_value(series).map_or(series, |(known, _)| known).clone();
        self.size_bytes += exemplar_bytes(&exemplar);
        let owner = exemplar_owner(&exemplar);
        let is_full = self.ring.entries.len() >= self.max as usize;
        let at = if is_full { self.queues.evict_for(owner) } else { self.ring.entries.len() as u32 };
        self.queues.push(owner, at);
        self.sequence += 1;
        let entry = ExemplarSlot { series: series.clone(), exemplar, sequence: self.sequence, next: None };
        if is_full {
            self.forget(at);
            *self.ring.entries.get_mut(at as usize) = entry;
        } else {
            self.ring.entries.push(entry);
        }
        match self.by_series.get_mut(&series) {
            Some(ends) => {
                let before = std::mem::replace(&mut ends.newest, at);
                self.ring.entries.get_mut(before as usize).next = Some(at);
            }
            None => {
                self.size_bytes += series_bytes(&series);
                self.by_series.insert(series, ExemplarChain { oldest: at, newest: at });
            }
        }
    }

    /// Unlinks the exemplar at a position from its series.
    fn forget(&mut self, at: u32) {
        let entries = &mut self.ring.entries;
        let ExemplarSlot { series, exemplar, next, .. } = entries.get(at as usize).expect("the ring is full");
        self.size_bytes -= exemplar_bytes(exemplar);
        let next = *next;
        let ends = self.by_series.get_mut(series).expect("a series is known while it has exemplars");
        if ends.oldest != at {
            // The series has older exemplars of another owner, as after an upgrade.
            let next_of = |position: &u32| entries.get(*position as usize)?.next;
            let before = std::iter::successors(Some(ends.oldest), next_of)
                .find(|position| next_of(position) == Some(at));
            let before = before.expect("an exemplar is in the chain of its series");
            if next.is_none() {
                ends.newest = before;
            }
            entries.get_mut(before as usize).next = next;
        } else if let Some(next) = next {
            ends.oldest = next;
        } else {
            self.size_bytes -= series_bytes(series);
            self.by_series.remove(series);
        }
    }

    /// Returns the labels of the series that have an exemplar, in no order.
    pub(crate) fn series(&self) -> impl Iterator<Item = &LabelSet> {
        self.by_series.keys()
    }

    /// Returns the exemplars of a series within a range; `None` when there is none.
    pub(crate) fn for_series(&self, labels: &LabelSet, range: TimeRange) -> Option<SeriesExemplars> {
        let exemplars: Vec<_> = self.find(labels, range).map(unmarked_exemplar).collect();
        (!exemplars.is_empty()).then(|| SeriesExemplars { labels: labels.clone(), exemplars })
    }

    /// Returns about how much memory [`Self::for_series`] allocates.
    pub(crate) fn copy_bytes(&self, labels: &LabelSet, range: TimeRange) -> u64 {
        self.find(labels, range).map(exemplar_bytes).sum::<usize>() as u64
    }

    fn find(&self, labels: &LabelSet, range: TimeRange) -> impl Iterator<Item = &Exemplar> {
        let entry = move |at: u32| self.ring.entries.get(at as usize);
        let oldest = self.by_series.get(labels).and_then(|chain| entry(chain.oldest));
        let chain = std::iter::successors(oldest, move |slot| slot.next.and_then(entry));
        chain.map(|slot| &slot.exemplar).filter(move |exemplar| range.contains(exemplar.time_ms))
    }

    /// Returns the exemplars that were appended since [`ExemplarStats::appended`] had a value, from old to new. Linear if there are any.
    pub(crate) fn appended_since(&self, appended: u64) -> Vec<(LabelSet, Exemplar)> {
        let count = self.appended.saturating_sub(appended);
        if count == 0 {
            return Vec::new();
        }
        let slots = (0..self.ring.entries.len()).filter_map(|at| self.ring.entries.get(at));
        let mut slots: Vec<_> = slots.filter(|slot| slot.sequence + count > self.sequence).collect();
        slots.sort_unstable_by_key(|slot| slot.sequence);
        slots.into_iter().map(|slot| (slot.series.clone(), unmarked_exemplar(&slot.exemplar))).collect()
    }

    /// Returns the exemplars alone.
    pub(crate) fn ring(&self) -> &ExemplarRing {
        &self.ring
    }

    /// Appends an exemplar from a snapshot.
    pub(crate) fn restore(&mut self, series: LabelSet, exemplar: Exemplar) {
        if self.max > 0 {
            self.put(&series, exemplar);
        }
    }

    /// Returns a copy without the exemplars of some series. Linear.
    pub(crate) fn without(&self, dropped: &HashSet<&LabelSet>) -> Self {
        let mut kept =
            Self { appended: self.appended, out_of_order: self.out_of_order, ..Self::new(self.max) };
        for (series, exemplar) in self.ring.iter().filter(|(series, _)| !dropped.contains(series)) {
            kept.put(series, exemplar.clone());
        }
        kept
    }

    /// Returns roughly how much memory it takes.
    pub(crate) fn size_bytes(&self) -> usize {
        self.size_bytes
    }

    pub(crate) fn stats(&self) -> ExemplarStats {
        ExemplarStats {
            appended: self.appended,
            out_of_order: self.out_of_order,
            held: self.ring.entries.len() as u64,
            series: self.by_series.len() as u64,
            max: u64::from(self.max),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::{BTreeMap, VecDeque};

    use batch::{AppendBatch, BatchBuilder};
    use model::{Matcher, TimestampMs};
    use proptest::prelude::*;

    use super::*;
    use crate::{Head, HeadConfig};

    fn series(name: &str) -> LabelSet {
        LabelSet::from_pairs([("__name__", name)])
    }

    fn exemplar(trace: &str, value: f64, time_ms: i64) -> Exemplar {
        Exemplar { labels: LabelSet::from_pairs([("trace_id", trace)]), value, time_ms: TimestampMs(time_ms) }
    }

    fn displayed(ring: &ExemplarStore, range: TimeRange) -> String {
        let mut series: Vec<&LabelSet> = ring.series().collect();
        series.sort_unstable();
        let one = |found: &SeriesExemplars| {
            let times: Vec<_> =
                found.exemplars.iter().map(|e| format!("{}@{}", e.value, e.time_ms)).collect();
            format!("{}: {}", found.labels.metric_name(), times.join(" "))
        };
        let found = series.into_iter().filter_map(|labels| ring.for_series(labels, range));
        found.map(|found| one(&found)).collect::<Vec<_>>().join("; ")
    }

    #[test]
    fn a_repeated_exemplar_does_not_count_as_dropped() {
        let mut ring = ExemplarStore::new(3);
        let up = series("up");
        let long = "x".repeat(121);
        for (trace, time_ms, is_dropped) in [
            ("a", 10, false),
            ("a", 20, false),
            ("a", 10, false),
            ("a", 15, true),
            ("a", 5, true),
            (long.as_str(), 30, true),
            ("a", 30, false),
            ("a", 40, false),
            // It was evicted.
            ("a", 10, false),
            ("a", 35, true),
        ] {
            let exemplar = exemplar(trace, 1.0, time_ms);
            ring.push(&up, &exemplar);
            assert_eq!(ring.has_dropped(&up, &exemplar), is_dropped, "{trace} at {time_ms}");
        }
    }

    #[test]
    fn duplicates_and_what_is_out_of_order_are_refused() {
        let mut ring = ExemplarStore::new(10);
        let up = series("up");
        for (trace, value, time_ms) in
            [("a", 1.0, 10), ("a", 1.0, 10), ("a", 1.0, 9), ("a", 0.5, 10), ("b", 1.0, 10), ("a", 2.0, 10)]
        {
            ring.push(&up, &exemplar(trace, value, time_ms));
        }
        ring.push(&up, &exemplar(&"x".repeat(121), 3.0, 11));
        ring.push(&up, &exemplar(&"x".repeat(120), 4.0, 12));
        assert_eq!(displayed(&ring, TimeRange::ALL), "up: 1@10 1@10 2@10 4@12");
        let stats = ring.stats();
        assert_eq!((stats.appended, stats.out_of_order, stats.held, stats.series), (4, 2, 4, 1));
    }

    #[test]
    fn a_reader_gets_each_exemplar_that_is_still_held_once() {
        let mut ring = ExemplarStore::new(3);
        for time_ms in 1..=5 {
            ring.push(&series("up"), &exemplar("t", 1.0, time_ms));
        }
        for (appended, expected) in [(0, &[3, 4, 5][..]), (3, &[4, 5]), (5, &[])] {
            let times: Vec<_> = ring.appended_since(appended).iter().map(|(_, one)| one.time_ms.0).collect();
            assert_eq!(times, expected);
        }
    }

    #[test]
    fn ranges_are_closed() {
        let mut ring = ExemplarStore::new(10);
        for (name, time_ms) in [("a", 10), ("a", 20), ("b", 15), ("c", 30)] {
            ring.push(&series(name), &exemplar("t", 1.0, time_ms));
        }
        assert_eq!(displayed(&ring, TimeRange::from_ms(10, 15)), "a: 1@10; b: 1@15");
    }

    #[test]
    fn selectors_are_a_union_and_series_come_sorted() {
        let rules =
            HeadConfig { out_of_order_window_ms: 0, future_ms_max: 100, series_max: 9, exemplars_max: 9 };
        let head = Head::new(rules);
        let mut builder = BatchBuilder::new();
        for (name, time_ms) in [("c", 30), ("a", 10), ("b", 15)] {
            let declared = builder.declare(&series(name));
            builder.push_declared(declared, TimestampMs(time_ms), 1.0);
            builder.push_exemplar(&series(name), &exemplar("t", 1.0, time_ms));
        }
        head.apply(
            TimestampMs(0),
            &AppendBatch::decode(&builder.finish()).expect("a builder writes batches"),
        );
        let names = ["c", "a", "c"].map(|name| vec![Matcher::equal("__name__", name)]);
        let found = |selectors: &[Vec<Matcher>], range| -> Vec<String> {
            let found = head
                .exemplars(selectors, range, &mut memory::QueryMemory::unlimited().empty())
                .expect("there is no limit");
            found.iter().map(|series| series.labels.metric_name().to_owned()).collect()
        };
        assert_eq!(found(&names, TimeRange::ALL), ["a", "c"]);
        assert_eq!(found(&names, TimeRange::from_ms(20, 30)), ["c"]);
        assert_eq!(found(&[], TimeRange::ALL), [""; 0]);
    }

    #[test]
    fn exemplars_of_a_series_share_its_labels() {
        let mut ring = ExemplarStore::new(10);
        ring.push(&series("up"), &exemplar("t", 1.0, 1));
        ring.push(&series("up"), &exemplar("t", 1.0, 2));
        ring.restore(series("up"), exemplar("t", 1.0, 3));
        let key = ring.series().next().expect("it has exemplars").as_bytes();
        let shared = ring.ring().iter().filter(|(labels, _)| std::ptr::eq(labels.as_bytes(), key));
        assert_eq!(shared.count(), 3);
    }

    #[test]
    fn a_ring_of_none_takes_none() {
        let mut ring = ExemplarStore::new(0);
        ring.push(&series("up"), &exemplar("a", 1.0, 10));
        ring.restore(series("up"), exemplar("a", 1.0, 10));
        assert_eq!((ring.ring().iter().count(), ring.stats()), (0, ExemplarStats::default()));
    }

    proptest! {
        #[test]
        fn the_largest_owner_loses_its_oldest(
            max in 1usize..8,
            pushed in prop::collection::vec((0u8..3, prop::sample::select(vec!["", "a", "b"])), 0..60),
        ) {
            let mut ring = ExemplarStore::new(max as u32);
            let mut model = Vec::<(u8, &str, i64)>::new();
            for (time_ms, (name, owner)) in (0..).zip(pushed) {
                let mut marked = exemplar(&"x".repeat(120), 1.0, time_ms);
                batch::owners::mark_exemplar(&mut marked, owner);
                ring.push(&series(&name.to_string()), &marked);
                if model.len() == max {
                    let held = |one: &&str| (model.iter().filter(|known| known.1 == *one).count(), *one == owner);
                    let loser = ["", "a", "b"].into_iter().max_by_key(held);
                    model.remove(model.iter().position(|known| Some(known.1) == loser).unwrap());
                }
                model.push((name, owner, time_ms));
                if time_ms % 7 == 0 {
                    ring = ring.without(&HashSet::new());
                }
            }
            for name in 0..3 {
                let expected = model.iter().filter(|known| known.0 == name);
                let expected: Vec<_> = expected.map(|known| exemplar(&"x".repeat(120), 1.0, known.2)).collect();
                let found = ring.for_series(&series(&name.to_string()), TimeRange::ALL);
                prop_assert_eq!(found.map(|found| found.exemplars).unwrap_or_default(), expected);
            }
        }

        #[test]
        fn the_newest_are_kept(max in 1u32..8, pushed in prop::collection::vec((0u8..4, 0i64..30), 0..60)) {
            let mut ring = ExemplarStore::new(max);
            let mut model = VecDeque::<(u8, i64)>::new();
            for (name, time_ms) in pushed {
                ring.push(&series(&name.to_string()), &exemplar("t", 1.0, time_ms));
                let newest = model.iter().rev().find(|known| known.0 == name).map(|known| known.1);
                if newest.is_none_or(|newest| time_ms > newest) {
                    model.push_back((name, time_ms));
                    if model.len() > max as usize {
                        model.pop_front();
                    }
                }
            }
            let mut expected: BTreeMap<u8, Vec<String>> = BTreeMap::new();
            for (name, time_ms) in &model {
                expected.entry(*name).or_default().push(format!("1@{time_ms}"));
            }
            let expected: Vec<_> =
                expected.into_iter().map(|(name, times)| format!("{name}: {}", times.join(" "))).collect();
            prop_assert_eq!(displayed(&ring, TimeRange::ALL), expected.join("; "));
            let mut restored = ExemplarStore::new(max);
            ring.ring().iter().for_each(|(series, exemplar)| restored.restore(series.clone(), exemplar.clone()));
            prop_assert_eq!(displayed(&restored, TimeRange::ALL), displayed(&ring, TimeRange::ALL));
            prop_assert_eq!(restored.size_bytes(), ring.size_bytes());
        }
    }
}
