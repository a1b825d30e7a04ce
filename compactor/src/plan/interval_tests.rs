//! Old and new intervals under all planners: what can be made again is replaced, and what cannot is kept.

use cluster::{ClusterLevel, ControlCommand, DeleteId, DeleteOrder, HistoryChange, ShardDelete};
use model::{BlockRange, ShardId, TimeRange};

use super::history_tests::{DAY_MS, HistoryBench, NOW_MS, RAW_FOR_A_WEEK};
use super::*;

const FOR_EVER: RetentionRules = RetentionRules::from_time(None);

impl HistoryBench {
    fn blocks(&self, resolution_ms: i64) -> Vec<BlockMeta> {
        let blocks = self.state.catalogue.active_in(TimeRange::from_ms(0, 50 * DAY_MS));
        blocks.filter(|meta| meta.resolution_ms == resolution_ms).cloned().collect()
    }

    fn only_intervals(&self) -> BlockMeta {
        let [intervals] = self.blocks(FIVE_MINUTES_MS).try_into().expect("one block of slots");
        intervals
    }

    fn delete(&mut self, range: TimeRange) -> DeleteOrder {
        let order = DeleteOrder {
            id: DeleteId(1),
            selectors: Vec::new(),
            labels: None,
            start_ms: range.start,
            end_ms: range.end,
        };
        let shards = vec![ShardDelete {
            shard: ShardId(1),
            index: 9,
            frozen_until_ms: None,
            published_until_ms: None,
        }];
        self.apply(ControlCommand::RequestDelete { order: order.clone(), shards, at_ms: NOW_MS });
        order
    }
}

#[test]
fn intervals_of_an_earlier_release_are_replaced_before_their_raw_samples_go() {
    let mut bench = HistoryBench::at_level(ClusterLevel(4));
    bench.import("eu", 0, HOUR_MS);
    bench.import("eu", DAY_MS, DAY_MS + HOUR_MS);
    // Raw blocks are merged up to a day, and intervals up to a fortnight.
    let before = RetentionRules { raw_ms: Some(120 * DAY_MS), ..FOR_EVER };
    bench.import("eu", 20 * DAY_MS, 20 * DAY_MS + HOUR_MS);
    bench.settle(before);
    let old = bench.blocks(FIVE_MINUTES_MS).remove(0);
    assert_eq!((old.range, bench.blocks(0).len()), (BlockRange::from_ms(0, DAY_MS + HOUR_MS), 3));

    bench.downsampling = DownsampleRules::default();
    bench.state.level = ClusterLevel::NEWEST;
    bench.settle(before);
    assert_eq!(bench.blocks(FIVE_MINUTES_MS)[0], old, "nothing is built before its time");
    // Only the first raw block is past this retention.
    let after = RetentionRules { raw_ms: Some(99 * DAY_MS + 12 * HOUR_MS), ..FOR_EVER };
    bench.step(after);
    let new = bench.blocks(FIVE_MINUTES_MS);
    assert_eq!((new.len(), new[0].range, bench.blocks(0).len()), (2, old.range, 3));
    assert_ne!(new[0].id, old.id);
    bench.settle(after);
    assert_eq!((bench.blocks(0).len(), bench.missing(FIVE_MINUTES_MS)), (2, 0));
    assert_eq!(bench.state.catalogue.only_copy(&new[0]), Some(BlockRange::from_ms(0, HOUR_MS)));
}

#[test]
fn intervals_that_are_the_only_copy_outlast_new_raw_samples_of_their_time() {
    for level in [ClusterLevel(4), ClusterLevel::NEWEST] {
        let mut bench = HistoryBench::at_level(level);
        bench.import("eu", 0, HOUR_MS);
        bench.settle(RAW_FOR_A_WEEK);
        let ids = bench
            .state
            .catalogue
            .iter()
            .filter(|entry| entry.is_retired)
            .map(|entry| entry.meta.id)
            .collect();
        let fence = bench.fence.clone();
        bench.apply(ControlCommand::TombstoneBlocks { ids, at_ms: NOW_MS, reason: String::new(), fence });
        for source in ["us", "asia"] {
            bench.import(source, 0, HOUR_MS);
            bench.state.level = ClusterLevel::NEWEST;
            bench.settle(FOR_EVER);
            assert_eq!(
                [FIVE_MINUTES_MS, HOUR_MS].map(|interval_ms| bench.missing(interval_ms)),
                [0, 0],
                "{source} at {level}"
            );
            assert_eq!(
                bench.state.catalogue.only_copy(&bench.only_intervals()),
                Some(BlockRange::from_ms(0, HOUR_MS))
            );
        }
    }
}

#[test]
fn a_rewrite_for_a_retention_rule_leaves_intervals_replaceable() {
    let mut bench = HistoryBench::new();
    bench.import("paid", 0, HOUR_MS);
    bench.import("debug", 0, HOUR_MS);
    bench.set_rules(&[("debug", 30)]);
    bench.settle(FOR_EVER);
    assert_eq!(bench.state.catalogue.only_copy(&bench.only_intervals()), None);
    bench.import("late", 0, HOUR_MS);
    assert_eq!(bench.blocks(FIVE_MINUTES_MS), [], "they lack the new samples");
}

#[test]
fn an_interval_that_a_delete_cuts_is_made_again_or_reported() {
    let minutes = |start: i64, end: i64| TimeRange::from_ms(start * 60_000, end * 60_000 - 1);
    for (range, is_raw_forgotten, removed, kept) in [
        (minutes(6, 7), false, Some(minutes(5, 10)), &[][..]),
        (minutes(7, 22), false, Some(minutes(5, 25)), &[]),
        (minutes(6, 7), true, None, &[minutes(5, 10)]),
        (minutes(7, 20), true, Some(minutes(10, 20)), &[minutes(5, 10)]),
    ] {
        let mut bench = HistoryBench::new();
        bench.downsampling.hour = DownsampleAge::Never;
        bench.import("eu", 0, HOUR_MS);
        bench.settle(FOR_EVER);
        if is_raw_forgotten {
            let change = HistoryChange::ForgetBlocks { ids: vec![bench.blocks(0)[0].id], at_ms: NOW_MS };
            bench.apply(ControlCommand::ChangeHistory { change });
        }
        let old = bench.only_intervals();
        let order = bench.delete(range);
        let catalogue = &bench.state.catalogue;
        assert_eq!(Some(catalogue.deleted_range(&old, &order)).filter(|range| !range.is_empty()), removed);
        assert_eq!(catalogue.intervals_kept_by(&order).as_slice(), kept);
        bench.settle(FOR_EVER);
        assert_eq!(bench.only_intervals() == old, is_raw_forgotten, "{range:?}");
    }
}
