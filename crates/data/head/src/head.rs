//! The head as its owner sees it: the calls that change it, in log order, from one thread.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};

use batch::{AppendBatch, BatchOutcome, SeriesSlot};
use model::{LabelSet, Matcher, TimeRange, TimestampMs};
use parking_lot::{RwLock, RwLockWriteGuard};

use crate::HeadError;
use crate::limits::{self, HeadLimits};
use crate::series::schedule::ChunkSchedule;
use crate::series::spool::ChunkSpool;
use crate::state::HeadState;
use crate::state::exemplars::ExemplarStats;

/// How many samples are applied before waiting readers are let in: about a millisecond.
pub(crate) const APPLY_SLICE_SAMPLES: usize = 4096;

/// The rules of a head; all replicas of a shard must have the same.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct HeadConfig {
    /// How much older than the head's newest sample an out-of-order sample may be, in ms; 0 refuses all of them.
    pub out_of_order_window_ms: i64,
    /// How far ahead of the leader's clock a sample may be, in ms.
    pub future_ms_max: i64,
    /// How many series it may hold; samples of further ones are refused.
    pub series_max: u64,
    /// How many exemplars it keeps, the newest ones; 0 for none.
    pub exemplars_max: u32,
}

/// Statistics of a head's content.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct HeadStats {
    /// Series held, those without a sample included.
    pub series: u64,
    /// Samples held, including dropped ones that share a chunk with later ones.
    pub samples: u64,
    /// A lower bound for the times of unpublished samples; `None` when there is none.
    pub min_ms: Option<TimestampMs>,
    /// The newest sample; `None` when there is none.
    pub max_ms: Option<TimestampMs>,
    /// Roughly how much memory it takes, without files.
    pub bytes: u64,
    /// How many different labels its series have.
    pub labels: u64,
    /// The bytes of those labels.
    pub label_bytes: u64,
    /// How many bytes of sealed chunks are stored in local files.
    pub spooled_bytes: u64,
    /// How many files could not be written, so that their chunks stay in memory.
    pub spool_failures: u64,
    /// The value of [`Head::sealed_until_ms`].
    pub sealed_until_ms: TimestampMs,
    /// The value of [`Head::dropped_until_ms`].
    pub dropped_until_ms: TimestampMs,
}

/// Approximate memory use of a head, by part, in bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct HeadMemory {
    /// One struct per series, free ones included.
    pub series: u64,
    /// Label pairs, names, postings, and the pairs of each series.
    pub index: u64,
    /// Open chunks, out-of-order samples, and the locations of sealed chunks.
    pub chunks: u64,
    /// Sealed chunks that are in memory.
    pub spool: u64,
    /// Sealed chunks in local files: not memory until they are read.
    pub files: u64,
}

/// The head of one shard.
#[derive(Debug)]
pub struct Head {
    pub(crate) state: RwLock<HeadState>,
    /// Unique among the heads that this process has had.
    pub(crate) id: u64,
}

impl Head {
    pub(crate) fn with_state(state: HeadState) -> Self {
        static NEXT_ID: AtomicU64 = AtomicU64::new(0);
        Self { state: RwLock::new(state), id: NEXT_ID.fetch_add(1, Ordering::Relaxed) }
    }

    /// Returns an empty head that keeps everything in memory.
    pub fn new(config: HeadConfig) -> Self {
        Self::with_state(HeadState::new(config, ChunkSpool::new(None)))
    }

    /// Returns an empty head that keeps sealed chunks in files of a directory, which no other program may change. They
    /// are removed with the head; the caller removes what a killed process left there. When a file cannot be written,
    /// its chunks stay in memory ([`HeadStats::spool_failures`]).
    pub fn in_directory(config: HeadConfig, directory: &Path) -> Self {
        Self::with_state(HeadState::new(config, ChunkSpool::new(Some(directory.to_owned()))))
    }

