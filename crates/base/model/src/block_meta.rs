//! Metadata of a block: enough to prune it, to open it with one read, and to verify its bytes.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::{BlockId, BlockRange, ShardId, SortRange, TimestampMs};

/// One of a block's objects in the bucket.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ObjectMeta {
    /// Key of the object, without the bucket's prefix.
    pub key: String,
    /// Size of the object in bytes.
    pub size_bytes: u64,
    /// Size of the Parquet footer and page index at its end, which are read first with one range request.
    pub tail_bytes: u64,
    /// CRC-32C of the whole object.
    pub crc32c: u32,
}

/// An immutable block of one shard.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct BlockMeta {
    /// Unique name; contains the end of the block's range.
    pub id: BlockId,
    /// Shard whose head the block was cut from.
    pub shard: ShardId,
    /// Time range that contains all samples.
    pub range: BlockRange,
    /// 0 if cut from a head; each compaction adds one.
    pub level: u8,
    /// Index of the cut in the shard's log; the minimum of the parents' if merged, 0 if any part was imported. Deletes
    /// with a greater index concern the block.
    pub cut_index: u64,
    /// Number of series.
    pub series: u64,
    /// Number of samples.
    pub samples: u64,
    /// Labels that identify the cluster; part of every series.
    pub external_labels: BTreeMap<String, String>,
    /// Blocks from which it was merged; empty if cut from a head.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub parents: Vec<BlockId>,
    /// Length of the intervals in ms, if the block is downsampled; 0 for raw samples.
    #[serde(default, skip_serializing_if = "is_raw")]
    pub resolution_ms: i64,
    /// Part of the shard's series that the block may contain.
    #[serde(default, skip_serializing_if = "SortRange::is_all")]
    pub sort_range: SortRange,
    /// Object with labels and postings (`series.parquet`).
    pub series_object: ObjectMeta,
    /// Object with encoded samples (`chunks.parquet`).
    pub chunks_object: ObjectMeta,
}

impl BlockMeta {
    /// Returns when a block of late samples was cut; `None` for other blocks. Only its name begins with a time after its range.
    pub fn late_cut_ms(&self) -> Option<TimestampMs> {
        let named_ms = TimestampMs((self.id.0 >> 80) as i64);
        (self.parents.is_empty() && named_ms > self.range.end).then_some(named_ms)
    }
}

fn is_raw(resolution_ms: &i64) -> bool {
    *resolution_ms == 0
}
