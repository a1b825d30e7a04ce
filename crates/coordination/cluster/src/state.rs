//! The control state: applies commands, and encodes snapshots.

use std::collections::BTreeMap;
use std::sync::Arc;

use model::{BlockMeta, Epoch, NodeId, ShardId, TimestampMs};
use serde::{Deserialize, Serialize};

use crate::catalogue::Catalogue;
use crate::command::{ControlCommand, ControlResponse, FirstIngester, LeaseFence};
use crate::delete::{DeleteOrder, ShardDelete};
use crate::ha_pair::ElectedReplica;
use crate::import::{ImportState, ImportUnit};
use crate::job::{JobId, JobOrder};
use crate::lease::Lease;
use crate::level::ClusterLevel;
use crate::limits::SeriesLimits;
use crate::member::{ClusterMember, MemberRole};
use crate::placement::{GroupName, GroupPlacement};
use crate::planner;
use crate::pushed::{PushedChange, PushedGroups};
use crate::retention::ClusterRetention;
use crate::settings::{EarlierLabels, WantedSettings};
use crate::shard_map::ShardMap;

mod history;
mod members;
mod placements;
mod rebuild;
mod recovery;

pub use rebuild::SurveyedBlock;

/// Maximum number of members, including dead ones; further joins are refused.
const MEMBERS_MAX: usize = 10_000;
/// Maximum number of leases.
const LEASES_MAX: usize = 100_000;

/// Settings of all members. Those of [`WantedSettings`] can change; the others are fixed when the cluster is founded.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClusterSettings {
    /// Name of the cluster.
    pub name: String,
    /// Random id of the cluster: 16 bytes in hexadecimal.
    pub uuid: String,
    /// Labels that identify the cluster's series.
    pub external_labels: BTreeMap<String, String>,
    /// `None` until the external labels change. Level 4.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub earlier_labels: Option<EarlierLabels>,
    /// Length of a head window and of a level 0 block.
    pub block_duration_ms: i64,
    /// Maximum age of an out-of-order sample.
    pub out_of_order_window_ms: i64,
    /// Whether the user's file sets that age. Level 4.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub out_of_order_is_set: bool,
    /// Initial number of shards.
    pub shards: u32,
    /// Replicas per shard, if there are enough nodes.
    pub replicas: u32,
    /// Maximum number of exemplars in the heads of all shards; 0 disables them.
    pub exemplars_max: u32,
    /// Highest level that the founding release read; 0 before level 4. Defaults that a release changes stay as they were
    /// for older clusters.
    #[serde(default, skip_serializing_if = "ClusterLevel::is_first")]
    pub founder_level: ClusterLevel,
}

impl ClusterSettings {
    /// Returns how much of a published window stays in the head, ms: half of it, an hour by default.
    pub fn kept_after_publishing_ms(&self) -> i64 {
        self.block_duration_ms / 2
    }
}

/// Why a command was refused. It changed nothing.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[serde(rename_all = "snake_case")]
pub enum StateError {
    /// The cluster is not founded yet: retry.
    #[error("the cluster is not bootstrapped yet")]
    NotFounded,
    /// The command contradicts the state, for example because another member holds the job.
    #[error("{0}")]
    Conflict(String),
    /// The epoch of a lease or membership has ended.
    #[error("{0}")]
    Fenced(String),
    /// A limit was reached.
    #[error("{0}")]
    Limit(String),
    /// Must wait for something else: retry.
    #[error("{0}")]
    NotYet(String),
    /// The node to which a disk belonged was removed for good.
    #[error("{0}")]
    Forgotten(String),
}

/// Added to the version of a state restored from a manifest; greater than any manifest's lag.
const RECOVERY_LEAP: u64 = 1_000_000_000;

