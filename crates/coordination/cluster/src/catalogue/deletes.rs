//! Deletes in the catalogue: which blocks each concerns, and when it is finished.
//!
//! Invariant: every block in the catalogue, even a tombstoned one, has a note for each request that deletes any of its
//! samples. So readers at any version since the request omit them.

use model::TimestampMs;

use super::*;
use crate::delete::{
    DELETE_NOTES_MAX, DELETES_MAX, DELETES_REMEMBERED_MAX, DeleteAssessment, DeleteId, DeleteOrder,
    DeleteRequest, JobDelete, ShardDelete,
};
use crate::state::StateError;

impl Catalogue {
    /// Returns the requests that concern, or will concern, some block, oldest first.
    pub fn deletes(&self) -> impl Iterator<Item = &DeleteRequest> {
        let mut requests: Vec<&DeleteRequest> = self.deletes.values().collect();
        requests.sort_by_key(|request| (request.at_ms, request.order.id));
        requests.into_iter()
    }

    /// Returns an unfinished request.
    pub fn delete(&self, id: DeleteId) -> Option<&DeleteRequest> {
        self.deletes.get(&id)
    }

    /// Returns the deletes that readers of a block must apply, ordered by id.
    pub fn deletes_of(&self, block: BlockId) -> impl Iterator<Item = &DeleteOrder> {
        let ids = self.blocks.get(&block).into_iter().flat_map(|entry| entry.deletes.keys());
        ids.filter_map(|id| self.deletes.get(id)).map(|request| &request.order)
    }

    /// Returns whether a request was accepted, even if it has finished.
    pub fn knows_delete(&self, id: DeleteId) -> bool {
        self.deletes.contains_key(&id) || self.finished_deletes.contains(&id) || self.is_cancelled(id)
    }

    /// Returns the index in a shard's log from which on its head masks all deleted samples; 0 if nothing was deleted.
    pub fn deleted_until_index(&self, shard: ShardId) -> u64 {
        self.deleted_until_index.get(&shard).copied().unwrap_or(0)
    }

    /// Drops the positions of deletes in the shards' logs, before a cluster with new logs is restored from this catalogue.
    pub fn forget_log_indexes(&mut self) {
        self.deleted_until_index.clear();
        self.deletes.values_mut().for_each(|request| request.awaits.clear());
        self.prune_deletes();
    }

    /// Accepts a request; repeating it changes nothing.
    ///
    /// # Errors
    /// [`StateError::Conflict`] if the order is malformed or lacks a shard; [`StateError::Limit`].
    pub(crate) fn request_delete(
        &mut self,
        order: DeleteOrder,
        shards: &[ShardDelete],
        at_ms: TimestampMs,
    ) -> Result<(), StateError> {
        let opened = self.deletes.get(&order.id).filter(|request| request.is_open).cloned();
        if opened.is_none() {
            if self.knows_delete(order.id) {
                return Ok(());
            }
            self.admit_delete(&order)?;
        }
        let cut_before = |meta: &BlockMeta| {
            let of_shard = shards.iter().find(|taken| taken.shard == meta.shard);
            of_shard.is_none_or(|taken| taken.follows(meta))
        };
        let concerned =
            |entry: &&Arc<BlockEntry>| entry.meta.range.overlaps(&order.range()) && cut_before(&entry.meta);
        let concerned: Vec<BlockId> = self.blocks.values().filter(concerned).map(|e| e.meta.id).collect();
        let notes: usize = self.blocks.values().map(|entry| entry.deletes.len()).sum();
        if notes + concerned.len() > DELETE_NOTES_MAX {
            let text = format!(
                "blocks have {notes} pending deletes in total, at most {DELETE_NOTES_MAX} are allowed: try again later"
            );
            return Err(StateError::Limit(text));
        }
        let unpublished = |taken: &&ShardDelete| {
            taken.frozen_until_ms.is_some_and(|end_ms| self.published_until_ms(taken.shard) < end_ms)
        };
        let awaited = shards.iter().filter(unpublished);
        let awaits = awaited.filter_map(|taken| Some((taken.shard, (taken.index, taken.frozen_until_ms?))));
        let id = order.id;
        let awaits = awaits.collect();
        let request = opened.unwrap_or_else(|| DeleteRequest::new(order, at_ms));
        let request = DeleteRequest { awaits, is_open: false, ..request };
        self.deletes.insert(id, request);
        for taken in shards {
            let index = self.deleted_until_index.entry(taken.shard).or_default();
            *index = taken.index.max(*index);
        }
        for block in concerned {
            let entry = self.blocks.get_mut(&block).expect("it was just found");
            Arc::make_mut(entry).deletes.insert(id, None);
        }
        self.outdate_cut_intervals(id);
        self.prune_deletes();
        Ok(())
    }

    /// Checks that a new request is well-formed, and that there is room for it.
    pub(super) fn admit_delete(&self, order: &DeleteOrder) -> Result<(), StateError> {
        order.check().map_err(|error| StateError::Conflict(error.to_string()))?;
        if self.deletes.len() >= DELETES_MAX {
            let text =
                format!("the limit of {DELETES_MAX} pending deletes is reached: try again after compaction");
            return Err(StateError::Limit(text));
        }
        Ok(())
    }

