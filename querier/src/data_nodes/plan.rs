//! Decides which heads and blocks to read: a pure function of the control state and the time range.
//!
//! A shard's blocks hold everything before the end of its newest published window, its head the rest; the split comes from the
//! catalogue, never from a clock. Imported blocks may extend past that time: then both are asked, and equal samples merged.

use std::collections::{BTreeMap, BTreeSet};

use cluster::ControlState;
use model::{BlockId, BlockMeta, ErrorKind, NodeId, ShardId, TimeRange, TimestampMs};
use selection::search_range;
use storage::StorageError;

/// One shard's head, from where the shard's blocks end.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct HeadScope {
    pub(crate) shard: ShardId,
    /// First ms that the head answers for.
    pub(crate) from_ms: TimestampMs,
    /// The minimum log index that every response must reflect, so that no sample shows whose delete was acknowledged.
    pub(crate) index_min: u64,
}

/// Block of a shard.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ShardBlock {
    pub(crate) shard: ShardId,
    pub(crate) id: BlockId,
}

/// Everything that may hold samples of a range.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct ReadPlan {
    /// In the order of shards.
    pub(crate) heads: Vec<HeadScope>,
    /// In the order of ids.
    pub(crate) blocks: Vec<ShardBlock>,
}

/// Returns the blocks that a read of a range may need, and some just before them. It is what [`selection::choose`] must be given.
pub(crate) fn blocks_near(state: &ControlState, range: TimeRange) -> impl Iterator<Item = &BlockMeta> {
    state.catalogue.active_in(widest_search_range(state, range))
}

/// Returns the range that a read searches in the coarsest blocks.
pub(crate) fn widest_search_range(state: &ControlState, range: TimeRange) -> TimeRange {
    let resolution_ms = state.catalogue.extent().map_or(0, |extent| extent.resolution_ms);
    search_range(&BlockMeta { resolution_ms, ..BlockMeta::default() }, range)
}

/// Returns a range with the time before it that the intervals which it reads depend on.
pub(crate) fn with_intervals(state: &ControlState, range: TimeRange) -> TimeRange {
    let read = blocks_near(state, range).filter(|meta| meta.range.overlaps(&search_range(meta, range)));
    read.max_by_key(|meta| meta.resolution_ms).map_or(range, |meta| search_range(meta, range))
}

/// Returns the part of a shard that its main head answers for.
pub(crate) fn head_scope(state: &ControlState, shard: ShardId) -> HeadScope {
    // A shard has no samples from before it was created.
    let begun_ms = state.shard_map.begun_ms(shard).unwrap_or(TimestampMs::MAX);
    let from_ms = state.catalogue.published_until_ms(shard).max(begun_ms);
    HeadScope { shard, from_ms, index_min: state.catalogue.deleted_until_index(shard) }
}

/// Makes the plan for a closed range, of some shards or of all.
///
/// # Errors
/// Kind `Unavailable` before the cluster was bootstrapped and its shards were placed.
pub(crate) fn plan(
    state: &ControlState,
    range: TimeRange,
    only: Option<&BTreeSet<ShardId>>,
) -> Result<ReadPlan, StorageError> {
    if state.shard_map.shards.is_empty() {
        let text =
            "the cluster is not ready yet: its shards are not placed, or this querier does not know them";
        return Err(StorageError::new(ErrorKind::Unavailable, text));
    }
    let head = |shard| head_scope(state, shard);
    let shards: Vec<ShardId> =
        only.map_or_else(|| state.shard_ids().collect(), |only| only.iter().copied().collect());
    let heads = shards.into_iter().map(head).filter(|head| head.from_ms <= range.end && !range.is_empty());
    let block = |meta: &BlockMeta| ShardBlock { shard: meta.shard, id: meta.id };
    let is_within = |meta: &&BlockMeta| {
        only.is_none_or(|only| only.contains(&meta.shard)) && meta.range.overlaps(&search_range(meta, range))
    };
    let blocks = blocks_near(state, range).filter(is_within).map(block);
    Ok(ReadPlan { heads: heads.collect(), blocks: blocks.collect() })
}

