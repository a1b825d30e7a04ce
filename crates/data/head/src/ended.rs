//! Counts the series whose newest sample is a staleness marker, so that the pods of earlier rollouts do not use up a limit.
//!
//! The counts follow from the series alone, so a snapshot does not hold them.

use std::collections::HashMap;

use crate::index::HeadIndex;
use crate::limits::HeadLimits;
use crate::series::MemSeries;
use crate::state::HeadState;

/// A limit exempts at most this many times its own size. Ended series still take memory, and a target that has a request id in a
/// label ends all its series at each scrape.
const EXEMPT_LIMITS_MAX: u64 = 2;

/// How many series have ended. Empty unless the limits exempt them.
#[derive(Debug, Default)]
pub(crate) struct EndedSeries {
    total: u64,
    /// By the id of their pair of the limited label.
    by_pair: HashMap<u32, u64>,
}

/// Returns whether the newest sample of a series is a staleness marker.
pub(crate) fn has_ended(series: &MemSeries) -> bool {
    series.open().last_value().is_some_and(|value| value.is_stale())
}

impl EndedSeries {
    /// Records that a series has just ended, or has just begun again.
    pub(crate) fn record_change(&mut self, series: &MemSeries, index: &HeadIndex, limits: &HeadLimits) {
        let change = if has_ended(series) { 1 } else { -1 };
        self.total = self.total.saturating_add_signed(change);
        let name = index.name_id(&limits.label);
        if let Some(pair) = series.pairs.iter().find(|pair| Some(index.name_of_pair(**pair)) == name) {
            let count = self.by_pair.entry(*pair).or_default();
            *count = count.saturating_add_signed(change);
        }
    }
}

impl HeadState {
    /// Counts anew, after series were removed or the limited label has changed. Linear in the series.
    pub(crate) fn recount_ended(&mut self) {
        self.ended = EndedSeries::default();
        if !self.limits.exempts_ended {
            return;
        }
        for (_, series) in self.slots.series_mut() {
            if has_ended(series) {
                self.ended.record_change(series, &self.index, &self.limits);
            }
        }
    }

    /// Returns how many series count towards the total limit.
    pub(crate) fn counted_total(&self) -> u64 {
        self.index.all().len() - exempt(self.ended.total, self.limits.total_max)
    }

    /// Returns how many series with a value of a label do not count towards its limit.
    pub(crate) fn exempt_of(&self, label: &str, value: &str) -> u64 {
        let ended = self.index.pair_id(label, value).and_then(|pair| self.ended.by_pair.get(&pair));
        exempt(ended.copied().unwrap_or(0), self.limits.for_value(value))
    }
}

fn exempt(ended: u64, limit: u64) -> u64 {
    if limit == 0 { ended } else { ended.min(limit.saturating_mul(EXEMPT_LIMITS_MAX)) }
}
