//! Finds which results of one series the cluster lacks, and where the series needs staleness markers. Pure.
//!
//! As when a ruler catches up, a time counts as stored if the series has a value within its [`evaluation_span`].

use std::collections::{BTreeMap, BTreeSet};

use model::{BlockRange, Samples, TimeRange, TimestampMs, stale_nan};
use ruler::evaluation_span;
use selection::chain;

use super::evaluate::EvaluatedTimes;
use super::report::RuleTally;
use crate::import::coverage::StoredTimes;

/// Returns the samples to import within a range. `results`, `rules` and `tallies` go by the index of a rule; of two that write the
/// series at one time, the first wins.
pub(super) fn find_missing(
    results: &BTreeMap<usize, Samples>,
    rules: &[EvaluatedTimes],
    stored: &StoredTimes,
    range: BlockRange,
    tallies: &mut [RuleTally],
) -> Samples {
    let mut series = FilledSeries { stored, added: Samples::default() };
    for (rule, samples) in results {
        series.add_values(samples, &rules[*rule], range, &mut tallies[*rule]);
    }
    let mut ends = BTreeSet::new();
    for (rule, samples) in results {
        series.find_ends(&samples.timestamps, &rules[*rule], &mut ends);
    }
    let mut markers = Samples::default();
    ends.into_iter().for_each(|end_ms| markers.push(end_ms, stale_nan()));
    chain(series.added, markers)
}

/// A series as it will be once the added values are imported.
struct FilledSeries<'a> {
    stored: &'a StoredTimes,
    added: Samples,
}

impl FilledSeries<'_> {
    fn add_values(
        &mut self,
        results: &Samples,
        rule: &EvaluatedTimes,
        range: BlockRange,
        tally: &mut RuleTally,
    ) {
        let mut missing = Samples::default();
        for (position, time_ms) in results.timestamps.iter().copied().enumerate() {
            if time_ms < range.start {
                continue;
            }
            // A stored marker keeps its time. As when a ruler catches up, the value follows it by a millisecond.
            let free_ms = time_ms + i64::from(self.stored.markers.binary_search(&time_ms).is_ok());
            if self.has_value(evaluation_span(time_ms, rule.interval_ms))
                || free_ms >= range.end.min(time_ms + rule.interval_ms)
            {
                tally.present += 1;
            } else {
                missing.push_value(free_ms, TimestampMs::ZERO, results.value(position));
                tally.added += 1;
            }
        }
        self.added = chain(std::mem::take(&mut self.added), missing);
    }

    /// Adds the times at which a rule no longer had the series, and nothing continues or ends it.
    fn find_ends(&self, times: &[TimestampMs], rule: &EvaluatedTimes, ends: &mut BTreeSet<TimestampMs>) {
        for (position, time_ms) in times.iter().copied().enumerate() {
            let mut next_ms = time_ms + rule.interval_ms;
            // A failed evaluation ends no series.
            while rule.failed.contains(next_ms) {
                next_ms += rule.interval_ms;
            }
            if times.get(position + 1) == Some(&next_ms) || next_ms > rule.last_ms {
                continue;
            }
            let next = evaluation_span(next_ms, rule.interval_ms);
            if self.has_value(evaluation_span(time_ms, rule.interval_ms))
                && !self.has_value(next)
                && !has_time(&self.stored.markers, next)
            {
                ends.insert(next_ms);
            }
        }
    }

    fn has_value(&self, range: TimeRange) -> bool {
        self.stored.runs.touches(&range) || has_time(&self.added.timestamps, range)
    }
}

fn has_time(sorted: &[TimestampMs], range: TimeRange) -> bool {
    sorted
        .get(sorted.partition_point(|time_ms| *time_ms < range.start))
        .is_some_and(|time_ms| *time_ms <= range.end)
}
