//! Finds the silences that match an alert, without testing each (`lookup`), and limits the tests that remain.
//!
//! Patterns are compiled once and kept.

mod lookup;

use std::ops::Range;
use std::sync::Arc;

use alertmanager_state::{
    AlertMatcher, AlertmanagerState, InputError, PostedAlert, SilenceDraft, SilenceId, SilenceMatcher,
    StoredSilence,
};
use model::{LabelSet, TimestampMs};

use self::lookup::{CompiledSet, SetLookup};

/// The maximum number of matchers of silences that one alert may have to be tested with. Every plan tests every alert.
const TESTED_MATCHERS_MAX: usize = 2000;
/// The maximum number of silences that are named for one alert. A plan holds them for all alerts.
const NAMED_SILENCES_MAX: usize = 100;

/// The sets of matchers of one silence, compiled.
type CompiledMatchers = Vec<Arc<[AlertMatcher]>>;

/// The silences of a state, ready to be looked up. Clones share the compiled patterns.
#[derive(Clone, Debug, Default)]
pub struct SilenceIndex {
    /// Sorted by id.
    compiled: Vec<(Arc<StoredSilence>, CompiledMatchers)>,
    lookup: Arc<SetLookup>,
}

impl SilenceIndex {
    /// Updates the index from a state. Files only the silences that have changed, and compiles only new patterns.
    pub fn refresh(&mut self, state: &AlertmanagerState) {
        if self.compiled.iter().map(|(silence, _)| Arc::as_ptr(silence)).eq(state.silences().map(Arc::as_ptr))
        {
            return;
        }
        let lookup = Arc::make_mut(&mut self.lookup);
        let mut remove = |(silence, matchers): &(Arc<StoredSilence>, CompiledMatchers)| {
            lookup.remove(&sets_of(silence.id, &silence.draft, matchers));
        };
        let mut known = std::mem::take(&mut self.compiled).into_iter().peekable();
        self.compiled.reserve(known.len() + 1);
        let mut added = Vec::new();
        for silence in state.silences() {
            // Most are unchanged, and their addresses show that without a look at them.
            let is_unchanged = |(known, _): &(Arc<StoredSilence>, _)| Arc::ptr_eq(known, silence);
            while let Some(gone) = known.next_if(|entry| !is_unchanged(entry) && entry.0.id < silence.id) {
                remove(&gone);
            }
            if let Some(unchanged) = known.next_if(is_unchanged) {
                self.compiled.push(unchanged);
                continue;
            }
            let matchers = match known.next_if(|(known, _)| known.id == silence.id).inspect(&mut remove) {
                Some((former, matchers)) if former.draft.matcher_sets == silence.draft.matcher_sets => {
                    matchers
                }
                _ => compile(&silence.draft),
            };
            added.extend(sets_of(silence.id, &silence.draft, &matchers));
            self.compiled.push((Arc::clone(silence), matchers));
        }
        known.for_each(|gone| remove(&gone));
        lookup.add(&added);
    }

    /// Returns the silences that hide an alert at a time, sorted; at most 100 of them.
    pub fn silenced_by(&self, labels: &LabelSet, at: TimestampMs) -> Vec<SilenceId> {
        if self.compiled.is_empty() {
            return Vec::new();
        }
        let candidates = self.lookup.candidates(labels, at);
        let matching = candidates.filter(|set| set.starts_at <= at && set.matches(labels));
        let mut found: Vec<SilenceId> = matching.map(|set| set.id).take(NAMED_SILENCES_MAX).collect();
        found.sort_unstable();
        found.dedup();
        found
    }

    /// Returns whether an acknowledgement covered an alert until its end.
    pub fn has_ended_acknowledged(&self, alert: &PostedAlert) -> bool {
        let end = alert.known_end();
        self.find_acknowledgements(&alert.labels, end.saturating_sub(1)).any(|span| span.start <= end)
    }

    /// Returns the times of the acknowledgements that match an alert and end after a time.
    pub(crate) fn find_acknowledgements(
        &self,
        labels: &LabelSet,
        after: TimestampMs,
    ) -> impl Iterator<Item = Range<TimestampMs>> {
        let candidates = self.lookup.candidates(labels, after);
        candidates
            .filter(|set| set.is_acknowledgement && set.matches(labels))
            .map(|set| set.starts_at..set.ends_at)
    }

