//! Passes each command to the module that carries it out.

use super::{ControlState, StateError};
use crate::{ClusterMember, ControlCommand, ControlResponse};

impl ControlState {
    pub(super) fn execute(&mut self, command: ControlCommand) -> Result<ControlResponse, StateError> {
        use ControlCommand::*;
        match command {
            Establish { settings, ingesters } => self.establish(settings, ingesters),
            Restore { state, uuid, ingesters } => self.restore(*state, uuid, ingesters),
            RaiseLevel { level, newest_member, .. } => self.raise_level(level, newest_member),
            RequireKey { newest_member } => self.require_key(newest_member),
            WantSettings { node, epoch, wanted, at_ms } => self.want_settings(node, epoch, wanted, at_ms),
            NoteBucket => Ok(self.note_bucket()),
            SetSeriesLimits { limits } => self.set_series_limits(limits),

            Join { name, role, zone, grpc_address, http_address, disk_id, claimed } => {
                let new = ClusterMember::new(name, role);
                self.join(ClusterMember { zone, grpc_address, http_address, disk_id, ..new }, claimed)
            }
            Expire { node, epoch } => self.expire(node, epoch),
            Drain { node, draining } => self.drain(node, draining),
            Forget { node, epoch } => self.forget(node, epoch),
            ReportHeads { node, epoch, full } => self.report_heads(node, epoch, full),
            ReportTargets { counts } => self.report_targets(counts),
            ReportJobs { node, epoch, jobs } => self.report_jobs(node, epoch, jobs),
            ReportRates { node, epoch, rates } => self.report_rates(node, epoch, rates),
            ClaimSoleTenant { name } => self.claim_sole_tenant(name),
            BlockQuery { block } => self.block_query(block),
            UnblockQuery { pattern, dashboard, panel } => {
                Ok(self.unblock_query([&pattern, &dashboard, &panel]))
            }
            AcquireLease { lease, node, member_epoch } => self.acquire(lease, node, member_epoch),
            ReleaseLease { fence } => self.release(&fence),

            PlaceShards { map } => self.place_shards(map),
            Place { group, epoch, replicas } => self.place(group, epoch, replicas),
            PreferLeader { shard, node } => self.prefer_leader(shard, node),
            ReportVoters { group, epoch, voters } => self.report_voters(group, epoch, voters),
            SplitShard { parent, shard, replicas } => {
                self.edit_shards(|map| map.split(parent, shard, replicas))
            }
            BeginShard { shard, from_ms } => self.edit_shards(|map| map.begin(shard, from_ms)),

            PublishBlock { meta } => self.publish(*meta),
            PublishLateBlock { meta, cut_at_ms } => self.publish_late(*meta, cut_at_ms),
            TombstoneBlocks { ids, at_ms, reason, fence } => self.tombstone(&ids, at_ms, &reason, &fence),
            RetireBlocks { ids, at_ms, reason, fence } => self.retire(&ids, at_ms, &reason, &fence),
            ReviveBlocks { ids, fence } => self.edit_under(&fence, |blocks, _| blocks.revive(&ids)),
            TakeBackBlocks { ids, fence } => self.edit_under(&fence, |blocks, _| blocks.take_back(&ids)),
            PurgeBlocks { ids, fence } => self.edit_under(&fence, |blocks, _| blocks.purge(&ids)),
            RequestDelete { order, shards, at_ms } => self.request_delete(order, &shards, at_ms),
            AssessDeletes { found } => self.edit(|blocks, _| blocks.assess_deletes(&found)),
            CleanDeletes { at_ms } => self.edit(|blocks, version| blocks.clean_deletes(at_ms, version)),
            ChangeHistory { change } => self.change_history(change),

            ClaimJob { order, node, member_epoch } => self.claim_job(order, node, member_epoch),
            CommitJob { job, epoch, outputs, at_ms } => self.commit_job(job, epoch, outputs, at_ms),
            AbortJob { job, epoch, bad } => self.abort_job(job, epoch, bad),
            ClaimImport { unit, outputs, node, member_epoch } => {
                self.claim_import(&unit, outputs, node, member_epoch)
            }
            CommitImport { unit, epoch, blocks, at_ms } => self.commit_import(&unit, epoch, blocks, at_ms),
            ForgetImports { units } => self.edit(|blocks, _| blocks.forget_imports(&units)),

            ChangePushed { change } => self.change_pushed(change),
            ChangeRules { change } => self.uploaded_rules.apply(change).map(|()| ControlResponse::Done),
            HearReplica { pair, replica, at_ms } => self.hear_replica(pair, &replica, at_ms),
            HearSamples { pair, report } => self.hear_samples(pair, &report),
        }
    }
}