/// The state that all roles agree on.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct ControlState {
    /// Grows by one with each command.
    pub version: u64,
    /// Newest level that all members can read.
    #[serde(default, skip_serializing_if = "ClusterLevel::is_first")]
    pub level: ClusterLevel,
    /// Whether calls between members need the cluster key, since all members send it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub requires_key: bool,
    /// `None` before the cluster was founded.
    pub settings: Option<Arc<ClusterSettings>>,
    /// What live ingesters ask for, where it differs from `settings`. Level 4.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub wanted_settings: BTreeMap<NodeId, WantedSettings>,
    /// `None` unless the cluster was restored from its bucket.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub recovery: Option<Arc<crate::RecoveryOrigin>>,
    /// All members that were not removed.
    pub members: BTreeMap<NodeId, ClusterMember>,
    /// Voters of the control group. Other ingesters are its learners.
    #[serde(default)]
    pub control: GroupPlacement,
    /// Owners of slots, and replicas of shards.
    pub shard_map: Arc<ShardMap>,
    /// Committed blocks, jobs, deletes and imports.
    pub catalogue: Arc<Catalogue>,
    /// The retention in force; `None` until a compactor has set it. Level 4.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub retention: Option<ClusterRetention>,
    /// Leases by name.
    pub leases: BTreeMap<String, Lease>,
    /// Metrics pushed by batch jobs.
    #[serde(default)]
    pub pushed: Arc<PushedGroups>,
    /// Elected replica of each HA pair.
    #[serde(default)]
    pub ha_pairs: BTreeMap<String, ElectedReplica>,
    /// Limits on the number of series.
    #[serde(default, skip_serializing_if = "has_no_limits")]
    pub series_limits: Arc<SeriesLimits>,
    next_node: u64,
    last_epoch: u64,
}

fn has_no_limits(limits: &Arc<SeriesLimits>) -> bool {
    limits.is_default()
}

impl ControlState {
    /// Applies a command. The version grows even if the command is refused.
    pub fn apply(&mut self, command: ControlCommand) -> ControlResponse {
        self.version += 1;
        self.execute(command).unwrap_or_else(ControlResponse::Refused)
    }

    /// Returns the live members of a role, ordered by id.
    pub fn live(&self, role: MemberRole) -> impl Iterator<Item = &ClusterMember> {
        self.members.values().filter(move |member| member.live && member.role == role)
    }

    /// Returns the address of a node's gRPC services, live or not.
    pub fn grpc_address(&self, node: NodeId) -> Option<&str> {
        let member = self.members.get(&node).filter(|member| !member.grpc_address.is_empty());
        member.map(|member| member.grpc_address.as_str())
    }

    /// Returns the placement of a group; `None` if the group does not exist.
    pub fn placement(&self, group: GroupName) -> Option<&GroupPlacement> {
        match group {
            GroupName::Control => Some(&self.control),
            GroupName::Shard(shard) => self.shard_map.shards.get(&shard),
        }
    }

    /// Returns whether a membership is live and has this epoch.
    pub fn is_current(&self, node: NodeId, epoch: Epoch) -> bool {
        self.members.get(&node).is_some_and(|member| member.live && member.epoch == epoch)
    }

    /// Returns the ids of all shards that may hold samples.
    pub fn shard_ids(&self) -> impl Iterator<Item = ShardId> {
        self.shard_map.shards.keys().copied().filter(|shard| self.shard_map.begun_ms(*shard).is_some())
    }

    /// Returns how often the cluster was restored from its bucket. Each time all logs begin again, so log indexes and
    /// series references from before mean nothing.
    pub fn recoveries(&self) -> u32 {
        (self.version / RECOVERY_LEAP) as u32
    }

    /// Encodes the state as JSON.
    pub fn encode(&self) -> Vec<u8> {
        serde_json::to_vec(self).expect("all keys are text or numbers, and no serializer fails")
    }

    /// Decodes a state.
    ///
    /// # Errors
    /// An explanation if the bytes are malformed, or have a level that this release does not read.
    pub fn decode(bytes: &[u8]) -> Result<Self, String> {
        let fault = |e| format!("not a control state of this version: {e}");
        let state: Self = serde_json::from_slice(bytes).map_err(fault)?;
        ClusterLevel::NEWEST.check_reads(state.level, "", "the cluster's state")?;
        Ok(state)
    }

