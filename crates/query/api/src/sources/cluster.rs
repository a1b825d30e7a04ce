//! The members, shards, jobs and blocks of a cluster.
//!
//! The types that derive `Serialize` are responses of the HTTP API, so the names of their fields must stay.

use std::collections::BTreeMap;
use std::time::Duration;

use async_trait::async_trait;
use model::{BlockMeta, TimestampMs};
use serde::{Serialize, Serializer};
use storage::StorageError;

use crate::encoding::as_json;

/// One process of the cluster.
#[derive(Clone, Debug, Default, PartialEq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct MemberStatus {
    /// Node id of the process.
    pub node: u64,
    /// Unique within its role.
    pub name: String,
    /// Role of the member.
    pub role: String,
    /// Its zone; empty if not configured.
    pub zone: String,
    /// Whether its lease is valid.
    pub live: bool,
    /// Whether its replicas are being moved to other members.
    pub draining: bool,
    /// `host:port` of its gRPC services.
    pub grpc_address: String,
    /// `host:port` of its HTTP server.
    pub http_address: String,
    /// Its release, and the highest cluster level that it reads; `None` while unknown.
    #[serde(flatten, serialize_with = "serialize_software")]
    pub software: Option<(String, u32)>,
    /// The state of an ingester's disk and links; `None` if it does not report it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub health: Option<IngesterHealth>,
}

/// An ingester's disk, and its links to the ingesters with which it shares a group.
#[derive(Clone, Debug, Default, PartialEq, Serialize)]
pub struct IngesterHealth {
    /// How long a write to its log takes to become durable.
    #[serde(rename = "fsyncSeconds", serialize_with = "as_json::seconds")]
    pub fsync: Duration,
    /// The round trip to each peer, by name; `None` if the peer does not answer.
    #[serde(rename = "peers", serialize_with = "serialize_round_trips")]
    pub round_trips: BTreeMap<String, Option<Duration>>,
    /// What is slow or cut, for people. Each text follows the ingester's name.
    pub problems: Vec<String>,
}

/// The state of one replica of a Raft group, as the replica reports it.
#[derive(Clone, Debug, Default, PartialEq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct RaftStatus {
    /// `leader`, `follower`, `candidate`, `learner`, `failed`, or `unreadable` if a newer release wrote the next entry.
    pub state: String,
    /// Raft term of the replica.
    pub term: u64,
    /// The leader that it knows; 0 if none.
    pub leader: u64,
    /// The last entry of its log.
    pub last_log_index: u64,
    /// The last entry that it applied.
    pub applied_index: u64,
    /// Series in its head.
    pub series: u64,
    /// Samples in its head.
    pub samples: u64,
    /// Why it has stopped; empty while it runs.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub reason: String,
    /// Why this voter does not work, such as `has a hung disk`; empty if it works, and for a replica without a vote.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub fault: String,
    /// The receivers to which its shard sends from storage.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub receivers: Vec<ReceiverStatus>,
}

/// How far a shard has sent its samples to a receiver of remote write.
#[derive(Clone, Debug, Default, PartialEq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct ReceiverStatus {
    /// The receiver's name in the configuration.
    pub name: String,
    /// Everything that was stored longer ago than this is sent.
    pub behind_seconds: u64,
    /// The times between which samples were skipped or refused.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub skipped: Option<(TimestampMs, TimestampMs)>,
    /// The parts of that span in which they lie, oldest first.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub skipped_spans: Vec<(TimestampMs, TimestampMs)>,
    /// What is left of the span that is being sent again.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub resending: Option<(TimestampMs, TimestampMs)>,
}

/// A replica of a Raft group.
#[derive(Clone, Debug, Default, PartialEq, Serialize)]
pub struct ReplicaStatus {
    /// The node that holds it.
    pub node: u64,
    /// That node's name.
    pub name: String,
    /// Whether that node's lease is valid.
    pub live: bool,
    /// Whether it is being replaced.
    pub leaving: bool,
    /// `None` when it did not answer.
    #[serde(flatten)]
    pub raft: Option<RaftStatus>,
}

