//! The worker that merges blocks. Every compactor runs one; the catalogue assigns each job to one of them.
//!
//! A job is:
//! 1. claim: the catalogue reserves the outputs' names and an epoch; no other member gets these inputs during this
//!    membership;
//! 2. split: if the result is too large for one block, divide the series;
//! 3. for each part: merge into an anonymous file, and upload it under a reserved name;
//! 4. commit: activate the outputs and tombstone the inputs in one command.
//!
//! A worker that dies before the commit has changed nothing that queries see: its membership expires, the inputs are
//! free again, and garbage collection deletes its uploads. A worker that was only slow fails at the commit.
//!
//! A damaged or missing input is quarantined in the catalogue, and the job is planned again without it. After other
//! failures the job is released and retried after the interval; meanwhile other jobs run, unless the object store or
//! the control group is unavailable. After a failed upload the jobs that need none run first, since the bucket may be full.

use std::sync::Arc;

use block::{BlockError, DownsampleSpec, MergeOutput, MergedBlock, RangeReader, SplitLimits, StoredBlock};
use cluster::{
    BadBlock, BlockState, Catalogue, ControlCommand, ControlResponse, ControlState, DownsamplingOrder,
    JobDelete, JobId, JobOrder, StateError,
};
use model::{BlockId, BlockMeta, Epoch, ErrorKind, SortRange, TimestampMs};
use session::{KnownSession, LiveMembership, SessionError};
use tokio_util::sync::CancellationToken;
use tracing::{Instrument as _, debug, field, info, info_span, warn};

use crate::erase::JobErase;
use crate::metrics::MergeMetrics;
use crate::plan::{MergeRules, downsamplings, expiries, merges, removals, rewrites};
use crate::{CompactorConfig, CompactorError};

/// Maximum number of failed jobs that are skipped until the next interval; beyond that, the worker pauses.
const FAILED_MAX: usize = 100;

/// Worker that merges and downsamples blocks.
pub(crate) struct MergeWorker {
    pub(crate) config: CompactorConfig,
    pub(crate) session: KnownSession,
    pub(crate) metrics: MergeMetrics,
}

/// A job that this worker has claimed.
#[derive(Clone, Debug)]
pub(crate) struct JobClaim {
    pub(crate) job: JobId,
    pub(crate) epoch: Epoch,
    /// Reserved names of the outputs.
    pub(crate) outputs: Vec<BlockId>,
    pub(crate) order: JobOrder,
    /// Deletes to apply to the inputs.
    pub(crate) deletes: Vec<JobDelete>,
}

impl MergeWorker {
    /// Runs until shutdown. That drops the current job; the next claimant runs it again.
    pub(crate) async fn run(self, shutdown: CancellationToken) -> Result<(), CompactorError> {
        // The loop only ends by cancellation.
        let _ = shutdown.run_until_cancelled(self.run_jobs()).await;
        self.metrics.running.set(0);
        Ok(())
    }

    async fn run_jobs(&self) {
        self.session.wait_joined().await;
        let mut failed = Vec::new();
        loop {
            let state = self.session.state();
            self.note(&state.catalogue);
            match self.next_job(&state, &failed).await {
                Ok(Some(claim)) => {
                    let Err(error) = self.attempt(claim, &mut failed).await else { continue };
                    if matches!(error, CompactorError::Upload { .. }) {
                        self.remove_emptied_blocks(&mut failed).await;
                    }
                    if error.is_unavailable() || failed.len() >= FAILED_MAX {
                        // Other jobs would fail for the same reason.
                        tokio::time::sleep(self.config.interval).await;
                        failed.clear();
                    }
                    continue;
                }
                Ok(None) => {}
                Err(error) => {
                    warn!(error = service::chain(&error), "cannot claim a job; retrying")
                }
            }
            self.rest(&state, &mut failed).await;
        }
    }

    /// Runs a job. If it fails, reports that and adds it to `failed`.
    async fn attempt(&self, claim: JobClaim, failed: &mut Vec<JobOrder>) -> Result<(), CompactorError> {
        self.metrics.running.set(1);
        let done = self.run_job(&claim).await;
        self.metrics.running.set(0);
        if let Err(error) = &done {
            self.metrics.failures.inc();
            warn!(job = %claim.job, error = service::chain(error), "merge failed; retrying");
            failed.push(claim.order);
        }
        done
    }

