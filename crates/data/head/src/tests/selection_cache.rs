//! Selections through the cache equal those without it, whatever happens to the head in between.

use super::support::{KnownRefs, TIME_MAX, code_of, config, op, perform};
use batch::{AppendBatch, BatchBuilder};
use memory::{MemoryError, MemoryPool, QueryMemory};
use model::{LabelSet, MatchOp, Matcher, TimeRange, TimestampMs};
use proptest::prelude::*;

use crate::{Head, HeadConfig, HeadError, HeadSeries, SelectionCache};

const CACHE_BYTES: u64 = 1 << 20;

fn cached(cache: &SelectionCache, head: &Head, matchers: &[Matcher], defaults: &LabelSet) -> Vec<HeadSeries> {
    let selection = cache.selection(
        head,
        matchers,
        defaults,
        TimeRange::ALL,
        head.dropped_until_ms(),
        &QueryMemory::unlimited(),
    );
    let mut series = selection.expect("it is fresh").all(head, usize::MAX).expect("there is no limit");
    series.sort_by(|a, b| a.labels.cmp(&b.labels));
    series
}

fn uncached(head: &Head, matchers: &[Matcher], defaults: &LabelSet) -> Vec<HeadSeries> {
    let selected = head.select(matchers, TimeRange::ALL, head.dropped_until_ms(), usize::MAX);
    let mut series = selected.expect("it is fresh");
    series.iter_mut().for_each(|series| series.labels = series.labels.with_defaults(defaults));
    series.sort_by(|a, b| a.labels.cmp(&b.labels));
    series
}

fn last_samples(series: Vec<HeadSeries>, range: TimeRange) -> Vec<(LabelSet, TimestampMs, f64)> {
    let last = series.into_iter().filter_map(|HeadSeries { labels, chunks }| {
        let mut samples = model::Samples::default();
        chunk::read_merged(&chunks, range.start, range.end, &mut samples).expect("they are whole");
        Some((labels, *samples.timestamps.last()?, code_of(&samples, samples.len() - 1)))
    });
    last.collect()
}

fn head_of(series: impl IntoIterator<Item = LabelSet>) -> Head {
    let head = Head::new(HeadConfig { series_max: 10_000, ..config(0) });
    add(&head, series);
    head
}

fn add(head: &Head, series: impl IntoIterator<Item = LabelSet>) {
    let mut builder = BatchBuilder::new();
    for (value, labels) in (0..).zip(series) {
        let index = builder.declare(&labels);
        builder.push_declared(index, TimestampMs(1), f64::from(value));
    }
    head.apply(TimestampMs(1), &AppendBatch::decode(&builder.finish()).expect("a builder writes batches"));
}

fn pod(job: usize, number: usize) -> LabelSet {
    LabelSet::from_pairs([("job", job.to_string()), ("pod", number.to_string())])
}

/// Returns whether two selections have the same label sets in memory.
fn are_shared(a: &[HeadSeries], b: &[HeadSeries]) -> bool {
    a.iter().zip(b).all(|(a, b)| std::ptr::eq(a.labels.as_bytes(), b.labels.as_bytes()))
}

