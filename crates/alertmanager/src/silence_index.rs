//! Finds the silences that match an alert, without testing each.
//!
//! Most silences name a value of a label, so they are looked up by it; the others are tested one by one. Patterns are compiled
//! once and kept.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use config::alertmanager::AlertMatcher;
use model::{LabelSet, MatchOp, TimestampMs};

use crate::silence::{SilenceId, StoredSilence};
use crate::state::AlertmanagerState;

/// One set of matchers of a silence, compiled.
#[derive(Clone, Debug)]
struct CompiledSet {
    matchers: Vec<AlertMatcher>,
}

/// The silences of a state, ready to be looked up. Clones share the compiled patterns.
#[derive(Clone, Debug, Default)]
pub struct SilenceIndex {
    compiled: BTreeMap<SilenceId, (Arc<StoredSilence>, Vec<CompiledSet>)>,
    /// By a label that must have a value: the silence, and which of its sets.
    by_label: HashMap<(String, String), Vec<(SilenceId, usize)>>,
    others: Vec<(SilenceId, usize)>,
}

impl SilenceIndex {
    /// Updates the index from a state. Costs little when few of them have changed.
    pub fn refresh(&mut self, state: &AlertmanagerState) {
        let mut kept = std::mem::take(&mut self.compiled);
        self.by_label.clear();
        self.others.clear();
        for silence in state.silences() {
            let sets = match kept.remove(&silence.id) {
                Some((known, sets)) if known.draft.matcher_sets == silence.draft.matcher_sets => sets,
                _ => silence.draft.matcher_sets.iter().filter_map(|set| compile(set)).collect(),
            };
            for (index, set) in sets.iter().enumerate() {
                let is_value =
                    |matcher: &&AlertMatcher| matcher.op == MatchOp::Equal && !matcher.value.is_empty();
                match set.matchers.iter().find(is_value) {
                    Some(matcher) => {
                        let label = (matcher.name.clone(), matcher.value.clone());
                        self.by_label.entry(label).or_default().push((silence.id, index));
                    }
                    None => self.others.push((silence.id, index)),
                }
            }
            self.compiled.insert(silence.id, (Arc::clone(silence), sets));
        }
    }

    /// Returns the silences that hide an alert at a time, sorted.
    pub fn silenced_by(&self, labels: &LabelSet, at: TimestampMs) -> Vec<SilenceId> {
        if self.compiled.is_empty() {
            return Vec::new();
        }
        let named =
            labels.iter().filter_map(|(name, value)| self.by_label.get(&(name.to_owned(), value.to_owned())));
        let matches = |(id, set): &&(SilenceId, usize)| {
            self.compiled.get(id).is_some_and(|(silence, sets)| {
                silence.draft.starts_at <= at
                    && at < silence.draft.ends_at
                    && AlertMatcher::all_match(&sets[*set].matchers, labels)
            })
        };
        let mut found: Vec<SilenceId> =
            named.flatten().chain(&self.others).filter(matches).map(|(id, _)| *id).collect();
        found.sort_unstable();
        found.dedup();
        found
    }
}

/// Compiles a set. One whose pattern this release cannot read matches nothing, so that no notification is lost.
fn compile(set: &[crate::silence::SilenceMatcher]) -> Option<CompiledSet> {
    let compile = |matcher: &crate::silence::SilenceMatcher| {
        AlertMatcher::new(matcher.op, matcher.name.as_str(), matcher.value.as_str()).ok()
    };
    set.iter().map(compile).collect::<Option<Vec<_>>>().map(|matchers| CompiledSet { matchers })
}
