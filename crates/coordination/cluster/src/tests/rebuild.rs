//! A control state from blocks alone: its shard map fits the blocks, and no sample is left out.

use model::{BlockId, BlockMeta, BlockRange, HashSlot, ShardId, TimestampMs};

use crate::{ControlState, RebuildError, SurveyedBlock};

fn block(id: u128, shard: u32, times: (i64, i64), slots: (u64, u64)) -> SurveyedBlock {
    let range = BlockRange::from_ms(times.0, times.1);
    let meta =
        BlockMeta { id: BlockId(id), shard: ShardId(shard), range, cut_index: 1, ..BlockMeta::default() };
    SurveyedBlock { meta, slots: Some(HashSlot::from_hash(slots.0)..=HashSlot::from_hash(slots.1)) }
}

fn rebuilt(blocks: &[SurveyedBlock]) -> Result<ControlState, RebuildError> {
    ControlState::from_blocks(blocks, 1, TimestampMs(0))
}

#[test]
fn splits_and_empty_shards_are_found_again() {
    let split = [
        block(1, 1, (0, 20), (5, 2040)),
        block(2, 2, (0, 20), (2050, 4000)),
        block(3, 3, (10, 20), (1030, 2040)),
        block(4, 1, (20, 30), (5, 1000)),
    ];
    let state = rebuilt(&split).expect("two shards, and a split of the first");
    assert_eq!(state.shard_map.runs, [(0, ShardId(1)), (1024, ShardId(3)), (2048, ShardId(2))]);
    assert_eq!(state.shard_map.begun_ms(ShardId(3)), Some(TimestampMs(10)));
    assert_eq!(state.catalogue.published_until_ms(ShardId(1)), TimestampMs(30));
    let state = rebuilt(&[block(1, 2, (0, 10), (1400, 2000))]).expect("three shards");
    assert_eq!(state.shard_map.shards.len(), 3);
    assert!(rebuilt(&[block(1, 1, (0, 10), (4000, 4001)), block(2, 2, (0, 10), (0, 1))]).is_err());
}

#[test]
fn a_split_shard_without_blocks_gets_a_parent_that_fits() {
    let blocks = [
        block(1, 1, (0, 10), (5, 2040)),
        block(2, 2, (0, 10), (2050, 4000)),
        block(3, 1, (10, 20), (5, 2040)),
        block(4, 4, (10, 20), (2600, 3000)),
    ];
    let state = rebuilt(&blocks).expect("two shards, and two splits of the second");
    let runs = [(0, 1), (2048, 2), (2560, 4), (3072, 3)].map(|(slot, shard)| (slot, ShardId(shard)));
    assert_eq!(state.shard_map.runs, runs);
}

#[test]
fn merged_blocks_replace_their_parents_and_slots_do_not() {
    let derived = |id, parents: &[u128], resolution_ms| {
        let mut block = block(id, 1, (0, 20), (0, 9));
        block.meta.parents = parents.iter().copied().map(BlockId).collect();
        block.meta.resolution_ms = resolution_ms;
        block
    };
    let blocks = [derived(1, &[], 0), derived(2, &[1], 0), derived(3, &[2, 9], 0), derived(4, &[3], 10)];
    let state = rebuilt(&blocks).expect("one shard");
    assert_eq!(state.catalogue.active().map(|meta| meta.id.0).collect::<Vec<_>>(), [3, 4]);
}

#[test]
fn a_block_stays_beside_a_rewrite_that_may_have_been_undone() {
    let mut original = block(1, 1, (0, 20), (0, 9));
    let mut rewrite = block(2, 1, (0, 20), (0, 9));
    original.meta.samples = rewrite.meta.samples + 1;
    rewrite.meta.parents = vec![original.meta.id];
    let state = rebuilt(&[original, rewrite]).expect("one shard");
    assert_eq!(state.catalogue.active().map(|meta| meta.id.0).collect::<Vec<_>>(), [1, 2]);
}

#[test]
fn blocks_of_late_samples_wait_for_slots_of_their_own() {
    let named = |time_ms: u128| block(time_ms << 80, 1, (0, 20), (0, 9));
    let mut slots = block(1, 1, (0, 20), (0, 9));
    slots.meta.resolution_ms = 10;
    let state = rebuilt(&[slots, named(20), named(90)]).expect("one shard");
    let late = state.catalogue.iter().filter(|entry| entry.is_late);
    assert_eq!(late.map(|entry| entry.meta.id.0 >> 80).collect::<Vec<_>>(), [90]);
}
