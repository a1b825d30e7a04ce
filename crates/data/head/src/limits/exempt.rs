//! Counts the series that are in a head but do not use up a limit. There are two kinds:
//!
//! - An *ended* series has a staleness marker as its newest sample, as those of a replaced pod do.
//! - An *inactive* series has samples only in windows that are over. It usually leaves the head a minute later. But a backlog of twelve
//!   hours arrives faster than windows are published, and must meet the limits as it would have in real time.
//!
//! The counts follow from the series and the entry that is applied, so a snapshot does not hold them.

use std::collections::HashMap;

use batch::{AppendBatch, BatchOutcome, RefusalKind};
use model::{LabelSet, SeriesRef, TimestampMs};

use crate::Head;
use crate::apply::batch_metrics::resolve;
use crate::index::HeadIndex;
use crate::limits::HeadLimits;
use crate::series::MemSeries;
use crate::state::HeadState;

/// A limit exempts at most this many times its own size in ended series. They still take memory, and a target that has a request id
/// in a label ends all its series at each scrape.
const ENDED_LIMITS_MAX: u64 = 2;
/// The default length of a window. Other block durations do not change what the limits count.
const WINDOW_MS: i64 = 7_200_000;
/// How long after its end such a window is cut.
const CUT_DELAY_MS: i64 = 1_800_000;

/// Why a series does not count.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Exemption {
    Ended,
    Inactive,
}

#[derive(Clone, Copy, Debug, Default)]
struct ExemptCounts {
    ended: u64,
    inactive: u64,
}

impl ExemptCounts {
    fn add(&mut self, exemption: Exemption, change: i64) {
        let count = match exemption {
            Exemption::Ended => &mut self.ended,
            Exemption::Inactive => &mut self.inactive,
        };
        *count = count.saturating_add_signed(change);
    }

    /// Returns how many series a limit leaves out; 0 is no limit.
    fn sum_for(self, limit: u64) -> u64 {
        let ended_max = if limit == 0 { u64::MAX } else { limit.saturating_mul(ENDED_LIMITS_MAX) };
        self.inactive + self.ended.min(ended_max)
    }
}

/// The exempt series of a head. Empty unless its limits exempt any.
#[derive(Debug, Default)]
pub(crate) struct ExemptSeries {
    /// Series without a sample since this time are inactive.
    active_from_ms: Option<TimestampMs>,
    total: ExemptCounts,
    /// By the id of their pair of the limited label.
    by_pair: HashMap<u32, ExemptCounts>,
}

impl ExemptSeries {
    /// Returns why a series does not count; `None` if it does.
    pub(crate) fn classify(&self, series: &MemSeries, limits: &HeadLimits) -> Option<Exemption> {
        if !limits.exempts_ended {
            return None;
        }
        if self.is_inactive(series) {
            return Some(Exemption::Inactive);
        }
        series.open().last_value()?.is_stale().then_some(Exemption::Ended)
    }

    fn is_inactive(&self, series: &MemSeries) -> bool {
        self.active_from_ms.zip(series.newest_ms()).is_some_and(|(from_ms, newest_ms)| newest_ms < from_ms)
    }

    /// Updates the counts after a series has got a sample. `before` is what [`Self::classify`] returned until then.
    pub(crate) fn record_change(
        &mut self,
        series: &MemSeries,
        before: Option<Exemption>,
        index: &HeadIndex,
        limits: &HeadLimits,
    ) {
        let after = self.classify(series, limits);
        if after == before {
            return;
        }
        let name = index.name_id(&limits.label);
        let pair = series.pairs.iter().find(|pair| Some(index.name_of_pair(**pair)) == name);
        for (exemption, change) in [(before, -1), (after, 1)] {
            let Some(exemption) = exemption else { continue };
            self.total.add(exemption, change);
            if let Some(pair) = pair {
                self.by_pair.entry(*pair).or_default().add(exemption, change);
            }
        }
    }
}

impl HeadState {
    /// Counts anew, after series were removed or the limited label has changed. Linear in the series.
    pub(crate) fn recount_exempt(&mut self) {
        self.exempt = ExemptSeries { active_from_ms: self.exempt.active_from_ms, ..ExemptSeries::default() };
        if !self.limits.exempts_ended {
            return;
        }
        for (_, series) in self.slots.series_mut() {
            self.exempt.record_change(series, None, &self.index, &self.limits);
        }
    }

    /// Finds the inactive series anew if the samples have ended a window. Called before each batch, so that all replicas agree.
    pub(crate) fn update_inactive(&mut self, stamp_ms: TimestampMs) {
        let reached_ms = self.newest_ms.min(stamp_ms).max(TimestampMs::ZERO);
        let is_on = self.limits.exempts_ended && self.limits.exempts_late;
        let active_from_ms = is_on.then(|| (reached_ms - CUT_DELAY_MS).align_down(WINDOW_MS));
        if self.exempt.active_from_ms != active_from_ms {
            self.exempt.active_from_ms = active_from_ms;
            self.recount_exempt();
        }
    }

    /// Judges an inactive series that becomes active like a new one. Otherwise an old first sample would get any series past the limits.
    pub(crate) fn check_activation(
        &self,
        series: SeriesRef,
        time_ms: TimestampMs,
    ) -> Result<(), RefusalKind> {
        if self.exempt.total.inactive == 0 || Some(time_ms) < self.exempt.active_from_ms {
            return Ok(());
        }
        self.find_inactive(series).map_or(Ok(()), |labels| self.limits.check_counts(self, &labels))
    }

    /// Returns the labels of a series if it is inactive.
    fn find_inactive(&self, series: SeriesRef) -> Option<LabelSet> {
        let series = self.slots.by_ref(series).filter(|series| self.exempt.is_inactive(series))?;
        Some(LabelSet::from_parts(
            series.pairs.iter().map(|pair| self.index.pair_bytes(*pair)),
            &mut Vec::new(),
        ))
    }

    /// Returns how many series count towards the total limit.
    pub(crate) fn counted_total(&self) -> u64 {
        self.index.all().len() - self.exempt.total.sum_for(self.limits.total_max)
    }

    /// Returns how many series with a value of a label do not count towards its limit.
    pub(crate) fn exempt_of(&self, label: &str, value: &str) -> u64 {
        let counts = self.index.pair_id(label, value).and_then(|pair| self.exempt.by_pair.get(&pair));
        counts.map_or(0, |counts| counts.sum_for(self.limits.for_value(value)))
    }
}

impl Head {
    /// Returns the series of each sample of an applied batch that a limit has kept from making it active again.
    pub fn list_refused_activations(&self, batch: &AppendBatch, outcome: &BatchOutcome) -> Vec<LabelSet> {
        let state = self.state.read();
        let recent =
            batch.samples().iter().filter(|sample| Some(sample.time_ms) >= state.exempt.active_from_ms);
        recent.filter_map(|sample| state.find_inactive(resolve(sample.series, outcome)?)).collect()
    }
}
