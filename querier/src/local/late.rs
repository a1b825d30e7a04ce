//! Finds the shards whose late heads have samples of a time that blocks answer for (`docs/design/shards.md#late-samples`).
//!
//! The catalogue cannot say that: a late sample is readable as soon as it is acknowledged. So a view asks the leaders, once, when
//! it first needs such a time. Their responses come with those about changes.

use std::time::Duration;

use cluster::ControlState;
use model::{ErrorKind, ShardId, TimeRange, TimestampMs};
use storage::{DataMark, StorageError};

use super::view::ClusterView;
use crate::data_nodes::changes::{ChangesWait, LateRanges};
use crate::data_nodes::plan::{HeadScope, ReadPlan, head_scope, with_intervals};

/// How long a shard has to answer: most elections are over by then.
const WAIT: ChangesWait = ChangesWait { timeout: Duration::from_secs(3), stale_age_max: Duration::ZERO };

/// Returns how far before its blocks a shard accepts samples, ms.
pub(crate) fn window_ms(state: &ControlState) -> i64 {
    state.settings.as_ref().map_or(0, |settings| settings.late_window_ms())
}

/// Returns the heads of a view whose blocks answer for a part of a range.
fn behind_blocks(view: &ClusterView, range: TimeRange) -> Vec<HeadScope> {
    if range.is_empty() {
        return Vec::new();
    }
    let is_in_view = |shard: &ShardId| view.shards.as_ref().is_none_or(|shards| shards.contains(shard));
    let heads = view.state.shard_ids().filter(is_in_view).map(|shard| head_scope(&view.state, shard));
    heads.filter(|head| range.start < head.from_ms).collect()
}

async fn ranges(view: &ClusterView) -> &LateRanges {
    view.late.get_or_init(|| Box::pin(ask_ranges(view))).await
}

async fn ask_ranges(view: &ClusterView) -> LateRanges {
    let heads: Vec<_> = view.state.shard_ids().map(|shard| head_scope(&view.state, shard)).collect();
    LateRanges::from_responses(
        &view.data_nodes.fetch_changes(view.options(), &DataMark::default(), Vec::new(), &heads, WAIT).await,
    )
}

/// Returns the time of the oldest late sample that the blocks of a view lack, of the shards that answer.
pub(crate) async fn earliest_ms(view: &ClusterView) -> Option<TimestampMs> {
    if behind_blocks(view, TimeRange::ALL).is_empty() {
        return None;
    }
    ranges(view).await.earliest_ms()
}

/// Returns whether the blocks of a view are known to have all samples of a range that are before their boundaries. Where there are intervals,
/// that includes those before the range, from which an increase is measured.
pub(crate) async fn blocks_suffice(view: &ClusterView, range: TimeRange) -> bool {
    let range = with_intervals(&view.state, range);
    let heads = behind_blocks(view, range);
    if heads.is_empty() {
        return true;
    }
    let ranges = ranges(view).await;
    heads.iter().all(|head| ranges.has(head.shard, range) == Some(false))
}

/// Returns whether a shard of a view has said that it has late samples in a range, before a time. Asks nobody.
pub(crate) fn is_known_before(view: &ClusterView, range: TimeRange, until_ms: TimestampMs) -> bool {
    let range = TimeRange::new(range.start, range.end.min(until_ms.saturating_sub(1)));
    let has_some = |ranges: &LateRanges| {
        behind_blocks(view, range).iter().any(|head| ranges.has(head.shard, range) == Some(true))
    };
    view.late.get().is_some_and(has_some)
}

/// Adds to a plan the heads that have late samples of its range. Returns a warning for each shard that did not answer.
///
/// # Errors
/// Kind `Unavailable` in place of the warning, for a view that accepts neither stale reads nor a partial response.
pub(crate) async fn add_heads(
    view: &ClusterView,
    plan: &mut ReadPlan,
    range: TimeRange,
) -> Result<Vec<String>, StorageError> {
    let mut warnings = Vec::new();
    for head in behind_blocks(view, range).into_iter().filter(|head| range.end < head.from_ms) {
        match ranges(view).await.has(head.shard, range) {
            Some(true) => plan.heads.push(head),
            Some(false) => {}
            None => {
                let text = format!(
                    "shard {} has no leader that answers: late samples that are in no block yet may be missing",
                    head.shard
                );
                if !view.partial && view.reads.age_max.is_zero() {
                    return Err(StorageError::new(ErrorKind::Unavailable, text));
                }
                warnings.push(text);
            }
        }
    }
    plan.heads.sort_by_key(|head| head.shard);
    Ok(warnings)
}