/// Shard with its replicas.
#[derive(Clone, Debug, Default, PartialEq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct ShardStatus {
    /// Id of the shard.
    pub shard: u32,
    /// How many of the 4,096 slots it owns.
    pub slots: u32,
    /// Where its blocks end and its head begins, ms; `None` before the first block.
    #[serde(rename = "publishedUntil", skip_serializing_if = "Option::is_none")]
    pub published_until_ms: Option<TimestampMs>,
    /// How many blocks of it queries read.
    pub blocks: u64,
    /// Their size in bytes.
    pub block_bytes: u64,
    /// Whether its replicas are on their target nodes.
    pub settled: bool,
    /// Its replicas, the preferred leader first.
    pub replicas: Vec<ReplicaStatus>,
}

/// A running job of a compactor.
#[derive(Clone, Debug, Default, PartialEq, Serialize)]
pub struct JobStatus {
    /// Id of the job.
    pub id: String,
    /// Member that claimed the job.
    pub holder: String,
    /// Whether it makes coarser samples instead of replacing its inputs.
    #[serde(rename = "kind", serialize_with = "serialize_job_kind")]
    pub downsamples: bool,
    /// How many blocks it reads.
    pub inputs: u64,
    /// The level of what it writes.
    pub level: u8,
}

/// Another cluster that queries read.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct OtherCluster {
    /// Its name in the configuration.
    pub name: String,
    /// Why it does not answer; empty while it does.
    pub error: String,
    /// The clusters that are read through this one.
    pub clusters: Vec<ReadCluster>,
    /// The release of the querier that answers; empty when none ever did.
    pub release: String,
    /// Time since its last response; `None` if it never responded.
    pub silent_for: Option<Duration>,
    /// The round-trip time of an empty request; `None` if not measured yet.
    pub round_trip: Option<Duration>,
}

/// A cluster that is read by way of an [`OtherCluster`].
#[derive(Clone, Debug, Default, PartialEq, Serialize)]
pub struct ReadCluster {
    /// Name that the cluster announces.
    pub name: String,
    /// Its external labels.
    pub labels: BTreeMap<String, String>,
    /// No sample is older, ms; `None` when that is not known.
    #[serde(rename = "minTime", skip_serializing_if = "Option::is_none")]
    pub start_ms: Option<TimestampMs>,
}

/// The cluster as of now.
#[derive(Clone, Debug, Default, PartialEq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct ClusterStatus {
    /// Its name; empty before it was bootstrapped.
    pub name: String,
    /// The labels that distinguish its series from those of other clusters.
    pub external_labels: BTreeMap<String, String>,
    /// The version of the control state that this status describes.
    pub version: u64,
    /// The cluster level, which decides what members may write.
    pub level: u32,
    /// Why the level is not higher; empty when no higher one is to come.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub next_level: String,
    /// Whether a group has too few replicas to survive the loss of an ingester. A warning says why.
    #[serde(skip_serializing_if = "as_json::is_default")]
    pub lacks_redundancy: bool,
    /// All members, live or not.
    pub members: Vec<MemberStatus>,
    /// The replicas of the control group.
    pub control: Vec<ReplicaStatus>,
    /// All shards, by id.
    pub shards: Vec<ShardStatus>,
    /// The jobs that are running.
    pub jobs: Vec<JobStatus>,
    /// Warnings that name the members that did not answer.
    #[serde(skip)]
    pub warnings: Vec<String>,
}

/// A block of the catalogue.
#[derive(Clone, Debug, PartialEq)]
pub struct BlockStatus {
    /// Catalogue entry of the block.
    pub meta: BlockMeta,
    /// Why no new query reads it, when none does.
    pub tombstoned: Option<String>,
    /// Why no job merges it, when it turned out to be damaged.
    pub quarantined: Option<String>,
    /// Number of deletes that readers apply to it.
    pub deletes: usize,
}

/// Makes a page of blocks. It sorts all of them, so it is not for async threads.
pub type ListBlocks = Box<dyn FnOnce() -> BlocksPage + Send>;

/// Some of the blocks.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct BlocksPage {
    /// How many blocks there are in all.
    pub total: usize,
    /// The requested blocks, latest end first.
    pub blocks: Vec<BlockStatus>,
}

