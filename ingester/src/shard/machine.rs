//! A shard's state machine: it applies committed log entries to the heads, and returns their outcomes.
//!
//! Every replica applies the same entries in the same order, and reads neither a clock nor a random number. So a follower that
//! becomes the leader has the same series under the same references, and writers go on where they were. A batch that is in the
//! log twice, because its writer repeated it after a change of leader, finds its samples in the head and adds none.
//!
//! A refused sample is part of an outcome. An [`ApplyError`] is different: it stops this replica, because skipping an entry that
//! the others apply would let their heads diverge.

mod snapshot;

use std::io::{self, Read, Write};
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use super::outcomes::{encode_misplaced, encode_outcomes};
use arc_swap::ArcSwap;
use batch::{AppendBatch, BatchError, BatchOutcome};
use bytes::Bytes;
use cluster::ShardLimits;
use consensus::{ApplyError, FrozenState, SnapshotFiles, StateMachine};
use head::{ChunkSchedule, Head, HeadConfig, HeadLimits};
use model::{BlockRange, ShardId, TimestampMs};
use selection::ExternalLabels;
use tokio::sync::watch;

use super::changes::ChangeLog;
use super::command::{BATCHES_MAX, ShardCommand};
use super::deletes::{ShardDeletes, TakenDelete};
use super::digests::HeadDigests;
use super::handover::HandedOver;
use super::late::LateHeads;
use super::positions::{PositionChange, SendPositions};

/// A window that was frozen and waits to become a block.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct SealedWindow {
    /// Time range of the window.
    pub(crate) range: BlockRange,
    /// The log index of its cut: with the shard it names the block.
    pub(crate) cut_index: u64,
    /// When the cut was proposed, by the leader's clock, ms.
    pub(crate) cut_at_ms: TimestampMs,
}

/// The state that apply shares with the rest of the replica.
pub(crate) struct SharedState {
    /// The head; replaced as a whole when a snapshot is installed.
    pub(crate) head: ArcSwap<Head>,
    /// The last entry whose apply has begun; 0 when that was before a restart.
    pub(crate) begun_index: AtomicU64,
    /// The memory of the head after the last entry, for readers that must not wait for its lock. Apply does not read it.
    pub(crate) head_bytes: AtomicU64,
    /// The size of its different labels, likewise.
    pub(crate) label_bytes: AtomicU64,
    /// The memory of the late heads, likewise.
    pub(crate) late_bytes: AtomicU64,
    /// The memory that the largest block of the heads would need to be built, likewise.
    pub(crate) build_bytes: AtomicU64,
    /// The least of `head_bytes` since the heads became full; `u64::MAX` while they are not.
    pub(crate) bytes_when_full: AtomicU64,
    /// The frozen window, if there is one.
    pub(crate) sealed: watch::Sender<Option<SealedWindow>>,
    pub(crate) late: watch::Sender<LateHeads>,
    /// How many windows and late heads were dropped: the log may be shortened after each.
    pub(crate) drops: watch::Sender<u64>,
    /// The limits of series that the head has.
    pub(crate) limits: ArcSwap<ShardLimits>,
    /// The handovers, for reads.
    pub(crate) handed_over: ArcSwap<HandedOver>,
    pub(crate) digests: HeadDigests,
    pub(crate) changes: ChangeLog,
    pub(crate) positions: watch::Sender<SendPositions>,
}

/// Applies a shard's log.
pub(crate) struct ShardMachine {
    config: HeadConfig,
    /// The directory of the head's sealed chunks; a snapshot links the files that it needs.
    chunks_dir: PathBuf,
    block_duration_ms: i64,
    shared: Arc<SharedState>,
    sealed: Option<SealedWindow>,
    deletes: ShardDeletes,
    handed_over: HandedOver,
}

