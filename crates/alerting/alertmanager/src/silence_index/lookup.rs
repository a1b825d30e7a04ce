//! Finds the sets of matchers that an alert must be tested with.
//!
//! Most sets require something of a label: a value, one of a few, or a prefix. Each is filed under its rarest requirement; the
//! others are tested with every alert. Sets are added and removed one silence at a time, and stay where they were filed.

use std::cmp::Reverse;
use std::collections::hash_map::Entry;
use std::collections::{BTreeMap, HashMap};
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::sync::Arc;

use alertmanager_state::{AlertMatcher, SilenceId};
use model::{LabelSet, MatchOp, TimestampMs};

/// The maximum number of values under which one pattern is filed: a few character classes can stand for thousands.
const PATTERN_VALUES_MAX: usize = 64;

/// One set of matchers of a silence, compiled.
#[derive(Clone, Debug)]
pub(super) struct CompiledSet {
    pub(super) id: SilenceId,
    pub(super) starts_at: TimestampMs,
    /// Exclusive.
    pub(super) ends_at: TimestampMs,
    pub(super) matchers: Arc<[AlertMatcher]>,
    pub(super) is_acknowledgement: bool,
    pub(super) has_exact_labels: bool,
}

/// The part of a label's value that is looked up.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
enum ValuePart {
    Whole,
    Prefix { bytes: usize },
}

/// A label's name, a part of its value, and the text that this part must be.
type LabelKey<'a> = (&'a str, ValuePart, &'a str);

/// Sets with the latest end first, so that a search stops at the first that has ended.
#[derive(Clone, Debug, Default)]
struct SetList(Vec<CompiledSet>);

/// Sets of matchers by what they require.
#[derive(Clone, Debug, Default)]
pub(super) struct SetLookup {
    /// How many matchers have each key, by its hash. Thousands of silences may share their first matcher, such as the alert's name,
    /// and differ in another.
    uses: HashMap<u64, usize>,
    by_name: HashMap<String, BTreeMap<ValuePart, HashMap<String, SetList>>>,
    others: SetList,
}

impl CompiledSet {
    pub(super) fn matches(&self, labels: &LabelSet) -> bool {
        AlertMatcher::all_match(&self.matchers, labels)
            && (!self.has_exact_labels || AlertMatcher::name_all(&self.matchers, labels))
    }
}

impl SetList {
    fn position(&self, set: &CompiledSet) -> usize {
        let order = |set: &CompiledSet| (Reverse(set.ends_at), set.id);
        self.0.partition_point(|other| order(other) < order(set))
    }

    fn insert(&mut self, set: &CompiledSet) {
        self.0.insert(self.position(set), set.clone());
    }

    /// Removes all sets of the same silence.
    fn remove(&mut self, set: &CompiledSet) {
        let first = self.position(set);
        let count = self.0[first..].iter().take_while(|other| other.id == set.id).count();
        self.0.drain(first..first + count);
    }

    fn ending_after(&self, at: TimestampMs) -> impl Iterator<Item = &CompiledSet> {
        self.0.iter().take_while(move |set| at < set.ends_at)
    }

    fn count_matchers(&self, at: TimestampMs) -> usize {
        self.ending_after(at).map(|set| set.matchers.len()).sum()
    }
}

impl SetLookup {
    /// Files the sets of silences that are not here yet.
    pub(super) fn add(&mut self, sets: &[CompiledSet]) {
        for key in sets.iter().flat_map(|set| set.matchers.iter()).flat_map(keys) {
            *self.uses.entry(hash_key(key)).or_default() += 1;
        }
        for set in sets {
            let choices = set.matchers.iter().map(keys).filter(|choice| !choice.is_empty());
            let count_uses =
                |choice: &Vec<LabelKey<'_>>| choice.iter().map(|key| self.uses[&hash_key(*key)]).max();
            let Some(rarest) = choices.min_by_key(count_uses) else {
                self.others.insert(set);
                continue;
            };
            for (name, part, text) in rarest {
                let by_text = self.by_name.entry(name.to_owned()).or_default().entry(part).or_default();
                by_text.entry(text.to_owned()).or_default().insert(set);
            }
        }
    }

    /// Removes all sets of a silence, as they were added.
    pub(super) fn remove(&mut self, sets: &[CompiledSet]) {
        for set in sets {
            self.others.remove(set);
            for key in set.matchers.iter().flat_map(keys) {
                if let Entry::Occupied(mut uses) = self.uses.entry(hash_key(key)) {
                    *uses.get_mut() -= 1;
                    if *uses.get() == 0 {
                        uses.remove();
                    }
                }
                self.remove_under(key, set);
            }
        }
    }

    /// Removes a set if it is filed under a key, and the maps that are empty then.
    fn remove_under(&mut self, (name, part, text): LabelKey<'_>, set: &CompiledSet) {
        let Some(parts) = self.by_name.get_mut(name) else { return };
        let Some(by_text) = parts.get_mut(&part) else { return };
        let Some(list) = by_text.get_mut(text) else { return };
        list.remove(set);
        if list.0.is_empty() {
            by_text.remove(text);
        }
        if by_text.is_empty() {
            parts.remove(&part);
        }
        if parts.is_empty() {
            self.by_name.remove(name);
        }
    }

    /// Returns the sets that may match an alert and end after a time.
    pub(super) fn candidates(
        &self,
        labels: &LabelSet,
        at: TimestampMs,
    ) -> impl Iterator<Item = &CompiledSet> {
        let mut lists: Vec<&SetList> = Vec::new();
        for (name, value) in labels.iter() {
            for (part, by_text) in self.by_name.get(name).into_iter().flatten() {
                let text = match *part {
                    ValuePart::Whole => Some(value),
                    ValuePart::Prefix { bytes } => value.get(..bytes),
                };
                lists.extend(text.and_then(|text| by_text.get(text)));
            }
        }
        lists.push(&self.others);
        lists.into_iter().flat_map(move |list| list.ending_after(at))
    }

    /// Returns how many matchers any one alert is tested with at most, from a time on.
    pub(super) fn tested_matchers_max(&self, at: TimestampMs) -> usize {
        // An alert has one text for each part of each label.
        let parts = self.by_name.values().flat_map(BTreeMap::values);
        let longest = parts.filter_map(|by_text| by_text.values().map(|list| list.count_matchers(at)).max());
        self.others.count_matchers(at) + longest.sum::<usize>()
    }
}

/// Hashes alike in every process. Keys with equal hashes only seem less rare.
fn hash_key(key: LabelKey<'_>) -> u64 {
    BuildHasherDefault::<DefaultHasher>::default().hash_one(key)
}

/// Returns keys of which an alert must have one to satisfy a matcher; none if there are no such keys.
fn keys(matcher: &AlertMatcher) -> Vec<LabelKey<'_>> {
    let name = matcher.name.as_str();
    // An alert without the label has no key, and yet matches the empty value.
    match (matcher.op, matcher.pattern()) {
        (MatchOp::Equal, _) if !matcher.value.is_empty() => {
            vec![(name, ValuePart::Whole, matcher.value.as_str())]
        }
        (MatchOp::Regex, Some(pattern)) => match (pattern.set_matches(), pattern.prefix()) {
            (Some(values), _)
                if values.len() <= PATTERN_VALUES_MAX && !values.iter().any(String::is_empty) =>
            {
                values.iter().map(|value| (name, ValuePart::Whole, value.as_str())).collect()
            }
            (_, "") => Vec::new(),
            (_, prefix) => vec![(name, ValuePart::Prefix { bytes: prefix.len() }, prefix)],
        },
        _ => Vec::new(),
    }
}