/// Assigns each block to the gateway chosen for its shard; empty when there is no gateway.
pub(crate) fn assign(
    blocks: &[ShardBlock],
    gateway_of: impl Fn(ShardId) -> Option<NodeId>,
) -> BTreeMap<NodeId, Vec<ShardBlock>> {
    let mut gateways: BTreeMap<ShardId, Option<NodeId>> = BTreeMap::new();
    let mut shares: BTreeMap<NodeId, Vec<ShardBlock>> = BTreeMap::new();
    for block in blocks {
        let gateway = *gateways.entry(block.shard).or_insert_with(|| gateway_of(block.shard));
        if let Some(gateway) = gateway {
            shares.entry(gateway).or_default().push(*block);
        }
    }
    shares
}

#[cfg(test)]
mod tests {
    use cluster::{ControlCommand, ShardMap, rendezvous};
    use model::BlockRange;

    use super::*;

    fn state_with(blocks: &[(u128, u32, i64, i64)]) -> ControlState {
        let map = ShardMap::even(vec![vec![NodeId(1)]; 2]);
        let mut state = ControlState::newest();
        state.apply(ControlCommand::PlaceShards { map });
        for (id, shard, start_ms, end_ms) in blocks {
            let meta = BlockMeta {
                id: BlockId(*id),
                shard: ShardId(*shard),
                range: BlockRange::from_ms(*start_ms, *end_ms),
                cut_index: 1,
                series: 1,
                samples: 1,
                ..BlockMeta::default()
            };
            state.apply(ControlCommand::PublishBlock { meta: Box::new(meta) });
        }
        state
    }

    fn check(state: &ControlState, range: (i64, i64), heads: &[(u32, i64)], blocks: &[u128]) {
        let plan = plan(state, TimeRange::from_ms(range.0, range.1), None).unwrap();
        let actual: Vec<_> = plan.heads.iter().map(|head| (head.shard.0, head.from_ms.0)).collect();
        let ids: Vec<_> = plan.blocks.iter().map(|block| block.id.0).collect();
        assert_eq!((actual.as_slice(), ids.as_slice()), (heads, blocks), "{range:?}");
    }

    #[test]
    fn blocks_end_where_the_head_begins() {
        let state = state_with(&[(10, 1, 0, 100), (11, 1, 100, 200), (20, 2, 0, 100)]);
        check(&state, (0, 99), &[], &[10, 20]);
        check(&state, (99, 100), &[(2, 100)], &[10, 11, 20]);
        check(&state, (100, 199), &[(2, 100)], &[11]);
        check(&state, (200, 900), &[(1, 200), (2, 100)], &[]);
        check(&state, (150, 140), &[], &[]);
        check(&state_with(&[]), (0, 0), &[(1, i64::MIN), (2, i64::MIN)], &[]);
        assert_eq!(
            plan(&ControlState::newest(), TimeRange::ALL, None).unwrap_err().kind,
            ErrorKind::Unavailable
        );
    }

    #[test]
    fn a_gateway_that_leaves_moves_only_its_own_blocks() {
        let block = |id: u32| ShardBlock { shard: ShardId(id % 50), id: BlockId(u128::from(id)) };
        let blocks: Vec<_> = (0..100).map(block).collect();
        let assign = |blocks: &[ShardBlock], gateways: &[u64]| {
            let gateways = || gateways.iter().copied().map(NodeId);
            assign(blocks, |shard| rendezvous::for_shard(shard, gateways()).first().copied())
        };
        let before = assign(&blocks, &[1, 2, 3]);
        let after = assign(&blocks, &[1, 3]);
        assert_eq!(before.values().map(Vec::len).sum::<usize>(), 100);
        for node in [1, 3].map(NodeId) {
            assert!(before[&node].iter().all(|block| after[&node].contains(block)));
        }
        assert!(assign(&blocks, &[]).is_empty());
    }
}
