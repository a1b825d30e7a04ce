//! What a cluster that was restored from its bucket remembers of the lost one.

use std::collections::BTreeMap;

use model::{ShardId, TimestampMs};
use serde::{Deserialize, Serialize};

/// Indexes reserved for the logs between two recoveries: three thousand years at ten entries a second.
const INDEXES_PER_RECOVERY: u64 = 1_000_000_000_000;

/// The last recovery of a cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RecoveryOrigin {
    /// Version of the manifest that was restored.
    pub version: u64,
    /// The first state of each shard. It is fixed here so that all replicas build the same one. Level 4; empty before.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub shards: BTreeMap<ShardId, ShardSeed>,
    /// Uuid of the cluster whose shipped alert states were restored.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub alerts_of: Option<String>,
}

/// How the replicas of a recovered shard build their first state.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ShardSeed {
    /// End (exclusive) of the shard's blocks in the manifest.
    pub published_until_ms: TimestampMs,
    /// `None` if the bucket has no log of the shard.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub log: Option<ShippedLogEnd>,
}

/// The end of a shard's log in the bucket.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ShippedLogEnd {
    /// Uuid of the cluster that shipped it.
    pub uuid: String,
    /// Index of its last entry.
    pub index: u64,
}

/// Returns the index after which a shard's log continues after this many recoveries. It is above all indexes of the lost logs,
/// which blocks and deletes still name.
pub fn first_index(recoveries: u32) -> u64 {
    u64::from(recoveries) * INDEXES_PER_RECOVERY
}