    fn execute(&mut self, command: ControlCommand) -> Result<ControlResponse, StateError> {
        match command {
            ControlCommand::Establish { settings, ingesters } => self.establish(settings, ingesters),
            ControlCommand::Restore { state, uuid, ingesters } => self.restore(*state, uuid, ingesters),
            ControlCommand::Join { name, role, zone, grpc_address, http_address, disk_id, claimed } => {
                let new = ClusterMember::new(name, role);
                let member = ClusterMember { zone, grpc_address, http_address, disk_id, ..new };
                self.join(member, claimed)
            }
            ControlCommand::RaiseLevel { level, newest_member, .. } => self.raise_level(level, newest_member),
            ControlCommand::RequireKey { newest_member } => self.require_key(newest_member),
            ControlCommand::WantSettings { node, epoch, wanted } => self.want_settings(node, epoch, wanted),
            ControlCommand::Drain { node, draining } => self.drain(node, draining),
            ControlCommand::Forget { node, epoch } => self.forget(node, epoch),
            ControlCommand::Place { group, epoch, replicas } => self.place(group, epoch, replicas),
            ControlCommand::PreferLeader { shard, node } => self.prefer_leader(shard, node),
            ControlCommand::ReportVoters { group, epoch, voters } => self.report_voters(group, epoch, voters),
            ControlCommand::Expire { node, epoch } => self.expire(node, epoch),
            ControlCommand::PlaceShards { map } => self.place_shards(map),
            ControlCommand::SplitShard { parent, shard, replicas } => {
                self.edit_shards(|map| map.split(parent, shard, replicas))
            }
            ControlCommand::BeginShard { shard, from_ms: ms } => self.edit_shards(|map| map.begin(shard, ms)),
            ControlCommand::PublishBlock { meta } => self.publish(*meta),
            ControlCommand::PublishLateBlock { meta, cut_at_ms } => {
                self.edit(|blocks, version| blocks.publish_late(*meta, cut_at_ms, version))
            }
            ControlCommand::TombstoneBlocks { ids, at_ms, reason, fence } => {
                self.edit_under(&fence, |blocks, version| blocks.discard(&ids, at_ms, &reason, version))
            }
            ControlCommand::RetireBlocks { ids, at_ms, reason, fence } => {
                self.edit_under(&fence, |blocks, version| blocks.retire(&ids, at_ms, &reason, version))
            }
            ControlCommand::ReviveBlocks { ids, fence } => self.edit_under(&fence, |all, _| all.revive(&ids)),
            ControlCommand::TakeBackBlocks { ids, fence } => {
                self.edit_under(&fence, |all, _| all.take_back(&ids))
            }
            ControlCommand::PurgeBlocks { ids, fence } => self.edit_under(&fence, |all, _| all.purge(&ids)),
            ControlCommand::ClaimJob { order, node, member_epoch } => self.claim(order, node, member_epoch),
            ControlCommand::CommitJob { job, epoch, outputs, at_ms } => {
                let level = self.level;
                self.try_edit(|blocks, version| blocks.commit_job(job, epoch, outputs, at_ms, version, level))
            }
            ControlCommand::AbortJob { job, epoch, bad } => {
                self.try_edit(|blocks, _| blocks.abort_job(job, epoch, bad))
            }
            ControlCommand::ClaimImport { unit, outputs, node, member_epoch } => {
                self.claim_import(&unit, outputs, node, member_epoch)
            }
            ControlCommand::CommitImport { unit, epoch, blocks, at_ms } => {
                self.commit_import(&unit, epoch, blocks, at_ms)
            }
            ControlCommand::ForgetImports { units } => self.edit(|blocks, _| blocks.forget_imports(&units)),
            ControlCommand::AcquireLease { lease, node, member_epoch: at } => self.acquire(lease, node, at),
            ControlCommand::ReleaseLease { fence } => self.release(&fence),
            ControlCommand::RequestDelete { order, shards, at_ms } => {
                self.request_delete(order, &shards, at_ms)
            }
            ControlCommand::ChangeHistory { change } => self.change_history(change),
            ControlCommand::AssessDeletes { found } => self.edit(|blocks, _| blocks.assess_deletes(&found)),
            ControlCommand::ChangePushed { change } => self.change_pushed(change),
            ControlCommand::HearReplica { pair, replica, at_ms } => self.hear_replica(pair, &replica, at_ms),
            ControlCommand::HearSamples { pair, report } => self.hear_samples(pair, &report),
            ControlCommand::SetSeriesLimits { limits } => self.set_series_limits(limits),
            ControlCommand::ReportHeads { node, epoch, full } => self.report_heads(node, epoch, full),
            ControlCommand::CleanDeletes { at_ms } => self.edit(|all, next| all.clean_deletes(at_ms, next)),
        }
    }

