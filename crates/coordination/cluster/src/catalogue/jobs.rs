//! Jobs and orphans in the catalogue: claiming, committing, aborting.

use model::TimestampMs;

use super::*;
use crate::job::{DownsamplingOrder, JOBS_MAX, ORPHANS_MAX};
use crate::lease::Lease;
use crate::state::StateError;

impl Catalogue {
    /// Returns the jobs in progress.
    pub fn jobs(&self) -> impl Iterator<Item = (JobId, &CompactionJob)> {
        self.jobs.iter().map(|(id, job)| (*id, job))
    }

    /// Returns a job in progress.
    pub fn job(&self, id: JobId) -> Option<&CompactionJob> {
        self.jobs.get(&id)
    }

    /// Returns the reserved names without a block, whose objects may exist, and when that was noticed (ms).
    pub fn orphans(&self) -> impl Iterator<Item = (BlockId, Option<TimestampMs>)> {
        self.orphans.iter().map(|(id, noticed)| (*id, *noticed))
    }

    /// Returns the member's own claim of this job; `None` if the job is free.
    ///
    /// # Errors
    /// [`StateError::Conflict`] if another member has claimed it or an input is unavailable; [`StateError::Limit`].
    pub(crate) fn claim_of(
        &self,
        id: JobId,
        order: &JobOrder,
        node: NodeId,
    ) -> Result<Option<&CompactionJob>, StateError> {
        if let Some(job) = self.jobs.get(&id) {
            let own = job.lease.holder == node && job.order == *order;
            let taken =
                || StateError::Conflict(format!("job {id} already claimed by node {}", job.lease.holder));
            return if own { Ok(Some(job)) } else { Err(taken()) };
        }
        order.check().map_err(StateError::Conflict)?;
        let inputs = self.inputs(order)?;
        self.check_inputs(order, &inputs).map_err(StateError::Conflict)?;
        self.check_whole(order, &inputs).map_err(StateError::Conflict)?;
        self.check_expiry(order).map_err(StateError::Conflict)?;
        let quarantined = |id: &&BlockId| self.get(**id).is_some_and(|entry| entry.quarantined.is_some());
        if let Some(id) = order.inputs.iter().find(quarantined) {
            return Err(StateError::Conflict(format!("block {id} is quarantined")));
        }
        let busy =
            |job: &CompactionJob| order.inputs.iter().find(|id| job.order.inputs.contains(id)).copied();
        if let Some((other, input)) = self.jobs.iter().find_map(|(id, job)| Some((id, busy(job)?))) {
            return Err(StateError::Conflict(format!("block {input} is in job {other}")));
        }
        if self.jobs.len() >= JOBS_MAX {
            return Err(StateError::Limit(format!("the limit of {JOBS_MAX} open jobs is reached")));
        }
        if self.orphans.len() + order.outputs as usize > ORPHANS_MAX {
            return Err(StateError::Limit(format!("{ORPHANS_MAX} orphaned blocks are awaiting deletion")));
        }
        Ok(None)
    }

    /// Claims a job that passed [`Catalogue::claim_of`].
    pub(crate) fn open_job(&mut self, id: JobId, order: JobOrder, lease: Lease) {
        let inputs = self.inputs(&order).expect("checked with the claim");
        let newest = inputs.iter().map(|input| input.range).max_by_key(|range| range.end);
        let range = newest.expect("an order without inputs is refused");
        let outputs = (0..order.outputs).map(|output| id.mint(range, lease.epoch, output)).collect();
        let deletes = self.deletes_of_inputs(&order);
        self.jobs.insert(id, CompactionJob { order, outputs, lease, deletes });
    }

