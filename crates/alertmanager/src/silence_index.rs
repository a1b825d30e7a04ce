//! Finds the silences that match an alert, without testing each.
//!
//! Most silences name a value of a label, so they are looked up by their rarest one; the others are tested one by one. Patterns are compiled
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

impl CompiledSet {
    /// Returns the names and values of the labels that an alert must have.
    fn required_labels(&self) -> impl Iterator<Item = (&str, &str)> {
        let required =
            self.matchers.iter().filter(|matcher| matcher.op == MatchOp::Equal && !matcher.value.is_empty());
        required.map(|matcher| (matcher.name.as_str(), matcher.value.as_str()))
    }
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
            self.compiled.insert(silence.id, (Arc::clone(silence), sets));
        }
        // Thousands of silences may share their first matcher, such as the alert's name, and differ in another.
        let mut uses: HashMap<(&str, &str), usize> = HashMap::new();
        for label in self.compiled.values().flat_map(|(_, sets)| sets).flat_map(CompiledSet::required_labels)
        {
            *uses.entry(label).or_default() += 1;
        }
        for (id, (_, sets)) in &self.compiled {
            for (index, set) in sets.iter().enumerate() {
                match set.required_labels().min_by_key(|label| uses[label]) {
                    Some((name, value)) => {
                        let label = (name.to_owned(), value.to_owned());
                        self.by_label.entry(label).or_default().push((*id, index));
                    }
                    None => self.others.push((*id, index)),
                }
            }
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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::command::AlertmanagerCommand;
    use crate::silence::{SilenceDraft, SilenceMatcher};

    #[test]
    fn many_silences_share_their_first_matcher() {
        let id = |number: u128| SilenceId(number.to_be_bytes());
        let equal = |name: &str, value: &str| SilenceMatcher {
            name: name.to_owned(),
            op: MatchOp::Equal,
            value: value.to_owned(),
        };
        let mut state = AlertmanagerState::default();
        for number in 0..5000_u128 {
            let draft = SilenceDraft {
                matcher_sets: vec![vec![equal("alertname", "Down"), equal("instance", &number.to_string())]],
                starts_at: TimestampMs(0),
                ends_at: TimestampMs(10),
                created_by: String::new(),
                comment: String::new(),
                annotations: BTreeMap::new(),
            };
            let silence = StoredSilence { id: id(number), draft, updated_at: TimestampMs(0) };
            state.apply(AlertmanagerCommand::Restore(silence)).expect("there is room");
        }
        let mut index = SilenceIndex::default();
        index.refresh(&state);
        for number in 0..5000_u128 {
            let instance = number.to_string();
            for (name, expected) in [("Down", vec![id(number)]), ("Slow", Vec::new())] {
                let labels = LabelSet::from_pairs([("alertname", name), ("instance", instance.as_str())]);
                assert_eq!(index.silenced_by(&labels, TimestampMs(5)), expected);
            }
        }
    }
}