/// Statistics of the series with one value of the limited label.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct LimitedValue {
    /// Value of the label.
    pub value: String,
    /// How many series have it.
    pub series: u64,
    /// The series limit; 0 for no limit.
    pub limit: u64,
    /// Whether new ones are refused.
    pub refuses: bool,
    /// By how many series it grew.
    pub grown: i64,
    /// The period of that growth, in seconds.
    pub grown_seconds: u64,
    /// The metrics with the most series, estimated, the largest first.
    #[serde(serialize_with = "as_json::named_values")]
    pub metrics: Vec<(String, u64)>,
    /// The labels of the first metric with the most values, the largest first.
    pub labels: Vec<String>,
}

/// Limits of series, and how close they are.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct SeriesLimits {
    /// The label whose values have limits; empty when none has.
    pub label: String,
    /// How many series there are.
    pub series: u64,
    /// The total series limit; 0 for no limit.
    pub limit: u64,
    /// Whether a shard has its share of the total limit, and so refuses the new series of everybody.
    #[serde(rename = "totalReached")]
    pub is_total_reached: bool,
    /// Ingesters whose memory for heads is full, so that no series is added to their shards.
    pub full_ingesters: Vec<String>,
    /// The values with the most series, the largest first.
    pub values: Vec<LimitedValue>,
    /// Warnings that name the members that did not answer.
    #[serde(skip)]
    pub warnings: Vec<String>,
}

/// An HA pair of senders.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct HaPairStatus {
    /// The values of the labels that name it.
    pub name: String,
    /// The replica whose samples are stored.
    pub elected: String,
    /// When it was elected; `last_seen_ms` for an election before cluster level 4.
    #[serde(rename = "electedAt", serialize_with = "as_json::rfc3339")]
    pub elected_ms: TimestampMs,
    /// When its samples were last recorded, which happens every 15 seconds.
    #[serde(rename = "lastSeen", serialize_with = "as_json::rfc3339")]
    pub last_seen_ms: TimestampMs,
}

/// Provides the status of the cluster.
#[async_trait]
pub trait ClusterSource: Send + Sync {
    /// Returns the cluster as of now.
    ///
    /// # Errors
    /// When no member could be reached.
    async fn cluster(&self) -> Result<ClusterStatus, StorageError>;

    /// Returns the limits of series, and at most `values_max` values.
    ///
    /// # Errors
    /// When no member could be reached.
    async fn limits(&self, values_max: usize) -> Result<SeriesLimits, StorageError>;

    /// Returns the HA pairs, ordered by name.
    ///
    /// # Errors
    /// When the cluster is not known yet.
    fn ha_pairs(&self) -> Result<Vec<HaPairStatus>, StorageError>;

    /// Returns a function that lists at most `limit` blocks from `offset` on.
    ///
    /// # Errors
    /// When the cluster is not known yet.
    fn blocks(&self, offset: usize, limit: usize) -> Result<ListBlocks, StorageError>;

    /// Returns a warning if the control state, with its limits, blocks and deletes, is not known to be current.
    fn describe_outdated_state(&self) -> Option<String> {
        None
    }

    /// Returns the retention in force, if the cluster has one.
    fn retention(&self) -> Option<super::RetentionStatus> {
        None
    }

    /// Returns the other clusters that queries read.
    fn others(&self) -> Vec<OtherCluster> {
        Vec::new()
    }
}

fn serialize_software<S: Serializer>(
    software: &Option<(String, u32)>,
    serializer: S,
) -> Result<S::Ok, S::Error> {
    #[derive(Serialize)]
    struct Software<'a> {
        release: &'a str,
        level: u32,
    }
    software.as_ref().map(|(release, level)| Software { release, level: *level }).serialize(serializer)
}

fn serialize_round_trips<S: Serializer>(
    round_trips: &BTreeMap<String, Option<Duration>>,
    serializer: S,
) -> Result<S::Ok, S::Error> {
    #[derive(Serialize)]
    #[serde(rename_all = "camelCase")]
    struct Peer<'a> {
        name: &'a str,
        #[serde(skip_serializing_if = "Option::is_none")]
        round_trip_seconds: Option<f64>,
    }
    serializer.collect_seq(round_trips.iter().map(|(name, round_trip)| Peer {
        name,
        round_trip_seconds: round_trip.map(|time| time.as_secs_f64()),
    }))
}

fn serialize_job_kind<S: Serializer>(downsamples: &bool, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.serialize_str(if *downsamples { "downsample" } else { "merge" })
}
