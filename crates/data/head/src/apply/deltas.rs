//! Adds deltas to their series, which is stored as a running total. The total's only state is the series' own samples.
//!
//! Invariants:
//! 1. Each counted delta that ends at or after the last cut has a sample at its end time. So a delta without such a
//!    sample is new.
//! 2. A total that starts, or continues after a pause, has a *baseline* sample before it, so that `increase` sees the
//!    first delta.
//! 3. A sample at another time than the end of its delta has a [`DeltaMark`].
//! 4. The total before a delta is repeated 1 ms before the new one, if that time is free. So a range has both or neither.
//!
//! Only deltas with a [`DeltaOrigin`] follow the rules of cluster level 9, so older logs replay as they were applied.
//!
//! Reasons: `docs/design/ingestion.md#opentelemetry-deltas`.

use std::sync::Arc;

use batch::{DeltaOrigin, ExistingSample, RefusalKind};
use model::histogram::EXPONENTIAL_SCHEMA_MIN;
use model::{DeltaMark, FloatHistogram, SampleValue, Samples, SeriesRef, TimeRange, TimestampMs};

use crate::apply::recent_deltas::{fingerprint, fingerprint_with_origin};
use crate::series::ChunkCopies;
use crate::state::{HeadState, SampleVerdict};

/// How far before a delta's end its baseline can be. Some senders name the start of their process in each delta.
const INTERVAL_MS_MAX: i64 = 600_000;
/// How often OpenTelemetry's SDKs export by default. A longer pause or delay shows in a graph.
const USUAL_INTERVAL_MS: i64 = 60_000;
/// The maximum delay of the zero that starts a total. The previous total may be in another stored form of the series,
/// with the samples of out-of-order deltas just after its end. Readers merge the forms, and a zero among those samples
/// would hide a delta or count it twice.
const ZERO_DELAY_MS_MAX: i64 = 100;
/// Beyond this many exponential buckets, a total gets a coarser schema. OpenTelemetry's SDKs keep 160 on each side.
const TOTAL_BUCKETS_MAX: usize = 320;
/// A histogram's total may start again once in each such period, to regain the resolution of its deltas.
const REFINEMENT_PERIOD_MS: i64 = 7_200_000;

/// The change of a series within an interval.
pub(crate) struct IncomingDelta {
    /// The leader's time in the log entry.
    pub(crate) stamp_ms: TimestampMs,
    pub(crate) series: SeriesRef,
    pub(crate) interval: TimeRange,
    pub(crate) origin: Option<DeltaOrigin>,
    pub(crate) value: SampleValue,
}

impl IncomingDelta {
    fn repeats_total(&self) -> bool {
        self.origin.is_some_and(|origin| origin.repeats_total)
    }

    /// Returns the mark for a sample that is stored for this delta at `time_ms`, if it needs one.
    fn mark_at(&self, time_ms: TimestampMs) -> Option<DeltaMark> {
        let is_late = time_ms.ms_since(self.interval.end) > USUAL_INTERVAL_MS;
        let mark = if is_late { DeltaMark::Late } else { DeltaMark::Uneven };
        (self.origin.is_some() && time_ms != self.interval.end).then_some(mark)
    }
}

impl HeadState {
    /// Adds a delta to its series. Returns `None` for an unknown ref.
    pub(crate) fn add_delta(&mut self, delta: &IncomingDelta) -> Option<SampleVerdict> {
        let IncomingDelta { stamp_ms, series, interval, origin, .. } = *delta;
        let series_hash = self.slots.by_ref(series)?.hash;
        if delta.value.is_stale() {
            return self.store_for(delta, interval.end, delta.value.clone());
        }
        if !self.is_strict {
            return self.count_delta(delta);
        }
        if self.is_deleted(series, interval.end) {
            return Some(SampleVerdict::Refused(RefusalKind::Deleted));
        }
        let without_origin = fingerprint(series_hash, interval, &delta.value);
        // Also for a delta with an origin, which may be the retry of one from before the cluster's level was raised.
        if self.recent_deltas.contains(without_origin) {
            return Some(if origin.is_some() {
                SampleVerdict::RepeatedDelta
            } else {
                SampleVerdict::Duplicate
            });
        }
        let fingerprint =
            origin.map_or(without_origin, |origin| fingerprint_with_origin(without_origin, origin.hash));
        if origin.is_some() && self.recent_deltas.contains(fingerprint) {
            return Some(SampleVerdict::RepeatedDelta);
        }
        let is_movable = origin.is_some_and(|origin| origin.is_movable);
        let verdict = if is_movable && self.is_new_backlog(stamp_ms, interval.end) {
            self.add_after_newest(delta)?
        } else {
            self.count_delta(delta)?
        };
        if matches!(verdict, SampleVerdict::Accepted) {
            Arc::make_mut(&mut self.recent_deltas).insert(fingerprint, interval.end);
        }
        Some(verdict)
    }