    /// Applies a batch and returns the outcome of each of its samples. Deterministic: `stamp_ms` is the
    /// leader's clock as recorded in the log entry.
    ///
    /// A sample later than its series' newest is appended. Else one that is already there is a duplicate, one whose time
    /// is taken by other bits, or by the other kind of sample, is conflicting, and any other is accepted within the
    /// out-of-order window. The bounds are
    /// [`Head::sealed_until_ms`] below (but see [`Head::set_late_window`]), and `stamp_ms` plus the configured future above.
    pub fn apply(&self, stamp_ms: TimestampMs, batch: &AppendBatch) -> BatchOutcome {
        self.apply_scheduled(stamp_ms, batch, ChunkSchedule::Even)
    }

    /// Applies a batch as [`Head::apply`] does, and seals chunks by a schedule.
    pub fn apply_scheduled(
        &self,
        stamp_ms: TimestampMs,
        batch: &AppendBatch,
        schedule: ChunkSchedule,
    ) -> BatchOutcome {
        let mut state = self.state.write();
        state.schedule = schedule;
        let (mut outcome, omitted) = state.declare_all(stamp_ms, batch);
        let mut position = 0;
        let mut wide = batch.wide().iter().peekable();
        for slice in batch.samples().chunks(APPLY_SLICE_SAMPLES) {
            state.prefetch(slice);
            for sample in slice {
                let wide = wide.next_if(|wide| wide.position == position);
                state.apply(stamp_ms, position, (sample, wide), &omitted, &mut outcome);
                position += 1;
            }
            RwLockWriteGuard::bump(&mut state);
        }
        // After the samples: an exemplar's series may be new in this batch.
        outcome.dropped_exemplars = state.take_exemplars(batch, &omitted);
        outcome
    }

    /// Deletes the samples that it holds in a closed range, of the series that satisfy all matchers of one of the
    /// selectors and that `accepts` does not refuse, where it is given. Returns how many series are affected. Series
    /// that are added later are not affected, nor are samples after a series' current newest sample. Deterministic.
    ///
    /// # Errors
    /// [`HeadError::TooManyDeletes`]; then nothing is deleted.
    pub fn delete(
        &self,
        selectors: &[Vec<Matcher>],
        accepts: Option<&dyn Fn(&LabelSet) -> bool>,
        range: TimeRange,
    ) -> Result<usize, HeadError> {
        self.state.write().delete(selectors, accepts, range)
    }

    /// Limits the series that are added from now on. Deterministic. Not part of a snapshot: set them again after
    /// restoring one.
    ///
    /// A full head also takes no metadata, and drops excess metadata and the exemplars of series that have left.
    pub fn set_limits(&self, limits: HeadLimits) {
        let mut state = self.state.write();
        let counts_alike =
            state.limits.exempts_ended == limits.exempts_ended && state.limits.label == limits.label;
        state.limits = limits;
        if !counts_alike {
            state.recount_exempt();
        }
        state.shed_if_full();
    }

    /// Returns how many series count towards the total limit.
    pub fn counted_series(&self) -> u64 {
        self.state.read().counted_total()
    }

    /// Returns whether it holds a series.
    pub fn has_series(&self, labels: &LabelSet) -> bool {
        self.state.read().find(labels.stable_hash(), labels).is_some()
    }

    /// Returns the positions of a batch's histograms that are wider than the newest sample of their series.
    pub fn find_widening(&self, batch: &AppendBatch) -> BTreeSet<u32> {
        let mut positions = BTreeSet::new();
        for wide in batch.wide() {
            let Some(histogram) = &wide.histogram else { continue };
            let state = self.state.read();
            let series = match batch.samples()[wide.position as usize].series {
                SeriesSlot::Ref(series) => state.slots.by_ref(series),
                SeriesSlot::Declared(index) => {
                    let labels = &batch.declared()[index as usize];
                    state.find(labels.stable_hash(), labels).and_then(|slot| state.slots.get(slot))
                }
            };
            if series.is_some_and(|series| limits::widens(series, histogram)) {
                positions.insert(wide.position);
            }
        }
        positions
    }

    /// Returns the ref of each series that it holds.
    pub fn refs_of(&self, series: &[LabelSet]) -> Vec<Option<model::SeriesRef>> {
        let mut refs = Vec::with_capacity(series.len());
        for slice in series.chunks(APPLY_SLICE_SAMPLES) {
            let state = self.state.read();
            let find = |labels: &LabelSet| state.slots.series_ref(state.find(labels.stable_hash(), labels)?);
            refs.extend(slice.iter().map(find));
        }
        refs
    }

