//! Estimates which series take a head's memory: those that are new, by metric and job, and those that have ended or are deleted.
//!
//! It looks at a fixed number of series, so it takes about a millisecond in a head of any size. It needs no history, so a new
//! leader knows as much as the old one. Nothing here is part of apply.

use std::collections::{BTreeMap, BTreeSet};

use model::TimestampMs;
use model::labels::METRIC_NAME;

use crate::Head;
use crate::index::HeadIndex;
use crate::series::MemSeries;
use crate::state::HeadState;

/// How many series are examined: a share of a fifth is then right within a few percent.
const SERIES_MAX: u64 = 1024;
/// 2^64 divided by the golden ratio. Its multiples spread evenly, and do not fall in step with the series of equal targets.
const GOLDEN_STEP: u64 = 0x9e37_79b9_7f4a_7c15;

/// The new series of one metric of one job.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MetricGrowth {
    /// The metric's name.
    pub metric: String,
    /// The value of `job`; empty if the series have none.
    pub job: String,
    /// The label that has the most values among them.
    pub label: String,
    /// Their share of the memory of all series.
    pub percent: u64,
}

/// The examined series of one metric of one job.
#[derive(Default)]
struct GrowthTally {
    bytes: u64,
    pairs: BTreeSet<u32>,
}

impl Head {
    /// Returns the metrics whose series that began at `since_ms` or later take at least `percent_min` of the memory of all
    /// series, the largest first.
    pub fn growth_since(&self, since_ms: TimestampMs, percent_min: u64) -> Vec<MetricGrowth> {
        let state = self.state.read();
        let index = &state.index;
        let mut total_bytes = 0;
        let mut tallies = BTreeMap::<(&str, &str), GrowthTally>::new();
        for (_, series, bytes) in examine(&state) {
            total_bytes += bytes;
            if series.first_ms() >= Some(since_ms) {
                let key = (value_of(index, series, METRIC_NAME), value_of(index, series, "job"));
                let tally = tallies.entry(key).or_default();
                tally.bytes += bytes;
                tally.pairs.extend(&series.pairs);
            }
        }
        let mut grown = Vec::new();
        for ((metric, job), tally) in tallies {
            let percent = 100 * tally.bytes / total_bytes;
            if percent >= percent_min {
                let label = most_varied_label(index, &tally.pairs).to_owned();
                grown.push(MetricGrowth { metric: metric.to_owned(), job: job.to_owned(), label, percent });
            }
        }
        grown.sort_by_key(|growth| std::cmp::Reverse(growth.percent));
        grown
    }

    /// Returns how much of the memory of all series a drop of everything before `end_ms` would free.
    pub fn ended_percent(&self, end_ms: TimestampMs) -> u64 {
        share_percent(&self.state.read(), |_, series| series.newest_ms() < Some(end_ms))
    }

    /// Returns how much of the memory of all series [`Head::remove_deleted`] would free.
    pub fn deleted_percent(&self) -> u64 {
        let state = self.state.read();
        if state.tombstones.is_empty() {
            return 0;
        }
        share_percent(&state, |slot, _| {
            state.slots.series_ref(slot).is_some_and(|series| state.is_wholly_deleted(series))
        })
    }
}

/// Returns the share of the memory of all series that those take for which a condition holds.
fn share_percent(state: &HeadState, is_counted: impl Fn(u32, &MemSeries) -> bool) -> u64 {
    let mut total_bytes = 0;
    let mut counted_bytes = 0;
    for (slot, series, bytes) in examine(state) {
        total_bytes += bytes;
        if is_counted(slot, series) {
            counted_bytes += bytes;
        }
    }
    100 * counted_bytes / total_bytes.max(1)
}

/// Returns some of the series, each with its slot and its memory.
fn examine(state: &HeadState) -> impl Iterator<Item = (u32, &MemSeries, u64)> {
    let all = state.index.all();
    let len = all.len();
    (0..len.min(SERIES_MAX)).filter_map(move |at| {
        let spread = (u128::from(at.wrapping_mul(GOLDEN_STEP)) * u128::from(len)) >> u64::BITS;
        let rank = if len <= SERIES_MAX { at as u32 } else { spread as u32 };
        let slot = all.select(rank)?;
        let series = state.slots.get(slot)?;
        let label_bytes: u64 = series.pairs.iter().map(|pair| state.index.share_bytes(*pair)).sum();
        Some((slot, series, (size_of::<MemSeries>() + series.size_bytes()) as u64 + label_bytes))
    })
}

fn value_of<'a>(index: &'a HeadIndex, series: &MemSeries, name: &str) -> &'a str {
    let pair = series.pairs.iter().find(|pair| index.name_text(index.name_of_pair(**pair)) == name);
    pair.map_or("", |pair| index.value(*pair))
}

fn most_varied_label<'a>(index: &'a HeadIndex, pairs: &BTreeSet<u32>) -> &'a str {
    let mut values = BTreeMap::<&str, u64>::new();
    for pair in pairs {
        *values.entry(index.name_text(index.name_of_pair(*pair))).or_default() += 1;
    }
    values.into_iter().max_by_key(|(_, count)| *count).map_or("", |(name, _)| name)
}