    /// Stores a sample in the series of a delta.
    fn store_for(
        &mut self,
        delta: &IncomingDelta,
        time_ms: TimestampMs,
        value: SampleValue,
    ) -> Option<SampleVerdict> {
        self.append_value(delta.stamp_ms, delta.series, time_ms, value, delta.mark_at(time_ms))
    }

    /// Returns whether a delta that is not remembered ends before the last cut, is not too old, and was certainly never counted.
    fn is_new_backlog(&self, stamp_ms: TimestampMs, end_ms: TimestampMs) -> bool {
        end_ms < self.sealed_until_ms
            && self.is_in_late_window(stamp_ms, end_ms)
            && !self.recent_deltas.may_have_forgotten(end_ms)
    }

    /// Adds a delta that is not known to be a retry.
    fn count_delta(&mut self, delta: &IncomingDelta) -> Option<SampleVerdict> {
        let end_ms = delta.interval.end;
        let newest = self.newest_sample(delta.series)?;
        if self.is_too_new(delta.stamp_ms, end_ms) {
            return Some(SampleVerdict::Refused(RefusalKind::TooNew));
        }
        if newest.as_ref().is_some_and(|(newest_ms, _)| end_ms <= *newest_ms) {
            return self.add_late_delta(delta);
        }
        if end_ms < self.sealed_until_ms {
            return Some(SampleVerdict::Refused(RefusalKind::TooOld));
        }
        let start_ms = delta.interval.start.clamp(end_ms.saturating_sub(INTERVAL_MS_MAX), end_ms);
        if delta.origin.is_some()
            && let Some((newest_ms, total)) = newest
            && newest_ms < end_ms.align_down(REFINEMENT_PERIOD_MS)
            && is_finer(&delta.value, &total)
        {
            return self.start_total(delta, self.baseline_ms(start_ms, newest_ms), end_ms);
        }
        self.append_total(delta, TimeRange::new(start_ms, end_ms))
    }

    /// Returns the time of a baseline. It is not the delta's start itself: that is the end of the previous delta, which may still come.
    fn baseline_ms(&self, start_ms: TimestampMs, newest_ms: TimestampMs) -> TimestampMs {
        start_ms.max(newest_ms).saturating_add(1).max(self.sealed_until_ms)
    }

    /// Appends a zero, and the delta as the new total. Without the zero, a total that starts above the old one would not show its reset.
    fn start_total(
        &mut self,
        delta: &IncomingDelta,
        baseline_ms: TimestampMs,
        end_ms: TimestampMs,
    ) -> Option<SampleVerdict> {
        let delay_ms_max = if self.is_strict { ZERO_DELAY_MS_MAX } else { 0 };
        let delay_ms = (end_ms.ms_since(baseline_ms) / 4).clamp(0, delay_ms_max);
        let zero = (baseline_ms.saturating_add(delay_ms), zero_like(&delta.value));
        self.append_with_baseline(delta, zero, (end_ms, delta.value.clone()))
    }

    /// Appends a baseline and a total. If the baseline does not fit before `end_ms`, it is stored at `end_ms`, and the
    /// total just after it.
    fn append_with_baseline(
        &mut self,
        delta: &IncomingDelta,
        (baseline_ms, baseline): (TimestampMs, SampleValue),
        (end_ms, total): (TimestampMs, SampleValue),
    ) -> Option<SampleVerdict> {
        let baseline_ms = baseline_ms.min(end_ms);
        self.store_for(delta, baseline_ms, baseline.clone())?;
        let distance_ms = 1 + i64::from(delta.repeats_total());
        let total_ms = end_ms.max(baseline_ms.saturating_add(distance_ms));
        self.raise_total(delta, (baseline_ms, baseline), (total_ms, total), 0)
    }

