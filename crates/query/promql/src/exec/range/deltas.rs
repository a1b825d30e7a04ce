//! Rates of a total of deltas. Reasons: `docs/design/ingestion.md#rates-of-deltas`.
//!
//! A window that evenly spaced deltas fill is extrapolated like that of any counter, also if it has only one. In any other, nothing is extrapolated: the increase is the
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
    /// Each with the time since the delta before, or 0 after a pause.
    previous_totals: Vec<(TimestampMs, i64)>,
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
                Some(DeltaMark::PreviousTotal { step_seconds }) => {
                    times.previous_totals.push((time_ms, i64::from(step_seconds) * 1000));
                }
                Some(DeltaMark::Uneven | DeltaMark::Late) => times.uneven.push(time_ms),
                None => {
                    count += 1 + u64::from(samples.hidden(at));
                    times.totals.push((time_ms, count));
                }
            }
        }
        times
    }

    /// Returns the factor from the sum of a window's deltas to its increase; `None` if the window is evaluated like that of any counter.
    fn find_growth(&self, start_ms: TimestampMs, end_ms: TimestampMs) -> Option<f64> {
        let (_, step_ms) = *within(&self.previous_totals, |one| one.0, start_ms, end_ms).first()?;
        if !within(&self.uneven, |time_ms| *time_ms, start_ms, end_ms).is_empty() {
            return Some(1.0);
        }
        let reach_borders = |first_ms: TimestampMs, last_ms: TimestampMs, gap_ms: f64| {
            (first_ms.ms_since(start_ms).max(end_ms.ms_since(last_ms)) as f64)
                < gap_ms * EXTRAPOLATION_GAPS_MAX
        };
        let range_ms = end_ms.ms_since(start_ms);
        match *within(&self.totals, |one| one.0, start_ms, end_ms) {
            [(first_ms, first), .., (last_ms, last)] => {
                let gap_ms = last_ms.ms_since(first_ms) as f64 / (last - first) as f64;
                (!reach_borders(first_ms, last_ms, gap_ms)).then_some(1.0)
            }
            [(time_ms, _)] if step_ms <= range_ms && reach_borders(time_ms, time_ms, step_ms as f64) => {
                Some(range_ms as f64 / step_ms as f64)
            }
            _ => Some(1.0),
        }
    }
}

/// Returns the part of a sorted list that lies in a window.
fn within<T>(all: &[T], time_of: fn(&T) -> TimestampMs, start_ms: TimestampMs, end_ms: TimestampMs) -> &[T] {
    let [from, to] = [start_ms, end_ms].map(|border_ms| all.partition_point(|one| time_of(one) <= border_ms));
    &all[from..to]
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

    /// Replaces the results of the windows for which a counter's extrapolation does not work. `all` has the previous totals.
    pub(super) fn add_up_deltas(
        &self,
        metric: &str,
        mut all: Samples,
        row: &mut VectorRow,
    ) -> Result<(), QueryError> {
        let times = DeltaTimes::new(&all);
        let reference = &self.range.reference;
        let growth_at = |step: usize| {
            let end_ms = reference.window_end(self.grid.time(step));
            times.find_growth(end_ms.saturating_sub(reference.range_ms), end_ms)
        };
        row.retain(|step| growth_at(step).is_none());
        all.start_timestamps.clear();
        let mut histograms = split(&mut all);
        histograms.find_resets();
        let mut notes = EvalNotes::default();
        let mut pace = BudgetCheck::new(self.meter);
        let mut sums = VectorRow::default();
        self.each_window(&all, &histograms, None, |step, window| {
            let known_growth = growth_at(step);
            if known_growth.is_none() || !pace.goes_on(window.values.len(), window.histograms.values.len()) {
                return;
            }
            match self.evaluate(&RangeWindow { known_growth, ..*window }, &mut notes) {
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
