//! Commands of the control group and their responses, with their only encoding.
//!
//! Commands are JSON: there are few per second, they stay in logs and manifests for ever, and people read them when
//! something is wrong. Fields are only ever added, with defaults, and written only at a level that has them: a replica stops at
//! a field that it does not know, at any depth, since it would apply another command than the others.

mod needs;

use std::collections::BTreeMap;

use model::{BlockId, BlockMeta, Epoch, KnownFields, NodeId, ShardId, TimestampMs};
use serde::{Deserialize, Serialize};

use crate::delete::{DeleteAssessment, DeleteOrder, JobDelete, ShardDelete};
use crate::error::{FormatError, decode_json};
use crate::ha_pair::{ElectedReplica, HaReport};
use crate::history::HistoryChange;
use crate::import::ImportUnit;
use crate::job::{BadBlock, JobId, JobOrder};
use crate::level::ClusterLevel;
use crate::limits::SeriesLimits;
use crate::member::MemberRole;
use crate::placement::GroupName;
use crate::pushed::PushedChange;
use crate::query_blocks::QueryBlock;
use crate::scrape_jobs::DiscoveredJobs;
use crate::scrape_zones::TargetCounts;
use crate::settings::WantedSettings;
use crate::shard_map::ShardMap;
use crate::state::{ClusterSettings, ControlState, StateError};
use crate::uploaded_rules::RulesChange;

/// The lease under which a command is proposed. The command is refused if the lease now has another holder or epoch.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LeaseFence {
    /// Name of the lease.
    pub lease: String,
    /// Epoch from acquiring the lease.
    pub epoch: Epoch,
}

/// An ingester of the initial configuration: the first voters of the control group.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FirstIngester {
    /// Node id, from its position in the configuration.
    pub node: NodeId,
    /// Host name, unique among ingesters.
    pub name: String,
    /// `host:port` of its gRPC services.
    pub grpc_address: String,
}