impl ShardMachine {
    pub(crate) fn new(
        config: HeadConfig,
        block_duration_ms: i64,
        chunks_dir: PathBuf,
        external: ExternalLabels,
    ) -> (Self, Arc<SharedState>) {
        let shared = Arc::new(SharedState {
            head: ArcSwap::from_pointee(Head::in_directory(config, &chunks_dir)),
            begun_index: AtomicU64::new(0),
            head_bytes: AtomicU64::new(0),
            label_bytes: AtomicU64::new(0),
            late_bytes: AtomicU64::new(0),
            build_bytes: AtomicU64::new(0),
            bytes_when_full: AtomicU64::new(u64::MAX),
            sealed: watch::Sender::new(None),
            late: watch::Sender::default(),
            drops: watch::Sender::new(0),
            limits: ArcSwap::default(),
            handed_over: ArcSwap::default(),
            digests: HeadDigests::new(&chunks_dir),
            changes: ChangeLog::default(),
            positions: watch::Sender::default(),
        });
        let machine = Self {
            config,
            chunks_dir,
            block_duration_ms,
            shared: shared.clone(),
            sealed: None,
            deletes: ShardDeletes::new(external),
            handed_over: HandedOver::default(),
        };
        (machine, shared)
    }

    /// Applies the batches of one entry, and returns an outcome for each. `newest` is the newest shard that all their writers knew.
    fn apply_append(
        &self,
        stamp_ms: TimestampMs,
        batches: Result<Vec<AppendBatch>, BatchError>,
        newest: ShardId,
        schedule: ChunkSchedule,
    ) -> Result<Bytes, ApplyError> {
        // The leader decodes each batch before it proposes it, so only a newer release's can fail. All are read before the
        // first is applied: the entry is applied whole or not at all.
        let batches = batches.map_err(|error| {
            ApplyError(format!(
                "a batch that this release does not know ({error}): start the release that wrote it"
            ))
        })?;
        let head = self.shared.head.load();
        let has_receivers = !self.shared.positions.borrow().0.is_empty();
        if has_receivers {
            head.begin_journal();
        }
        let mut outcomes = Vec::with_capacity(batches.len());
        for batch in &batches {
            // The writer has missed a split. Nothing of its batch is stored, so it can divide all of it again.
            if let Some(new_shard) = self.handed_over.misplaced(batch, newest) {
                outcomes.push(encode_misplaced(new_shard));
                continue;
            }
            let mut outcome = head.apply_scheduled(stamp_ms, batch, schedule);
            self.hand_off(&head, &mut outcome);
            // Queriers check their cached results against these changes.
            self.shared.changes.appended(&head, stamp_ms, batch, &outcome);
            outcomes.push(outcome.encode());
        }
        if has_receivers {
            let stored = head.end_journal();
            let mut series = head.stats().series;
            if self.shared.limits.load().exempts_late {
                series += self.shared.late.borrow().heads().map(|late| late.stats().series).sum::<u64>();
            }
            self.shared.positions.send_modify(|positions| positions.add_samples(stamp_ms, &stored, series));
        }
        Ok(encode_outcomes(&outcomes))
    }

    /// Moves the late samples of the batch that was just applied into the late head.
    fn hand_off(&self, head: &Head, outcome: &mut BatchOutcome) {
        if !head.has_handoff() {
            return;
        }
        let filling = self.shared.late.borrow().filling.clone();
        let filling = filling.unwrap_or_else(|| {
            let new = Arc::new(Head::in_directory(HeadConfig::LATE, &self.chunks_dir));
            self.shared.late.send_modify(|late| late.filling = Some(Arc::clone(&new)));
            new
        });
        head.hand_off(&filling, outcome);
    }

    fn set_late_window(&self, window_ms: i64) {
        let head = self.shared.head.load();
        head.set_late_window(window_ms);
        let is_first = self.shared.late.borrow().window_ms.is_none();
        self.shared.late.send_modify(|late| late.window_ms = Some(window_ms));
        // Earlier entries depend on the configured window, which can change from now on: they must not be replayed.
        if is_first && head.stats().series > 0 {
            self.shared.drops.send_modify(|drops| *drops += 1);
        }
    }

    /// Does nothing before the late window, without which no snapshot could record the rules.
    fn enable_strict_rules(&self) {
        if self.shared.late.borrow().window_ms.is_some() {
            self.shared.head.load().enable_strict_rules();
        }
    }

