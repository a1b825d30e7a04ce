//! Looks metrics up in the state.

use std::collections::{BTreeMap, HashMap};

use model::labels::METRIC_NAME;
use model::{MatchOp, Matcher, TimestampMs};

use crate::{LastRead, ReadSubject, TEXT_BYTES_MAX, UsageState};

/// The maximum number of patterns that every name is tried against.
const PATTERNS_MAX: usize = 2000;
/// Stands for the readers that the state had no room to name.
const UNNAMED_READERS: &str = "further readers";

/// The last read of one reader.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Reading<'a> {
    /// The tenant, or [`crate::ALL_TENANTS`].
    pub tenant: &'a str,
    /// Who read, for people.
    pub reader: &'a str,
    /// When the control group heard of it.
    pub at_ms: TimestampMs,
}

/// The reads of a state from some time on. Each subject has its newest reads first.
pub struct LastReads<'a> {
    names: HashMap<&'a str, Vec<Reading<'a>>>,
    patterns: Vec<(Matcher, Vec<Reading<'a>>)>,
    /// By the texts of the selectors that name no metric.
    pub selectors: BTreeMap<&'a str, Vec<Reading<'a>>>,
    /// Whether no read of that time was lost.
    pub is_complete: bool,
}

impl<'a> LastReads<'a> {
    /// Takes the reads from `from_ms` on.
    pub fn new(state: &'a UsageState, from_ms: TimestampMs) -> Self {
        let mut names = HashMap::<_, Vec<_>>::new();
        let mut patterns = BTreeMap::<_, Vec<_>>::new();
        let mut selectors = BTreeMap::<_, Vec<_>>::new();
        for (tenant, known) in &state.tenants {
            for (subject, read) in known.reads.iter().filter(|(_, read)| read.at_ms >= from_ms) {
                let readings = match subject {
                    ReadSubject::Name(name) => names.entry(name.as_str()).or_default(),
                    ReadSubject::Pattern(pattern) => patterns.entry(pattern.as_str()).or_default(),
                    ReadSubject::Selector(text) => selectors.entry(text.as_str()).or_default(),
                };
                readings.extend(list_readings(tenant, read).filter(|reading| reading.at_ms >= from_ms));
            }
        }
        let count = patterns.len();
        let compile =
            |(pattern, readings)| Some((Matcher::new(MatchOp::Regex, METRIC_NAME, pattern).ok()?, readings));
        let patterns: Vec<_> = patterns.into_iter().take(PATTERNS_MAX).filter_map(compile).collect();
        let is_complete = patterns.len() == count
            && state.tenants.values().all(|known| known.lost_ms.is_none_or(|lost_ms| lost_ms < from_ms));
        Self { names, patterns, selectors, is_complete }
    }

    /// Returns the reads of a metric, by its name or by a pattern.
    pub fn for_metric(&self, name: &str) -> impl Iterator<Item = Reading<'a>> {
        let by_pattern = self.patterns.iter().filter(move |(pattern, _)| pattern.matches(name));
        self.names.get(name).into_iter().chain(by_pattern.map(|(_, readings)| readings)).flatten().copied()
    }

    /// Returns whether [`Self::for_metric`] knows all reads that named a metric.
    pub fn knows_all_reads(&self, name: &str) -> bool {
        self.is_complete && name.len() <= TEXT_BYTES_MAX
    }
}

fn list_readings<'a>(tenant: &'a str, read: &'a LastRead) -> impl Iterator<Item = Reading<'a>> {
    let earlier = read.earlier.iter().rev().map(|(at_ms, reader)| (*at_ms, reader.as_str()));
    let unnamed = read.unnamed_ms.map(|at_ms| (at_ms, UNNAMED_READERS));
    let all = [(read.at_ms, read.reader.as_str())].into_iter().chain(earlier).chain(unnamed);
    all.map(move |(at_ms, reader)| Reading { tenant, reader, at_ms })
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
        for (day, tenants, is_known) in [(0, &["a", "b"][..], false), (2, &["b"], true), (3, &[], true)] {
            let reads = LastReads::new(&state, TimestampMs(day * DAY_MS));
            assert_eq!(Vec::from_iter(reads.for_metric("go_threads").map(|reading| reading.tenant)), tenants);
            assert_eq!((reads.for_metric("up").count(), reads.knows_all_reads("up")), (0, is_known));
        }
    }
}
