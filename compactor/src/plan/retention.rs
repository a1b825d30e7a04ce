//! Plans retention: selects blocks to retire, revive and discard, as a pure function of the catalogue and the time.

use std::sync::Arc;

use cluster::{BlockEntry, BlockState, Catalogue, ClusterRetention, KeepReason, RetentionRules};
use model::{BlockId, BlockMeta, BlockRange, TimestampMs};

use super::downsample::{FIVE_MINUTES_MS, HOUR_MS};

/// Result of planning retention.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ExpiredBlocks {
    /// Blocks older than the retention of their resolution, oldest first, each with that retention.
    pub by_time: Vec<(BlockId, i64)>,
    /// Blocks above the size limit, oldest first.
    pub by_size: Vec<BlockId>,
    /// Blocks older than their retention that are kept until coarser intervals with a longer retention cover all their
    /// samples, and older intervals are replaced. The size limit may delete waiting blocks.
    pub awaited: Vec<BlockId>,
    /// Retired blocks that these rules keep, coarsest first.
    pub revived: Vec<BlockId>,
}

/// Returns the longest retention of the coarser resolutions, ms; `None` for the coarsest.
pub(super) fn coarser_retention(rules: RetentionRules, resolution_ms: i64) -> Option<i64> {
    let coarser = [FIVE_MINUTES_MS, HOUR_MS].into_iter().filter(|coarser| *coarser > resolution_ms);
    coarser.map(|coarser| rules.for_resolution(coarser).unwrap_or(i64::MAX)).max()
}

/// Returns the active blocks to retire, and the retired ones to revive: both are judged alike.
///
/// By time: blocks that end at or before `now_ms` minus the retention; if the newest block ends earlier, its end
/// replaces `now_ms`. As in Prometheus (`tsdb/db.go`, `BeyondTimeRetention`), age is thus measured against the data: a
/// clock that runs ahead cannot delete too much, and a cluster without writes keeps its last samples. By size
/// (`BeyondSizeRetention`): the oldest of the remaining blocks.
pub fn expired(catalogue: &Catalogue, now_ms: TimestampMs, rules: RetentionRules) -> ExpiredBlocks {
    let until_ms = catalogue.age_reference_ms(now_ms);
    let mut expired = ExpiredBlocks::default();
    let mut kept = Vec::new();
    for entry in stored(catalogue).into_iter().filter(|entry| entry.expired_keep_ms().is_none()) {
        let meta = &entry.meta;
        let retention_ms = rules.for_resolution(meta.resolution_ms);
        let is_old = |ms: i64| meta.range.end <= until_ms.saturating_sub(ms);
        let is_awaited = || {
            let kept_ms = coarser_retention(rules, meta.resolution_ms).filter(|ms| !is_old(*ms));
            let kept = kept_ms.map(|ms| BlockRange::new(until_ms.saturating_sub(ms), meta.range.end));
            kept.is_some_and(|kept| {
                catalogue.is_unreduced_in(meta.id, kept)
                    || !entry.is_retired && catalogue.has_unmerged_intervals(meta)
            })
        };
        match retention_ms.filter(|ms| is_old(*ms)) {
            Some(ms) if !is_awaited() => expired.by_time.push((meta.id, ms)),
            Some(_) => {
                expired.awaited.push(meta.id);
                kept.push(meta);
            }
            None => kept.push(meta),
        }
    }
    let mut left = rules.size_bytes.unwrap_or(u64::MAX);
    for meta in kept.iter().rev() {
        match left.checked_sub(size_bytes(meta)) {
            Some(less) if expired.by_size.is_empty() => left = less,
            _ => expired.by_size.push(meta.id),
        }
    }
    kept.drain(..expired.by_size.len());
    kept.sort_by_key(|meta| (-meta.resolution_ms, meta.id));
    let is_retired = |id: &BlockId| catalogue.get(*id).is_some_and(|entry| entry.is_retired);
    expired.revived = kept.iter().map(|meta| meta.id).filter(is_retired).collect();
    expired.by_time.retain(|(id, _)| !is_retired(id));
    expired.by_size.retain(|id| !is_retired(id));
    expired.awaited.retain(|id| !is_retired(id));
    expired.by_size.reverse();
    expired
}

/// Returns the blocks to give up: those retired, rewritten for retention rules or forgotten for `undo_ms`, and after `delay_ms`
/// those of the first two kinds for which the size limit has no room, since it may protect a disk.
pub fn discarded(
    catalogue: &Catalogue,
    now_ms: TimestampMs,
    rules: RetentionRules,
    undo_ms: i64,
    delay_ms: i64,
) -> Vec<BlockId> {
    let blocks = stored(catalogue);
    let mut bytes = blocks.iter().map(|entry| size_bytes(&entry.meta)).fold(0, u64::saturating_add);
    let mut ids = Vec::new();
    for entry in blocks {
        let BlockState::Tombstoned { at_ms, .. } = entry.state else { continue };
        let has_room = rules.size_bytes.is_none_or(|limit| bytes <= limit);
        if at_ms.saturating_add(if has_room { undo_ms } else { delay_ms }) <= now_ms {
            bytes = bytes.saturating_sub(size_bytes(&entry.meta));
            ids.push(entry.meta.id);
        }
    }
    let is_due = |entry: &&Arc<BlockEntry>| matches!(entry.state, BlockState::Tombstoned { at_ms, .. } if at_ms.saturating_add(undo_ms) <= now_ms);
    let forgotten = catalogue.iter().filter(|entry| entry.kept_for == Some(KeepReason::Forgotten));
    ids.extend(forgotten.filter(is_due).map(|entry| entry.meta.id));
    ids
}

/// Returns how much a recent change of the retention removed that can still be brought back: the share of the bytes of the
/// resolution that lost most, from 0 to 1.
pub fn dropped_share(catalogue: &Catalogue, now_ms: TimestampMs, retention: ClusterRetention) -> f64 {
    let Some(before) = retention.before_change(now_ms) else { return 0.0 };
    let dropped = expired(catalogue, now_ms, before).revived;
    let dropped = || dropped.iter().filter_map(|id| catalogue.get(*id)).map(|entry| &entry.meta);
    let share = |resolution_ms: i64| {
        let is_of = |meta: &&BlockMeta| meta.resolution_ms == resolution_ms;
        let lost: u64 = dropped().filter(is_of).map(size_bytes).sum();
        let left: u64 = catalogue.active().filter(is_of).map(size_bytes).sum();
        lost as f64 / (lost + left).max(1) as f64
    };
    [0, FIVE_MINUTES_MS, HOUR_MS].into_iter().map(share).fold(0.0, f64::max)
}

/// Returns the active blocks, and those that a longer retention brings back, oldest first.
fn stored(catalogue: &Catalogue) -> Vec<&BlockEntry> {
    let is_stored = |entry: &&BlockEntry| {
        entry.state == BlockState::Active || entry.is_retired || entry.expired_keep_ms().is_some()
    };
    let mut blocks: Vec<&BlockEntry> = catalogue.iter().map(AsRef::as_ref).filter(is_stored).collect();
    blocks.sort_by_key(|entry| (entry.meta.range.end, entry.meta.id));
    blocks
}

pub(super) fn size_bytes(meta: &BlockMeta) -> u64 {
    meta.series_object.size_bytes + meta.chunks_object.size_bytes
}