    /// Does nothing before the strict rules, without which no snapshot could record the positions.
    fn change_position(&self, index: u64, receiver: String, change: PositionChange) -> Bytes {
        if self.shared.head.load().is_strict() {
            self.shared.positions.send_modify(|positions| positions.apply(index, receiver, change));
        }
        Bytes::new()
    }

    /// Returns the main head, then the late ones.
    fn heads(&self) -> Vec<Arc<Head>> {
        let late = self.shared.late.borrow();
        std::iter::once(self.shared.head.load_full()).chain(late.heads().cloned()).collect()
    }

    /// Freezes the samples before `end_ms`, so that any replica would build the same block of them. Repeating it changes nothing.
    fn seal_window(&mut self, index: u64, end_ms: TimestampMs, stamp_ms: TimestampMs) {
        let head = self.shared.head.load();
        // One window at a time: the next cut is proposed again when this one is published.
        if self.sealed.is_some() || end_ms <= head.sealed_until_ms() {
            return;
        }
        if let Some(first_ms) = head.stats().min_ms.filter(|first| *first < end_ms) {
            // A window that was cut before its end resumes at the cut.
            let start = BlockRange::window_of(first_ms, self.block_duration_ms).start;
            let start = start.max(head.sealed_until_ms());
            let range = BlockRange { start, end: end_ms };
            self.sealed = Some(SealedWindow { range, cut_index: index, cut_at_ms: stamp_ms });
        }
        head.cut(end_ms);
        self.shared.sealed.send_replace(self.sealed);
    }

    fn apply_delete(&mut self, index: u64, order: &[u8]) -> Bytes {
        let frozen_until_ms = self.sealed.map(|sealed| sealed.range.end);
        let position = TakenDelete { index, frozen_until_ms };
        let response = self.deletes.apply(&self.heads(), order, position);
        self.shared.changes.deleted(order);
        response
    }

    fn cut_late_head(&self, index: u64, stamp_ms: TimestampMs) {
        let until_ms = self.shared.head.load().sealed_until_ms();
        self.shared.late.send_modify(|late| late.cut(index, stamp_ms, until_ms));
    }

    fn limit(&self, limits: ShardLimits) {
        self.shared.head.load().set_limits(head_limits(&limits));
        self.shared.limits.store(Arc::new(limits));
    }

    fn publish_head_bytes(&self) {
        let shared = &self.shared;
        let bytes = shared.head.load().held_bytes();
        shared.head_bytes.store(bytes, Ordering::Relaxed);
        shared.label_bytes.store(shared.head.load().stats().label_bytes, Ordering::Relaxed);
        let late_bytes = shared.late.borrow().heads().map(|head| head.held_bytes()).sum();
        shared.late_bytes.store(late_bytes, Ordering::Relaxed);
        let build_bytes = self.heads().iter().map(|head| super::builds::estimate_bytes(&head.stats())).max();
        shared.build_bytes.store(build_bytes.unwrap_or(0), Ordering::Relaxed);
        if shared.limits.load().is_full {
            shared.bytes_when_full.fetch_min(bytes, Ordering::Relaxed);
        } else {
            shared.bytes_when_full.store(u64::MAX, Ordering::Relaxed);
        }
    }

    /// Drops a window whose block is published, except for its samples from `keep_from_ms` on.
    fn drop_window(&mut self, end_ms: TimestampMs, keep_from_ms: TimestampMs) {
        let head = self.shared.head.load();
        let dropped_before_ms = head.dropped_until_ms();
        head.drop_published(end_ms, keep_from_ms);
        self.sealed = self.sealed.filter(|sealed| sealed.range.end > end_ms);
        self.shared.sealed.send_replace(self.sealed);
        // A backfill unfreezes many windows a second, and a snapshot would free nothing.
        if head.dropped_until_ms() > dropped_before_ms {
            self.shared.drops.send_modify(|drops| *drops += 1);
        }
    }
}

