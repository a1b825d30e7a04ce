//! The control state: applies commands, and encodes snapshots.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;

use model::{Epoch, NodeId, ShardId};
use serde::{Deserialize, Serialize};

use crate::catalogue::Catalogue;
use crate::command::{ControlCommand, ControlResponse, LeaseFence};
use crate::error::{FormatError, decode_json};
use crate::ha_pair::ElectedReplica;
use crate::lease::Leases;
use crate::level::ClusterLevel;
use crate::limits::SeriesLimits;
use crate::member::{ClusterMember, MemberRole};
use crate::placement::{GroupName, GroupPlacement};
use crate::pushed::{PushedChange, PushedGroups};
use crate::query_blocks::QueryBlock;
use crate::retention::ClusterRetention;
use crate::scrape_jobs::DiscoveredJobs;
use crate::scrape_zones::{TargetCounts, ZONES_MAX};
use crate::settings::{EarlierLabels, WantedSettings};
use crate::shard_map::ShardMap;
use crate::uploaded_rules::UploadedRules;

mod blocks;
mod bootstrap;
mod execute;
mod history;
mod jobs;
mod leases;
mod limits;
mod members;
mod placements;
mod rebuild;
mod recovery;

pub use rebuild::SurveyedBlock;

/// Maximum number of members, including dead ones; further joins are refused.
const MEMBERS_MAX: usize = 10_000;

/// Settings of all members. Those of [`WantedSettings`] can change; the others are fixed when the cluster is bootstrapped.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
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
    /// Highest level that the bootstrapping release read; 0 before level 4. Defaults that a release changes stay as they were
    /// for older clusters.
    #[serde(rename = "founder_level", default, skip_serializing_if = "ClusterLevel::is_first")]
    pub bootstrap_level: ClusterLevel,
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
    /// The cluster is not bootstrapped yet: retry.
    #[error("the cluster is not bootstrapped yet")]
    #[serde(rename = "not_founded")]
    NotBootstrapped,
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
    /// Whether the cluster has claimed a bucket. Level 8.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_bucket: bool,
    /// `None` before the cluster was bootstrapped.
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
    pub leases: Leases,
    /// Metrics pushed by batch jobs.
    #[serde(default)]
    pub pushed: Arc<PushedGroups>,
    /// Elected replica of each HA pair.
    #[serde(default)]
    pub ha_pairs: Arc<BTreeMap<String, ElectedReplica>>,
    /// Limits on the number of series.
    #[serde(default, skip_serializing_if = "has_no_limits")]
    pub series_limits: Arc<SeriesLimits>,
    /// The numbers of scrape targets by zone. Level 5.
    #[serde(default, skip_serializing_if = "TargetCounts::is_empty")]
    pub target_counts: TargetCounts,
    /// The jobs of each live scraper that has reported under its present membership. Level 6.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub scrape_jobs: BTreeMap<NodeId, Arc<DiscoveredJobs>>,
    /// The samples a second that tenants with a rate for the cluster send to each live member. Level 5.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub tenant_rates: BTreeMap<NodeId, Arc<BTreeMap<String, u64>>>,
    /// Queries that were blocked through the API, the oldest first. Level 5.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub query_blocks: Arc<Vec<QueryBlock>>,
    /// The rule groups of the ruler API. Level 7.
    #[serde(default, skip_serializing_if = "UploadedRules::is_empty")]
    pub uploaded_rules: UploadedRules,
    /// The first tenant that wrote while there was no access file. Level 11.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub sole_tenant: Option<String>,
    next_node: u64,
    last_epoch: u64,
}

fn has_no_limits(limits: &Arc<SeriesLimits>) -> bool {
    limits.is_default()
}

impl ControlState {
    /// The longest encoding that is accepted in parts: about four million blocks. S3 takes a manifest of at most 5 GiB.
    pub const BYTES_MAX: u64 = 4 << 30;

    /// Returns an empty state at the newest level. The default has the first level, at which every log begins.
    pub fn newest() -> Self {
        Self { level: ClusterLevel::NEWEST, ..Self::default() }
    }

