//! Everything a head holds, and the rules by which a sample enters: the deterministic half of the crate.
//!
//! No clock, no randomness and no map order affects it: two states that went through the same calls in the same order
//! are equal in everything that can be observed, also when one of them was restored from a snapshot in between.

use std::collections::HashSet;
use std::sync::Arc;

use batch::{
    AppendBatch, BatchExemplar, BatchOutcome, BatchSample, ExistingSample, RefusalKind, SeriesSlot,
    WideSample,
};
use hashbrown::HashTable;
use model::ids::hash_within_shard;
use model::{LabelSet, Matcher, SampleValue, SeriesRef, TimeRange, TimestampMs};
use roaring::RoaringBitmap;

use crate::chunk_log::ChunkStore;
use crate::exemplars::ExemplarStore;
use crate::freeze::FreezeState;
use crate::handoff::HandoffSample;
use crate::index::HeadIndex;
use crate::label_table::LabelTable;
use crate::limits::{FULL_METADATA_BYTES_MAX, HeadLimits, SeriesRefusals};
use crate::metadata::MetadataTable;
use crate::schedule::{ChunkSchedule, FirstChunk};
use crate::series::MemSeries;
use crate::slots::SeriesSlots;
use crate::spool::ChunkSpool;
use crate::tombstones::HeadTombstones;
use crate::{HeadConfig, HeadError, RecentDeltas, matching};

/// Everything that a head holds.
#[derive(Debug)]
pub(crate) struct HeadState {
    config: HeadConfig,
    pub(crate) limits: HeadLimits,
    /// See [`crate::Head::set_late_window`].
    pub(crate) late_window_ms: Option<i64>,
    /// See [`crate::Head::enable_strict_rules`].
    pub(crate) is_strict: bool,
    /// Empty until the rules are strict. Shared with snapshots, and copied if it changes meanwhile.
    pub(crate) recent_deltas: Arc<RecentDeltas>,
    /// Samples of the batch being applied that belong in the late head.
    pub(crate) handoff: Vec<HandoffSample>,
    pub(crate) slots: SeriesSlots,
    pub(crate) index: HeadIndex,
    /// Shared with freezes, as the deleted ranges are: copied when it changes during a freeze.
    pub(crate) metadata: Arc<MetadataTable>,
    pub(crate) exemplars: ExemplarStore,
    /// Series by the hash of their label set.
    by_hash: HashTable<u32>,
    /// Samples before it are refused. Never less than `dropped_until_ms`.
    pub(crate) sealed_until_ms: TimestampMs,
    /// Samples before it are gone.
    pub(crate) dropped_until_ms: TimestampMs,
    /// Samples before it are in blocks. Never less than `dropped_until_ms`; those between the two are here as well.
    pub(crate) published_until_ms: TimestampMs,
    /// The newest sample there ever was.
    pub(crate) newest_ms: TimestampMs,
    /// A lower bound for the times of unpublished samples.
    pub(crate) oldest_ms: TimestampMs,
    /// Samples held, including dropped ones that share a chunk with later ones.
    pub(crate) samples: u64,
    /// Heap memory of the series' chunks, without those in the spool.
    pub(crate) chunk_bytes: usize,
    pub(crate) store: ChunkStore,
    /// That of the batch being applied.
    pub(crate) schedule: ChunkSchedule,
    /// How often series were removed: after a removal, slots and pair ids may be reused.
    pub(crate) removals: u64,
    pub(crate) tombstones: Arc<HeadTombstones>,
    /// Snapshots that are being written.
    pub(crate) freezes: Vec<FreezeState>,
}

/// The outcome of one sample.
pub(crate) enum SampleVerdict {
    Accepted,
    Duplicate,
    /// A staleness marker of a series that continues.
    SkippedMarker,
    Conflicting(ExistingSample),
    Refused(RefusalKind),
    /// Before the last cut, and within the late window.
    HandedOff,
}