    /// Replaces a job's inputs with its outputs, or adds the outputs of a downsampling in place of older intervals. Repeating it
    /// changes nothing. `version` is the state's version from this command on.
    ///
    /// # Errors
    /// [`StateError::Fenced`] if the claim with this epoch has ended; [`StateError::Conflict`] if an input is no longer
    /// active or the outputs cannot be those of this job.
    pub(crate) fn commit_job(
        &mut self,
        id: JobId,
        epoch: Epoch,
        outputs: Vec<BlockMeta>,
        at_ms: TimestampMs,
        version: u64,
        level: ClusterLevel,
    ) -> Result<(), StateError> {
        let is_known = |output: &BlockMeta| self.get(output.id).is_some_and(|entry| entry.meta == *output);
        if !self.jobs.contains_key(&id) && !outputs.is_empty() && outputs.iter().all(is_known) {
            return Ok(());
        }
        let job = self.held(id, epoch)?;
        self.check_outputs(job, &outputs).map_err(StateError::Conflict)?;
        let since = self.deletes_since(job).map_err(StateError::Conflict)?;
        let job = self.jobs.remove(&id).expect("it is held");
        // First, so that finer blocks which only these intervals covered become late.
        self.tombstone(&self.replaced_by(&job.order), at_ms, &format!("replaced by job {id}"), version);
        let only_copy = self.merged_only_copy(&job.order.inputs).filter(|_| job.order.downsample.is_none());
        let is_late = level >= ClusterLevel::LATE_BLOCKS && self.pass_late(&job.order, &outputs);
        if let Some(expiry) = job.order.expiry {
            self.keep_expired(job.order.inputs[0], expiry.keep_ms, at_ms, version);
        } else if job.order.downsample.is_none() {
            self.tombstone(&job.order.inputs, at_ms, &format!("merged by job {id}"), version);
        } else if outputs.is_empty() {
            self.note_without_samples(&job.order);
        }
        let unused = job.outputs.into_iter().filter(|id| outputs.iter().all(|output| output.id != *id));
        self.orphans.extend(unused.map(|id| (id, None)));
        for meta in outputs {
            let range_of = |id: &DeleteId| self.deletes.get(id).map(|request| request.order.range());
            let concerning =
                since.iter().filter(|id| range_of(id).is_some_and(|range| meta.range.overlaps(&range)));
            let deletes = concerning.map(|id| (*id, None)).collect();
            let entry = BlockEntry { deletes, is_late, only_copy, ..BlockEntry::active(meta) };
            self.blocks.insert(entry.meta.id, Arc::new(entry));
        }
        if job.order.downsample.is_some() {
            since.iter().for_each(|delete| self.outdate_cut_intervals(*delete));
        }
        self.prune_deletes();
        Ok(())
    }

    /// Ends a job without a result, and quarantines unreadable blocks. Repeating it is refused and changes nothing.
    ///
    /// # Errors
    /// [`StateError::Fenced`] if the claim with this epoch has ended.
    pub(crate) fn abort_job(
        &mut self,
        id: JobId,
        epoch: Epoch,
        bad: Vec<BadBlock>,
    ) -> Result<(), StateError> {
        self.held(id, epoch)?;
        let job = self.jobs.remove(&id).expect("it is held");
        for BadBlock { id, reason } in bad {
            if let Some(entry) = self.blocks.get_mut(&id).filter(|_| job.order.inputs.contains(&id)) {
                Arc::make_mut(entry).quarantined = Some(reason);
            }
        }
        self.orphans.extend(job.outputs.into_iter().map(|id| (id, None)));
        Ok(())
    }

    /// Aborts all jobs of a member.
    pub(crate) fn abort_jobs_of(&mut self, node: NodeId) {
        let ended = self.jobs.extract_if(.., |_, job| job.lease.holder == node);
        self.orphans.extend(ended.flat_map(|(_, job)| job.outputs).map(|id| (id, None)));
    }

    fn held(&self, id: JobId, epoch: Epoch) -> Result<&CompactionJob, StateError> {
        let job = self.jobs.get(&id).filter(|job| job.lease.epoch == epoch);
        job.ok_or_else(|| StateError::Fenced(format!("job {id} is no longer held with epoch {epoch}")))
    }

