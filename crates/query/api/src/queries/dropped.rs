//! Tells a query that it reads series of `norn.dropped_series`.
//!
//! | the selector | a query gets | a rule gets |
//! |---|---|---|
//! | names all by which an entry chooses | a warning | a warning |
//! | names only the entry's metric | an info | a warning |
//! | merely could match | nothing | a warning, while a series of both had a sample in the last hour |

use std::collections::HashMap;
use std::hash::{BuildHasher, RandomState};
use std::sync::Arc;
use std::time::Duration;

use drops::{DropEntry, InvalidEntry, Overlap};
use model::labels::METRIC_NAME;
use model::{MatchOp, Matcher, TimeRange, TimestampMs};
use parking_lot::Mutex;
use promql::{ParserOptions, QueryResult, SelectObserver};
use storage::{LabelRequest, Queryable};
use tokio::time::Instant;

use crate::sources::{FoundDrop, ReadScope, ViewSource};

/// How many warnings about drops an answer has at most. It has at most one info.
const WARNINGS_MAX: usize = 3;
/// How far back a rule's selector is looked up. Heads alone can answer for an hour.
const LOOKUP_RANGE_MS: i64 = 3_600_000;
/// How long the result of a lookup is used, and how many are kept. Beyond that number, all are forgotten.
const LOOKUP_AGE_MAX: Duration = Duration::from_secs(120);
const LOOKUPS_MAX: usize = 100_000;

/// Parses an entry of `norn.dropped_series`.
///
/// # Errors
/// If the selector is invalid, or is not allowed there.
pub fn parse_drop_entry(selector: &str, reason: &str, is_preview: bool) -> Result<DropEntry, InvalidEntry> {
    let matchers = promql::parse_matchers(selector, ParserOptions::default())
        .map_err(|error| InvalidEntry::Syntax(error.to_string()))?;
    DropEntry::new(selector, matchers, reason, is_preview)
}

/// The selectors of one query, as the engine has planned them.
#[derive(Default)]
pub(super) struct PlannedSelectors(Arc<Mutex<Vec<Vec<Matcher>>>>);

impl PlannedSelectors {
    /// Returns an observer that collects the selectors, and passes them on.
    pub(super) fn observe(&self, next: Option<SelectObserver>) -> SelectObserver {
        let selectors = Arc::clone(&self.0);
        SelectObserver(Arc::new(move |selector: &[Matcher]| {
            next.iter().for_each(|SelectObserver(observe)| observe(selector));
            selectors.lock().push(selector.to_vec());
        }))
    }

    /// Returns each entry that a selector overlaps at least as far as `least`, with that selector.
    pub(super) fn find_drops(
        self,
        views: &dyn ViewSource,
        scope: &ReadScope,
        least: Overlap,
    ) -> Vec<SelectedDrop> {
        let mut found = Vec::new();
        for mut selector in std::mem::take(&mut *self.0.lock()) {
            // A tenant must not learn the reasons of other tenants.
            scope.caller.readable().restrict(&mut selector);
            let drops = views.find_drops(scope, &selector, least);
            found.extend(drops.into_iter().map(|drop| SelectedDrop { selector: selector.clone(), drop }));
        }
        found
    }
}

/// An entry, and a selector that may read its series.
pub(super) struct SelectedDrop {
    selector: Vec<Matcher>,
    drop: FoundDrop,
}

impl SelectedDrop {
    /// The entry's selector is left out, since it may name other tenants.
    fn describe(&self) -> String {
        let FoundDrop { cluster, entry, overlap } = &self.drop;
        let cluster = cluster
            .as_ref()
            .map(|name| format!("cluster {}: ", model::labels::quote(name)))
            .unwrap_or_default();
        let verb = if entry.is_preview { "has a preview that would drop" } else { "drops" };
        let amount = if *overlap == Overlap::Asked { "series" } else { "some series" };
        let metric = self
            .selector
            .iter()
            .find(|matcher| *matcher.name == *METRIC_NAME && matcher.op == MatchOp::Equal);
        let subject =
            metric.map_or_else(|| "that this query selects".to_owned(), |name| format!("of {}", name.value));
        format!("{cluster}{} {verb} {amount} {subject}: {}", drops::SETTING, entry.reason)
    }

    fn join_selectors(&self) -> Vec<Matcher> {
        self.selector.iter().chain(&self.drop.entry.matchers).cloned().collect()
    }
}

/// Adds a warning for the overlaps that go at least as far as `least`, and an info for a lesser one that names the metric.
pub(super) fn add_notices(found: &[SelectedDrop], least: Overlap, result: &mut QueryResult) {
    let mut warnings = Vec::new();
    for warning in found.iter().filter(|one| one.drop.overlap >= least).map(SelectedDrop::describe) {
        if warnings.len() < WARNINGS_MAX && !warnings.contains(&warning) {
            warnings.push(warning);
        }
    }
    // First, since a rule's status keeps only some warnings.
    result.warnings.splice(..0, warnings);
    let lesser = found.iter().find(|one| (Overlap::SameMetric..least).contains(&one.drop.overlap));
    result.infos.extend(lesser.map(SelectedDrop::describe));
}

/// Remembers which rules have lost series to entries that they do not name.
#[derive(Default)]
pub(super) struct LostInputs {
    /// By the hash of the selectors that were looked up: when that was, and the position of one that had a series.
    lookups: Mutex<HashMap<u64, (Instant, Option<usize>)>>,
    hasher: RandomState,
}

impl LostInputs {
    /// Returns a warning if a recent series matches both a rule's selector and an entry. A lookup that fails is repeated by the next evaluation.
    pub(super) async fn find(
        &self,
        found: &[SelectedDrop],
        view: &dyn Queryable,
        now_ms: TimestampMs,
    ) -> Option<String> {
        if found.is_empty() || found.iter().any(|one| one.drop.overlap > Overlap::Possible) {
            return None;
        }
        let selectors: Vec<Vec<Matcher>> = found.iter().map(SelectedDrop::join_selectors).collect();
        let parts = selectors
            .iter()
            .map(|one| Vec::from_iter(one.iter().map(|matcher| (&matcher.name, matcher.op, &matcher.value))));
        let key = self
            .hasher
            .hash_one((Vec::from_iter(parts), Vec::from_iter(found.iter().map(|one| &one.drop.cluster))));
        let known = self.lookups.lock().get(&key).copied().filter(|(at, _)| at.elapsed() < LOOKUP_AGE_MAX);
        if let Some((_, position)) = known {
            return found.get(position?).map(SelectedDrop::describe);
        }
        let range = TimeRange::new(now_ms - LOOKUP_RANGE_MS, TimestampMs::MAX);
        let request = LabelRequest { selectors, range, limit: Some(1) };
        let series = view.series(&request).await.ok()?.values;
        let position = series.first().map(|labels| {
            let matches = |selector: &Vec<Matcher>| {
                selector.iter().all(|matcher| matcher.matches(labels.get(&matcher.name)))
            };
            request.selectors.iter().position(matches).unwrap_or_default()
        });
        let mut lookups = self.lookups.lock();
        if lookups.len() >= LOOKUPS_MAX {
            lookups.clear();
        }
        lookups.insert(key, (Instant::now(), position));
        found.get(position?).map(SelectedDrop::describe)
    }
}