    /// Changes the catalogue, which needs the version of the state.
    fn edit(&mut self, change: impl FnOnce(&mut Catalogue, u64)) -> Result<ControlResponse, StateError> {
        change(Arc::make_mut(&mut self.catalogue), self.version);
        Ok(ControlResponse::Done)
    }

    /// Like [`ControlState::edit`], for a change that needs a lease.
    fn edit_under(
        &mut self,
        fence: &LeaseFence,
        change: impl FnOnce(&mut Catalogue, u64),
    ) -> Result<ControlResponse, StateError> {
        self.check(fence)?;
        self.edit(change)
    }

    /// Like [`ControlState::edit`], for a change that may be refused.
    fn try_edit(
        &mut self,
        change: impl FnOnce(&mut Catalogue, u64) -> Result<(), StateError>,
    ) -> Result<ControlResponse, StateError> {
        change(Arc::make_mut(&mut self.catalogue), self.version)?;
        Ok(ControlResponse::Done)
    }

    fn change_pushed(&mut self, change: PushedChange) -> Result<ControlResponse, StateError> {
        Arc::make_mut(&mut self.pushed).apply(change).map(|()| ControlResponse::Done)
    }

    fn establish(
        &mut self,
        settings: ClusterSettings,
        first: Vec<FirstIngester>,
    ) -> Result<ControlResponse, StateError> {
        if let Some(founded) = &self.settings {
            return Err(StateError::Conflict(format!(
                "the cluster {:?} is already bootstrapped",
                founded.name
            )));
        }
        let voters = first.iter().map(|first| first.node).take(planner::control_voters(first.len()));
        self.control = GroupPlacement::first(voters.collect());
        self.add_founders(first);
        self.settings = Some(Arc::new(settings));
        Ok(ControlResponse::Done)
    }

    /// Takes over the settings, shards and blocks of a lost cluster. Its members, their rights and their work in
    /// progress are dropped; samples that were in no block are lost.
    fn restore(
        &mut self,
        lost: Self,
        uuid: String,
        first: Vec<FirstIngester>,
    ) -> Result<ControlResponse, StateError> {
        let Some(settings) = lost.settings.clone() else {
            return Err(StateError::Conflict("the state to restore has no cluster settings".to_owned()));
        };
        if self.settings.is_none() {
            // Members that are still running may have seen later versions of the lost cluster than its last manifest.
            let version = lost.version + RECOVERY_LEAP;
            let last_epoch = lost.last_epoch + RECOVERY_LEAP;
            *self = Self { version, last_epoch, settings: None, ..lost };
            for node in std::mem::take(&mut self.members).into_keys() {
                self.take_rights(node);
            }
            for shard in Arc::make_mut(&mut self.shard_map).shards.values_mut() {
                *shard = GroupPlacement::default();
            }
        }
        self.establish(ClusterSettings { uuid, ..(*settings).clone() }, first)
    }

    fn add_founders(&mut self, first: Vec<FirstIngester>) {
        for FirstIngester { node, name, grpc_address } in first {
            let member = ClusterMember {
                node,
                epoch: Epoch(0),
                name,
                role: MemberRole::Ingester,
                zone: String::new(),
                grpc_address,
                http_address: String::new(),
                disk_id: String::new(),
                live: false,
                draining: false,
                heads_full: false,
            };
            self.next_node = self.next_node.max(node.0);
            self.members.insert(node, member);
        }
    }

