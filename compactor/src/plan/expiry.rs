//! Plans retention by selector: setting the rules, and the rewrites that remove their series. Pure functions of the
//! control state and the time.
//!
//! Only these rewrites apply the rules, so that merges have nothing to undo. A merged block is counted anew, and rewritten
//! only if it has series to remove.

use std::collections::{BTreeMap, BTreeSet};

use cluster::{
    BlockEntry, BlockState, Catalogue, ControlCommand, ControlState, ExpiryOrder, HistoryChange, JobOrder,
    LeaseFence, SelectorRetention, SelectorRule,
};
use model::{BlockId, ShardId, TimestampMs};

/// Returns the command that puts configured rules in force, unless they are. New external labels count as new rules,
/// since selectors may then match other series.
pub fn selector_rules_change(
    state: &ControlState,
    rules: &[SelectorRule],
    now_ms: TimestampMs,
    fence: &LeaseFence,
) -> Option<ControlCommand> {
    let labels = state.settings.as_ref()?.delete_labels();
    if state.catalogue.has_selector_rules(rules, labels.as_ref()) {
        return None;
    }
    let from_ms = now_ms.saturating_add(SelectorRetention::WAIT_MS);
    let change =
        HistoryChange::SetSelectorRules { rules: rules.to_vec(), labels, from_ms, fence: fence.clone() };
    Some(ControlCommand::ChangeHistory { change })
}

/// Returns rewrites of blocks with series past their rule, oldest first, except those that a current or planned job reads.
pub fn expiries(catalogue: &Catalogue, now_ms: TimestampMs, planned: &[JobOrder]) -> Vec<JobOrder> {
    let Some(retention) = catalogue.selector_retention().filter(|set| set.from_ms <= now_ms) else {
        return Vec::new();
    };
    let busy = catalogue.jobs().map(|(_, job)| &job.order).chain(planned);
    let busy: BTreeSet<BlockId> = busy.flat_map(|order| order.inputs.iter().copied()).collect();
    let until_ms = catalogue.age_reference_ms(now_ms);
    let mut shards: BTreeMap<ShardId, Vec<&BlockEntry>> = BTreeMap::new();
    for entry in
        catalogue.iter().filter(|entry| entry.state == BlockState::Active && entry.quarantined.is_none())
    {
        shards.entry(entry.meta.shard).or_default().push(entry);
    }
    let mut found = Vec::new();
    for blocks in shards.values() {
        for entry in blocks.iter().filter(|entry| !busy.contains(&entry.meta.id)) {
            let Some(keep_ms) = due_keep_ms(retention, entry, blocks, until_ms) else { continue };
            let expiry = Some(ExpiryOrder { version: retention.version, keep_ms });
            let inputs = vec![entry.meta.id];
            let order = JobOrder { inputs, level: entry.meta.level, outputs: 1, downsample: None, expiry };
            found.push((entry.meta.range.end, order));
        }
    }
    found.sort_by_key(|(end_ms, order)| (*end_ms, order.inputs[0]));
    found.into_iter().map(|(_, order)| order).collect()
}

/// Returns the longest `keep` among the rules whose series can leave a block now. `shard` has the blocks of its shard.
///
/// Intervals wait until the finer blocks of their time have lost those series. Otherwise intervals of which nothing remains would be
/// made again and again.
fn due_keep_ms(
    retention: &SelectorRetention,
    entry: &BlockEntry,
    shard: &[&BlockEntry],
    until_ms: TimestampMs,
) -> Option<i64> {
    let meta = &entry.meta;
    let is_finer = |other: &&&BlockEntry| {
        other.meta.resolution_ms < meta.resolution_ms
            && other.meta.range.overlaps(&meta.range.closed())
            && other.meta.sort_range.overlaps(&meta.sort_range)
    };
    let has_left_finer_blocks = |keep_ms: &i64| {
        let mut finer = shard.iter().filter(is_finer);
        finer.all(|other| other.series_by_rule.is_some() && retention.series_within(other, *keep_ms) == 0)
    };
    let age_ms = until_ms.ms_since(meta.range.end);
    let due = retention.series_in(entry).filter(|(rule, series)| *series > 0 && rule.ends_within(age_ms));
    due.filter_map(|(rule, _)| rule.keep_ms).filter(has_left_finer_blocks).max()
}

/// Returns how much the rules removed since their last change, while all of that can be brought back: the share of the
/// bytes of the resolution that lost most, from 0 to 1.
pub fn expired_share(catalogue: &Catalogue, now_ms: TimestampMs, undo_ms: i64) -> f64 {
    let recent = catalogue.selector_retention().filter(|set| now_ms < set.from_ms.saturating_add(undo_ms));
    let Some(retention) = recent else { return 0.0 };
    let mut lost_and_left: BTreeMap<i64, (f64, f64)> = BTreeMap::new();
    for entry in catalogue.iter() {
        let (lost, left) = lost_and_left.entry(entry.meta.resolution_ms).or_default();
        let bytes = super::retention::size_bytes(&entry.meta) as f64;
        if let Some(keep_ms) = entry.expired_keep_ms() {
            *lost += bytes * retention.series_within(entry, keep_ms) as f64 / entry.meta.series.max(1) as f64;
        } else if entry.state == BlockState::Active {
            *left += bytes;
        }
    }
    lost_and_left.into_values().map(|(lost, left)| lost / (lost + left).max(1.0)).fold(0.0, f64::max)
}

#[cfg(test)]
mod tests;
