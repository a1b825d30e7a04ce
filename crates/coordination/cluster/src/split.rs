//! Splits: a shard that grew too large hands half of its slots to a new one, from the start of a window on. No data is
//! moved.
//!
//! Life cycle of the new shard:
//! 1. it is placed ([`crate::ControlCommand::SplitShard`]): its replicas start, and its leader reports that the placement has
//!    settled. It owns nothing yet;
//! 2. the parent's log records a time from which on the parent refuses samples of the handed-over slots;
//! 3. it begins ([`crate::ControlCommand::BeginShard`]): it owns the slots from that time on, the parent before.
//!
//! A shard may be split again before its border, and so may the new one: that is how a shard becomes many at one border.
//! There is one split at a time, so shard ids show the order in which they began. The owner of a sample follows from
//! its slot and time: the slot's current owner, or for an earlier time that shard's parent, and so on.

use model::{HashSlot, NodeId, ShardId, TimestampMs};
use serde::{Deserialize, Serialize};

use crate::placement::GroupPlacement;
use crate::{ShardMap, StateError};

/// Default number of series above which a shard is split.
pub const SERIES_MAX: u64 = 1_000_000;
/// Maximum number of shards created by splits: each costs memory on its nodes, and makes batches smaller.
pub const SHARDS_MAX: usize = 256;

/// Origin of a shard that was created by a split.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SplitOrigin {
    /// Shard that owned the slots before.
    pub parent: ShardId,
    /// First slot of the new shard; its slots reach to the end of the parent's run.
    pub first_slot: u16,
    /// First millisecond of ownership; `None` until the shard has begun.
    pub from_ms: Option<TimestampMs>,
}

/// Finds the owners of samples; create it once for many samples.
#[derive(Clone, Copy, Debug)]
pub struct ShardRouter<'a> {
    map: &'a ShardMap,
    /// From this time on, slots belong to their current owners.
    settled_ms: TimestampMs,
}

impl ShardRouter<'_> {
    /// Returns the shard of a sample, given the stable hash of its labels; `None` before the shards were placed.
    pub fn shard_of(&self, hash: u64, time_ms: TimestampMs) -> Option<ShardId> {
        let owner = self.map.shard_of_slot(HashSlot::from_hash(hash))?;
        Some(if time_ms >= self.settled_ms { owner } else { self.map.owner_at(owner, time_ms) })
    }
}