    /// Returns the inputs of an order, all of which are active.
    fn inputs(&self, order: &JobOrder) -> Result<Vec<&BlockMeta>, StateError> {
        let active = |id: &BlockId| {
            let entry = self.blocks.get(id).filter(|entry| entry.state == BlockState::Active);
            let entry = entry.ok_or_else(|| StateError::Conflict(format!("block {id} is not active")))?;
            Ok(&entry.meta)
        };
        order.inputs.iter().map(active).collect()
    }

    /// Returns why an order does not fit its inputs, if so: all must have one shard and resolution, and no interval may be
    /// made twice, or looked for again where there were no samples, except for a late block.
    fn check_inputs(&self, order: &JobOrder, inputs: &[&BlockMeta]) -> Result<(), String> {
        let first = inputs[0];
        if let Some(other) = inputs.iter().find(|input| input.shard != first.shard) {
            return Err(format!("block {} is of shard {}, others are not", other.id, other.shard));
        }
        if let Some(other) = inputs.iter().find(|input| input.resolution_ms != first.resolution_ms) {
            let a = other.resolution_ms;
            let b = first.resolution_ms;
            return Err(format!("block {} has a resolution of {a} ms, others {b} ms", other.id));
        }
        let Some(DownsamplingOrder { resolution_ms, window }) = order.downsample else { return Ok(()) };
        let is_bare =
            |id: &BlockId| self.get(*id).is_some_and(|entry| entry.without_samples.contains(&window));
        let has_late = order.inputs.iter().any(|id| self.is_late(*id));
        if !has_late && order.inputs.iter().all(is_bare) {
            return Err("the window is known to have no samples".to_owned());
        }
        let of = first.resolution_ms;
        if resolution_ms <= of || of > 0 && resolution_ms % of != 0 {
            return Err(format!("cannot downsample from a resolution of {of} ms to {resolution_ms} ms"));
        }
        let is_there = |meta: &&BlockMeta| {
            meta.shard == first.shard
                && meta.resolution_ms == resolution_ms
                && meta.range.overlaps(&window.closed())
                && inputs.iter().any(|input| input.sort_range.overlaps(&meta.sort_range))
        };
        match self.active().find(is_there).filter(|_| !has_late) {
            Some(there) => Err(format!("block {} already has downsampled data for this window", there.id)),
            None => Ok(()),
        }
    }

    /// Returns why blocks cannot be the outputs of a job, if so.
    fn check_outputs(&self, job: &CompactionJob, outputs: &[BlockMeta]) -> Result<(), String> {
        let inputs = self.inputs(&job.order).map_err(|error| error.to_string())?;
        // Blocks may have been imported since the claim.
        self.check_whole(&job.order, &inputs)?;
        self.check_expiry(&job.order)?;
        if !job.minted(outputs.iter().map(|output| output.id)) {
            return Err("an output has a name that the claim did not reserve".to_owned());
        }
        let start = inputs.iter().map(|input| input.range.start).min();
        let end = inputs.iter().map(|input| input.range.end).max();
        let (start, end, resolution_ms) = match job.order.downsample {
            Some(DownsamplingOrder { window, resolution_ms }) => {
                (Some(window.start), Some(window.end), resolution_ms)
            }
            None => (start, end, inputs[0].resolution_ms),
        };
        let sort_ranges = inputs.iter().map(|input| input.sort_range.clone());
        let series = sort_ranges.reduce(|all, range| all.hull(&range)).unwrap_or_default();
        for output in outputs {
            let within = start <= Some(output.range.start)
                && Some(output.range.end) <= end
                && series.hull(&output.sort_range) == series;
            let fits = output.level == job.order.level && output.resolution_ms == resolution_ms;
            if !within || output.shard != inputs[0].shard || !fits {
                let id = output.id;
                return Err(format!("block {id} has another range, shard, level or resolution than its job"));
            }
        }
        let read = inputs.iter().map(|input| input.samples).fold(0, u64::saturating_add);
        let written = outputs.iter().map(|output| output.samples).fold(0, u64::saturating_add);
        if written > read {
            return Err(format!("{written} samples written, but only {read} read"));
        }
        Ok(())
    }
}
