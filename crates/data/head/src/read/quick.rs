//! Decides which reads are short enough to run on an async thread: waking another thread takes longer.
//!
//! No check here waits for the lock. While the writer holds it, no read is quick.

use model::{MatchOp, Matcher};

use crate::Head;

/// Maximum number of series that a quick read looks at.
const SERIES_MAX: u64 = 1024;
/// Maximum number of label names or values that a quick read lists.
const TEXTS_MAX: usize = 2048;

impl Head {
    /// Returns whether the series of a selector are quickly read: one of its matchers names a label that few have.
    pub fn selects_quickly(&self, matchers: &[Matcher]) -> bool {
        let Some(state) = self.state.try_read() else { return false };
        let is_rare = |matcher: &Matcher| {
            matcher.op == MatchOp::Equal
                && !matcher.matches_empty()
                && state.index.series_of(&matcher.name, &matcher.value) <= SERIES_MAX
        };
        matchers.iter().any(is_rare)
    }

    /// Returns whether the values of a label, or without one the names of all labels, are quickly listed for some selectors.
    pub fn lists_quickly(&self, name: Option<&str>, selectors: &[Vec<Matcher>]) -> bool {
        match selectors {
            [] => self.state.try_read().is_some_and(|state| {
                let index = &state.index;
                let values = |name| index.name_id(name).map_or(0, |id| index.pairs_of_name(id).len());
                state.tombstones.is_empty() && name.map_or_else(|| index.name_ids_len(), values) <= TEXTS_MAX
            }),
            [matchers] => self.selects_quickly(matchers),
            _ => false,
        }
    }
}
