//! The rules by which a sample enters a head, or is refused.

use batch::{BatchOutcome, BatchSample, ExistingSample, RefusalKind, SampleSender, SeriesSlot, WideSample};
use model::ids::hash_within_shard;
use model::{DeltaMark, LabelSet, SampleValue, SeriesRef, TimeRange, TimestampMs};

use super::HeadState;
use crate::HeadConfig;
use crate::apply::deltas::IncomingDelta;
use crate::apply::handoff::{HandoffSample, HandoffSeries};
use crate::apply::journal::StoredSample;
use crate::apply::senders::SentSample;
use crate::limits::{HeadLimits, OmittedSeries, SeriesOmission};
use crate::series::MemSeries;
use crate::series::chunk_log::ChunkStore;
use crate::series::schedule::FirstChunk;

/// The outcome of one sample.
pub(crate) enum SampleVerdict {
    Accepted,
    Duplicate,
    /// A delta that equals a counted one, also in its origin.
    RepeatedDelta,
    /// A staleness marker of a series that continues.
    SkippedMarker,
    Conflicting(ExistingSample),
    Refused(RefusalKind),
    /// Before the last cut, and within the late window.
    HandedOff,
}

impl SampleVerdict {
    fn conflict_with(known: &SampleValue) -> Self {
        Self::Conflicting(match known {
            SampleValue::Float(float) => ExistingSample::Float(*float),
            SampleValue::Histogram(_) => ExistingSample::Histogram,
        })
    }

    fn count(self, position: u32, outcome: &mut BatchOutcome) {
        match self {
            Self::Accepted => outcome.accepted += 1,
            Self::Duplicate => outcome.duplicate += 1,
            Self::RepeatedDelta => {
                outcome.duplicate += 1;
                outcome.repeated_deltas += 1;
            }
            Self::SkippedMarker => outcome.skipped_markers += 1,
            Self::Conflicting(existing) => outcome.conflict(position, existing),
            Self::Refused(kind) => outcome.refuse(position, kind),
            // The late head counts it.
            Self::HandedOff => {}
        }
    }
}

/// A sample to append: a float, or any kind. Floats have a separate code path that ignores other kinds.
trait IncomingSample {
    fn is_marker(&self) -> bool;
    fn is_same(&self, known: &SampleValue) -> bool;
    fn is_too_wide(&self, series: &MemSeries, limits: &HeadLimits) -> bool;
    fn append(
        self,
        time_ms: TimestampMs,
        series: &mut MemSeries,
        first_chunk: FirstChunk,
        store: &mut ChunkStore,
    );
    fn insert_late(self, time_ms: TimestampMs, series: &mut MemSeries, store: &mut ChunkStore);
}

impl IncomingSample for f64 {
    fn is_marker(&self) -> bool {
        model::is_stale(*self)
    }

    fn is_same(&self, known: &SampleValue) -> bool {
        SampleValue::Float(*self).is_same(known)
    }

    fn is_too_wide(&self, _: &MemSeries, _: &HeadLimits) -> bool {
        false
    }

    fn append(
        self,
        time_ms: TimestampMs,
        series: &mut MemSeries,
        first_chunk: FirstChunk,
        store: &mut ChunkStore,
    ) {
        series.append_float(time_ms, self, first_chunk, store);
    }

    fn insert_late(self, time_ms: TimestampMs, series: &mut MemSeries, store: &mut ChunkStore) {
        series.insert_late(time_ms, TimestampMs::ZERO, SampleValue::Float(self), &mut store.spool);
    }
}

/// A histogram, or a sample with a start timestamp.
#[derive(Debug)]
pub(crate) struct AnySample {
    start_ms: TimestampMs,
    value: SampleValue,
}

impl AnySample {
    fn from_batch(sample: &BatchSample, wide: Option<&WideSample>) -> Self {
        let histogram = wide.and_then(|wide| wide.histogram.clone()).map(SampleValue::Histogram);
        let start_ms = wide.map_or(TimestampMs::ZERO, |wide| wide.start_ms);
        Self { start_ms, value: histogram.unwrap_or(SampleValue::Float(sample.value)) }
    }
}

