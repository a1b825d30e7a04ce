//! Looks metrics up in the state.

use std::cmp::Reverse;
use std::collections::HashMap;

use model::labels::METRIC_NAME;
use model::{MatchOp, Matcher, TimestampMs};

use crate::{LastRead, ReadSubject, TEXT_BYTES_MAX, UsageState};

/// The maximum number of patterns that every name is tried against; the most recent ones.
const PATTERNS_MAX: usize = 2000;

/// What is known about the reads of a metric.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MetricUse<'a> {
    /// The tenant that read it last, and that read.
    Read(&'a str, &'a LastRead),
    /// Nobody read it.
    Unread,
    /// No read is known, but some were lost.
    Unknown,
}

type TenantRead<'a> = (&'a str, &'a LastRead);

/// The reads of a state from some time on.
pub struct LastReads<'a> {
    names: HashMap<&'a str, TenantRead<'a>>,
    /// The most recent first.
    patterns: Vec<(Matcher, TenantRead<'a>)>,
    /// Selectors that name no metric, with tenant and read, the most recent first.
    pub selectors: Vec<(&'a str, TenantRead<'a>)>,
    /// Whether no read of that time was lost.
    pub is_complete: bool,
}

impl<'a> LastReads<'a> {
    /// Takes the reads from `from_ms` on.
    pub fn new(state: &'a UsageState, from_ms: TimestampMs) -> Self {
        let mut all: Vec<(&ReadSubject, TenantRead<'a>)> = Vec::new();
        for (tenant, known) in &state.tenants {
            let recent = known.reads.iter().filter(|(_, read)| read.at_ms >= from_ms);
            all.extend(recent.map(|(subject, read)| (subject, (tenant.as_str(), read))));
        }
        all.sort_by_key(|(_, (_, read))| Reverse(read.at_ms));
        let is_complete =
            state.tenants.values().all(|known| known.lost_ms.is_none_or(|lost_ms| lost_ms < from_ms));
        let mut found =
            Self { names: HashMap::new(), patterns: Vec::new(), selectors: Vec::new(), is_complete };
        for (subject, read) in all {
            match subject {
                ReadSubject::Name(name) => {
                    found.names.entry(name).or_insert(read);
                }
                ReadSubject::Pattern(pattern) => found.add_pattern(pattern, read),
                ReadSubject::Selector(text) => found.selectors.push((text, read)),
            }
        }
        found
    }

    fn add_pattern(&mut self, pattern: &str, read: TenantRead<'a>) {
        if self.patterns.iter().any(|(known, _)| *known.value == *pattern) {
            return;
        }
        let has_room = self.patterns.len() < PATTERNS_MAX;
        match has_room.then(|| Matcher::new(MatchOp::Regex, METRIC_NAME, pattern)) {
            Some(Ok(matcher)) => self.patterns.push((matcher, read)),
            _ => self.is_complete = false,
        }
    }

    /// Returns the last read of a metric, by its name or by a pattern.
    pub fn for_metric(&self, name: &str) -> MetricUse<'a> {
        let by_pattern =
            self.patterns.iter().find(|(pattern, _)| pattern.matches(name)).map(|(_, read)| read);
        match self.names.get(name).into_iter().chain(by_pattern).max_by_key(|(_, read)| read.at_ms) {
            Some((tenant, read)) => MetricUse::Read(tenant, read),
            None if self.is_complete && name.len() <= TEXT_BYTES_MAX => MetricUse::Unread,
            None => MetricUse::Unknown,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::state::tests::notes;
    use crate::{DAY_MS, UsageNotes};

    #[test]
    fn a_metric_is_unread_only_if_no_read_can_be_missing() {
        let mut state = UsageState::default();
        state.apply(UsageNotes { has_lost: true, ..notes(1, "a", [ReadSubject::Name("go_threads".into())]) });
        state.apply(notes(2, "b", [ReadSubject::Pattern("go_.*".into())]));
        let reads = LastReads::new(&state, TimestampMs(0));
        assert!(matches!(reads.for_metric("go_threads"), MetricUse::Read("b", _)));
        assert_eq!(reads.for_metric("up"), MetricUse::Unknown);
        assert_eq!(LastReads::new(&state, TimestampMs(2 * DAY_MS)).for_metric("up"), MetricUse::Unread);
        assert_eq!(
            LastReads::new(&state, TimestampMs(3 * DAY_MS)).for_metric("go_threads"),
            MetricUse::Unread
        );
    }
}
