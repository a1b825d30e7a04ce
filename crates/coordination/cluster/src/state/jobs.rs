//! Claims and commits of work that writes blocks: compaction jobs and imports.

use std::sync::Arc;

use model::{BlockMeta, Epoch, NodeId, TimestampMs};

use super::{ControlState, StateError};
use crate::{BadBlock, ClusterLevel, ControlResponse, ImportState, ImportUnit, JobId, JobOrder, Lease};

impl ControlState {
    pub(super) fn claim_job(
        &mut self,
        order: JobOrder,
        node: NodeId,
        member_epoch: Epoch,
    ) -> Result<ControlResponse, StateError> {
        self.check_membership(node, member_epoch)?;
        let job = JobId::from_order(&order);
        if self.catalogue.claim_of(job, &order, node)?.is_none() {
            let lease = Lease { holder: node, epoch: self.next_epoch() };
            Arc::make_mut(&mut self.catalogue).open_job(job, order, lease);
        }
        let claimed = self.catalogue.job(job).expect("it was there or has been opened");
        let deletes = self.catalogue.job_deletes(claimed);
        Ok(ControlResponse::Claimed {
            job,
            epoch: claimed.lease.epoch,
            outputs: claimed.outputs.clone(),
            deletes,
        })
    }

    pub(super) fn commit_job(
        &mut self,
        job: JobId,
        epoch: Epoch,
        outputs: Vec<BlockMeta>,
        at_ms: TimestampMs,
    ) -> Result<ControlResponse, StateError> {
        let level = self.level;
        self.try_edit(|blocks, version| blocks.commit_job(job, epoch, outputs, at_ms, version, level))
    }

    pub(super) fn abort_job(
        &mut self,
        job: JobId,
        epoch: Epoch,
        bad: Vec<BadBlock>,
    ) -> Result<ControlResponse, StateError> {
        self.try_edit(|blocks, _| blocks.abort_job(job, epoch, bad))
    }

    pub(super) fn claim_import(
        &mut self,
        unit: &ImportUnit,
        outputs: u32,
        node: NodeId,
        member_epoch: Epoch,
    ) -> Result<ControlResponse, StateError> {
        self.check_membership(node, member_epoch)?;
        match self.catalogue.import_of(unit, outputs, node)? {
            Some(ImportState::Done) => Ok(ControlResponse::ImportDone),
            Some(ImportState::Open { outputs, lease }) => {
                Ok(ControlResponse::ImportClaimed { epoch: lease.epoch, outputs: outputs.clone() })
            }
            None => {
                let lease = Lease { holder: node, epoch: self.next_epoch() };
                let epoch = lease.epoch;
                let outputs = Arc::make_mut(&mut self.catalogue).open_import(unit, outputs, lease);
                Ok(ControlResponse::ImportClaimed { epoch, outputs })
            }
        }
    }

    pub(super) fn commit_import(
        &mut self,
        unit: &ImportUnit,
        epoch: Epoch,
        imported: Vec<BlockMeta>,
        at_ms: TimestampMs,
    ) -> Result<ControlResponse, StateError> {
        self.check_imported(&imported)?;
        let level = self.level;
        self.try_edit(|blocks, version| blocks.commit_import(unit, epoch, imported, at_ms, version, level))
    }

    /// Checks that blocks can belong to this cluster: its shards, its external labels, not cut from a head.
    fn check_imported(&self, blocks: &[BlockMeta]) -> Result<(), StateError> {
        let settings = self.settings.as_ref().ok_or(StateError::NotBootstrapped)?;
        let is_ours = |block: &BlockMeta| {
            self.shard_map.shards.contains_key(&block.shard)
                && block.external_labels == *settings.bootstrap_labels()
                && block.cut_index == 0
                && (block.resolution_ms == 0 || self.level >= ClusterLevel::IMPORTED_INTERVALS)
        };
        match blocks.iter().find(|block| !is_ours(block)) {
            None => Ok(()),
            Some(block) => Err(StateError::Conflict(format!(
                "block {} has a shard or external labels that are not this cluster's",
                block.id
            ))),
        }
    }
}