    /// Appends a new total after the newest sample, which it repeats first if there is room. `step_ms` is 0 after a pause.
    fn raise_total(
        &mut self,
        delta: &IncomingDelta,
        (newest_ms, newest): (TimestampMs, SampleValue),
        (total_ms, total): (TimestampMs, SampleValue),
        step_ms: i64,
    ) -> Option<SampleVerdict> {
        let before_ms = total_ms.saturating_sub(1);
        if delta.repeats_total() && newest_ms < before_ms && self.sealed_until_ms <= before_ms {
            self.append_value(
                delta.stamp_ms,
                delta.series,
                before_ms,
                newest,
                Some(DeltaMark::previous_total(step_ms)),
            )?;
        }
        self.store_for(delta, total_ms, total)
    }

    /// Appends the total with a delta, as that of an interval that ends after the newest sample, and a baseline if one is needed.
    fn append_total(
        &mut self,
        delta: &IncomingDelta,
        TimeRange { start: start_ms, end: end_ms }: TimeRange,
    ) -> Option<SampleVerdict> {
        let newest = self.newest_sample(delta.series)?;
        let newest_ms = newest.as_ref().map_or(TimestampMs::MIN, |(newest_ms, _)| *newest_ms);
        // A total that was deleted starts again: readers would see neither its baseline nor where its amount comes from.
        let newest = newest.filter(|_| !(self.is_strict && self.is_deleted(delta.series, newest_ms)));
        let baseline_ms = self.baseline_ms(start_ms, newest_ms);
        let Some((total, before)) =
            newest.and_then(|(_, before)| Some((sum(&before, &delta.value)?, before)))
        else {
            return self.start_total(delta, baseline_ms, end_ms);
        };
        // A baseline before each delta would halve the mean distance of samples, by which `rate` extrapolates.
        let was_idle = start_ms.ms_since(newest_ms) > end_ms.ms_since(start_ms) / 2;
        // A baseline that does not fit before the delta's end delays the total. That is worth it only if the previous
        // total is too old for an anchored range to see.
        let was_long_idle = delta.origin.is_some() && start_ms.ms_since(newest_ms) > USUAL_INTERVAL_MS;
        if was_idle && (baseline_ms < end_ms || was_long_idle) {
            return self.append_with_baseline(delta, (baseline_ms, before), (end_ms, total));
        }
        let step_ms = if was_idle { 0 } else { end_ms.ms_since(newest_ms) };
        self.raise_total(delta, (newest_ms, before), (end_ms, total), step_ms)
    }

    /// Handles a delta that does not end after the newest sample. Stored totals never change, so one that was not counted yet is
    /// added just after the newest, and a sample without a change shows its own end.
    fn add_late_delta(&mut self, delta: &IncomingDelta) -> Option<SampleVerdict> {
        let (series, end_ms) = (delta.series, delta.interval.end);
        let earlier =
            self.read_series(series, TimeRange::new(end_ms.saturating_sub(INTERVAL_MS_MAX), end_ms))?;
        let last = earlier.len().checked_sub(1);
        let at_end = last.filter(|at| earlier.timestamps[*at] == end_ms);
        if let Some(at) = at_end {
            if !self.is_strict {
                let before = at.checked_sub(1).map(|before| earlier.value(before));
                return Some(judge_repeated(before.as_ref(), &earlier.value(at), &delta.value));
            }
            // The delta may be a retry, or a new one from another worker. Refusing it neither counts it twice nor loses
            // it silently.
            if self.recent_deltas.may_have_forgotten(end_ms) {
                return Some(conflict_with(&earlier.value(at)));
            }
        }
        // The delta ends before the last cut: no sample can be added there, and only the blocks know whether one
        // exists.
        if end_ms < self.sealed_until_ms {
            return Some(SampleVerdict::Refused(RefusalKind::TooOld));
        }
        if at_end.is_none() {
            let mut unchanged = match last {
                Some(before) => earlier.value(before),
                None => self.read_series(series, TimeRange::new(end_ms, TimestampMs::MAX))?.value(0),
            };
            // A copy of a staleness marker could be skipped, and one of a deleted total would bring it back.
            let is_deleted = last.is_some_and(|before| self.is_deleted(series, earlier.timestamps[before]));
            if self.is_strict && (unchanged.is_stale() || is_deleted) {
                unchanged = zero_like(&delta.value);
            }
            match self.store_for(delta, end_ms, unchanged)? {
                SampleVerdict::Accepted => {}
                refused => return Some(refused),
            }
        }
        self.add_after_newest(delta)
    }

