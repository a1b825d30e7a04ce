//! Deletes of series in the compactor: what a job removes from its inputs, and the worker that finds how many samples
//! of each block a delete concerns.
//!
//! The worker opens the index of every block with an unassessed note and reports the result to the catalogue: notes
//! without samples are removed, and blocks with many deleted samples are rewritten. Compactors share the blocks. Blocks
//! never change, so the reports need no lease.

use std::collections::BTreeMap;
use std::sync::Arc;

use block::{BlockDeletions, BlockError, BlockReader, ObjectStoreReader};
use cluster::{
    BlockEntry, BlockState, ControlCommand, ControlState, DeleteAssessment, DeleteOrder, JobDelete,
    MemberRole, rendezvous,
};
use model::{BlockId, LabelSet, TimeRanges};
use selection::{DeleteSet, SeriesDelete};
use session::ClusterSession;
use tokio_util::sync::CancellationToken;
use tracing::{debug, warn};

use crate::error::cause;
use crate::{CompactorConfig, CompactorError};

/// Deletes to apply to each input of a job.
#[derive(Debug, Default)]
pub(crate) struct JobErase(BTreeMap<BlockId, DeleteSet>);

impl BlockDeletions for JobErase {
    fn erased(&self, block: BlockId, labels: &LabelSet) -> TimeRanges {
        self.0.get(&block).map(|deletes| deletes.of(labels)).unwrap_or_default()
    }

    fn is_nothing(&self) -> bool {
        self.0.is_empty()
    }
}

fn compile(state: &ControlState, order: &DeleteOrder) -> Result<Arc<SeriesDelete>, CompactorError> {
    let compiled = session::compile_delete(state, order);
    compiled.map(Arc::new).map_err(|error| CompactorError::Delete { id: order.id, reason: error.to_string() })
}

impl JobErase {
    /// Compiles the deletes of a claim for inputs of one resolution.
    pub(crate) fn new(
        state: &ControlState,
        deletes: &[JobDelete],
        resolution_ms: i64,
    ) -> Result<Self, CompactorError> {
        let mut of_block: BTreeMap<BlockId, Vec<Arc<SeriesDelete>>> = BTreeMap::new();
        for JobDelete { order, inputs } in deletes {
            let delete = compile(state, order)?.at_resolution(resolution_ms);
            inputs.iter().for_each(|input| of_block.entry(*input).or_default().push(Arc::clone(&delete)));
        }
        Ok(Self(of_block.into_iter().map(|(block, all)| (block, DeleteSet::new(all))).collect()))
    }
}

/// Worker that assesses deletes.
pub(crate) struct DeleteAssessor {
    pub(crate) config: CompactorConfig,
    pub(crate) session: Arc<ClusterSession>,
}

impl DeleteAssessor {
    /// Runs until shutdown.
    pub(crate) async fn run(self, shutdown: CancellationToken) -> Result<(), CompactorError> {
        // The loop only ends by cancellation.
        let _ = shutdown.run_until_cancelled(self.run_rounds()).await;
        Ok(())
    }

    async fn run_rounds(&self) {
        self.session.wait_joined().await;
        loop {
            let state = self.session.state();
            let mut failed = false;
            for entry in self.own_share(&state) {
                if let Err(error) = self.assess(&state, &entry).await {
                    failed = true;
                    let cause = cause(&error);
                    warn!(block = %entry.meta.id, %error, cause, "cannot check which deletes affect a block; retrying");
                }
            }
            self.rest(&state, failed).await;
        }
    }

    /// Waits for a change of the catalogue, or after a failure for the interval.
    async fn rest(&self, seen: &ControlState, failed: bool) {
        if failed {
            return tokio::time::sleep(self.config.interval).await;
        }
        let mut states = self.session.watch();
        let seen = Arc::clone(&seen.catalogue);
        // An error means that the session has ended; this worker will soon stop, too.
        drop(states.wait_for(|state| state.catalogue != seen).await);
    }

    /// Returns the blocks with an unassessed note that this compactor is responsible for.
    fn own_share(&self, state: &ControlState) -> Vec<Arc<BlockEntry>> {
        let Some(membership) = self.session.membership() else { return Vec::new() };
        let live: Vec<_> = state.live(MemberRole::Compactor).map(|member| member.node).collect();
        let is_own = |entry: &&Arc<BlockEntry>| {
            entry.state == BlockState::Active
                && entry.set_aside.is_none()
                && entry.deletes.values().any(Option::is_none)
                && rendezvous::owner(&entry.meta.id.0.to_be_bytes(), live.iter().copied())
                    == Some(membership.node)
        };
        state.catalogue.iter().filter(is_own).cloned().collect()
    }

    async fn assess(&self, state: &ControlState, entry: &BlockEntry) -> Result<(), CompactorError> {
        let meta = &entry.meta;
        let fault = |source| CompactorError::Assess { block: meta.id, source: Box::new(source) };
        let reader = Arc::new(ObjectStoreReader::new(Arc::clone(&self.config.objects)));
        let reader = BlockReader::open(reader, meta.clone()).await.map_err(fault)?;
        let unknown = entry.deletes.iter().filter(|(_, samples)| samples.is_none()).map(|(id, _)| *id);
        let mut found = Vec::new();
        for delete in unknown {
            let Some(request) = state.catalogue.delete(delete) else { continue };
            let compiled = compile(state, &request.order)?.at_resolution(meta.resolution_ms);
            let deletes = DeleteSet::new(vec![compiled]);
            let reader = reader.clone();
            let erase = JobErase([(meta.id, deletes)].into());
            let counted = tokio::task::spawn_blocking(move || reader.erased_samples(&erase)).await;
            let object = meta.series_object.key.clone();
            let ended = |e: tokio::task::JoinError| fault(BlockError::Task { object, reason: e.to_string() });
            let samples = counted.map_err(ended)?.map_err(fault)?;
            debug!(block = %meta.id, %delete, samples, "counted the samples that a delete removes from a block");
            found.push(DeleteAssessment { block: meta.id, delete, samples });
        }
        let told = self.session.propose(&ControlCommand::AssessDeletes { found }).await;
        told.map(drop).map_err(|source| CompactorError::Commit { step: "reporting assessed deletes", source })
    }
}
