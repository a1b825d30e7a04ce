//! Decides which split is due: a pure function of the control state and the series of one head.
//!
//! The shard that takes a slot's samples today knows its series. So it decides for itself, and for the shards that wait for its slots.

use model::ids::SLOT_COUNT;
use model::{ShardId, TimestampMs};

use crate::split::SHARDS_MAX;
use crate::{ControlCommand, ControlState, MemberRole, planner};

/// A shard is split for the sake of new ingesters only above this part of the usual size: shards never merge.
const SPREAD_PART: u64 = 16;
/// While each ingester has every shard, more shards spread only the work of leaders, and each costs a call in every query and an
/// entry in every write. That pays once the whole cluster has this part of a shard's usual size.
const LEADERS_SPREAD_PART: u64 = 2;

/// When shards are split.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct GrowthRule {
    /// The number of series above which a shard is split; 0 for never.
    pub series_max: u64,
    /// The least number of shards.
    pub shards_min: usize,
}

/// A split that cannot be made, since the cluster has [`SHARDS_MAX`] shards.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct NoMoreShards;

impl GrowthRule {
    /// Returns whether a shard with this many series should be split. The split may still have to wait for others.
    pub fn wants_split(&self, state: &ControlState, shard: ShardId, series: u64) -> bool {
        let is_above = |part: u64| self.series_max > 0 && series > self.series_max / part;
        let map = &state.shard_map;
        let ingesters = state.live(MemberRole::Ingester).filter(|member| !member.draining).count();
        let replicas = state.settings.as_ref().map_or(0, |settings| settings.replicas as usize);
        let cluster_series = series.saturating_mul(SLOT_COUNT.into()) / u64::from(map.slots_of(shard).max(1));
        let spreads_replicas = ingesters > replicas && is_above(SPREAD_PART);
        let spreads_leaders = cluster_series > self.series_max / LEADERS_SPREAD_PART;
        let may_spread = self.series_max >= SPREAD_PART && (spreads_replicas || spreads_leaders);
        let wanted = self.shards_min.max(if may_spread { ingesters } else { 0 });
        let widest = || map.shards.keys().rev().max_by_key(|shard| map.slots_of(**shard));
        is_above(1) || (map.shards.len() < wanted && widest() == Some(&shard))
    }

    /// Returns the split that is due, given the series of each slot in the head of `holder`.
    ///
    /// # Errors
    /// If one is due and there is no room for another shard.
    pub fn due(
        &self,
        state: &ControlState,
        holder: ShardId,
        series_by_slot: &[u64],
        now_ms: TimestampMs,
    ) -> Result<Option<ControlCommand>, NoMoreShards> {
        let map = &state.shard_map;
        let is_due = |shard: &ShardId| {
            let Some((first, end)) = map.run_of(*shard).filter(|(first, end)| end - first > 1) else {
                return false;
            };
            let series = series_by_slot[usize::from(first)..usize::from(end)].iter().sum();
            map.shards[shard].settled && self.wants_split(state, *shard, series)
        };
        let mut held = held_by(state, holder, now_ms);
        let Some(parent) = held.find(is_due).filter(|_| map.unfinished().is_none()) else { return Ok(None) };
        let last =
            map.shards.keys().next_back().filter(|_| map.shards.len() < SHARDS_MAX).ok_or(NoMoreShards)?;
        let replicas = planner::suggest_child(state, parent);
        Ok(Some(ControlCommand::SplitShard { parent, shard: ShardId(last.0 + 1), replicas }))
    }
}

/// Returns the shards for which `holder` decides.
pub fn held_by(state: &ControlState, holder: ShardId, now_ms: TimestampMs) -> impl Iterator<Item = ShardId> {
    state.shard_ids().filter(move |shard| state.shard_map.owner_at(*shard, now_ms) == holder)
}