/// A change of the control state.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ControlCommand {
    /// Bootstraps the cluster; once.
    Establish {
        /// Settings of all members.
        settings: ClusterSettings,
        /// First voters of the control group.
        ingesters: Vec<FirstIngester>,
    },
    /// Bootstraps the cluster with the blocks of a cluster that was completely lost; once.
    Restore {
        /// Last known control state of that cluster.
        state: Box<ControlState>,
        /// Random, like [`ClusterSettings::uuid`]: new blocks must not reuse names of the lost cluster.
        uuid: String,
        /// First voters of the control group.
        ingesters: Vec<FirstIngester>,
    },
    /// Adds a member or renews its membership. The same name in the same role is the same node with a new epoch.
    Join {
        /// Unique within the role.
        name: String,
        /// What the member does.
        role: MemberRole,
        /// Availability zone; may be empty.
        zone: String,
        /// `host:port` of the gRPC services.
        grpc_address: String,
        /// `host:port` of the HTTP server.
        http_address: String,
        /// Hexadecimal id of the data directory; empty without a disk.
        disk_id: String,
        /// Node to which the disk was assigned, if it remembers one.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        claimed: Option<NodeId>,
    },
    /// Ends a membership that lapsed or that its member gave up, and all leases of the member.
    Expire {
        /// Member to expire.
        node: NodeId,
        /// Ignored unless this is the member's current epoch.
        epoch: Epoch,
    },
    /// Starts or stops moving an ingester's replicas to other nodes.
    Drain {
        /// Ingester to drain.
        node: NodeId,
        /// `false` stops draining.
        draining: bool,
    },
    /// Removes a dead member that holds nothing. Its id is never reused.
    Forget {
        /// Member to remove.
        node: NodeId,
        /// Refused unless this is the member's current epoch.
        epoch: Epoch,
    },
    /// Sets the voters that a group should have, in the order in which they are preferred as leader.
    Place {
        /// Group to change.
        group: GroupName,
        /// Refused unless this is the current epoch of the placement.
        epoch: u64,
        /// Voters, preferred leader first.
        replicas: Vec<NodeId>,
    },
    /// Makes one of a shard's voters its preferred leader.
    PreferLeader {
        /// Shard to change.
        shard: ShardId,
        /// One of its voters.
        node: NodeId,
    },
    /// Reports, as the leader of a group, which nodes vote in it.
    ReportVoters {
        /// Group of the leader.
        group: GroupName,
        /// Epoch of the placement that the leader follows.
        epoch: u64,
        /// Voters according to Raft.
        voters: Vec<NodeId>,
    },
    /// Sets the first shard map; once.
    PlaceShards {
        /// Slots and replicas of all shards.
        map: ShardMap,
    },
    /// Adds a shard that will get half of another shard's slots; it owns nothing yet. Repeating it changes nothing.
    SplitShard {
        /// Shard that gives up the slots.
        parent: ShardId,
        /// Id of the new shard, the next free one.
        shard: ShardId,
        /// Voters of its Raft group.
        replicas: Vec<NodeId>,
    },
    /// Reports, as the leader of the parent, from what time a new shard owns its slots; the parent's log already has that
    /// time.
    BeginShard {
        /// The new shard.
        shard: ShardId,
        /// First millisecond, at the start of a window.
        from_ms: TimestampMs,
    },
    /// Adds a block that a shard's leader cut from its head.
    PublishBlock {
        /// Description of the block.
        meta: Box<BlockMeta>,
    },
    /// Adds a block that a shard's leader cut from its late head, unless it was added before. Level 4.
    PublishLateBlock {
        /// Description of the block.
        meta: Box<BlockMeta>,
        /// When the late head was cut, ms.
        cut_at_ms: TimestampMs,
    },
    /// Tombstones active or retired blocks for good: new queries do not read them, and their objects may be deleted.
    TombstoneBlocks {
        /// Blocks to tombstone.
        ids: Vec<BlockId>,
        /// Wall clock of the proposer, ms.
        at_ms: TimestampMs,
        /// The reason, for operators.
        reason: String,
        /// Lease of the proposer.
        fence: LeaseFence,
    },
    /// Removes tombstoned blocks whose objects were deleted.
    PurgeBlocks {
        /// Blocks to remove.
        ids: Vec<BlockId>,
        /// Lease of the proposer.
        fence: LeaseFence,
    },
    /// Claims a job: its inputs are reserved for this member until it commits or aborts, or its membership ends.
    /// Repeated in the same membership, it confirms the claim.
    ClaimJob {
        /// Work to do.
        order: JobOrder,
        /// Member that claims it.
        node: NodeId,
        /// Epoch of its membership; the claim ends with it.
        member_epoch: Epoch,
    },
    /// Finishes a job: activates its outputs and tombstones its inputs, at once.
    CommitJob {
        /// Job to finish.
        job: JobId,
        /// Epoch from claiming the job.
        epoch: Epoch,
        /// Uploaded blocks; empty if no samples were left.
        outputs: Vec<BlockMeta>,
        /// Wall clock of the proposer, ms.
        at_ms: TimestampMs,
    },
    /// Aborts a job: its inputs become free again.
    AbortJob {
        /// Job to abort.
        job: JobId,
        /// Epoch from claiming the job.
        epoch: Epoch,
        /// Inputs that are damaged, so that no job reads them again.
        bad: Vec<BadBlock>,
    },
    /// Claims a part of a foreign block: no other member imports it until this one commits or its membership ends.
    /// Repeated in the same membership, it confirms the claim; if the part is already imported, the response says so.
    ClaimImport {
        /// Part to import.
        unit: ImportUnit,
        /// Maximum number of blocks to write.
        outputs: u32,
        /// Member that claims it.
        node: NodeId,
        /// Epoch of its membership; the claim ends with it.
        member_epoch: Epoch,
    },
    /// Finishes an import: activates its blocks at once and records it as done.
    CommitImport {
        /// Part that was imported.
        unit: ImportUnit,
        /// Epoch from claiming the import.
        epoch: Epoch,
        /// Uploaded blocks; empty if the part has no samples.
        blocks: Vec<BlockMeta>,
        /// Wall clock of the proposer, ms.
        #[serde(default)]
        at_ms: TimestampMs,
    },
    /// Drops the notes that parts are imported, so that they can be imported again. Their blocks stay. Level 4.
    ForgetImports {
        /// Parts to forget; those that are not done are ignored.
        units: Vec<ImportUnit>,
    },
    /// Acquires a lease that no live member holds, or confirms the member's own.
    AcquireLease {
        /// Name of the lease.
        lease: String,
        /// Member that acquires it.
        node: NodeId,
        /// Epoch of its membership; the lease ends with it.
        member_epoch: Epoch,
    },
    /// Releases a lease.
    ReleaseLease {
        /// The lease and its epoch.
        fence: LeaseFence,
    },
    /// Deletes samples from the blocks cut before the delete; the heads of all shards already mask them. Repeating it
    /// changes nothing.
    RequestDelete {
        /// Samples to delete.
        order: DeleteOrder,
        /// Log index of the delete in each shard.
        shards: Vec<ShardDelete>,
        /// Wall clock of the proposer, ms.
        at_ms: TimestampMs,
    },
    /// Reports how many samples of blocks are deleted. Blocks never change, so any member may report this.
    AssessDeletes {
        /// Numbers of deleted samples.
        found: Vec<DeleteAssessment>,
    },
    /// Sets the retention, or changes what can be undone. Level 4.
    ChangeHistory {
        /// The change to make.
        change: HistoryChange,
    },
    /// Makes all current deletes final, and requests that blocks are rewritten for them.
    CleanDeletes {
        /// Wall clock of the proposer, ms.
        at_ms: TimestampMs,
    },
    /// Changes the groups of pushed metrics.
    ChangePushed {
        /// Push, failure or deletion.
        change: PushedChange,
    },
    /// Reports samples from a replica of an HA pair, which elects it if the elected one was silent for too long. The
    /// response names the elected one.
    HearReplica {
        /// Name of the pair.
        pair: String,
        /// Name of the replica.
        replica: String,
        /// Wall clock of the proposer, ms.
        at_ms: TimestampMs,
    },
    /// Like [`ControlCommand::HearReplica`], with the times of the samples. The response has the state of the pair. Level 4.
    HearSamples {
        /// Name of the pair.
        pair: String,
        /// What a replica sent.
        report: HaReport,
    },
    /// Raises the cluster level, since all members can read the new one. Level 1.
    RaiseLevel {
        /// The new level.
        level: ClusterLevel,
        /// First release that reads it, for error messages of members that do not know the level.
        release: String,
        /// Refused if a member joined after this membership. Only stored logs have another value than the highest.
        newest_member: Epoch,
    },
    /// Reports the settings of an ingester's file, and changes those of the cluster that a majority asks for. Level 4.
    WantSettings {
        /// Ingester that reports.
        node: NodeId,
        /// Refused unless this is the member's current epoch.
        epoch: Epoch,
        /// What its file says.
        wanted: WantedSettings,
        /// Wall clock of the proposer, for the borders of new labels. Level 5.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        at_ms: Option<TimestampMs>,
    },
    /// Notes that the cluster has claimed a bucket, so that no ingester claims a second one. Level 8.
    NoteBucket,
    /// Sets the limits on the number of series.
    SetSeriesLimits {
        /// Limits that replace the current ones.
        limits: SeriesLimits,
    },
    /// Reports whether an ingester's heads have reached their memory limit.
    ReportHeads {
        /// Ingester that reports.
        node: NodeId,
        /// Refused unless this is the member's current epoch.
        epoch: Epoch,
        /// `true` if no series can be added.
        full: bool,
    },
    /// Reports, as a scraper, how many targets each zone has. Level 5.
    ReportTargets {
        /// The targets that it has discovered.
        counts: TargetCounts,
    },
    /// Reports which jobs a scraper has discovered, in place of its last report. Level 6.
    ReportJobs {
        /// Scraper that reports.
        node: NodeId,
        /// Refused unless this is the member's current epoch.
        epoch: Epoch,
        /// All its jobs.
        jobs: DiscoveredJobs,
    },
    /// Reports how fast tenants write through a member, in place of its last report. Level 5.
    ReportRates {
        /// Member that reports.
        node: NodeId,
        /// Refused unless this is the member's current epoch.
        epoch: Epoch,
        /// Samples a second by tenant, refused ones included.
        rates: BTreeMap<String, u64>,
    },
    /// Makes all queriers refuse some queries. Level 5.
    BlockQuery {
        /// Replaces a block with the same key.
        block: QueryBlock,
    },
    /// Removes a block; repeating it changes nothing. Level 5.
    UnblockQuery {
        /// The pattern of the block.
        pattern: String,
        /// Its dashboard, if it has one. Level 8.
        #[serde(default, skip_serializing_if = "String::is_empty")]
        dashboard: String,
        /// Its panel, if it has one. Level 8.
        #[serde(default, skip_serializing_if = "String::is_empty")]
        panel: String,
    },
    /// Stores or deletes rule groups of the ruler API. Level 7.
    ChangeRules {
        /// Names the groups and their tenant.
        change: RulesChange,
    },
    /// Names the one tenant of a cluster without an access file. Refused if it has another. Level 11.
    ClaimSoleTenant {
        /// As the header of a request has it.
        name: String,
    },
    /// Requires the cluster key on all calls between members, since each member sends it. Level 1.
    RequireKey {
        /// Newest membership that the proposer checked; refused if a member joined after it.
        newest_member: Epoch,
    },
    /// Allows jobs to merge blocks again that were quarantined as damaged and have been found intact since.
    TakeBackBlocks {
        /// Blocks found intact.
        ids: Vec<BlockId>,
        /// Lease of the proposer.
        fence: LeaseFence,
    },
    /// Tombstones blocks whose retention ended, but keeps their objects until [`ControlCommand::TombstoneBlocks`]. Level 4.
    RetireBlocks {
        /// Blocks to retire.
        ids: Vec<BlockId>,
        /// Wall clock of the proposer, ms.
        at_ms: TimestampMs,
        /// The reason, for operators.
        reason: String,
        /// Lease of the proposer.
        fence: LeaseFence,
    },
    /// Makes retired blocks active again. Level 4.
    ReviveBlocks {
        /// Blocks that retention keeps now.
        ids: Vec<BlockId>,
        /// Lease of the proposer.
        fence: LeaseFence,
    },
}