impl ShardMap {
    /// Returns a router for this map.
    pub fn router(&self) -> ShardRouter<'_> {
        let begun = self.origins.keys().filter_map(|shard| self.begun_ms(*shard));
        ShardRouter { map: self, settled_ms: begun.max().unwrap_or(TimestampMs::MIN) }
    }

    /// Returns since when a shard owns slots: `TimestampMs::MIN` for the initial shards, `None` if it has not begun.
    pub fn begun_ms(&self, shard: ShardId) -> Option<TimestampMs> {
        self.origins.get(&shard).map_or(Some(TimestampMs::MIN), |origin| origin.from_ms)
    }

    /// Returns the owner of a shard's slots at a time.
    pub fn owner_at(&self, mut shard: ShardId, time_ms: TimestampMs) -> ShardId {
        // Parents are older than their children, so this ends.
        while let Some(SplitOrigin { parent, from_ms: Some(from_ms), .. }) = self.origins.get(&shard)
            && time_ms < *from_ms
        {
            shard = *parent;
        }
        shard
    }

    /// Returns the shard that began last. A process that knows it knows all earlier splits.
    pub fn newest(&self) -> ShardId {
        let begun = self.shards.keys().rev().find(|shard| self.begun_ms(**shard).is_some());
        begun.copied().unwrap_or(ShardId(0))
    }

    /// Returns the shard that has not begun yet, if any.
    pub fn unfinished(&self) -> Option<(ShardId, SplitOrigin)> {
        let unfinished = |(shard, _): &(&ShardId, &SplitOrigin)| self.begun_ms(**shard).is_none();
        self.origins.iter().find(unfinished).map(|(shard, origin)| (*shard, *origin))
    }

    /// Returns the slots of a shard: the first one, and the end (exclusive).
    pub(crate) fn run_of(&self, shard: ShardId) -> Option<(u16, u16)> {
        let at = self.runs.iter().position(|(_, owner)| *owner == shard)?;
        Some((self.runs[at].0, self.runs.get(at + 1).map_or(model::ids::SLOT_COUNT, |(first, _)| *first)))
    }

    /// Returns how many slots a shard owns, or will own once it has begun. Its series and its load are in proportion.
    pub fn slots_of(&self, shard: ShardId) -> u16 {
        let coming = || {
            let origin = self.origins.get(&shard)?;
            Some((origin.first_slot, self.run_of(origin.parent)?.1))
        };
        self.run_of(shard).or_else(coming).map_or(0, |(first, end)| end - first)
    }

    /// Adds a shard that will get the upper half of a parent's slots. Repeating it changes nothing.
    pub(crate) fn split(
        &mut self,
        parent: ShardId,
        shard: ShardId,
        replicas: Vec<NodeId>,
    ) -> Result<(), StateError> {
        let refuse = |text: String| Err(StateError::Conflict(text));
        if self.origins.get(&shard).is_some_and(|origin| origin.parent == parent) {
            return Ok(());
        }
        if let Some((other, _)) = self.unfinished() {
            return refuse(format!("shard {other} has not begun yet: there is one split at a time"));
        }
        if self.shards.last_key_value().is_none_or(|(last, _)| shard.0 != last.0 + 1) {
            return refuse(format!("{shard} is not the next shard's id"));
        }
        let Some((first, end)) = self.run_of(parent).filter(|(first, end)| end - first > 1) else {
            return refuse(format!("shard {parent} has only one slot and cannot be split"));
        };
        let first_slot = first + (end - first) / 2;
        self.shards.insert(shard, GroupPlacement::first(replicas));
        self.origins.insert(shard, SplitOrigin { parent, first_slot, from_ms: None });
        Ok(())
    }

    /// Hands the slots to a new shard from a time on that the parent's log has accepted. Repeating it changes nothing.
    pub(crate) fn begin(&mut self, shard: ShardId, from_ms: TimestampMs) -> Result<(), StateError> {
        let missing = || StateError::Conflict(format!("shard {shard} was not created by a split"));
        let origin = self.origins.get_mut(&shard).ok_or_else(missing)?;
        match origin.from_ms {
            None => origin.from_ms = Some(from_ms),
            Some(begun_ms) if begun_ms == from_ms => return Ok(()),
            Some(begun_ms) => {
                return Err(StateError::Conflict(format!(
                    "shard {shard} began at {begun_ms}, not at {from_ms}"
                )));
            }
        }
        let first_slot = origin.first_slot;
        let after = self.runs.partition_point(|(first, _)| *first < first_slot);
        self.runs.insert(after, (first_slot, shard));
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use model::ids::SLOT_COUNT;

    use super::*;

    fn map(shards: usize) -> ShardMap {
        ShardMap::even(vec![vec![NodeId(1), NodeId(2)]; shards])
    }

    fn split(map: &mut ShardMap, parent: u32, shard: u32, from_ms: i64) {
        let parent = ShardId(parent);
        let shard = ShardId(shard);
        map.split(parent, shard, vec![NodeId(1)]).expect("it can be split");
        map.begin(shard, TimestampMs(from_ms)).expect("it is placed");
        map.begin(shard, TimestampMs(from_ms)).expect("again");
        assert!(map.begin(shard, TimestampMs(from_ms + 1)).is_err());
    }

    /// Returns the runs of slots with equal owners at a time: the last slot of each, and the owner.
    fn owners(map: &ShardMap, time_ms: i64) -> Vec<(u64, u32)> {
        let owner = |slot: u64| map.router().shard_of(slot, TimestampMs(time_ms)).expect("placed").0;
        let is_last = |slot: &u64| *slot + 1 == u64::from(SLOT_COUNT) || owner(*slot) != owner(slot + 1);
        (0..u64::from(SLOT_COUNT)).filter(is_last).map(|slot| (slot, owner(slot))).collect()
    }

    #[test]
    fn a_slot_belongs_to_whoever_had_it_at_the_time() {
        let mut map = map(2);
        split(&mut map, 1, 3, 100);
        split(&mut map, 3, 4, 300);
        split(&mut map, 1, 5, 200);
        assert_eq!(owners(&map, i64::MIN), [(2047, 1), (4095, 2)]);
        assert_eq!(owners(&map, 99), owners(&map, 0));
        assert_eq!(owners(&map, 100), [(1023, 1), (2047, 3), (4095, 2)]);
        assert_eq!(owners(&map, 200), [(511, 1), (1023, 5), (2047, 3), (4095, 2)]);
        assert_eq!(owners(&map, 300), [(511, 1), (1023, 5), (1535, 3), (2047, 4), (4095, 2)]);
        assert_eq!(map.newest(), ShardId(5));
    }

    #[test]
    fn one_split_at_a_time_and_until_one_slot_is_left() {
        let mut map = map(2);
        map.split(ShardId(1), ShardId(3), Vec::new()).expect("it can be split");
        map.split(ShardId(1), ShardId(3), Vec::new()).expect("again");
        assert_eq!((map.newest(), map.unfinished().map(|(shard, _)| shard)), (ShardId(2), Some(ShardId(3))));
        assert!(map.split(ShardId(2), ShardId(4), Vec::new()).is_err());
        assert_eq!(owners(&map, i64::MAX), [(2047, 1), (4095, 2)], "it owns nothing yet");
        map.begin(ShardId(3), TimestampMs(0)).expect("it is placed");
        for shard in 4..14 {
            split(&mut map, 1, shard, 0);
        }
        assert_eq!(owners(&map, 0)[0], (0, 1));
        assert!(map.split(ShardId(1), ShardId(14), Vec::new()).is_err());
        assert!(map.split(ShardId(2), ShardId(15), Vec::new()).is_err(), "ids have no gaps");
    }
}
