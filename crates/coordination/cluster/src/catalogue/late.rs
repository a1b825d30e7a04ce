//! Blocks of late samples in the catalogue: they overlap published windows, and leave the boundary where it is.
//!
//! Invariant: the late blocks of a shard are added in the order of their [`LatePosition`], each once.

use super::*;

/// The position of a block among the late blocks of its shard.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct LatePosition {
    /// When its late head was cut, ms; grows with each cut.
    pub cut_at_ms: TimestampMs,
    /// The start of its range, ms.
    pub start_ms: TimestampMs,
}

/// The late blocks that a shard has published, also those that were merged since.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PublishedLate {
    /// The block that was published last.
    pub last: LatePosition,
    /// The greatest end of their ranges (exclusive, ms).
    pub until_ms: TimestampMs,
}

impl Catalogue {
    /// Returns what a shard has published of late samples; `None` before its first such block.
    pub fn published_late(&self, shard: ShardId) -> Option<PublishedLate> {
        self.published_late.get(&shard).copied()
    }

    /// Returns whether a late block was published, even if it has been merged and purged since.
    pub fn has_published_late(&self, shard: ShardId, position: LatePosition) -> bool {
        self.published_late(shard).is_some_and(|published| position <= published.last)
    }

    /// Adds a block cut from a late head; intervals of its time are made again. Repeating it changes nothing.
    /// `version` is the state's version from this command on.
    pub(crate) fn publish_late(&mut self, meta: BlockMeta, cut_at_ms: TimestampMs, version: u64) {
        let last = LatePosition { cut_at_ms, start_ms: meta.range.start };
        if self.has_published_late(meta.shard, last) {
            return;
        }
        let before_ms = self.published_late(meta.shard).map_or(TimestampMs::MIN, |known| known.until_ms);
        let until_ms = before_ms.max(meta.range.end);
        self.published_late.insert(meta.shard, PublishedLate { last, until_ms });
        let is_late = self.outdate_intervals(&meta, cut_at_ms, version, ClusterLevel::LATE_SAMPLES);
        // It needs no notes of deletes: a shard answers a delete only when the blocks cut before it are here.
        self.blocks.insert(meta.id, Arc::new(BlockEntry { is_late, ..BlockEntry::active(meta) }));
    }
}