    /// Adds a delta 1 ms after the series' newest sample, or after the last cut if that is later. The baseline is then at the cut.
    fn add_after_newest(&mut self, delta: &IncomingDelta) -> Option<SampleVerdict> {
        let newest_ms = self.slots.by_ref(delta.series)?.newest_ms().unwrap_or(TimestampMs::MIN);
        let start_ms = newest_ms.max(self.sealed_until_ms.saturating_sub(1));
        let end_ms = newest_ms.max(self.sealed_until_ms).saturating_add(1);
        self.append_total(delta, TimeRange::new(start_ms, end_ms))
    }

    /// Returns the newest sample of a series, if it has one; the outer `None` is for an unknown ref.
    fn newest_sample(&self, series: SeriesRef) -> Option<Option<(TimestampMs, SampleValue)>> {
        let series = self.slots.by_ref(series)?;
        Some(series.newest_ms().zip(series.open().last_value()))
    }

    /// Decodes the samples of a series in a range, without those that were dropped.
    pub(crate) fn read_series(&self, series: SeriesRef, range: TimeRange) -> Option<Samples> {
        let range = TimeRange::new(range.start.max(self.dropped_until_ms), range.end);
        let series = self.slots.by_ref(series)?;
        let mut samples = Samples::default();
        if !range.is_empty() {
            let mut copies = ChunkCopies::default();
            series.copy_chunks(range, &self.store.spool, &mut copies);
            let chunks: Vec<_> = copies.into_chunks().collect();
            let read = chunk::read_merged(&chunks, range.start, range.end, &mut samples);
            read.expect("chunks are checked when they enter the head");
        }
        Some(samples)
    }
}

/// Judges a delta that ends at an existing sample, by the older, lenient rules. The delta is a duplicate, unless the
/// total rose at that sample by another amount.
fn judge_repeated(before: Option<&SampleValue>, stored: &SampleValue, delta: &SampleValue) -> SampleVerdict {
    let amount = |value: &SampleValue| match value {
        SampleValue::Float(float) => *float,
        SampleValue::Histogram(histogram) => histogram.count,
    };
    let is_other = before.map(amount).is_some_and(|before| {
        before.is_finite() && ![before + amount(delta), before, 0.0].contains(&amount(stored))
    });
    if is_other { conflict_with(stored) } else { SampleVerdict::Duplicate }
}

fn conflict_with(stored: &SampleValue) -> SampleVerdict {
    match stored {
        SampleValue::Float(float) => SampleVerdict::Conflicting(ExistingSample::Float(*float)),
        SampleValue::Histogram(_) => SampleVerdict::Conflicting(ExistingSample::Histogram),
    }
}

/// Returns a total plus a delta; `None` if the total has ended or has another kind or other bounds, and must start again.
fn sum(total: &SampleValue, delta: &SampleValue) -> Option<SampleValue> {
    match (total, delta) {
        (SampleValue::Float(total), SampleValue::Float(delta)) => {
            Some(total + delta).filter(|sum| sum.is_finite()).map(SampleValue::Float)
        }
        (SampleValue::Histogram(total), SampleValue::Histogram(delta))
            if total.sum.is_finite() && total.custom_bounds == delta.custom_bounds =>
        {
            let mut sum = FloatHistogram::clone(total);
            sum.add(delta).ok()?;
            let buckets_max = TOTAL_BUCKETS_MAX.max(delta.buckets_len());
            while sum.buckets_len() > buckets_max && sum.schema > EXPONENTIAL_SCHEMA_MIN {
                sum.reduce_resolution(sum.schema - 1);
            }
            sum.is_storable().then(|| SampleValue::Histogram(Arc::new(sum)))
        }
        _ => None,
    }
}

/// Returns whether a delta has buckets, and they are narrower than those of a total.
fn is_finer(delta: &SampleValue, total: &SampleValue) -> bool {
    let (SampleValue::Histogram(delta), SampleValue::Histogram(total)) = (delta, total) else { return false };
    delta.buckets_len() > 0 && delta.schema > total.schema
}

fn zero_like(delta: &SampleValue) -> SampleValue {
    let SampleValue::Histogram(delta) = delta else { return SampleValue::Float(0.0) };
    SampleValue::Histogram(Arc::new(FloatHistogram {
        schema: delta.schema,
        zero_threshold: delta.zero_threshold,
        custom_bounds: delta.custom_bounds.clone(),
        ..FloatHistogram::default()
    }))
}