    /// Applies a command. The version grows even if the command is refused.
    pub fn apply(&mut self, command: ControlCommand) -> ControlResponse {
        self.version += 1;
        let response = self.execute(command);
        // The level is reached by a raise, a bootstrap or a recovery.
        if response.is_ok()
            && self.level >= ClusterLevel::REPLACED_INTERVALS
            && self.catalogue.lacks_only_copies()
        {
            Arc::make_mut(&mut self.catalogue).note_only_copies();
        }
        response.unwrap_or_else(ControlResponse::Refused)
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

    /// Returns the version that this state would have if its cluster had been restored that often.
    pub fn version_with_recoveries(&self, recoveries: u32) -> u64 {
        u64::from(recoveries) * RECOVERY_LEAP + self.version % RECOVERY_LEAP
    }

    /// Returns what a scraper needs: the state without its parts that grow with the data or the rules. Commands must not be applied to it.
    #[must_use]
    pub fn summary(&self) -> Self {
        let (catalogue, leases, pushed, ha_pairs, query_blocks, uploaded_rules) = Default::default();
        Self {
            catalogue,
            leases,
            pushed,
            ha_pairs,
            query_blocks,
            uploaded_rules,
            last_epoch: 0,
            ..self.clone()
        }
    }

    /// Encodes the state as JSON.
    pub fn encode(&self) -> Vec<u8> {
        serde_json::to_vec(self).expect("all keys are text or numbers, and no serializer fails")
    }

    /// Returns the length of the encoding. Takes as long as encoding, but no memory.
    pub fn encoded_bytes(&self) -> u64 {
        let mut count = ByteCount(0);
        serde_json::to_writer(&mut count, self).expect("neither the serializers nor the counter fail");
        count.0
    }

    /// Decodes a state.
    ///
    /// # Errors
    /// If the bytes are malformed, or have a level that this release does not read.
    pub fn decode(bytes: &[u8]) -> Result<Self, FormatError> {
        let state: Self = decode_json(bytes, "a control state")?;
        ClusterLevel::NEWEST.check_reads(state.level, "", "the cluster's state")?;
        Ok(state)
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

    fn claim_sole_tenant(&mut self, name: String) -> Result<ControlResponse, StateError> {
        if *self.sole_tenant.get_or_insert_with(|| name.clone()) != name {
            return Err(StateError::Conflict("another tenant has written first".to_owned()));
        }
        Ok(ControlResponse::Done)
    }

    fn report_targets(&mut self, counts: TargetCounts) -> Result<ControlResponse, StateError> {
        if counts.by_zone.len() > ZONES_MAX {
            return Err(StateError::Limit(format!("targets are counted in at most {ZONES_MAX} zones")));
        }
        self.target_counts = counts;
        Ok(ControlResponse::Done)
    }

    fn report_jobs(
        &mut self,
        node: NodeId,
        epoch: Epoch,
        jobs: DiscoveredJobs,
    ) -> Result<ControlResponse, StateError> {
        self.check_membership(node, epoch)?;
        if jobs.is_too_large() {
            return Err(StateError::Limit(format!(
                "a scraper reports at most {} jobs",
                DiscoveredJobs::JOBS_MAX
            )));
        }
        self.scrape_jobs.insert(node, Arc::new(jobs));
        Ok(ControlResponse::Done)
    }

    /// Ends the leases and jobs of a membership, its say in the settings, its scrape jobs, and its share of the tenants' rates.
    fn take_rights(&mut self, node: NodeId) {
        self.wanted_settings.remove(&node);
        self.scrape_jobs.remove(&node);
        self.tenant_rates.remove(&node);
        self.leases.remove_held_by(node);
        if self.catalogue.jobs().any(|(_, job)| job.lease.holder == node) {
            Arc::make_mut(&mut self.catalogue).abort_jobs_of(node);
        }
        if self.catalogue.imports_of(node) {
            Arc::make_mut(&mut self.catalogue).abort_imports_of(node);
        }
    }

    pub(crate) fn check_membership(&self, node: NodeId, epoch: Epoch) -> Result<(), StateError> {
        if self.is_current(node, epoch) {
            return Ok(());
        }
        Err(StateError::Fenced(format!("node {node} has no live membership with epoch {epoch}")))
    }

    fn next_epoch(&mut self) -> Epoch {
        self.last_epoch += 1;
        Epoch(self.last_epoch)
    }
}

struct ByteCount(u64);

impl io::Write for ByteCount {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0 += bytes.len() as u64;
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