/// Converts a shard's limits into those of its head.
fn head_limits(shard_limits: &ShardLimits) -> HeadLimits {
    let overrides = shard_limits.limits.overrides.iter();
    HeadLimits {
        label: shard_limits.limits.label.clone(),
        series_max: shard_limits.part(shard_limits.limits.series),
        overrides: overrides.map(|(value, limit)| (value.clone(), shard_limits.part(*limit))).collect(),
        total_max: shard_limits.part(shard_limits.limits.total),
        is_full: shard_limits.is_full,
        capacity: shard_limits.capacity,
        exempts_ended: shard_limits.exempts_ended,
        exempts_late: shard_limits.exempts_late,
    }
}

impl StateMachine for ShardMachine {
    fn apply(&mut self, index: u64, entry: &[u8]) -> Result<Bytes, ApplyError> {
        let command = ShardCommand::decode(entry).map_err(|error| ApplyError(error.to_string()))?;
        // A read may see a part of this entry from now on, and must report its index.
        self.shared.begun_index.store(index, Ordering::Release);
        let response = match command {
            ShardCommand::Append { stamp_ms, batches, newest } => {
                let batches = batches.iter().map(|bytes| AppendBatch::decode(bytes)).collect();
                self.apply_append(stamp_ms, batches, newest, ChunkSchedule::Even)?
            }
            ShardCommand::PackedAppend { stamp_ms, newest, packed, .. } => {
                let batches = batch::unpack_entry(&packed, BATCHES_MAX, &**self.shared.head.load());
                // Where chunks end shows in the ranges of deletes, so plain entries keep the even schedule with which stored logs were applied.
                self.apply_append(stamp_ms, batches, newest, ChunkSchedule::Staggered)?
            }
            ShardCommand::HandOver { from_ms, to } => {
                let response = self.handed_over.apply(&self.shared.head.load(), to, from_ms);
                self.shared.handed_over.store(Arc::new(self.handed_over.clone()));
                response
            }
            ShardCommand::Cut { end_ms, stamp_ms } => {
                self.seal_window(index, end_ms, stamp_ms);
                Bytes::new()
            }
            ShardCommand::Drop { end_ms, keep_from_ms } => {
                self.drop_window(end_ms, keep_from_ms);
                Bytes::new()
            }
            ShardCommand::LateWindow { window_ms } => {
                self.set_late_window(window_ms);
                Bytes::new()
            }
            ShardCommand::StrictRules => {
                self.enable_strict_rules();
                Bytes::new()
            }
            ShardCommand::LateCut { stamp_ms } => {
                self.cut_late_head(index, stamp_ms);
                Bytes::new()
            }
            ShardCommand::LateDrop { cut_at_ms, version } => {
                self.shared.late.send_modify(|late| late.drop_frozen(cut_at_ms, version));
                self.shared.drops.send_modify(|drops| *drops += 1);
                Bytes::new()
            }
            ShardCommand::Delete { order, .. } => self.apply_delete(index, &order),
            ShardCommand::RemoveDeleted { .. } => {
                self.shared.head.load().remove_deleted();
                Bytes::new()
            }
            ShardCommand::RemoveMetadata { fingerprints, .. } => {
                self.shared.head.load().remove_metadata(&fingerprints);
                Bytes::new()
            }
            ShardCommand::Limit { limits, .. } => {
                self.limit(limits);
                Bytes::new()
            }
            ShardCommand::Position { receiver, change } => self.change_position(index, receiver, change),
            ShardCommand::Digest { .. } => {
                self.shared.digests.take(index, &self.heads());
                Bytes::new()
            }
        };
        self.shared.changes.applied(index, entry);
        self.publish_head_bytes();
        Ok(response)
    }

    fn uncompressed_bytes(&self, command: &[u8]) -> usize {
        ShardCommand::uncompressed_bytes(command)
    }

    fn freeze(&mut self, out: Box<dyn Write + Send>) -> io::Result<Box<dyn FrozenState>> {
        self.begin_snapshot(out)
    }

    fn restore(&mut self, input: &mut dyn Read, files: &dyn SnapshotFiles) -> io::Result<()> {
        self.read_snapshot(input, files)?;
        self.publish_head_bytes();
        Ok(())
    }
}

#[cfg(test)]
pub(super) mod tests;
