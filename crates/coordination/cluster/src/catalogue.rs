//! The committed set of blocks.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use model::{BlockId, BlockMeta, BlockRange, Epoch, NodeId, ShardId, TimeRange, TimestampMs};
use serde::{Deserialize, Serialize};

use crate::delete::{DeleteId, DeleteRequest};
use crate::import::ImportState;
use crate::job::{BadBlock, CompactionJob, JobId, JobOrder};
use crate::level::ClusterLevel;
use crate::selector_retention::SelectorRetention;

mod deletes;
mod expiry;
mod imports;
mod intervals;
mod jobs;
mod late;
mod losses;
mod only_copy;
mod pages;
mod past_deletes;
mod rebuild;
mod replacements;
mod retention;
mod undo;

pub use late::{LatePosition, PublishedLate};
use pages::PagedBlocks;
pub use pages::{BlockExtent, BlockPage};

/// Whether a block may be read.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum BlockState {
    /// Queries read the block.
    Active,
    /// New queries do not read it; its objects may be deleted once no earlier query can still be running.
    Tombstoned {
        /// Wall clock of the proposer, ms since the epoch.
        at_ms: TimestampMs,
        /// The reason, for operators.
        reason: String,
        /// First version of the control state without the block. A query that started with an earlier version may still
        /// read it.
        #[serde(default)]
        version: u64,
    },
}

/// Why the objects of a tombstoned block are kept, other than for a longer retention.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum KeepReason {
    /// It is a copy of what a delete masked in a head, and becomes active if the delete is cancelled.
    Delete(DeleteId),
    /// An operator gave it up, and may take that back.
    Forgotten,
    /// It was rewritten for retention rules, and becomes active if they change.
    Expired {
        /// See [`crate::ExpiryOrder::keep_ms`].
        keep_ms: i64,
    },
}

/// One block of the catalogue.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BlockEntry {
    /// Description of the block; never changes.
    pub meta: BlockMeta,
    /// Whether it may be read.
    pub state: BlockState,
    /// Why no job merges this damaged block; `None` if it is intact. Queries still request it, and report it as
    /// missing.
    #[serde(rename = "set_aside", default, skip_serializing_if = "Option::is_none")]
    pub quarantined: Option<String>,
    /// Deletes that concern samples of the block; readers omit those samples. The value is the maximum number of
    /// samples deleted, if known.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub deletes: BTreeMap<DeleteId, Option<u64>>,
    /// Windows in which a downsampling found no samples in the block, so that no intervals are made for them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub without_samples: Vec<BlockRange>,
    /// Whether coarser blocks of its time may lack its samples, or keep deleted ones. It is then downsampled whole, and the new
    /// intervals replace the old ones or are merged with them. Level 4.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_late: bool,
    /// Whether its tombstone can still be taken back; its objects are not deleted meanwhile. Level 4.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_retired: bool,
    /// Set while an operator can make this tombstoned block active. Level 4.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub kept_for: Option<KeepReason>,
    /// How many of its series belong to each retention rule; `None` until they are counted. Level 4.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub series_by_rule: Option<Vec<u64>>,
    /// See [`Catalogue::only_copy`]. Level 5.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    only_copy: Option<BlockRange>,
}

impl BlockEntry {
    /// Returns whether queries read the block, or may do so again.
    pub fn is_needed(&self) -> bool {
        self.state == BlockState::Active || self.is_retired || self.kept_for.is_some()
    }

    /// Returns [`crate::ExpiryOrder::keep_ms`] of the job that replaced the block, while that can be undone.
    pub fn expired_keep_ms(&self) -> Option<i64> {
        match self.kept_for {
            Some(KeepReason::Expired { keep_ms }) => Some(keep_ms),
            _ => None,
        }
    }

    fn active(meta: BlockMeta) -> Self {
        let deletes = BTreeMap::new();
        let without_samples = Vec::new();
        Self {
            meta,
            state: BlockState::Active,
            quarantined: None,
            deletes,
            without_samples,
            is_late: false,
            is_retired: false,
            kept_for: None,
            series_by_rule: None,
            only_copy: None,
        }
    }
}