    /// Makes all requests final and marks them, so that blocks are rewritten for them.
    pub(crate) fn clean_deletes(&mut self, at_ms: TimestampMs, version: u64) {
        let undoable: Vec<DeleteId> =
            self.deletes.keys().copied().filter(|id| self.is_undoable(*id)).collect();
        self.deletes.values_mut().for_each(|request| request.clean = true);
        for id in &undoable {
            self.finalize_delete(*id, at_ms, version);
        }
        if !undoable.is_empty() {
            self.prune_deletes();
        }
    }

    /// Records how many samples each delete concerns. Ignores deletes that have finished. Removes notes of final deletes
    /// without a sample; those of others still tell that the block was cut before the delete.
    pub(crate) fn assess_deletes(&mut self, found: &[DeleteAssessment]) {
        for DeleteAssessment { block, delete, samples } in found {
            let is_final = !self.is_undoable(*delete);
            let Some(entry) = self.blocks.get_mut(block).filter(|e| e.deletes.contains_key(delete)) else {
                continue;
            };
            let notes = &mut Arc::make_mut(entry).deletes;
            match samples {
                0 if is_final => notes.remove(delete),
                samples => notes.insert(*delete, Some(*samples)),
            };
        }
        self.prune_deletes();
    }

    /// Adds the notes for a block that a shard just published, and stops waiting for its window.
    pub(crate) fn note_published(&mut self, id: BlockId) {
        let Some(entry) = self.blocks.get_mut(&id).filter(|_| !self.deletes.is_empty()) else { return };
        let meta = entry.meta.clone();
        let concerning = self.deletes.iter().filter(|(_, request)| request.concerns_published(&meta));
        let notes: Vec<DeleteId> = concerning.map(|(id, _)| *id).collect();
        if !notes.is_empty() {
            Arc::make_mut(entry).deletes.extend(notes.into_iter().map(|id| (id, None)));
        }
        for request in self.deletes.values_mut() {
            request.awaits.retain(|shard, (_, end_ms)| *shard != meta.shard || meta.range.end < *end_ms);
        }
        self.prune_deletes();
    }

    /// Returns the deletes that a job must apply to each of its current inputs: the final ones.
    pub(crate) fn deletes_of_inputs(&self, order: &JobOrder) -> BTreeMap<BlockId, BTreeSet<DeleteId>> {
        let noted = |id: &BlockId| {
            let noted = self.blocks.get(id)?.deletes.keys().copied();
            let deletes: BTreeSet<DeleteId> = noted.filter(|id| !self.is_undoable(*id)).collect();
            (!deletes.is_empty()).then_some((*id, deletes))
        };
        order.inputs.iter().filter_map(noted).collect()
    }

    /// Returns the same deletes in the form that the worker needs.
    pub(crate) fn job_deletes(&self, job: &CompactionJob) -> Vec<JobDelete> {
        let mut inputs: BTreeMap<DeleteId, Vec<BlockId>> = BTreeMap::new();
        for (input, deletes) in &job.deletes {
            deletes.iter().for_each(|delete| inputs.entry(*delete).or_default().push(*input));
        }
        let order = |id: &DeleteId| self.deletes.get(id).map(|request| request.order.clone());
        let delete = |(id, inputs)| Some(JobDelete { order: order(&id)?, inputs });
        inputs.into_iter().filter_map(delete).collect()
    }

    /// Returns the deletes that the job did not apply, since they came later or were not final: they concern its outputs.
    ///
    /// # Errors
    /// An explanation if one concerns only some of the inputs: their samples can no longer be distinguished.
    pub(crate) fn deletes_since(&self, job: &CompactionJob) -> Result<BTreeSet<DeleteId>, String> {
        let inputs: Vec<&Arc<BlockEntry>> =
            job.order.inputs.iter().filter_map(|id| self.blocks.get(id)).collect();
        let is_new = |input: &BlockEntry, delete: &DeleteId| {
            let folded = job.deletes.get(&input.meta.id).is_some_and(|folded| folded.contains(delete));
            input.deletes.contains_key(delete) && !folded
        };
        let all = inputs.iter().flat_map(|input| input.deletes.keys().map(move |delete| (input, delete)));
        let new: BTreeSet<DeleteId> =
            all.filter(|(input, delete)| is_new(input, delete)).map(|(_, delete)| *delete).collect();
        let mut passed = BTreeSet::new();
        for delete in &new {
            let range = self.deletes.get(delete).map_or(TimeRange::ALL, |request| request.order.range());
            let spared = inputs.iter().find(|i| i.meta.range.overlaps(&range) && !is_new(i, delete));
            let Some(spared) = spared else {
                passed.insert(*delete);
                continue;
            };
            if inputs.iter().filter_map(|input| input.deletes.get(delete)).any(|samples| *samples != Some(0))
            {
                return Err(format!(
                    "delete {delete} was requested meanwhile and does not concern block {}",
                    spared.meta.id
                ));
            }
        }
        Ok(passed)
    }

    /// Removes final requests that have no notes left and wait for no window.
    pub(crate) fn prune_deletes(&mut self) {
        if self.deletes.is_empty() {
            return;
        }
        let noted: BTreeSet<DeleteId> =
            self.blocks.values().flat_map(|entry| entry.deletes.keys().copied()).collect();
        let done = |id: &DeleteId, request: &mut DeleteRequest| {
            !request.is_undoable && !request.is_open && request.awaits.is_empty() && !noted.contains(id)
        };
        let gone = self.deletes.extract_if(.., |id, request| done(id, request));
        self.finished_deletes.extend(gone.map(|(id, _)| id));
        let surplus = self.finished_deletes.len().saturating_sub(DELETES_REMEMBERED_MAX);
        self.finished_deletes.drain(..surplus);
    }
}