    /// Checks that a silence would not make alerts too slow to test. It gets `new_id`, and replaces the `edited` one.
    /// Near the limit it copies the lookup.
    ///
    /// # Errors
    /// If it raises the number of matchers that one alert is tested with beyond the limit.
    pub fn check_room(
        &self,
        edited: Option<SilenceId>,
        new_id: SilenceId,
        draft: &SilenceDraft,
        now: TimestampMs,
    ) -> Result<(), InputError> {
        let before = self.lookup.tested_matchers_max(now);
        // Wherever its sets are filed, an alert is tested with each of them at most once.
        if before + draft.matcher_sets.iter().map(Vec::len).sum::<usize>() <= TESTED_MATCHERS_MAX {
            return Ok(());
        }
        let mut lookup = SetLookup::clone(&self.lookup);
        // A repeated request finds its own silence.
        for (silence, matchers) in &self.compiled {
            if silence.id == new_id || Some(silence.id) == edited {
                lookup.remove(&sets_of(silence.id, &silence.draft, matchers));
            }
        }
        lookup.add(&sets_of(new_id, draft, &compile(draft)));
        let tested = lookup.tested_matchers_max(now);
        if tested <= TESTED_MATCHERS_MAX || tested <= before {
            return Ok(());
        }
        Err(InputError::TooManyMatchers(tested, TESTED_MATCHERS_MAX))
    }
}

/// Compiles the sets. One whose pattern this release cannot read matches nothing, so that no notification is lost.
fn compile(draft: &SilenceDraft) -> CompiledMatchers {
    let one = |matcher: &SilenceMatcher| {
        AlertMatcher::new(matcher.op, matcher.name.as_str(), matcher.value.as_str()).ok()
    };
    let sets = draft.matcher_sets.iter();
    sets.filter_map(|set| set.iter().map(one).collect::<Option<Arc<[AlertMatcher]>>>()).collect()
}