/// Result of applying a command.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ControlResponse {
    /// The command was applied, now or earlier.
    Done,
    /// The member joined.
    Joined {
        /// Id of the member.
        node: NodeId,
        /// Epoch of the membership.
        epoch: Epoch,
    },
    /// The lease is held.
    Leased {
        /// Epoch of the lease, for every [`LeaseFence`].
        epoch: Epoch,
    },
    /// The job is claimed.
    Claimed {
        /// Id of the job.
        job: JobId,
        /// Epoch of the claim, needed to finish it.
        epoch: Epoch,
        /// Names of the blocks to write.
        outputs: Vec<BlockId>,
        /// Deletes to apply to the inputs.
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        deletes: Vec<JobDelete>,
    },
    /// The import is claimed.
    ImportClaimed {
        /// Epoch of the claim, needed to finish it.
        epoch: Epoch,
        /// Names of the blocks to write.
        outputs: Vec<BlockId>,
    },
    /// The unit was imported before.
    ImportDone,
    /// The replica from which an HA pair's samples are accepted.
    Elected {
        /// Name of the replica.
        replica: String,
    },
    /// The state of an HA pair.
    HaPair(ElectedReplica),
    /// The command was refused and changed nothing.
    Refused(StateError),
}

impl ControlCommand {
    /// Returns the command's encoding.
    pub fn encode(&self) -> Vec<u8> {
        serde_json::to_vec(self).expect("commands hold no map with non-text keys and no fallible serializer")
    }

    /// Decodes a command.
    ///
    /// # Errors
    /// [`FormatError::Malformed`] if the bytes are malformed, or from a newer version.
    pub fn decode(bytes: &[u8]) -> Result<Self, FormatError> {
        decode_json(bytes, "a control command").map(|KnownFields(command)| command)
    }

    /// Decodes a command like a member that reads levels up to `level`.
    ///
    /// # Errors
    /// See [`ControlCommand::decode`]; also if the command needs a higher level: one line that names the release to start.
    pub fn decode_at(bytes: &[u8], level: ClusterLevel) -> Result<Self, FormatError> {
        let command = Self::decode(bytes)?;
        let (needed, release) = command.needs();
        level.check_reads(needed, release, "a control command")?;
        Ok(command)
    }
}

impl ControlResponse {
    /// Returns the response's encoding.
    pub fn encode(&self) -> Vec<u8> {
        serde_json::to_vec(self).expect("responses hold no map with non-text keys and no fallible serializer")
    }

    /// Decodes a response.
    ///
    /// # Errors
    /// [`FormatError::Malformed`] if the bytes are malformed.
    pub fn decode(bytes: &[u8]) -> Result<Self, FormatError> {
        decode_json(bytes, "a control response")
    }
}
