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
    pub fn of_blocks(
        blocks: &[SurveyedBlock],
        version: u64,
        at_ms: TimestampMs,
    ) -> Result<Self, RebuildError> {
        let metas: Vec<BlockMeta> = blocks.iter().map(|block| block.meta.clone()).collect();
        let newest = metas.iter().max_by_key(|meta| meta.range.end).ok_or(RebuildError::NoBlocks)?;
        let last = metas.iter().map(|meta| meta.shard.0).fold(1, u32::max).min(u32::from(SLOT_COUNT));
        // Fewer initial shards mean more splits; more mean shards without blocks.
        let mut counts = (1..=last).rev().chain(last + 1..=u32::from(SLOT_COUNT));
        let (shards, map) = counts
            .find_map(|count| Some((count, fitting_map(blocks, count, last)?)))
            .ok_or(RebuildError::NoShardMap)?;
        let settings = ClusterSettings {
            name: String::new(),
            uuid: String::new(),
            external_labels: newest.external_labels.clone(),
            block_duration_ms: 0,
            out_of_order_window_ms: 0,
            shards,
            replicas: 0,
            exemplars_max: 0,
            founder_level: ClusterLevel::NEWEST,
            out_of_order_is_set: false,
            earlier_labels: None,
        };
        let rules = RetentionRules::default();
        Ok(Self {
            version,
            level: ClusterLevel::NEWEST,
            settings: Some(Arc::new(settings)),
            shard_map: Arc::new(map),
            catalogue: Arc::new(Catalogue::of_blocks(&metas, at_ms)),
            retention: Some(ClusterRetention { rules, undo_ms: ClusterRetention::UNDO_MS, change: None }),
            ..Self::default()
        })
    }

    /// Completes a state that was rebuilt from blocks with the settings of the ingester that restores it; leaves others alone.
    pub fn adopt_settings(&mut self, own: &ClusterSettings) {
        if let Some(rebuilt) = self.settings.as_mut().filter(|settings| settings.uuid.is_empty()) {
            let external_labels = rebuilt.external_labels.clone();
            *rebuilt = Arc::new(ClusterSettings { external_labels, shards: rebuilt.shards, ..own.clone() });
        }
    }
}

/// Returns the map of a cluster that began with `count` shards and split up to shard `last`, if it fits the blocks.
fn fitting_map(blocks: &[SurveyedBlock], count: u32, last: u32) -> Option<ShardMap> {
    let mut map = ShardMap::even(vec![Vec::new(); count as usize]);
    let filled = || blocks.iter().filter_map(|block| Some((&block.meta, block.slots.as_ref()?)));
    for shard in (count + 1..=last).map(ShardId) {
        let own = filled().filter(|(meta, _)| meta.shard == shard);
        // Slots may begin before the shard did, so raw samples tell its beginning best.
        let (first, slots) =
            own.min_by_key(|(meta, _)| meta.range.start.saturating_add((meta.resolution_ms - 1).max(0)))?;
        let parent = map.shard_of_slot(*slots.start())?;
        map.split(parent, shard, Vec::new()).ok()?;
        map.begin(shard, first.range.start).ok()?;
    }
    let fits = |(meta, slots): (&BlockMeta, &RangeInclusive<HashSlot>)| {
        let from_ms =
            map.begun_ms(meta.shard).map_or(meta.range.start, |begun_ms| begun_ms.max(meta.range.start));
        let owner = |slot: &HashSlot| map.shard_of_slot(*slot).map(|shard| map.owner_at(shard, from_ms));
        [slots.start(), slots.end()].into_iter().all(|slot| owner(slot) == Some(meta.shard))
    };
    let is_fitting = filled().all(fits);
    is_fitting.then_some(map)
}
