//! The end of a published window, which heads keep beside its block. A query that needs nothing older reads the head alone,
//! and a partial response that lacks the block takes that much from the head.

use std::collections::{BTreeMap, BTreeSet};

use model::{BlockMeta, ShardId, TimeRange, TimestampMs};

use super::families::families;
use super::view::ClusterView;
use crate::data_nodes::plan::{HeadScope, ReadPlan, head_scope};

/// Which heads kept the end of the window that was published last.
pub(crate) struct KeptSamples {
    kept_ms: i64,
    /// Shards with imported samples for that time in a block: heads do not have those samples.
    imported: BTreeSet<ShardId>,
}

impl KeptSamples {
    pub(crate) fn new(view: &ClusterView, heads: &[HeadScope]) -> Self {
        let kept_ms = view.state.settings.as_ref().map_or(0, |settings| settings.kept_after_publishing_ms());
        let ends: BTreeMap<ShardId, TimestampMs> =
            heads.iter().map(|head| (head.shard, head.from_ms)).collect();
        let is_imported = |meta: &&BlockMeta| {
            let end_ms = ends.get(&meta.shard);
            // A block that was cut from heads alone has the index of a cut.
            meta.cut_index == 0
                && end_ms.is_some_and(|end_ms| meta.range.end > end_ms.saturating_sub(kept_ms))
        };
        let first_ms = ends.values().min().map_or(TimestampMs::MAX, |end_ms| end_ms.saturating_sub(kept_ms));
        let recent = view.state.catalogue.active_in(TimeRange::new(first_ms, TimestampMs::MAX));
        let imported = recent.filter(is_imported).map(|meta| meta.shard).collect();
        Self { kept_ms, imported }
    }

    /// Returns the time from which a head has all samples.
    pub(crate) fn begin_ms(&self, view: &ClusterView, head: &HeadScope) -> TimestampMs {
        let begin_ms = head.from_ms.saturating_sub(self.kept_ms);
        let is_held =
            view.data_nodes.replicas.held_from_ms(head.shard).is_some_and(|held_ms| held_ms <= begin_ms);
        let is_retained = view.state.catalogue.retired_until_ms(head.shard) <= begin_ms;
        let late = view.state.catalogue.published_late(head.shard);
        let has_late_blocks = late.is_some_and(|late| late.until_ms > begin_ms);
        let has_all = is_held && is_retained && !has_late_blocks && !self.imported.contains(&head.shard);
        if has_all { begin_ms } else { head.from_ms }
    }
}

/// Returns the plan without the blocks of shards whose heads kept all that a range needs of them. `None` if there is no such
/// shard.
pub(crate) fn without_blocks(view: &ClusterView, plan: &ReadPlan, range: TimeRange) -> Option<ReadPlan> {
    if plan.blocks.is_empty() || plan.heads.is_empty() {
        return None;
    }
    let kept = KeptSamples::new(view, &plan.heads);
    let split: BTreeSet<ShardId> =
        families(&view.state, range).into_iter().flat_map(|family| family.shards).collect();
    let mut heads = plan.heads.clone();
    let mut covered = BTreeSet::new();
    for head in heads.iter_mut().filter(|head| range.start < head.from_ms && !split.contains(&head.shard)) {
        let begin_ms = kept.begin_ms(view, head);
        if begin_ms <= range.start {
            head.from_ms = begin_ms;
            covered.insert(head.shard);
        }
    }
    let blocks = plan.blocks.iter().copied().filter(|block| !covered.contains(&block.shard)).collect();
    (!covered.is_empty()).then_some(ReadPlan { heads, blocks })
}

/// Returns the heads of a plan whose blocks cannot be read, with what they have kept of those blocks within `range`. `None` if
/// they have kept nothing of it.
pub(crate) fn in_place_of_blocks(view: &ClusterView, plan: &ReadPlan, range: TimeRange) -> Option<ReadPlan> {
    let kept_ms = view.state.settings.as_ref()?.kept_after_publishing_ms();
    let shards: BTreeSet<ShardId> = plan.blocks.iter().map(|block| block.shard).collect();
    let mut heads: BTreeMap<ShardId, HeadScope> = plan.heads.iter().map(|head| (head.shard, *head)).collect();
    let mut has_kept = false;
    for shard in shards {
        let head = head_scope(&view.state, shard);
        // A head that has not said yet what it holds is asked anyway. It refuses if it holds less.
        let held_ms = view.data_nodes.replicas.held_from_ms(shard).unwrap_or(TimestampMs::MIN);
        let retired_ms = view.state.catalogue.retired_until_ms(shard);
        let from_ms = head.from_ms.saturating_sub(kept_ms).max(held_ms).max(retired_ms).max(range.start);
        if from_ms < head.from_ms && from_ms <= range.end {
            heads.insert(shard, HeadScope { from_ms, ..head });
            has_kept = true;
        }
    }
    has_kept.then(|| ReadPlan { heads: heads.into_values().collect(), blocks: Vec::new() })
}