    /// Ends the leases and jobs of a membership, and its say in the settings.
    fn take_rights(&mut self, node: NodeId) {
        self.wanted_settings.remove(&node);
        self.leases.retain(|_, lease| lease.holder != node);
        if self.catalogue.jobs().any(|(_, job)| job.lease.holder == node) {
            Arc::make_mut(&mut self.catalogue).abort_jobs_of(node);
        }
        if self.catalogue.imports_of(node) {
            Arc::make_mut(&mut self.catalogue).abort_imports_of(node);
        }
    }

    fn claim(
        &mut self,
        order: JobOrder,
        node: NodeId,
        member_epoch: Epoch,
    ) -> Result<ControlResponse, StateError> {
        self.check_membership(node, member_epoch)?;
        let job = JobId::of(&order);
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

    fn request_delete(
        &mut self,
        order: DeleteOrder,
        shards: &[ShardDelete],
        at_ms: TimestampMs,
    ) -> Result<ControlResponse, StateError> {
        if let Some(missing) = self.shard_ids().find(|id| shards.iter().all(|taken| taken.shard != *id)) {
            return Err(StateError::Conflict(format!("the delete is missing in the log of shard {missing}")));
        }
        Arc::make_mut(&mut self.catalogue).request_delete(order, shards, at_ms)?;
        Ok(ControlResponse::Done)
    }

    fn claim_import(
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

    fn commit_import(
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
        let settings = self.settings.as_ref().ok_or(StateError::NotFounded)?;
        let is_ours = |block: &BlockMeta| {
            self.shard_map.shards.contains_key(&block.shard)
                && block.external_labels == *settings.founding_labels()
                && block.cut_index == 0
                && (block.resolution_ms == 0 || self.level >= ClusterLevel::IMPORTED_SLOTS)
        };
        match blocks.iter().find(|block| !is_ours(block)) {
            None => Ok(()),
            Some(block) => Err(StateError::Conflict(format!(
                "block {} has a shard or external labels that are not this cluster's",
                block.id
            ))),
        }
    }

    pub(crate) fn check_membership(&self, node: NodeId, epoch: Epoch) -> Result<(), StateError> {
        if self.is_current(node, epoch) {
            return Ok(());
        }
        Err(StateError::Fenced(format!("node {node} has no live membership with epoch {epoch}")))
    }

    fn acquire(
        &mut self,
        name: String,
        node: NodeId,
        member_epoch: Epoch,
    ) -> Result<ControlResponse, StateError> {
        self.check_membership(node, member_epoch)?;
        if let Some(lease) = self.leases.get(&name) {
            let own = lease.holder == node;
            let fault = || StateError::Conflict(format!("lease {name:?} is held by node {}", lease.holder));
            return if own { Ok(ControlResponse::Leased { epoch: lease.epoch }) } else { Err(fault()) };
        }
        if self.leases.len() >= LEASES_MAX {
            return Err(StateError::Limit(format!("{LEASES_MAX} leases are held, which is the limit")));
        }
        let epoch = self.next_epoch();
        self.leases.insert(name, Lease { holder: node, epoch });
        Ok(ControlResponse::Leased { epoch })
    }

    fn publish(&mut self, meta: BlockMeta) -> Result<ControlResponse, StateError> {
        let published = Arc::make_mut(&mut self.catalogue).publish(meta);
        published.map(|_| ControlResponse::Done).map_err(StateError::Conflict)
    }

    fn release(&mut self, fence: &LeaseFence) -> Result<ControlResponse, StateError> {
        self.check(fence)?;
        self.leases.remove(&fence.lease);
        Ok(ControlResponse::Done)
    }

    /// Checks that a lease is still held with its epoch.
    ///
    /// # Errors
    /// [`StateError::Fenced`] if it is not.
    pub fn check(&self, fence: &LeaseFence) -> Result<(), StateError> {
        match self.leases.get(&fence.lease) {
            Some(lease) if lease.epoch == fence.epoch => Ok(()),
            _ => Err(StateError::Fenced(format!(
                "lease {:?} is no longer held with epoch {}",
                fence.lease, fence.epoch
            ))),
        }
    }

    fn next_epoch(&mut self) -> Epoch {
        self.last_epoch += 1;
        Epoch(self.last_epoch)
    }
}
