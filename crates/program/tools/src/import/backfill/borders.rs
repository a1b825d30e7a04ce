//! Ends the series that do not go on across a border of a replacement. Pure.
//!
//! A corrected rule may write other labels. Without staleness markers, queries would see the former series and the new ones together for a
//! lookback after each border. All markers lie within the span, so an undo removes them.

use std::collections::BTreeMap;

use model::{BlockRange, LabelSet, Matcher, Samples, TimeRange, TimestampMs, stale_nan};
use selection::{ExternalLabels, chain};

use super::plan::BackfillPart;
use crate::import::coverage::{STEP_MS_MAX, StoredCoverage, StoredTimes};

/// The borders that lie in one part.
pub(super) struct ReplacementBorders {
    span: BlockRange,
    external: ExternalLabels,
    /// In the order of the part's rules.
    rules: Vec<RuleBorders>,
}

struct RuleBorders {
    selector: Vec<Matcher>,
    interval_ms: i64,
    /// The rule's first time in the span, if that is in this part.
    first_ms: Option<TimestampMs>,
    /// When the first of its series has a value after the span, if this part is the last. Without one, nothing can count twice.
    resumed_ms: Option<TimestampMs>,
}

impl ReplacementBorders {
    /// Returns `None` unless the part belongs to a replacement. `stored` must reach a lookback beyond it.
    pub(super) fn find(
        part: &BackfillPart<'_>,
        stored: &StoredCoverage,
        external: ExternalLabels,
    ) -> Option<Self> {
        let span = part.replaced?;
        let mut rules = Vec::new();
        for rule in part.rules {
            let selector = rule.selector(&external);
            let interval_ms = rule.interval_ms();
            let first_ms = part
                .times_of(rule)
                .map(|times| times.start)
                .filter(|first_ms| *first_ms < span.start + interval_ms);
            let series = stored.series().filter(|labels| {
                part.unit.range.end == span.end && is_selected(&selector, labels, &external)
            });
            let resumed_ms =
                series.filter_map(|labels| find_next_value(&stored.times_of(labels), span.end)).min();
            rules.push(RuleBorders { selector, interval_ms, first_ms, resumed_ms });
        }
        Some(Self { span, external, rules })
    }

    /// Returns whether the replacement has deleted a series.
    pub(super) fn covers(&self, labels: &LabelSet) -> bool {
        self.rules.iter().any(|rule| is_selected(&rule.selector, labels, &self.external))
    }

    /// Adds the markers to the samples that a series gets. `results` go by the index of a rule.
    pub(super) fn add_markers(
        &self,
        labels: &LabelSet,
        results: &BTreeMap<usize, Samples>,
        stored: &StoredTimes,
        added: Samples,
    ) -> Samples {
        let BlockRange { start, end } = self.span;
        let rules = || self.rules.iter().filter(|rule| is_selected(&rule.selector, labels, &self.external));
        let has_first_result = results.iter().any(|(rule, samples)| {
            self.rules[*rule]
                .first_ms
                .is_some_and(|first_ms| samples.timestamps.binary_search(&first_ms).is_ok())
        });
        let mut markers = Samples::default();
        if let Some(first_ms) = rules().filter_map(|rule| rule.first_ms).min()
            && !has_first_result
            // A rule of an earlier stage or part may have continued it.
            && !rules().any(|rule| stored.runs.touches(&TimeRange::new(start, end.min(start + rule.interval_ms) - 1)))
            && is_visible(stored, &added, first_ms)
        {
            markers.push(first_ms, stale_nan());
        }
        let mut added = chain(added, markers);
        if let Some(due_ms) = rules().filter_map(|rule| Some(rule.resumed_ms? + rule.interval_ms - 1)).max()
            && !stored.runs.touches(&TimeRange::new(end, due_ms))
            && added.timestamps.last() != Some(&(end - 1))
            && is_visible(stored, &added, end - 1)
        {
            let mut marker = Samples::default();
            marker.push(end - 1, stale_nan());
            added = chain(added, marker);
        }
        added
    }
}

fn is_selected(selector: &[Matcher], labels: &LabelSet, external: &ExternalLabels) -> bool {
    selector
        .iter()
        .all(|matcher| matcher.matches(external.displayed_value(&matcher.name, labels.get(&matcher.name))))
}

fn find_next_value(stored: &StoredTimes, from_ms: TimestampMs) -> Option<TimestampMs> {
    stored.runs.as_slice().iter().find(|run| run.end >= from_ms).map(|run| run.start.max(from_ms))
}

/// Returns whether a query would find a series at a time: its last sample is within the lookback, and is no marker.
fn is_visible(stored: &StoredTimes, added: &Samples, at_ms: TimestampMs) -> bool {
    let values = stored.runs.as_slice().iter().map(|run| (run.end, true));
    let markers = stored.markers.iter().map(|time_ms| (*time_ms, false));
    let position = added.timestamps.partition_point(|time_ms| *time_ms <= at_ms).checked_sub(1);
    let last_added = position.map(|position| (added.timestamps[position], !added.value(position).is_stale()));
    let last = values.chain(markers).chain(last_added).filter(|(time_ms, _)| *time_ms <= at_ms).max();
    last.is_some_and(|(time_ms, is_value)| is_value && at_ms - time_ms < STEP_MS_MAX)
}