    /// Runs the jobs that are expected to have no output. They would otherwise wait behind those that need room.
    async fn remove_emptied_blocks(&self, failed: &mut Vec<JobOrder>) {
        let mut orders = removals(&self.session.state().catalogue, TimestampMs::now());
        orders.retain(|order| !failed.contains(order));
        for order in orders {
            let Some(membership) = self.session.membership() else { return };
            let claim = match self.claim(membership, order).await {
                Ok(Some(claim)) => claim,
                Ok(None) => continue,
                Err(error) => {
                    warn!(error = service::chain(&error), "cannot claim a job; retrying");
                    return;
                }
            };
            match self.attempt(claim, failed).await {
                Ok(()) => {}
                // Something was left of this block after all, which says nothing about the next one.
                Err(CompactorError::Upload { .. }) if failed.len() < FAILED_MAX => {}
                Err(_) => return,
            }
        }
    }

    /// Waits for a change of the catalogue, or for the interval, after which failed jobs are retried.
    async fn rest(&self, seen: &ControlState, failed: &mut Vec<JobOrder>) {
        let mut states = self.session.watch();
        let seen = Arc::clone(&seen.catalogue);
        let changed = states.wait_for(|state| state.catalogue != seen);
        tokio::select! {
            () = tokio::time::sleep(self.config.interval) => failed.clear(),
            _ = changed => {}
        }
    }

    fn note(&self, catalogue: &Catalogue) {
        let active = catalogue.iter().filter(|entry| entry.state == BlockState::Active);
        let notes: usize = active.map(|entry| entry.deletes.len()).sum();
        self.metrics.delete_notes.set(notes as i64);
        let quarantined = catalogue.active_quarantined().count();
        self.metrics.quarantined.set(quarantined as i64);
        self.metrics.jobs_open.set(catalogue.jobs().count() as i64);
    }

    /// Claims the first available job; `None` if there is none.
    async fn next_job(
        &self,
        state: &ControlState,
        failed: &[JobOrder],
    ) -> Result<Option<JobClaim>, CompactorError> {
        let Some(membership) = self.session.membership() else {
            return Ok(None);
        };
        let Some(settings) = &state.settings else {
            return Ok(None);
        };
        // If the response to a claim or commit was lost, confirm the claim and run the job again: the output has the
        // same bytes.
        let own = state.catalogue.jobs().filter(|(_, job)| job.lease.holder == membership.node);
        let own: Vec<JobOrder> = own.map(|(_, job)| job.order.clone()).collect();
        let retention =
            state.retention.map_or_else(|| self.config.retention.with_defaults().0, |set| set.rules);
        let rules =
            MergeRules { block_duration_ms: settings.block_duration_ms, retention, split: self.config.split };
        let mut planned = merges(&state.catalogue, rules);
        let taken = planned.iter().flat_map(|order| order.inputs.iter().copied()).collect();
        planned.extend(downsamplings(&state.catalogue, self.config.downsampling, retention, &taken));
        planned.extend(expiries(&state.catalogue, TimestampMs::now(), &planned));
        self.metrics.jobs_planned.set(planned.len() as i64);
        let rewrites = rewrites(&state.catalogue, &planned);
        for order in own.into_iter().chain(planned).chain(rewrites).filter(|order| !failed.contains(order)) {
            if let Some(claim) = self.claim(membership, order).await? {
                return Ok(Some(claim));
            }
        }
        Ok(None)
    }

    /// Claims a job; `None` if another compactor was faster, or the plan is outdated.
    pub(crate) async fn claim(
        &self,
        membership: LiveMembership,
        order: JobOrder,
    ) -> Result<Option<JobClaim>, CompactorError> {
        let LiveMembership { node, epoch: member_epoch } = membership;
        let command = ControlCommand::ClaimJob { order: order.clone(), node, member_epoch };
        match self.session.propose(&command).await {
            Ok(ControlResponse::Claimed { job, epoch, outputs, deletes }) => {
                if outputs.is_empty() {
                    return Err(CompactorError::Claim);
                }
                debug!(%job, %epoch, inputs = order.inputs.len(), outputs = outputs.len(), "claimed a merge");
                Ok(Some(JobClaim { job, epoch, outputs, order, deletes }))
            }
            Ok(_) => Err(CompactorError::Claim),
            Err(SessionError::Refused(StateError::Conflict(reason))) => {
                debug!(reason, "job already claimed");
                Ok(None)
            }
            Err(source) => Err(CompactorError::Commit { step: "claiming a job", source }),
        }
    }

