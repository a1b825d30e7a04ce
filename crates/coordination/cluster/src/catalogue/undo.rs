//! Deletes that can be cancelled.
//!
//! Invariant: until a delete is final, every sample that it masks is in a block whose objects are kept. In blocks it is only a
//! note, which jobs pass on to their outputs. What it masks in a head is copied to a block that no query reads. So a cancel
//! removes the notes and activates the copies; heads are not involved.

use super::*;
use crate::delete::{DELETES_REMEMBERED_MAX, DeleteOrder};
use crate::job::{DownsamplingOrder, ORPHANS_MAX};
use crate::state::StateError;

impl Catalogue {
    /// Returns whether a delete can still be cancelled.
    pub fn is_undoable(&self, id: DeleteId) -> bool {
        self.deletes.get(&id).is_some_and(|request| request.is_undoable)
    }

    /// Returns whether a delete is among the last ones that were cancelled.
    pub fn is_cancelled(&self, id: DeleteId) -> bool {
        self.cancelled_deletes.contains(&id)
    }

    /// Returns how often deleted samples were brought back. It only grows.
    pub fn restorations(&self) -> u64 {
        self.restorations
    }

    /// Returns whether a job must wait until a delete is final or cancelled, since a note on its outputs would not mask the same
    /// samples: some inputs were cut after the delete, or it begins or ends within an interval.
    pub fn awaits_delete(&self, order: &JobOrder) -> bool {
        let inputs = || order.inputs.iter().filter_map(|id| self.blocks.get(id));
        let noted = inputs().flat_map(|input| &input.deletes).filter(|(_, samples)| **samples != Some(0));
        let requests = noted.filter_map(|(id, _)| self.deletes.get(id));
        requests.filter(|request| request.is_undoable).any(|DeleteRequest { order: delete, .. }| {
            let is_spared = |input: &Arc<BlockEntry>| {
                input.meta.range.overlaps(&delete.range()) && !input.deletes.contains_key(&delete.id)
            };
            let cuts_interval = |DownsamplingOrder { resolution_ms, window }| {
                let borders = [delete.start_ms, delete.end_ms.saturating_add(1)];
                borders.iter().any(|ms| window.contains(*ms) && ms.phase_ms(resolution_ms) != 0)
            };
            inputs().any(is_spared) || order.downsample.is_some_and(cuts_interval)
        })
    }

    /// Records a delete before the shards apply it.
    pub(crate) fn open_delete(&mut self, order: DeleteOrder, at_ms: TimestampMs) -> Result<(), StateError> {
        if self.knows_delete(order.id) {
            return Ok(());
        }
        self.admit_delete(&order)?;
        let request = DeleteRequest { is_undoable: true, is_open: true, ..DeleteRequest::new(order, at_ms) };
        self.deletes.insert(request.order.id, request);
        Ok(())
    }

    pub(crate) fn reserve_copy(&mut self, block: BlockId, at_ms: TimestampMs) -> Result<(), StateError> {
        if self.orphans.len() >= ORPHANS_MAX {
            return Err(StateError::Limit(format!("{ORPHANS_MAX} orphaned blocks are awaiting deletion")));
        }
        if !self.blocks.contains_key(&block) {
            self.orphans.insert(block, Some(at_ms));
        }
        Ok(())
    }

    /// Adds a copy. If its delete is final already, the copy stays an orphan; if it was cancelled, the copy is active at once.
    pub(crate) fn keep_copy(
        &mut self,
        delete: DeleteId,
        meta: BlockMeta,
        at_ms: TimestampMs,
        version: u64,
    ) -> Result<(), StateError> {
        let id = meta.id;
        if self.blocks.contains_key(&id) || !(self.is_undoable(delete) || self.is_cancelled(delete)) {
            return Ok(());
        }
        if self.orphans.remove(&id).is_none() {
            return Err(StateError::Conflict(format!("block {id} was not reserved, or took too long")));
        }
        let reason = format!("copy of samples that delete {delete} removed");
        let state = BlockState::Tombstoned { at_ms, reason, version };
        let entry =
            BlockEntry { state, kept_for: Some(KeepReason::Delete(delete)), ..BlockEntry::active(meta) };
        self.blocks.insert(id, Arc::new(entry));
        if self.is_cancelled(delete) {
            self.activate_copies(delete, at_ms, version);
        }
        Ok(())
    }

