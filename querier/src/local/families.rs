//! Shards that must be read together, because series moved between them within the time that a query reads.
//!
//! Outside such a family, all samples of a series of that time are in one shard.

use std::collections::{BTreeMap, BTreeSet};

use cluster::ControlState;
use model::{ShardId, TimeRange, TimestampMs};

use super::late;
use crate::data_nodes::plan::with_intervals;

/// Shards that were split from one shard, and the times at which slots moved between them, ms.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct ShardFamily {
    pub(crate) shards: BTreeSet<ShardId>,
    pub(crate) borders_ms: BTreeSet<TimestampMs>,
}

/// Returns the families of more than one shard.
pub(crate) fn families(state: &ControlState, range: TimeRange) -> Vec<ShardFamily> {
    let map = &state.shard_map;
    if map.origins.is_empty() {
        return Vec::new();
    }
    let range = with_intervals(state, range);
    let is_crossed = |border_ms: &TimestampMs| range.start < *border_ms && *border_ms <= range.end;
    let mut heads: BTreeMap<ShardId, ShardId> = BTreeMap::new();
    let mut families: BTreeMap<ShardId, ShardFamily> = BTreeMap::new();
    // Parents have smaller ids than their children, so their families are already known.
    for (shard, origin) in &map.origins {
        let Some(from_ms) = map
            .begun_ms(*shard)
            .filter(is_crossed)
            .filter(|from_ms| holds_before(state, origin.parent, *from_ms))
        else {
            continue;
        };
        let head = heads.get(&origin.parent).copied().unwrap_or(origin.parent);
        heads.insert(*shard, head);
        let family = families.entry(head).or_default();
        family.shards.extend([head, *shard]);
        family.borders_ms.insert(from_ms);
    }
    families.into_values().collect()
}

/// Returns the families of a query. A series that loses a label at a [`cluster::LabelBorder`] may move to any shard, so across such a
/// border all shards are one family.
pub(crate) fn families_of_query(state: &ControlState, range: TimeRange) -> Vec<ShardFamily> {
    let families = families(state, range);
    let label_borders = state.settings.iter().flat_map(|settings| settings.label_borders());
    let is_crossed = |border_ms: &TimestampMs| range.start < *border_ms && *border_ms <= range.end;
    let mut borders_ms: BTreeSet<TimestampMs> =
        label_borders.map(|border| border.from_ms).filter(is_crossed).collect();
    if borders_ms.is_empty() {
        return families;
    }
    borders_ms.extend(families.into_iter().flat_map(|family| family.borders_ms));
    vec![ShardFamily { shards: state.shard_ids().collect(), borders_ms }]
}

/// Returns whether a shard, or one whose slots it has, may have samples before a time.
fn holds_before(state: &ControlState, shard: ShardId, time_ms: TimestampMs) -> bool {
    let before = TimeRange::new(TimestampMs::MIN, time_ms.saturating_sub(1));
    let has_block = |shard: ShardId| state.catalogue.active_in(before).any(|meta| meta.shard == shard);
    let oldest_in_heads_ms =
        |shard| state.catalogue.published_until_ms(shard).saturating_sub(late::window_ms(state));
    let has = |shard: ShardId| oldest_in_heads_ms(shard) < time_ms || has_block(shard);
    let parent = |shard: &ShardId| state.shard_map.origins.get(shard).map(|origin| origin.parent);
    std::iter::successors(Some(shard), parent).any(has)
}