    /// Runs a job until it is committed or aborted.
    async fn run_job(&self, claim: &JobClaim) -> Result<(), CompactorError> {
        let began = std::time::Instant::now();
        let span = info_span!(
            target: "spans",
            "compaction",
            otel.status_description = field::Empty,
            job = %claim.job,
            inputs = claim.order.inputs.len() as i64,
        );
        let done = self.do_job(claim).instrument(span.clone()).await;
        match done {
            Ok(metas) => {
                self.metrics.merged(claim.order.inputs.len(), &metas, began.elapsed());
                self.report_expiry(claim, &metas);
                for meta in metas {
                    info!(
                        job = %claim.job, block = %meta.id, shard = %meta.shard, level = meta.level, resolution_ms = meta.resolution_ms,
                        inputs = claim.order.inputs.len(), series = meta.series, samples = meta.samples,
                        bytes = meta.series_object.size_bytes + meta.chunks_object.size_bytes,
                        took = ?began.elapsed(), "merged blocks"
                    );
                }
                Ok(())
            }
            Err(error) => {
                span.record("otel.status_description", field::display(&error));
                self.give_up(claim, error).await
            }
        }
    }

    /// Logs and counts what a committed job removed for retention rules.
    fn report_expiry(&self, claim: &JobClaim, outputs: &[BlockMeta]) {
        let Some(expiry) = claim.order.expiry else { return };
        let state = self.session.state();
        let Some(input) = state.catalogue.get(claim.order.inputs[0]).map(|entry| &entry.meta) else { return };
        let series = input.series.saturating_sub(outputs.iter().map(|meta| meta.series).sum());
        let samples = input.samples.saturating_sub(outputs.iter().map(|meta| meta.samples).sum());
        self.metrics.samples_expired.inc_by(samples);
        info!(
            job = %claim.job, block = %input.id, keep_ms = expiry.keep_ms, series, samples,
            "removed series that are past their retention rule"
        );
    }

    async fn do_job(&self, claim: &JobClaim) -> Result<Vec<BlockMeta>, CompactorError> {
        let mut metas = Vec::new();
        for (output, inputs) in self.parts(claim).await? {
            let merged = self.merge(claim, &output, inputs).await?;
            if merged.meta.series == 0 {
                // All samples are deleted.
                continue;
            }
            self.upload(claim, &merged).await?;
            metas.push(merged.meta);
        }
        self.commit(claim, metas.clone()).await?;
        Ok(metas)
    }

    /// Divides the series of the inputs among blocks of limited size; returns each part with its inputs.
    pub(crate) async fn parts(
        &self,
        claim: &JobClaim,
    ) -> Result<Vec<(MergeOutput, Vec<BlockMeta>)>, CompactorError> {
        let state = self.session.state();
        let meta = |id: &BlockId| {
            let entry = state.catalogue.get(*id).filter(|entry| entry.state == BlockState::Active);
            entry.map(|entry| entry.meta.clone()).ok_or(CompactorError::InputGone { block: *id })
        };
        let metas: Vec<BlockMeta> = claim.order.inputs.iter().map(meta).collect::<Result<_, _>>()?;
        if claim.order.downsample.is_some() {
            // Downsampling never enlarges a block.
            let sort_range =
                metas.iter().map(|meta| meta.sort_range.clone()).reduce(|all, one| all.hull(&one));
            let id = claim.outputs[0];
            let level = claim.order.level;
            let output = MergeOutput { id, level, sort_range: sort_range.unwrap_or_default() };
            return Ok(vec![(output, metas)]);
        }
        let limits = SplitLimits { parts: claim.outputs.len(), ..self.config.split };
        let ranges = block::split(&*self.reader(), &metas, limits).await;
        let ranges = ranges.map_err(|source| CompactorError::Merge { job: claim.job, source })?;
        let part = |(sort_range, id): (SortRange, &BlockId)| {
            let inputs = metas.iter().filter(|meta| meta.sort_range.overlaps(&sort_range)).cloned().collect();
            (MergeOutput { id: *id, level: claim.order.level, sort_range }, inputs)
        };
        Ok(ranges.into_iter().zip(&claim.outputs).map(part).collect())
    }

