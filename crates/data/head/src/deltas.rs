//! Adds deltas to their series, which is stored as a running total. The total's only state is the series' own samples.
//!
//! Invariants: a delta that was counted has a sample at its end, so one without is new; a total that starts, or
//! continues after a pause, has a *baseline* sample before it, so that `increase` sees the first delta.
//!
//! Reasons: `docs/design/ingestion.md#opentelemetry-deltas`.

use std::sync::Arc;

use batch::{ExistingSample, RefusalKind};
use model::histogram::EXPONENTIAL_SCHEMA_MIN;
use model::{FloatHistogram, SampleValue, Samples, SeriesRef, TimeRange, TimestampMs};

use crate::recent_deltas::fingerprint;
use crate::series::ChunkCopies;
use crate::state::{HeadState, SampleVerdict};

/// How far before a delta's end its baseline can be. Some senders name the start of their process in each delta.
const INTERVAL_MS_MAX: i64 = 600_000;
/// How much later than otherwise a total's zero is at most. Another stored form of the series may have had the previous total, whose
/// overtaken deltas lie just after its end. Readers merge the forms, and a zero among those would hide one or count it again.
const ZERO_DELAY_MS_MAX: i64 = 100;
/// Beyond this many exponential buckets, a total gets a coarser schema. OpenTelemetry's SDKs keep 160 on each side.
const TOTAL_BUCKETS_MAX: usize = 320;

impl HeadState {
    /// Adds the change within an interval to a series. Returns `None` for an unknown ref.
    pub(crate) fn add_delta(
        &mut self,
        stamp_ms: TimestampMs,
        series: SeriesRef,
        interval: TimeRange,
        delta: SampleValue,
    ) -> Option<SampleVerdict> {
        let series_hash = self.slots.by_ref(series)?.hash;
        if delta.is_stale() {
            return self.append_value(stamp_ms, series, interval.end, delta);
        }
        if !self.is_strict {
            return self.count_delta(stamp_ms, series, interval, &delta);
        }
        if self.is_deleted(series, interval.end) {
            return Some(SampleVerdict::Refused(RefusalKind::Deleted));
        }
        let fingerprint = fingerprint(series_hash, interval, &delta);
        if self.recent_deltas.contains(fingerprint) {
            return Some(SampleVerdict::Duplicate);
        }
        let verdict = self.count_delta(stamp_ms, series, interval, &delta)?;
        if matches!(verdict, SampleVerdict::Accepted) {
            Arc::make_mut(&mut self.recent_deltas).insert(fingerprint, interval.end);
        }
        Some(verdict)
    }

    /// Adds a delta that is not known to be a retry.
    fn count_delta(
        &mut self,
        stamp_ms: TimestampMs,
        series: SeriesRef,
        interval: TimeRange,
        delta: &SampleValue,
    ) -> Option<SampleVerdict> {
        let end_ms = interval.end;
        let newest = self.newest_sample(series)?;
        if self.is_too_new(stamp_ms, end_ms) {
            return Some(SampleVerdict::Refused(RefusalKind::TooNew));
        }
        if newest.as_ref().is_some_and(|(newest_ms, _)| end_ms <= *newest_ms) {
            return self.add_late_delta(stamp_ms, series, end_ms, delta);
        }
        if end_ms < self.sealed_until_ms {
            return Some(SampleVerdict::Refused(RefusalKind::TooOld));
        }
        let start_ms = interval.start.clamp(end_ms.saturating_sub(INTERVAL_MS_MAX), end_ms);
        self.append_total(stamp_ms, series, TimeRange::new(start_ms, end_ms), delta)
    }