    /// Returns the exemplar counts since this head was created.
    pub fn exemplar_stats(&self) -> ExemplarStats {
        self.state.read().exemplars.stats()
    }

    /// Freezes the content before a time: from now on samples before it are too old. Idempotent; never goes back.
    pub fn cut(&self, window_end_ms: TimestampMs) {
        self.state.write().cut(window_end_ms);
    }

    /// Drops samples before a time, which blocks now hold: [`Head::drop_published`] that keeps none of them.
    pub fn drop_before(&self, end_ms: TimestampMs) {
        self.drop_published(end_ms, end_ms);
    }

    /// Records that blocks now hold everything before `end_ms`; implies [`Head::cut`]. Drops samples older than
    /// `keep_from_ms`, and series that have no other samples. Samples between the two times can still be read
    /// here. A removed series' ref is never used again. Idempotent; never goes back.
    ///
    /// Linear in the number of series; more so while a snapshot is written, of which it copies the rest.
    pub fn drop_published(&self, end_ms: TimestampMs, keep_from_ms: TimestampMs) {
        self.finish_freezes();
        self.state.write().drop_published(end_ms, keep_from_ms);
    }

    /// Removes the series whose samples are all deleted and not from before the last cut. If it removes any, those without a
    /// sample go too, as in a drop. Deterministic, and as costly as [`Head::drop_published`].
    pub fn remove_deleted(&self) {
        self.finish_freezes();
        self.state.write().remove_deleted();
    }

    /// Returns the time before which samples are refused, `TimestampMs::MIN` at first.
    pub fn sealed_until_ms(&self) -> TimestampMs {
        self.state.read().sealed_until_ms
    }

    /// Returns the time before which samples have been dropped, `TimestampMs::MIN` at first.
    pub fn dropped_until_ms(&self) -> TimestampMs {
        self.state.read().dropped_until_ms
    }

    /// Returns the time before which blocks hold all samples, `TimestampMs::MIN` at first.
    pub fn published_until_ms(&self) -> TimestampMs {
        self.state.read().published_until_ms
    }

    /// Returns its memory use. Constant time.
    pub fn memory(&self) -> HeadMemory {
        let state = self.state.read();
        HeadMemory {
            series: state.slots.size_bytes() as u64,
            index: state.index.size_bytes() as u64,
            chunks: state.chunk_bytes as u64,
            spool: state.store.spool.memory_bytes() as u64,
            files: state.store.spool.mapped_bytes() as u64,
        }
    }

    /// Returns the memory use of its series, exemplars, metadata, recent deltas and senders, without the free slots of removed series. Constant time.
    pub fn held_bytes(&self) -> u64 {
        let state = self.state.read();
        let series = state.slots.series_bytes(state.index.all().len());
        let chunks = state.chunk_bytes + state.store.spool.memory_bytes() + state.tombstones.size_bytes();
        let extras = state.exemplars.size_bytes()
            + state.metadata.size_bytes()
            + state.recent_deltas.size_bytes()
            + state.senders.size_bytes();
        (series + chunks + extras + state.index.size_bytes()) as u64
    }

    /// Returns statistics of its content. Constant time.
    pub fn stats(&self) -> HeadStats {
        let state = self.state.read();
        let has_samples = state.samples > 0;
        let spool = &state.store.spool;
        let chunk_bytes = state.chunk_bytes + spool.memory_bytes() + state.tombstones.size_bytes();
        let bytes = chunk_bytes + state.slots.size_bytes() + state.index.size_bytes();
        HeadStats {
            series: state.index.all().len(),
            samples: state.samples,
            min_ms: (has_samples && state.oldest_ms < TimestampMs::MAX).then_some(state.oldest_ms),
            max_ms: has_samples.then_some(state.newest_ms),
            bytes: bytes as u64,
            labels: state.index.pairs_len() as u64,
            label_bytes: state.index.text_bytes() as u64,
            spooled_bytes: spool.mapped_bytes() as u64,
            spool_failures: spool.failures(),
            sealed_until_ms: state.sealed_until_ms,
            dropped_until_ms: state.dropped_until_ms,
        }
    }
}