    fn reader(&self) -> Arc<dyn RangeReader> {
        Arc::new(self.config.open_reader())
    }

    /// Merges the inputs of one part into a local file.
    #[tracing::instrument(target = "spans", skip_all)]
    pub(crate) async fn merge(
        &self,
        claim: &JobClaim,
        output: &MergeOutput,
        inputs: Vec<BlockMeta>,
    ) -> Result<MergedBlock, CompactorError> {
        let reader = self.reader();
        let stored = |meta| StoredBlock { reader: Arc::clone(&reader), meta };
        let inputs: Vec<StoredBlock> = inputs.into_iter().map(stored).collect();
        let state = self.session.state();
        let erase = JobErase::new(&state, &claim.deletes)?;
        let erase = Arc::new(erase.with_expiry(&state, claim.order.expiry)?);
        drop(state);
        let dir = &self.config.spool_dir;
        let made = match claim.order.downsample {
            None => block::merge(output, inputs, erase, dir).await,
            Some(DownsamplingOrder { resolution_ms, window }) => {
                let slotting = DownsampleSpec { resolution_ms, window };
                block::downsample(output, slotting, inputs, erase, dir).await
            }
        };
        made.map_err(|source| CompactorError::Merge { job: claim.job, source })
    }

    /// Uploads one output, unless the membership of the claim has ended.
    #[tracing::instrument(target = "spans", skip_all)]
    pub(crate) async fn upload(&self, claim: &JobClaim, merged: &MergedBlock) -> Result<(), CompactorError> {
        if self.session.membership().is_none() {
            return Err(CompactorError::Commit { step: "uploading", source: SessionError::NoMembership });
        }
        let uploaded = block::upload_merged(self.config.objects.as_ref(), merged).await;
        uploaded.map_err(|source| CompactorError::Upload { job: claim.job, source })
    }

    /// Replaces the inputs with the outputs.
    pub(crate) async fn commit(
        &self,
        claim: &JobClaim,
        outputs: Vec<BlockMeta>,
    ) -> Result<(), CompactorError> {
        let command = ControlCommand::CommitJob {
            job: claim.job,
            epoch: claim.epoch,
            outputs,
            at_ms: TimestampMs::now(),
        };
        let committed = self.session.propose(&command).await;
        committed.map(drop).map_err(|source| CompactorError::Commit { step: "committing a merge", source })
    }

    /// Aborts a job after an error. Returns the error, unless a damaged input caused it, which is then quarantined.
    async fn give_up(&self, claim: &JobClaim, error: CompactorError) -> Result<(), CompactorError> {
        let bad: Vec<BadBlock> = bad_input(&error).into_iter().collect();
        let command = ControlCommand::AbortJob { job: claim.job, epoch: claim.epoch, bad: bad.clone() };
        match self.session.propose(&command).await {
            Ok(_) => {}
            Err(SessionError::Refused(StateError::Fenced(reason))) => {
                info!(job = %claim.job, reason, "lost ownership of merge job");
            }
            Err(source) => return Err(CompactorError::Commit { step: "aborting a merge", source }),
        }
        let Some(BadBlock { id, reason }) = bad.first() else { return Err(error) };
        self.metrics.bad_inputs.inc();
        warn!(
            block = %id, error = reason,
            "damaged block quarantined; restore its objects, and compaction resumes within an hour"
        );
        Ok(())
    }
}

/// Returns the input that caused an error and would cause it again.
fn bad_input(error: &CompactorError) -> Option<BadBlock> {
    let CompactorError::Merge { source, .. } = error else { return None };
    match source {
        BlockError::Input { block, source } => {
            let is_lasting = matches!(source.kind(), ErrorKind::Corrupt | ErrorKind::NotFound);
            is_lasting.then(|| BadBlock { id: *block, reason: source.to_string() })
        }
        BlockError::Unlike { block, .. } => Some(BadBlock { id: *block, reason: source.to_string() }),
        _ => None,
    }
}

#[cfg(test)]
mod tests;