    pub(crate) fn cancel_delete(
        &mut self,
        id: DeleteId,
        at_ms: TimestampMs,
        version: u64,
    ) -> Result<(), StateError> {
        if self.is_cancelled(id) {
            return Ok(());
        }
        if !self.is_undoable(id) {
            return Err(StateError::Conflict(match self.knows_delete(id) {
                true => format!("delete {id} is final: only a backup has its samples"),
                false => format!("there is no delete {id}"),
            }));
        }
        let request = self.deletes.remove(&id).expect("it can be cancelled");
        self.invert_replacement(request, at_ms);
        for entry in self.blocks.matching_mut(|entry| entry.deletes.contains_key(&id)) {
            Arc::make_mut(entry).deletes.remove(&id);
        }
        self.cancel_past_delete(id);
        self.cancelled_deletes.push(id);
        let surplus = self.cancelled_deletes.len().saturating_sub(DELETES_REMEMBERED_MAX);
        self.cancelled_deletes.drain(..surplus);
        self.activate_copies(id, at_ms, version);
        Ok(())
    }

    /// Activates the copies of a delete like imported blocks. Later deletes are noted at them already.
    fn activate_copies(&mut self, delete: DeleteId, at_ms: TimestampMs, version: u64) {
        self.restorations += 1;
        let copies = self.blocks.values().filter(|entry| entry.kept_for == Some(KeepReason::Delete(delete)));
        for meta in copies.map(|entry| entry.meta.clone()).collect::<Vec<_>>() {
            let is_late = self.outdate_intervals(&meta, at_ms, version, ClusterLevel::UNDO);
            let entry = Arc::make_mut(self.blocks.get_mut(&meta.id).expect("it was just found"));
            entry.state = BlockState::Active;
            entry.kept_for = None;
            entry.is_late = is_late;
        }
    }

    /// Makes deletes final whose undo window has passed, and stops waiting for those that never reached all shards.
    pub(crate) fn expire_deletes(&mut self, ids: &[DeleteId], at_ms: TimestampMs, version: u64) {
        for id in ids {
            self.finalize_delete(*id, at_ms, version);
            self.deletes.entry(*id).and_modify(|request| request.is_open = false);
        }
        self.prune_deletes();
    }

    /// Makes a delete final, and gives up its copies. A block of which nothing remains is dropped without being read, since it
    /// may be lost.
    pub(super) fn finalize_delete(&mut self, id: DeleteId, at_ms: TimestampMs, version: u64) {
        let Some(request) = self.deletes.get_mut(&id).filter(|request| request.is_undoable) else { return };
        request.is_undoable = false;
        let emptied_range = request.order.selects_all_series().then(|| request.order.range());
        let mut emptied = Vec::new();
        let is_concerned = |entry: &BlockEntry| {
            entry.kept_for == Some(KeepReason::Delete(id)) || entry.deletes.contains_key(&id)
        };
        for entry in self.blocks.matching_mut(is_concerned) {
            if entry.kept_for == Some(KeepReason::Delete(id)) {
                Arc::make_mut(entry).kept_for = None;
            }
            if entry.deletes.get(&id) == Some(&Some(0)) {
                Arc::make_mut(entry).deletes.remove(&id);
            }
            let held = entry.meta.range.closed();
            if entry.deletes.contains_key(&id)
                && emptied_range.is_some_and(|all| all.intersect(&held) == held)
            {
                emptied.push(entry.meta.id);
            }
        }
        self.tombstone(&emptied, at_ms, &format!("emptied by delete {id}"), version);
        self.outdate_cut_intervals(id);
    }
}