    /// Appends the total with a delta that ends after the newest sample, and a baseline if one is needed.
    fn append_total(
        &mut self,
        stamp_ms: TimestampMs,
        series: SeriesRef,
        TimeRange { start: start_ms, end: end_ms }: TimeRange,
        delta: &SampleValue,
    ) -> Option<SampleVerdict> {
        let newest = self.newest_sample(series)?;
        let newest_ms = newest.as_ref().map_or(TimestampMs::MIN, |(newest_ms, _)| *newest_ms);
        // A total that was deleted starts again: readers would see neither its baseline nor where its amount comes from.
        let newest = newest.filter(|_| !(self.is_strict && self.is_deleted(series, newest_ms)));
        // Not at the start itself: that is the end of the previous delta, which may still come.
        let baseline_ms = start_ms.max(newest_ms).saturating_add(1).max(self.sealed_until_ms);
        let Some((total, before)) = newest.and_then(|(_, before)| Some((sum(&before, delta)?, before)))
        else {
            // Without the zero, a total that starts again above the old one would not show its reset.
            let delay_ms_max = if self.is_strict { ZERO_DELAY_MS_MAX } else { 0 };
            let delay_ms = (end_ms.ms_since(baseline_ms) / 4).clamp(0, delay_ms_max);
            let zero_ms = baseline_ms.saturating_add(delay_ms).min(end_ms);
            self.append_value(stamp_ms, series, zero_ms, zero_like(delta))?;
            return self.append_value(stamp_ms, series, end_ms.max(zero_ms.saturating_add(1)), delta.clone());
        };
        // A baseline before each delta would halve the mean distance of samples, by which `rate` extrapolates.
        let was_idle = start_ms.ms_since(newest_ms) > end_ms.ms_since(start_ms) / 2;
        if was_idle && baseline_ms < end_ms {
            self.append_value(stamp_ms, series, baseline_ms, before)?;
        }
        self.append_value(stamp_ms, series, end_ms, total)
    }

    /// Handles a delta that does not end after the newest sample. Stored totals never change, so one that was not counted yet is
    /// added just after the newest, and a sample without a change marks its own end.
    fn add_late_delta(
        &mut self,
        stamp_ms: TimestampMs,
        series: SeriesRef,
        end_ms: TimestampMs,
        delta: &SampleValue,
    ) -> Option<SampleVerdict> {
        let earlier =
            self.read_series(series, TimeRange::new(end_ms.saturating_sub(INTERVAL_MS_MAX), end_ms))?;
        let last = earlier.len().checked_sub(1);
        let at_end = last.filter(|at| earlier.timestamps[*at] == end_ms);
        if let Some(at) = at_end {
            if !self.is_strict {
                let before = at.checked_sub(1).map(|before| earlier.value(before));
                return Some(judge_repeated(before.as_ref(), &earlier.value(at), delta));
            }
            // It may be a retry or another worker's. A refusal neither counts twice nor loses it silently.
            if self.recent_deltas.may_have_forgotten(end_ms) {
                return Some(conflict_with(&earlier.value(at)));
            }
        }
        // Whether a delta from before the cut was counted is known only to blocks.
        if end_ms < self.sealed_until_ms {
            return Some(SampleVerdict::Refused(RefusalKind::TooOld));
        }
        if at_end.is_none() {
            let mut mark = match last {
                Some(before) => earlier.value(before),
                None => self.read_series(series, TimeRange::new(end_ms, TimestampMs::MAX))?.value(0),
            };
            // A copy of a staleness marker could be skipped, and one of a deleted total would bring it back.
            let is_deleted = last.is_some_and(|before| self.is_deleted(series, earlier.timestamps[before]));
            if self.is_strict && (mark.is_stale() || is_deleted) {
                mark = zero_like(delta);
            }
            match self.append_value(stamp_ms, series, end_ms, mark)? {
                SampleVerdict::Accepted => {}
                refused => return Some(refused),
            }
        }
        let (newest_ms, _) = self.newest_sample(series)??;
        self.append_total(stamp_ms, series, TimeRange::new(newest_ms, newest_ms.saturating_add(1)), delta)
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

/// Judges a delta whose end has a sample, before the rules are strict. It is a duplicate unless the total rose there by another amount.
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

fn zero_like(delta: &SampleValue) -> SampleValue {
    let SampleValue::Histogram(delta) = delta else { return SampleValue::Float(0.0) };
    SampleValue::Histogram(Arc::new(FloatHistogram {
        schema: delta.schema,
        zero_threshold: delta.zero_threshold,
        custom_bounds: delta.custom_bounds.clone(),
        ..FloatHistogram::default()
    }))
}
