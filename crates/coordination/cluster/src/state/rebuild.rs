//! Rebuilds a control state from blocks alone, for a bucket without a usable manifest.
//!
//! Queries rely on each series being in one shard at a time, so the shard map must fit the blocks: it is found by replaying the
//! splits that would put their series where they are.

use std::ops::RangeInclusive;
use std::sync::Arc;

use model::ids::SLOT_COUNT;
use model::{BlockMeta, HashSlot, ShardId, TimestampMs};

use super::{ClusterSettings, ControlState};
use crate::{Catalogue, ClusterLevel, ClusterRetention, RebuildError, RetentionRules, ShardMap};

/// How many parents are tried, in all, for shards that came from a split and have no block yet.
const GUESSES_MAX: usize = 10_000;

/// A block that has series, with the lowest and the highest of their slots.
type FilledBlock<'a> = (&'a BlockMeta, &'a RangeInclusive<HashSlot>);

/// A block in a bucket.
#[derive(Clone, Debug)]
pub struct SurveyedBlock {
    /// Its description, from its own metadata.
    pub meta: BlockMeta,
    /// The lowest and the highest slot of its series; `None` without series.
    pub slots: Option<RangeInclusive<HashSlot>>,
}

impl ControlState {
    /// Returns a state to restore a cluster from. It keeps everything for ever until a retention is set, and has no settings of its
    /// own but the external labels: see [`ControlState::adopt_settings`].
    ///
    /// # Errors
    /// If there are no blocks, or no shard map fits them.
    pub fn from_blocks(
        blocks: &[SurveyedBlock],
        version: u64,
        at_ms: TimestampMs,
    ) -> Result<Self, RebuildError> {
        let metas: Vec<BlockMeta> = blocks.iter().map(|block| block.meta.clone()).collect();
        let newest = metas.iter().max_by_key(|meta| meta.range.end).ok_or(RebuildError::NoBlocks)?;
        let last = metas.iter().map(|meta| meta.shard.0).fold(1, u32::max).min(u32::from(SLOT_COUNT));
        let (shards, map) = find_map(blocks, last).ok_or(RebuildError::NoShardMap)?;
        let settings = ClusterSettings {
            name: String::new(),
            uuid: String::new(),
            external_labels: newest.external_labels.clone(),
            block_duration_ms: 0,
            out_of_order_window_ms: 0,
            shards,
            replicas: 0,
            exemplars_max: 0,
            bootstrap_level: ClusterLevel::NEWEST,
            out_of_order_is_set: false,
            earlier_labels: None,
        };
        let rules = RetentionRules::default();
        Ok(Self {
            version,
            level: ClusterLevel::NEWEST,
            settings: Some(Arc::new(settings)),
            shard_map: Arc::new(map),
            catalogue: Arc::new(Catalogue::from_blocks(&metas, at_ms)),
            retention: Some(ClusterRetention { rules, undo_ms: ClusterRetention::UNDO_MS, change: None }),
            ..Self::default()
        })
    }

    /// Gives a lost cluster's state the number of replicas of the ingester that restores it, since the lost one may have been a
    /// single process. A state that was rebuilt from blocks also gets the settings that blocks do not record.
    pub fn adopt_settings(&mut self, own: &ClusterSettings) {
        let Some(lost) = self.settings.as_mut().map(Arc::make_mut) else { return };
        if lost.uuid.is_empty() {
            let external_labels = lost.external_labels.clone();
            *lost = ClusterSettings { external_labels, shards: lost.shards, ..own.clone() };
        }
        lost.replicas = own.replicas;
    }
}

/// Returns the number of initial shards, and a map up to shard `last` that fits the blocks.
fn find_map(blocks: &[SurveyedBlock], last: u32) -> Option<(u32, ShardMap)> {
    let filled: Vec<FilledBlock> =
        blocks.iter().filter_map(|block| Some((&block.meta, block.slots.as_ref()?))).collect();
    // A map that needs no guess is the likelier one.
    for mut guesses_left in [0, GUESSES_MAX] {
        // Fewer initial shards mean more splits; more mean shards without blocks.
        for count in (1..=last).rev().chain(last + 1..=u32::from(SLOT_COUNT)) {
            let initial = ShardMap::even(vec![Vec::new(); count as usize]);
            if let Some(map) = replay_splits(&filled, initial, count + 1..=last, &mut guesses_left) {
                return Some((count, map));
            }
        }
    }
    None
}

/// Adds shards to a map by splits; returns it if it then fits the blocks. A shard without blocks may have any parent, so each is tried.
fn replay_splits(
    blocks: &[FilledBlock],
    mut map: ShardMap,
    shards: RangeInclusive<u32>,
    guesses_left: &mut usize,
) -> Option<ShardMap> {
    let last = *shards.end();
    for shard in shards.map(ShardId) {
        if let Some((first, slots)) = first_block(blocks, shard) {
            let parent = map.shard_of_slot(*slots.start())?;
            map = with_split(map, parent, shard, first.range.start)?;
            continue;
        }
        // It began no later than the next one.
        let (next, _) = (shard.0..=last).find_map(|later| first_block(blocks, ShardId(later)))?;
        for parent in (1..shard.0).map(ShardId) {
            *guesses_left = guesses_left.checked_sub(1)?;
            let Some(guess) = with_split(map.clone(), parent, shard, next.range.start) else { continue };
            if let Some(found) = replay_splits(blocks, guess, shard.0 + 1..=last, guesses_left) {
                return Some(found);
            }
        }
        return None;
    }
    blocks.iter().all(|block| fits(&map, block)).then_some(map)
}

fn first_block<'a>(blocks: &[FilledBlock<'a>], shard: ShardId) -> Option<FilledBlock<'a>> {
    let own = blocks.iter().copied().filter(|(meta, _)| meta.shard == shard);
    // Slots may begin before the shard did, so raw samples tell its beginning best.
    own.min_by_key(|(meta, _)| meta.range.start.saturating_add((meta.resolution_ms - 1).max(0)))
}

fn with_split(mut map: ShardMap, parent: ShardId, shard: ShardId, from_ms: TimestampMs) -> Option<ShardMap> {
    map.split(parent, shard, Vec::new()).ok()?;
    map.begin(shard, from_ms).ok()?;
    Some(map)
}

fn fits(map: &ShardMap, (meta, slots): &FilledBlock) -> bool {
    let from_ms =
        map.begun_ms(meta.shard).map_or(meta.range.start, |begun_ms| begun_ms.max(meta.range.start));
    let owner = |slot: &HashSlot| map.shard_of_slot(*slot).map(|shard| map.owner_at(shard, from_ms));
    [slots.start(), slots.end()].into_iter().all(|slot| owner(slot) == Some(meta.shard))
}