proptest! {
    #[test]
    fn the_cache_never_shows(ops in prop::collection::vec((0..2usize, op()), 0..30)) {
        let cache = SelectionCache::new(CACHE_BYTES);
        let mut heads = [0, 1].map(|_| (Head::new(config(500)), KnownRefs::new()));
        let pattern = Matcher::new(MatchOp::NotRegex, "i", "[12]").expect("a valid pattern");
        let selectors = [vec![], vec![Matcher::equal("parity", "even")], vec![pattern]];
        let all_defaults = [LabelSet::empty(), LabelSet::from_pairs([("j", "x"), ("parity", "odd")])];
        for (index, op) in ops {
            let (head, known) = &mut heads[index];
            perform(head, &op, known);
            for matchers in &selectors {
                for defaults in &all_defaults {
                    prop_assert_eq!(cached(&cache, head, matchers, defaults), uncached(head, matchers, defaults));
                }
            }
        }
    }

    #[test]
    fn the_newest_sample_is_the_last_of_all(ops in prop::collection::vec((op(), 0..TIME_MAX, 0..2 * TIME_MAX), 0..30)) {
        let cache = SelectionCache::new(CACHE_BYTES);
        let head = Head::new(config(500));
        let mut known = KnownRefs::new();
        let memory = QueryMemory::unlimited();
        for (op, start_ms, length_ms) in ops {
            perform(&head, &op, &mut known);
            let range = TimeRange::from_ms(start_ms, start_ms + length_ms);
            let from_ms = head.dropped_until_ms();
            // Slots are used again, so the index must forget that one has had the label.
            for (op, same_op) in [(MatchOp::NotEqual, MatchOp::Regex), (MatchOp::Equal, MatchOp::NotRegex)] {
                let matchers = [Matcher::new(op, "parity", "").unwrap()];
                let newest = cache.selection(&head, &matchers, &LabelSet::empty(), range, from_ms, &memory).unwrap();
                let newest = newest.newest_only().all(&head, usize::MAX).unwrap();
                let all = head.select(&[Matcher::new(same_op, "parity", "e.+").unwrap()], range, from_ms, usize::MAX);
                prop_assert_eq!(last_samples(newest, range), last_samples(all.unwrap(), range));
            }
        }
    }

    #[test]
    fn lists_are_those_of_the_head(
        ops in prop::collection::vec((op(), 0..TIME_MAX, 0..TIME_MAX, prop::option::of(0..4usize)), 0..30),
    ) {
        let cache = SelectionCache::new(CACHE_BYTES);
        let head = Head::new(config(500));
        let mut known = KnownRefs::new();
        for (op, start_ms, length_ms, limit) in ops {
            perform(&head, &op, &mut known);
            let range = TimeRange::from_ms(start_ms, start_ms + length_ms);
            for selectors in [vec![], vec![vec![]], vec![vec![Matcher::equal("parity", "even")]]] {
                let memory = QueryMemory::unlimited();
                let series: Vec<_> = cache.series(&head, &selectors, range, limit, &memory).expect("few").collect();
                prop_assert_eq!(series, head.series(&selectors, range, limit).expect("few"));
                let listed = head.series(&selectors, range, None).expect("few");
                let names: std::collections::BTreeSet<_> = listed.iter().flat_map(|labels| labels.iter().map(|(name, _)| name)).collect();
                // Without selectors, the times of single series do not count.
                if !selectors.is_empty() {
                    prop_assert_eq!(head.label_names(&selectors, range, None).expect("few"), Vec::from_iter(names.clone()));
                    for name in names {
                        let values: std::collections::BTreeSet<_> = listed.iter().map(|labels| labels.get(name)).filter(|value| !value.is_empty()).collect();
                        let first = Vec::from_iter(values.into_iter().take(limit.unwrap_or(usize::MAX)));
                        prop_assert_eq!(head.label_values(name, &selectors, range, limit).expect("few"), first);
                    }
                }
                for name in ["i", "parity", "other"] {
                    let values = cache.label_values(&head, name, &selectors, range, limit, &mut memory.empty()).expect("few");
                    prop_assert_eq!(values.to_vec(), head.label_values(name, &selectors, range, limit).expect("few"));
                }
            }
        }
    }
}

#[test]
fn labels_are_kept_from_the_second_use_on_also_when_series_are_added() {
    let cache = SelectionCache::new(CACHE_BYTES);
    let head = head_of((0..10).map(|number| pod(0, number)));
    let select = || cached(&cache, &head, &[], &LabelSet::empty());
    let [first, second, third] = [select(), select(), select()];
    assert!(!are_shared(&first, &second) && are_shared(&second, &third));
    add(&head, [pod(1, 0)]);
    let later = select();
    assert!(later.len() == 11 && are_shared(&third, &later));
}