impl IncomingSample for AnySample {
    fn is_marker(&self) -> bool {
        self.value.is_stale()
    }

    fn is_same(&self, known: &SampleValue) -> bool {
        self.value.is_same(known)
    }

    fn is_too_wide(&self, series: &MemSeries, limits: &HeadLimits) -> bool {
        matches!(&self.value, SampleValue::Histogram(histogram) if limits.refuses_histogram(series, histogram))
    }

    fn append(
        self,
        time_ms: TimestampMs,
        series: &mut MemSeries,
        first_chunk: FirstChunk,
        store: &mut ChunkStore,
    ) {
        series.append(time_ms, self.start_ms, self.value, first_chunk, store);
    }

    fn insert_late(self, time_ms: TimestampMs, series: &mut MemSeries, store: &mut ChunkStore) {
        series.insert_late(time_ms, self.start_ms, self.value, &mut store.spool);
    }
}

impl HeadState {
    /// Starts loading the series of some samples into the processor's cache.
    pub(crate) fn prefetch(&self, samples: &[BatchSample]) {
        for sample in samples {
            if let SeriesSlot::Ref(series) = sample.series {
                self.slots.prefetch(series);
            }
        }
    }

    /// Applies one sample of a batch whose series are declared, with its histogram and start timestamp, if any.
    pub(crate) fn apply(
        &mut self,
        stamp_ms: TimestampMs,
        position: u32,
        (sample, wide): (&BatchSample, Option<&WideSample>),
        omitted: &OmittedSeries,
        outcome: &mut BatchOutcome,
    ) {
        let series = match sample.series {
            SeriesSlot::Ref(series) => series,
            SeriesSlot::Declared(index) => match outcome.declared_refs[index as usize] {
                Some(series) => series,
                None => {
                    return self.apply_omitted(
                        stamp_ms,
                        position,
                        (sample, wide),
                        omitted.for_series(index),
                        outcome,
                    );
                }
            },
        };
        let sender = wide.map(|wide| wide.sender).unwrap_or_default();
        if sender != SampleSender::default() || !self.senders.is_empty() {
            let histogram = wide.and_then(|wide| wide.histogram.as_ref());
            let is_marker = histogram.map_or(model::is_stale(sample.value), |histogram| histogram.is_stale());
            let sent = SentSample { series, time_ms: sample.time_ms, sender, is_marker };
            if let Some(verdict) = self.check_sender(stamp_ms, sent) {
                return verdict.count(position, outcome);
            }
        }
        if wide.is_some_and(|wide| {
            wide.is_from_zero && self.add_start_zero(stamp_ms, series, sample.time_ms, wide)
        }) {
            outcome.added_zeros.push(position);
        }
        let verdict = match wide {
            None => self.append(stamp_ms, series, sample.time_ms, sample.value),
            Some(wide) if wide.is_delta => {
                let interval = TimeRange::new(wide.start_ms, sample.time_ms);
                let value = AnySample::from_batch(sample, Some(wide)).value;
                self.add_delta(&IncomingDelta { stamp_ms, series, interval, origin: wide.origin, value })
            }
            Some(_) => self.append(stamp_ms, series, sample.time_ms, AnySample::from_batch(sample, wide)),
        };
        match verdict {
            None => outcome.unknown_samples.push(position),
            Some(SampleVerdict::HandedOff) => {
                let time_ms = sample.time_ms;
                self.handoff.push(HandoffSample {
                    position,
                    series: HandoffSeries::Known(series),
                    time_ms,
                    sample: AnySample::from_batch(sample, wide),
                });
            }
            Some(verdict) => verdict.count(position, outcome),
        }
    }