/// All blocks, and the time until which each shard is published.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Catalogue {
    blocks: PagedBlocks,
    /// End (exclusive, ms) of the newest published window per shard: blocks hold earlier samples, the head later ones.
    published_until_ms: BTreeMap<ShardId, TimestampMs>,
    /// The blocks of late samples, per shard. Level 4.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    published_late: BTreeMap<ShardId, PublishedLate>,
    /// Jobs in progress.
    #[serde(default)]
    jobs: BTreeMap<JobId, CompactionJob>,
    /// Block names that were reserved but never became blocks, with the time this was noticed (ms). Their objects may
    /// exist.
    #[serde(default)]
    orphans: BTreeMap<BlockId, Option<TimestampMs>>,
    /// Deletes that concern, or will concern, some block.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    deletes: BTreeMap<DeleteId, DeleteRequest>,
    /// Finished deletes, the latest last.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    finished_deletes: Vec<DeleteId>,
    /// Cancelled deletes, the latest last. Level 4.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    cancelled_deletes: Vec<DeleteId>,
    /// The deletes that imports apply. Level 11.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    past_deletes: Option<Arc<past_deletes::PastDeletes>>,
    /// How often deleted samples were brought back. Level 4.
    #[serde(default, skip_serializing_if = "is_zero")]
    restorations: u64,
    /// Started and finished imports, by the text of their unit.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    imports: BTreeMap<String, ImportState>,
    /// Number of finished imports whose notes were dropped. Level 4.
    #[serde(default, skip_serializing_if = "imports::is_zero")]
    imports_forgotten: usize,
    /// Greatest end (exclusive, ms) of the raw blocks that retention deleted, per shard: the samples behind older intervals
    /// are gone.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    retired_until_ms: BTreeMap<ShardId, TimestampMs>,
    /// Log index of the latest acknowledged delete, per shard.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    deleted_until_index: BTreeMap<ShardId, u64>,
    /// The retention rules in force. Level 4.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    selector_retention: Option<Arc<SelectorRetention>>,
    /// Whether blocks of intervals say when they are the only copy of their samples. Level 5.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    notes_only_copies: bool,
}

fn is_zero(count: &u64) -> bool {
    *count == 0
}

impl Catalogue {
    /// Returns a block in any state.
    pub fn get(&self, id: BlockId) -> Option<&Arc<BlockEntry>> {
        self.blocks.get(&id)
    }

    /// Returns all blocks in the order of their ids.
    pub fn iter(&self) -> impl Iterator<Item = &Arc<BlockEntry>> {
        self.blocks.values()
    }

    /// Returns the blocks that queries read.
    pub fn active(&self) -> impl Iterator<Item = &BlockMeta> {
        self.blocks.values().filter(|entry| entry.state == BlockState::Active).map(|entry| &entry.meta)
    }

    /// Returns the damaged blocks that queries read and jobs no longer merge.
    pub fn active_quarantined(&self) -> impl Iterator<Item = &Arc<BlockEntry>> {
        let is_quarantined =
            |entry: &&Arc<BlockEntry>| entry.state == BlockState::Active && entry.quarantined.is_some();
        self.blocks.values().filter(is_quarantined)
    }

    /// Returns the blocks that queries read and that may hold samples in a closed range. Blocks of other times cost nothing.
    pub fn active_in(&self, range: TimeRange) -> impl Iterator<Item = &BlockMeta> {
        self.blocks.active_in(range)
    }

    /// Returns the blocks that queries read and that another catalogue does not have in any state.
    pub fn active_beyond<'a>(&'a self, other: &'a Self) -> impl Iterator<Item = &'a BlockMeta> {
        self.blocks.active_beyond(&other.blocks)
    }

    /// Returns all blocks that another version of the catalogue lacks or has in another state, and their neighbours in the same pages.
    pub fn unshared_with<'a>(&'a self, other: &'a Self) -> impl Iterator<Item = &'a Arc<BlockEntry>> {
        self.blocks.unshared_with(&other.blocks)
    }

    /// Returns what the blocks that queries read cover; `None` if there are none.
    pub fn extent(&self) -> Option<BlockExtent> {
        self.blocks.extent()
    }

