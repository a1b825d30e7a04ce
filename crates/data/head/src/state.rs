//! Everything a head holds, and how a series enters it. With `append`, `removal` and the module `apply`, it is the deterministic half of the crate.
//!
//! No clock, no randomness and no map order affects it: two states that went through the same calls in the same order
//! are equal in everything that can be observed, also when one of them was restored from a snapshot in between.
//!
//! `slots` is the table of series. `tombstones`, `exemplars` and `metadata` are what a head holds beside samples.

mod append;
pub(crate) mod exemplars;
pub(crate) mod metadata;
mod removal;
pub(crate) mod slots;
mod start_zero;
pub(crate) mod tombstones;

use std::collections::HashSet;
use std::sync::Arc;

use batch::{AppendBatch, BatchExemplar, BatchOutcome, RefusalKind};
use hashbrown::HashTable;
use model::ids::hash_within_shard;
use model::{LabelSet, SeriesRef, TimeRange, TimestampMs};

pub(crate) use self::append::{AnySample, SampleVerdict};
use crate::apply::handoff::HandoffSample;
use crate::apply::journal::StoredSample;
use crate::apply::senders::SeriesSenders;
use crate::index::HeadIndex;
use crate::limits::exempt::ExemptSeries;
use crate::limits::{FULL_METADATA_BYTES_MAX, HeadLimits, OmittedSeries, SeriesOmission};
use crate::series::MemSeries;
use crate::series::chunk_log::ChunkStore;
use crate::series::schedule::ChunkSchedule;
use crate::series::spool::ChunkSpool;
use crate::snapshot::freeze::FreezeState;
use crate::state::exemplars::ExemplarStore;
use crate::state::metadata::MetadataTable;
use crate::state::slots::SeriesSlots;
use crate::state::tombstones::HeadTombstones;
use crate::{HeadConfig, RecentDeltas};

/// Everything that a head holds.
#[derive(Debug)]
pub(crate) struct HeadState {
    config: HeadConfig,
    pub(crate) limits: HeadLimits,
    pub(crate) exempt: ExemptSeries,
    /// See [`crate::Head::set_late_window`].
    pub(crate) late_window_ms: Option<i64>,
    /// See [`crate::Head::enable_strict_rules`].
    pub(crate) is_strict: bool,
    /// Empty until the rules are strict. Shared with snapshots, and copied if it changes meanwhile.
    pub(crate) recent_deltas: Arc<RecentDeltas>,
    pub(crate) senders: SeriesSenders,
    /// Samples of the batch being applied that belong in the late head.
    pub(crate) handoff: Vec<HandoffSample>,
    /// The samples that the current apply has stored, if its caller asked for them.
    pub(crate) journal: Option<Vec<StoredSample>>,
    pub(crate) slots: SeriesSlots,
    pub(crate) index: HeadIndex,
    /// Shared with freezes, as the deleted ranges are: copied when it changes during a freeze.
    pub(crate) metadata: Arc<MetadataTable>,
    /// The stamp of the first batch since this head was created or restored. Apply does not read it.
    pub(crate) first_stamp_ms: Option<TimestampMs>,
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

impl HeadState {
    pub(crate) fn new(config: HeadConfig, spool: ChunkSpool) -> Self {
        Self {
            config,
            limits: HeadLimits::default(),
            exempt: ExemptSeries::default(),
            late_window_ms: None,
            is_strict: false,
            recent_deltas: Arc::new(RecentDeltas::new(TimestampMs::MIN)),
            senders: SeriesSenders::default(),
            handoff: Vec::new(),
            journal: None,
            slots: SeriesSlots::default(),
            index: HeadIndex::default(),
            metadata: Arc::default(),
            first_stamp_ms: None,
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
    pub(crate) fn declare_all(
        &mut self,
        stamp_ms: TimestampMs,
        batch: &AppendBatch,
    ) -> (BatchOutcome, OmittedSeries) {
        self.first_stamp_ms.get_or_insert(stamp_ms);
        self.update_inactive(stamp_ms);
        for metadata in batch.metadata() {
            let table = Arc::make_mut(&mut self.metadata);
            if !self.limits.is_full || table.has_room(metadata, FULL_METADATA_BYTES_MAX) {
                table.insert(metadata);
            }
            table.note_sent(metadata, stamp_ms);
        }
        let mut omitted = OmittedSeries::default();
        let only_late = self.find_only_late(batch);
        let declared_refs = Vec::with_capacity(batch.declared().len());
        let mut outcome = BatchOutcome { declared_refs, ..BatchOutcome::default() };
        for (index, labels) in (0..).zip(batch.declared()) {
            if only_late[index as usize] {
                let hash = labels.stable_hash();
                if self.find(hash, labels).is_none() {
                    omitted.add(index, SeriesOmission::OnlyLate(hash, labels.clone()));
                    outcome.declared_refs.push(None);
                    continue;
                }
            }
            let declared = self.declare(labels, batch);
            if let Err(kind) = declared {
                omitted.add(index, SeriesOmission::Refused(kind));
                // A reservation has no samples to refuse, so its outcome counts series.
                if batch.is_reservation() {
                    outcome.refuse(index, kind);
                }
            }
            outcome.declared_refs.push(declared.ok());
        }
        (outcome, omitted)
    }

    /// Stores a batch's exemplars of known and of late series. Returns how many were dropped.
    pub(crate) fn take_exemplars(&mut self, batch: &AppendBatch, omitted: &OmittedSeries) -> u64 {
        if batch.exemplars().is_empty() {
            return 0;
        }
        let late: HashSet<&LabelSet> = omitted.late_series().collect();
        let mut dropped = 0;
        for BatchExemplar { series, exemplar } in batch.exemplars() {
            if self.find(series.stable_hash(), series).is_some() || late.contains(series) {
                self.exemplars.push(series, exemplar);
                dropped += u64::from(self.exemplars.has_dropped(series, exemplar));
            } else {
                dropped += 1;
            }
        }
        dropped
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
            self.limits.check(self, labels)?;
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

    /// Returns the time range that contains all samples held.
    pub(crate) fn held(&self) -> TimeRange {
        let keeps_published = self.dropped_until_ms < self.published_until_ms;
        let oldest_ms = if keeps_published { self.dropped_until_ms } else { self.oldest_ms };
        TimeRange::new(oldest_ms, self.newest_ms)
    }
}