    /// Refuses a sample of a series that was not added, or sets it aside for the late head.
    fn apply_omitted(
        &mut self,
        stamp_ms: TimestampMs,
        position: u32,
        (sample, wide): (&BatchSample, Option<&WideSample>),
        omission: &SeriesOmission,
        outcome: &mut BatchOutcome,
    ) {
        let time_ms = sample.time_ms;
        let is_taken = self.is_in_late_window(stamp_ms, time_ms);
        match omission {
            // Blocks may have the samples of the elected replica.
            SeriesOmission::OnlyLate(..) if wide.is_some_and(|wide| wide.sender.is_standby) => {
                outcome.duplicate += 1;
            }
            SeriesOmission::Refused(kind) => outcome.refuse(position, *kind),
            SeriesOmission::OnlyLate(hash, labels) if is_taken => {
                let series = HandoffSeries::OnlyLate(*hash, labels.clone());
                let sample = AnySample::from_batch(sample, wide);
                self.handoff.push(HandoffSample { position, series, time_ms, sample });
            }
            SeriesOmission::OnlyLate(..) => outcome.refuse(position, RefusalKind::TooOld),
        }
    }

    /// Returns whether a time from before the last cut is still accepted.
    pub(crate) fn is_in_late_window(&self, stamp_ms: TimestampMs, time_ms: TimestampMs) -> bool {
        self.late_window_ms > Some(0) && time_ms >= self.window_start_ms(stamp_ms)
    }

    /// Returns the oldest time at which an out-of-order sample is accepted.
    fn window_start_ms(&self, stamp_ms: TimestampMs) -> TimestampMs {
        match self.late_window_ms {
            // A head that was restored on the blocks of a lost cluster has a cut and no newest sample.
            Some(window_ms) => {
                self.newest_ms.max(self.sealed_until_ms).min(stamp_ms).saturating_sub(window_ms)
            }
            None => self.newest_ms.saturating_sub(self.config.out_of_order_window_ms),
        }
    }

    /// Appends a sample that the head itself makes, without a start timestamp. Returns `None` for an unknown ref.
    pub(crate) fn append_value(
        &mut self,
        stamp_ms: TimestampMs,
        series: SeriesRef,
        time_ms: TimestampMs,
        value: SampleValue,
        mark: Option<DeltaMark>,
    ) -> Option<SampleVerdict> {
        let start_ms = mark.map_or(TimestampMs::ZERO, DeltaMark::to_start);
        self.append(stamp_ms, series, time_ms, AnySample { start_ms, value })
    }

    /// Returns whether a time is further ahead of the leader's clock than allowed.
    pub(crate) fn is_too_new(&self, stamp_ms: TimestampMs, time_ms: TimestampMs) -> bool {
        time_ms > stamp_ms.saturating_add(self.config.future_ms_max)
    }

