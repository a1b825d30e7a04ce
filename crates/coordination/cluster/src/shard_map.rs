//! Which shard owns each slot, and which nodes hold the replicas of a shard.

use std::collections::BTreeMap;

use model::ids::SLOT_COUNT;
use model::{HashSlot, LabelSet, NodeId, ShardId};
use serde::{Deserialize, Serialize};

use crate::placement::GroupPlacement;
use crate::split::SplitOrigin;

/// Maps the hash space to shards.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ShardMap {
    /// Shards and their replicas.
    pub shards: BTreeMap<ShardId, GroupPlacement>,
    /// First slot and owner of each run of slots; sorted, the first run starts at slot 0.
    pub runs: Vec<(u16, ShardId)>,
    /// Origin of the shards that were created by splits.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub origins: BTreeMap<ShardId, SplitOrigin>,
}

impl ShardMap {
    /// Returns a map that spreads all slots evenly over shards 1 to n with the given replicas.
    ///
    /// # Panics
    /// If there are no shards, or more shards than slots.
    pub fn even(replicas: Vec<Vec<NodeId>>) -> Self {
        let count = replicas.len();
        assert!((1..=usize::from(SLOT_COUNT)).contains(&count), "1 to {SLOT_COUNT} shards, got {count}");
        let first_slot = |i: usize| (i * usize::from(SLOT_COUNT)).div_ceil(count) as u16;
        let id = |i: usize| ShardId(i as u32 + 1);
        Self {
            runs: (0..count).map(|i| (first_slot(i), id(i))).collect(),
            origins: BTreeMap::new(),
            shards: replicas
                .into_iter()
                .enumerate()
                .map(|(i, replicas)| (id(i), GroupPlacement::first(replicas)))
                .collect(),
        }
    }

    /// Returns whether `placed` is a valid first placement: it has new shards, or the same ones if they had no
    /// replicas.
    pub(crate) fn may_become(&self, placed: &Self) -> bool {
        let nobody_holds = self.shards.values().all(|shard| shard.replicas.is_empty());
        let same_shards = self.runs == placed.runs && self.shards.keys().eq(placed.shards.keys());
        self == placed || self.shards.is_empty() || (nobody_holds && same_shards)
    }

    /// Returns this map with other replicas: one list per shard, in order.
    ///
    /// # Panics
    /// If the number of lists differs from the number of shards.
    pub fn placed(&self, replicas: Vec<Vec<NodeId>>) -> Self {
        assert_eq!(replicas.len(), self.shards.len(), "one list of replicas a shard");
        let shards =
            self.shards.keys().copied().zip(replicas.into_iter().map(GroupPlacement::first)).collect();
        Self { shards, ..self.clone() }
    }

    /// Returns the current owner of a slot; `None` before the shards were placed. The owner of a sample also depends on
    /// its time: see [`Self::router`].
    pub fn shard_of_slot(&self, slot: HashSlot) -> Option<ShardId> {
        let after = self.runs.partition_point(|(first, _)| usize::from(*first) <= slot.index());
        after.checked_sub(1).map(|run| self.runs[run].1)
    }

    /// Returns the current owner of a series; see [`Self::shard_of_slot`].
    pub fn shard_of(&self, labels: &LabelSet) -> Option<ShardId> {
        self.shard_of_slot(HashSlot::from_hash(labels.stable_hash()))
    }

    /// Returns the shards with a replica on a node.
    pub fn replicas_on(&self, node: NodeId) -> impl Iterator<Item = (ShardId, &GroupPlacement)> {
        let is_host = move |(_, shard): &(&ShardId, &GroupPlacement)| shard.hosts().any(|host| host == node);
        self.shards.iter().filter(is_host).map(|(id, shard)| (*id, shard))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_slot_has_one_shard_and_shares_are_even() {
        for count in [1, 3, 4, 7, 4096] {
            let map = ShardMap::even(vec![vec![NodeId(1)]; count]);
            let mut owned = BTreeMap::<ShardId, usize>::new();
            for hash in 0..u64::from(SLOT_COUNT) {
                let shard = map.shard_of_slot(HashSlot::from_hash(hash)).expect("placed");
                *owned.entry(shard).or_default() += 1;
            }
            assert_eq!(owned.len(), count);
            let least = owned.values().min();
            let most = owned.values().max();
            assert!(most.zip(least).is_some_and(|(most, least)| most - least <= 1), "{owned:?}");
        }
    }

    #[test]
    fn an_empty_map_owns_nothing() {
        assert_eq!(ShardMap::default().shard_of(&LabelSet::empty()), None);
    }
}
