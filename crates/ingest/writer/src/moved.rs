//! Finds the series that a split moves to a new shard, or that are stored in a new form.
//!
//! They are new to that shard, so its limits would refuse them, though they exist. A writer knows where each of its series
//! was stored last, and declares those of the parent in a batch without samples, which limits let pass (`docs/design/shards.md#series-limits`).

use cluster::{ShardMap, SplitOrigin};
use model::ShardId;

use crate::handle::{HandleSample, SeriesHandle};

/// Returns the series of samples for `shard` that were last stored in its parent, or in another form.
///
/// After a split, only samples in the first window after the border count. The parent drops the series after that, and a writer
/// may remember them for much longer.
pub(crate) fn moved_series(
    map: &ShardMap,
    window_ms: i64,
    shard: ShardId,
    samples: &[&HandleSample],
) -> Vec<SeriesHandle> {
    let origin = map.origins.get(&shard);
    let is_split_off = |sample: &HandleSample| {
        let Some(&SplitOrigin { parent, from_ms: Some(from_ms), .. }) = origin else { return false };
        // The parent itself may begin at the same border.
        let giver = map.owner_at(parent, from_ms.saturating_sub(1));
        sample.time_ms < from_ms.saturating_add(window_ms) && sample.series.reference_in(giver).is_some()
    };
    let mut moved: Vec<SeriesHandle> = samples
        .iter()
        .filter(|sample| sample.series.is_renamed() || is_split_off(sample))
        .map(|sample| sample.series.clone())
        .collect();
    moved.dedup_by(|next, last| next.is_same(last));
    moved
}

#[cfg(test)]
mod tests {
    use model::{LabelSet, NodeId, SeriesRef, TimestampMs};

    use super::*;

    #[test]
    fn series_of_the_parent_move_for_one_window() {
        let mut map = ShardMap::even(vec![vec![NodeId(1)]]);
        let origin = SplitOrigin { parent: ShardId(1), first_slot: 2048, from_ms: Some(TimestampMs(1000)) };
        map.origins.insert(ShardId(2), origin);
        let sample = |name: &str, stored_in: Option<u32>, time_ms| {
            let series = SeriesHandle::new(LabelSet::from_pairs([("__name__", name)]));
            series.set_location(stored_in.map(|shard| (ShardId(shard), SeriesRef(7))));
            HandleSample::float(series, TimestampMs(time_ms), 1.0)
        };
        let steady = sample("steady", Some(1), 1000);
        let rare = sample("rare", Some(1), 1999);
        let dropped = sample("dropped", Some(1), 2000);
        let arrived = sample("arrived", Some(2), 1000);
        let new = sample("new", None, 1000);
        let samples = [&steady, &steady, &rare, &dropped, &arrived, &new];
        let moved = |shard| -> Vec<LabelSet> {
            moved_series(&map, 1000, ShardId(shard), &samples).iter().map(SeriesHandle::labels).collect()
        };
        assert_eq!(moved(2), [steady.series.labels(), rare.series.labels()]);
        assert!(moved(1).is_empty(), "it has no parent");
        new.series.set_renamed(true);
        assert_eq!(moved(1), [new.series.labels()]);
    }
}