    /// Appends a sample by the rules of Prometheus (`tsdb/head_append.go`, `appendable`), with two differences: any
    /// sample that is already here is a duplicate, not only the newest, so that sending a batch again is harmless; and
    /// the bound below is the cut, not half a block before the newest sample. Returns `None` for an unknown ref.
    ///
    /// Start timestamps are not compared: of two samples that differ in nothing else the first one stays.
    fn append(
        &mut self,
        stamp_ms: TimestampMs,
        series_ref: SeriesRef,
        time_ms: TimestampMs,
        sample: impl IncomingSample,
    ) -> Option<SampleVerdict> {
        if sample.is_marker() && self.is_strict && self.continues_at(series_ref, time_ms) {
            return Some(SampleVerdict::SkippedMarker);
        }
        if let Err(kind) = self.check_activation(series_ref, time_ms) {
            return Some(SampleVerdict::Refused(kind));
        }
        let is_in_window = time_ms >= self.window_start_ms(stamp_ms);
        let series = self.slots.by_ref_mut(series_ref)?;
        if time_ms > stamp_ms.saturating_add(self.config.future_ms_max) {
            return Some(SampleVerdict::Refused(RefusalKind::TooNew));
        }
        let is_in_order_only = self.late_window_ms.unwrap_or(self.config.out_of_order_window_ms) <= 0;
        let is_late = series.newest_ms().is_some_and(|newest_ms| time_ms <= newest_ms);
        let is_masked =
            || self.tombstones.for_series(series_ref).is_some_and(|ranges| ranges.contains(time_ms));
        if is_late && time_ms >= self.dropped_until_ms {
            match series.find(time_ms, &mut self.store) {
                Some(_) if self.is_strict && is_masked() => {
                    return Some(SampleVerdict::Refused(RefusalKind::Deleted));
                }
                Some(known) if sample.is_same(&known) => return Some(SampleVerdict::Duplicate),
                // Without an out-of-order window, Prometheus compares only with the newest sample.
                Some(_) if is_in_order_only && series.newest_ms() > Some(time_ms) => {
                    return Some(SampleVerdict::Refused(RefusalKind::OutOfOrder));
                }
                Some(known) => return Some(SampleVerdict::conflict_with(&known)),
                None => {}
            }
        }
        if time_ms < self.sealed_until_ms {
            let is_taken = self.late_window_ms.is_some() && is_in_window && !is_in_order_only;
            return Some(if is_taken {
                SampleVerdict::HandedOff
            } else {
                SampleVerdict::Refused(RefusalKind::TooOld)
            });
        }
        if is_late && is_in_order_only {
            return Some(SampleVerdict::Refused(RefusalKind::OutOfOrder));
        }
        if is_late && !is_in_window {
            return Some(SampleVerdict::Refused(RefusalKind::TooOld));
        }
        // Readers would skip it. Logs from before the late window accepted it, and must replay as they were applied.
        if is_late && (self.late_window_ms.is_some() || self.config == HeadConfig::LATE) && is_masked() {
            return Some(SampleVerdict::Refused(RefusalKind::OutOfOrder));
        }
        if sample.is_too_wide(series, &self.limits) {
            return Some(SampleVerdict::Refused(RefusalKind::HeadsFull));
        }
        for freeze in &mut self.freezes {
            freeze.keep(series_ref.0 as u32, (series_ref.0 >> 32) as u32, Some((&*series, &self.index)));
        }
        let before = series.size_bytes();
        if is_late {
            sample.insert_late(time_ms, series, &mut self.store);
        } else {
            let first_chunk = FirstChunk { schedule: self.schedule, slot: series_ref.0 as u32 };
            let exemption = self.exempt.classify(series, &self.limits);
            sample.append(time_ms, series, first_chunk, &mut self.store);
            self.exempt.record_change(series, exemption, &self.index, &self.limits);
        }
        self.chunk_bytes = self.chunk_bytes + series.size_bytes() - before;
        if let Some(journal) = &mut self.journal {
            journal.push(StoredSample { series_hash: series.hash, time_ms, is_out_of_order: is_late });
        }
        self.samples += 1;
        self.newest_ms = self.newest_ms.max(time_ms);
        self.oldest_ms = self.oldest_ms.min(time_ms);
        Some(SampleVerdict::Accepted)
    }

    /// Appends a sample that another head has set aside; adds its series if it is new here.
    pub(crate) fn take_over(&mut self, from: &Self, handed: HandoffSample, outcome: &mut BatchOutcome) {
        // A late head follows the rules of its main head, so it needs no state of its own for them.
        self.is_strict = from.is_strict;
        let series = match handed.series {
            HandoffSeries::Known(series) => self.declare_from(from, series),
            HandoffSeries::OnlyLate(hash, labels) => {
                let known = self.find(hash, &labels).and_then(|slot| self.slots.series_ref(slot));
                known.unwrap_or_else(|| self.add(hash, &labels))
            }
        };
        let verdict = self.append(TimestampMs::MAX, series, handed.time_ms, handed.sample);
        verdict.expect("its series is here").count(handed.position, outcome);
    }

    /// Returns the ref that a series of another head has here; adds the series if it is new.
    fn declare_from(&mut self, from: &Self, series: SeriesRef) -> SeriesRef {
        let source = from.slots.by_ref(series).expect("nothing is dropped before the handoff");
        let pairs = || source.pairs.iter().map(|pair| from.index.pair_bytes(*pair));
        let is_same = |slot: &u32| {
            let series = self.slots.get(*slot).expect("the table holds slots of series");
            series.hash == source.hash
                && series.pairs.iter().map(|pair| self.index.pair_bytes(*pair)).eq(pairs())
        };
        let known = self.by_hash.find(hash_within_shard(source.hash), is_same);
        known.and_then(|slot| self.slots.series_ref(*slot)).unwrap_or_else(|| {
            let labels = LabelSet::from_bytes(&pairs().collect::<Vec<_>>().concat());
            self.add(source.hash, &labels.expect("the pairs of a series are a label set"))
        })
    }
}
