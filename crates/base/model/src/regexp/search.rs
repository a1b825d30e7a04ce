//! Patterns that are looked for within a text, as Go's `MatchString` and `ReplaceAllString` do.

use regex_automata::meta::Regex;

use super::parse::{PatternFlags, parse};
use super::template::RegexpMatch;
use super::{PatternErrorKind, RegexpError, compile, count_states};

/// What a search keeps for each pair of a group and a state.
const GROUP_STATE_BYTES: usize = 32;
/// Copying the positions of this many groups is about as much work as a visit to a state.
const GROUPS_PER_VISIT: usize = 8;
/// The work of starting a search and of building its match, in visits to a state.
const MATCH_VISITS: usize = 64;

/// A compiled pattern that may match any part of a text.
pub struct SearchPattern {
    program: Regex,
    /// Names of the groups, by number.
    names: Vec<Option<String>>,
    states: usize,
    /// The length of the longest match, if there is a longest.
    match_bytes_max: Option<usize>,
}

impl SearchPattern {
    /// Compiles a pattern.
    ///
    /// # Errors
    /// [`RegexpError`] with Go's message.
    pub fn new(pattern: &str) -> Result<Self, RegexpError> {
        let parsed = parse(pattern, PatternFlags::WITHIN)?;
        let too_large = || RegexpError { kind: PatternErrorKind::TooLarge, part: pattern.to_owned() };
        let program = compile(&parsed.hir, parsed.names.len()).ok_or_else(too_large)?;
        let states = count_states(&parsed.hir).ok_or_else(too_large)?;
        let match_bytes_max = parsed.hir.properties().maximum_len();
        Ok(Self { program, names: parsed.names, states, match_bytes_max })
    }

    /// Returns about how many bytes the compiled pattern and the groups of a search take.
    pub fn size_bytes(&self) -> usize {
        self.program.memory_usage() + self.states * self.names.len() * GROUP_STATE_BYTES
    }

    /// Returns the most work that a search through this many bytes takes, in visits to a state.
    pub fn search_visits(&self, text_bytes: usize) -> usize {
        text_bytes.saturating_mul(self.states).saturating_mul(self.group_factor())
    }

    fn group_factor(&self) -> usize {
        1 + self.names.len() / GROUPS_PER_VISIT
    }

    /// Returns whether a part of the text matches.
    pub fn is_match(&self, text: &str) -> bool {
        self.program.is_match(text)
    }

    /// Replaces each match by a template ([`RegexpMatch::expand`]); returns `None` when the result would be longer than
    /// `bytes_max`, or when `may_visit` refuses.
    ///
    /// The work can be quadratic in the text. `may_visit` is asked for each part of it, in the unit of
    /// [`SearchPattern::search_visits`].
    pub fn replace_all(
        &self,
        text: &str,
        template: &str,
        bytes_max: usize,
        mut may_visit: impl FnMut(usize) -> bool,
    ) -> Option<String> {
        if !may_visit(self.search_visits(text.len())) {
            return None;
        }
        let match_visits = MATCH_VISITS + template.len() * self.group_factor();
        let mut replaced = String::new();
        let mut copied = 0;
        for captures in self.program.captures_iter(text) {
            let span = captures.get_match().expect("an iterator gives matches only").range();
            // The search may have read on for a better match, and the next one reads those bytes again.
            let again_bytes = (text.len() - span.end).min(self.match_bytes_max.unwrap_or(usize::MAX));
            if !may_visit(self.search_visits(again_bytes).saturating_add(match_visits)) {
                return None;
            }
            replaced.push_str(&text[copied..span.start]);
            let found = RegexpMatch::new(text, captures, &self.names);
            if replaced.len().saturating_add(found.expanded_bytes(template)) > bytes_max {
                return None;
            }
            replaced.push_str(&found.expand(template));
            copied = span.end;
        }
        replaced.push_str(&text[copied..]);
        (replaced.len() <= bytes_max).then_some(replaced)
    }
}
