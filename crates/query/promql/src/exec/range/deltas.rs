//! Rates of a total of deltas. Reasons: `docs/design/ingestion.md#rates-of-deltas`.
//!
//! A window that evenly spaced deltas fill is evaluated like that of any counter. In any other, nothing is extrapolated: the increase is the
//! sum of the deltas that end in it, which the [previous totals](DeltaMark::PreviousTotal) make known without a sample before the window.

use model::{DeltaMark, TimestampMs};
use storage::Samples;

use super::counter::EXTRAPOLATION_GAPS_MAX;
use super::mixed::WindowResult;
use super::pace::BudgetCheck;
use super::{RangeCall, RangeWindow, split};
use crate::ast::RangeMode;
use crate::error::QueryError;
use crate::exec::note::EvalNotes;
use crate::exec::selector::DeltaSamples;
use crate::exec::vector::VectorRow;
use crate::function::FunctionKind as K;

const UNEVEN: &str =
    "these deltas were stored before cluster level 11, so their rate can be far off; use an anchored range";
const LATE: &str =
    "some deltas of this total arrived late and are counted at a later time, which shows as a spike";

/// The times of the samples of a total, by their kind.
#[derive(Default)]
struct DeltaTimes {
    previous_totals: Vec<TimestampMs>,
    /// Those of the other samples with a mark.
    uneven: Vec<TimestampMs>,
    /// Those of all other samples, each with how many there are up to it, hidden ones included.
    totals: Vec<(TimestampMs, u64)>,
}

impl DeltaTimes {
    fn new(samples: &Samples) -> Self {
        let mut times = Self::default();
        let mut count = 0;
        for (at, time_ms) in samples.timestamps.iter().copied().enumerate() {
            match DeltaMark::from_start(samples.start(at)) {
                Some(DeltaMark::PreviousTotal) => times.previous_totals.push(time_ms),
                Some(DeltaMark::Uneven | DeltaMark::Late) => times.uneven.push(time_ms),
                None => {
                    count += 1 + u64::from(samples.hidden(at));
                    times.totals.push((time_ms, count));
                }
            }
        }
        times
    }

    /// Returns whether the deltas of a window are added up, since extrapolation does not fit them.
    fn is_added_up(&self, start_ms: TimestampMs, end_ms: TimestampMs) -> bool {
        let has_any = |times: &[TimestampMs]| {
            times.get(times.partition_point(|time_ms| *time_ms <= start_ms)).is_some_and(|ms| *ms <= end_ms)
        };
        has_any(&self.previous_totals) && (has_any(&self.uneven) || !self.reach_borders(start_ms, end_ms))
    }

    /// Returns whether no delta is missing between the borders of a window and its samples.
    fn reach_borders(&self, start_ms: TimestampMs, end_ms: TimestampMs) -> bool {
        let [from, to] = [start_ms, end_ms].map(|ms| self.totals.partition_point(|(at_ms, _)| *at_ms <= ms));
        let [(first_ms, first), .., (last_ms, last)] = self.totals[from..to] else { return false };
        let gap_ms = last_ms.ms_since(first_ms) as f64 / (last - first) as f64;
        (first_ms.ms_since(start_ms).max(end_ms.ms_since(last_ms)) as f64) < gap_ms * EXTRAPOLATION_GAPS_MAX
    }
}

impl RangeCall<'_> {
    /// Adds the infos about the marks of a series that was read into `out`. Returns its samples with the previous totals if
    /// [`Self::add_up_deltas`] needs them. An anchored rate gets them in `out`.
    pub(super) fn take_deltas(&self, deltas: DeltaSamples, out: &mut Samples) -> Option<Samples> {
        if !matches!(self.kind, K::Rate | K::Increase | K::Irate) {
            return None;
        }
        let mode = self.range.reference.mode;
        if deltas.greatest_mark == DeltaMark::Late {
            self.meter.info(self.range.span, LATE);
        }
        if self.kind == K::Irate {
            return None;
        }
        match (deltas.with_previous_totals, mode) {
            (Some(all), None) => return Some(all),
            (Some(all), Some(RangeMode::Anchored)) => {
                *out = all;
                out.start_timestamps.clear();
            }
            (None, None) => self.meter.info(self.range.span, UNEVEN),
            _ => {}
        }
        None
    }

    /// Replaces the extrapolated results of the windows that evenly spaced deltas do not fill. `all` has the previous totals.
    pub(super) fn add_up_deltas(
        &self,
        metric: &str,
        mut all: Samples,
        row: &mut VectorRow,
    ) -> Result<(), QueryError> {
        let times = DeltaTimes::new(&all);
        let reference = &self.range.reference;
        let is_added_up = |step: usize| {
            let end_ms = reference.window_end(self.grid.time(step));
            times.is_added_up(end_ms.saturating_sub(reference.range_ms), end_ms)
        };
        row.retain(|step| !is_added_up(step));
        all.start_timestamps.clear();
        let mut histograms = split(&mut all);
        histograms.find_resets();
        let mut notes = EvalNotes::default();
        let mut pace = BudgetCheck::new(self.meter);
        let mut sums = VectorRow::default();
        self.each_window(&all, &histograms, None, |step, window| {
            if !is_added_up(step) || !pace.goes_on(window.values.len(), window.histograms.values.len()) {
                return;
            }
            match self.evaluate(&RangeWindow { is_extrapolated: false, ..*window }, &mut notes) {
                Some(WindowResult::Float(value)) => sums.set(step, value),
                Some(WindowResult::Histogram(histogram)) => sums.put(step, histogram),
                None => {}
            }
        });
        pace.end()?;
        self.meter.notes(self.range.span, notes, metric);
        row.absorb(sums)
    }
}