impl SampleVerdict {
    fn count(self, position: u32, outcome: &mut BatchOutcome) {
        match self {
            Self::Accepted => outcome.accepted += 1,
            Self::Duplicate => outcome.duplicate += 1,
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
    fn of(sample: &BatchSample, wide: Option<&WideSample>) -> Self {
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
    pub(crate) fn new(config: HeadConfig, spool: ChunkSpool) -> Self {
        Self {
            config,
            limits: HeadLimits::default(),
            late_window_ms: None,
            is_strict: false,
            recent_deltas: Arc::new(RecentDeltas::new(TimestampMs::MIN)),
            handoff: Vec::new(),
            slots: SeriesSlots::default(),
            index: HeadIndex::default(),
            metadata: Arc::default(),
            exemplars: ExemplarStore::new(config.exemplars_max),
            by_hash: HashTable::new(),
            sealed_until_ms: TimestampMs::MIN,
            dropped_until_ms: TimestampMs::MIN,
            published_until_ms: TimestampMs::MIN,
            newest_ms: TimestampMs::MIN,
            oldest_ms: TimestampMs::MAX,
            samples: 0,
            chunk_bytes: 0,
            store: ChunkStore::new(spool),
            schedule: ChunkSchedule::Even,
            removals: 0,
            tombstones: Arc::default(),
            freezes: Vec::new(),
        }
    }

    /// Adds a batch's declared series and its metadata. Also returns why some series were not added.
    pub(crate) fn declare_all(&mut self, batch: &AppendBatch) -> (BatchOutcome, SeriesRefusals) {
        for metadata in batch.metadata() {
            let has_room = !self.limits.is_full || self.metadata.has_room(metadata, FULL_METADATA_BYTES_MAX);
            if has_room && !self.metadata.ignores(metadata) {
                Arc::make_mut(&mut self.metadata).insert(metadata);
            }
        }
        let mut refusals = SeriesRefusals::default();
        let declared_refs = Vec::with_capacity(batch.declared().len());
        let mut outcome = BatchOutcome { declared_refs, ..BatchOutcome::default() };
        for (index, labels) in (0..).zip(batch.declared()) {
            let declared = self.declare(labels, batch);
            if let Err(kind) = declared {
                refusals.add(index, kind);
                // A reservation has no samples to refuse, so its outcome counts series.
                if batch.is_reservation() {
                    outcome.refuse(index, kind);
                }
            }
            outcome.declared_refs.push(declared.ok());
        }
        (outcome, refusals)
    }

    /// Stores a batch's exemplars of known series.
    pub(crate) fn take_exemplars(&mut self, batch: &AppendBatch) {
        for BatchExemplar { series, exemplar } in batch.exemplars() {
            if self.find(series.stable_hash(), series).is_some() {
                self.exemplars.push(series, exemplar);
            }
        }
    }

    /// Returns the ref of a label set; adds the series if it is new and no limit refuses it.
    fn declare(&mut self, labels: &LabelSet, batch: &AppendBatch) -> Result<SeriesRef, RefusalKind> {
        let hash = labels.stable_hash();
        if let Some(slot) = self.find(hash, labels) {
            return Ok(self.slots.series_ref(slot).expect("the table holds slots of series"));
        }
        if self.index.all().len() >= self.limits.capacity.unwrap_or(self.config.series_max) {
            return Err(RefusalKind::OverLimit);
        }
        // Any other batch without samples declares series that a split has moved here: they are not new.
        if batch.is_reservation() || !batch.samples().is_empty() {
            self.limits.check(&self.index, labels)?;
        }
        Ok(self.add(hash, labels))
    }

    /// Adds a series that is not here.
    fn add(&mut self, hash: u64, labels: &LabelSet) -> SeriesRef {
        let pairs = self.index.intern(labels);
        let slot = self.slots.insert(MemSeries::new(hash, pairs));
        let series = self.slots.series_ref(slot).expect("it was just put there");
        for freeze in &mut self.freezes {
            // The slot was free until now.
            freeze.keep(slot, (series.0 >> 32) as u32, None);
        }
        self.list(slot);
        series
    }

    /// Appends a sample that another head has set aside; adds its series if it is new here.
    pub(crate) fn take_over(&mut self, from: &Self, handed: HandoffSample, outcome: &mut BatchOutcome) {
        // A late head follows the rules of its main head, so it needs no state of its own for them.
        self.is_strict = from.is_strict;
        let source = from.slots.by_ref(handed.series).expect("nothing is dropped before the handoff");
        let pairs = || source.pairs.iter().map(|pair| from.index.pair_bytes(*pair));
        let is_same = |slot: &u32| {
            let series = self.slots.get(*slot).expect("the table holds slots of series");
            series.hash == source.hash
                && series.pairs.iter().map(|pair| self.index.pair_bytes(*pair)).eq(pairs())
        };
        let known = self.by_hash.find(hash_within_shard(source.hash), is_same);
        let series = known.and_then(|slot| self.slots.series_ref(*slot)).unwrap_or_else(|| {
            let labels = LabelSet::from_bytes(&pairs().collect::<Vec<_>>().concat());
            self.add(source.hash, &labels.expect("the pairs of a series are a label set"))
        });
        let verdict = self.append(TimestampMs::MAX, series, handed.time_ms, handed.sample);
        verdict.expect("its series is here").count(handed.position, outcome);
    }

    /// Returns the slot of a label set.
    pub(crate) fn find(&self, hash: u64, labels: &LabelSet) -> Option<u32> {
        let is_same = |slot: &u32| {
            let series = self.slots.get(*slot).expect("the table holds slots of series");
            series.hash == hash && self.index.is_label_set(&series.pairs, labels)
        };
        self.by_hash.find(hash_within_shard(hash), is_same).copied()
    }

    /// Restores a series with its chunks. Its label set must be a new one.
    pub(crate) fn restore(&mut self, slot: u32, generation: u32, series: MemSeries) {
        self.chunk_bytes += series.size_bytes();
        self.samples += series.samples();
        if let (Some(first_ms), Some(newest_ms)) = (series.first_ms(), series.newest_ms()) {
            self.oldest_ms = self.oldest_ms.min(first_ms.max(self.dropped_until_ms));
            self.newest_ms = self.newest_ms.max(newest_ms);
        }
        self.slots.restore(slot, generation, Some(series));
        self.list(slot);
    }

    /// Makes the series in a slot known to the index and the table.
    fn list(&mut self, slot: u32) {
        let slots = &self.slots;
        let hash_of =
            |slot: &u32| hash_within_shard(slots.get(*slot).expect("the table holds slots of series").hash);
        let series = slots.get(slot).expect("the caller put it there");
        self.index.add(slot, &series.pairs);
        self.by_hash.insert_unique(hash_within_shard(series.hash), slot, hash_of);
    }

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
        refusals: &SeriesRefusals,
        outcome: &mut BatchOutcome,
    ) {
        let series = match sample.series {
            SeriesSlot::Ref(series) => series,
            SeriesSlot::Declared(index) => match outcome.declared_refs[index as usize] {
                Some(series) => series,
                None => return outcome.refuse(position, refusals.of(index)),
            },
        };
        let verdict = match wide {
            None => self.append(stamp_ms, series, sample.time_ms, sample.value),
            Some(wide) if wide.is_delta => {
                let interval = TimeRange::new(wide.start_ms, sample.time_ms);
                self.add_delta(stamp_ms, series, interval, AnySample::of(sample, Some(wide)).value)
            }
            Some(_) => self.append(stamp_ms, series, sample.time_ms, AnySample::of(sample, wide)),
        };
        match verdict {
            None => outcome.unknown_samples.push(position),
            Some(SampleVerdict::HandedOff) => {
                let time_ms = sample.time_ms;
                self.handoff.push(HandoffSample {
                    position,
                    series,
                    time_ms,
                    sample: AnySample::of(sample, wide),
                });
            }
            Some(verdict) => verdict.count(position, outcome),
        }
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

    /// Appends a sample of any kind without a start timestamp. Returns `None` for an unknown ref.
    pub(crate) fn append_value(
        &mut self,
        stamp_ms: TimestampMs,
        series: SeriesRef,
        time_ms: TimestampMs,
        value: SampleValue,
    ) -> Option<SampleVerdict> {
        self.append(stamp_ms, series, time_ms, AnySample { start_ms: TimestampMs::ZERO, value })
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
        let is_in_window = time_ms >= self.window_start_ms(stamp_ms);
        let series = self.slots.by_ref_mut(series_ref)?;
        if time_ms > stamp_ms.saturating_add(self.config.future_ms_max) {
            return Some(SampleVerdict::Refused(RefusalKind::TooNew));
        }
        let is_in_order_only = self.late_window_ms.unwrap_or(self.config.out_of_order_window_ms) <= 0;
        let is_late = series.newest_ms().is_some_and(|newest_ms| time_ms <= newest_ms);
        let is_masked = || self.tombstones.of(series_ref).is_some_and(|ranges| ranges.contains(time_ms));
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
                Some(SampleValue::Float(float)) => {
                    return Some(SampleVerdict::Conflicting(ExistingSample::Float(float)));
                }
                Some(SampleValue::Histogram(_)) => {
                    return Some(SampleVerdict::Conflicting(ExistingSample::Histogram));
                }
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
            sample.append(time_ms, series, first_chunk, &mut self.store);
        }
        self.chunk_bytes = self.chunk_bytes + series.size_bytes() - before;
        self.samples += 1;
        self.newest_ms = self.newest_ms.max(time_ms);
        self.oldest_ms = self.oldest_ms.min(time_ms);
        Some(SampleVerdict::Accepted)
    }

    /// Does what [`crate::Head::delete`] describes.
    pub(crate) fn delete(
        &mut self,
        selectors: &[Vec<Matcher>],
        accepts: Option<&dyn Fn(&LabelSet) -> bool>,
        range: TimeRange,
    ) -> Result<usize, HeadError> {
        let mut found = RoaringBitmap::new();
        for matchers in selectors {
            found |= matching::select(&mut &*self, matchers).expect("nothing moves while the writer looks");
        }
        let mut table = LabelTable::default();
        table.resume(&self.index);
        let mut deleted = Vec::new();
        let mut without_samples = Vec::new();
        for slot in found {
            let series = self.slots.get(slot).expect("postings hold slots of series");
            let series_ref = self.slots.series_ref(slot).expect("it has a series");
            let Some(held) = series.held(self.dropped_until_ms).map(|held| held.intersect(&range)) else {
                // Its samples are in a late head. A range that masks nothing takes its labels off this head's lists.
                if self.is_strict {
                    without_samples.push((series_ref, TimeRange::new(TimestampMs::MIN, TimestampMs::MIN)));
                }
                continue;
            };
            if let Some(accepts) = accepts {
                table.push(&self.index, &series.pairs);
                if !accepts(&table.label_set(table.len() - 1)) {
                    continue;
                }
            }
            if !held.is_empty() {
                deleted.push((series_ref, held));
            }
        }
        let count = deleted.len();
        deleted.append(&mut without_samples);
        Arc::make_mut(&mut self.tombstones).add(deleted)?;
        Ok(count)
    }

    /// Refuses samples before a time from now on.
    pub(crate) fn cut(&mut self, window_end_ms: TimestampMs) {
        if window_end_ms > self.sealed_until_ms {
            self.sealed_until_ms = window_end_ms;
            Arc::make_mut(&mut self.tombstones).cut(window_end_ms);
        }
    }

    /// Returns the time range that contains all samples held.
    pub(crate) fn held(&self) -> TimeRange {
        let keeps_published = self.dropped_until_ms < self.published_until_ms;
        let oldest_ms = if keeps_published { self.dropped_until_ms } else { self.oldest_ms };
        TimeRange::new(oldest_ms, self.newest_ms)
    }

    /// Does what [`crate::Head::drop_published`] describes. The caller has finished all freezes.
    pub(crate) fn drop_published(&mut self, end_ms: TimestampMs, keep_from_ms: TimestampMs) {
        if end_ms <= self.dropped_until_ms {
            return;
        }
        self.published_until_ms = self.published_until_ms.max(end_ms);
        self.dropped_until_ms = self.dropped_until_ms.max(keep_from_ms.min(end_ms));
        self.cut(end_ms);
        Arc::make_mut(&mut self.tombstones).drop_before(self.dropped_until_ms);
        self.oldest_ms = TimestampMs::MAX;
        let mut dead = RoaringBitmap::new();
        for (slot, series) in self.slots.series_mut() {
            let before = series.size_bytes();
            self.samples -= series.drop_before(self.dropped_until_ms, &mut self.store.spool);
            self.chunk_bytes = self.chunk_bytes + series.size_bytes() - before;
            if series.newest_ms().is_none() {
                dead.insert(slot);
            }
            let first_ms = series.first_ms_from(self.published_until_ms);
            self.oldest_ms = self.oldest_ms.min(first_ms.unwrap_or(TimestampMs::MAX));
        }
        self.remove(&dead);
        self.shed_if_full();
    }

    /// Drops what no publication frees, and what could therefore keep a head full forever: excess metadata, and the
    /// exemplars of series that have left.
    ///
    /// A full head gains neither between two calls, so the extra call after a restore changes nothing.
    pub(crate) fn shed_if_full(&mut self) {
        if !self.limits.is_full {
            return;
        }
        if self.metadata.size_bytes() > FULL_METADATA_BYTES_MAX {
            Arc::make_mut(&mut self.metadata).shrink_to(FULL_METADATA_BYTES_MAX);
        }
        let left: HashSet<&LabelSet> = self
            .exemplars
            .series()
            .filter(|labels| self.find(labels.stable_hash(), labels).is_none())
            .collect();
        if !left.is_empty() {
            self.exemplars = self.exemplars.without(&left);
        }
    }

    fn remove(&mut self, dead: &RoaringBitmap) {
        self.removals += u64::from(!dead.is_empty());
        let mut pairs = Vec::new();
        for slot in dead {
            let series = self.slots.remove(slot).expect("it was seen a moment ago");
            let entry = self.by_hash.find_entry(hash_within_shard(series.hash), |known| *known == slot);
            entry.expect("every series is in the table").remove();
            pairs.extend_from_slice(&series.pairs);
        }
        self.index.remove_all(dead, pairs);
    }
}