fn sets_of(id: SilenceId, draft: &SilenceDraft, compiled: &[Arc<[AlertMatcher]>]) -> Vec<CompiledSet> {
    let set = |matchers: &Arc<[AlertMatcher]>| CompiledSet {
        id,
        starts_at: draft.starts_at,
        ends_at: draft.ends_at,
        matchers: Arc::clone(matchers),
        is_acknowledgement: draft.is_acknowledgement(),
        has_exact_labels: draft.has_exact_labels(),
    };
    compiled.iter().map(set).collect()
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use alertmanager_state::AlertmanagerCommand;
    use model::MatchOp::{self, Equal, NotEqual, NotRegex, Regex};

    use super::*;

    const NOW: TimestampMs = TimestampMs(5);
    const END: TimestampMs = TimestampMs(10);

    fn id(number: usize) -> SilenceId {
        SilenceId((number as u128).to_be_bytes())
    }

    fn draft(matchers: &[(&str, MatchOp, &str)]) -> SilenceDraft {
        let matcher = |&(name, op, value): &(&str, MatchOp, &str)| SilenceMatcher {
            name: name.to_owned(),
            op,
            value: value.to_owned(),
        };
        SilenceDraft {
            matcher_sets: vec![matchers.iter().map(matcher).collect()],
            starts_at: TimestampMs(0),
            ends_at: END,
            created_by: String::new(),
            comment: String::new(),
            annotations: BTreeMap::new(),
        }
    }

    /// Returns an index of silences whose ids count from 0.
    fn index_of(drafts: impl IntoIterator<Item = SilenceDraft>) -> SilenceIndex {
        let mut state = AlertmanagerState::default();
        for (number, draft) in drafts.into_iter().enumerate() {
            let silence = StoredSilence { id: id(number), draft, updated_at: TimestampMs(0) };
            state.apply(AlertmanagerCommand::Restore(silence)).expect("there is room");
        }
        let mut index = SilenceIndex::default();
        index.refresh(&state);
        index
    }

    #[test]
    fn many_silences_share_their_first_matcher() {
        let silence = |number: usize| {
            draft(&[("alertname", Equal, "Down"), ("instance", Equal, number.to_string().as_str())])
        };
        let index = index_of((0..5000).map(silence));
        for number in 0..5000_usize {
            let instance = number.to_string();
            for (name, expected) in [("Down", vec![id(number)]), ("Slow", Vec::new())] {
                let labels = LabelSet::from_pairs([("alertname", name), ("instance", instance.as_str())]);
                assert_eq!(index.silenced_by(&labels, NOW), expected);
            }
        }
    }

    #[test]
    fn the_index_finds_what_testing_each_silence_finds() {
        let mut matchers = Vec::new();
        for op in [Equal, NotEqual, Regex, NotRegex] {
            for value in
                ["", "web", "web|db", "web|", "web.*", "w.+", "(?i)web.*", "é.*", ".*b", "web[0-9]{2}"]
            {
                matchers.push(AlertMatcher::new(op, "a", value).expect("a pattern"));
            }
        }
        let index =
            index_of(matchers.iter().map(|matcher| draft(&[("a", matcher.op, matcher.value.as_str())])));
        for value in ["", "w", "web", "WEB", "web12", "db", "é", "aéé"] {
            let labels = LabelSet::from_pairs([("a", value)]);
            let expected: Vec<SilenceId> =
                (0..matchers.len()).filter(|number| matchers[*number].matches(value)).map(id).collect();
            assert_eq!(index.silenced_by(&labels, NOW), expected, "{value}");
            assert!(index.silenced_by(&labels, END).is_empty(), "{value}");
        }
    }

    #[test]
    fn an_index_that_follows_changes_finds_what_a_new_one_finds() {
        let matchers = [("a", Equal, "1"), ("a", Regex, "1|2"), ("b", Regex, "1.*"), ("b", NotEqual, "2")];
        let stored = |number: usize, round: usize| {
            let mut draft = draft(&[matchers[(number + round) % 4], matchers[number * round % 4]]);
            draft.ends_at = TimestampMs(4 + ((number * 7 + round) % 5) as i64);
            StoredSilence { id: id(number), draft, updated_at: TimestampMs(round as i64) }
        };
        let mut state = AlertmanagerState::default();
        let mut index = SilenceIndex::default();
        for round in 0..40 {
            if round % 10 == 9 {
                state = AlertmanagerState::default();
            }
            for number in [round * 5 % 12, round * 7 % 11] {
                state.apply(AlertmanagerCommand::Restore(stored(number, round))).expect("there is room");
            }
            state.apply(AlertmanagerCommand::ExpireSilence { id: id(round * 5 % 12), at: NOW }).ok();
            index.refresh(&state);
            let mut fresh = SilenceIndex::default();
            fresh.refresh(&state);
            for (a, b) in [("1", "1"), ("1", "2"), ("2", "10"), ("3", "3")] {
                let labels = LabelSet::from_pairs([("a", a), ("b", b)]);
                assert_eq!(index.silenced_by(&labels, NOW), fresh.silenced_by(&labels, NOW), "round {round}");
            }
        }
        index.refresh(&AlertmanagerState::default());
        assert_eq!(format!("{:?}", index.lookup), format!("{:?}", SetLookup::default()), "nothing is left");
    }

    #[test]
    fn exact_labels_leave_out_alerts_with_more() {
        let broad = draft(&[("alertname", Equal, "Full")]);
        let annotations = BTreeMap::from([(alertmanager_state::EXACT_LABELS.to_owned(), "true".to_owned())]);
        let index = index_of([broad.clone(), SilenceDraft { annotations, ..broad }]);
        assert_eq!(index.silenced_by(&LabelSet::from_pairs([("alertname", "Full")]), NOW), [id(0), id(1)]);
        let longer = LabelSet::from_pairs([("alertname", "Full"), ("mount", "/data")]);
        assert_eq!(index.silenced_by(&longer, NOW), [id(0)]);
    }

    #[test]
    fn usual_patterns_are_looked_up() {
        let patterns =
            (100..200).flat_map(|number| [format!("web{number}.*"), format!("a{number}|b{number}")]);
        let index = index_of(patterns.map(|pattern| draft(&[("instance", Regex, pattern.as_str())])));
        // One prefix and one whole value.
        assert_eq!(index.lookup.tested_matchers_max(NOW), 2);
    }

    #[test]
    fn silences_that_every_alert_is_tested_with_are_limited() {
        let broad = draft(&[("a", NotEqual, "x")]);
        let index = index_of(vec![broad.clone(); TESTED_MATCHERS_MAX]);
        let new_id = id(TESTED_MATCHERS_MAX);
        let refusal = index.check_room(None, new_id, &broad, NOW).expect_err("there is no room").to_string();
        assert!(refusal.contains("up to 2001 matchers"), "{refusal}");
        assert_eq!(index.check_room(Some(id(0)), new_id, &broad, NOW), Ok(()));
        assert_eq!(index.check_room(None, id(0), &broad, NOW), Ok(()));
        let later = SilenceDraft { ends_at: TimestampMs(20), ..broad };
        assert_eq!(index.check_room(None, new_id, &later, END), Ok(()));

        let named: Vec<SilenceId> = (0..NAMED_SILENCES_MAX).map(id).collect();
        assert_eq!(index.silenced_by(&LabelSet::empty(), NOW), named);
    }
}
