//! Tracks changes to a view's samples since an earlier view, so that cached results can be reused.

use std::collections::BTreeMap;

use model::{ShardId, TimestampMs};

/// A moment in the history of all samples, as the replicas count it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DataMark {
    /// Stands for everything that changes samples of any time at once. Marks that differ in it have nothing in common.
    pub era: u64,
    /// How far the changes of each shard were counted.
    pub shards: BTreeMap<ShardId, ShardMark>,
    /// For a view of several clusters: the mark of each, by its uuid.
    pub clusters: BTreeMap<String, DataMark>,
}

/// How far one replica had counted the changes of its shard.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ShardMark {
    /// Identifies the replica's in-memory state: the count has no meaning for any other.
    pub memory: u64,
    /// How many changes there were.
    pub count: u64,
    /// Identifies the log entry of the last one, by which other replicas find their own count; 0 if unknown.
    pub entry_hash: u64,
}

/// The changes since a mark.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DataChanges {
    /// The moment of the response. Whatever is read through the view later shows all changes up to it.
    pub now: DataMark,
    /// All samples before this time (exclusive, ms) are as they were at the mark; `TimestampMs::MIN` when that is not known.
    pub unchanged_until_ms: TimestampMs,
    /// The warnings that the view may give for the clusters that it leaves out because they are known to be away. They are a part of
    /// the era, so a result that has them ends when such a cluster is back.
    pub absence_warnings: Vec<String>,
}