#[test]
fn series_that_default_labels_make_equal_keep_their_order() {
    let cache = SelectionCache::new(CACHE_BYTES);
    let defaults = LabelSet::from_pairs([("cluster", "eu")]);
    let head = head_of([pod(0, 0)]);
    for added in [pod(0, 1), pod(0, 2), pod(0, 0).with_defaults(&defaults), pod(0, 3)] {
        add(&head, [pod(1, 0), added]);
        assert_eq!(cached(&cache, &head, &[], &defaults), uncached(&head, &[], &defaults));
    }
}

#[test]
fn the_cache_stays_within_its_bytes() {
    let bytes_max = 64 << 10;
    let cache = SelectionCache::new(bytes_max);
    let head = head_of((0..50).flat_map(|job| (0..100).map(move |number| pod(job, number))));
    let select = |matchers: &[Matcher]| cached(&cache, &head, matchers, &LabelSet::empty());
    for job in 0..50 {
        let matchers = [Matcher::equal("job", job.to_string())];
        assert_eq!([select(&matchers).len(), select(&matchers).len()], [100, 100]);
        assert!(cache.size_bytes() <= bytes_max);
    }
    assert!(cache.size_bytes() > bytes_max / 2);
    let [_, second, third] = [select(&[]), select(&[]), select(&[])];
    assert!(second.len() == 5000 && !are_shared(&second, &third), "a selector may not take all of the cache");
}

/// Returns a head of 5,000 series with a megabyte of label values in all.
fn head_with_long_labels() -> Head {
    head_of((0..5000).rev().map(|number| LabelSet::from_pairs([("statement", format!("{number:0200}"))])))
}

fn is_refused<T>(result: Result<T, HeadError>) -> bool {
    matches!(result, Err(HeadError::Memory(MemoryError::Query { .. })))
}

#[test]
fn reads_that_outgrow_their_memory_are_refused_with_and_without_a_cache_entry() {
    let head = head_with_long_labels();
    let cache = SelectionCache::new(64 << 20);
    let memory = MemoryPool::new(u64::MAX).query(100_000);
    let all = [Vec::new()];
    for _ in 0..3 {
        let none = LabelSet::empty();
        assert!(is_refused(cache.selection(&head, &[], &none, TimeRange::ALL, TimestampMs::MIN, &memory)));
        assert!(is_refused(cache.series(&head, &all, TimeRange::ALL, None, &memory)));
        assert!(is_refused(cache.label_values(
            &head,
            "statement",
            &[],
            TimeRange::ALL,
            None,
            &mut memory.empty()
        )));
    }
    assert_eq!(memory.used(), 0);
    // The refusals have not kept the selector out of the cache.
    let first = cached(&cache, &head, &[], &LabelSet::empty());
    assert!(are_shared(&first, &cached(&cache, &head, &[], &LabelSet::empty())));
    let mut selection =
        cache.selection(&head, &[], &LabelSet::empty(), TimeRange::ALL, TimestampMs::MIN, &memory);
    assert!(is_refused(selection.as_mut().expect("its labels are cached").next_slice(&head)));
}

#[test]
fn the_memory_of_a_list_follows_its_limit() {
    let head = head_with_long_labels();
    let cache = SelectionCache::new(64 << 20);
    let memory = MemoryPool::new(u64::MAX).query(10_000);
    let expected: Vec<String> = (0..10).map(|number| format!("{number:0200}")).collect();
    for _ in 0..3 {
        let series = cache.series(&head, &[Vec::new()], TimeRange::ALL, Some(10), &memory).expect("ten fit");
        assert_eq!(series.map(|labels| labels.get("statement").to_owned()).collect::<Vec<_>>(), expected);
        let values =
            cache.label_values(&head, "statement", &[], TimeRange::ALL, Some(10), &mut memory.empty());
        assert_eq!(values.expect("ten fit").to_vec(), expected);
    }
}