    /// Returns the number of blocks in any state.
    pub fn block_count(&self) -> usize {
        self.blocks.len()
    }

    /// Returns the pages of all blocks, in the order of their ids.
    pub fn pages(&self) -> impl Iterator<Item = &Arc<BlockPage>> {
        self.blocks.pages()
    }

    /// Returns this catalogue with other blocks; `None` unless the pages are those of one catalogue.
    pub fn with_pages(&self, pages: Vec<Arc<BlockPage>>) -> Option<Self> {
        Some(Self { blocks: PagedBlocks::from_pages(pages)?, ..self.clone() })
    }

    /// Returns the time (ms) at which a shard's blocks end and its head begins: `TimestampMs::MIN` before the first
    /// publication.
    pub fn published_until_ms(&self, shard: ShardId) -> TimestampMs {
        self.published_until_ms.get(&shard).copied().unwrap_or(TimestampMs::MIN)
    }

    /// Returns the end (exclusive, ms) of the newest raw block of a shard that retention deleted, `TimestampMs::MIN` at first.
    pub fn retired_until_ms(&self, shard: ShardId) -> TimestampMs {
        self.retired_until_ms.get(&shard).copied().unwrap_or(TimestampMs::MIN)
    }

    /// Returns the time against which retention measures age: `now_ms`, or the end of the newest block if that is earlier.
    pub fn age_reference_ms(&self, now_ms: TimestampMs) -> TimestampMs {
        self.iter().map(|entry| entry.meta.range.end).max().map_or(now_ms, |newest_ms| newest_ms.min(now_ms))
    }

    /// Adds a block cut by a shard's leader. Returns `Ok(false)` if the same block is already there.
    ///
    /// # Errors
    /// An explanation if this window, or a later one, was published with other contents.
    pub(crate) fn publish(&mut self, meta: BlockMeta) -> Result<bool, String> {
        if let Some(known) = self.blocks.get(&meta.id) {
            let same = known.meta == meta;
            return if same {
                Ok(false)
            } else {
                Err(format!("block {} is already published with other contents", meta.id))
            };
        }
        let until = self.published_until_ms(meta.shard);
        if until > meta.range.start {
            return Err(format!(
                "shard {} is published until {until}; a window from {} cannot be added",
                meta.shard, meta.range.start
            ));
        }
        self.published_until_ms.insert(meta.shard, meta.range.end);
        let id = meta.id;
        self.blocks.insert(id, Arc::new(BlockEntry::active(meta)));
        self.note_published(id);
        Ok(true)
    }

    /// Tombstones active blocks and unmarked orphans; ignores others. `version` is the state's version from this
    /// command on.
    fn tombstone(&mut self, ids: &[BlockId], at_ms: TimestampMs, reason: &str, version: u64) {
        for id in ids {
            if let Some(noticed) = self.orphans.get_mut(id).filter(|noticed| noticed.is_none()) {
                *noticed = Some(at_ms);
            } else if let Some(entry) = self.blocks.get_mut(id).filter(|e| e.state == BlockState::Active) {
                let state = BlockState::Tombstoned { at_ms, reason: reason.to_owned(), version };
                Arc::make_mut(entry).state = state;
            }
        }
    }

    /// Allows jobs to merge blocks again that were quarantined; ignores others.
    pub(crate) fn take_back(&mut self, ids: &[BlockId]) {
        for id in ids {
            if let Some(entry) = self.blocks.get_mut(id).filter(|entry| entry.quarantined.is_some()) {
                Arc::make_mut(entry).quarantined = None;
            }
        }
    }

    /// Removes tombstoned blocks and marked orphans whose objects are deleted. Ignores others.
    pub(crate) fn purge(&mut self, ids: &[BlockId]) {
        let ids: BTreeSet<BlockId> = ids.iter().copied().collect();
        self.orphans.retain(|id, noticed| noticed.is_none() || !ids.contains(id));
        for id in ids {
            if self.get(id).is_some_and(|entry| entry.state != BlockState::Active) {
                self.blocks.remove(id);
            }
        }
        self.prune_deletes();
    }
}
