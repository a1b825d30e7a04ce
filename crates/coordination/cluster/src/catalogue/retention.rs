//! Retention in the catalogue: retiring blocks, and reviving or discarding them.
//!
//! Invariant: objects are deleted only after their block is discarded, and a discarded block is never revived.

use super::*;

impl Catalogue {
    /// Tombstones active and retired blocks for good, and marks orphans; see `tombstone`.
    pub(crate) fn discard(&mut self, ids: &[BlockId], at_ms: TimestampMs, reason: &str, version: u64) {
        self.pass_only_copy(ids);
        self.remove(ids, at_ms, reason, version);
    }

    /// Like `discard`, but leaves the notes of only copies alone.
    fn remove(&mut self, ids: &[BlockId], at_ms: TimestampMs, reason: &str, version: u64) {
        for id in ids {
            let Some(entry) = self.blocks.get_mut(id) else { continue };
            let entry = Arc::make_mut(entry);
            entry.is_retired = false;
            entry.kept_for = None;
            if entry.meta.resolution_ms == 0 {
                let until_ms = self.retired_until_ms.entry(entry.meta.shard).or_insert(TimestampMs::MIN);
                *until_ms = entry.meta.range.end.max(*until_ms);
            }
        }
        self.tombstone(ids, at_ms, reason, version);
    }

    /// Tombstones active blocks so that they can be revived; ignores others.
    pub(crate) fn retire(&mut self, ids: &[BlockId], at_ms: TimestampMs, reason: &str, version: u64) {
        self.pass_only_copy(ids);
        self.retire_rewritten(ids, at_ms, reason, version);
    }

    /// Like `retire`, for blocks whose remaining samples are in other blocks of the same resolution.
    pub(super) fn retire_rewritten(
        &mut self,
        ids: &[BlockId],
        at_ms: TimestampMs,
        reason: &str,
        version: u64,
    ) {
        let active =
            || ids.iter().filter_map(|id| self.get(*id)).filter(|entry| entry.state == BlockState::Active);
        // Intervals that are made while such a block is away lack its samples.
        let unreduced: Vec<BlockId> =
            active().filter(|entry| !self.unreduced(entry).is_empty()).map(|entry| entry.meta.id).collect();
        let ids: Vec<BlockId> = active().map(|entry| entry.meta.id).collect();
        self.set_late(&unreduced, true);
        self.remove(&ids, at_ms, reason, version);
        for id in &ids {
            Arc::make_mut(self.blocks.get_mut(id).expect("it was just found")).is_retired = true;
        }
    }

    /// Makes retired blocks active again; ignores others. Deletes that came meanwhile are noted at them already.
    pub(crate) fn revive(&mut self, ids: &[BlockId]) {
        let retired = ids.iter().filter_map(|id| self.get(*id)).filter(|entry| entry.is_retired);
        let mut metas: Vec<BlockMeta> = retired.map(|entry| entry.meta.clone()).collect();
        // Coarsest first, so that blocks that come back together do not make one another late.
        metas.sort_by_key(|meta| (-meta.resolution_ms, meta.id));
        for meta in metas {
            // These may have been imported while the block was away.
            let finer =
                self.meeting(meta.range, &meta).filter(|other| other.resolution_ms < meta.resolution_ms);
            let finer: Vec<BlockId> = finer.map(|other| other.id).collect();
            self.set_late(&finer, true);
            let has_coarser = self.has_coarser(&meta);
            let entry = Arc::make_mut(self.blocks.get_mut(&meta.id).expect("it was just found"));
            entry.state = BlockState::Active;
            entry.is_retired = false;
            entry.is_late &= has_coarser;
        }
    }
}
